//! The situations that a log puts a bank in: which kinds of blocks get which results under which
//! rules.

use std::collections::BTreeSet;

use shardpaxosbank::config::Rules;
use shardpaxosbank::internal::bank::command::{self, Command, Intent};
use shardpaxosbank::internal::bank::{SlotEffects, TxnStatus, VoteNote};
use shardpaxosbank::ledger::{Cause, Kind};

use super::log::Log;

/// Every name that [`kind`] returns for the logs of the simulator, which has no users.
pub const KINDS: [&str; 52] = [
    "open",
    "open for ids",
    "touch",
    "mark",
    "transfers",
    "transfers with ids",
    "prepare",
    "prepare with ids",
    "outcome",
    "outcome with ids",
    "fence",
    "fence with ids",
    "transaction",
    "transaction with an id",
    "transaction across shards",
    "transaction across shards with an id",
    "key",
    "key across shards",
    "reservation",
    "post",
    "post across shards",
    "void",
    "close",
    "expiry",
    "expiry with a span",
    "rejoin",
    "level",
    "clock",
    "clock that forgets keys",
    "more sessions",
    "growth",
    "cancel",
    "post with further transfers",
    "named accounts",
    "named accounts across shards",
    "post of named accounts",
    "post of named accounts across shards",
    "outcome with stamps",
    "wall time",
    "raise",
    "forget",
    "narrow transfers",
    "narrow prepare",
    "guards",
    "reservation with a reference",
    "request key",
    "request key across shards",
    "split",
    "copy",
    "reads",
    "early outcome",
    "early outcome with stamps",
];

pub fn kind(block: &Command<'_>) -> &'static str {
    let by_id = |plain, with_id| if block.fingerprint(0).is_some() { with_id } else { plain };
    match block {
        Command::Open { has_client_ids: false } => "open",
        Command::Open { has_client_ids: true } => "open for ids",
        Command::Touch { .. } => "touch",
        Command::Mark { .. } => "mark",
        Command::Guards(_) => "guards",
        Command::Transfers { records, .. } if records.is_narrow() => "narrow transfers",
        Command::Prepare { records, .. } if records.is_narrow() => "narrow prepare",
        Command::Transfers { .. } => by_id("transfers", "transfers with ids"),
        Command::Prepare { .. } => by_id("prepare", "prepare with ids"),
        Command::Reads(_) => "reads",
        Command::Outcome { stamps: [], is_early: true, .. } => "early outcome",
        Command::Outcome { is_early: true, .. } => "early outcome with stamps",
        Command::Outcome { stamps: [_, ..], .. } => "outcome with stamps",
        Command::Outcome { .. } => by_id("outcome", "outcome with ids"),
        Command::Fence { .. } => by_id("fence", "fence with ids"),
        Command::Transaction { transaction, .. } => {
            match (transaction.key.map(|key| key.intent), transaction.is_local()) {
                (None, true) => by_id("transaction", "transaction with an id"),
                (None, false) => by_id("transaction across shards", "transaction across shards with an id"),
                (Some(Intent::Pay), true) => "key",
                (Some(Intent::Pay), false) => "key across shards",
                (Some(Intent::Hold(_)), _) => "reservation",
                (Some(Intent::Post), _) if transaction.transfers().len() > 1 => "post with further transfers",
                (Some(Intent::Post), true) => "post",
                (Some(Intent::Post), false) => "post across shards",
                (Some(Intent::Void), _) => "void",
                (Some(Intent::Cancel), _) => "cancel",
            }
        }
        Command::Close { .. } => "close",
        Command::Expire { expired: None, .. } => "expiry",
        Command::Expire { expired: Some(_), .. } => "expiry with a span",
        Command::Rejoin { .. } => "rejoin",
        Command::Level { .. } => "level",
        Command::Clock { forgotten: 0, .. } => "clock",
        Command::Clock { .. } => "clock that forgets keys",
        Command::MoreSessions => "more sessions",
        Command::Split { .. } => "split",
        Command::Copy { .. } => "copy",
        Command::Grow { .. } => "growth",
        Command::Ledger(block) if block.entries().any(|entry| !entry.request_key.is_empty()) => {
            if block.is_local() { "request key" } else { "request key across shards" }
        }
        Command::Ledger(block)
            if block
                .entries()
                .any(|entry| matches!(entry.kind, Kind::Hold { .. }) && !entry.reference.is_empty()) =>
        {
            "reservation with a reference"
        }
        Command::Ledger(block) => {
            match (block.entries().any(|entry| entry.kind == Kind::Post), block.is_local()) {
                (false, true) => "named accounts",
                (false, false) => "named accounts across shards",
                (true, true) => "post of named accounts",
                (true, false) => "post of named accounts across shards",
            }
        }
        Command::WallTime(_) => "wall time",
        Command::Raise(_) => "raise",
        Command::Forget(_) => "forget",
        Command::Users(_) => "users",
        Command::Lineup(_) => "lineup",
    }
}

#[derive(Clone, Copy, PartialEq, Eq, PartialOrd, Ord, Debug)]
pub struct Situation {
    level: u32,
    excludes: bool,
    pub kind: &'static str,
    /// The code of a [`TxnStatus`].
    pub status: u8,
    /// Why a request of named accounts was declined.
    pub cause: Option<Cause>,
}

impl Situation {
    /// Whether the block's slot began under these rules.
    pub fn has_rules(&self, rules: Rules) -> bool {
        (self.level, self.excludes) == (rules.level, rules.excludes())
    }
}

pub fn situations(log: &Log) -> BTreeSet<Situation> {
    let mut bank = log.empty_bank();
    let mut effects = SlotEffects::default();
    let mut all = BTreeSet::new();
    for (slot, value, _) in log.slots() {
        let level = bank.rules().level;
        let excludes = bank.rules().excludes();
        bank.apply(slot, value, &mut effects);
        for (block, result) in command::blocks(&value.0).zip(&effects.results) {
            let kind = kind(&block.expect("a decided block"));
            // The result of an open is a session, not a status.
            let statuses = result.unpack().unwrap_or(vec![TxnStatus::Done]);
            let mut notes = result.notes();
            for status in statuses {
                let cause = notes.next().flatten().and_then(VoteNote::decline).map(|decline| decline.cause);
                all.insert(Situation { level, excludes, kind, status: status.code(), cause });
            }
        }
    }
    all
}
