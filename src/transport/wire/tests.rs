//! Checks the layouts against the recorded messages in `tests/frames`. A file begins with the
//! newest wire version of its release. Each further line has a kind, a payload in hexadecimal, and
//! the value as the release printed it.

#[cfg(feature = "full")]
mod invent;
#[cfg(feature = "full")]
mod record;

use std::fmt::Debug;
use std::fs;
use std::path::Path;
use std::sync::LazyLock;

use serde::Serialize;
use serde::de::DeserializeOwned;

use super::admin::{FrozenCommand, FrozenReport};
use super::frozen_report;
use super::peers::FrozenPeer;
use super::requests::{FrozenRequest, FrozenResponse};
use crate::base::codec::{self, Capabilities, Hello};
use crate::base::types::{AccountId, Transfers};
use crate::calls::NumberedRequest;
use crate::coordinator::Op;
use crate::coordinator::message::{ShardRequest, ShardResponse};
use crate::net::call::layout::FrozenCall;
use crate::net::call::outcome::FrozenOutcome;
use crate::net::call::{Call, CallAnswer, CallResult};
use crate::shard::PeerMessage;
use crate::transport::admin::command::AdminCommand;
use crate::transport::admin::users::{UsersAnswer, UsersRequest};

/// The text of each file in `tests/frames`.
static RELEASES: LazyLock<Vec<String>> = LazyLock::new(|| {
    let folder = Path::new(env!("CARGO_MANIFEST_DIR")).join("tests/frames");
    let files = fs::read_dir(folder).expect("the frames").map(|entry| entry.expect("a file").path());
    files.map(|file| fs::read_to_string(file).expect("a text")).collect()
});

struct Recorded {
    payload: Vec<u8>,
    printed: &'static str,
}

fn recorded(kind: &str) -> Vec<Recorded> {
    let mut all = Vec::new();
    for file in &*RELEASES {
        let mut lines = file.lines();
        let version = lines.next().and_then(|line| line.strip_prefix("version\t")?.parse().ok());
        let version: u32 = version.expect("a wire version in the first line");
        assert!(version >= codec::OLDEST_VERSION, "delete the frames of version {version}");

        for line in lines {
            let Some(rest) = line.strip_prefix(kind).and_then(|rest| rest.strip_prefix('\t')) else {
                continue;
            };
            let (hex, printed) = rest.split_once('\t').expect("three fields");
            let byte = |at| u8::from_str_radix(&hex[at..at + 2], 16).expect("hexadecimal digits");
            all.push(Recorded { payload: (0..hex.len()).step_by(2).map(byte).collect(), printed });
        }
    }
    assert!(!all.is_empty(), "no {kind} is recorded");
    all
}

/// The beginnings of the commands and reports that are exchanged only below wire version 19. Their
/// variants are retired.
const RETIRED: [&str; 8] = [
    "admin Log",
    "admin KeyedLog",
    "admin Audit(Begin)",
    "admin Backup(Read ",
    "report Log(",
    "report KeyedLog(",
    "report Split(",
    "report Backup(Same)",
];

/// Returns the messages of a kind that are still sent. Checks that the others cannot be decoded.
fn still_sent<Frozen: DeserializeOwned>(kind: &str) -> Vec<Recorded> {
    let mut messages = recorded(kind);
    messages.retain(|message| {
        let is_retired = RETIRED.iter().any(|start| format!("{kind} {}", message.printed).starts_with(start));
        assert_eq!(codec::decode::<Frozen>(&message.payload).is_err(), is_retired, "{}", message.printed);
        !is_retired
    });
    messages
}

fn encoded(message: &impl Serialize) -> Vec<u8> {
    let mut bytes = Vec::new();
    codec::encode(message, &mut bytes);
    bytes
}

fn words(text: &str) -> impl Iterator<Item = &str> {
    text.split(|c: char| !c.is_alphanumeric() && c != '_').filter(|word| !word.is_empty())
}

impl Recorded {
    fn decode<T: DeserializeOwned>(&self) -> T {
        codec::decode(&self.payload).unwrap_or_else(|error| panic!("{error}: {}", self.printed))
    }

    /// Checks that a value has the recorded names and numbers in their order. It may have more,
    /// because types have gained fields that are not sent.
    fn assert_means(&self, value: &impl Debug) {
        let text = format!("{value:?}");
        let mut own = words(&text);
        // The recording shows these two fields as options. They are sent beside their types.
        let printed =
            self.printed.replace("tally: None", "tally").replace("hears_parent: None", "hears_parent");
        for word in words(&printed) {
            assert!(own.any(|other| other == word), "{word} is missing in\n{text}\nof\n{}", self.printed);
        }
    }
}

/// Checks that the layout reads each message as it was meant, and that the working type loses
/// nothing of it.
fn assert_compatible<Frozen: DeserializeOwned + Debug, Working: DeserializeOwned + Serialize>(
    messages: Vec<Recorded>,
) {
    for message in messages {
        message.assert_means(&message.decode::<Frozen>());
        assert_eq!(encoded(&message.decode::<Working>()), message.payload, "{}", message.printed);
    }
}

#[test]
fn messages_between_peers_keep_their_bytes() {
    assert_compatible::<FrozenPeer<'_>, PeerMessage>(recorded("peer"));
    assert_compatible::<Hello, Hello>(recorded("hello"));
    assert_compatible::<Capabilities, Capabilities>(recorded("capabilities"));
}

#[test]
fn requests_and_responses_keep_their_bytes() {
    assert_compatible::<FrozenRequest, ShardRequest>(recorded("request"));
    assert_compatible::<FrozenResponse<'_>, ShardResponse>(recorded("response"));
}

/// A round trip would not show it if two similar variants were swapped in both conversions.
#[test]
fn twins_become_the_variants_that_they_stand_for() {
    fn assert_becomes<Working: DeserializeOwned + Debug>(kind: &str, old: &str, new: &str) {
        let twins: Vec<Recorded> =
            recorded(kind).into_iter().filter(|message| message.printed.contains(old)).collect();
        assert!(!twins.is_empty(), "no {kind} has {old}");
        for twin in twins {
            let text = format!("{:?}", twin.decode::<Working>());
            assert!(text.contains(new), "{} has become {text}", twin.printed);
        }
    }
    assert_becomes::<ShardRequest>("request", "local: true", "LocalRead");
    assert_becomes::<ShardRequest>("request", "local: false", "detail: Balance");
    assert_becomes::<ShardRequest>("request", "ReadFull", "detail: WithReserved");
    assert_becomes::<ShardResponse>("response", "FullBalance", "reserved: Some");
    assert_becomes::<Call>("call", "op: Read(", ", Balance)");
    assert_becomes::<Call>("call", "op: ReadFull(", ", WithReserved)");
    assert_becomes::<Call>("call", "op: Keyed {", "owner: None");
    assert_becomes::<Call>("call", "intent: Void", "request: Void(");
    assert_becomes::<Call>("call", "intent: Cancel", "request: Cancel(");
    assert_becomes::<Call>("call", "op: KeyedBy {", "owner: Some");
    assert_becomes::<PeerMessage>("peer", "Indexed(", "has_cold_files: true");
}

/// The recording has neither of these calls.
#[test]
fn a_ping_and_a_question_for_the_role_keep_their_bytes() {
    const SETTLE: u32 = 10;
    for (call, tag) in [(<Call>::Ping, u64::MAX), (Call::Role, u64::MAX - 1)] {
        let bytes = encoded(&(tag, SETTLE));
        assert_eq!(encoded(&call), bytes);
        assert_eq!(codec::decode(&bytes).ok(), Some(call));
    }
}

/// Whether a generated call is a hold, a void or a cancellation that every release denies, because
/// it names the owner of its key, or has not exactly one transfer.
fn is_denied(call: &Recorded) -> bool {
    let is_local =
        ["intent: Hold", "intent: Void", "intent: Cancel"].iter().any(|intent| call.printed.contains(intent));
    is_local && (call.printed.contains("KeyedBy") || call.printed.matches("Transfer {").count() != 1)
}

#[test]
fn calls_that_every_release_denies_become_no_valid_request() {
    let denied: Vec<Recorded> = recorded("call").into_iter().filter(is_denied).collect();
    assert!(!denied.is_empty());
    for message in denied {
        message.assert_means(&message.decode::<FrozenCall<'_>>());
        // The gateway refuses an owner for these requests.
        let call = message.decode::<Call>();
        let has_owner = matches!(call, Call::Op { op: Op::Keyed { owner: Some(_), .. }, .. });
        assert!(has_owner || matches!(call, Call::Invalid { .. }), "{}", message.printed);
    }
}

#[test]
fn calls_and_their_answers_keep_their_bytes() {
    assert_compatible::<FrozenCall<'_>, Call>(
        recorded("call").into_iter().filter(|call| !is_denied(call)).collect(),
    );
    assert_compatible::<CallAnswer, CallAnswer>(recorded("answer"));
    let write = Op::keyed(b"k", NumberedRequest::Void(AccountId(1)));
    for message in recorded("answer") {
        let CallAnswer { result: CallResult::Done(frozen, _), .. } = message.decode() else { continue };
        let ops: &[&Op] = match frozen {
            FrozenOutcome::Unknown => &[&write],
            FrozenOutcome::NoAnswer => &[&Op::Open],
            _ => &[&write, &Op::Open],
        };
        for op in ops {
            let mut again = FrozenOutcome::from(frozen.clone().into_outcome_of(op));
            if matches!(frozen, FrozenOutcome::TaggedAccount(_) | FrozenOutcome::TaggedRead(_)) {
                again = again.with_sections();
            }
            assert_eq!(encoded(&again), encoded(&frozen), "{}", message.printed);
        }
    }
}

/// A decoder that reserved the memory first would fail for another reason, or exhaust it.
#[test]
fn an_announced_length_reserves_no_memory() {
    let error = |length: u64| {
        let mut bytes = Vec::new();
        codec::encode(
            &Call::Op { tag: 1, op: Op::Transaction { id: None, transfers: Transfers::new() } },
            &mut bytes,
        );
        let mut empty = Vec::new();
        codec::encode(&0_u64, &mut empty);
        bytes.truncate(bytes.len() - empty.len());
        codec::encode(&length, &mut bytes);
        codec::decode::<Call>(&bytes).expect_err("the transfers are missing").to_string()
    };
    assert_eq!(error(1 << 50), error(2));
}

#[test]
fn the_messages_of_operators_keep_their_bytes() {
    assert_compatible::<FrozenCommand, AdminCommand>(still_sent::<FrozenCommand>("admin"));
    assert_compatible::<UsersRequest, UsersRequest>(recorded("users"));
    assert_compatible::<UsersAnswer, UsersAnswer>(recorded("users-answer"));
    for message in still_sent::<FrozenReport>("report") {
        message.assert_means(&message.decode::<FrozenReport>());
        // The recording has invented samples without tallies, which no server sends.
        if !message.printed.ends_with("[None, None], [])") {
            assert_eq!(encoded(&frozen_report(message.decode())), message.payload, "{}", message.printed);
        }
    }
}
