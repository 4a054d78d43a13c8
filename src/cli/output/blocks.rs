//! Describes the blocks in a slot of the log, for `bank wal dump`, `wal` and `slot`.

use crate::bank::command::{self, Command, Intent, LedgerEntry, ReadTarget};
use crate::ledger::Stamp;
use crate::set_file::Letters;
use crate::terminal::print::escape_hidden;
use crate::terminal::print::layout::{count, joined};

/// A slot may hold thousands of transfers, so its summary ends after this many characters.
const MAX_SUMMARY_CHARS: usize = 200;

/// Summarizes the blocks of a slot's value in one line, for a table.
pub(super) fn summary(value: &[u8], letters: Letters) -> String {
    let text = escape_hidden(&blocks(value, letters).join("; "));
    match text.char_indices().nth(MAX_SUMMARY_CHARS) {
        Some((end, _)) => format!("{}…", &text[..end]),
        None if text.is_empty() => "no-op".into(),
        None => text,
    }
}

/// Describes each block of a slot's value, with its transfers or outcomes.
pub(crate) fn blocks(value: &[u8], letters: Letters) -> Vec<String> {
    let range = |r: command::TxnRange| match r.count {
        1 => format!("{}:{}", r.session, r.first),
        _ => format!("{}:{} to {}", r.session, r.first, r.first + u64::from(r.count) - 1),
    };
    let text = |block| match block {
        Ok(Command::Open { has_client_ids: false }) => "open".into(),
        Ok(Command::Open { has_client_ids: true }) => "open for client-chosen ids".into(),
        Ok(Command::Touch { session }) => format!("touch {session}"),
        Ok(Command::Guards(block)) => {
            format!("guard the order from {} on", block.range.id(block.range.first))
        }
        Ok(Command::Mark { session, mark }) => format!("mark {session}:{mark}"),
        Ok(Command::Transfers { range: r, records, .. }) => {
            format!("transfers {}: {}", range(r), joined(records.iter().map(|one| letters.transfer(&one))))
        }
        Ok(Command::Prepare { range: r, participants: [a, b], records, .. }) => {
            let transfers = joined(records.iter().map(|one| letters.transfer(&one)));
            format!("prepare {} for {a} {b}: {transfers}", range(r))
        }
        Ok(Command::Transaction { id, transaction, .. }) => {
            let shards: Vec<String> = transaction.participants().map(|shard| shard.to_string()).collect();
            let transfers = count(transaction.transfers().len() as u64, "transfer");
            let what = match transaction.key.map(|key| key.intent) {
                Some(Intent::Hold(_)) => "hold for ".to_string() + &transfers,
                Some(Intent::Post) => "post of ".to_string() + &transfers,
                Some(Intent::Void) => "void".to_string(),
                Some(Intent::Cancel) => "cancel".to_string(),
                Some(Intent::Pay) | None => transfers,
            };
            let listed = joined(transaction.stored_records().map(|one| letters.transfer(&one)));
            let colon = if listed.is_empty() { "" } else { ": " };
            format!("{what} of {id} for {}{colon}{listed}", shards.join(" "))
        }
        Ok(Command::Ledger(block)) => {
            let shards: Vec<String> = block.participants().map(|shard| shard.to_string()).collect();
            let ids = range(block.range);
            let wall = block.wall / 1_000_000;
            let requests = joined(block.entries().map(request));
            format!("named accounts {ids} for {} at wall time {wall} ms: {requests}", shards.join(" "))
        }
        Ok(Command::Raise(time)) => format!("time raised to {} ms", time / 1_000_000),
        Ok(Command::Forget(position)) => {
            format!("keys before byte {position} of the journal left to the index")
        }
        Ok(Command::Users(block)) => format!("changes of users: {:?}", block.records()),
        Ok(Command::WallTime(wall)) => format!("wall time {} ms", wall / 1_000_000),
        Ok(Command::Reads(block)) => {
            let account = |target| match target {
                ReadTarget::Numbered(account) => letters.account(account).to_string(),
                ReadTarget::Named(name) => escape_hidden(name),
            };
            format!("reads {}: {}", range(block.range), joined(block.targets().map(account)))
        }
        Ok(Command::Outcome { range: r, commits, is_early: true, .. }) => {
            let end = |index| if command::bit(commits, index) { "commit if YES" } else { "abort" };
            format!("early outcome {}: {}", range(r), joined((0..r.count as usize).map(end)))
        }
        Ok(Command::Outcome { range: r, commits, stamps: [], .. }) => {
            let end = |index| if command::bit(commits, index) { "commit" } else { "abort" };
            format!("outcome {}: {}", range(r), joined((0..r.count as usize).map(end)))
        }
        Ok(Command::Outcome { range: r, stamps, .. }) => {
            let end =
                |stamp| if stamp == Stamp::ZERO { "abort".into() } else { format!("commit at {stamp}") };
            format!("outcome {}: {}", range(r), joined(stamps.iter().map(|stamp| end(stamp.get()))))
        }
        Ok(Command::Fence { range: r, .. }) => format!("fence {}", range(r)),
        Ok(Command::Close { session, .. }) => format!("close {session}"),
        Ok(Command::Expire { session, .. }) => format!("expire {session}"),
        Ok(Command::MoreSessions) => "more sessions".into(),
        Ok(Command::Split { step, .. }) => step.to_string(),
        Ok(Command::Copy { bytes, .. }) => format!("copy {} bytes of the journal", bytes.len()),
        Ok(Command::Grow { total }) => format!("{total} accounts"),
        Ok(Command::Clock { now, .. }) => format!("time {now} ms"),
        Ok(Command::Lineup(block)) => format!("lineup {}", block.lineup()),
        Ok(Command::Rejoin { server, incarnation, ballot }) => {
            format!("rejoin {server} with disk {:032x} in ballot {ballot}", incarnation.0)
        }
        Ok(Command::Level { rules, release }) => {
            format!("level {} with {} locks, by release {release}", rules.level, rules.locks)
        }
        Err(what) => format!("malformed: {what}"),
    };
    command::blocks(value).map(text).collect()
}

/// Describes a request of named accounts, with the transfers that involve this shard.
fn request(entry: LedgerEntry<'_>) -> String {
    if !entry.is_valid() {
        return "a malformed request".into();
    }
    let mut text = entry.to_request().to_string();
    for (label, value) in [("memo", entry.memo), ("user", entry.user)] {
        if !value.is_empty() {
            text += &format!(" {label} {:?}", String::from_utf8_lossy(value));
        }
    }
    text.extend(entry.date.map(|date| format!(" date {date}")));
    text
}
