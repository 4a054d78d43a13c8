//! An entry of the bank's journal, as its readers see it.

use std::borrow::Cow;

use serde::{Deserialize, Serialize, Serializer};

use crate::base::types::named_enum;
use crate::ledger::code::Code;
use crate::ledger::labels::Annex;
use crate::ledger::{Account, Date, Limit, Metadata, NamedTransfer, Request, Stamp, State};

named_enum! {
    /// The kinds of things that happen to named accounts.
    #[derive(Clone, Copy, PartialEq, Eq, Hash, Debug, Serialize, Deserialize)]
    #[non_exhaustive]
    pub enum EntryKind {
        Transfer => "transfer",
        Hold => "hold",
        Post => "post",
        Void => "void",
        /// A reservation has expired.
        Expire => "expire",
        Cancel => "cancel",
        Open => "open",
        Limit => "limit",
        Freeze => "freeze",
        Unfreeze => "unfreeze",
        Close => "close",
        /// The bank was restored from a backup, or recovered: see [`Entry::backup`].
        Restore => "restore",
        /// The metadata of an account was edited. [`Entry::metadata`] has the changes.
        Metadata => "metadata",
    }
}

impl EntryKind {
    /// Whether the transfers of such an entry have moved money. In other entries, they only
    /// describe a reservation.
    pub fn moves_money(self) -> bool {
        matches!(self, EntryKind::Transfer | EntryKind::Post)
    }
}

/// One transaction or change of the bank.
///
/// A *line* is an entry of one account's statement. It has only the transfers of that account, and
/// its [`change`](Entry::change) and [`balance`](Entry::balance).
///
/// The form that serde gives it is frozen, and lacks the [metadata](Entry::metadata).
#[derive(Clone, PartialEq, Eq, Hash, Debug, Serialize, Deserialize)]
#[non_exhaustive]
pub struct Entry {
    pub stamp: Stamp,
    pub kind: EntryKind,
    /// The account to which the request and its key belong. A restore has none. A user whose rights
    /// do not cover this account sees it only if it is in one of the
    /// [`transfers`](Entry::transfers).
    pub account: Option<Account>,
    /// The idempotency key. Like `memo` and `user`, it is empty if the request had none.
    pub key: String,
    pub memo: String,
    pub user: String,
    pub date: Option<Date>,
    pub is_forced: bool,
    /// The transfers, in the order of the request. Those that the reader may not see are left out.
    pub transfers: Vec<NamedTransfer>,
    #[serde(rename = "places")]
    pub(crate) annex: Annex,
    /// The expiry of the reservation that this entry makes, in nanoseconds since 1970.
    pub until: Option<u64>,
    /// The new limit, if the entry opens an account or changes its limit. An edit of metadata has
    /// the limit that the account keeps.
    pub limit: Option<Limit>,
    /// The new state, if the entry freezes, unfreezes or closes an account.
    pub state: Option<State>,
    /// For a restore: the last stamp up to which the backup has everything. A consumer deletes what
    /// it has read after that stamp, and continues to read from there.
    pub backup: Option<Stamp>,
    /// For a line: the net change of the account, which is positive for a credit.
    pub change: Option<i128>,
    /// For a line: the balance afterwards, including reserved money.
    pub balance: Option<i128>,
}

/// Transfers as users get them. Amounts are strings, because JavaScript rounds large numbers.
struct TransfersAsJson<'a>(&'a [NamedTransfer]);

impl Serialize for TransfersAsJson<'_> {
    fn serialize<S: Serializer>(&self, serializer: S) -> Result<S::Ok, S::Error> {
        #[derive(Serialize)]
        struct Object<'a> {
            from: &'a Account,
            to: &'a Account,
            amount: String,
        }
        let objects = self.0.iter().map(|NamedTransfer { from, to, amount }| Object {
            from,
            to,
            amount: amount.to_string(),
        });
        serializer.collect_seq(objects)
    }
}

impl Entry {
    /// Returns an entry whose other fields are all empty.
    pub(crate) fn new(stamp: Stamp, kind: EntryKind) -> Entry {
        Entry {
            stamp,
            kind,
            account: None,
            key: String::new(),
            memo: String::new(),
            user: String::new(),
            date: None,
            is_forced: false,
            transfers: Vec::new(),
            annex: Annex::default(),
            until: None,
            limit: None,
            state: None,
            backup: None,
            change: None,
            balance: None,
        }
    }

    /// The [reference](Request::reference), which is empty if the request had none.
    pub fn reference(&self) -> &str {
        self.annex.labels.reference()
    }

    /// The [key that the client has chosen](Request::request_key) for a request whose
    /// [`key`](Entry::key) refers to something else. It is empty if there is none.
    pub fn request_key(&self) -> &str {
        self.annex.labels.request_key()
    }

    /// The [metadata](Request::metadata) of the request. Posts, voids, expiries and reversals
    /// inherit none.
    pub fn metadata(&self) -> Metadata {
        self.annex.labels.metadata().into()
    }

    /// The stamp of the entry that this one [undoes](crate::client::Bank::reverse).
    pub fn reverses(&self) -> Option<Stamp> {
        self.annex.labels.reverses()
    }

    /// For a cancellation that records a final refusal: the code of that refusal, such as
    /// `INSUFFICIENT`.
    pub fn refused(&self) -> Option<&'static str> {
        self.annex.labels.refusal().map(|refusal| Code::from(refusal.decline()).name())
    }

    /// The names and texts of the fields that are not empty, as `XRANGE` and `STATEMENT` list them
    /// after the stamp. The transfers and the metadata are JSON, and `until` is a time in RFC
    /// 3339.
    pub fn fields(&self) -> Vec<(&'static str, String)> {
        self.field_texts().map(|(name, text)| (name, text.into_owned())).collect()
    }

    /// Like [`Entry::fields`], without copying the texts that the entry has.
    pub(crate) fn field_texts(&self) -> impl Iterator<Item = (&'static str, Cow<'_, str>)> {
        self.texts_with(|| serde_json::to_string(&TransfersAsJson(&self.transfers)).expect("they are texts"))
    }

    /// Like [`Entry::field_texts`]. `transfers` returns the text of the transfers, if any.
    fn texts_with(
        &self,
        transfers: impl FnOnce() -> String,
    ) -> impl Iterator<Item = (&'static str, Cow<'_, str>)> {
        fn text(value: Option<impl ToString>) -> Cow<'static, str> {
            value.map(|value| value.to_string().into()).unwrap_or_default()
        }
        let all = [
            ("type", self.kind.name().into()),
            ("account", self.account.as_ref().map_or("", Account::as_str).into()),
            ("key", self.key.as_str().into()),
            ("request_key", self.request_key().into()),
            ("refused", self.refused().unwrap_or_default().into()),
            ("transfers", (!self.transfers.is_empty()).then(transfers).unwrap_or_default().into()),
            ("memo", self.memo.as_str().into()),
            ("ref", self.reference().into()),
            ("metadata", text(self.annex.labels.metadata_text())),
            ("reverses", text(self.reverses())),
            ("fingerprint", text(self.annex.labels.fingerprint())),
            ("date", text(self.date)),
            ("user", self.user.as_str().into()),
            ("forced", text(self.is_forced.then_some(true))),
            ("replayed", text(self.annex.is_replayed.then_some(true))),
            ("until", self.until.map(|nanos| Stamp::last_of(nanos).to_rfc3339()).unwrap_or_default().into()),
            ("limit", text(self.limit.filter(|_| self.kind != EntryKind::Metadata))),
            ("state", text(self.state)),
            ("direction", text(self.annex.direction)),
            ("backup", text(self.backup)),
            ("change", text(self.change)),
            ("balance", text(self.balance)),
        ];
        all.into_iter().filter(|(_, text)| !text.is_empty())
    }

    /// The object that the commands print with `--json`: the stamp, its time, and the fields.
    pub(crate) fn to_json(&self) -> serde_json::Value {
        let times = [("stamp", self.stamp.to_string()), ("time", self.stamp.to_rfc3339())];
        let mut object = serde_json::Map::with_capacity(8);
        object.extend(times.map(|(name, text)| (name.into(), text.into())));
        for (name, text) in self.texts_with(|| "-".into()) {
            let value = match name {
                "transfers" => self.transfers_as_json(),
                "metadata" => self.metadata().to_json(),
                "forced" | "replayed" => true.into(),
                _ => text.into(),
            };
            object.insert(name.into(), value);
        }
        object.into()
    }

    pub(crate) fn transfers_as_json(&self) -> serde_json::Value {
        serde_json::to_value(TransfersAsJson(&self.transfers)).expect("they are texts")
    }

    /// An upper bound for the size of the entry in a message.
    pub(crate) fn bytes(&self) -> usize {
        const FIELDS: usize = 150;
        const TRANSFER: usize = 26;
        let names =
            self.transfers.iter().map(|one| TRANSFER + one.from.as_bytes().len() + one.to.as_bytes().len());
        let account = self.account.as_ref().map_or(0, |account| account.as_bytes().len());
        // The journal reader adds the transfer and the texts of the `HOLD` after it has filled the
        // page, so their maximum size is assumed.
        let transfers =
            if self.kind == EntryKind::Void { TRANSFER + 2 * Account::MAX_BYTES } else { names.sum() };
        let texts = match self.kind {
            EntryKind::Post | EntryKind::Void => {
                Request::MAX_MEMO_BYTES + Annex::label_bytes(Request::MAX_REFERENCE_BYTES)
            }
            _ if self.annex.labels.is_empty() => self.memo.len(),
            _ => self.memo.len() + Annex::label_bytes(self.reference().len()),
        };
        let annex = self.annex.flag_bytes() + self.annex.labels.later_fields().0.len();
        FIELDS + account + self.key.len() + self.user.len() + texts + transfers + annex
    }

    /// Copies the memo and the reference of `other`, each only if this entry has none.
    pub(crate) fn inherit(&mut self, other: &Entry) {
        if self.memo.is_empty() {
            self.memo.clone_from(&other.memo);
        }
        if self.reference().is_empty() {
            self.annex.labels.set_reference(other.reference());
        }
    }

    /// Adds the transfers of `other`, which is another shard's part of the same transaction.
    pub(crate) fn join(&mut self, other: Entry) {
        // Only the shard that holds a reservation has its memo and reference.
        self.inherit(&other);
        let own = std::mem::take(&mut self.annex.places).into_iter().zip(std::mem::take(&mut self.transfers));
        let mut all: Vec<_> = own.chain(other.annex.places.into_iter().zip(other.transfers)).collect();
        all.sort_by_key(|(index, _)| *index);
        all.dedup_by_key(|(index, _)| *index);
        (self.annex.places, self.transfers) = all.into_iter().unzip();
    }
}
