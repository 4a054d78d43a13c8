//! A transaction of numbered accounts: its effect on the accounts, and its identity.

use crate::bank::command::{self, Fingerprint, TxnRange};
use crate::bank::numbered::transaction::{self, validate};
use crate::base::config::{AccountMap, BucketMap, ClusterTimeouts, Limits};
use crate::base::types::{AccountId, KeyText, Reason, ShardId, Time, Transfer, Transfers, TxnId};
use crate::calls::outcome::NumberedCause;
use crate::calls::{Intent, NumberedRequest, WriteOutcome};
use crate::coordinator::admission::readiness::{NotAdmitted, TxnReadiness};
use crate::coordinator::io::Output;
use crate::coordinator::links::ShardLinks;
use crate::coordinator::message;
use crate::coordinator::numbered::keyed::{self, IdempotencyKey, KeyUsage};
use crate::coordinator::refusals::{RefusalStage, Sequel};
use crate::coordinator::transaction::{Participants, RetryIdentity, RetryReason, Transaction};

/// Checks a request without looking at any state, and returns the shards that take part.
fn route(map: &AccountMap, request: &NumberedRequest) -> Result<Participants, Reason> {
    assert!(request.has_valid_size(), "callers limit the number of transfers");
    let alone = |shard| Participants::of(&[shard]);
    match request {
        NumberedRequest::Transfer(one) => validate(map, one).map(|(from, to)| Participants::pair(from, to)),
        NumberedRequest::Transfers(all) | NumberedRequest::Post(all) => {
            Ok(Participants::of(&transaction::participants(map, all)?))
        }
        NumberedRequest::Hold { transfer, .. } => validate(map, transfer).map(|(payer, _)| alone(payer)),
        NumberedRequest::Void(account) | NumberedRequest::Cancel(account) => {
            map.home_of(*account).map(alone).ok_or(Reason::UnknownAccount)
        }
    }
}

/// The identity that a client gives a transaction, so that it can submit it again.
#[derive(Clone, PartialEq, Eq, Hash, Debug)]
enum ClientIdentity {
    Nothing,
    Id(TxnId),
    Key(Box<IdempotencyKey>),
}

/// A valid transaction of numbered accounts.
#[derive(Clone, PartialEq, Eq, Hash, Debug)]
pub(crate) struct NumberedTxn {
    body: NumberedRequest,
    client_identity: ClientIdentity,
    participants: Participants,
}

impl NumberedTxn {
    /// Validates a single transfer. `id` is its client-chosen id, if it has one.
    pub(crate) fn transfer(
        map: &AccountMap,
        id: Option<TxnId>,
        transfer: Transfer,
    ) -> Result<NumberedTxn, Reason> {
        NumberedTxn::without_key(map, id, NumberedRequest::Transfer(transfer))
    }

    /// Wraps a valid transfer that has neither a client-chosen id nor a key. Nothing is checked.
    pub(crate) fn plain(transfer: Transfer, participants: Participants) -> NumberedTxn {
        NumberedTxn {
            body: NumberedRequest::Transfer(transfer),
            client_identity: ClientIdentity::Nothing,
            participants,
        }
    }

    /// Validates one or more transfers that take effect atomically. `id` is their client-chosen id,
    /// if they have one.
    pub(crate) fn transfers(
        map: &AccountMap,
        id: Option<TxnId>,
        all: Transfers,
    ) -> Result<NumberedTxn, Reason> {
        NumberedTxn::without_key(map, id, NumberedRequest::pay(all))
    }

    fn without_key(
        map: &AccountMap,
        id: Option<TxnId>,
        body: NumberedRequest,
    ) -> Result<NumberedTxn, Reason> {
        let participants = route(map, &body)?;
        Ok(NumberedTxn {
            body,
            client_identity: id.map_or(ClientIdentity::Nothing, ClientIdentity::Id),
            participants,
        })
    }

    /// Validates a transaction with an idempotency key. Only such a transaction may concern a
    /// reservation. The key belongs to `owner`, which pays in one of the transfers, or else to the
    /// payer with the lowest number.
    pub(crate) fn keyed(
        map: &AccountMap,
        owner: Option<AccountId>,
        key: KeyText,
        body: NumberedRequest,
        usage: KeyUsage,
    ) -> Result<NumberedTxn, Reason> {
        let participants = route(map, &body)?;
        let key = IdempotencyKey::new(map, owner, key, &body, usage);
        Ok(NumberedTxn { body, client_identity: ClientIdentity::Key(Box::new(key)), participants })
    }

    /// Builds the request that asks whether the transaction's key is used. Returns `None` if it has
    /// no key.
    pub(crate) fn key_request(&self, request: u64) -> Option<message::ShardRequest> {
        let ends_reservation = matches!(self.body, NumberedRequest::Post(_) | NumberedRequest::Void(_));
        Some(message::ShardRequest::Key { request, key: self.key()?.hashed(), ends_reservation })
    }

    /// The numbered accounts that have to exist.
    pub(crate) fn accounts(&self) -> impl Iterator<Item = AccountId> + '_ {
        self.body.accounts()
    }

    /// The fingerprint of the transfers, if the client chose the id (T1).
    pub(crate) fn fingerprint(&self) -> Option<Fingerprint> {
        self.client_id().map(|_| Fingerprint::of(self.body.transfers()))
    }

    pub(crate) fn key(&self) -> Option<&IdempotencyKey> {
        if let ClientIdentity::Key(key) = &self.client_identity { Some(key) } else { None }
    }

    /// The key, whose state changes from attempt to attempt, and the body of the transaction.
    pub(crate) fn key_mut(&mut self) -> Option<(&mut IdempotencyKey, &NumberedRequest)> {
        if let ClientIdentity::Key(key) = &mut self.client_identity { Some((key, &self.body)) } else { None }
    }

    /// The transfer, if this transaction is *plain*: a single transfer with neither a client-chosen
    /// id nor an idempotency key.
    pub(crate) fn as_plain(&self) -> Option<Transfer> {
        match (&self.body, &self.client_identity) {
            (NumberedRequest::Transfer(transfer), ClientIdentity::Nothing) => Some(*transfer),
            _ => None,
        }
    }

    /// Returns the step that follows the `outcome` of an attempt (L15).
    pub(crate) fn sequel(&self, outcome: WriteOutcome) -> Sequel {
        let Some(key) = self.key().filter(|key| key.usage != KeyUsage::Plain) else {
            return Sequel::Answer(outcome);
        };
        let refusal = key.recorded.or(self.final_cause(outcome)).map(NumberedCause::refusal);
        match (key.usage, outcome, refusal) {
            // The lookup has found the key unused.
            (KeyUsage::Kept, WriteOutcome::KeysFull, Some(refusal)) => {
                Sequel::Answer(refusal.of_attempt(false))
            }
            _ => key.stage.sequel(outcome, refusal),
        }
    }

    /// Returns the cause of `outcome`, if it is a refusal that uses up the key.
    fn final_cause(&self, outcome: WriteOutcome) -> Option<NumberedCause> {
        match (outcome, self.body.intent()) {
            (_, Intent::Cancel) => None,
            (WriteOutcome::Aborted(Reason::InsufficientBalance), Intent::Pay | Intent::Hold(_)) => {
                Some(NumberedCause::Insufficient)
            }
            (WriteOutcome::Aborted(Reason::UnknownAccount), _) => Some(NumberedCause::UnknownAccount),
            (WriteOutcome::NotReserved, Intent::Post | Intent::Void) => Some(NumberedCause::NotReserved),
            _ => None,
        }
    }

    /// Enters the `stage` that follows `outcome`.
    pub(crate) fn set_stage(&mut self, stage: RefusalStage, outcome: WriteOutcome) {
        let cause = self.final_cause(outcome).filter(|_| stage == RefusalStage::Recording);
        if let Some((key, _)) = self.key_mut() {
            key.stage = stage;
            key.recorded = cause;
        }
    }

    /// Whether the transaction is sent as the record of its refusal.
    pub(crate) fn is_record(&self) -> bool {
        self.recording_shard().is_some()
    }

    /// The shard of the key, if the transaction is sent only there, to record its refusal.
    fn recording_shard(&self) -> Option<&Participants> {
        self.key().filter(|key| key.recorded.is_some()).map(IdempotencyKey::alone)
    }

    /// Appends the block that asks a participant to execute the transaction, or to vote on it.
    pub(super) fn put(&self, map: &AccountMap, id: TxnId, shard: ShardId, out: &mut Vec<u8>) {
        let shards = &self.participants()[..];
        let fingerprint = self.fingerprint();
        let key = self.key().filter(|key| key.home() == shard).map(IdempotencyKey::encoded);
        match (&self.body, fingerprint, shards) {
            (NumberedRequest::Transfer(one), Some(_), &[a, b]) => {
                command::with_client_id::put_prepare(out, TxnRange::one(id), [a, b], &[*one]);
            }
            (NumberedRequest::Transfer(one), Some(_), _) => {
                command::with_client_id::put_transfers(out, TxnRange::one(id), &[*one])
            }
            (NumberedRequest::Transfers(all) | NumberedRequest::Post(all), ..) => {
                let is_own = |account| map.home_of(account) == Some(shard);
                let own: Vec<_> = all.iter().copied().filter(|t| is_own(t.from) || is_own(t.to)).collect();
                command::put_transaction(out, id, shards, &own, fingerprint, key);
            }
            (single, ..) => command::put_transaction(out, id, shards, single.transfers(), fingerprint, key),
        }
    }
}

impl Transaction for NumberedTxn {
    fn participants(&self) -> &Participants {
        self.recording_shard().unwrap_or(&self.participants)
    }

    fn identity(&self) -> RetryIdentity {
        match &self.client_identity {
            ClientIdentity::Nothing => RetryIdentity::Anonymous,
            ClientIdentity::Id(id) => RetryIdentity::ClientId(*id),
            ClientIdentity::Key(key) => RetryIdentity::Key(key.home()),
        }
    }

    fn block_bytes(&self) -> usize {
        command::transaction_bytes(self.participants.len(), self.body.transfers().len())
    }
}

impl TxnReadiness for NumberedTxn {
    fn accepted(&mut self, links: &ShardLinks) {
        if let Some((key, _)) = self.key_mut() {
            key.accepted(links);
        }
    }

    fn await_ready(
        &mut self,
        now: Time,
        since: Time,
        links: &mut ShardLinks,
        timeouts: &ClusterTimeouts,
        limits: &Limits,
        out: &mut Output,
    ) -> Result<(), NotAdmitted> {
        // A shard below level 10 records no refusal, so the client hears it as it is.
        if let Some(key) = self.key()
            && let Some(cause) = key.recorded
            && !links.await_level(now, since, key.home(), timeouts, out)?
        {
            return Err(NotAdmitted::Answer(cause.refusal().of_attempt(false).into()));
        }
        keyed::await_clock(now, self, since, links, timeouts, limits, out)
    }

    fn next_request_at(&self, links: &ShardLinks) -> Option<Time> {
        let probe = self.recording_shard().and_then(|alone| links.next_level_probe(alone[0]));
        probe.or_else(|| keyed::next_clock_request(self.key()?, links))
    }

    fn enter(&mut self, stage: RefusalStage, outcome: WriteOutcome, _: &BucketMap) {
        self.set_stage(stage, outcome);
    }

    fn retried(&mut self, reason: Option<RetryReason>) {
        if let Some((key, _)) = self.key_mut() {
            key.refused(reason == Some(RetryReason::NoCapacityForKey));
        }
    }

    fn resume(&mut self) {
        self.restart_ttl(None);
    }

    /// The TTL of a reservation starts when it is sent. It must not wait at a gate, which opens at
    /// an unknown time.
    fn may_send_ahead(&self, now: Time, has_gate: bool, links: &ShardLinks, limits: &Limits) -> bool {
        let home = &links[self.participants[0].index()];
        !self.has_deadline() || !has_gate && keyed::exact_clock(now, home, limits).is_some()
    }

    fn on_sent_ahead(&mut self, now: Time, links: &ShardLinks, limits: &Limits) {
        if self.has_deadline() {
            let clock = keyed::exact_clock(now, &links[self.participants[0].index()], limits);
            self.restart_ttl(clock.map(|clock| clock.estimate(now)));
        }
    }
}
