//! The verdict: compares the answers that clients got with each other, and with the final state of
//! the servers.
//!
//! * Every request has an answer, and the answers under the key of a reservation fit together.
//! * The answers are strictly serializable.
//! * Every account has exactly the available and the reserved money that follow from them, on every
//!   server. All money is therefore conserved (B2), and nothing has happened twice (B3, B4).
//! * All servers follow the shipped rules, those of a cluster have the same state (P4) and
//!   their whole journals (J2), and no transaction is in doubt.
//! * Lookups of ids confirm the answers, and the logs list exactly the committed transfers.
//! * Named accounts pass [their own checks](named::verdict).

use std::collections::{BTreeMap, BTreeSet};

use shardpaxosbank::config::Topology;
use shardpaxosbank::config::rules::HIGHEST_LEVEL;
use shardpaxosbank::internal::sim::serializability::{self, Call, Failure, Operation, Reply};
use shardpaxosbank::types::{AccountId, Reason, ShardId, Transfer};

use super::named;
use super::record::{Answer, Entry, Identity, Record, Request};
use super::reservations::{Effect, Reservation};
use super::state::{Funds, Logs, Replica, State};

/// The number of faults that each check reports.
const MAX_FAULTS: usize = 20;

/// Returns everything that is wrong.
pub fn judge(topology: &Topology, records: &[Record], state: &State) -> Vec<String> {
    let mut ledger = Ledger::new(*topology);
    let answers = ledger.take_all(records);
    let checks = [
        records.iter().flat_map(|record| record.complaints.clone()).collect(),
        answers,
        ledger.check_history(),
        ledger.check_funds(state),
        check_replicas(topology, state),
        check_lookups(records, &state.found),
        state.logs.as_ref().map_or(Vec::new(), |logs| ledger.check_logs(logs)),
    ];
    let named = named::verdict::judge(records, state);
    checks.into_iter().chain(named).flat_map(|faults| faults.into_iter().take(MAX_FAULTS)).collect()
}

/// The movements of money that follow from the records.
struct Ledger<'a> {
    topology: Topology,
    operations: Vec<Operation>,
    reservations: BTreeMap<&'a str, Reservation>,
    /// The transfers of the committed payments.
    paid: Vec<Transfer>,
    /// The keys under which a request has succeeded.
    used_keys: BTreeSet<&'a str>,
}

impl<'a> Ledger<'a> {
    fn new(topology: Topology) -> Ledger<'a> {
        Ledger {
            topology,
            operations: Vec::new(),
            reservations: BTreeMap::new(),
            paid: Vec::new(),
            used_keys: BTreeSet::new(),
        }
    }

    /// Takes the entries of all records, and returns the faults of single answers.
    fn take_all(&mut self, records: &'a [Record]) -> Vec<String> {
        let mut faults = Vec::new();
        for (client, record) in (0..).zip(records) {
            for entry in &record.entries {
                let Some((replied, answer)) = entry.answer else {
                    faults.push(format!("{entry:?} has no outcome, although all is well again"));
                    continue;
                };
                let Some(effects) = self.take(entry, answer) else {
                    faults.push(format!("{entry:?} has an impossible answer"));
                    continue;
                };
                self.operations.extend(effects.into_iter().map(|(call, reply, invoked)| Operation {
                    client,
                    call,
                    invoked,
                    replied: Some((replied, reply)),
                }));
            }
        }
        let overdue = self.reservations.iter().filter(|(_, reservation)| reservation.is_overdue());
        faults.extend(overdue.map(|(key, reservation)| format!("{key} never expires: {reservation:?}")));
        faults
    }

    /// Returns the effects of an entry, or `None` if no correct bank gives its answer.
    fn take(&mut self, entry: &'a Entry, answer: Answer) -> Option<Vec<Effect>> {
        let key = entry.identity.key();
        let is_taken = key.is_some_and(|key| self.used_keys.contains(key));
        if answer == Answer::Done {
            self.used_keys.extend(key);
        }
        let call = match &entry.request {
            Request::Read(account) => Call::Read(*account),
            Request::Named(_) => return Some(Vec::new()),
            // A payment gets `IDREUSED` exactly if another request has taken its key.
            Request::Pay(_) if is_taken != (answer == Answer::Refused(Reason::IdReused)) => return None,
            // The checker of histories would take an unknown account for an escrow account.
            Request::Pay(transfers)
                if transfers.iter().any(|t| t.from.max(t.to).0 > self.topology.accounts) =>
            {
                // Only its shard knows that an account does not exist (B5).
                let is_right = matches!(answer, Answer::Refused(Reason::UnknownAccount | Reason::NoQuorum));
                return is_right.then(Vec::new);
            }
            Request::Pay(transfers) => {
                self.paid.extend(transfers.iter().filter(|_| answer == Answer::Done));
                Call::Transaction(transfers.clone())
            }
            Request::Hold { transfer, expires } => {
                let escrow = AccountId(self.last_account() + 1);
                let new = Reservation::new(*transfer, *expires, escrow, entry.invoked);
                return self.reservations.entry(key?).or_insert(new).advance(
                    &entry.request,
                    entry.invoked,
                    answer,
                );
            }
            Request::Post(_) | Request::Void(_) => {
                return self.reservations.get_mut(key?)?.advance(&entry.request, entry.invoked, answer);
            }
        };
        let reply = match answer {
            Answer::Done => Reply::Committed,
            Answer::Balance(balance) => Reply::Balance(balance),
            Answer::Refused(reason) => Reply::Aborted(reason),
            Answer::NotReserved | Answer::Stamped(_) | Answer::Cancelled => return None,
        };
        Some(vec![(call, reply, entry.invoked)])
    }

    /// The last account, escrow accounts included.
    fn last_account(&self) -> u64 {
        self.topology.accounts + self.reservations.len() as u64
    }

    fn check_history(&self) -> Vec<String> {
        let topology = Topology { accounts: self.last_account(), ..self.topology };
        match serializability::check(&topology, &self.operations) {
            Ok(report) => {
                println!(
                    "history: strictly serializable: {} operations, {} committed, {} observations of balances, \
                     largest part {}, {} steps",
                    report.operations,
                    report.committed,
                    report.observations,
                    report.largest_part,
                    report.steps
                );
                Vec::new()
            }
            Err(failure @ Failure::Violation(_)) => vec![format!("not strictly serializable: {failure}")],
            Err(failure @ Failure::Inconclusive(_)) => vec![format!("history not judged: {failure}")],
        }
    }

    /// The transfers that have taken effect, posted reservations included.
    fn transfers(&self) -> impl Iterator<Item = Transfer> {
        self.paid.iter().copied().chain(self.reservations.values().filter_map(Reservation::posted))
    }

    fn check_funds(&self, state: &State) -> Vec<String> {
        let opening = Funds { available: self.topology.initial_balance as i64, reserved: 0 };
        let mut expected: BTreeMap<u64, Funds> = BTreeMap::new();
        for Transfer { from, to, amount } in self.transfers() {
            expected.entry(from.0).or_insert(opening).available -= amount;
            expected.entry(to.0).or_insert(opening).available += amount;
        }
        for Transfer { from, amount, .. } in self.reservations.values().filter_map(Reservation::reserved) {
            let funds = expected.entry(from.0).or_insert(opening);
            funds.available -= amount;
            funds.reserved += amount;
        }
        let mut faults = Vec::new();
        for shard in self.topology.roster().shards() {
            for account in self.topology.placement().first_accounts(shard) {
                let funds = expected.get(&account).unwrap_or(&opening);
                let found = state.funds.get(&account);
                if found != Some(funds) || funds.available < 0 {
                    faults.push(format!(
                        "account {account} has {found:?}, and the answers add up to {funds:?}"
                    ));
                }
                for server in self.topology.roster().with_lineups(state.lineups.clone()).servers_of(shard) {
                    let local = state.local.get(&(account, server));
                    if local != Some(&funds.available) {
                        faults.push(format!(
                            "account {account} has {local:?} on {server}, not {}",
                            funds.available
                        ));
                    }
                }
            }
        }
        faults
    }

    /// Checks that all servers list the same transfers under an id, and that together they list
    /// each transfer as often as it has taken effect.
    fn check_logs(&self, logs: &Logs) -> Vec<String> {
        let concerns = |shard: ShardId, transfer: &Transfer| {
            [transfer.from, transfer.to]
                .iter()
                .any(|account| self.topology.unmoved().first_home_of(*account) == Some(shard))
        };
        let mut faults = Vec::new();
        let mut counts: BTreeMap<(u64, u64, i64), (usize, usize)> = BTreeMap::new();
        let numbers = |transfer: &Transfer| (transfer.from.0, transfer.to.0, transfer.amount);
        for transfer in self.transfers() {
            counts.entry(numbers(&transfer)).or_default().0 += 1;
        }
        for (id, lists) in logs {
            // A shard lists only the transfers that concern its own accounts.
            let part = |list: &[Transfer], shard| -> Vec<Transfer> {
                list.iter().copied().filter(|transfer| concerns(shard, transfer)).collect()
            };
            for (at, (shard, list)) in lists.iter().enumerate() {
                let earlier = &lists[..at];
                if earlier.iter().any(|(other, theirs)| part(list, *other) != part(theirs, *shard)) {
                    faults.push(format!("the logs differ on {id}: {lists:?}"));
                }
                let is_new =
                    |transfer: &&Transfer| !earlier.iter().any(|(other, _)| concerns(*other, transfer));
                for transfer in list.iter().filter(is_new) {
                    counts.entry(numbers(transfer)).or_default().1 += 1;
                }
            }
        }
        let wrong = counts.into_iter().filter(|(_, (committed, listed))| committed != listed);
        faults.extend(wrong.map(|(transfer, (committed, listed))| {
            format!("{transfer:?} was committed {committed} times, and the logs list it {listed} times")
        }));
        faults
    }
}

fn check_replicas(topology: &Topology, State { lineups, replicas, .. }: &State) -> Vec<String> {
    let roster = topology.roster().with_lineups(lineups.clone());
    let clusters =
        replicas.chunk_by(|one, next| roster.same_cluster(one.server, next.server)).map(check_agreement);
    replicas.iter().map(check_level).chain(clusters).filter_map(Result::err).collect()
}

/// Checks that a server follows the rules that this release ships.
pub fn check_level(&Replica { server, level, .. }: &Replica) -> Result<(), String> {
    match level {
        HIGHEST_LEVEL => Ok(()),
        _ => Err(format!("{server} follows the rules of level {level}, not {HIGHEST_LEVEL}")),
    }
}

/// Checks that the servers of a cluster have the same state, whole journals, and no transaction in
/// doubt.
pub fn check_agreement(cluster: &[Replica]) -> Result<(), String> {
    let agrees =
        |r: &Replica| (r.applied, r.digest, r.in_doubt) == (cluster[0].applied, cluster[0].digest, 0);
    if let Some(Replica { server, .. }) = cluster.iter().find(|replica| !replica.has_journal) {
        return Err(format!("{server} lacks a part of its journal or of its index"));
    }
    match cluster.iter().all(agrees) {
        true => Ok(()),
        false => Err(format!("servers differ, or have a transaction in doubt: {cluster:?}")),
    }
}

/// Checks that the lookups of ids agree with the original answers.
fn check_lookups(records: &[Record], found: &BTreeMap<String, String>) -> Vec<String> {
    let fault = |entry: &Entry| {
        let Identity::Id(id) = &entry.identity else { return None };
        let found = found.get(id)?;
        let (_, answer) = entry.answer?;
        let agrees = match answer {
            Answer::Done => found == "committed",
            _ => found.starts_with("aborted") || found == "never seen",
        };
        (!agrees).then(|| format!("{id} was answered {answer:?}, and a lookup finds it {found:?}"))
    };
    records.iter().flat_map(|record| &record.entries).filter_map(fault).collect()
}
