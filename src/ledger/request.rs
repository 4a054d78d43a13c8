//! A transaction of named accounts, as a client asks for it.

use std::collections::BTreeMap;
use std::fmt;
use std::time::Duration;

use serde::{Deserialize, Serialize};
use smallvec::SmallVec;
use smol_str::SmolStr;

use crate::base::types::{MAX_KEY_BYTES, MAX_RESERVATION_SECONDS, Transfer};
use crate::ledger::labels::Labels;
use crate::ledger::{
    Account, Amount, Date, Direction, Invalid, Limit, Mention, Metadata, currency_of, reversal,
};

/// A movement of money between two named accounts of one currency.
#[derive(Clone, PartialEq, Eq, Hash, Debug, Serialize, Deserialize)]
pub struct NamedTransfer {
    pub from: Account,
    pub to: Account,
    pub amount: Amount,
}

impl NamedTransfer {
    #[inline]
    pub fn new(from: &Account, to: &Account, amount: Amount) -> NamedTransfer {
        NamedTransfer { from: from.clone(), to: to.clone(), amount }
    }

    /// The sender, or the receiver if the sender is `world`.
    pub(crate) fn owner(&self) -> &Account {
        if self.from.is_world() { &self.to } else { &self.from }
    }

    fn check(&self) -> Result<(), Invalid> {
        let NamedTransfer { from, to, amount } = self;
        match *amount {
            Amount(0) => Err(Invalid::ZeroAmount),
            _ if *amount > Amount::MAX => Err(Invalid::Amount(amount.to_string())),
            _ if from.as_bytes() == to.as_bytes() => Err(Invalid::SameAccount(from.clone())),
            _ if currency_of(from.as_bytes()) != currency_of(to.as_bytes()) => {
                Err(Invalid::Currencies { from: from.clone(), to: to.clone() })
            }
            _ => Ok(()),
        }
    }
}

/// The effect that a request asks for.
#[derive(Clone, Copy, PartialEq, Eq, Hash, Debug, Serialize, Deserialize)]
#[non_exhaustive]
pub enum Kind {
    Open(Limit),
    /// Makes all transfers, or none.
    Transfer,
    /// Reserves the money of the only transfer.
    Hold {
        seconds: u64,
    },
    /// Makes all transfers or none. The first one spends reserved money.
    Post,
    Void,
    Cancel,
    Limit(Limit),
    Freeze(Direction),
    Unfreeze,
    Close,
    /// Sets and removes names in the metadata of the account.
    Metadata,
}

impl Kind {
    /// The word for the kind in listings.
    pub fn name(self) -> &'static str {
        match self {
            Kind::Open(_) => "open",
            Kind::Transfer => "transfer",
            Kind::Hold { .. } => "hold",
            Kind::Post => "post",
            Kind::Void => "void",
            Kind::Cancel => "cancel",
            Kind::Limit(_) => "limit",
            Kind::Freeze(_) => "freeze",
            Kind::Unfreeze => "unfreeze",
            Kind::Close => "close",
            Kind::Metadata => "metadata",
        }
    }

    /// The maximum number of transfers in a request of this kind. Unless this is 0, the request has
    /// at least one.
    pub(crate) fn max_transfers(self) -> usize {
        match self {
            Kind::Transfer | Kind::Post => Transfer::MAX_PER_TRANSACTION,
            Kind::Hold { .. } => 1,
            _ => 0,
        }
    }

    /// Whether such a request moves money. Only these may concern several shards.
    pub(crate) fn pays(self) -> bool {
        matches!(self, Kind::Transfer | Kind::Post)
    }

    /// Whether the request refers to the key of an earlier request, so that a generated key would
    /// be useless.
    pub(crate) fn refers_to_key(self) -> bool {
        matches!(self, Kind::Post | Kind::Void | Kind::Cancel)
    }

    /// Whether a request of this kind may have a request key. `is_same` means that it equals the
    /// request's other key. An expiry repeats the entry of its `HOLD`, which therefore has none.
    pub(crate) fn allows_request_key(self, is_same: bool) -> bool {
        match self {
            Kind::Hold { .. } => false,
            Kind::Cancel => !is_same,
            _ => true,
        }
    }

    pub(crate) fn needs_key(self) -> bool {
        self.max_transfers() > 0 || self.refers_to_key()
    }
}

/// The properties of a request that no log stores, because they change only how it is answered.
#[derive(Clone, Copy, Default, PartialEq, Eq, Hash, Debug)]
pub(crate) struct Handling {
    /// See [`Request::keep_key`].
    pub keeps_key: bool,
    /// The request is a reversal whose client gave no reference, so it has that of the original.
    pub inherits_reference: bool,
    /// The request is a post whose reservation had not been made yet, so its first transfer is only
    /// a placeholder.
    pub lacks_hold: bool,
}

/// One transaction of named accounts.
///
/// Every request that moves or reserves money has an idempotency *key* of 1 to 128 bytes, such as
/// the number of an order. The key belongs to the request's [account](Request::account), which for
/// a single transfer is the sender, or the receiver if the sender is `world`. The key is remembered
/// forever. It names one request, and that request has one outcome: a retry changes nothing, and
/// gets the original's stamp or its refusal. A retry may leave out the memo, the reference, the
/// date and the metadata, but must not change them.
#[derive(Clone, PartialEq, Eq, Hash, Debug)]
#[must_use = "a request does nothing until a bank executes it"]
pub struct Request {
    pub(crate) kind: Kind,
    /// The account to which the request and its key belong.
    pub(crate) account: Account,
    pub(crate) transfers: SmallVec<NamedTransfer, 1>,
    pub(crate) key: Option<SmolStr>,
    pub(crate) memo: SmolStr,
    pub(crate) date: Option<Date>,
    pub(crate) is_forced: bool,
    /// See [`Request::replayed`].
    pub(crate) is_replayed: bool,
    pub(crate) labels: Labels,
    pub(crate) handling: Handling,
}

impl Request {
    /// The size of the longest memo.
    pub const MAX_MEMO_BYTES: usize = 256;
    /// The size of the longest reference.
    pub const MAX_REFERENCE_BYTES: usize = 128;
    /// The maximum size of all names in the transfers of one request, which has to fit into a slot.
    pub const MAX_NAMES_BYTES: usize = 200_000;

    #[inline]
    pub(crate) fn new(kind: Kind, account: &Account) -> Request {
        Request {
            kind,
            account: account.clone(),
            transfers: SmallVec::new(),
            key: None,
            memo: SmolStr::default(),
            date: None,
            is_forced: false,
            is_replayed: false,
            labels: Labels::default(),
            handling: Handling::default(),
        }
    }

    #[inline]
    pub(crate) fn single(kind: Kind, transfer: NamedTransfer) -> Request {
        let account = transfer.owner().clone();
        let memo = SmolStr::default();
        Request {
            kind,
            account,
            transfers: [transfer].into(),
            key: None,
            memo,
            date: None,
            is_forced: false,
            is_replayed: false,
            labels: Labels::default(),
            handling: Handling::default(),
        }
    }

    /// Opens an account. Opening it again in the same way is a retry, unless it is closed by then.
    pub fn open(account: &Account, limit: Limit) -> Request {
        Request::new(Kind::Open(limit), account)
    }

    #[inline]
    pub fn transfer(key: &str, from: &Account, to: &Account, amount: Amount) -> Request {
        Request::single(Kind::Transfer, NamedTransfer::new(from, to, amount)).key(key)
    }

    /// Brings money into the bank, from `world` of the account's currency.
    pub fn deposit(key: &str, account: &Account, amount: Amount) -> Request {
        Request::transfer(key, &account.world(), account, amount)
    }

    /// Takes money out of the bank, to `world` of the account's currency.
    pub fn withdraw(key: &str, account: &Account, amount: Amount) -> Request {
        Request::transfer(key, account, &account.world(), amount)
    }

    /// Makes up to 1000 transfers, all or none. Only the net change of each account must be
    /// covered. `account` owns the key, and has to be the sender of one of them, or receive from
    /// `world`.
    pub fn transact(
        key: &str,
        account: &Account,
        transfers: impl IntoIterator<Item = NamedTransfer>,
    ) -> Request {
        Request { transfers: transfers.into_iter().collect(), ..Request::new(Kind::Transfer, account) }
            .key(key)
    }

    /// Reserves the money of a transfer until it is posted or voided, or until `ttl` has passed by
    /// the bank's clock. The time is rounded up to whole seconds.
    pub fn hold(key: &str, from: &Account, to: &Account, amount: Amount, ttl: Duration) -> Request {
        let seconds = ttl.as_secs().saturating_add(u64::from(ttl.subsec_nanos() > 0));
        Request::single(Kind::Hold { seconds }, NamedTransfer::new(from, to, amount)).key(key)
    }

    /// Makes a transfer with the money that is reserved under the key, and releases the rest.
    pub fn post(key: &str, from: &Account, to: &Account, amount: Amount) -> Request {
        Request::single(Kind::Post, NamedTransfer::new(from, to, amount)).key(key)
    }

    /// Releases the money that is reserved under the key.
    pub fn void(key: &str, account: &Account) -> Request {
        Request::new(Kind::Void, account).key(key)
    }

    /// Cancels an unused key, so that no request with it ever takes effect.
    pub fn cancel(key: &str, account: &Account) -> Request {
        Request::new(Kind::Cancel, account).key(key)
    }

    /// Changes the overdraft limit. A limit below the current debt is accepted, and stops further
    /// debits.
    pub fn limit(account: &Account, limit: Limit) -> Request {
        Request::new(Kind::Limit(limit), account)
    }

    /// Stops transfers in a direction, in addition to those that are stopped already.
    pub fn freeze(account: &Account, direction: Direction) -> Request {
        Request::new(Kind::Freeze(direction), account)
    }

    pub fn unfreeze(account: &Account) -> Request {
        Request::new(Kind::Unfreeze, account)
    }

    /// Closes an account permanently. It must have the balance 0 and no reservation.
    pub fn close(account: &Account) -> Request {
        Request::new(Kind::Close, account)
    }

    /// Edits the metadata of an account. [`Request::metadata`] sets a name, and
    /// [`Request::remove_metadata`] removes one. All other names keep their values.
    pub fn edit_metadata(account: &Account) -> Request {
        Request::new(Kind::Metadata, account)
    }

    /// Adds a transfer to the transaction, such as the fee of a payment or of a [`Request::post`].
    pub fn and_transfer(mut self, from: &Account, to: &Account, amount: Amount) -> Request {
        self.transfers.push(NamedTransfer::new(from, to, amount));
        self
    }

    /// Sets the idempotency key, which in a post, a void or a cancellation names the key that it
    /// refers to. [`Request::open`] takes none. See also [`Request::request_key`].
    #[inline]
    pub fn key(self, key: &str) -> Request {
        Request { key: Some(key.into()), ..self }
    }

    /// Sets the key under which this request can be retried, looked up and
    /// [cancelled](Request::cancel), for any kind of request. It belongs to the request's
    /// [account](Request::account).
    ///
    /// A post, a void, a cancellation, an opening and a [reversal](crate::client::Bank::reversal)
    /// are already identified by what they refer to, and get this key in addition. A second post or
    /// reversal under another key is then declined, instead of being taken for a retry. For any
    /// other request, this is the same as [`Request::key`].
    pub fn request_key(mut self, key: &str) -> Request {
        let is_identified = self.kind.refers_to_key()
            || matches!(self.kind, Kind::Open(_))
            || self.labels.reverses().is_some();
        // An empty key fails the check either way.
        if !is_identified || key.is_empty() {
            return self.key(key);
        }
        // A cancellation takes the key that it cancels, so that is its own key already.
        let is_taken = self.kind == Kind::Cancel && self.key.as_deref() == Some(key);
        self.labels.set_request_key(if is_taken { "" } else { key });
        self
    }

    /// The key that the client has chosen for this request, or else the key that it refers to.
    pub(crate) fn own_key(&self) -> Option<&str> {
        Some(self.labels.request_key()).filter(|key| !key.is_empty()).or(self.key.as_deref())
    }

    /// Sets a text that is recorded with the transaction.
    pub fn memo(self, memo: &str) -> Request {
        Request { memo: memo.into(), ..self }
    }

    /// Sets a text by which [`Bank::find`](crate::client::Bank::find) finds the transaction, such
    /// as the number of an order. It need not be unique.
    pub fn reference(mut self, reference: &str) -> Request {
        self.labels.set_reference(reference);
        self.handling.inherits_reference = false;
        self
    }

    /// Adds a pair to the [metadata](Metadata), by which
    /// [`Bank::search`](crate::client::Bank::search) finds the entry. An opening and an
    /// [edit](Request::edit_metadata) also give the pair to their account.
    pub fn metadata(self, name: &str, value: &str) -> Request {
        self.change_metadata(name, Some(value))
    }

    /// Makes an [edit](Request::edit_metadata) remove a name. The account need not have it.
    pub fn remove_metadata(self, name: &str) -> Request {
        self.change_metadata(name, None)
    }

    fn change_metadata(mut self, name: &str, value: Option<&str>) -> Request {
        self.labels.set_metadata(&Metadata::from(self.labels.metadata()).with_change(name, value));
        self
    }

    /// Sets the value date.
    pub fn date(self, date: Date) -> Request {
        Request { date: Some(date), ..self }
    }

    /// Makes the transfers ignore limits and freezes, as a chargeback must.
    pub fn force(self) -> Request {
        Request { is_forced: true, ..self }
    }

    /// Lets a refusal leave the key unused, so that the request can be sent again once the cause is
    /// removed. Deposits, openings and cancellations always keep their key.
    ///
    /// Such a refusal is not final: an earlier attempt may still take effect, until the key is
    /// [cancelled](Request::cancel).
    pub fn keep_key(mut self) -> Request {
        self.handling.keeps_key = true;
        self
    }

    /// Returns the key that a refusal of this request uses up (L15).
    pub(crate) fn key_to_refuse(&self) -> Option<&str> {
        if self.handling.keeps_key || matches!(self.kind, Kind::Open(_) | Kind::Cancel) || self.is_deposit() {
            return None;
        }

        // The first key of a reversal belongs to every refund of its payment.
        self.own_key()
            .filter(|key| self.key.as_deref() != Some(key) || !reversal::is_reversal_key(key.as_bytes()))
    }

    /// Whether money comes from `world`, and no other account pays more than it gets.
    fn is_deposit(&self) -> bool {
        if !self.transfers.iter().any(|transfer| transfer.from.is_world()) {
            return false;
        }

        let mut changes: BTreeMap<&Account, i128> = BTreeMap::new();
        for NamedTransfer { from, to, amount } in &self.transfers {
            *changes.entry(from).or_default() -= i128::from(amount.0);
            *changes.entry(to).or_default() += i128::from(amount.0);
        }
        changes.iter().all(|(account, change)| account.is_world() || *change >= 0)
    }

    /// Marks the request as one that has already taken effect in another bank (L9). It then ignores
    /// limits and freezes, and a `POST` needs no open reservation. A retry need not have this flag.
    pub(crate) fn replayed(self) -> Request {
        Request { is_replayed: true, ..self }
    }

    /// Whether the request is the import of an entry with which `bank recover` blocked a key (R4).
    pub(crate) fn blocks_key(&self) -> bool {
        self.kind == Kind::Cancel && self.is_forced && self.is_replayed
    }

    pub fn kind(&self) -> Kind {
        self.kind
    }

    /// The account to which the request and its key belong.
    pub fn account(&self) -> &Account {
        &self.account
    }

    pub fn transfers(&self) -> &[NamedTransfer] {
        &self.transfers
    }

    /// Returns the account that the request names at `mention`.
    pub fn account_at(&self, mention: Mention) -> &Account {
        let mut accounts = self.transfers.iter().flat_map(|transfer| [&transfer.from, &transfer.to]);
        usize::from(mention.0).checked_sub(1).and_then(|n| accounts.nth(n)).unwrap_or(&self.account)
    }

    /// Whether the request has no key, although a generated one would make it safe to retry.
    #[inline]
    pub(crate) fn lacks_key(&self) -> bool {
        self.key.is_none() && !self.kind.refers_to_key() && !matches!(self.kind, Kind::Open(_))
    }

    /// The size of all names in the transfers.
    pub(crate) fn names_bytes(&self) -> usize {
        self.transfers
            .iter()
            .map(|transfer| transfer.from.as_bytes().len() + transfer.to.as_bytes().len())
            .sum()
    }

    /// Checks everything that does not depend on the state of the bank.
    ///
    /// # Errors
    ///
    /// The first mistake.
    pub fn check(&self) -> Result<(), Invalid> {
        self.check_fields()?;
        if reversal::misuses_key(self) {
            return Err(Invalid::Syntax(
                "keys of this form are reserved for reversals; choose another one, or reverse the payment \
                 by its stamp"
                    .into(),
            ));
        }
        Ok(())
    }

    /// Like [`Request::check`], for a request that may get further transfers. It does not check the
    /// key of a reversal, which depends on all of them.
    #[inline]
    pub(crate) fn check_fields(&self) -> Result<(), Invalid> {
        self.check_transfers()?;
        let syntax = |text: &str| Err(Invalid::Syntax(text.into()));
        match (self.kind, self.key.as_ref().map(SmolStr::len)) {
            _ if self.account.is_world() => Err(Invalid::World(self.account.clone())),
            (Kind::Open(_), Some(1..)) => {
                syntax("OPEN takes no KEY, because it is safe to repeat without one")
            }
            (Kind::Open(limit) | Kind::Limit(limit), _) if Limit::from_code(limit.code()).is_none() => {
                Err(Invalid::Limit(limit.code().to_string()))
            }
            (Kind::Hold { seconds }, _) if !(1..=MAX_RESERVATION_SECONDS).contains(&seconds) => {
                Err(Invalid::Ttl(seconds.to_string()))
            }
            (kind, None) if kind.needs_key() => Err(Invalid::NoKey),
            (_, Some(bytes)) if !(1..=MAX_KEY_BYTES).contains(&bytes) => Err(Invalid::KeyLength { bytes }),
            (kind, _) if self.is_forced && !kind.pays() && !self.blocks_key() => {
                syntax("only transfers can be forced")
            }
            (Kind::Metadata, _) if self.labels.metadata().is_empty() => {
                syntax("an edit of metadata sets or removes at least one name")
            }
            _ if self.labels.is_empty() => Request::check_texts(&self.memo, ""),
            _ => self.check_labels(),
        }
    }

    fn check_labels(&self) -> Result<(), Invalid> {
        self.check_request_key()?;
        Request::check_texts(&self.memo, self.labels.reference())?;

        if self.labels.fingerprint().is_some() && !matches!(self.kind, Kind::Transfer | Kind::Cancel) {
            return Err(Invalid::Syntax("only a transfer or a cancellation has a fingerprint".into()));
        }

        if self.labels.refusal().is_some() && (self.kind != Kind::Cancel || self.is_forced) {
            return Err(Invalid::Syntax("only a cancellation records a refusal".into()));
        }

        let metadata = self.labels.metadata();
        if self.kind != Kind::Metadata && metadata.has_removals() {
            return Err(Invalid::Syntax("only an edit of an account's metadata removes names".into()));
        }
        metadata.check()
    }

    fn check_request_key(&self) -> Result<(), Invalid> {
        match self.labels.request_key() {
            "" => Ok(()),
            own if self.kind.allows_request_key(self.key.as_deref() == Some(own)) => {
                Request::check_chosen_key(own)
            }
            _ => Err(Invalid::Syntax(format!("this {} takes no second KEY", self.kind.name()))),
        }
    }

    /// Checks a request key.
    pub(super) fn check_chosen_key(key: &str) -> Result<(), Invalid> {
        if !(1..=MAX_KEY_BYTES).contains(&key.len()) {
            Err(Invalid::KeyLength { bytes: key.len() })
        } else if reversal::is_reversal_key(key.as_bytes()) {
            Err(Invalid::Syntax("keys of this form are reserved for reversals; choose another one".into()))
        } else {
            Ok(())
        }
    }

    #[inline]
    pub(super) fn check_texts(memo: &str, reference: &str) -> Result<(), Invalid> {
        if memo.len() > Request::MAX_MEMO_BYTES {
            Err(Invalid::MemoLength { bytes: memo.len() })
        } else if reference.len() > Request::MAX_REFERENCE_BYTES {
            Err(Invalid::reference_length(reference.len()))
        } else {
            Ok(())
        }
    }

    fn check_transfers(&self) -> Result<(), Invalid> {
        let account = &self.account;
        let transfers = self.transfers.len();
        match self.kind.max_transfers() {
            0 if transfers == 0 => return Ok(()),
            most if (1..=most).contains(&transfers) => {}
            0 | 1 => return Err(Invalid::Syntax(format!("{} takes no further transfers", self.kind.name()))),
            _ => return Err(Invalid::TransactionSize { transfers }),
        }
        for transfer in &self.transfers {
            transfer.check()?;
        }
        let first = self.transfers[0].owner();
        let bytes = self.names_bytes();
        if bytes > Request::MAX_NAMES_BYTES {
            Err(Invalid::NamesLength { bytes })
        } else if first == account || account.is_world() {
            Ok(())
        } else if self.kind != Kind::Transfer {
            Err(Invalid::ForeignReservation { account: account.to_string(), payer: first.to_string() })
        } else if self.transfers.iter().all(|transfer| transfer.owner() != account) {
            Err(Invalid::NoPayer(account.to_string()))
        } else {
            Ok(())
        }
    }
}

/// Describes the request for people, without its memo, date, reference and metadata.
impl fmt::Display for Request {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        f.write_str(self.kind.name())?;
        if self.transfers.is_empty() {
            write!(f, " {}", self.account)?;
        }
        for NamedTransfer { from, to, amount } in &self.transfers {
            write!(f, " ({from}, {to}, {amount})")?;
        }
        match self.kind {
            Kind::Open(limit) | Kind::Limit(limit) => write!(f, " limit {limit}")?,
            Kind::Hold { seconds } => write!(f, " ttl {seconds}")?,
            Kind::Freeze(direction) => write!(f, " {direction}")?,
            _ => {}
        }
        f.write_str(if self.is_forced { " forced" } else { "" })?;
        if let Some(key) = &self.key {
            write!(f, " key {key:?}")?;
        }
        match self.labels.request_key() {
            "" => Ok(()),
            own => write!(f, " under {own:?}"),
        }
    }
}
