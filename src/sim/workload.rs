//! Random set files for end-to-end tests.
//!
//! A seed gives the same file on every machine and in every release, so that a failing seed keeps
//! failing. Library generators may change their output between versions, so this module contains
//! its own (splitmix64).

use std::fmt::Write;

use crate::base::config::Topology;

/// The options of [`random_set_file`].
#[derive(Clone, Copy, PartialEq, Eq, Debug)]
pub struct SetFileOptions {
    /// The number of sets into which the rows are divided; at least 1.
    pub sets: usize,
    /// Include reads of balances.
    pub reads: bool,
    /// Include rows that fail (`F`) and recover (`R`) a server, and sets that start with some
    /// servers down. Some of these leave a cluster without a majority.
    pub failures: bool,
    /// Include transfers that every server must refuse: with an amount of zero or less, with one
    /// account twice, or with unknown accounts. With `reads`, also include reads of an unknown
    /// account.
    pub invalid: bool,
    /// If set, the number of accounts of each shard to use. With few accounts, transfers conflict
    /// and balances run out.
    pub hot_accounts: Option<u64>,
    /// Amounts are between 1 and this number, which is at least 1.
    pub max_amount: u64,
}

impl Default for SetFileOptions {
    fn default() -> Self {
        SetFileOptions {
            sets: 3,
            reads: true,
            failures: true,
            invalid: true,
            hot_accounts: None,
            max_amount: 10,
        }
    }
}

/// Returns the text of a set file with `rows` rows, in one of three formats that the seed selects.
pub fn random_set_file(seed: u64, topology: &Topology, rows: usize, options: &SetFileOptions) -> String {
    let mut rng = SplitMix64::new(seed);
    let file_format =
        [SetFileFormat::Contacts, SetFileFormat::Header, SetFileFormat::Tabs][rng.below(3) as usize];
    let mut text = String::new();
    match file_format {
        SetFileFormat::Contacts => {}
        SetFileFormat::Header => text.push_str("Set Number,Transactions,Live Nodes\n"),
        SetFileFormat::Tabs => text.push_str("Set Number\tTransactions\tLive Nodes\n"),
    }
    let sets = options.sets.max(1);
    for set in 0..sets {
        let first = rows * set / sets;
        let last = rows * (set + 1) / sets;
        let down: Vec<u16> =
            topology.roster().servers().map(|s| s.0).filter(|_| is_down(&mut rng, options)).collect();
        let up: Vec<u16> = topology.roster().servers().map(|s| s.0).filter(|s| !down.contains(s)).collect();
        for row in first..last {
            let command = random_command(&mut rng, topology, options, file_format);
            let starts_set = row == first;
            write_row(&mut text, file_format, starts_set, set + 1, &command, &up, topology);
        }
    }
    text
}

/// The format of a set file: CSV with a column of contact servers, CSV with a header, or
/// tab-separated with a header.
#[derive(Clone, Copy, PartialEq, Eq)]
enum SetFileFormat {
    Contacts,
    Header,
    Tabs,
}

impl SetFileFormat {
    fn server(self, number: u16) -> String {
        match self {
            SetFileFormat::Contacts => format!("S{number}"),
            SetFileFormat::Header | SetFileFormat::Tabs => format!("s{number}"),
        }
    }

    fn list(self, servers: &[u16]) -> String {
        let names: Vec<String> = servers.iter().map(|s| self.server(*s)).collect();
        format!("[{}]", names.join(", "))
    }
}

/// Draws whether a server is down at the start of a set, which one in ten is. Most sets thus miss
/// one server or none, and some lose the majority of a cluster.
fn is_down(rng: &mut SplitMix64, options: &SetFileOptions) -> bool {
    options.failures && rng.one_in(10)
}

fn random_command(
    rng: &mut SplitMix64,
    topology: &Topology,
    options: &SetFileOptions,
    file_format: SetFileFormat,
) -> String {
    if options.failures && rng.one_in(15) {
        let server = file_format.server(rng.below(topology.roster().server_count() as u64) as u16 + 1);
        // Recoveries are more frequent than failures. Otherwise, long sets would end with every
        // server down.
        return if rng.below(5) < 2 { format!("F({server})") } else { format!("R({server})") };
    }
    if options.reads && rng.one_in(8) {
        let unknown = options.invalid && rng.one_in(20);
        let account = if unknown { topology.accounts + 1 } else { random_account(rng, topology, options) };
        return format!("({account})");
    }
    let mut from = random_account(rng, topology, options);
    let mut to = random_account(rng, topology, options);
    // Only the deliberately invalid rows should name one account twice, so draw again.
    for _ in 0..64 {
        if from != to {
            break;
        }
        to = random_account(rng, topology, options);
    }
    let mut amount = (rng.below(options.max_amount.max(1)) + 1).to_string();
    if options.invalid && rng.one_in(12) {
        match rng.below(5) {
            0 => amount = "0".to_string(),
            1 => amount = format!("-{amount}"),
            2 => to = from,
            3 => from = topology.accounts + 1 + rng.below(5),
            _ => to = if rng.one_in(2) { 0 } else { topology.accounts + 1 },
        }
    }
    format!("({from}, {to}, {amount})")
}

fn random_account(rng: &mut SplitMix64, topology: &Topology, options: &SetFileOptions) -> u64 {
    let shard = crate::base::types::ShardId(rng.below(u64::from(topology.clusters)) as u16 + 1);
    let range = topology.placement().first_accounts(shard);
    let size = range.end() - range.start() + 1;
    range.start() + rng.below(options.hot_accounts.unwrap_or(size).clamp(1, size))
}

fn write_row(
    text: &mut String,
    file_format: SetFileFormat,
    starts_set: bool,
    set: usize,
    command: &str,
    up: &[u16],
    topology: &Topology,
) {
    let list = file_format.list(up);
    let written = match file_format {
        SetFileFormat::Tabs => writeln!(text, "{set}\t{command}\t{list}"),
        SetFileFormat::Header if starts_set => writeln!(text, "{set},\"{command}\",\"{list}\""),
        SetFileFormat::Header => writeln!(text, ",\"{command}\","),
        SetFileFormat::Contacts if starts_set => {
            let per = topology.roster().cluster_size();
            // The last live server of each cluster, which becomes the leader only if the bank
            // follows the hint.
            let contacts: Vec<u16> = (0..usize::from(topology.clusters))
                .filter_map(|c| up.iter().copied().rfind(|s| (usize::from(*s) - 1) / per == c))
                .collect();
            writeln!(text, "{set},\"{command}\",\"{list}\",\"{}\"", file_format.list(&contacts))
        }
        SetFileFormat::Contacts => writeln!(text, ",\"{command}\",,"),
    };
    written.expect("writing to a string cannot fail");
}

/// A random number generator that is not suitable for secrets. See G. Steele, D. Lea and C. Flood,
/// "Fast Splittable Pseudorandom Number Generators" (2014).
#[derive(Clone, Debug)]
pub struct SplitMix64 {
    state: u64,
}

impl SplitMix64 {
    pub fn new(seed: u64) -> SplitMix64 {
        SplitMix64 { state: seed }
    }

    pub fn next_u64(&mut self) -> u64 {
        self.state = self.state.wrapping_add(0x9E37_79B9_7F4A_7C15);
        let mut z = self.state;
        z = (z ^ (z >> 30)).wrapping_mul(0xBF58_476D_1CE4_E5B9);
        z = (z ^ (z >> 27)).wrapping_mul(0x94D0_49BB_1331_11EB);
        z ^ (z >> 31)
    }

    /// Returns a uniform random number in `0..bound`. The bias is far too small for a test to
    /// notice. Panics if `bound` is 0.
    pub fn below(&mut self, bound: u64) -> u64 {
        assert!(bound > 0, "nothing is below 0");
        ((u128::from(self.next_u64()) * u128::from(bound)) >> 64) as u64
    }

    pub fn one_in(&mut self, n: u64) -> bool {
        self.below(n) == 0
    }
}
