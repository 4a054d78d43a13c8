//! P7: a set file or a dialogue tells one story at any pace.
//!
//! A seed generates a *story*: sets and typed commands that mix partitions, failures, crashes and
//! dying coordinators with transfers and their retries. The story is played at several paces, and
//! all of them must give the same outcomes and leaders. At one pace no timeout ever expires, so a
//! command that waits for one does not end. At another, one server has a slow disk.
//!
//! `STORIES=0..200 cargo test --test e2e stories::` plays those seeds, with longer pauses.

use std::collections::{BTreeMap, BTreeSet};
use std::ops::Range;
use std::process::Stdio;
use std::sync::atomic::{AtomicU64, Ordering};
use std::time::Duration;

use shardpaxosbank::internal::sim::workload::SplitMix64;

use crate::support::{Running, bank, put, temp};

const CLUSTERS: u64 = 3;
/// Transfers use the first three accounts of each shard. The last two are for reservations, whose
/// leaders propose slots of their own.
const SHARD_ACCOUNTS: u64 = 5;

/// A command whose output marks the end of the previous one.
const MARKER: &str = "help clear";
/// The line that stands for the output of `total` among the outcomes.
const TOTAL: &str = "total";
const OUTCOMES: [&str; 5] = ["committed", "aborted", "unknown", "balance", "done"];

#[derive(Clone, Copy, Debug)]
enum Pace {
    /// All commands at once.
    Hasty,
    /// No timeout expires, except those by which shards finish the work of a dead coordinator.
    WithoutTimeouts,
    /// The story's pauses last this long.
    Pausing(Duration),
    /// Like `Pausing`, with timeouts so short that a pause outlasts all of them.
    Impatient(Duration),
    /// Like `Pausing`, and each sync of the story's slow server takes as long as a pause. That
    /// needs Linux.
    SlowServer(Duration),
}

struct Story {
    servers: u64,
    slow_server: String,
    resets_each_set: bool,
    file: String,
    /// The commands, where `pause` is a pause. After each `total`, all servers have met.
    dialogue: Vec<String>,
}

impl Story {
    fn typed(servers: u64, commands: &str) -> Story {
        let dialogue = commands.split("; ").map(String::from).collect();
        Story { servers, slow_server: "S1".into(), resets_each_set: false, file: "1,(1)\n".into(), dialogue }
    }

    fn describe(&self) -> String {
        let reset = if self.resets_each_set { ", a new bank for each set" } else { "" };
        let Story { servers, slow_server, file, dialogue, .. } = self;
        format!("{servers} servers, {slow_server} may be slow{reset}\n{file}{}", dialogue.join("; "))
    }

    fn timeouts(&self, pace: Pace) -> Option<&'static str> {
        let has_recovery = self.describe().contains("CF");
        match pace {
            Pace::Hasty | Pace::Pausing(_) | Pace::SlowServer(_) => None,
            // A shard that recovers a transfer doubts a silent leader after an election timeout.
            Pace::WithoutTimeouts if has_recovery => {
                Some("read_timeout_ms = 3600000\nunreachable_timeout_ms = 3600000")
            }
            Pace::WithoutTimeouts => Some(
                "read_timeout_ms = 3600000\nunreachable_timeout_ms = 3600000\n\
                 election_timeout_ms = 3600000\nin_doubt_timeout_ms = 3600000",
            ),
            Pace::Impatient(_) => Some("election_timeout_ms = 150\nunreachable_timeout_ms = 200"),
        }
    }

    /// Plays the story, and returns the lines of its output that state outcomes.
    fn play(&self, pace: Pace) -> Vec<String> {
        let dir = temp();
        let file = put(dir.path(), "story.csv", &self.file);
        let servers = self.servers.to_string();
        let accounts = (CLUSTERS * SHARD_ACCOUNTS).to_string();
        let mut command = bank(&["run", &file, "--interactive", "--clusters", &CLUSTERS.to_string()]);
        command.args(["--servers", &servers, "--accounts", &accounts]).stdin(Stdio::piped());
        command.args(self.resets_each_set.then_some("--reset-each-set"));
        command.envs(self.timeouts(pace).map(|timeouts| ("BANK_TEST_TIMEOUTS", timeouts)));
        #[cfg(linux_calls)]
        if let Pace::SlowServer(sync) = pace {
            command = crate::slow_disk::with_syncs_of(sync.as_millis() as u64, command);
            command.env("SYNC_DIR", &self.slow_server);
        }
        let mut running = Running::start(command);

        let mut said = Vec::new();
        for line in &self.dialogue {
            match pace {
                _ if line != "pause" => running.type_in(&format!("{line}\n")),
                Pace::Hasty | Pace::WithoutTimeouts => {}
                // The pause is the input of this test, and waits for nothing.
                Pace::Pausing(pause) | Pace::Impatient(pause) | Pace::SlowServer(pause) => {
                    running.type_in(&format!("{MARKER}\n"));
                    said.extend(
                        std::iter::from_fn(|| running.line()).take_while(|line| !line.starts_with("clear")),
                    );
                    std::thread::sleep(pause);
                }
            }
        }
        running.type_in("quit\n");
        let ran = running.finish();
        said.extend(ran.out.lines().map(String::from));

        // A story may try to disconnect a server that has crashed.
        said.retain(|line| !line.contains("is not running"));
        let context = format!("{pace:?}, {}\n{}\n{}", self.describe(), said.join("\n"), ran.err);
        assert!(
            ran.code == Some(0) && !context.to_lowercase().contains("error"),
            "{:?}, {context}",
            ran.code
        );
        let outcomes = Vec::from_iter(said.iter().filter_map(|line| outcome_in(line)));
        if let Err(why) = self.check_fates(&outcomes) {
            panic!("{why}: {context}");
        }
        outcomes
    }

    /// Checks that each unknown row has one fate once all servers have met, and that the reads at
    /// the end agree with the fates.
    fn check_fates(&self, outcomes: &[String]) -> Result<(), String> {
        let mut unknown = Vec::new();
        let mut balances = BTreeMap::new();
        let mut paid_keys = BTreeSet::new();
        let mut has_met = false;
        for line in outcomes {
            if line == TOTAL && !unknown.is_empty() {
                return Err(format!("{unknown:?} are never resolved"));
            }
            let cells = Vec::from_iter(line.split(" | "));
            let (row, outcome) = match cells[..] {
                [_, row, _, outcome] => (row.trim_start_matches("CF1 ").trim_start_matches("CF "), outcome),
                [_, _, row, _, outcome] => {
                    let index = unknown.iter().position(|other| *other == row);
                    unknown.remove(index.ok_or(format!("{row} was not unknown"))?);
                    (row, outcome)
                }
                _ => {
                    has_met = line == TOTAL;
                    continue;
                }
            };

            let (transfers, key) = row.split_once(" KEY").map_or((row, None), |(row, key)| (row, Some(key)));
            let words = transfers.split(['(', ')', ',', ' ']).filter(|word| !word.is_empty());
            match words.map(str::parse).collect::<Result<Vec<i64>, _>>().unwrap_or_default()[..] {
                [_, _, _, ..] if outcome == "unknown" => unknown.push(row),
                [_, _, _, ..] if key.is_some_and(|key| paid_keys.contains(key)) => {
                    if outcome != "committed" && !self.resets_each_set {
                        return Err(format!("{row} has paid, but its retry is {outcome}"));
                    }
                }
                ref numbers if outcome == "committed" => {
                    paid_keys.extend(key);
                    for &[from, to, amount] in numbers.as_chunks().0 {
                        *balances.entry(from).or_insert(10) -= amount;
                        *balances.entry(to).or_insert(10) += amount;
                    }
                }
                [account] if has_met && unknown.is_empty() && !self.resets_each_set => {
                    let expected = format!("balance {}", balances.get(&account).unwrap_or(&10));
                    if outcome != expected {
                        return Err(format!("account {account} has {outcome} instead of {expected}"));
                    }
                }
                _ => has_met = false,
            }
        }
        Ok(())
    }

    /// Plays the story at all `paces`, and returns its outcomes, which must not differ.
    fn outcomes(&self, paces: &[Pace]) -> Vec<String> {
        let first = self.play(paces[0]);
        for pace in &paces[1..] {
            let other = self.play(*pace);
            let [first, other] = [&first, &other].map(|lines| lines.join("\n"));
            assert!(first == other, "{}\n\n{:?}:\n{first}\n\n{pace:?}:\n{other}", self.describe(), paces[0]);
        }
        first
    }
}

/// Returns a line of output without its times, if it states an outcome or names a leader.
fn outcome_in(line: &str) -> Option<String> {
    let mut cells = Vec::from_iter(line.trim_matches('│').split('┆').map(str::trim));
    let is_outcome = |cell: &str| OUTCOMES.iter().any(|word| cell.starts_with(word));
    if let [_, _, _, fourth, fifth] = cells[..] {
        // A row of a set ends with its latency, and a late outcome begins with its set.
        if is_outcome(fourth) {
            cells.pop();
        }
        return (is_outcome(fourth) || is_outcome(fifth)).then(|| cells.join(" | "));
    }
    if line.contains("money on each server") {
        return Some(TOTAL.into());
    }
    if line.contains("has no leader") {
        // The other servers may change their belief about the leader as their timers expire.
        let reasons = line.trim_end_matches(')').split(['(', ';']);
        return Some(String::from_iter(reasons.filter(|reason| reason.contains("is cut off"))));
    }
    let is_stated = ["was elected", "which is cut off", "does not know that"];
    let end = is_stated.iter().find_map(|words| Some(line.find(words)? + words.len()))?;
    Some(line[..end].into())
}

/// Draws the parts of a story. Most of them concern the first cluster, so that they meet.
struct Teller {
    rng: SplitMix64,
    servers: u64,
    recoveries_left: u32,
    keys: u32,
    /// The transfers with keys so far, for retries.
    keyed_rows: Vec<String>,
}

impl Teller {
    fn cluster(&mut self) -> u64 {
        self.rng.below(2 * CLUSTERS).saturating_sub(CLUSTERS)
    }

    fn server(&mut self) -> String {
        format!("S{}", 1 + self.cluster() * self.servers + self.rng.below(self.servers))
    }

    fn account(&mut self, cluster: u64) -> u64 {
        1 + cluster * SHARD_ACCOUNTS + self.rng.below(SHARD_ACCOUNTS - 2)
    }

    fn transfer(&mut self, payer: u64, payee: u64) -> String {
        format!("({}, {}, {})", self.account(payer), self.account(payee), 1 + self.rng.below(7))
    }

    fn partition(&mut self) -> String {
        let mut groups = vec![Vec::new(); 2 + self.rng.below(3) as usize];
        let mut clusters = vec![self.cluster(), self.cluster()];
        clusters.dedup();
        for cluster in clusters {
            // Two servers are certain to be apart.
            let first = self.rng.below(self.servers);
            for i in 0..self.servers {
                let group = if i < 2 { i } else { self.rng.below(groups.len() as u64) };
                let server = 1 + cluster * self.servers + (first + i) % self.servers;
                groups[group as usize].push(format!("S{server}"));
            }
        }
        let lists =
            groups.iter().filter(|group| !group.is_empty()).map(|group| format!(" [{}]", group.join(", ")));
        format!("partition{}", String::from_iter(lists))
    }

    /// Draws a row that a set file and the prompt both take.
    fn row(&mut self) -> String {
        let payer = self.cluster();
        let payee = self.cluster();
        match self.rng.below(32) {
            0..=5 => self.partition(),
            6 => "heal".into(),
            7 | 8 => format!("F({})", self.server()),
            9 | 10 => format!("R({})", self.server()),
            11 => "LF".into(),
            12 | 13 if self.recoveries_left > 0 => {
                self.recoveries_left -= 1;
                let word = ["CF", "CF1"][self.rng.below(2) as usize];
                let payer = self.rng.below(CLUSTERS);
                format!("{word} {}", self.transfer(payer, (payer + 1) % CLUSTERS))
            }
            14 => format!("{} {}", self.transfer(payer, payee), self.transfer(payee, payer)),
            15 => format!("({}, {}, 1)", self.account(payer), CLUSTERS * SHARD_ACCOUNTS + 1),
            16..=19 if !self.keyed_rows.is_empty() => {
                self.keyed_rows[self.rng.below(self.keyed_rows.len() as u64) as usize].clone()
            }
            16..=22 => {
                self.keys += 1;
                let row = format!("{} KEY k{}", self.transfer(payer, payee), self.keys);
                self.keyed_rows.push(row.clone());
                row
            }
            _ => self.transfer(payer, payee),
        }
    }

    fn set(&mut self, number: u64) -> String {
        let is_live = |teller: &mut Teller| number == 1 || teller.rng.below(8) > 0;
        let all = CLUSTERS * self.servers;
        let live = Vec::from_iter((1..=all).filter(|_| is_live(self)).map(|server| format!("S{server}")));
        let contact = if self.rng.below(2) == 0 { format!("[{}]", self.server()) } else { String::new() };
        let mut text = format!("{number},\"{}\",\"[{}]\",\"{contact}\"\n", self.row(), live.join(", "));
        for _ in 0..2 + self.rng.below(6) {
            let cluster = self.cluster();
            let row = match self.rng.below(8) {
                0 => format!("({})", self.account(cluster)),
                _ => self.row(),
            };
            text += &format!(",\"{row}\"\n");
        }
        text
    }

    fn command(&mut self) -> String {
        match self.rng.below(10) {
            0 => format!("crash {}", self.server()),
            1 | 2 => "pause".into(),
            3 => "status".into(),
            _ => self.row(),
        }
    }

    /// Draws a set that reserves money in each shard.
    fn reservations(&mut self, all: &str) -> String {
        let mut text = format!("0,heal,\"{all}\"\n");
        for last in (1..=CLUSTERS).map(|shard| shard * SHARD_ACCOUNTS) {
            self.keys += 1;
            text += &format!(",\"HOLD ({last}, {}, 1) KEY k{} TTL 3600\"\n", last - 1, self.keys);
        }
        text
    }
}

/// A third of the stories are files without typed rows, and a third have no rows in their file.
fn generate(seed: u64) -> Story {
    let mut rng = SplitMix64::new(seed);
    let servers = if rng.below(3) == 0 { 5 } else { 3 };
    let resets_each_set = seed.is_multiple_of(3) && rng.below(3) == 0;
    let recoveries_left = rng.below(3) as u32;
    let mut teller = Teller { rng, servers, recoveries_left, keys: 0, keyed_rows: Vec::new() };
    let all = format!("[{}]", Vec::from_iter((1..=CLUSTERS * servers).map(|s| format!("S{s}"))).join(", "));

    let mut file = String::new();
    let mut dialogue = Vec::new();
    if teller.rng.below(2) == 0 {
        file += &teller.reservations(&all);
        dialogue.push("next".into());
    }
    for number in 1..=3 {
        if seed % 3 != 1 {
            file += &teller.set(number);
            dialogue.extend(["next".into(), "pause".into()]);
        }
        if !seed.is_multiple_of(3) {
            dialogue.extend((0..6).map(|_| teller.command()));
        }
    }

    let reunion = [["heal", "recover all"], ["recover all", "heal"]][teller.rng.below(2) as usize];
    dialogue.extend([&reunion[..], &["wait", "total", "next"]].concat().into_iter().map(String::from));
    file += &format!("4,(1),\"{all}\"\n");
    for account in (2..=CLUSTERS * SHARD_ACCOUNTS).filter(|account| (account - 1) % SHARD_ACCOUNTS < 3) {
        file += &format!(",({account})\n");
    }
    Story { servers, slow_server: teller.server(), resets_each_set, file, dialogue }
}

fn quick_paces() -> Vec<Pace> {
    vec![Pace::WithoutTimeouts, Pace::Impatient(Duration::from_millis(600))]
}

/// Plays these seeds on several threads, because a story mostly waits.
fn play_seeds(seeds: Range<u64>, paces: &[Pace]) {
    let next = AtomicU64::new(seeds.start);
    let play = || {
        while let seed = next.fetch_add(1, Ordering::Relaxed)
            && seed < seeds.end
        {
            let named = std::thread::Builder::new().name(format!("seed {seed}"));
            let paces = paces.to_vec();
            let played = named.spawn(move || generate(seed).outcomes(&paces)).expect("a thread").join();
            assert!(played.is_ok(), "seed {seed} fails");
        }
    };
    std::thread::scope(|scope| {
        for _ in 0..(seeds.end - seeds.start).div_ceil(3).min(8) {
            scope.spawn(play);
        }
    });
}

#[cfg_attr(feature = "full", test)]
fn generated_stories_end_alike_at_any_pace() {
    let Ok(seeds) = std::env::var("STORIES") else { return play_seeds(0..3, &quick_paces()) };
    let (first, end) = seeds.split_once("..").expect("STORIES is a range, such as 0..200");
    let [first, end] = [first, end].map(|seed| seed.parse().expect("a seed"));
    let more = [
        Pace::Hasty,
        Pace::SlowServer(Duration::from_millis(350)),
        Pace::Pausing(Duration::from_millis(1600)),
    ];
    play_seeds(first..end, &[&quick_paces()[..], &more].concat());
}

#[cfg_attr(feature = "full", test)]
fn a_leader_with_a_slow_disk_leads_in_the_status_and_lets_accounts_move() {
    let file = "1,\"(1, 6, 1)\"\n,\"(1, 6, 1)\"\n,\"(1, 6, 1)\"\n2,(6)\n".into();
    let story = Story { file, ..Story::typed(3, "next; status; reshard --apply; next") };
    let outcomes = story.outcomes(&[Pace::Hasty, Pace::SlowServer(Duration::from_millis(350))]);
    assert_eq!(outcomes.last().expect("outcomes"), "1 | (6) | — | balance 13");
}

/// A disconnected server closes every new connection, which must not look like a suspended machine.
#[cfg_attr(feature = "full", test)]
fn a_keyed_row_commits_beside_a_disconnected_server_and_a_slow_leader() {
    let story = Story::typed(3, "F(S2); (2, 3, 4) KEY rent");
    let outcomes = story.outcomes(&[Pace::SlowServer(Duration::from_millis(350))]);
    assert!(outcomes.last().is_some_and(|line| line.ends_with("committed")), "{outcomes:?}");
}

/// Plays typed commands, and returns the fates of their unknown rows.
fn fates(servers: u64, commands: &str) -> Vec<String> {
    let outcomes = Story::typed(servers, &format!("{commands}; total")).outcomes(&quick_paces());
    let late = outcomes.iter().filter_map(|line| line.strip_prefix("typed | "));
    late.filter_map(|line| Some(line.rsplit_once(" | ")?.1.into())).collect()
}

#[cfg_attr(feature = "full", test)]
fn a_value_is_adopted_if_any_server_of_the_next_majority_has_it() {
    let alone = "F(S1); F(S2); R(S1); R(S2); F(S1); F(S2); R(S2); F(S2); R(S1); R(S2)";
    let forgotten = "partition [S1] [S2] [S3]; (1, 2, 3); F(S1); R(S1); crash S1; recover S1; heal";
    assert_eq!(fates(3, &format!("{alone}; {forgotten}")), ["committed"]);
    let pairs = "partition [S1, S2] [S3, S4] [S5]; (1, 2, 3); F(S1)";
    assert_eq!(fates(5, &format!("{pairs}; pause; heal; R(S1)")), ["committed"]);
    assert_eq!(fates(5, &format!("{pairs}; F(S2); heal; recover all")), ["aborted: no-quorum"]);
}

#[test]
fn a_leader_with_slots_of_its_own_still_accepts_the_transfer() {
    let commands = "hold 4 5 1 KEY k TTL 3600; partition [S1] [S2] [S3]; pause; (1, 2, 3); heal";
    assert_eq!(fates(3, commands), ["committed"]);
}

#[test]
fn only_the_last_of_two_old_leaders_gets_the_transfer() {
    let commands =
        "partition [S1] [S2, S3]; partition [S1] [S2] [S3]; (1, 2, 3); (1, 3, 1); F(S1); heal; R(S1)";
    assert_eq!(fates(3, commands), ["committed"]);
}

#[cfg_attr(feature = "full", test)]
fn a_value_that_changes_sides_is_decided_without_a_majority() {
    let commands = "partition [S1, S2] [S3, S4] [S5]; (1, 2, 3); partition [S1, S3] [S2, S4] [S5]";
    let outcomes = Story::typed(5, commands).outcomes(&quick_paces());
    assert_eq!(outcomes.last().expect("outcomes"), "typed | 1 | (1, 2, 3) | intra-shard | committed");
}

/// The transfer commits if it reaches S3. Most runs would be too quick for that, so this plays the
/// story many times.
#[cfg_attr(feature = "full", test)]
fn an_old_leader_that_returns_without_a_majority_decides_nothing() {
    let commands = "F(S5); partition [S1, S4] [S2, S3, S5]; (1, 2, 3); partition [S1, S3, S5] [S2] [S4]; \
                    F(S1); F(S4); heal; R(S5); recover all";
    let outcomes = Story::typed(5, commands).outcomes(&[Pace::WithoutTimeouts; 16]);
    assert!(outcomes.iter().any(|line| line.ends_with("aborted: no-quorum")), "{outcomes:?}");
}

#[test]
fn a_transfer_to_a_missing_account_goes_to_no_old_leader() {
    let outcomes = Story::typed(3, "partition [S1]; (1, 16, 1)").outcomes(&[Pace::WithoutTimeouts]);
    assert!(outcomes.last().is_some_and(|line| line.ends_with("aborted: unknown-account")), "{outcomes:?}");
}

#[cfg_attr(feature = "full", test)]
fn an_unknown_row_outlives_a_dying_coordinator_and_a_failed_majority() {
    let commands = "partition [S1] [S2] [S3]; (1, 6, 3); CF (7, 11, 2); wait; F(S2); F(S3); heal; R(S2)";
    assert_eq!(fates(3, commands), ["committed"]);
}

#[test]
fn an_unknown_row_is_resolved_before_its_bank_is_replaced() {
    let file = "1,\"partition [S1] [S2] [S3]\"\n,\"(1, 2, 3)\"\n2,(2)\n".into();
    let story = Story { resets_each_set: true, file, ..Story::typed(3, "next; next; total") };
    let outcomes = story.outcomes(&[Pace::WithoutTimeouts]).join("\n");
    assert!(
        outcomes.contains("1 | (2) | — | balance 10\n1 | 2 | (1, 2, 3) | intra-shard | committed"),
        "{outcomes}"
    );
}

#[test]
fn a_read_behind_a_lock_that_cannot_end_waits_for_no_timeout() {
    let file = "1,\"partition [S1] [S2] [S3]\"\n,\"(6, 1, 3)\"\n,(6)\n,heal\n,(6)\n".into();
    let outcomes = Story { file, ..Story::typed(3, "next") }.outcomes(&[Pace::WithoutTimeouts]).join("\n");
    assert!(
        outcomes.contains("(6) | — | aborted: lock-contention") && outcomes.contains("balance 7"),
        "{outcomes}"
    );
}
