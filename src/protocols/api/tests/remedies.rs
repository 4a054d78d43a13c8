//! The advice in error responses: it names routes, and never pays under a second key.

use crate::base::types::{Reason, ShardId};
use crate::calls::failure::Code;
use crate::calls::failure::{Advice, DeclinedRequest, Failure};
use crate::ledger::reversal::Irreversible;
use crate::ledger::{Account, Cause, Difference, EntryKind, Field, Invalid, Kind, Stamp, Unread};
use crate::protocols::api::PREFIX;
use crate::protocols::api::problem::Problem;
use crate::protocols::api::response::Status;
use crate::protocols::api::routes::ROUTES;

fn account(name: &str) -> Account {
    name.parse().expect("a name")
}

/// Returns the failures of requests for named accounts, in all their forms.
fn failures() -> Vec<Failure> {
    let a = || account("a/EUR");
    let mut all = vec![
        Failure::ReversalDiffers(a()),
        Failure::AboveHold,
        Failure::PostedWithoutKey(a()),
        Failure::TimeInDoubt,
        Failure::Unsupported,
        Failure::ReadUnanswered,
        Failure::Overloaded(None),
    ];
    all.extend(Reason::ALL.map(Failure::Aborted));
    all.extend([Kind::Cancel, Kind::Void, Kind::Post].map(|kind| Failure::KeyConflict(kind, a())));

    let reversal = |has_key| DeclinedRequest::Reversal { key_owner: account("shop/EUR"), has_key };
    let keyed = DeclinedRequest::Keyed { key_owner: account("shop/EUR") };
    let post = DeclinedRequest::Post { key_owner: account("shop/EUR") };
    for request in
        [reversal(true), reversal(false), keyed, post, DeclinedRequest::Cancel, DeclinedRequest::Other]
    {
        all.extend(Cause::ALL.map(|cause| Failure::Declined {
            cause,
            account: a(),
            request: request.clone(),
        }));
    }
    let declines: Vec<Failure> =
        all.iter().filter(|one| matches!(one, Failure::Declined { .. })).cloned().collect();
    all.extend(declines.into_iter().map(|refusal| Failure::Final(refusal.into())));
    all.extend(
        Field::ALL.map(|field| Failure::Differs(Difference { field, original: Stamp::ZERO }, Some(a()))),
    );
    for advice in [Advice::SameKey, Advice::SameReversal, Advice::CheckAccount] {
        all.push(Failure::Unknown { advice, obstacle: Some(Reason::NoQuorum), detail: None });
    }

    let unread = [Unread::UnknownAccount(a()), Unread::Future, Unread::TooManyCurrencies, Unread::Copied];
    all.extend(unread.into_iter().chain([Unread::Busy(ShardId(1))]).map(Failure::QueryRefused));
    all.extend(
        [Irreversible::NoEntry(Stamp::ZERO), Irreversible::MovesNoMoney(EntryKind::Hold)].map(Failure::from),
    );
    all.extend(
        [
            Invalid::KeyLength { bytes: 0 },
            Invalid::MemoLength { bytes: 999 },
            Invalid::Currencies { from: a(), to: account("b/USD") },
            Invalid::ForeignReservation { account: "a/EUR".into(), payer: "b/EUR".into() },
        ]
        .map(Failure::from),
    );
    all
}

/// A new variant does not compile until it is listed here, and in [`failures`] if HTTP has it.
fn is_for_named_accounts(failure: &Failure) -> bool {
    match failure {
        Failure::Aborted(_)
        | Failure::Declined { .. }
        | Failure::Final(_)
        | Failure::Differs(..)
        | Failure::ReversalDiffers(_)
        | Failure::KeyConflict(..)
        | Failure::AboveHold
        | Failure::PostedWithoutKey(_)
        | Failure::TimeInDoubt
        | Failure::Unsupported
        | Failure::Unknown { .. }
        | Failure::ReadUnanswered
        | Failure::QueryRefused(_)
        | Failure::Denied(_)
        | Failure::Overloaded(_)
        | Failure::Other { .. } => true,
        Failure::Cancelled
        | Failure::CancelTooLate
        | Failure::KeyMismatch
        | Failure::NotReserved
        | Failure::KeysFull
        | Failure::SessionFull { .. }
        | Failure::SessionClosed
        | Failure::SessionForgotten
        | Failure::LookupUnanswered
        | Failure::Rejected(_) => false,
    }
}

#[test]
fn every_word_in_capitals_begins_a_route() {
    for failure in failures() {
        assert!(is_for_named_accounts(&failure), "{failure:?}");
        let detail = Problem::from(failure).to_string();
        let words: Vec<&str> = detail.split(' ').map(|word| word.trim_end_matches([';', ',', ':'])).collect();

        for (index, word) in words.iter().enumerate() {
            if word.len() > 1 && word.bytes().all(|byte| byte.is_ascii_uppercase()) {
                let path = words.get(index + 1).and_then(|path| path.strip_prefix(PREFIX));
                assert!(
                    ROUTES.iter().any(|route| (route.method, Some(route.path)) == (*word, path)),
                    "{detail}"
                );
            }
        }
    }
}

#[test]
fn a_write_is_retried_under_its_key_until_that_is_used_up() {
    for failure in failures() {
        // After any other `IDREUSED`, the request under the key may be this very payment.
        let is_used_up =
            matches!(failure, Failure::Differs(..)) || failure.is_final() && failure.code() != Code::IdReused;
        let is_write = matches!(failure, Failure::Aborted(_) | Failure::Overloaded(_));
        let problem = Problem::from(failure);
        // A key that has only a refusal has paid nothing.
        let detail = problem.to_string().replace("if it was refused, a new try needs a new", "");

        if is_write && problem.status() == Status::Unavailable {
            assert!(detail.contains("the same Idempotency-Key"), "{detail}");
        }
        assert_eq!(
            detail.contains("another Idempotency-Key") || detail.contains("a new "),
            is_used_up,
            "{detail}"
        );
        if detail.contains("in another way") {
            let safeguards = ["/cancel", "/void", "may pay twice"];
            assert!(safeguards.iter().any(|words| detail.contains(words)), "{detail}");
        }
    }
}

#[test]
fn a_refusal_has_its_accounts_as_fields() {
    let request = DeclinedRequest::Reversal { key_owner: account("shop/EUR"), has_key: true };
    let reversal = Failure::Declined { cause: Cause::Frozen, account: account("a/EUR"), request };
    let finally = Problem::from(Failure::Final(reversal.clone().into())).to_string();
    assert!(finally.ends_with("the key belongs to shop/EUR"), "{finally}");
    let object: serde_json::Value = Problem::from(reversal).to_json().parse().expect("JSON");
    assert_eq!([&object["account"], &object["key_owner"]], ["a/EUR", "shop/EUR"]);

    for failure in failures() {
        let object: serde_json::Value = Problem::from(failure).to_json().parse().expect("JSON");
        let names_it = object["detail"].as_str().is_some_and(|detail| detail.starts_with("a/EUR "));
        assert!(!names_it || object["code"] == "INVALID" || object["account"] == "a/EUR", "{object}");
    }
}
