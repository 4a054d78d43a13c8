//! A transaction as a coordinator carries it out: its effect on the accounts, and its identity.
//!
//! Every kind of [`Op`](super::Op) that changes an account or a key becomes a [`Txn`] at
//! the coordinator's entry, and a `Txn` exists only if it is valid and its participants are known.

use std::ops::Deref;
use std::sync::Arc;

use smallvec::SmallVec;
use smol_str::SmolStr;

use crate::bank::Fingerprint;
use crate::bank::command::ShardTime;
use crate::bank::command::{self, Range};
use crate::bank::command::{Deadline, Intent, Ttl};
use crate::bank::numbered::transaction;
use crate::bank::numbered::transaction::validate;
use crate::base::config::rules::Feature;
use crate::base::config::{BucketMap, Topology};
use crate::base::types::{AccountId, KeyText, Reason, ShardId, Transfer, Transfers, TxnId};
use crate::ledger::Request;
use crate::two_phase::io::Outcome;
use crate::two_phase::links::link::ShardLink;
use crate::two_phase::message;
use crate::two_phase::named::{self, LedgerBody};
use crate::two_phase::numbered::keyed::Key;

/// The shards that take part in a transaction, in ascending order.
#[derive(Clone, PartialEq, Eq, PartialOrd, Ord, Hash, Debug)]
pub(crate) enum Participants {
    /// Two shards, or the same one twice. This form needs no allocation.
    Pair([ShardId; 2]),
    More(Arc<[ShardId]>),
}

impl Participants {
    pub(crate) fn pair((from, to): (ShardId, ShardId)) -> Participants {
        Participants::Pair([from.min(to), from.max(to)])
    }

    pub(crate) fn of(shards: &[ShardId]) -> Participants {
        match *shards {
            [shard] => Participants::Pair([shard; 2]),
            [first, second] => Participants::Pair([first, second]),
            _ => Participants::More(shards.into()),
        }
    }

    /// The shards come in any order, and any number of times.
    #[inline]
    pub(crate) fn among(shards: impl Iterator<Item = ShardId>) -> Participants {
        let mut all = SmallVec::<[ShardId; 4]>::new();
        shards.for_each(|shard| all.push(shard));
        if let [one, other] = all[..] {
            return Participants::pair((one, other));
        }
        all.sort_unstable();
        all.dedup();
        Participants::of(&all)
    }
}

impl Deref for Participants {
    type Target = [ShardId];

    fn deref(&self) -> &[ShardId] {
        match self {
            Participants::Pair(pair) if pair[0] == pair[1] => &pair[..1],
            Participants::Pair(pair) => pair,
            Participants::More(shards) => shards,
        }
    }
}

/// The effect of a transaction on the accounts.
#[derive(Clone, PartialEq, Eq, Hash, Debug)]
pub(crate) enum Body {
    Transfer(Transfer),
    /// Two or more transfers that take effect together or not at all.
    Transfers(Transfers),
    /// Reserves the money of a transfer for a limited time.
    Hold {
        transfer: Transfer,
        ttl: Ttl,
    },
    /// Makes one or more transfers, the first one with reserved money, and releases the rest.
    Post(Transfers),
    /// Releases reserved money. The log has a whole transfer, of which only the payer matters.
    Void(Transfer),
    /// Rules a key out, in the same form.
    Cancel(Transfer),
    /// Any transaction of named accounts.
    Ledger(LedgerBody),
}

impl Body {
    fn new(transfers: Transfers, intent: Intent) -> Body {
        match (intent, &transfers[..]) {
            (Intent::Pay, &[transfer]) => Body::Transfer(transfer),
            (Intent::Pay, all) if (2..=Transfer::MAX_PER_TRANSACTION).contains(&all.len()) => {
                Body::Transfers(transfers)
            }
            (Intent::Hold(ttl), &[transfer]) => Body::Hold { transfer, ttl },
            (Intent::Post, all) if (1..=Transfer::MAX_PER_TRANSACTION).contains(&all.len()) => {
                Body::Post(transfers)
            }
            (Intent::Cancel, &[transfer]) => Body::Cancel(Transfer { to: transfer.from, ..transfer }),
            (Intent::Void, &[transfer]) => Body::Void(Transfer { to: transfer.from, ..transfer }),
            (_, all) => panic!("callers limit the number of transfers, but {intent:?} has {}", all.len()),
        }
    }

    fn transfers(&self) -> &[Transfer] {
        match self {
            Body::Transfer(one) | Body::Hold { transfer: one, .. } | Body::Void(one) | Body::Cancel(one) => {
                std::slice::from_ref(one)
            }
            Body::Transfers(all) | Body::Post(all) => all,
            Body::Ledger(_) => &[],
        }
    }

    /// The form in the log, for a transaction that begins at this time of the payer's shard.
    pub(crate) fn intent(&self, now: ShardTime) -> Intent<Deadline> {
        match self {
            Body::Transfer(_) | Body::Transfers(_) | Body::Ledger(_) => Intent::Pay,
            Body::Hold { ttl, .. } => Intent::Hold(Deadline(now + ttl.0)),
            Body::Post(_) => Intent::Post,
            Body::Void(_) => Intent::Void,
            Body::Cancel(_) => Intent::Cancel,
        }
    }

    /// Checks the body without looking at any state, and returns the shards that take part.
    fn route(&self, topology: &Topology) -> Result<Participants, Reason> {
        let alone = |shard| Participants::of(&[shard]);
        match self {
            Body::Transfer(one) => validate(topology, one).map(Participants::pair),
            Body::Ledger(_) => unreachable!("`Txn::ledger` routes by names"),
            Body::Transfers(all) | Body::Post(all) => {
                Ok(Participants::of(&transaction::participants(topology, all)?))
            }
            Body::Hold { transfer, .. } => validate(topology, transfer).map(|(payer, _)| alone(payer)),
            Body::Void(transfer) | Body::Cancel(transfer) => {
                topology.placement().home_of(transfer.from).map(alone).ok_or(Reason::UnknownAccount)
            }
        }
    }
}

/// The means by which the bank recognises a transaction that a client submits again.
#[derive(Clone, PartialEq, Eq, Hash, Debug)]
enum Identity {
    /// Every submission is a new transaction.
    Anonymous,
    /// The client chose the id (`client_sessions.rs`).
    ClientId(TxnId),
    /// The client chose a key, and each attempt gets an id of its own (`keyed.rs`).
    Key(Box<Key>),
    /// The client chose the key of a named account, which this shard remembers for ever.
    LastingKey(ShardId),
}

/// A valid transaction.
#[derive(Clone, PartialEq, Eq, Hash, Debug)]
pub(crate) struct Txn {
    body: Body,
    identity: Identity,
    participants: Participants,
}

impl Txn {
    /// A single transfer, under the id that its client chose, if there is one.
    pub(crate) fn transfer(
        topology: &Topology,
        id: Option<TxnId>,
        transfer: Transfer,
    ) -> Result<Txn, Reason> {
        Txn::without_key(topology, id, Body::Transfer(transfer))
    }

    /// A transfer without id or key that is known to be valid.
    pub(crate) fn plain(transfer: Transfer, participants: Participants) -> Txn {
        Txn { body: Body::Transfer(transfer), identity: Identity::Anonymous, participants }
    }

    /// One or more transfers that take effect together, under their client's id, if there is one.
    pub(crate) fn transfers(topology: &Topology, id: Option<TxnId>, all: Transfers) -> Result<Txn, Reason> {
        Txn::without_key(topology, id, Body::new(all, Intent::Pay))
    }

    fn without_key(topology: &Topology, id: Option<TxnId>, body: Body) -> Result<Txn, Reason> {
        let participants = body.route(topology)?;
        Ok(Txn { body, identity: id.map_or(Identity::Anonymous, Identity::ClientId), participants })
    }

    /// A transaction with a key. Only these may concern a reservation. The key belongs to `owner`,
    /// who pays in one of the transfers, or else to the lowest payer.
    pub(crate) fn keyed(
        topology: &Topology,
        owner: Option<AccountId>,
        key: KeyText,
        transfers: Transfers,
        intent: Intent,
    ) -> Result<Txn, Reason> {
        let body = Body::new(transfers, intent);
        let participants = body.route(topology)?;
        let key = Key::new(topology, owner, key, body.transfers());
        Ok(Txn { body, identity: Identity::Key(Box::new(key)), participants })
    }

    /// A transaction of named accounts.
    #[inline(always)]
    pub(crate) fn ledger(map: &BucketMap, request: Arc<Request>, user: SmolStr) -> Txn {
        let (body, participants) = LedgerBody::new(map, request, user);
        let identity = match participants[..] {
            _ if body.request.key.is_none() => Identity::Anonymous,
            [only] => Identity::LastingKey(only),
            _ => Identity::LastingKey(named::owner_home(map, &body.request)),
        };
        Txn { body: Body::Ledger(body), identity, participants }
    }

    /// Routes a transaction of named accounts again if its map is outdated (G6). Its size and its
    /// need for a dry run depend on the participants, so it is built anew.
    #[inline]
    pub(super) fn reroute(&mut self, map: &BucketMap) {
        let Some(body) = self.ledger_body().filter(|body| !body.is_routed_by(map)) else { return };
        let uses_reserve = body.uses_reserve;
        *self = Txn::ledger(map, body.request.clone(), body.user.clone());
        if uses_reserve {
            self.claim_reserve();
        }
    }

    /// The body, if the transaction is one of named accounts.
    pub(crate) fn ledger_body(&self) -> Option<&LedgerBody> {
        if let Body::Ledger(body) = &self.body { Some(body) } else { None }
    }

    pub(crate) fn request(&self) -> Option<&Request> {
        self.ledger_body().map(|body| &*body.request)
    }

    pub(crate) fn prefers_newer_rules(&self) -> bool {
        self.ledger_body().is_some_and(|body| body.prefers_newer_rules)
    }

    /// Whether it is a request of named accounts whose key is not known to be used.
    pub(crate) fn may_be_new_request(&self) -> bool {
        self.ledger_body().is_some_and(|body| !body.has_used_key)
    }

    /// Notes that the key of a named account is used, so that the request cannot take effect. A
    /// repetition ignores its reference, and needs no newer rules without it.
    pub(super) fn note_used_key(&mut self) {
        if let Body::Ledger(body) = &mut self.body {
            let labels = &mut Arc::make_mut(&mut body.request).labels;
            labels.set_reference("");
            body.has_labels = !labels.is_empty();
            body.has_used_key = true;
        }
    }

    pub(crate) fn pass_dry_run(&mut self) {
        if let Body::Ledger(body) = &mut self.body {
            body.needs_dry_run = false;
        }
    }

    /// Lets a restriction use the reserve of a full log. Returns `false` for other transactions,
    /// and if it has tried that before.
    pub(crate) fn claim_reserve(&mut self) -> bool {
        let Body::Ledger(body) = &mut self.body else { return false };
        body.is_restriction && !std::mem::replace(&mut body.uses_reserve, true)
    }

    pub(crate) fn uses_reserve(&self) -> bool {
        self.ledger_body().is_some_and(|body| body.uses_reserve)
    }

    /// Asks whether the key of a numbered account is used.
    pub(crate) fn key_question(&self, request: u64) -> Option<message::Request> {
        let ends_reservation = matches!(self.body, Body::Post(_) | Body::Void(_));
        Some(message::Request::Key { request, key: self.key()?.hashed(), ends_reservation })
    }

    /// The shard that remembers the key, if there is one of either kind.
    pub(crate) fn key_home(&self) -> Option<ShardId> {
        match &self.identity {
            Identity::Key(key) => Some(key.home()),
            Identity::LastingKey(home) => Some(*home),
            Identity::Anonymous | Identity::ClientId(_) => None,
        }
    }

    pub(crate) fn participants(&self) -> &Participants {
        &self.participants
    }

    /// The numbered accounts that have to exist.
    pub(crate) fn accounts(&self) -> impl Iterator<Item = AccountId> + '_ {
        self.body.transfers().iter().flat_map(|transfer| [transfer.from, transfer.to])
    }

    /// The id, if the client chose it.
    pub(crate) fn client_id(&self) -> Option<TxnId> {
        if let Identity::ClientId(id) = self.identity { Some(id) } else { None }
    }

    /// The fingerprint of the transfers for which the id stands, if the client chose it (T1).
    pub(crate) fn fingerprint(&self) -> Option<Fingerprint> {
        self.client_id().map(|_| Fingerprint::of(self.body.transfers()))
    }

    pub(crate) fn key(&self) -> Option<&Key> {
        if let Identity::Key(key) = &self.identity { Some(key) } else { None }
    }

    /// The key, whose state changes from attempt to attempt, and the body for which it stands.
    pub(crate) fn key_mut(&mut self) -> Option<(&mut Key, &Body)> {
        if let Identity::Key(key) = &mut self.identity { Some((key, &self.body)) } else { None }
    }

    /// The transfer, if this is a *plain* one: a single transfer without an id or a key.
    pub(crate) fn as_plain(&self) -> Option<Transfer> {
        match (&self.body, &self.identity) {
            (Body::Transfer(transfer), Identity::Anonymous) => Some(*transfer),
            _ => None,
        }
    }

    /// The feature that all participants need, unless every shard can take the transaction.
    pub(crate) fn feature(&self) -> Option<Feature> {
        Some(match (&self.body, &self.identity) {
            (Body::Ledger(body), _) if body.is_replayed => Feature::Replays,
            (Body::Ledger(body), _) if body.has_labels => Feature::Labels,
            (Body::Ledger(_), _) => Feature::NamedAccounts,
            (body, Identity::Key(_)) => body.intent(0).feature(body.transfers().len()),
            (Body::Transfer(_), _) => return None,
            _ => Feature::Transactions,
        })
    }

    /// The answer if this coordinator gives up before any shard has proposed its copy (T8). An
    /// abort is definite only if no other copy can exist. A client with an id or a key may have
    /// submitted the transaction before, here or elsewhere.
    pub(crate) fn unsent(&self, why: Reason) -> Outcome {
        match self.identity {
            Identity::Anonymous => Outcome::Aborted(why),
            Identity::ClientId(_) | Identity::Key(_) | Identity::LastingKey(_) => Outcome::Unknown,
        }
    }

    /// An upper bound for the size of its block.
    pub(super) fn block_bytes(&self) -> usize {
        match &self.body {
            Body::Ledger(body) => body.block_bytes,
            _ => command::transaction_bytes(self.participants.len(), self.body.transfers().len()),
        }
    }

    /// Appends the block that asks a participant to execute the transaction, or to vote on it.
    fn put(&self, topology: &Topology, id: TxnId, shard: ShardId, out: &mut Vec<u8>) {
        let shards = &self.participants[..];
        let fingerprint = self.fingerprint();
        let key = self.key().filter(|key| key.home() == shard).map(Key::encoded);
        match (&self.body, fingerprint, shards) {
            (Body::Transfer(one), Some(_), &[a, b]) => {
                command::with_client_id::put_prepare(out, Range::one(id), [a, b], &[*one]);
            }
            (Body::Transfer(one), Some(_), _) => {
                command::with_client_id::put_transfers(out, Range::one(id), &[*one])
            }
            (Body::Transfers(all) | Body::Post(all), ..) => {
                let is_own = |account| topology.placement().home_of(account) == Some(shard);
                let own: Vec<_> = all.iter().copied().filter(|t| is_own(t.from) || is_own(t.to)).collect();
                command::put_transaction(out, id, shards, &own, fingerprint, key);
            }
            (single, ..) => command::put_transaction(out, id, shards, single.transfers(), fingerprint, key),
        }
    }
}

/// The transactions of a group, in the order of their sequence numbers.
#[derive(Clone, PartialEq, Eq, Hash, Debug)]
pub(crate) enum Contents {
    /// Plain transfers, which share one block.
    Plain(Vec<Transfer>),
    /// Other transactions. Either all are of named accounts and share one block, or each has its
    /// own.
    Txns(Vec<Txn>),
}

impl Contents {
    /// How many of the first transactions fit into a request of this size. The first one always
    /// does.
    pub(crate) fn fitting(txns: &[Txn], frame_bytes: usize) -> usize {
        let mut bytes = 0;
        let overflows = |txn: &Txn| {
            bytes += txn.block_bytes();
            bytes > frame_bytes
        };
        txns.iter().position(overflows).map_or(txns.len(), |count| count.max(1))
    }

    /// Transaction `i` of a group with these participants.
    pub(crate) fn txn(&self, i: usize, participants: &[ShardId]) -> Txn {
        match self {
            Contents::Plain(transfers) => Txn::plain(transfers[i], Participants::of(participants)),
            Contents::Txns(txns) => txns[i].clone(),
        }
    }

    pub(crate) fn key(&self, i: usize) -> Option<&Key> {
        if let Contents::Txns(txns) = self { txns[i].key() } else { None }
    }

    pub(crate) fn key_home(&self, i: usize) -> Option<ShardId> {
        if let Contents::Txns(txns) = self { txns[i].key_home() } else { None }
    }

    pub(crate) fn ledger(&self, i: usize) -> Option<&LedgerBody> {
        if let Contents::Txns(txns) = self { txns[i].ledger_body() } else { None }
    }

    pub(crate) fn request(&self, i: usize) -> Option<&Request> {
        self.ledger(i).map(|body| &*body.request)
    }

    /// An upper bound for the size of all blocks that [`Contents::put`] appends.
    pub(crate) fn bytes(&self) -> usize {
        match self {
            Contents::Plain(transfers) => command::transfers_bytes(transfers.len()),
            Contents::Txns(txns) => txns.iter().map(Txn::block_bytes).sum(),
        }
    }

    /// Appends the blocks that ask the shard of `link` to execute the transactions, or to vote on
    /// them. Returns the number of blocks.
    pub(crate) fn put(
        &self,
        topology: &Topology,
        range: Range,
        participants: &[ShardId],
        link: &ShardLink,
        is_recoverable: bool,
        out: &mut Vec<u8>,
    ) -> usize {
        let shard = link.shard;
        match (self, participants) {
            (Contents::Plain(transfers), _) if link.level.has(Feature::NarrowBlocks) => {
                command::put_narrow(out, range, participants, transfers)
            }
            (Contents::Plain(transfers), &[a, b]) => command::put_prepare(out, range, [a, b], transfers),
            (Contents::Plain(transfers), _) => command::put_transfers(out, range, transfers),
            (Contents::Txns(txns), _) if txns[0].request().is_none() => {
                range.seqs().zip(txns).for_each(|(seq, txn)| txn.put(topology, range.id(seq), shard, out));
                return txns.len();
            }
            (Contents::Txns(txns), _) => command::put_ledger(out, range, participants, |out| {
                let only = (participants.len() > 1 && !is_recoverable).then_some(shard);
                txns.iter().filter_map(Txn::ledger_body).for_each(|body| body.put(topology, only, out));
            }),
        }
        1
    }
}
