//! Records the messages of this release for `tests/frames`. `CONTRIBUTING.md` has the command.
//!
//! An invented message passes through its working type, so the recording has only what this release
//! can send. It is kept if it shows something new, such as a variant or a field that is set.

use std::collections::BTreeSet;
use std::fmt::Debug;
use std::time::Duration;

use serde::Serialize;
use serde::de::DeserializeOwned;

use super::invent::invent;
use super::{encoded, words};
use crate::base::codec::{self, Capabilities, Hello};
use crate::base::types::ShardId;
use crate::calls::{Op, Outcome, WriteOutcome};
use crate::coordinator::message::{ShardRequest, ShardResponse};
use crate::ledger::{Account, Amount, Cause, Difference, Direction, Field, Limit, Request, Stamp};
use crate::net::call::layout::FrozenCall;
use crate::net::call::outcome::FrozenOutcome;
use crate::net::call::{Call, CallAnswer, CallId, CallResult};
use crate::shard::PeerMessage;
use crate::transport::admin::command::AdminCommand;
use crate::transport::admin::users::{UsersAnswer, UsersRequest};
use crate::transport::wire::admin::{FrozenCommand, FrozenReport};
use crate::transport::wire::frozen_report;
use crate::transport::wire::peers::FrozenPeer;
use crate::transport::wire::requests::{FrozenRequest, FrozenResponse};

/// The number of messages to invent of each kind. More of them add almost nothing.
const ATTEMPTS: u64 = 20_000;

#[derive(Default)]
struct Recording {
    lines: BTreeSet<String>,
    /// The names in the messages of each kind, each with the name of what contains it.
    seen: BTreeSet<(&'static str, String)>,
}

impl Recording {
    /// `resend` returns the bytes that this release sends for a message that it has received.
    fn invent<Frozen: Serialize + DeserializeOwned + Debug>(
        &mut self,
        kind: &'static str,
        resend: fn(&[u8]) -> Option<Vec<u8>>,
    ) {
        let invented = (0..ATTEMPTS).filter_map(invent::<Frozen>);
        for payload in invented.filter_map(|message| resend(&encoded(&message))) {
            let printed = printed::<Frozen>(&payload);
            if self.shows_something_new(kind, &printed) {
                self.add(kind, &payload, &printed);
            }
        }

        assert!(self.seen.iter().any(|(seen, _)| *seen == kind), "no {kind} could be invented");
    }

    fn shows_something_new(&mut self, kind: &'static str, printed: &str) -> bool {
        let before = self.seen.len();
        for field in printed.split(',') {
            let mut outer = "";
            for name in words(field).filter(|word| !word.contains(char::is_numeric)) {
                self.seen.insert((kind, format!("{outer} {name}")));
                outer = name;
            }
        }

        self.seen.len() > before
    }

    fn add(&mut self, kind: &str, payload: &[u8], printed: &str) {
        let hex: String = payload.iter().map(|byte| format!("{byte:02x}")).collect();
        self.lines.insert(format!("{kind}\t{hex}\t{printed}\n"));
    }
}

fn printed<Frozen: DeserializeOwned + Debug>(payload: &[u8]) -> String {
    format!("{:?}", codec::decode::<Frozen>(payload).expect("a message of this release"))
}

/// Requests of named accounts, which are seldom valid if they are invented.
fn ledger_requests() -> Vec<Request> {
    let alice: Account = "alice/EUR".parse().expect("a name");
    let bob: Account = "bob/EUR".parse().expect("a name");
    let transfer = Request::transfer("pay", &alice, &bob, Amount(2));
    let post = Request::post("card", &alice, &bob, Amount(3));
    let date = "2026-11-30".parse().expect("a date");

    vec![
        Request::open(&alice, Limit::NONE),
        Request::limit(&alice, Limit::NONE).key("limit"),
        Request::freeze(&alice, Direction::Out),
        Request::unfreeze(&alice),
        Request::close(&alice),
        Request::cancel("pay", &alice),
        Request::hold("card", &alice, &bob, Amount(4), Duration::from_secs(5)),
        Request::void("card", &alice),
        transfer.clone().and_transfer(&alice, &alice.world(), Amount(6)).force(),
        transfer.clone().memo("rent").reference("invoice").date(date),
        transfer.clone().reference("invoice").metadata("order", "903"),
        Request::edit_metadata(&alice).metadata("tier", "gold").remove_metadata("trial").key("edit"),
        transfer.replayed(),
        post.clone(),
        Request::void("card", &alice).request_key("release"),
        post.request_key("capture").reference("invoice").replayed(),
    ]
}

/// Outcomes with tagged fields, which are just as seldom valid.
fn tagged_outcomes() -> Vec<Outcome> {
    let difference = Difference { field: Field::Memo, original: Stamp::new(7, ShardId(2)) };
    let writes = [WriteOutcome::Refused(Cause::Frozen.into()), WriteOutcome::Differs(difference)];
    writes.map(Outcome::Write).into_iter().chain([Outcome::Sequence(writes.into())]).collect()
}

fn resend<Working: Serialize + DeserializeOwned>(payload: &[u8]) -> Option<Vec<u8>> {
    codec::decode::<Working>(payload).ok().map(|message| encoded(&message))
}

fn resend_call(payload: &[u8]) -> Option<Vec<u8>> {
    let call = codec::decode::<Call>(payload).ok()?;
    (!matches!(call, Call::Invalid { .. })).then(|| encoded(&call))
}

fn resend_answer(payload: &[u8]) -> Option<Vec<u8>> {
    let mut answer = codec::decode::<CallAnswer>(payload).ok()?;
    if let CallResult::Done(frozen, _) = &mut answer.result {
        let resent = |old: &FrozenOutcome| FrozenOutcome::from(old.clone().into_outcome_of(&Op::Open));
        match frozen {
            FrozenOutcome::TaggedAccount(_) | FrozenOutcome::TaggedRead(_) => {
                *frozen = resent(frozen).with_sections()
            }
            FrozenOutcome::TaggedWrite(_) | FrozenOutcome::Sequence(_) => *frozen = resent(frozen),
            _ => {}
        }
    }
    Some(encoded(&answer))
}

fn resend_report(payload: &[u8]) -> Option<Vec<u8>> {
    codec::decode(payload).ok().map(|report| encoded(&frozen_report(report)))
}

/// Writes the recording only if `BANK_RECORD_FRAMES` names a file.
#[test]
fn the_messages_of_this_release_can_be_recorded() {
    let mut recording = Recording::default();
    recording.invent::<FrozenCommand>("admin", resend::<AdminCommand>);
    recording.invent::<CallAnswer>("answer", resend_answer);
    recording.invent::<FrozenCall<'_>>("call", resend_call);
    recording.invent::<Capabilities>("capabilities", resend::<Capabilities>);
    recording.invent::<Hello>("hello", resend::<Hello>);
    recording.invent::<FrozenPeer<'_>>("peer", resend::<PeerMessage>);
    recording.invent::<FrozenReport>("report", resend_report);
    recording.invent::<FrozenRequest>("request", resend::<ShardRequest>);
    recording.invent::<FrozenResponse<'_>>("response", resend::<ShardResponse>);
    recording.invent::<UsersRequest>("users", resend::<UsersRequest>);
    recording.invent::<UsersAnswer>("users-answer", resend::<UsersAnswer>);

    for request in ledger_requests() {
        request.check().expect("a valid request");
        let payload = encoded(&Call::Op { tag: 1, op: Op::ledger(request) });
        recording.add("call", &payload, &printed::<FrozenCall<'_>>(&payload));
    }
    for outcome in tagged_outcomes() {
        let result = CallResult::Done(outcome.into(), None);
        let payload = encoded(&CallAnswer { call: CallId::Op(1), result });
        recording.add("answer", &payload, &printed::<CallAnswer>(&payload));
    }

    if let Some(file) = std::env::var_os("BANK_RECORD_FRAMES") {
        let text = format!("version\t{}\n{}", codec::VERSION, String::from_iter(recording.lines));
        std::fs::write(file, text).expect("a writable file");
    }
}
