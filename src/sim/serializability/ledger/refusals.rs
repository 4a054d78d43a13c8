//! Checks the final refusals of a run (L15): each had a true cause, and none is ever revoked.

use super::answers::AnswerChecker;
use super::model::is_retry_of;
use super::{AppliedTransaction, Broken, Write, WriteReply, recorded_refusal};
use crate::ledger::{Cause, Decline, Kind, Request};

pub(super) fn check(writes: &[Write], checker: &AnswerChecker<'_>) -> Result<(), Broken> {
    for record in checker.transactions.values() {
        let Some(decline) = recorded_refusal(record.request) else { continue };
        ensure!(
            refused_by(record, writes, checker).next().is_some(),
            "L15",
            "{} at {} records {decline:?}, which no request has earned",
            record.request,
            record.stamp
        );
    }

    for write in writes {
        let Some((answered, WriteReply::Refused(decline))) = write.replied else { continue };
        check_unbooked(&write.request, checker)?;
        check_recorded(write, decline, answered, writes, checker)?;
        for retry in writes.iter().filter(|retry| retry.invoked > answered) {
            check_retry(&write.request, decline, retry, checker)?;
        }
    }
    Ok(())
}

/// Whether two submissions are attempts of one request.
fn is_same(one: &Request, other: &Request) -> bool {
    is_retry_of(one, other) && one.own_key() == other.own_key()
}

/// Whether `post` was replayed by an import, which may spend a reservation that has ended (L9).
fn is_late_post(post: &Request, request: &Request) -> bool {
    post.is_replayed && (post.kind, &post.account, &post.key) == (Kind::Post, &request.account, &request.key)
}

/// Returns the submissions whose refusal `record` may be.
fn refused_by<'a>(
    record: &'a AppliedTransaction<'_>,
    writes: &'a [Write],
    checker: &'a AnswerChecker<'_>,
) -> impl Iterator<Item = &'a Request> {
    let decided_at = record.events.values().map(|event| event.decided_at).min().unwrap_or_default();
    let has_earned = move |Write { request, invoked, .. }: &&Write| {
        (&request.account, request.own_key()) == (&record.request.account, record.request.key.as_deref())
            && *invoked <= decided_at
            && !keeps_key(request)
            && recorded_refusal(record.request)
                .is_some_and(|decline| checker.justifies(request, decline, *invoked, decided_at))
    };
    writes.iter().filter(has_earned).map(|write| &write.request)
}

fn keeps_key(request: &Request) -> bool {
    let is_deposit = request.kind.pays() && request.transfers.iter().all(|one| one.from.is_world());
    request.handling.keeps_key || is_deposit || matches!(request.kind, Kind::Open(_) | Kind::Cancel)
}

fn check_unbooked(request: &Request, checker: &AnswerChecker<'_>) -> Result<(), Broken> {
    for AppliedTransaction { stamp, request: booked, .. } in checker.transactions.values() {
        let is_booked = is_same(request, booked) && !is_late_post(booked, request);
        ensure!(!is_booked, "L15", "{request} was finally refused, but has {stamp}");
    }
    Ok(())
}

/// Checks that the key recorded the refusal before the client heard of it. The key of a reservation
/// that has ended needs no record.
fn check_recorded(
    Write { request, invoked, .. }: &Write,
    decline: Decline,
    answered: u64,
    writes: &[Write],
    checker: &AnswerChecker<'_>,
) -> Result<(), Broken> {
    let is_its_record = |record: &AppliedTransaction<'_>| {
        // Without a reservation, the transfers of a post do not count.
        let is_alike = |refused: &Request| {
            is_same(request, refused)
                || request.kind == Kind::Post
                    && (refused.kind, &refused.account, refused.own_key())
                        == (Kind::Post, &request.account, request.own_key())
                    && matches!(decline.cause, Cause::NotReserved | Cause::UnknownAccount)
        };
        recorded_refusal(record.request).is_some_and(|recorded| recorded.cause == decline.cause)
            && record.events.values().all(|event| event.decided_at <= answered)
            && refused_by(record, writes, checker).any(is_alike)
    };
    let has_used_key = |other: &AppliedTransaction<'_>| {
        (&other.request.account, &other.request.key) == (&request.account, &request.key)
    };
    let has_ended = || {
        decline.cause == Cause::NotReserved
            && checker.transactions.values().any(has_used_key)
            && checker.justifies(request, decline, *invoked, answered)
    };
    ensure!(
        checker.transactions.values().any(is_its_record) || has_ended(),
        "L15",
        "{request} was finally refused with {decline:?}, but its key has no such record"
    );
    Ok(())
}

/// Checks that a later attempt of a refused `request` gets the same refusal, or a temporary error.
fn check_retry(
    request: &Request,
    decline: Decline,
    retry: &Write,
    checker: &AnswerChecker<'_>,
) -> Result<(), Broken> {
    let Some((_, reply)) = retry.replied.filter(|_| is_same(request, &retry.request)) else { return Ok(()) };
    let is_consistent = match reply {
        WriteReply::Refused(again) | WriteReply::Declined(again) if again.cause == decline.cause => true,
        WriteReply::Aborted | WriteReply::Unsent => true,
        _ => checker.transactions.values().any(|other| is_late_post(other.request, request)),
    };
    ensure!(is_consistent, "L15", "{request} was finally refused with {decline:?}, and then told {reply:?}");
    Ok(())
}
