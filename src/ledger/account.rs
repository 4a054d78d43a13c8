//! The name of an account, and its state.

use std::fmt;
use std::str::FromStr;

use serde::{Deserialize, Serialize};
use smol_str::{SmolStr, format_smolstr};

use crate::base::config::{BucketMap, Placement};
use crate::base::glob;
use crate::base::hash::crc32c;
use crate::base::types::{ShardId, named_enum};
use crate::ledger::invalid::excerpt;
use crate::ledger::{Invalid, Labels, Limit, Metadata, Stamp};

/// The name, without its currency, of the accounts through which money enters and leaves the bank.
const WORLD: &str = "world";

/// The name of an account, such as `alice/EUR` or `customer:42:savings/USD`.
///
/// The currency follows the last `/`. Names are compared byte by byte. Accounts whose names have
/// the same part in braces, such as `{alice}:cash/EUR` and `{alice}:card/USD`, live in one shard.
#[derive(Clone, PartialEq, Eq, PartialOrd, Ord, Hash, Serialize, Deserialize)]
#[serde(try_from = "SmolStr")]
pub struct Account(SmolStr);

impl Account {
    /// The size of the longest name, its currency included.
    pub const MAX_BYTES: usize = 128;
    /// The length of the longest currency.
    pub const MAX_CURRENCY_BYTES: usize = 12;

    pub fn as_str(&self) -> &str {
        &self.0
    }

    pub fn currency(&self) -> &str {
        &self.0[self.0.len() - currency_of(self.as_bytes()).len()..]
    }

    /// The account through which money of this currency enters and leaves the bank.
    pub fn world(&self) -> Account {
        Account(format_smolstr!("{WORLD}/{}", self.currency()))
    }

    /// Whether this is `world` of some currency. It always exists and has no limit.
    pub fn is_world(&self) -> bool {
        is_world(self.as_bytes())
    }

    /// The shard that holds the account before any split. `world` may have a part in every shard,
    /// so it gives `None`.
    pub fn home(&self, placement: &Placement) -> Option<ShardId> {
        self.home_in(&placement.founding_map())
    }

    /// Like [`Account::home`], in a bank whose shards may have split.
    pub fn home_in(&self, map: &BucketMap) -> Option<ShardId> {
        (!self.is_world()).then(|| map.home(|| bucket_of(self.as_bytes())))
    }

    #[inline]
    pub(crate) fn as_bytes(&self) -> &[u8] {
        self.0.as_bytes()
    }

    /// Whether the name matches a pattern, in which `*` stands for any text.
    pub(crate) fn matches(&self, pattern: &str) -> bool {
        glob::matches(self.as_bytes(), pattern.as_bytes(), None)
    }

    /// Parses a name that may not be UTF-8.
    #[inline(always)]
    pub(crate) fn from_bytes(name: &[u8]) -> Result<Account, Invalid> {
        match str::from_utf8(name) {
            Ok(text) if is_ascii_name(name) => Ok(Account(text.into())),
            _ => Account::check(name).map(|name| Account(name.into())),
        }
    }

    /// Whether `name` is a valid name of an account.
    #[inline]
    pub(crate) fn is_name(name: &[u8]) -> bool {
        is_ascii_name(name) || Account::check(name).is_ok()
    }

    /// Whether both names are valid, and have the same currency.
    #[inline]
    pub(crate) fn are_names_of_one_currency(one: &[u8], other: &[u8]) -> bool {
        let currency = currency_of(one);
        let has_holder = |name| is_ascii_text(name) || Account::check(name).is_ok();
        let Some(slash) = one.len().checked_sub(currency.len() + 1) else { return false };
        is_currency(currency) && other.ends_with(&one[slash..]) && has_holder(one) && has_holder(other)
    }

    /// Validates a name, and returns it as text.
    pub(crate) fn check(name: &[u8]) -> Result<&str, Invalid> {
        if name.len() > Account::MAX_BYTES {
            return Err(Invalid::NameLength { bytes: name.len() });
        }
        let is_printable = |text: &&str| !text.chars().any(char::is_control) && !text.starts_with('/');
        let text =
            str::from_utf8(name).ok().filter(is_printable).ok_or_else(|| Invalid::Name(excerpt(name)))?;
        match currency_of(name) {
            currency if currency.is_empty() || currency.len() == name.len() => {
                Err(Invalid::NoCurrency(text.trim_end_matches('/').into()))
            }
            currency if is_currency(currency) => Ok(text),
            _ => Err(Invalid::Currency(text.into())),
        }
    }
}

/// Whether this is a valid name in ASCII. Nearly all names are, and this test is much faster than
/// [`Account::check`].
#[inline]
fn is_ascii_name(name: &[u8]) -> bool {
    let currency = currency_of(name);
    currency.len() < name.len() && is_currency(currency) && is_ascii_text(name)
}

/// Like [`is_ascii_name`], for a name that is known to end in a slash and a currency.
#[inline]
fn is_ascii_text(name: &[u8]) -> bool {
    let is_printable = |bytes: &[u8]| bytes.iter().fold(true, |all, byte| all & (b' '..=b'~').contains(byte));
    // Eight bytes are checked at once. The last chunk may overlap the one before it.
    let are_printable = name.last_chunk::<8>().map_or_else(
        || is_printable(name),
        |last| is_printable(last) && name.as_chunks::<8>().0.iter().all(|word| is_printable(word)),
    );
    are_printable && name.len() <= Account::MAX_BYTES && name[0] != b'/'
}

/// Whether `text` is a valid currency. Lower-case letters are refused, because a typo such as `eur`
/// would create a second currency.
pub(super) fn is_currency(text: &[u8]) -> bool {
    text.len() <= Account::MAX_CURRENCY_BYTES
        && text.first().is_some_and(u8::is_ascii_uppercase)
        && text.iter().all(|byte| byte.is_ascii_uppercase() || byte.is_ascii_digit())
}

/// The part of a name after its last slash.
#[inline]
pub(crate) fn currency_of(name: &[u8]) -> &[u8] {
    match name {
        // Most currencies have three letters.
        [.., b'/', b'A'..=b'Z', b'A'..=b'Z', b'A'..=b'Z'] => &name[name.len() - 3..],
        _ => name.rsplit(|byte| *byte == b'/').next().unwrap_or_default(),
    }
}

/// The part of a name before its currency.
#[inline]
fn holder_of(name: &[u8]) -> &[u8] {
    &name[..name.len().saturating_sub(currency_of(name).len() + 1)]
}

#[inline]
pub(crate) fn is_world(name: &[u8]) -> bool {
    name.strip_prefix(WORLD.as_bytes())
        .is_some_and(|rest| matches!(rest, [b'/', currency @ ..] if !currency.contains(&b'/')))
}

/// The bucket of an account, which decides its shard. Stored data depends on this function, so it
/// must never change.
pub(crate) fn bucket_of(name: &[u8]) -> u16 {
    let holder = holder_of(name);
    let open = if has_brace(holder) { holder.iter().position(|byte| *byte == b'{') } else { None };
    let tag = open.and_then(|open| {
        let rest = &holder[open + 1..];
        Some(&rest[..rest.iter().position(|byte| *byte == b'}')?]).filter(|tag| !tag.is_empty())
    });
    (crc32c::crc32c(tag.unwrap_or(holder)) % u32::from(Placement::BUCKETS)) as u16
}

/// Whether `text` has an opening brace. Eight bytes are checked at once.
#[inline]
fn has_brace(text: &[u8]) -> bool {
    let has = |bytes: &[u8]| bytes.iter().fold(false, |has, byte| has | (*byte == b'{'));
    text.last_chunk::<8>()
        .map_or_else(|| has(text), |last| has(last) || text.as_chunks::<8>().0.iter().any(|word| has(word)))
}

impl FromStr for Account {
    type Err = Invalid;

    fn from_str(name: &str) -> Result<Account, Invalid> {
        if !is_ascii_name(name.as_bytes()) {
            Account::check(name.as_bytes())?;
        }
        Ok(Account(name.into()))
    }
}

impl TryFrom<SmolStr> for Account {
    type Error = Invalid;

    fn try_from(name: SmolStr) -> Result<Account, Invalid> {
        if !is_ascii_name(name.as_bytes()) {
            Account::check(name.as_bytes())?;
        }
        Ok(Account(name))
    }
}

impl fmt::Display for Account {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        f.pad(&self.0)
    }
}

impl fmt::Debug for Account {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        f.write_str(&self.0)
    }
}

named_enum! {
    /// The transfers that a freeze stops.
    #[derive(Clone, Copy, PartialEq, Eq, Hash, Debug, Serialize, Deserialize)]
    pub enum Direction {
        /// Credits.
        In => "in",
        /// Debits.
        Out => "out",
        Both => "both",
    }
}

named_enum! {
    /// Whether an account takes part in transfers.
    #[derive(Clone, Copy, PartialEq, Eq, Hash, Debug, Serialize, Deserialize)]
    #[non_exhaustive]
    pub enum State {
        Open => "open",
        /// Credits are stopped.
        FrozenIn => "frozen-in",
        /// Debits are stopped.
        FrozenOut => "frozen-out",
        /// Credits and debits are stopped.
        Frozen => "frozen",
        Closed => "closed",
    }
}

impl State {
    /// Returns the state after a freeze in `direction`. A direction that is frozen already stays
    /// frozen.
    pub(crate) fn frozen(self, direction: Direction) -> State {
        match (self, direction) {
            (State::Closed, _) => State::Closed,
            (State::Open | State::FrozenIn, Direction::In) => State::FrozenIn,
            (State::Open | State::FrozenOut, Direction::Out) => State::FrozenOut,
            _ => State::Frozen,
        }
    }

    /// Whether transfers in this direction are stopped.
    pub(crate) fn stops(self, direction: Direction) -> bool {
        self != State::Open && self.frozen(direction) == self
    }
}

/// An account at one point in time. Amounts are in minor units.
///
/// The form that serde gives it is frozen, and lacks the [metadata](AccountInfo::metadata).
#[derive(Clone, PartialEq, Eq, Hash, Debug, Serialize, Deserialize)]
#[non_exhaustive]
pub struct AccountInfo {
    /// The balance, including reserved money. Only that of `world` may exceed 64 bits.
    pub balance: i128,
    /// The money that open reservations set aside. A read of `world` shows 0.
    pub reserved: i128,
    pub limit: Limit,
    pub state: State,
    /// The stamp at which the account was opened. It is [`Stamp::ZERO`] for `world`.
    pub opened: Stamp,
    #[serde(skip)]
    pub(crate) labels: Labels,
}

impl AccountInfo {
    /// `world` before any money has passed through it.
    pub(crate) fn world() -> AccountInfo {
        AccountInfo {
            balance: 0,
            reserved: 0,
            limit: Limit::NONE,
            state: State::Open,
            opened: Stamp::ZERO,
            labels: Labels::default(),
        }
    }

    pub fn metadata(&self) -> Metadata {
        self.labels.metadata().into()
    }

    /// The balance without reserved money. A debit may take this amount plus the overdraft limit.
    pub fn available(&self) -> i128 {
        self.balance - self.reserved
    }

    /// The names and values that `ACCOUNT` shows. The metadata is JSON.
    pub(crate) fn fields(&self) -> impl Iterator<Item = (&'static str, String)> + use<> {
        let metadata = self.labels.metadata_text().map(|text| ("metadata", text));
        let fixed = [
            ("balance", self.balance.to_string()),
            ("reserved", self.reserved.to_string()),
            ("available", self.available().to_string()),
            ("limit", self.limit.to_string()),
            ("state", self.state.to_string()),
            ("opened", self.opened.to_string()),
        ];
        fixed.into_iter().chain(metadata)
    }

    pub(crate) fn to_json(&self) -> serde_json::Value {
        let mut object = self.fields().collect();
        self.labels.add_to_json(&mut object);
        object
    }
}

#[cfg(test)]
mod tests {
    use std::assert_matches;

    use super::*;

    #[test]
    fn a_name_needs_a_holder_and_a_currency_in_capitals() {
        let longest = format!("{}/EUR", "x".repeat(124));
        for name in ["a/E", "customer:42/savings/USD", "Zoë Müller/EUR", "42/A23456789012", &longest] {
            assert_eq!(name.parse::<Account>().map(|account| account.to_string()).as_deref(), Ok(name));
        }
        let why = |name: &[u8]| Account::from_bytes(name).expect_err("no name");
        assert_eq!([why(b"alice"), why(b"alice/")], [0; 2].map(|_| Invalid::NoCurrency("alice".into())));
        for name in ["alice/eur", "alice/1EUR", "alice/EUR ", "alice/€", "a/A234567890123"] {
            assert_eq!(why(name.as_bytes()), Invalid::Currency(name.into()));
        }
        for name in [&b"/EUR"[..], b"/a/EUR", b"a\n/EUR", b"\xff/EUR", "a\u{85}/EUR".as_bytes()] {
            assert_matches!(why(name), Invalid::Name(_), "{name:?}");
        }
        assert_eq!(why(format!("x{longest}").as_bytes()), Invalid::NameLength { bytes: 129 });
    }

    proptest::proptest! {
        #[test]
        fn the_short_test_takes_exactly_the_valid_names_in_ascii(name in "[a/ ~]{0,20}[\t\x7f\u{e9}]?[a/]{0,9}[A1a]{0,4}") {
            let is_valid = name.is_ascii() && Account::check(name.as_bytes()).is_ok();
            proptest::prop_assert_eq!(is_ascii_name(name.as_bytes()), is_valid);
        }

        #[test]
        fn a_pair_is_judged_like_its_two_names(names in ["[a/\t\u{e9}]{0,2}/?(EUR|E|eur|)"; 2]) {
            let [one, other] = names.each_ref().map(String::as_bytes);
            let is_pair = Account::is_name(one) && Account::is_name(other) && currency_of(one) == currency_of(other);
            proptest::prop_assert_eq!(Account::are_names_of_one_currency(one, other), is_pair);
        }
    }

    #[test]
    fn only_the_holder_world_is_the_world() {
        assert!(is_world(b"world/EUR"));
        assert!(
            ![&b"World/EUR"[..], b"worlds/EUR", b"world/x/EUR", b"{world}/EUR"].into_iter().any(is_world)
        );
    }

    #[test]
    fn the_holder_or_its_part_in_braces_decides_the_bucket() {
        // The check value of CRC-32C is 0xe3069283.
        assert_eq!(bucket_of(b"123456789/EUR"), 0x1283);
        for name in ["123456789/USD", "{123456789}/EUR", "x{123456789}{y}/z/EUR"] {
            assert_eq!(bucket_of(name.as_bytes()), 0x1283, "{name}");
        }
        assert_ne!(bucket_of(b"{}a/EUR"), bucket_of(b"{}b/EUR"));
    }

    #[test]
    fn a_freeze_adds_to_what_is_frozen() {
        let state = State::Open.frozen(Direction::In);
        assert!(state.stops(Direction::In) && !state.stops(Direction::Out));
        assert_eq!(state.frozen(Direction::Out), State::Frozen);
        assert_eq!(State::Frozen.frozen(Direction::In), State::Frozen);
    }
}
