//! Checks the layouts against the messages in `tests/frames`, which earlier releases have encoded.
//! A file begins with the newest wire version of its release. Each further line has a kind, a
//! payload in hexadecimal, and the value as the release printed it.

#[cfg(feature = "full")]
mod invent;
#[cfg(feature = "full")]
mod record;

use std::assert_matches;
use std::fmt::Debug;
use std::fs;
use std::path::Path;
use std::sync::LazyLock;

use serde::Serialize;
use serde::de::DeserializeOwned;

use super::admin::{FrozenCommand, FrozenReport};
use super::peers::FrozenPeer;
use super::report_for;
use super::requests::{FrozenRequest, FrozenResponse};
use crate::base::codec::{self, Capabilities, Hello, WireFeature};
use crate::base::types::{AccountId, NodeId, Transfers};
use crate::calls::NumberedRequest;
use crate::coordinator::Op;
use crate::coordinator::message::{ShardRequest, ShardResponse};
use crate::net::call::layout::FrozenCall;
use crate::net::call::outcome::FrozenOutcome;
use crate::net::call::{Call, CallAnswer, CallResult};
use crate::shard::PeerMessage;
use crate::transport::admin::activity::{Activity, Sample, Tally};
use crate::transport::admin::command::{AdminCommand, AdminReport};
use crate::transport::admin::status::{LedgerStatus, Status};
use crate::transport::admin::users::{UsersAnswer, UsersRequest};

/// The text of each file in `tests/frames`.
static RELEASES: LazyLock<Vec<String>> = LazyLock::new(|| {
    let folder = Path::new(env!("CARGO_MANIFEST_DIR")).join("tests/frames");
    let files = fs::read_dir(folder).expect("the frames").map(|entry| entry.expect("a file").path());
    files.map(|file| fs::read_to_string(file).expect("a text")).collect()
});

struct Recorded {
    version: u32,
    payload: Vec<u8>,
    printed: &'static str,
}

fn recorded(kind: &str) -> Vec<Recorded> {
    let mut all = Vec::new();
    for file in &*RELEASES {
        let mut lines = file.lines();
        let version = lines.next().and_then(|line| line.strip_prefix("version\t")?.parse().ok());
        let version = version.expect("a wire version in the first line");

        for line in lines {
            let Some(rest) = line.strip_prefix(kind).and_then(|rest| rest.strip_prefix('\t')) else {
                continue;
            };
            let (hex, printed) = rest.split_once('\t').expect("three fields");
            let byte = |at| u8::from_str_radix(&hex[at..at + 2], 16).expect("hexadecimal digits");
            all.push(Recorded { version, payload: (0..hex.len()).step_by(2).map(byte).collect(), printed });
        }
    }
    assert!(!all.is_empty(), "no {kind} is recorded");
    all
}

/// The messages of the releases 0.3.0 and 0.4.0, whose working types were still their layouts.
fn recorded_early(kind: &str) -> Vec<Recorded> {
    recorded(kind).into_iter().filter(Recorded::is_early).collect()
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

    fn is_early(&self) -> bool {
        self.version <= 14
    }

    fn variant(&self) -> &str {
        words(self.printed).next().expect("a value has a name")
    }

    /// Checks that a value has the recorded names and numbers in their order. It may have more,
    /// because types have gained fields that are not sent.
    fn assert_means(&self, value: &impl Debug) {
        let text = format!("{value:?}");
        let mut own = words(&text);
        // Early notes print in another form. A test of their own checks them.
        if self.is_early() && self.printed.contains("Noted(") {
            return;
        }
        // These two fields were never sent, and the layouts do not have them.
        let printed =
            self.printed.replace(", is_of_older_release: false", "").replace(", user: \"\" }", " }");
        // Release 0.3.0 had another name for this variant.
        let printed = printed.replace("op: Named {", "op: WithClientId {");
        // Earlier releases had other names for these. Names are not sent.
        let printed = printed
            .replace("FrozenCall {", "Call {")
            .replace("Call {", "FrozenCall {")
            .replace("CallAnswer { tag: 18446744073709551615", "CallAnswer { call: Ping")
            .replace("CallAnswer { tag: 18446744073709551614", "CallAnswer { call: Role")
            .replace("CallAnswer { tag:", "CallAnswer { call:")
            .replace("Search(Reference { text:", "Search(Entries { reference:")
            .replace("is_cut:", "is_truncated:")
            .replace("Done(Settled,", "Done(Idle,")
            .replace("Done(Statement(", "Done(History(");
        // Labels print only the fields that they have.
        let wrappers = [
            "Labels(None)",
            "Labels(Some((",
            "\", None)))",
            "Labels(Some(LabelFields { reference:",
            "link: None, request_key:",
        ];
        let printed = wrappers.iter().fold(printed, |text, wrapper| text.replace(wrapper, " "));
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
    let is_still_sent = |message: &Recorded| message.variant() != "Status";
    assert_compatible::<FrozenRequest, ShardRequest>(
        recorded("request").into_iter().filter(is_still_sent).collect(),
    );
    assert_compatible::<FrozenResponse<'_>, ShardResponse>(
        recorded("response").into_iter().filter(is_still_sent).collect(),
    );
}

#[test]
fn notes_mean_the_same_stamps_and_declines() {
    let noted: Vec<Recorded> =
        recorded_early("response").into_iter().filter(|done| done.printed.contains("Noted(")).collect();
    assert!(!noted.is_empty());
    for message in noted {
        let ShardResponse::Done { results, .. } = message.decode() else { panic!("{}", message.printed) };
        for note in results.iter().flat_map(|result| result.notes()).flatten() {
            let printed = match note.stamp() {
                Some(stamp) => format!("Stamp({stamp:?})"),
                None => format!("Decline({:?})", note.decline().expect("a known cause")),
            };
            assert!(message.printed.contains(&printed), "{printed} is not in {}", message.printed);
        }
    }
}

#[test]
fn the_first_layouts_of_a_lookup_are_still_understood() {
    let of_lookups = |kind| recorded(kind).into_iter().filter(|message| message.variant() == "Status");
    assert!(of_lookups("request").count() > 0 && of_lookups("response").count() > 0);
    for message in of_lookups("request") {
        message.assert_means(&message.decode::<ShardRequest>());
    }
    for message in of_lookups("response") {
        message.assert_means(&message.decode::<ShardResponse>());
    }
}

/// A round trip would not show it if two similar variants were swapped in both conversions.
#[test]
fn twins_become_the_variants_that_they_stand_for() {
    fn assert_becomes<Working: DeserializeOwned + Debug>(kind: &str, old: &str, new: &str) {
        let twins: Vec<Recorded> =
            recorded_early(kind).into_iter().filter(|message| message.printed.contains(old)).collect();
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
    assert_becomes::<Call>("call", "intent: Hold", "owner: None");
    assert_becomes::<Call>("call", "intent: Void", "request: Void(");
    assert_becomes::<Call>("call", "intent: Cancel", "request: Cancel(");
    assert_becomes::<Call>("call", "615, op: Settle", "Ping");
    assert_becomes::<Call>("call", "op: KeyedBy {", "owner: Some");
    assert_becomes::<AdminCommand>("admin", "KeyedLog", "Log(Keys)");
    assert_becomes::<PeerMessage>("peer", "Indexed(", "has_cold_files: true");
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
                again = again.for_peer(true);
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
    assert_compatible::<FrozenCommand, AdminCommand>(recorded("admin"));
    assert_compatible::<UsersRequest, UsersRequest>(recorded("users"));
    assert_compatible::<UsersAnswer, UsersAnswer>(recorded("users-answer"));
    for message in recorded("report") {
        message.assert_means(&message.decode::<FrozenReport>());
        // A server sends the older layouts to programs of older versions.
        let version = match message.variant() {
            "Status" | "Activity" => codec::OLDEST_VERSION,
            "StatusWithFindings" => WireFeature::Findings.version(),
            "StatusWithLedger" => WireFeature::LedgerFigures.version(),
            _ => message.version,
        };
        assert_eq!(encoded(&report_for(version, message.decode())), message.payload, "{}", message.printed);
    }
}

#[test]
fn the_figures_of_named_accounts_reach_only_those_who_know_them() {
    let ledger = Some(LedgerStatus { accounts: 7, ..LedgerStatus::default() });
    let report = |ledger| AdminReport::Status(Box::new(Status { ledger, ..Status::new(NodeId(1)) }));
    assert_eq!(
        encoded(&report_for(codec::OLDEST_VERSION, report(ledger))),
        encoded(&report_for(codec::OLDEST_VERSION, report(None)))
    );
    for (version, expected) in [
        (codec::OLDEST_VERSION, None),
        (WireFeature::Findings.version(), None),
        (WireFeature::LedgerFigures.version(), ledger),
        (codec::VERSION, ledger),
    ] {
        let received = codec::decode(&encoded(&report_for(version, report(ledger))));
        let Ok(AdminReport::Status(status)) = received else { panic!("{received:?}") };
        assert_eq!((status.ledger, status.wire_version), (expected, Some(version)));
    }
}

/// The console of release 0.2.0 knows neither the new report nor more fields in the old one.
#[test]
fn tallies_reach_only_those_who_know_them() {
    let activity = |tally: Option<Tally>| {
        let samples = vec![Sample::of(&Status::new(NodeId(1)), tally)];
        let named_in_doubt = tally.map(|_| "D1-2:7".parse().expect("an id")).into_iter().collect();
        Activity { samples, in_doubt: Vec::new(), named_in_doubt }
    };
    let full = activity(Some(Tally { half_commits: 7, ..Tally::default() }));
    let packed = |version| encoded(&report_for(version, AdminReport::Activity(full.clone())));
    assert_eq!(packed(codec::OLDEST_VERSION), encoded(&FrozenReport::Activity(activity(None))));
    let received = codec::decode(&packed(codec::VERSION));
    assert_matches!(received, Ok(AdminReport::Activity(activity)) if activity == full);
}
