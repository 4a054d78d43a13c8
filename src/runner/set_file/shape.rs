//! Guesses the topology of the bank for which a set file was written, if no flag specifies one.
//!
//! A wrong guess changes outcomes, so each guess needs clear evidence. A file that tests a few
//! unknown accounts, or that has a typing error in a list, keeps the default bank. Files that write
//! their servers as `n1` are usually for the bank with 9,000 accounts, so for them one high account
//! is enough evidence.

use std::collections::BTreeSet;

use super::cell::{self, ParsedCell};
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

/// A topology that fits a file better than the default one.
#[derive(Clone, PartialEq, Eq, Debug)]
pub struct Guess {
    pub topology: Topology,
    /// A description of the evidence in the file, for the user.
    pub evidence: String,
}

impl Guess {
    /// Whether files for this bank usually expect each set to begin with fresh balances.
    pub(crate) fn expects_reset(&self) -> bool {
        self.topology.accounts == MORE_ACCOUNTS
    }
}

/// A survey of the servers and accounts that a file mentions.
#[derive(Default)]
struct Mentions {
    servers: BTreeSet<NodeId>,
    /// Whether a list writes its servers as `n1`, `n2`, ….
    has_n_names: bool,
    /// The number of rows with accounts.
    rows: usize,
    /// The number of those rows that write accounts as letters.
    with_letters: usize,
    /// The number of rows with an account that only the larger bank has.
    beyond: usize,
    /// The highest mentioned account that only the larger bank has, or 0.
    highest: u64,
}

/// Returns the topology that fits the file, if that differs from `usual`.
pub fn guess(bytes: &[u8], usual: &Topology, commas: Commas) -> Option<Guess> {
    let mentions = Mentions::read(&decode(bytes).ok()?, usual, commas);
    let mut topology = *usual;
    let mut evidence = Vec::new();
    let servers = mentions.servers.last().map_or(0, |server| server.0);
    // The division into clusters of three must be unambiguous: fifteen servers could also be three
    // clusters of five.
    let has_one_division = servers.is_multiple_of(3) && [5, 7, 9].iter().all(|n| !servers.is_multiple_of(*n));
    if 2 * mentions.with_letters > mentions.rows && servers <= LETTER_SERVERS {
        topology.clusters = 1;
        topology.servers_per_cluster = LETTER_SERVERS;
        evidence.push(format!("its accounts are letters and it names no server beyond S{LETTER_SERVERS}"));
    } else if mentions.servers.len() == usize::from(servers)
        && mentions.servers.len() > usual.roster().server_count()
        && has_one_division
    {
        topology.clusters = servers / 3;
        topology.servers_per_cluster = 3;
        evidence.push(format!("it names {servers} servers"));
    }
    // The first account beyond the bank is no evidence, because it is the usual test of
    // `unknown-account`.
    if 2 * mentions.beyond > mentions.rows && mentions.highest > usual.accounts + 1 {
        topology.accounts = MORE_ACCOUNTS;
        evidence
            .push(format!("most of its rows name accounts from {} to {MORE_ACCOUNTS}", usual.accounts + 1));
    } else if mentions.has_n_names && mentions.highest > usual.accounts + JUST_BEYOND {
        topology.accounts = MORE_ACCOUNTS;
        evidence.push(format!("it names account {} and writes servers as n1", mentions.highest));
    }
    (topology != *usual).then(|| Guess { topology, evidence: evidence.join(", and ") })
}

impl Mentions {
    /// Surveys `text`. Malformed input is skipped, because the parser reports it later.
    fn read(text: &str, usual: &Topology, commas: Commas) -> Mentions {
        let any = Topology { clusters: 1000, servers_per_cluster: 3, ..*usual };
        let mut mentions = Mentions::default();
        let mut layout = DataRows::new(text, &any);
        while let Ok(Some(row)) = layout.next_row(&mut Warnings::default()) {
            for list in [row.field(2), row.field(3)] {
                let Ok(Some(servers)) = cell::servers(list, "servers", &any) else { continue };
                mentions.servers.extend(servers);
                mentions.has_n_names |= plain(list).contains(['n', 'N']);
            }
            for text in cell_rows::split(row.field(1), commas) {
                let commands = match cell::transaction(text, &any) {
                    Ok(ParsedCell::Command(command) | ParsedCell::Grouped(command)) => vec![command],
                    Ok(
                        ParsedCell::Transaction(all)
                        | ParsedCell::Keyed(all, _)
                        | ParsedCell::CoordinatorFails(all),
                    ) => all.into_iter().map(SetCommand::Transfer).collect(),
                    Ok(ParsedCell::Negated(account)) => vec![SetCommand::Balance(account)],
                    Ok(ParsedCell::LeaderFails) | Err(_) => continue,
                };
                mentions.add(text, &commands, usual);
            }
        }
        mentions
    }

    fn add(&mut self, text: &str, commands: &[SetCommand], usual: &Topology) {
        if let [SetCommand::Fail(server) | SetCommand::Recover(server)] = commands {
            self.servers.insert(*server);
            return;
        }
        let is_letter = |inside: &str| inside.trim_start().starts_with(|c: char| c.is_ascii_alphabetic());
        let accounts = commands.iter().flat_map(SetCommand::accounts).map(|account| account.0);
        let beyond = accounts.filter(|account| (usual.accounts + 1..=MORE_ACCOUNTS).contains(account)).max();
        self.rows += 1;
        self.with_letters +=
            usize::from(plain(text).split_once('(').is_some_and(|(_, inside)| is_letter(inside)));
        self.beyond += usize::from(beyond.is_some());
        self.highest = self.highest.max(beyond.unwrap_or(0));
    }
}
