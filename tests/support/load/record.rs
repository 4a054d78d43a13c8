//! The record of a client: its requests, their answers, and the moments of both.

use std::sync::Arc;

use shardpaxosbank::config::Topology;
use shardpaxosbank::ledger::{self, Kind, Stamp};
use shardpaxosbank::types::{AccountId, Reason, ShardId, Transfer};

use super::named::readers::{Sight, Streamed};

#[derive(Clone, Default, Debug)]
pub struct Record {
    /// The requests, in the order in which they were first sent.
    pub entries: Vec<Entry>,
    /// Descriptions of answers that no correct bank gives.
    pub complaints: Vec<String>,
    /// The entries that a consumer of the stream has got, in order.
    pub stream: Option<Vec<Streamed>>,
    pub sights: Vec<Sight>,
}

/// One request, however often it had to be sent.
#[derive(Clone, Debug)]
pub struct Entry {
    pub request: Request,
    pub identity: Identity,
    /// The moment at which it was first sent, by a clock that all clients share.
    pub invoked: u64,
    /// The final answer and its moment.
    pub answer: Option<(u64, Answer)>,
    /// Whether an attempt ended without a definite answer.
    pub was_unknown: bool,
}

#[derive(Clone, PartialEq, Eq, Debug)]
pub enum Request {
    Read(AccountId),
    /// One transfer, or several in one transaction.
    Pay(Arc<[Transfer]>),
    /// A reservation that `expires` has the shortest TTL. Any other outlasts the test.
    Hold {
        transfer: Transfer,
        expires: bool,
    },
    Post(Transfer),
    Void(AccountId),
    Named(Arc<ledger::Request>),
}

/// The means by which the bank recognizes a repeated request.
#[derive(Clone, PartialEq, Eq, Debug)]
pub enum Identity {
    Anonymous,
    Id(String),
    Key(String),
    /// The reversal of the payment with this stamp, whose key follows from that payment.
    Reversal(Stamp, String),
}

#[derive(Clone, Copy, PartialEq, Eq, Debug)]
pub enum Answer {
    Done,
    Balance(u64),
    Refused(Reason),
    NotReserved,
    Stamped(Stamp),
    Cancelled,
}

/// The features of the bank that every run must use.
#[derive(Clone, Copy, PartialEq, Eq, PartialOrd, Ord, Debug)]
pub enum Feature {
    Read,
    Plain,
    Id,
    Key,
    SeveralWithId,
    SeveralWithKey,
    Post,
    Void,
    Expiry,
    Open,
    Deposit,
    Withdrawal,
    NamedWithin,
    NamedAcross,
    NamedSeveral,
    NamedPost,
    NamedVoid,
    NamedExpiry,
    Cancel,
    Reversal,
    Stream,
    Balances,
    PastBalances,
    Statement,
    Books,
}

impl Feature {
    pub const ALL: [Feature; 25] = {
        use Feature::*;
        [
            Read,
            Plain,
            Id,
            Key,
            SeveralWithId,
            SeveralWithKey,
            Post,
            Void,
            Expiry,
            Open,
            Deposit,
            Withdrawal,
            NamedWithin,
            NamedAcross,
            NamedSeveral,
            NamedPost,
            NamedVoid,
            NamedExpiry,
            Cancel,
            Reversal,
            Stream,
            Balances,
            PastBalances,
            Statement,
            Books,
        ]
    };

    /// The feature that a request of named accounts shows at work if it gets a stamp.
    fn of_named(request: &ledger::Request, topology: &Topology) -> Option<Feature> {
        let placement = topology.placement();
        Some(match (request.kind(), request.transfers()) {
            (Kind::Open(_), _) => Feature::Open,
            (Kind::Transfer, [one]) => match (one.from.home(&placement), one.to.home(&placement)) {
                (None, _) => Feature::Deposit,
                (_, None) => Feature::Withdrawal,
                (from, to) if from == to => Feature::NamedWithin,
                _ => Feature::NamedAcross,
            },
            (Kind::Transfer, _) => Feature::NamedSeveral,
            (Kind::Post, _) => Feature::NamedPost,
            (Kind::Void, _) => Feature::NamedVoid,
            (Kind::Cancel, _) => Feature::Cancel,
            _ => return None,
        })
    }
}

impl Identity {
    pub fn key(&self) -> Option<&str> {
        if let Identity::Key(key) | Identity::Reversal(_, key) = self { Some(key) } else { None }
    }
}

impl Request {
    pub fn named(&self) -> Option<&Arc<ledger::Request>> {
        if let Request::Named(request) = self { Some(request) } else { None }
    }

    /// The shard of a payment whose accounts are all in one.
    pub fn only_shard(&self, topology: &Topology) -> Option<ShardId> {
        let Request::Pay(transfers) = self else { return None };
        let mut shards =
            transfers.iter().flat_map(|t| [t.from, t.to]).map(|a| topology.unmoved().first_home_of(a));
        let first = shards.next()?;
        first.filter(|_| shards.all(|shard| shard == first))
    }
}

impl Entry {
    pub fn new(request: Request, identity: Identity, invoked: u64) -> Entry {
        Entry { request, identity, invoked, answer: None, was_unknown: false }
    }

    /// The feature that the answer shows at work.
    pub fn feature(&self, topology: &Topology) -> Option<Feature> {
        Some(match (&self.request, self.answer?.1) {
            (Request::Read(_), Answer::Balance(_)) => Feature::Read,
            (Request::Pay(transfers), Answer::Done) => match (&self.identity, transfers.len()) {
                (Identity::Anonymous, _) => Feature::Plain,
                (Identity::Id(_), 1) => Feature::Id,
                (Identity::Id(_), _) => Feature::SeveralWithId,
                (Identity::Key(_), 1) => Feature::Key,
                (Identity::Key(_), _) => Feature::SeveralWithKey,
                (Identity::Reversal(..), _) => return None,
            },
            (Request::Post(_), Answer::Done) => Feature::Post,
            (Request::Void(_), Answer::Done) => Feature::Void,
            (Request::Hold { expires: true, .. }, Answer::Refused(Reason::IdReused)) => Feature::Expiry,
            (_, Answer::Stamped(_)) if matches!(self.identity, Identity::Reversal(..)) => Feature::Reversal,
            (Request::Named(request), Answer::Stamped(_)) => Feature::of_named(request, topology)?,
            (Request::Named(_), Answer::NotReserved) => Feature::NamedExpiry,
            _ => return None,
        })
    }
}
