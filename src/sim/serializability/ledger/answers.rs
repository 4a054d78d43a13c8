//! Compares the answers that clients received with the transactions that have taken effect.

use std::collections::BTreeMap;

use super::model::{ModelMetadata, differing_field, is_retry_of};
use super::states::{States, whole};
use super::{
    AnsweredRead, AppliedTransaction, Broken, Transactions, Transcript, Write, WriteReply, recorded_refusal,
};
use crate::base::config::BucketMap;
use crate::ledger::{Account, AccountInfo, Cause, Decline, Kind, NamedTransfer, Request, Stamp, State};

pub(super) struct AnswerChecker<'a> {
    map: &'a BucketMap,
    pub transactions: &'a Transactions<'a>,
    /// The states in the order of application.
    states: &'a States,
    /// For each transaction, the first logical time at which a client had received its stamp or a
    /// shard had applied it.
    known: &'a BTreeMap<Stamp, u64>,
}

pub(super) fn check(
    transcript: &Transcript,
    transactions: &Transactions<'_>,
    states: &States,
    books: &States,
    known: &BTreeMap<Stamp, u64>,
) -> Result<(), Broken> {
    let checker = AnswerChecker { map: &transcript.map, transactions, states, known };
    for write in &transcript.writes {
        checker.check_write(write)?;
    }
    super::refusals::check(&transcript.writes, &checker)?;
    for read in &transcript.reads {
        check_read(read, &transcript.map, books, known)?;
    }
    Ok(())
}

impl AppliedTransaction<'_> {
    /// Whether `request` may be answered with the stamp of this transaction, as the original or as
    /// a retry.
    fn answers(&self, request: &Request) -> bool {
        if self.is_expiry {
            return request.kind == Kind::Void && self.shares_key(request);
        }
        self.request == request || is_retry_of(request, self.request)
    }

    fn cancels_request_key(&self, request: &Request) -> bool {
        self.request.kind == Kind::Cancel && is_request_key(self.request, request)
    }

    fn shares_key(&self, request: &Request) -> bool {
        request.key.is_some()
            && (&self.request.key, &self.request.account) == (&request.key, &request.account)
    }
}

/// Whether the key of `one` is the request key of `other`.
fn is_request_key(one: &Request, other: &Request) -> bool {
    one.account == other.account && one.key.as_deref() == Some(other.labels.request_key())
}

impl AnswerChecker<'_> {
    fn check_write(&self, write: &Write) -> Result<(), Broken> {
        let &Write { ref request, invoked, replied: Some((answered, reply)) } = write else { return Ok(()) };
        if let Some(stamp) = reply.stamp() {
            let found = self.transactions.get(&stamp);
            let other = found.map(|transaction| transaction.request);
            ensure!(
                found.is_some_and(|t| t.answers(request)),
                "L3",
                "{request} was told {stamp}, the stamp of {other:?}"
            );
            ensure!(
                reply != WriteReply::Executed(stamp) || other.is_some_and(|other| other.memo == request.memo),
                "L10",
                "{request} was told {stamp} without the mark of a retry"
            );
            return self.check_fields(request, reply, &self.transactions[&stamp]);
        }
        // L9: a replayed `POST` may have replaced the end of the reservation.
        let is_overruled = request.kind == Kind::Void
            && self
                .transactions
                .values()
                .any(|other| other.request.kind == Kind::Post && other.shares_key(request));
        // L10: a request that has only found its work done leaves its request key unused.
        let is_overruled =
            is_overruled || self.transactions.values().any(|other| other.cancels_request_key(request));
        for transaction @ AppliedTransaction { stamp, .. } in self.transactions.values() {
            ensure!(
                transaction.request.memo != request.memo || request.memo.is_empty(),
                "T8",
                "{request} was told {reply:?}, but has {stamp}"
            );
            let is_retry = transaction.shares_key(request) && transaction.answers(request) && !is_overruled;
            let is_denied = is_retry && self.known[stamp] <= invoked && reply != WriteReply::Unsent;
            ensure!(!is_denied, "L5", "{request} was told {reply:?}, although it repeats {stamp}");
        }
        if let WriteReply::Declined(decline) = reply {
            ensure!(
                self.justifies(request, decline, invoked, answered),
                "H1",
                "{request} was declined for a cause that never held meanwhile: {decline:?}"
            );
        }
        Ok(())
    }

    /// Checks that a request that repeats `original` is told the field in which it differs, if any
    /// (L16). Below level 10, it need not be told.
    fn check_fields(
        &self,
        request: &Request,
        reply: WriteReply,
        original: &AppliedTransaction<'_>,
    ) -> Result<(), Broken> {
        let told = if let WriteReply::Differs(difference) = reply { Some(difference.field) } else { None };
        let expected = differing_field(request, original.request);
        ensure!(
            told == expected || told.is_none() && !original.has_one_outcome(self.map),
            "L16",
            "{request} was told {reply:?}, but differs from its original in {expected:?}"
        );
        Ok(())
    }

    /// Whether the cause of `decline` held for `request` at some time between `invoked` and
    /// `answered`.
    pub(super) fn justifies(&self, request: &Request, decline: Decline, invoked: u64, answered: u64) -> bool {
        self.key_justifies(request, decline.cause, invoked, answered)
            || self.account_justifies(request, decline, invoked, answered)
    }

    /// Whether the state of the request's idempotency key justified `cause` at some time between
    /// `invoked` and `answered`.
    fn key_justifies(&self, request: &Request, cause: Cause, invoked: u64, answered: u64) -> bool {
        let home = request.account.home_in(self.map);
        let applied = |until: u64| {
            let was_applied = move |t: &&AppliedTransaction<'_>| {
                t.request.account == request.account
                    && home.is_some_and(|home| t.event(self.map, home).decided_at <= until)
            };
            self.transactions.values().filter(was_applied)
        };
        let uses = |until: u64| applied(until).filter(|transaction| transaction.shares_key(request));
        let is_record = |other: &&AppliedTransaction<'_>| recorded_refusal(other.request).is_some();
        match cause {
            Cause::Cancelled => applied(answered).filter(|other| !is_record(other)).any(|other| {
                other.request.kind == Kind::Cancel && other.shares_key(request)
                    || other.cancels_request_key(request)
            }),
            Cause::KeyReused => {
                uses(answered).any(|transaction| !transaction.answers(request))
                    || applied(answered).any(|other| {
                        let own = request.labels.request_key();
                        is_request_key(request, other.request)
                            || is_request_key(other.request, request) && !other.shares_key(request)
                            || !own.is_empty()
                                && own == other.request.labels.request_key()
                                && !other.answers(request)
                    })
            }
            Cause::NotReserved => {
                uses(invoked).next().is_none()
                    || uses(answered).any(|t| t.is_expiry || t.request.kind == Kind::Void || is_record(&t))
            }
            _ => false,
        }
    }

    /// Whether the state of the account that `decline` names justified its cause at some time
    /// between `invoked` and `answered`.
    fn account_justifies(&self, request: &Request, decline: Decline, invoked: u64, answered: u64) -> bool {
        let account = request.account_at(decline.mention);
        let Some(home) = account.home_in(self.map) else { return false };
        let sum = |side: fn(&NamedTransfer) -> &Account| -> i128 {
            request.transfers.iter().filter(|t| side(t) == account).map(|t| i128::from(t.amount.0)).sum()
        };
        let paid = sum(|transfer| &transfer.from);
        let received = sum(|transfer| &transfer.to);
        let holds = |info: &AccountInfo| {
            let left = info.available() + received - paid;
            match (decline.cause, info.state) {
                (Cause::Exists, _) | (Cause::Closed, State::Closed) => true,
                (Cause::Frozen | Cause::Insufficient, _) if request.is_forced || request.is_replayed => false,
                (Cause::Frozen, State::Frozen) => true,
                (Cause::Frozen, State::FrozenIn) => received > 0,
                (Cause::Frozen, State::FrozenOut) => paid > 0,
                (Cause::NotEmpty, _) => (info.balance, info.reserved) != (0, 0),
                (Cause::Insufficient, _) => {
                    info.limit.amount().is_some_and(|limit| left < -i128::from(limit.0))
                }
                (Cause::Overflow, _) => left < i64::MIN.into() || left + info.reserved > i64::MAX.into(),
                (Cause::MetadataFull, _) => {
                    let mut metadata = ModelMetadata::of(&info.metadata());
                    metadata.apply(request);
                    request.kind == Kind::Metadata && !metadata.fits()
                }
                _ => false,
            }
        };
        let window = self.states.window(&(home, account.clone()), |time, _| time <= invoked, answered);
        window.iter().any(|state| state.as_ref().map_or(decline.cause == Cause::UnknownAccount, holds))
    }
}

/// Checks that a read shows the books at some stamp (L11), including every transaction that was
/// `known` when the read began.
pub(super) fn check_read(
    read: &AnsweredRead,
    map: &BucketMap,
    books: &States,
    known: &BTreeMap<Stamp, u64>,
) -> Result<(), Broken> {
    let AnsweredRead { account, invoked, answered, info } = read;
    let states = books.window(&whole(account, map), |_, stamp| known[&stamp] <= *invoked, *answered);
    ensure!(
        states.iter().any(|state| info.fits(state.as_ref())),
        "L11",
        "{account} was read as {info:?}, but the books had one of {states:?}"
    );
    Ok(())
}
