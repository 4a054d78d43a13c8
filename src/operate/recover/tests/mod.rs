//! Random histories of three shards, whose logs are truncated at random slots.

mod cuts;
mod sources;

use std::assert_matches;
use std::collections::{BTreeMap, BTreeSet};
use std::time::Duration;

use super::*;
use crate::bank::command::{self, AttemptKey, Deadline, Intent, TxnRange, hash_contents};
use crate::bank::named::JournalEvent;
use crate::bank::{BlockResult, SlotEffects, TxnStatus, VoteNote};
use crate::base::config::{Lineups, Locks, Rules, Topology};
use crate::base::types::{Ballot, NodeId, Origin, Record, Session, Slot, Transfer, Value};
use crate::ledger::{Account, Amount, Limit, NamedTransfer, Request, Stamp};
use crate::operate::audit::differences_in;
use crate::operate::reconcile::Survivor;
use crate::operate::recover::NoJournal;
use crate::sim::workload::SplitMix64;
use crate::wal::{MemDisk, Wal};

const TOPOLOGY: Topology = Topology { clusters: 3, servers_per_cluster: 3, accounts: 6, initial_balance: 20 };
const SHARDS: [ShardId; 3] = [ShardId(1), ShardId(2), ShardId(3)];

/// The decided slots of all shards, and a coordinator that adds to them.
#[derive(Clone)]
struct History {
    banks: Vec<Bank>,
    logs: [Vec<Value>; 3],
    range: TxnRange,
    wall: u64,
    /// Whether each participant gets all transfers, as from level 6 on.
    sends_whole_lists: bool,
    /// The outcomes that are still on their way, with the sequence numbers of their transactions.
    outcomes: Vec<(ShardId, u64, Vec<u8>)>,
}

fn account(number: u64) -> Account {
    format!("user{number}/EUR").parse().expect("a name")
}

fn home(account: &Account) -> Option<ShardId> {
    account.home(&TOPOLOGY.placement())
}

/// An account of a shard.
fn account_in(shard: u16) -> Account {
    (0..).map(account).find(|account| home(account) == Some(ShardId(shard))).expect("names never end")
}

fn transfer(from: u64, to: u64, amount: i64) -> Transfer {
    Transfer { from: AccountId(from), to: AccountId(to), amount }
}

fn blank_disk(topology: Topology, server: NodeId) -> (MemDisk, Wal<MemDisk>) {
    let identity = DirectoryIdentity {
        cluster_id: 7,
        topology,
        server,
        shard: topology.roster().shard_of(server),
        incarnation: server.0.into(),
        origin: Origin::Founder,
    };
    let disk = MemDisk::new();
    (disk.clone(), Wal::format(disk, identity, 1 << 17).expect("an empty disk"))
}

fn vote(slot: u64, value: &Value) -> Record {
    Record::Accept { slot: Slot(slot), ballot: Ballot { round: 1, server: 1 }, value: value.clone() }
}

impl History {
    fn new() -> History {
        let banks = SHARDS.iter().map(|shard| Bank::new(TOPOLOGY, *shard)).collect();
        let range = TxnRange { session: Session::new(SHARDS[0], 1), first: 0, count: 1 };
        let mut history = History {
            banks,
            logs: Default::default(),
            range,
            wall: 1_700_000_000_000_000_000,
            sends_whole_lists: true,
            outcomes: Vec::new(),
        };
        for shard in SHARDS {
            history.apply(shard, |out| command::put_level(out, Rules { level: 5, locks: Locks::Shared }, ""));
        }
        history.apply(SHARDS[0], command::put_open);
        history
    }

    fn apply(&mut self, shard: ShardId, put: impl FnOnce(&mut Vec<u8>)) -> BlockResult {
        let bank = &mut self.banks[shard.index()];
        let mut bytes = Vec::new();
        let mut effects = SlotEffects::default();
        put(&mut bytes);
        command::set_wall_time(&mut bytes, self.wall);
        let value = Value(bytes.into());
        bank.apply(bank.applied().next(), &value, &mut effects);
        self.logs[shard.index()].push(value);
        effects.results.remove(0)
    }

    /// Collects the votes on the next transaction, and sends its outcomes on their way.
    fn decide(&mut self, shards: &[ShardId], put: impl Fn(&mut Vec<u8>, TxnRange, ShardId)) {
        self.range.first += 1;
        let range = self.range;
        let votes: Vec<_> =
            shards.iter().map(|shard| self.apply(*shard, |out| put(out, range, *shard))).collect();
        let commits = votes.iter().all(|vote| vote.has(TxnStatus::Yes));
        let mut outcome = Vec::new();
        match votes.iter().flat_map(BlockResult::notes).flatten().filter_map(VoteNote::stamp).max() {
            Some(stamp) if commits => command::put_stamped_outcome(&mut outcome, range, &[Some(stamp)]),
            _ => command::put_outcome(&mut outcome, range, &[commits.into()]),
        }
        self.outcomes.extend(
            shards.iter().filter(|_| shards.len() > 1).map(|shard| (*shard, range.first, outcome.clone())),
        );
    }

    fn execute(&mut self, request: &Request) {
        let accounts =
            request.transfers().iter().flat_map(|one| [&one.from, &one.to]).filter(|_| request.kind().pays());
        let shards: Vec<_> = accounts
            .chain([request.account()])
            .filter_map(home)
            .collect::<BTreeSet<_>>()
            .into_iter()
            .collect();
        let is_whole = self.sends_whole_lists;
        self.decide(&shards, |out, range, shard| {
            let is_own =
                |one: &NamedTransfer| is_whole || [&one.from, &one.to].map(home).contains(&Some(shard));
            command::put_ledger(out, range, &shards, |out| command::put_entry(out, request, "ann", is_own));
        });
    }

    fn pay(&mut self, one: Transfer) {
        let (from, to) = TOPOLOGY.unmoved().homes_of(one.from, one.to).expect("known accounts");
        let shards = [from.min(to), from.max(to)];
        match from == to {
            true => self.decide(&[from], |out, range, _| command::put_transfers(out, range, &[one])),
            false => self.decide(&shards, |out, range, _| command::put_prepare(out, range, shards, &[one])),
        }
    }

    /// Delivers an outcome, and lets all shards forget the finished transactions.
    fn deliver(&mut self, index: usize) {
        let (shard, _, outcome) = self.outcomes.remove(index);
        self.apply(shard, |out| out.extend(outcome));
        let session = self.range.session;
        let mark = self.outcomes.iter().map(|(_, seq, _)| *seq).min();
        let mark = mark.unwrap_or(self.range.first + 1);
        for shard in SHARDS {
            self.apply(shard, |out| command::put_mark(out, session, mark));
        }
    }

    fn deliver_all(&mut self) {
        for _ in 0..self.outcomes.len() {
            self.deliver(0);
        }
    }

    fn random(rng: &mut SplitMix64) -> History {
        let mut history = History { sends_whole_lists: rng.one_in(2), ..History::new() };
        for step in 0..120 {
            history.wall += 1000 * rng.below(2);
            let first = rng.below(6);
            let [from, to, third] = [0, 1 + rng.below(2), 3 + rng.below(3)].map(|more| (first + more) % 6);
            let key = format!("key {step}");
            let amount = 1 + rng.below(15);
            let payer = account(from);
            let payee = account(to);
            let pay = Request::transfer(&key, &payer, &payee, Amount(amount)).memo("rent");
            match rng.below(10) {
                _ if step < 8 => history.execute(&Request::open(&payer, Limit::ZERO)),
                0 => history.execute(&Request::open(&payer, Limit::ZERO)),
                1 => history.execute(&Request::deposit(&key, &payer, Amount(30))),
                2 => history.execute(&pay),
                3 => history.execute(&pay.and_transfer(&payer, &account(third), Amount(1))),
                4 => {
                    history.execute(&Request::hold(
                        &key,
                        &payer,
                        &payee,
                        Amount(amount),
                        Duration::from_secs(9),
                    ));
                    history.execute(&Request::post(&key, &payer, &payee, Amount(amount)));
                }
                5 | 6 => history.pay(transfer(1 + from, 1 + third, amount as i64)),
                _ if history.outcomes.is_empty() => {}
                _ => history.deliver(rng.below(history.outcomes.len() as u64) as usize),
            }
        }
        history
    }

    /// Recovers from one disk of each shard that has only the given number of slots, and from all
    /// disks of the others. No disk knows its last slot as decided.
    fn recover(
        &self,
        lengths: [Option<usize>; 3],
        difference_to: &[u64],
    ) -> Result<RecoveredBank, CommandError> {
        let mut disks = Vec::new();
        for ((shard, log), length) in SHARDS.into_iter().zip(&self.logs).zip(lengths) {
            for server in TOPOLOGY.roster().servers_of(shard).take(if length.is_some() { 1 } else { 2 }) {
                let kept = &log[..length.unwrap_or(log.len())];
                let (disk, mut wal) = blank_disk(TOPOLOGY, server);
                for (slot, value) in (1..).zip(kept) {
                    wal.append(&vote(slot, value));
                }
                wal.append(&Record::Decided(Slot(kept.len() as u64 - 1)));
                wal.commit().expect("space");
                disks.push(disk);
            }
        }
        let sources: Vec<_> =
            disks.iter().map(|disk| DiskSource { name: "S".into(), open: || disk.copy() }).collect();
        let (identity, mut remains, _) = remains::read(&sources, &[], &Lineups::default())?;
        let journal = |shard, bank: &Bank, events| {
            assemble_journal(&[], &[], shard, bank.ledger().head(), events)
                .map_err(|lost| NoJournal::of(shard, &lost))
        };
        let difference_to: Vec<_> = difference_to.iter().copied().map(AccountId).collect();
        plan(&identity, &sources, &mut remains, &[], &journal, &difference_to)
    }
}

impl RecoveredBank {
    fn whole_journals(&mut self) -> Vec<Vec<u8>> {
        let whole = |(journal, added): (&mut VerifiedJournal, &Vec<u8>)| {
            let mut bytes = Vec::new();
            let add = |events: &[u8]| {
                bytes.extend_from_slice(events);
                Ok(())
            };
            journal.read_after(0, "", add).expect("it is in memory");
            [bytes, added.clone()].concat()
        };
        self.journals.iter_mut().zip(&self.events).map(whole).collect()
    }

    fn numbered(&self) -> Vec<u64> {
        (1..=6)
            .filter_map(|number| self.banks.iter().find_map(|bank| bank.balance(AccountId(number))))
            .collect()
    }

    fn lines(&self) -> Vec<String> {
        self.items.iter().map(RecoveryItem::to_string).collect()
    }
}

/// The report of a recovery of a bank that was just restored.
fn recover_again(banks: &[Bank], journals: &[Vec<u8>]) -> Vec<RecoveryItem> {
    let survivors = banks.iter().map(|bank| Survivor { bank: bank.clone(), is_complete: false }).collect();
    let mut again = Reconciliation::new(TOPOLOGY, survivors);
    for (shard, journal) in SHARDS.into_iter().zip(journals) {
        again.add_events(shard, journal);
    }
    again.finish(seconds_now(), &[]).expect("nothing more is lost").items
}

/// The stamp that a retry of each paying request gets from the shard that has its key.
fn assert_keys_are_known(banks: Vec<Bank>, journals: &[Vec<u8>], partial: &[Stamp], seed: u64) {
    let mut after = History { banks, ..History::new() };
    let BlockResult::Opened(session) = after.apply(SHARDS[0], command::put_open) else {
        panic!("no session")
    };
    let paying = journals
        .iter()
        .flat_map(|journal| JournalEvent::all(journal))
        .filter(|event| event.entry.is_some_and(|entry| entry.kind.pays()));
    for (first, event) in (1..).zip(paying) {
        let entry = event.entry.expect("it pays");
        let owner = home(entry.to_request().account()).expect("no part of world");
        let put = |out: &mut Vec<u8>| {
            command::put_ledger(out, TxnRange { session, first, count: 1 }, &SHARDS, |out| {
                out.extend(entry.bytes)
            });
        };
        let vote = after.apply(owner, put);
        let stamp: Option<Stamp> = vote.notes().flatten().find_map(VoteNote::stamp);
        assert_eq!(
            stamp,
            Some(event.stamp).filter(|stamp| !partial.contains(stamp)),
            "R2: {} would pay again, with seed {seed}",
            entry.to_request()
        );
    }
}

#[cfg_attr(feature = "full", test)]
fn the_books_add_up_wherever_the_logs_end() {
    let mut seen = BTreeMap::new();
    for seed in 0..150 {
        let mut rng = SplitMix64::new(seed);
        let history = History::random(&mut rng);
        let cut = |log: &Vec<Value>| (rng.below(3) > 0).then(|| 1 + rng.below(log.len() as u64) as usize);
        let lengths = history.logs.each_ref().map(cut);
        let mut recovered =
            history.recover(lengths, &[1, 2, 3, 4, 5, 6]).unwrap_or_else(|e| panic!("seed {seed}: {e}"));
        let journals = recovered.whole_journals();
        let partial: Vec<Stamp> = recovered
            .items
            .iter()
            .filter_map(|item| if let RecoveryItem::Partial(stamp, _) = item { Some(*stamp) } else { None })
            .collect();
        assert!(partial.is_empty() || !history.sends_whole_lists, "R2: seed {seed}");
        let differences = differences_in(TOPOLOGY, &recovered.banks, &journals);
        let are_named =
            differences.iter().zip(&partial).all(|(text, stamp)| text.contains(&format!("settles:{stamp}")));
        assert!(are_named && differences.len() == partial.len(), "R2: seed {seed}: {differences:?}");
        let sum = |is_counted: fn(&RecoveryItem) -> Option<i128>| {
            recovered.items.iter().filter_map(is_counted).sum::<i128>()
        };
        let owed = sum(|item| if let RecoveryItem::Owes(_, amount) = item { Some(*amount) } else { None });
        let absorbed =
            sum(|item| if let RecoveryItem::Absorbs(_, change) = item { Some(*change) } else { None });
        assert_eq!((recovered.numbered().iter().sum::<u64>(), owed + absorbed), (120, 0), "R3: seed {seed}");
        assert!(lengths != [None; 3] || recovered.items.is_empty(), "seed {seed}: {:?}", recovered.items);
        for line in recovered.lines() {
            *seen.entry(line.split(':').next().unwrap_or_default().to_string()).or_insert(0) += 1;
        }
        assert_eq!(recover_again(&recovered.banks, &journals), [], "seed {seed}");
        assert_keys_are_known(recovered.banks, &journals, &partial, seed);
    }
    let expected = [
        "aborted",
        "beyond its limit",
        "completed",
        "difference",
        "in debt",
        "in part",
        "no reference",
        "opened again",
        "undone",
    ];
    assert!(seen.keys().eq(expected), "{seen:?}");
}

/// Accounts 1 and 2 are in D1, and 3 and 4 in D2.
#[test]
fn the_paying_shard_decides_about_a_transfer_of_numbered_accounts() {
    let mut history = History::new();
    history.pay(transfer(1, 3, 5));
    history.pay(transfer(4, 2, 7));
    history.deliver_all();
    let recovered = history.recover([None, Some(1), None], &[]).expect("the sum is right");
    assert_eq!(recovered.numbered(), [15, 20, 25, 20, 20, 20]);
    let expected =
        ["completed: D1-1:1 (1, 3, 5); D2 gets its side", "undone: D1-1:2 (4, 2, 7); D2 has lost its side"];
    assert_eq!(recovered.lines(), expected);
    let answers = recovered.banks.iter().map(|bank| bank.sessions().lookup(history.range.id(1)));
    assert!(answers.eq([Some(TxnStatus::Expired); 3]), "R3: a client must not hear that its payment aborted");
    assert!(recovered.summary[0].starts_with("D1: complete up to slot"), "{:?}", recovered.summary);
    assert!(
        recovered.summary[1].starts_with("D2: reaches slot 1, from S4; any later slots are lost"),
        "{:?}",
        recovered.summary
    );
}

#[test]
fn money_that_cannot_be_taken_back_needs_an_account() {
    let mut history = History::new();
    history.pay(transfer(3, 1, 7));
    history.deliver_all();
    history.pay(transfer(1, 2, 25));
    let Err(refusal) = history.recover([None, Some(1), None], &[]) else {
        panic!("B2: 5 units from nowhere")
    };
    assert!(
        refusal.message.contains("5 units too many") && refusal.message.contains("account 1 has spent 5"),
        "{refusal}"
    );
    let recovered = history.recover([None, Some(1), None], &[2]).expect("account 2 has enough");
    assert_eq!(recovered.numbered(), [0, 40, 20, 20, 20, 20]);
}

/// The survivor has a vote of a deposed leader, whose clock was ahead. Another value was decided.
#[test]
fn a_vote_that_contradicts_the_other_shards_is_dropped() {
    let mut history = History::new();
    let [one, two] = [1, 2].map(account_in);
    for account in [&one, &two] {
        history.execute(&Request::open(account, Limit::NONE));
    }
    let mut deposed = history.logs[1].clone();
    let mut raise = Vec::new();
    command::put_raise(&mut raise, history.wall + 1_000_000);
    deposed.push(Value(raise.into()));
    history.execute(&Request::transfer("rent", &one, &two, Amount(5)));
    history.deliver_all();
    let length = deposed.len();
    history.logs[1] = deposed;
    let recovered = history.recover([None, Some(length), None], &[]).expect("without the vote, all fits");
    assert_eq!(recovered.summary.len(), 3, "no decided slot is cut off: {:?}", recovered.summary);
    assert_eq!(recovered.banks[1].ledger().account(&two).map(|info| info.balance), Some(5));
}

/// The client has retried its request, and the payee holds locks of both attempts.
#[test]
fn the_lock_of_the_attempt_that_committed_is_the_one_that_commits() {
    let mut history = History::new();
    let [payer, payee] = [1, 2].map(account_in);
    for account in [&payer, &payee] {
        history.execute(&Request::open(account, Limit::NONE));
    }
    let request = Request::transfer("rent", &payer, &payee, Amount(5));
    let session = history.range.session;
    let attempt = |first| TxnRange { session, first, count: 1 };
    let mut stamp = None;
    for (shard, first) in [(2, 10), (2, 11), (1, 10)] {
        history.wall += 1000;
        let entry = |out: &mut Vec<u8>| command::put_entry(out, &request, "", |_| true);
        let vote = history
            .apply(ShardId(shard), |out| command::put_ledger(out, attempt(first), &SHARDS[..2], entry));
        stamp = vote.notes().flatten().find_map(VoteNote::stamp);
    }
    history.apply(SHARDS[0], |out| command::put_stamped_outcome(out, attempt(10), &[stamp]));
    let recovered = history.recover([None; 3], &[]).expect("R2: one credit");
    assert_eq!(recovered.banks[1].ledger().account(&payee).map(|info| info.balance), Some(5));
}

/// D1 pays D2, which pays D3. D1 has committed, D2 has lost everything, and D3 holds its lock.
#[test]
fn a_lock_behind_a_lost_shard_counts_for_the_whole_transaction() {
    let mut history = History::new();
    let both = [transfer(1, 3, 5), transfer(3, 5, 5)];
    history.decide(&SHARDS, |out, range, shard| {
        let own = [&both[..1], &both, &both[1..]][shard.index()];
        command::put_transaction(out, range.id(range.first), &SHARDS, own, None, None);
    });
    history.deliver(0);
    let recovered = history.recover([None, Some(1), None], &[]).expect("the sum is right");
    assert_eq!(recovered.numbered(), [20; 6]);
    assert_matches!(
        recovered.items[..],
        [RecoveryItem::Undone { shard: ShardId(2), needs_hold: false, .. }],
        "{:?}",
        recovered.items
    );
}

#[test]
fn an_undone_post_asks_for_its_hold() {
    let mut history = History::new();
    let both = [transfer(1, 2, 8), transfer(3, 4, 1)];
    for (count, intent) in [(1, Intent::Hold(Deadline(9000))), (2, Intent::Post)] {
        let contents = hash_contents(&both[..count]);
        let key = AttemptKey { account: AccountId(1), text: b"card", contents, until: 9000, intent };
        history.decide(&SHARDS[..count], |out, range, shard| {
            let own = [both[shard.index()]];
            let key = (shard == SHARDS[0]).then_some(key);
            command::put_transaction(out, range.id(range.first), &SHARDS[..count], &own, None, key);
        });
    }
    history.deliver_all();
    let lines = history.recover([None, Some(1), None], &[]).expect("the sum is right").lines();
    assert_matches!(&lines[..], [line] if line.ends_with("repeat the HOLD first"), "{lines:?}");
}
