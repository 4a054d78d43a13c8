//! The sequential model of named accounts: one bank that does one thing at a time, and calls none
//! of the product's rules. It checks the simulator's runs and the loads on real servers, and
//! predicts the answers in pipelines.
//!
//! The model has no locks. Its only rule for transactions in doubt is that a YES stays valid: a
//! transaction is checked against the limit and the freeze that applied at its vote. Without the
//! events of the shards, the model assumes that each vote was cast at the transaction's stamp, and
//! checks no deadline.

use std::collections::{BTreeMap, BTreeSet};

use super::{AccountPart, AppliedTransaction, Broken, recorded_refusal};
use crate::base::config::{BucketMap, Topology};
use crate::base::types::ShardId;
use crate::base::vec_map::VecMap;
use crate::ledger::{
    Account, AccountInfo, Amount, Direction, Field, Kind, Labels, Limit, Metadata, NamedTransfer, Request,
    Stamp, State,
};

const NANOS_PER_SECOND: u64 = 1_000_000_000;

/// The restrictions on an account.
#[derive(Clone, Copy, Debug)]
pub(super) struct AccountTerms {
    pub limit: Limit,
    stops_credits: bool,
    stops_debits: bool,
    is_closed: bool,
}

impl AccountTerms {
    fn open(limit: Limit) -> AccountTerms {
        AccountTerms { limit, stops_credits: false, stops_debits: false, is_closed: false }
    }

    pub(super) fn state(self) -> State {
        match (self.is_closed, self.stops_credits, self.stops_debits) {
            (true, ..) => State::Closed,
            (_, true, true) => State::Frozen,
            (_, true, false) => State::FrozenIn,
            (_, false, true) => State::FrozenOut,
            (_, false, false) => State::Open,
        }
    }
}

/// The effect of a transaction on one account.
#[derive(Clone, Copy, Default, Debug)]
pub(super) struct AccountChange {
    pub balance: i128,
    pub reserved: i128,
    pub terms: Option<AccountTerms>,
}

pub(super) type AccountChanges = BTreeMap<AccountPart, AccountChange>;

/// The metadata of an account.
#[derive(Clone, Default)]
pub(super) struct ModelMetadata(BTreeMap<String, String>);

impl ModelMetadata {
    pub(super) fn of(metadata: &Metadata) -> ModelMetadata {
        ModelMetadata(metadata.iter().map(|(name, value)| (name.into(), value.into())).collect())
    }

    pub(super) fn fits(&self) -> bool {
        let bytes: usize = self.0.iter().map(|(name, value)| name.len() + value.len()).sum();
        self.0.len() <= Metadata::MAX_PAIRS && bytes <= Metadata::MAX_BYTES
    }

    /// Applies a request of the account. Only an opening and an edit change anything.
    pub(super) fn apply(&mut self, request: &Request) {
        if !matches!(request.kind, Kind::Open(_) | Kind::Metadata) {
            return;
        }
        for (name, value) in Metadata::from(request.labels.metadata()).changes() {
            match value {
                Some(value) => self.0.insert(name.into(), value.into()),
                None => self.0.remove(name),
            };
        }
    }

    pub(super) fn labels(&self) -> Labels {
        let metadata = self.0.iter().fold(Metadata::default(), |all, (name, value)| all.with(name, value));
        Labels::of_metadata(metadata.pairs())
    }
}

/// An account other than `world`.
#[derive(Clone)]
struct Holder {
    balance: i128,
    reserved: i128,
    /// All terms since the opening, each with the stamp from which it holds.
    terms: Vec<(Stamp, AccountTerms)>,
    /// The stamp of the last forced or replayed debit, which may exceed the limit.
    last_forced: Stamp,
    metadata: ModelMetadata,
}

impl Holder {
    /// Returns the terms that applied at the stamp `vote`, and all later ones.
    fn terms_since(&self, vote: Stamp) -> impl Iterator<Item = AccountTerms> + '_ {
        let found = self.terms.iter().rposition(|(since, _)| *since < vote).unwrap_or(0);
        self.terms[found..].iter().map(|(_, terms)| *terms)
    }

    fn present_terms(&self) -> AccountTerms {
        self.terms[self.terms.len() - 1].1
    }

    /// Returns the lowest available balance that a debit with the vote `vote` may leave. Debits
    /// that were allowed after the vote may have earlier stamps, so their limits apply, too.
    fn floor(&self, vote: Stamp) -> i128 {
        let limit = self.terms_since(vote).map(|terms| terms.limit).max().and_then(Limit::amount);
        match limit {
            Some(Amount(limit)) if self.last_forced < vote => -i128::from(limit),
            _ => i64::MIN.into(),
        }
    }
}

#[derive(Clone)]
struct OpenReservation {
    transfer: NamedTransfer,
    until: Option<u64>,
}

/// The answer of the model to a request.
#[derive(Clone, Copy, PartialEq, Eq, Debug)]
pub enum ModelAnswer {
    New,
    Repeated,
    Declined,
}

/// Returns the first field that keeps `request` from being a retry of `original` after all (L16).
pub(super) fn differing_field(request: &Request, original: &Request) -> Option<Field> {
    let [own_key, first_key] = [request, original].map(|one| one.labels.request_key());
    let only_finds_work_done = match request.kind {
        Kind::Cancel => own_key.is_empty() || own_key != first_key,
        Kind::Void => original.kind != Kind::Void || own_key != first_key,
        _ => false,
    };
    if only_finds_work_done || request.is_replayed {
        return None;
    }

    let [metadata, first_metadata] = [request, original].map(|one| Metadata::from(one.labels.metadata()));
    let changes = |text: &str, first: &str| !text.is_empty() && text != first;
    let fields = [
        (Field::Ttl, request.kind != original.kind && !original.is_replayed),
        (Field::Date, request.date.is_some() && request.date != original.date),
        (Field::Memo, changes(&request.memo, &original.memo)),
        (Field::Metadata, metadata != Metadata::default() && metadata != first_metadata),
        (Field::Reference, changes(request.labels.reference(), original.labels.reference())),
    ];
    fields.into_iter().find_map(|(field, differs)| differs.then_some(field))
}

/// Whether `request` repeats `earlier`, whatever their texts and times are (L5). A payment with a
/// request key repeats only the payment with that key, or a reversal without any (L10).
pub(super) fn is_retry_of(request: &Request, earlier: &Request) -> bool {
    let bare = |request: &Request| {
        let kind =
            if let Kind::Hold { .. } = request.kind { Kind::Hold { seconds: 0 } } else { request.kind };
        Request {
            kind,
            memo: "".into(),
            date: None,
            is_replayed: false,
            handling: Default::default(),
            labels: if kind == Kind::Metadata {
                Labels::of_metadata(request.labels.metadata())
            } else {
                Labels::default()
            },
            ..request.clone()
        }
    };
    let is_retryable = request.key.is_some() || matches!(request.kind, Kind::Open(_));
    let is_claimed = match (request.kind, request.labels.request_key(), earlier.labels.request_key()) {
        (_, "", _) | (Kind::Transfer, _, "") => true,
        (Kind::Transfer | Kind::Post, own, first) => own == first,
        _ => true,
    };
    is_retryable && is_claimed && request.account == earlier.account && bare(request) == bare(earlier)
}

#[derive(Clone)]
pub struct NamedAccountsModel {
    map: BucketMap,
    holders: BTreeMap<Account, Holder>,
    /// The balance of `world` in each currency.
    worlds: BTreeMap<Account, i128>,
    /// The used idempotency keys, each with its account. The value is the key's reservation while
    /// that is open.
    keys: BTreeMap<(Account, String), Option<OpenReservation>>,
    /// The keys whose reservations have ended without a payment.
    released: BTreeSet<(Account, String)>,
    /// The cancelled keys, and the request keys under which something has taken effect.
    cancelled: BTreeSet<(Account, String)>,
    request_keys: BTreeSet<(Account, String)>,
    /// The requests that have taken effect through [`NamedAccountsModel::execute`].
    executed: Vec<Request>,
}

/// A bank without accounts, for callers that know nothing of shards.
impl Default for NamedAccountsModel {
    fn default() -> NamedAccountsModel {
        let topology = Topology { clusters: 1, servers_per_cluster: 1, accounts: 1, initial_balance: 0 };
        NamedAccountsModel::with_shards(topology.placement().founding_map())
    }
}

impl NamedAccountsModel {
    pub(super) fn with_shards(map: BucketMap) -> NamedAccountsModel {
        NamedAccountsModel {
            map,
            holders: BTreeMap::new(),
            worlds: BTreeMap::new(),
            keys: BTreeMap::new(),
            released: BTreeSet::new(),
            cancelled: BTreeSet::new(),
            request_keys: BTreeSet::new(),
            executed: Vec::new(),
        }
    }

    /// Applies a request that has taken effect with `stamp`, which follows all earlier stamps.
    ///
    /// # Errors
    ///
    /// Returns the rule that forbids the request. The request may have changed the model in part.
    pub fn book(&mut self, stamp: Stamp, request: &Request) -> Result<(), Broken> {
        self.apply(&AppliedTransaction { stamp, request, is_expiry: false, events: VecMap::new() }).map(drop)
    }

    /// Answers a request, and applies it if the rules allow that.
    pub fn execute(&mut self, request: &Request) -> ModelAnswer {
        if self.has_cancelled_request_key(request) && !request.kind.pays() {
            return ModelAnswer::Declined;
        }
        if self.executed.iter().any(|earlier| is_retry_of(request, earlier)) {
            return ModelAnswer::Repeated;
        }
        let mut next = self.clone();
        if next.book(Stamp::new(1 + self.executed.len() as u64, ShardId(0)), request).is_err() {
            return ModelAnswer::Declined;
        }
        *self = next;
        self.executed.push(request.clone());
        ModelAnswer::New
    }

    /// The state of an account, or `None` if it was never opened.
    pub fn account(&self, account: &Account) -> Option<AccountInfo> {
        if account.is_world() {
            let balance = self.worlds.get(account).copied().unwrap_or_default();
            return Some(AccountInfo { balance, ..AccountInfo::world() });
        }
        let holder @ &Holder { balance, reserved, .. } = self.holders.get(account)?;
        let terms = holder.present_terms();
        Some(AccountInfo {
            balance,
            reserved,
            limit: terms.limit,
            state: terms.state(),
            opened: holder.terms[0].0,
            labels: holder.metadata.labels(),
        })
    }

    /// The accounts that were opened, in the order of their names.
    pub fn accounts(&self) -> impl Iterator<Item = &Account> {
        self.holders.keys()
    }

    /// The number of open reservations of an account.
    pub fn reservations(&self, account: &Account) -> usize {
        self.keys.iter().filter(|((owner, _), reservation)| owner == account && reservation.is_some()).count()
    }

    /// Applies the transaction with the next stamp, and returns its effect on each account.
    pub(super) fn apply(&mut self, transaction: &AppliedTransaction<'_>) -> Result<AccountChanges, Broken> {
        let AppliedTransaction { stamp, request, .. } = *transaction;
        let owner = self.part(&request.account, &request.account);
        let mut changes = AccountChanges::new();
        self.check_exclusive(transaction)?;
        self.use_request_key(stamp, request)?;
        if let Kind::Open(limit) = request.kind {
            let mut metadata = ModelMetadata::default();
            metadata.apply(request);
            let new = Holder {
                balance: 0,
                reserved: 0,
                terms: vec![(stamp, AccountTerms::open(limit))],
                last_forced: Stamp::ZERO,
                metadata,
            };
            ensure!(
                self.holders.insert(request.account.clone(), new).is_none(),
                "B3",
                "{request} came twice"
            );
            return Ok([(
                owner,
                AccountChange { terms: Some(AccountTerms::open(limit)), ..AccountChange::default() },
            )]
            .into());
        }
        if recorded_refusal(request).is_some() && !self.holders.contains_key(&request.account) {
            self.use_key(transaction, &owner)?;
            return Ok(changes);
        }
        self.holder(transaction, &owner)?;
        if let Some(NamedTransfer { from, to, amount }) = self.use_key(transaction, &owner)? {
            changes.entry(self.part(&from, &to)).or_default().reserved -= i128::from(amount.0);
        }
        // The account that owns the key has a line, even if `world` pays.
        changes.entry(owner.clone()).or_default();
        match request.kind {
            Kind::Void => {}
            Kind::Hold { .. } if transaction.is_expiry => {}
            Kind::Hold { .. } => {
                let NamedTransfer { from, to, amount } = &request.transfers[0];
                let payer = self.admit(transaction, from, to, Direction::Out)?;
                changes.entry(payer).or_default().reserved += i128::from(amount.0);
            }
            Kind::Transfer | Kind::Post => {
                for NamedTransfer { from, to, amount } in &request.transfers {
                    let payer = self.admit(transaction, from, to, Direction::Out)?;
                    let payee = self.admit(transaction, to, from, Direction::In)?;
                    changes.entry(payer).or_default().balance -= i128::from(amount.0);
                    changes.entry(payee).or_default().balance += i128::from(amount.0);
                }
            }
            _ => changes.entry(owner).or_default().terms = self.new_terms(transaction)?,
        }
        for (part, change) in &changes {
            self.change(transaction, part, *change)?;
        }
        Ok(changes)
    }

    /// Returns `account` with its shard. For `world`, that is the shard of `other`, the other
    /// account of the transfer.
    fn part(&self, account: &Account, other: &Account) -> AccountPart {
        let home = account.home_in(&self.map).or(other.home_in(&self.map));
        (home.expect("a valid request names an account other than world"), account.clone())
    }

    /// Returns an account, and checks that it was opened before its shard voted on the transaction.
    fn holder(
        &self,
        transaction: &AppliedTransaction<'_>,
        (shard, account): &AccountPart,
    ) -> Result<&Holder, Broken> {
        let vote = transaction.vote(&self.map, *shard);
        let was_opened = self.holders.get(account).is_some_and(|holder| holder.terms[0].0 < vote);
        ensure!(
            was_opened,
            "L3",
            "{} has its vote at {vote}, before {account} is opened",
            transaction.request
        );
        Ok(&self.holders[account])
    }

    fn has_cancelled_request_key(&self, request: &Request) -> bool {
        self.cancelled.contains(&(request.account.clone(), request.labels.request_key().into()))
    }

    /// Checks that no earlier transaction had the keys that this one takes, as either of its keys
    /// (L16).
    fn check_exclusive(&self, transaction: &AppliedTransaction<'_>) -> Result<(), Broken> {
        let AppliedTransaction { stamp, request, is_expiry, .. } = *transaction;
        if is_expiry || request.is_replayed || !transaction.has_one_outcome(&self.map) {
            return Ok(());
        }

        let first = request.key.as_deref().filter(|_| !matches!(request.kind, Kind::Post | Kind::Void));
        let second = request.own_key().filter(|key| Some(*key) != request.key.as_deref());
        let owned = |key: &str| (request.account.clone(), key.to_string());
        let is_shared = first.into_iter().chain(second).any(|key| self.request_keys.contains(&owned(key)))
            || second.is_some_and(|key| self.keys.contains_key(&owned(key)));
        ensure!(!is_shared, "L16", "{request} at {stamp} has the key of another request");
        Ok(())
    }

    /// Checks that nothing takes effect under a cancelled key, before or after the cancellation.
    fn use_request_key(&mut self, stamp: Stamp, request: &Request) -> Result<(), Broken> {
        ensure!(!self.has_cancelled_request_key(request), "L10", "{request} at {stamp} has a cancelled key");
        if let (Kind::Cancel, Some(key)) = (request.kind, &request.key) {
            let key = (request.account.clone(), key.to_string());
            ensure!(!self.request_keys.contains(&key), "L10", "{request} at {stamp} comes too late");
            self.cancelled.insert(key);
        }
        self.request_keys.insert((request.account.clone(), request.labels.request_key().into()));
        Ok(())
    }

    /// Marks the transaction's key as used. Returns the transfer of the reservation that the
    /// transaction ends, if it ends one.
    fn use_key(
        &mut self,
        transaction: &AppliedTransaction<'_>,
        owner: &AccountPart,
    ) -> Result<Option<NamedTransfer>, Broken> {
        let AppliedTransaction { stamp, request, is_expiry, .. } = *transaction;
        let Some(key) = &request.key else { return Ok(None) };
        let key = (request.account.clone(), key.to_string());
        let event = (!transaction.events.is_empty()).then(|| transaction.event(&self.map, owner.0));
        let wall = event.map(|event| event.vote.wall);
        if !is_expiry && !matches!(request.kind, Kind::Post | Kind::Void) {
            let seconds = if let Kind::Hold { seconds } = request.kind { Some(seconds) } else { None };
            let until = wall.zip(seconds).map(|(wall, seconds)| wall + seconds * NANOS_PER_SECOND);
            let found = event.and_then(|event| event.until);
            ensure!(found == until, "L4", "{request} at the wall time {wall:?} ends at {found:?}");
            let reservation =
                seconds.map(|_| OpenReservation { transfer: request.transfers[0].clone(), until });
            ensure!(
                self.keys.insert(key, reservation).is_none(),
                "L5",
                "{request} at {stamp} has a used key"
            );
            return Ok(None);
        }
        if request.kind != Kind::Post {
            self.released.insert(key.clone());
        } else if request.is_replayed && self.released.remove(&key) {
            return Ok(None);
        }
        let Some(OpenReservation { transfer: held, until }) = self.keys.get_mut(&key).and_then(Option::take)
        else {
            return Err(Broken { rule: "L5", text: format!("{request} at {stamp} ends no reservation") });
        };
        let what = if is_expiry { "expires" } else { "takes effect" };
        if let (Some(until), Some(wall)) = (until, wall) {
            ensure!(
                is_expiry == (until <= wall),
                "L4",
                "{request} {what} at {wall}, with the deadline {until}"
            );
        }
        let is_covered =
            |t: &NamedTransfer| (&t.from, &t.to) == (&held.from, &held.to) && t.amount <= held.amount;
        ensure!(
            request.is_replayed || request.transfers.first().is_none_or(is_covered),
            "L5",
            "{request} spends {held:?}"
        );
        Ok(Some(held))
    }

    /// Checks that `account` may be on the given `side` of a transfer with `other`, and returns the
    /// account with its shard.
    fn admit(
        &self,
        transaction: &AppliedTransaction<'_>,
        account: &Account,
        other: &Account,
        side: Direction,
    ) -> Result<AccountPart, Broken> {
        let AppliedTransaction { stamp, request, .. } = *transaction;
        let part = self.part(account, other);
        if !account.is_world() {
            let holder = self.holder(transaction, &part)?;
            let vote = transaction.vote(&self.map, part.0);
            ensure!(
                !holder.present_terms().is_closed,
                "L6",
                "{account} is closed before {request} at {stamp}"
            );
            let stops = |terms: AccountTerms| {
                if side == Direction::In { terms.stops_credits } else { terms.stops_debits }
            };
            let is_frozen = holder.terms_since(vote).take(1).any(stops);
            ensure!(
                request.is_forced || request.is_replayed || !is_frozen,
                "L6",
                "{account} is frozen when {request} gets its YES at {vote}"
            );
        }
        Ok(part)
    }

    /// The terms after a request that moves no money, if it changes them.
    fn new_terms(&self, transaction: &AppliedTransaction<'_>) -> Result<Option<AccountTerms>, Broken> {
        let AppliedTransaction { stamp, request, .. } = *transaction;
        let holder @ Holder { balance, reserved, .. } = &self.holders[&request.account];
        let before = holder.present_terms();
        let terms = match request.kind {
            Kind::Limit(limit) => AccountTerms { limit, ..before },
            Kind::Freeze(direction) => AccountTerms {
                stops_credits: before.stops_credits || direction != Direction::Out,
                stops_debits: before.stops_debits || direction != Direction::In,
                ..before
            },
            Kind::Unfreeze => AccountTerms::open(before.limit),
            Kind::Metadata => before,
            Kind::Close => {
                ensure!(
                    (*balance, *reserved) == (0, 0),
                    "L2",
                    "{request} at {stamp} finds {balance}, {reserved} reserved"
                );
                AccountTerms { is_closed: true, ..before }
            }
            _ => return Ok(None),
        };
        ensure!(!before.is_closed, "L6", "{request} at {stamp} changes a closed account");
        Ok(Some(terms))
    }

    /// Applies `change` to an account. Only the net change has to stay within the limit.
    fn change(
        &mut self,
        transaction: &AppliedTransaction<'_>,
        (shard, account): &AccountPart,
        change: AccountChange,
    ) -> Result<(), Broken> {
        let AppliedTransaction { stamp, request, .. } = *transaction;
        let Some(holder) = self.holders.get_mut(account) else {
            *self.worlds.entry(account.clone()).or_default() += change.balance;
            return Ok(());
        };
        holder.metadata.apply(request);
        ensure!(holder.metadata.fits(), "L13", "{request} at {stamp} leaves too much metadata");
        holder.balance += change.balance;
        holder.reserved += change.reserved;
        holder.terms.extend(change.terms.map(|terms| (stamp, terms)));
        let balance = holder.balance;
        let available = holder.balance - holder.reserved;
        ensure!(i64::try_from(balance).is_ok(), "L1", "{request} at {stamp} leaves {account} with {balance}");
        if change.balance < change.reserved {
            if request.is_forced || request.is_replayed {
                holder.last_forced = stamp;
            }
            let floor = holder.floor(transaction.vote(&self.map, *shard));
            ensure!(
                available >= floor,
                "L1",
                "{request} at {stamp} leaves {account} {available}, below {floor}"
            );
        }
        Ok(())
    }
}
