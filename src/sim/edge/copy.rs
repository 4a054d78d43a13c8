//! Imports the export of one simulated bank, the *original*, into another, the *copy*, in several
//! pieces and under faults. Both must then give the same answers (L9).

use std::collections::BTreeSet;
use std::slice;
use std::time::Duration;

use super::STEP_US;
use super::gateways::Gateways;
use super::program::Program;
use crate::base::types::Time;
use crate::base::vec_map::VecMap;
use crate::client::{Bank, Error, TIMEOUT};
use crate::coordinator::{Op, Outcome, WriteOutcome};
use crate::ledger::{Account, Entry, EntryKind, ListedAccount, Request, Selection, State};
use crate::operate::export::ExportFormat;
use crate::operate::import::import_text;
use crate::sim::chaos::Simulation;
use crate::sim::checks::bounds;
use crate::sim::coverage::Seen;
use crate::sim::workload::SplitMix64;
use crate::terminal::exit::CommandError;

/// The possible times by which the copy's clocks are ahead of the original's: one before the
/// original's long reservations end, and one after.
const LATER_US: [u64; 2] = [600_000_000, 86_400_000_000];
const MAX_PIECES: u64 = 4;
/// The longest interval between two pieces. An imported reservation whose deadline has passed lasts
/// one second in the copy.
const MAX_INTERVAL_US: u64 = 2_500_000;

/// The answers of a bank to a client that retries all requests.
struct RetryResults {
    /// Each request with its result, which is `None` if the outcome is unknown.
    retries: Vec<(Request, Option<Result<(), Error>>)>,
    /// All accounts afterwards, in the order of their names.
    accounts: Vec<ListedAccount>,
}

/// One of the two banks, with its gateways.
struct BankWithGateways<'a> {
    run: &'a mut Simulation,
    gateways: Gateways,
    rng: SplitMix64,
    /// The time by which the wall clocks of this bank and its programs are ahead of the true time.
    ahead_us: u64,
    is_healed: bool,
}

pub(super) fn check(original: &mut Simulation, copy: &mut Simulation, rng: &mut SplitMix64) {
    let mut original = BankWithGateways::new(original, rng, 0);
    original.gateways.heal();
    original.is_healed = true;
    original.run.await_calm_network();
    if !original.run.world.checker.events.is_empty() {
        let journal = original.retry_until_success(|bank| bank.journal(Selection::ALL));
        let ahead_us = LATER_US[rng.below(2) as usize];
        let mut copy = BankWithGateways::new(copy, rng, ahead_us);
        copy.import(&journal);
        compare(&mut original, &mut copy, &journal);
        copy.gateways.stop(&mut copy.run.world);
    }
    original.gateways.stop(&mut original.run.world);
}

/// Retries every request with a key that has taken effect or is finally refused, and every
/// reversal, at both banks, and compares the answers.
fn compare(original: &mut BankWithGateways<'_>, copy: &mut BankWithGateways<'_>, journal: &[Entry]) {
    let world = &original.run.world;
    let memos: BTreeSet<&str> =
        world.checker.events.iter().map(|event| event.request.memo.as_str()).collect();
    let refused = world.all_submissions().filter_map(|(_, submitted)| {
        match (&submitted.op, submitted.outcomes.last()) {
            (Op::Ledger { request, .. }, Some(Outcome::Write(WriteOutcome::Refused(_)))) => {
                Some(request.decode())
            }
            _ => None,
        }
    });
    let requests = memos
        .into_iter()
        .filter(|memo| !memo.is_empty())
        .filter_map(|memo| world.request_with_memo(memo))
        .filter(|request| request.key.is_some())
        // The key of a reversal contains a stamp, which the copy changes.
        .chain(refused.filter(|request| request.labels.reverses().is_none()));
    // Only an import has the right to mark a request as replayed.
    let requests: Vec<Request> = requests.map(|request| Request { is_replayed: false, ..request }).collect();
    let stamps: BTreeSet<_> = journal.iter().filter_map(Entry::reverses).collect();
    let reversed: BTreeSet<String> = journal
        .iter()
        .filter(|entry| stamps.contains(&entry.stamp))
        .map(|entry| entry.memo.clone())
        .collect();
    let retry_all = move |bank: &Bank| retry_everything(bank, &requests, &reversed);
    let expected = original.retry_until_success(retry_all.clone());
    let found = copy.retry_until_success(retry_all);
    assert_eq!(found.retries.len(), expected.retries.len(), "L9: the copy has other payments to reverse");
    for ((request, expected), (_, found)) in expected.retries.iter().zip(&found.retries) {
        if let (Some(expected), Some(found)) = (expected, found) {
            assert!(
                found == expected,
                "L9: {request} gets {found:?} in the copy, and {expected:?} in the original"
            );
        }
    }
    for index in 0..expected.accounts.len().max(found.accounts.len()) {
        let [expected, found] = [&expected, &found].map(|answers| answers.accounts.get(index));
        assert!(found == expected, "L9: the copy has {found:?}, and the original {expected:?}");
    }
    copy.run.world.coverage.see(Seen::ImportedBankAgreed);
}

/// Retries `requests`. Also reverses again the already reversed payments, whose memos are in
/// `reversed`.
fn retry_everything(
    bank: &Bank,
    requests: &[Request],
    reversed: &BTreeSet<String>,
) -> Result<RetryResults, Error> {
    let mut again = requests.to_vec();
    let mut payments = bank.journal(Selection::ALL)?;
    payments.retain(|entry| entry.kind.moves_money() && reversed.contains(&entry.memo));
    // Independent payments may have another order in a copy.
    payments.sort_by(|one, other| one.memo.cmp(&other.memo));
    for payment in payments {
        again.push(bank.reversal(payment.stamp)?);
    }
    let definite = |result: Result<(), Error>| match result {
        Err(error) if !error.is_definite() => None,
        result => Some(result),
    };
    let results = bank.execute_in_order(again.clone()).into_iter().map(|result| definite(result.map(drop)));
    let retries = again.into_iter().zip(results).collect();
    let mut accounts = bank.named_accounts(None).collect::<Result<Vec<_>, _>>()?;
    accounts.sort_by(|one, other| one.account.cmp(&other.account));
    Ok(RetryResults { retries, accounts })
}

/// Whether some payment in `journal` has a higher stamp than a freeze that would have stopped it.
fn has_overtaking_freeze(journal: &[Entry]) -> bool {
    let mut states: VecMap<&Account, State> = VecMap::new();
    journal.iter().any(|entry| {
        states.extend(entry.account.as_ref().zip(entry.state));
        let is = |account, one| states.get(account).is_some_and(|state| [State::Frozen, one].contains(state));
        let is_stopped =
            entry.transfers.iter().any(|one| is(&one.from, State::FrozenOut) || is(&one.to, State::FrozenIn));
        is_stopped && entry.kind.moves_money() && !entry.is_forced && !entry.annex.is_replayed
    })
}

impl<'a> BankWithGateways<'a> {
    fn new(run: &'a mut Simulation, rng: &mut SplitMix64, ahead_us: u64) -> BankWithGateways<'a> {
        BankWithGateways {
            run,
            gateways: Gateways::new(rng),
            rng: SplitMix64::new(rng.next_u64()),
            ahead_us,
            is_healed: false,
        }
    }

    /// Takes one step. Injects faults until the plan's phase with faults is over, and then heals
    /// the bank.
    fn step(&mut self, programs: &mut [Program<impl Sized>]) {
        self.gateways.run_for(&mut self.run.world, STEP_US, programs);
        if self.is_healed {
            self.run.pass_time(0);
        } else if self.run.world.now.0 < self.run.plan.chaos_us {
            self.run.disturb();
            self.gateways.disturb(&mut self.run.world);
        } else {
            self.run.heal();
            self.gateways.heal();
            self.is_healed = true;
        }
    }

    /// Runs `run` as a program of the library, and retries it until it succeeds, as a user would.
    /// Panics after [`bounds::HEALED_ATTEMPTS`] failures in the healed bank.
    fn retry_until_success<T, E>(&mut self, run: impl Fn(&Bank) -> Result<T, E> + Clone + Send + 'static) -> T
    where
        T: Send + 'static,
        E: std::fmt::Display + Send + 'static,
    {
        let mut healthy_attempts = 0;
        loop {
            healthy_attempts += usize::from(self.is_healed);
            let timeout = if self.is_healed { TIMEOUT } else { Duration::from_secs(1 + self.rng.below(10)) };
            let run = run.clone();
            let run = move |bank: &Bank| run(&bank.with_timeout(timeout));
            let mut program = Program::start(&self.run.world, self.rng.next_u64(), self.ahead_us, run);
            let result = loop {
                self.step(slice::from_mut(&mut program));
                if let Some(result) = program.take_result() {
                    break result;
                }
            };
            match result {
                Ok(value) => return value,
                Err(error) => {
                    self.run.world.note(|| format!("a program fails: {error}"));
                    self.run.world.coverage.see_if(!self.is_healed, Seen::ImportRepeated);
                    // Simulated disks have no page cache. A real one would hold the files by now.
                    if healthy_attempts > 0 {
                        self.run.world.seek_us = 0;
                    }
                    assert!(
                        healthy_attempts < bounds::HEALED_ATTEMPTS,
                        "L9: a copy fails in a healthy bank: {error}"
                    );
                }
            }
        }
    }

    /// Imports a journal in pieces, each of which continues the one before it.
    fn import(&mut self, journal: &[Entry]) {
        let world = &mut self.run.world;
        world.note(|| format!("the copy begins: {:?}", self.run.plan));
        for server in world.options.roster().servers() {
            world.set_wall_clock(server, self.ahead_us as i64);
        }
        world.coverage.see_if(has_overtaking_freeze(journal), Seen::FreezeOvertook);
        let mut ends: BTreeSet<usize> =
            (1..MAX_PIECES).map(|_| self.rng.below(journal.len() as u64) as usize + 1).collect();
        ends.insert(journal.len());
        let mut start = 0;
        for end in ends {
            let text: String = ExportFormat::Json.entries(&journal[start..end]);

            self.retry_until_success(move |bank| {
                import_text(bank, &text).map_err(|CommandError { message, .. }| message)
            });
            let next = Time(self.run.world.now.0 + self.rng.below(MAX_INTERVAL_US));
            while self.run.world.now < next || end == journal.len() && !self.is_healed {
                self.step(&mut [] as &mut [Program<()>]);
            }
            start = end;
        }
        let events = &self.run.world.checker.events;
        let expired: BTreeSet<_> = events
            .iter()
            .filter(|event| event.is_expiry)
            .map(|event| (&event.request.account, &event.request.key))
            .collect();
        let is_late_post = |entry: &Entry| {
            entry.kind == EntryKind::Post
                && entry
                    .account
                    .as_ref()
                    .is_some_and(|account| expired.contains(&(account, &Some(entry.key.as_str().into()))))
        };
        let has_late_post = journal.iter().any(is_late_post);
        self.run.world.coverage.see_if(has_late_post, Seen::PostAfterExpiry);
    }
}
