//! The *steps* of transactions in requests and slots, and their effects on a shard. All other
//! blocks are bookkeeping, except those that change the servers.

use std::fmt;

use super::lineups::DecidedLineups;
use crate::bank::command::{self, Command, Intent, TxnRange};
use crate::bank::{Bank, KeyAnswer, TxnStatus};
use crate::base::types::{Ballot, ShardId, Slot, Transfer, TxnId, Value};
use crate::base::vec_map::VecMap;
use crate::coordinator::message::ShardRequest;

#[derive(Clone, Copy, PartialEq, Eq, Debug)]
pub(super) enum Purpose {
    /// The whole transaction, which concerns only this shard.
    Execute,
    Prepare,
    Fence,
    Commit,
    Abort,
}

/// What one shard is to do for one transaction.
pub(super) struct Step {
    pub id: TxnId,
    pub purpose: Purpose,
    /// The transaction as its client knows it, such as `(1, 2, 3)`.
    pub subject: String,
}

impl fmt::Display for Step {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        let verb = match self.purpose {
            Purpose::Execute => "",
            Purpose::Prepare => "prepare ",
            Purpose::Fence => "fence ",
            Purpose::Commit => "commit ",
            Purpose::Abort => "abort ",
        };
        write!(f, "{verb}{}", self.subject)
    }
}

/// Describes transfers, and what a request with a key does with them.
pub(super) fn subject<End>(intent: Option<Intent<End>>, transfers: impl Iterator<Item = Transfer>) -> String {
    let transfers = Vec::from_iter(transfers.map(|transfer| transfer.to_string())).join(" ");
    match intent {
        None | Some(Intent::Pay) => transfers,
        Some(Intent::Hold(_)) => format!("hold {transfers}"),
        Some(Intent::Post) => format!("post {transfers}"),
        Some(Intent::Void) => "void".into(),
        Some(Intent::Cancel) => "cancel".into(),
    }
}

/// Says why a shard has not executed a transaction, or has voted NO. Returns `None` for any other
/// status.
pub(super) fn refusal(status: TxnStatus) -> Option<&'static str> {
    match status {
        TxnStatus::Aborted(reason) => Some(reason.name()),
        TxnStatus::Contended => Some("lock-contention"),
        TxnStatus::Closed => Some("its session is closed"),
        TxnStatus::Declined => Some("declined"),
        TxnStatus::Keyed(KeyAnswer::Done) => Some("its key has taken effect"),
        TxnStatus::Keyed(KeyAnswer::Taken | KeyAnswer::OtherTtl) => Some("its key is used otherwise"),
        TxnStatus::Keyed(KeyAnswer::Pending) => Some("its key is in doubt"),
        TxnStatus::Keyed(KeyAnswer::Gone) => Some("nothing is reserved"),
        TxnStatus::Keyed(KeyAnswer::Late | KeyAnswer::Moved) => Some("it comes too late"),
        _ => None,
    }
}

/// Describes the end of a transaction that concerns only one shard.
pub(super) fn local_outcome(status: TxnStatus) -> String {
    match (status, refusal(status)) {
        (TxnStatus::Committed, _) => "committed".into(),
        (TxnStatus::Keyed(KeyAnswer::Done), _) => "has taken effect under its key".into(),
        (_, Some(why)) => format!("aborted: {why}"),
        _ => "is not executed".into(),
    }
}

/// What the stage knows about transactions.
#[derive(Default)]
pub(super) struct Transactions {
    subjects: VecMap<TxnId, String>,
    /// The first decided step that has set a transaction's status in a shard. The flag separates
    /// outcomes from the steps before them.
    first_steps: VecMap<(ShardId, TxnId, bool), Purpose>,
    lineups: DecidedLineups,
}

impl Transactions {
    /// Learns the subjects of the transactions in `request`, because later steps have only ids.
    pub(super) fn remember(&mut self, request: &ShardRequest) {
        let ShardRequest::Submit { blocks, .. } = request else { return };
        for step in self.steps(blocks) {
            self.subjects.entry(step.id).or_insert(step.subject);
        }
    }

    pub(super) fn subject_of(&self, id: TxnId) -> String {
        self.subjects.get(&id).cloned().unwrap_or_else(|| id.to_string())
    }

    pub(super) fn steps(&self, value: &Value) -> Vec<Step> {
        command::blocks(&value.0).flatten().flat_map(|block| self.steps_of(block)).collect()
    }

    /// Describes the steps in `value`. Returns `None` if it has only bookkeeping.
    pub(super) fn describe(&self, value: &Value) -> Option<String> {
        let mut steps = Vec::from_iter(self.steps(value).iter().map(Step::to_string));
        steps.extend(self.lineups.describe(value));
        (!steps.is_empty()).then(|| steps.join(", "))
    }

    /// Describes a vote as a further clause of a line. The clause is empty for bookkeeping.
    pub(super) fn vote_clause(&self, slot: Slot, ballot: Ballot, value: &Value) -> String {
        let clause = |value| format!(", accepted {value} for slot {slot} in {ballot}");
        self.describe(value).map(clause).unwrap_or_default()
    }

    pub(super) fn steps_of(&self, block: Command<'_>) -> Vec<Step> {
        let by_participants = |count| if count > 1 { Purpose::Prepare } else { Purpose::Execute };
        let with_subjects = |range: TxnRange, purpose, subjects: Vec<String>| {
            let step = |(seq, subject)| Step { id: range.id(seq), purpose, subject };
            range.seqs().zip(subjects).map(step).collect()
        };
        let known = |id, purpose| Step { id, purpose, subject: self.subject_of(id) };

        match block {
            Command::Transfers { range, records, .. } => {
                with_subjects(range, Purpose::Execute, records.iter().map(|one| one.to_string()).collect())
            }
            Command::Prepare { range, records, .. } => {
                with_subjects(range, Purpose::Prepare, records.iter().map(|one| one.to_string()).collect())
            }
            Command::Transaction { id, transaction, .. } => {
                let subject = subject(transaction.key.map(|key| key.intent), transaction.stored_records());
                vec![Step { id, purpose: by_participants(transaction.participants().count()), subject }]
            }
            Command::Ledger(block) => {
                let subjects = block.entries().map(|entry| entry.to_request().to_string()).collect();
                with_subjects(block.range, by_participants(block.participants().count()), subjects)
            }
            Command::Fence { range, .. } => {
                range.seqs().map(|seq| known(range.id(seq), Purpose::Fence)).collect()
            }
            Command::Outcome { range, commits, .. } => {
                let purpose = |at| if command::bit(commits, at) { Purpose::Commit } else { Purpose::Abort };
                range.seqs().enumerate().map(|(at, seq)| known(range.id(seq), purpose(at))).collect()
            }
            _ => Vec::new(),
        }
    }

    /// Describes what the steps of a slot have done to `bank`, which is the first to apply it.
    pub(super) fn effects(&mut self, shard: ShardId, value: &Value, bank: &Bank) -> Vec<String> {
        let changes = self.lineups.effects(shard, value, bank.lineup());
        self.steps(value).into_iter().map(|step| self.effect(shard, step, bank)).chain(changes).collect()
    }

    fn effect(&mut self, shard: ShardId, Step { id, purpose, subject }: Step, bank: &Bank) -> String {
        let status = bank.sessions().status(id);
        let Some(status) =
            status.filter(|status| !matches!(status, TxnStatus::Finished | TxnStatus::Expired))
        else {
            return format!("{shard} ignores {subject}");
        };
        let is_outcome = matches!(purpose, Purpose::Commit | Purpose::Abort);
        let first = self.first_steps.get(&(shard, id, is_outcome)).copied();
        self.first_steps.entry((shard, id, is_outcome)).or_insert(purpose);
        let vote = if status.is_no() { "NO" } else { "YES" };

        match (purpose, first) {
            (Purpose::Execute, None) => format!("{subject} {}", local_outcome(status)),
            (Purpose::Prepare, None) => match refusal(status) {
                Some(why) => format!("{shard} votes NO on {subject}: {why}"),
                None => format!("{shard} votes YES on {subject}, and locks"),
            },
            (Purpose::Fence, None) => format!("{shard} has not seen {subject}, so the fence votes NO"),
            (Purpose::Commit, None) if status == TxnStatus::YesCommitted => {
                format!("{shard} commits {subject}, and unlocks")
            }
            (Purpose::Abort, None) if status == TxnStatus::YesAborted => {
                format!("{shard} aborts {subject}, and unlocks")
            }
            (Purpose::Commit | Purpose::Abort, None) => format!("{shard} has nothing to undo for {subject}"),
            (Purpose::Fence, Some(Purpose::Execute)) => {
                format!("the fence finds that {subject} {}", local_outcome(status))
            }
            (Purpose::Fence, Some(_)) => format!("the fence finds the {vote} of {shard} on {subject}"),
            (_, Some(Purpose::Fence)) => format!("{subject} meets the fence, and changes nothing"),
            (_, Some(_)) => format!("a duplicate for {subject} changes nothing"),
        }
    }
}
