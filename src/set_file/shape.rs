//! Guesses the bank for which a set file was written.
//!
//! A wrong guess changes outcomes, so each guess needs clear evidence. A file that tests a few
//! unknown accounts, or that has a typing error in a list, keeps the default bank.
//!
//! One course writes its servers as `n1` to `n9`, has 9,000 accounts, and begins each set afresh.
//! These three go together, so the names are enough evidence for the other two.

use std::collections::BTreeSet;

use super::cell::{self, ANY_BANK, ParsedCell};
use super::layout::DataRows;
use super::text::{decode, plain};
use super::{Commas, SetCommand, Warnings, cell_rows};
use crate::base::config::Topology;
use crate::base::types::NodeId;

/// The number of servers in the single cluster for which files with letters as accounts are
/// written.
const LETTER_SERVERS: u16 = 5;
/// The number of accounts in the larger of the two common banks.
const MORE_ACCOUNTS: u64 = 9000;
/// In a file that writes its servers as `n1`, this many accounts just above the default bank's
/// range are taken as tests of `unknown-account`, not as evidence of a larger bank.
const JUST_BEYOND: u64 = 10;
/// No file tests `unknown-account` with this many different accounts.
const DOZENS: usize = 24;
/// The sizes of clusters that survive a failure.
const CLUSTER_SIZES: [u16; 4] = [3, 5, 7, 9];

/// A bank that fits a file better than the default one.
#[derive(Clone, PartialEq, Eq, Debug)]
pub struct Guess {
    pub topology: Topology,
    /// Whether each set begins on a new bank.
    pub resets_each_set: bool,
    /// A description of the evidence in the file, for the user.
    pub evidence: String,
    /// Whether the file would be for `n1` to `n9`, if it did not also write a server as `S1`.
    pub mixes_names: bool,
}

/// A survey of the servers and accounts that a file mentions.
#[derive(Default)]
struct Mentions {
    servers: BTreeSet<NodeId>,
    /// The lists of contact servers, each ascending.
    contacts: Vec<Vec<NodeId>>,
    /// The number of the highest server in each set, or 0.
    highest_of_sets: Vec<u16>,
    /// Whether some server is written as `n1`, and whether some is written as `S1`.
    has_n_names: bool,
    has_s_names: bool,
    /// The number of rows with accounts.
    rows: usize,
    /// The number of those rows that write accounts as letters.
    rows_with_letters: usize,
    /// The accounts that only the larger bank has, and the number of rows with one of them.
    high_accounts: BTreeSet<u64>,
    rows_with_high_accounts: usize,
}

/// Returns the bank that fits the file, if that differs from `usual` or the file mixes the names of
/// two kinds of banks.
pub fn guess(bytes: &[u8], usual: &Topology, commas: Commas) -> Option<Guess> {
    let mentions = Mentions::read(&decode(bytes).ok()?, usual, commas);
    let has_nine_nodes = mentions.has_nine_nodes(usual);
    if has_nine_nodes && mentions.writes_n1() {
        let topology = Topology { accounts: MORE_ACCOUNTS, ..*usual };
        return Some(Guess {
            topology,
            resets_each_set: true,
            evidence: "its servers are n1 to n9".into(),
            mixes_names: false,
        });
    }
    let mut topology = *usual;
    let mut evidence = Vec::new();
    let servers = mentions.highest_server();
    let names_more_servers = mentions.servers.len() == usize::from(servers)
        && mentions.servers.len() > usual.roster().server_count();
    if mentions.has_letters() && servers <= LETTER_SERVERS {
        topology.clusters = 1;
        topology.servers_per_cluster = LETTER_SERVERS;
        evidence.push(format!("its accounts are letters and it names no server beyond S{LETTER_SERVERS}"));
    } else if names_more_servers && let Some((size, why)) = mentions.cluster_size() {
        topology.clusters = servers / size;
        topology.servers_per_cluster = size;
        evidence.push(why);
    }
    let more_accounts = mentions.evidence_of_more_accounts(usual);
    let resets_each_set = more_accounts.is_some() && mentions.writes_n1();
    if let Some(why) = more_accounts {
        topology.accounts = MORE_ACCOUNTS;
        evidence.push(why);
    }
    let guess =
        Guess { topology, resets_each_set, evidence: evidence.join(", and "), mixes_names: has_nine_nodes };
    (topology != *usual || has_nine_nodes).then_some(guess)
}

/// Returns the banks that have every server of the file: the one that the file shows, or those that
/// end with its highest server, or else the smallest one with clusters of three.
pub(crate) fn banks_with_all_servers(bytes: &[u8], commas: Commas) -> Vec<Topology> {
    let usual = Topology::default();
    let mentions = Mentions::read(&decode(bytes).unwrap_or_default(), &usual, commas);
    let servers = mentions.highest_server();

    let mut sizes = match mentions.cluster_size() {
        Some((size, _)) => vec![size],
        None => mentions.exact_sizes().filter(|size| mentions.has_contacts_apart(*size)).collect(),
    };
    if sizes.is_empty() {
        sizes.push(usual.servers_per_cluster);
    }

    let bank = |size| Topology { clusters: servers.div_ceil(size), servers_per_cluster: size, ..usual };
    sizes.into_iter().map(bank).collect()
}

impl Mentions {
    /// Surveys `text`. Malformed input is skipped, because the parser reports it later.
    fn read(text: &str, usual: &Topology, commas: Commas) -> Mentions {
        let mut mentions = Mentions::default();
        let mut layout = DataRows::new(text);
        let mut open_set = None;
        while let Ok(Some(row)) = layout.next_row(&mut Warnings::default()) {
            let number = cell::set_number(row.field(0)).ok().map(|(number, _)| number);
            if mentions.highest_of_sets.is_empty() || number.is_some() && number != open_set {
                mentions.highest_of_sets.push(0);
                open_set = number;
            }
            for (list, are_contacts) in [(row.field(2), false), (row.field(3), true)] {
                if let Ok(Some(servers)) = cell::servers(list, "servers", &ANY_BANK) {
                    mentions.add_servers(list, &servers);
                    mentions.contacts.extend(are_contacts.then_some(servers));
                }
            }
            for text in cell_rows::split(row.field(1), commas) {
                match cell::transaction(text, &ANY_BANK) {
                    Ok(ParsedCell::Command(command) | ParsedCell::Grouped(command)) => {
                        mentions.add_row(text, &command, usual)
                    }
                    Ok(ParsedCell::Negated(account)) => {
                        mentions.add_row(text, &SetCommand::Balance(account), usual)
                    }
                    Err(_) => {}
                }
            }
        }
        mentions
    }

    fn add_row(&mut self, text: &str, command: &SetCommand, usual: &Topology) {
        match command {
            SetCommand::Transfer(_)
            | SetCommand::Transaction(_)
            | SetCommand::Keyed(_)
            | SetCommand::FailCoordinator(..)
            | SetCommand::Balance(_) => self.add_accounts(text, command, usual),
            SetCommand::Fail(server) | SetCommand::Recover(server) => self.add_servers(text, &[*server]),
            SetCommand::FailLeader | SetCommand::Partition(_) | SetCommand::Heal => {}
        }
    }

    /// Notes the `servers` that `text` names in the last set.
    fn add_servers(&mut self, text: &str, servers: &[NodeId]) {
        self.servers.extend(servers);
        self.has_n_names |= plain(text).contains(['n', 'N']);
        self.has_s_names |= plain(text).contains(['s', 'S']);
        if let (Some(highest), Some(last)) = (self.highest_of_sets.last_mut(), servers.last()) {
            *highest = last.0.max(*highest);
        }
    }

    fn add_accounts(&mut self, text: &str, command: &SetCommand, usual: &Topology) {
        let is_letter = |inside: &str| inside.trim_start().starts_with(|c: char| c.is_ascii_alphabetic());
        let accounts = command.accounts().map(|account| account.0);
        let high: Vec<u64> = accounts.filter(|n| (usual.accounts + 1..=MORE_ACCOUNTS).contains(n)).collect();
        self.rows += 1;
        self.rows_with_letters +=
            usize::from(plain(text).split_once('(').is_some_and(|(_, inside)| is_letter(inside)));
        self.rows_with_high_accounts += usize::from(!high.is_empty());
        self.high_accounts.extend(high);
    }

    fn highest_server(&self) -> u16 {
        self.servers.last().map_or(0, |server| server.0)
    }

    /// The sizes of clusters that divide the servers up to the highest one.
    fn exact_sizes(&self) -> impl Iterator<Item = u16> {
        CLUSTER_SIZES.into_iter().filter(|size| self.highest_server().is_multiple_of(*size))
    }

    /// Whether no list of contact servers has two of one cluster, if clusters have this size.
    fn has_contacts_apart(&self, size: u16) -> bool {
        let cluster = |server: &NodeId| (server.0 - 1) / size;
        self.contacts
            .iter()
            .all(|list| list.array_windows().all(|[one, other]| cluster(one) != cluster(other)))
    }

    /// Returns the size of the clusters with its evidence, if the file leaves no doubt. Fifteen
    /// servers alone are ambiguous: they could be five clusters of three, or three of five.
    fn cluster_size(&self) -> Option<(u16, String)> {
        let servers = self.highest_server();
        if self.exact_sizes().eq([3]) {
            return Some((3, format!("it names {servers} servers")));
        }

        let contacts = self.contacts.iter().map(Vec::len).max()?;
        let has_one_each =
            |size: &u16| usize::from(servers / size) == contacts && self.has_contacts_apart(*size);
        let size = self.exact_sizes().find(has_one_each)?;
        Some((size, format!("it names {servers} servers, with a contact server for every {size}")))
    }

    fn has_letters(&self) -> bool {
        2 * self.rows_with_letters > self.rows
    }

    fn writes_n1(&self) -> bool {
        self.has_n_names && !self.has_s_names
    }

    /// Whether most sets are for the servers `n1` to `n9`. The last server may be down throughout.
    /// A file that ends at `n7` may instead be for one cluster of seven.
    fn has_nine_nodes(&self, usual: &Topology) -> bool {
        let nine = usual.roster().server_count() as u16;
        let fitting: Vec<u16> = self.highest_of_sets.iter().copied().filter(|n| *n <= nine).collect();
        self.has_n_names
            && 2 * fitting.len() > self.highest_of_sets.len()
            && fitting.iter().any(|highest| highest + 1 >= nine)
    }

    fn evidence_of_more_accounts(&self, usual: &Topology) -> Option<String> {
        let highest = *self.high_accounts.last()?;
        let range = format!("from {} to {MORE_ACCOUNTS}", usual.accounts + 1);
        // The first account beyond the bank is no evidence, because it is the usual test of
        // `unknown-account`.
        if 2 * self.rows_with_high_accounts > self.rows && highest > usual.accounts + 1 {
            Some(format!("most of its rows name accounts {range}"))
        } else if self.high_accounts.len() >= DOZENS {
            Some(format!("it names {} accounts {range}", self.high_accounts.len()))
        } else if self.has_n_names && highest > usual.accounts + JUST_BEYOND {
            Some(format!("it names account {highest} and writes servers as n1"))
        } else {
            None
        }
    }
}
