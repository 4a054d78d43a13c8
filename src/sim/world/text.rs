//! Short descriptions of messages for logs, with the transactions that they contain.

use crate::bank::command::{self, Command, SessionSpan, TxnRange};
use crate::bank::{BlockResult, Fingerprint, TxnStatus, VoteNote};
use crate::base::config::Rules;
use crate::base::types::{ShardId, Slot, TxnId, Value, Vote};
use crate::coordinator::Detail;
use crate::coordinator::message::{ServerRefusal, ShardRequest, ShardResponse};
use crate::paxos::Message;
use crate::shard::{NamedMessage, PeerMessage};

/// Describes the blocks of a slot's value.
pub(crate) fn value(value: &Value) -> String {
    if value.is_empty() {
        return "no-op".into();
    }
    let blocks = command::blocks(&value.0).map(|b| b.map_or_else(|e| format!("malformed ({e})"), block));
    blocks.collect::<Vec<_>>().join(", ")
}

fn first(range: TxnRange) -> TxnId {
    TxnId { session: range.session, seq: range.first }
}

fn block(command: Command<'_>) -> String {
    let list = |range, records: command::TransferRecords<'_>| {
        let all: Vec<String> = records.iter().map(|transfer| transfer.to_string()).collect();
        format!("{} {}", first(range), all.join(" "))
    };
    match command {
        Command::Open { has_client_ids: false } => "open".into(),
        Command::Open { has_client_ids: true } => "open for client-chosen ids".into(),
        Command::Touch { session } => format!("touch {session}"),
        Command::Guards(block) => format!("guard the order from {} on", block.range.id(block.range.first)),
        Command::Mark { session, mark } => format!("mark {session}:{mark}"),
        Command::Transfers { range, records, .. } => format!("transfer {}", list(range, records)),
        Command::Prepare { range, records, .. } => format!("prepare {}", list(range, records)),
        Command::Transaction { id, transaction, .. } => {
            let all: Vec<String> =
                transaction.stored_records().map(|transfer| transfer.to_string()).collect();
            let key = transaction.key.map_or(String::new(), |key| {
                format!(" {:?} key {} until {}", key.intent, String::from_utf8_lossy(key.text), key.until)
            });
            let participants: Vec<ShardId> = transaction.participants().collect();
            format!("transaction {id}{key} {} for {participants:?}", all.join(" "))
        }
        Command::Ledger(block) => {
            let all: Vec<String> = block.entries().map(|entry| entry.to_request().to_string()).collect();
            let participants: Vec<ShardId> = block.participants().collect();
            format!("ledger {} {} for {participants:?} at {}", first(block.range), all.join("; "), block.wall)
        }
        Command::Raise(time) => format!("raise the time to {time}"),
        Command::Forget(position) => format!("forget the keys before {position}"),
        Command::Users(block) => format!("users: {:?}", block.records()),
        Command::WallTime(wall) => format!("wall time {wall}"),
        Command::Reads(block) => format!("read {} {:?}", first(block.range), Vec::from_iter(block.targets())),
        Command::Outcome { range, commits, stamps, is_early, .. } => {
            let word = |i| match (command::bit(commits, i), stamps.get(i)) {
                (true, Some(stamp)) => format!("commit {}", stamp.get()),
                (true, None) => "commit".into(),
                (false, _) => "abort".into(),
            };
            let words: Vec<String> = (0..range.count as usize).map(word).collect();
            format!("{}outcome {} {}", if is_early { "early " } else { "" }, first(range), words.join(" "))
        }
        Command::Fence { range, .. } if range.count == 1 => format!("fence {}", first(range)),
        Command::Fence { range, .. } => format!("fence {} to {}", first(range), range.seqs().end - 1),
        Command::Close { session, .. } => format!("close {session}"),
        Command::Lineup(block) => format!("lineup {}", block.lineup()),
        Command::Rejoin { server, incarnation, ballot } => {
            format!("rejoin {server} disk {:x} ballot {ballot}", incarnation.0)
        }
        Command::Level { rules: Rules { level, locks }, .. } => format!("level {level} with {locks} locks"),
        Command::MoreSessions => "more sessions".into(),
        Command::Split { step, .. } => step.to_string(),
        Command::Copy { position, bytes } => format!("copy {} bytes from {position}", bytes.len()),
        Command::Grow { total } => format!("{total} accounts"),
        Command::Clock { now, forgotten } => format!("time {now}, keys forgotten before {forgotten}"),
        Command::Expire { session, expired: Some(SessionSpan { first, last }), .. } => {
            format!("expire {session}, expired are {first} to {last}")
        }
        Command::Expire { session, live: [], .. } => format!("expire {session}"),
        Command::Expire { session, live, .. } => {
            let live: Vec<String> = live.iter().map(|n| n.get().to_string()).collect();
            format!("expire {session}, live are {}", live.join(" "))
        }
    }
}

fn slots(first: Slot, count: usize) -> String {
    match count {
        0 => "nothing".into(),
        1 => format!("slot {first}"),
        _ => format!("slots {first}–{}", first.0 + count as u64 - 1),
    }
}

fn entries<'a>(values: impl Iterator<Item = &'a Value>) -> String {
    values.map(|v| format!("[{}]", value(v))).collect::<Vec<_>>().join(" ")
}

pub(crate) fn message(message: &Message) -> String {
    match message {
        Message::PreVote(_) => "PreVote".into(),
        Message::PreVoteReply(m) => {
            format!("PreVoteReply {}, promised {}", if m.granted { "granted" } else { "refused" }, m.promised)
        }
        Message::Prepare(m) => format!("Prepare {} decided={}", m.ballot, m.decided),
        Message::Promise(m) => {
            let mut text = format!("Promise {} decided={}", m.ballot, m.decided);
            for (slot, ballot, v) in m.remembered_votes() {
                text += &format!(" vote {slot} in {ballot} [{}]", value(v));
            }
            if let Some(loss) = &m.loss {
                let lost: Vec<_> =
                    loss.votes.iter().filter(|(_, vote)| matches!(vote, Vote::Lost(_))).collect();
                text += &format!(" known={} lost {lost:?} hidden to {}", loss.known, loss.hidden);
            }
            text
        }
        Message::Refuse(m) => format!("Refuse {}, promised {}", m.ballot, m.promised),
        Message::Accept(m) => format!(
            "Accept {} {} {} decided={}",
            m.ballot,
            slots(m.first, m.values.len()),
            entries(m.values.iter()),
            m.decided
        ),
        Message::Accepted(m) => format!("Accepted {} up to {}", m.ballot, m.position),
        Message::Heartbeat(m) => format!("Heartbeat {} round {} decided={}", m.ballot, m.round, m.decided),
        Message::HeartbeatReply(m) => {
            format!("HeartbeatReply {} round {} position={}", m.ballot, m.round, m.position)
        }
        Message::Learner(m) => {
            format!("Learner {} disk {:x} decided={}", m.ballot, m.incarnation.0, m.decided)
        }
        Message::Outdated(m) => format!("Outdated disk {:x} decided={}", m.incarnation.0, m.decided),
        Message::Resign { ballot } => format!("Resign {ballot}"),
        Message::Fetch(m) => format!("Fetch from {}", m.from),
        Message::Snapshot(info) => format!("Snapshot(slot {}, {} pieces)", info.slot, info.pieces()),
        Message::GetPiece { slot, n } => format!("GetPiece({slot}, {n})"),
        Message::Piece { slot, n, bytes } => format!("Piece({slot}, {n}, {bytes:?})"),
        Message::Entries(m) => format!(
            "Entries {} {}",
            slots(m.first, m.entries.len()),
            entries(m.entries.iter().map(|(_, value)| value))
        ),
    }
}

pub(crate) fn peer_message(peer_message: &PeerMessage) -> String {
    match peer_message {
        PeerMessage::Paxos(m) => message(m),
        PeerMessage::WholeCopy(m) => format!("WholeCopy for lineup {}", m.version),
        PeerMessage::Digests(m) => {
            let reports: Vec<String> = m.reports.iter().map(|(id, d)| format!(" {id} {d:016x}")).collect();
            format!("Digests slot {}{}", m.slot, reports.concat())
        }
        PeerMessage::Named(NamedMessage::Indexed { position, has_cold_files }) => {
            format!("Indexed {position}{}", if *has_cold_files { "" } else { ", without cold files" })
        }
        PeerMessage::Named(NamedMessage::Journal(bytes)) => format!("Journal, {} bytes", bytes.len()),
        PeerMessage::Named(NamedMessage::WallTime(wall)) => format!("WallTime {wall}"),
    }
}

/// Whether messages of this kind are so frequent that the log is easier to read without them.
pub(crate) fn is_chatter(message: &PeerMessage) -> bool {
    matches!(
        message,
        PeerMessage::Paxos(Message::Heartbeat(_) | Message::HeartbeatReply(_))
            | PeerMessage::Named(
                NamedMessage::WallTime(_) | NamedMessage::Indexed { has_cold_files: true, .. }
            )
    )
}

pub(crate) fn request(request: &ShardRequest) -> String {
    match request {
        ShardRequest::Submit { blocks, .. } => format!("Submit [{}]", value(blocks)),
        ShardRequest::Read { account, detail: Detail::Balance, .. } => format!("Read {account}"),
        ShardRequest::LocalRead { account, .. } => format!("Read {account} locally"),
        ShardRequest::Status { id, .. } => format!("Status {id}"),
        ShardRequest::Journal { position, .. } => format!("Read the journal from {position}"),
        ShardRequest::Key { key, .. } => format!("Read the key {key:x}"),
        ShardRequest::Books { ask, .. } => format!("{ask:?}"),
        ShardRequest::Account { account, settled: None, .. } => format!("Read {account}"),
        ShardRequest::Account { account, settled: Some(stamp), .. } => {
            format!("Settle {account} up to {stamp}")
        }
        ShardRequest::Clock { .. } => "Clock".into(),
        ShardRequest::Read { account, .. } => format!("Read {account} in full"),
        ShardRequest::Statement { account, .. } => format!("Read the transfers of {account}"),
        ShardRequest::Probe { campaign, .. } => format!("Probe{}", if *campaign { " campaign" } else { "" }),
    }
}

fn status(status: &TxnStatus) -> String {
    match status {
        TxnStatus::Aborted(reason) => format!("NO {reason}"),
        TxnStatus::Yes => "YES".into(),
        other => format!("{other:?}"),
    }
}

fn noted(one: &TxnStatus, note: Option<VoteNote>) -> String {
    match note {
        Some(note) if let Some(stamp) = note.stamp() => format!("{} {stamp}", status(one)),
        Some(VoteNote::Balance(balance)) => format!("balance {balance}"),
        Some(note) if let Some(decline) = note.decline() => format!("NO {}", decline.cause),
        _ => status(one),
    }
}

pub(crate) fn result(result: &BlockResult) -> String {
    match (result, result.unpack()) {
        (BlockResult::Opened(session), _) => format!("opened {session}"),
        (_, Some(statuses)) => {
            let notes = result.notes().chain(std::iter::repeat(None));
            statuses.iter().zip(notes).map(|(one, note)| noted(one, note)).collect::<Vec<_>>().join(" ")
        }
        (_, None) => "unreadable".into(),
    }
}

fn found(code: Option<u8>, fingerprint: Option<Fingerprint>, participants: Option<&[ShardId]>) -> String {
    let text = code.and_then(TxnStatus::from_code).map_or("nothing".into(), |s| status(&s));
    let fingerprint = fingerprint.map_or(String::new(), |fingerprint| format!(" {fingerprint}"));
    format!("Status {text}{fingerprint} {participants:?}")
}

pub(crate) fn response(response: &ShardResponse) -> String {
    match response {
        ShardResponse::Done { results, .. } => {
            format!("Done [{}]", results.iter().map(result).collect::<Vec<_>>().join(", "))
        }
        ShardResponse::Balance { balance: Ok(balance), reserved: Some(reserved), .. } => {
            format!("Balance {balance}, reserved {reserved}")
        }
        ShardResponse::Balance { balance: Ok(balance), .. } => format!("Balance {balance}"),
        ShardResponse::Balance { balance: Err(reason), .. } => format!("Balance refused: {reason}"),
        ShardResponse::Status { status: code, name: fingerprint, participants, .. } => {
            found(*code, *fingerprint, participants.as_deref())
        }
        ShardResponse::Statement { statement, .. } => format!("{} transfers", statement.movements.len()),
        ShardResponse::Clock { now, is_full, .. } => {
            format!("Clock {now}{}", if *is_full { ", full" } else { "" })
        }
        ShardResponse::Account { info: Ok(info), .. } => {
            format!("Account {}, reserved {}, {}", info.balance, info.reserved, info.state)
        }
        ShardResponse::Journal { position, bytes, .. } => {
            format!("{} bytes of the journal from {position}", bytes.len())
        }
        ShardResponse::Key { is_used, .. } => {
            format!("the key is {}", if *is_used { "used" } else { "unused" })
        }
        ShardResponse::Moved { cuts, .. } => format!("Moved by {cuts:?}"),
        ShardResponse::Books { told, .. } => format!("{told:?}"),
        ShardResponse::Account { info: Err(reason), .. } => format!("Account refused: {reason}"),
        ShardResponse::Leading { ballot, decided, .. } => {
            format!("Leading {ballot} decided={decided}")
        }
        ShardResponse::Refused { why, .. } => match why {
            ServerRefusal::NotLeader(Some(leader)) => format!("Refused, {leader} leads"),
            ServerRefusal::NotLeader(None) => "Refused, no leader".into(),
            ServerRefusal::NoQuorum => "Refused, no quorum".into(),
            ServerRefusal::Busy => "Refused, busy".into(),
            ServerRefusal::StorageFull => "Refused, no space".into(),
            ServerRefusal::Malformed(what) => format!("Refused, malformed: {what}"),
        },
        ShardResponse::Unsure { .. } => "Unsure".into(),
    }
}
