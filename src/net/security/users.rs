//! The users of a bank, and their rights. A user is *bound* if it is restricted to a list of
//! numbered accounts or of account names.

use std::collections::BTreeMap;
use std::fmt;
use std::ops::RangeInclusive;
use std::path::Path;
use std::str::FromStr;

use argon2::Argon2;
use argon2::password_hash::phc::PasswordHash;
use argon2::password_hash::{PasswordHasher, PasswordVerifier};
use serde::{Deserialize, Serialize};

use super::CREATE;
use super::certificate::{read_secret, require};
use super::error::{SecurityError, invalid};
use super::files::{SECRET, write};
use super::history::{self, UserHistory};
use super::names::NamePatterns;
use crate::base::os::whole;
use crate::base::types::{AccountId, NodeId, named_enum};
use crate::ledger::Account;

pub(crate) const FILE: &str = "users.toml";

/// Stored files may have lines after this prefix, which is read but never written. Such a line
/// looks like a comment, but is in force.
const HIDDEN: &str = "#: ";

/// The maximum length of a user's name.
const NAME_BYTES: usize = 64;
/// The maximum length of a password, so that it is a valid argument of `AUTH`.
pub(crate) const PASSWORD_BYTES: usize = 256;

/// Why a user, or a part of one, is invalid.
#[derive(Clone, PartialEq, Eq, Debug, thiserror::Error)]
pub enum UserError {
    #[error("{0:?} is no name for a user: it has 1 to {NAME_BYTES} lowercase letters, digits, - and _")]
    Name(String),
    #[error("a user cannot be called \"ca\", because the authority's files have this name")]
    ReservedName,
    #[error(
        "a new user cannot be called {0:?}: on a volume that ignores case, its files would be those of the server {1}; choose another name"
    )]
    ServerName(String, NodeId),
    #[error("{0:?} is no role; there are monitor, read, transfer and operator")]
    Role(String),
    #[error("{0:?} is no account or range; a list of accounts looks like \"1-1000, 2001\"")]
    Accounts(String),
    #[error(
        "{0:?} matches no named account, whose name ends with a currency such as /EUR; a list of patterns looks like \"customer:42:*, shop/EUR\""
    )]
    Names(String),
    #[error("an operator may debit all accounts, so it cannot have a list of them")]
    LimitedOperator,
    #[error("a password must be given here as its hash, which `bank user add --password` writes")]
    PlainPassword,
}

named_enum! {
    /// The operations that a user may perform. Each role includes those before it.
    #[derive(Clone, Copy, PartialEq, Eq, PartialOrd, Ord, Hash, Debug, Serialize, Deserialize)]
    #[serde(try_from = "String", rename_all = "lowercase")]
    pub enum UserRole {
        /// See the state and the metrics of the servers.
        Monitor => "monitor",
        /// See balances and transfers.
        Read => "read",
        /// Move money.
        Transfer => "transfer",
        /// Send admin commands to servers, and write to their logs as a coordinator.
        /// Other users hand whole transfers to a gateway, because a coordinator that prepared only
        /// the receiving half of a transfer could create money.
        Operator => "operator",
    }
}

impl FromStr for UserRole {
    type Err = UserError;

    fn from_str(text: &str) -> Result<UserRole, UserError> {
        UserRole::from_name(text).ok_or_else(|| UserError::Role(text.into()))
    }
}

impl TryFrom<String> for UserRole {
    type Error = UserError;

    fn try_from(text: String) -> Result<UserRole, UserError> {
        text.parse()
    }
}

/// Numbered accounts, as a list of numbers and ranges such as `1-1000, 2001`.
#[derive(Clone, PartialEq, Eq, Debug, Serialize, Deserialize)]
#[serde(try_from = "String", into = "String")]
pub struct AccountRanges(Vec<RangeInclusive<u64>>);

impl AccountRanges {
    pub(crate) fn all() -> AccountRanges {
        let whole_range = 1..=u64::MAX;
        AccountRanges(vec![whole_range])
    }
}

impl FromStr for AccountRanges {
    type Err = UserError;

    fn from_str(text: &str) -> Result<AccountRanges, UserError> {
        let wrong = |part: &str| UserError::Accounts(part.into());
        let number = |part: &str| part.trim().parse::<u64>().ok().filter(|number| *number > 0);
        let range = |part: &str| {
            let (first, last) = part.split_once('-').unwrap_or((part, part));
            let range = number(first).zip(number(last)).map(|(first, last)| first..=last);
            range.filter(|range| !range.is_empty()).ok_or_else(|| wrong(part.trim()))
        };
        if text.trim().eq_ignore_ascii_case("all") {
            return Ok(AccountRanges::all());
        }
        let parts = text.split([',', ';']).filter(|part| !part.trim().is_empty());
        let ranges: Vec<_> = parts.map(range).collect::<Result<_, _>>()?;
        if ranges.is_empty() { Err(wrong(text)) } else { Ok(AccountRanges(ranges)) }
    }
}

impl TryFrom<String> for AccountRanges {
    type Error = UserError;

    fn try_from(text: String) -> Result<AccountRanges, UserError> {
        text.parse()
    }
}

impl fmt::Display for AccountRanges {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        if *self == AccountRanges::all() {
            return f.write_str("all");
        }
        for (index, range) in self.0.iter().enumerate() {
            let first = range.start();
            let last = range.end();
            f.write_str(if index > 0 { ", " } else { "" })?;
            if first == last { write!(f, "{first}")? } else { write!(f, "{first}-{last}")? }
        }
        Ok(())
    }
}

impl From<AccountRanges> for String {
    fn from(accounts: AccountRanges) -> String {
        accounts.to_string()
    }
}

/// The rights and the password of one user.
///
/// A user with neither `accounts` nor `names` has access to all accounts of both kinds. A user with
/// only one of the two lists has access to no account of the other kind.
#[derive(Clone, PartialEq, Eq, Debug, Serialize, Deserialize)]
#[serde(deny_unknown_fields)]
pub struct User {
    pub role: UserRole,
    /// The numbered accounts that the user may debit. A user with this list may read all numbered
    /// accounts. With a role below `transfer`, the list allows no debit, and is kept for a later
    /// change of the role.
    #[serde(skip_serializing_if = "Option::is_none")]
    pub accounts: Option<AccountRanges>,
    /// The named accounts that the user may read, and with the role `transfer` debit and change.
    #[serde(skip_serializing_if = "Option::is_none")]
    pub names: Option<NamePatterns>,
    /// The right to create money and to freeze or close accounts: see [`User::has_treasury`].
    #[serde(default, skip_serializing_if = "std::ops::Not::not")]
    pub treasury: bool,
    /// The salted hash of the password, in the PHC string format. `None` if the user logs in with a
    /// certificate only.
    #[serde(skip_serializing_if = "Option::is_none")]
    pub password: Option<String>,
    /// Distinguishes this user from earlier ones of the same name, whose certificates have another
    /// generation. The first operator has none, and neither has a user from a file without
    /// generations.
    #[serde(skip_serializing_if = "Option::is_none")]
    pub generation: Option<String>,
}

impl User {
    /// Creates a user who is not bound to any accounts, and has no password and no generation.
    pub(crate) fn new(role: UserRole) -> User {
        User { role, accounts: None, names: None, treasury: false, password: None, generation: None }
    }

    /// Returns a random generation that no user has had.
    pub(crate) fn new_generation() -> String {
        format!("{:016x}", rand::random::<u64>())
    }

    /// Checks that the fields are consistent.
    ///
    /// # Errors
    ///
    /// An operator is bound to accounts, or the password is not a hash.
    pub fn check(&self) -> Result<(), UserError> {
        if self.is_bound() && self.role == UserRole::Operator {
            return Err(UserError::LimitedOperator);
        }
        // A damaged hash matches no password. It must not keep a server from starting.
        let is_hash = |text: &str| text.starts_with("$argon2") || PasswordHash::new(text).is_ok();
        match &self.password {
            Some(text) if !is_hash(text) => Err(UserError::PlainPassword),
            _ => Ok(()),
        }
    }

    /// Whether the user may take money from `account`.
    pub(crate) fn may_debit(&self, account: AccountId) -> bool {
        let is_listed = |listed: &AccountRanges| listed.0.iter().any(|range| range.contains(&account.0));
        self.role >= UserRole::Transfer && self.accounts.as_ref().map_or(!self.is_bound(), is_listed)
    }

    pub(crate) fn is_bound(&self) -> bool {
        self.accounts.is_some() || self.names.is_some()
    }

    /// Whether the user may read numbered accounts.
    pub(crate) fn may_read_numbered(&self) -> bool {
        self.role >= UserRole::Read && (self.accounts.is_some() || !self.is_bound())
    }

    /// Whether the user may read at least some named accounts.
    pub(crate) fn may_read_named(&self) -> bool {
        self.role >= UserRole::Read && (self.names.is_some() || !self.is_bound())
    }

    /// Whether the user may read `account`, and do with it what the user's role allows.
    pub(crate) fn may_access(&self, account: &Account) -> bool {
        self.may_access_name(account.as_bytes())
    }

    /// Like [`User::may_access`], for the name in an encoded request.
    pub(crate) fn may_access_name(&self, name: &[u8]) -> bool {
        self.may_read_named() && self.names.as_ref().is_none_or(|names| names.contain(name))
    }

    /// Whether the right `treasury` is in effect: always for operators, and with the role
    /// `transfer` if it was granted. With a lower role, a granted right is stored but has no
    /// effect.
    pub fn has_treasury(&self) -> bool {
        self.role == UserRole::Operator || self.role == UserRole::Transfer && self.treasury
    }
}

/// All users, and the history of their changes.
#[derive(Clone, Default, PartialEq, Eq, Debug)]
pub struct Users {
    pub by_name: BTreeMap<String, User>,
    pub(super) history: UserHistory,
}

impl From<BTreeMap<String, User>> for Users {
    fn from(by_name: BTreeMap<String, User>) -> Users {
        Users { by_name, history: UserHistory::default() }
    }
}

impl Users {
    /// Reads `users.toml` in `dir`, the directory of a bank's secrets.
    ///
    /// # Errors
    ///
    /// The file cannot be read or is invalid, or others can read it.
    pub fn load(dir: &Path) -> Result<Users, SecurityError> {
        let path = dir.join(FILE);
        require(&path, CREATE)?;
        let text = read_secret(&path, whole::USERS)?;
        let text = text.trim_start_matches('\u{feff}');
        let lines = text.split_inclusive('\n');
        let text: String = lines.map(|line| line.trim_start().strip_prefix(HIDDEN).unwrap_or(line)).collect();
        let by_name: BTreeMap<String, User> = toml::from_str(&text).map_err(|e| {
            let line =
                e.span().map_or(1, |span| text[..span.start.min(text.len())].matches('\n').count() + 1);
            SecurityError::Syntax { path: path.clone(), line, message: e.message().replace('\n', " ") }
        })?;
        for (name, user) in &by_name {
            let checked = check_name(name).and_then(|()| user.check());
            checked.map_err(|e| invalid(&path, format!("[{name}]: {e}")))?;
        }
        let mut users = Users::from(by_name);
        for (line, text) in (1..).zip(text.lines()) {
            let Some(entry) = text.strip_prefix(history::LINE) else { continue };
            if users.history.read_line(entry).is_none() {
                let message =
                    "this line of the change history is damaged; restore it from another copy of the file"
                        .into();
                return Err(SecurityError::Syntax { path, line, message });
            }
        }
        Ok(users)
    }

    /// Writes the users.
    ///
    /// # Errors
    ///
    /// The file cannot be written.
    pub fn store(&self, dir: &Path) -> Result<(), SecurityError> {
        write(&dir.join(FILE), &self.to_text(), SECRET)
    }

    /// Returns the contents of `users.toml`.
    pub(crate) fn to_text(&self) -> String {
        let mut text = String::from(
            "# The users of this bank; see `bank user --help`. Once the bank holds them, it ignores edits by hand.\n",
        );
        for (name, user) in &self.by_name {
            let fields = toml::to_string(user).expect("a table of texts");
            text += &format!("\n[{name}]\n{fields}");
        }
        let lines: String = self.history.lines().map(|line| format!("{}{line}\n", history::LINE)).collect();
        if !lines.is_empty() {
            text += &format!(
                "\n# The history of changes, by which the bank tells new ones from old ones. Keep it.\n{lines}"
            );
        }
        text
    }
}

/// Validates the name of a user, which is also used in file names. Two such names never differ only
/// in case or in their Unicode form.
///
/// # Errors
///
/// The name is empty, too long, or `ca`, or has other characters than lowercase letters, digits,
/// `-` and `_`.
pub(crate) fn check_name(name: &str) -> Result<(), UserError> {
    let is_plain =
        |byte: u8| byte.is_ascii_lowercase() || byte.is_ascii_digit() || matches!(byte, b'-' | b'_');
    if name.is_empty() || name.len() > NAME_BYTES || !name.bytes().all(is_plain) {
        return Err(UserError::Name(name.into()));
    }
    if name == "ca" { Err(UserError::ReservedName) } else { Ok(()) }
}

/// Validates the name of a new user. Earlier releases accepted names such as `s1`, so
/// [`check_name`] still does.
///
/// # Errors
///
/// The name is invalid, or differs only in case from that of a present or future server.
pub(crate) fn check_new_name(name: &str) -> Result<(), UserError> {
    check_name(name)?;
    match server_named_like(name) {
        Some(server) => Err(UserError::ServerName(name.into(), server)),
        None => Ok(()),
    }
}

/// Returns the server whose name is `name`, if case is ignored.
pub(super) fn server_named_like(name: &str) -> Option<NodeId> {
    let server = NodeId(name.get(1..)?.parse().ok()?);
    (server.0 > 0 && server.to_string().eq_ignore_ascii_case(name)).then_some(server)
}

/// Hashes a password with a new salt.
pub(crate) fn hash_password(password: &str) -> String {
    let hash = Argon2::default().hash_password(password.as_bytes());
    hash.expect("a random salt, and a password below 4 GiB").to_string()
}

/// Whether `password` matches `hash`. This is slow on purpose.
pub(crate) fn verify_password(password: &[u8], hash: &str) -> bool {
    let parsed = PasswordHash::new(hash);
    parsed.is_ok_and(|hash| Argon2::default().verify_password(password, &hash).is_ok())
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn accounts_are_read_as_people_write_them() {
        for (text, shown) in [("1-1000, 2001", "1-1000, 2001"), (" 5 ; 7 - 9 ", "5, 7-9"), ("3-3,", "3")] {
            let accounts: AccountRanges = text.parse().expect(text);
            assert_eq!(accounts.to_string(), shown);
        }
        for (text, wrong) in [("", ""), ("9-7", "9-7"), ("0", "0"), ("1, all", "all"), ("1-2-3", "1-2-3")] {
            assert_eq!(text.parse::<AccountRanges>(), Err(UserError::Accounts(wrong.into())));
        }
    }

    #[test]
    fn a_role_includes_the_lower_ones_and_accounts_limit_it() {
        let user = |role, accounts: Option<&str>| {
            let accounts = accounts.map(|text| text.parse().expect("accounts"));
            User { accounts, ..User::new(role) }
        };
        assert!(!user(UserRole::Read, None).may_debit(AccountId(1)));
        assert!(user(UserRole::Transfer, None).may_debit(AccountId(1)));
        assert!(user(UserRole::Operator, Some("2-4")).check().is_err());
        let bound = user(UserRole::Transfer, Some("2-4"));
        assert!(bound.check().is_ok() && !user(UserRole::Read, Some("2-4")).may_debit(AccountId(2)));
        let typed = User { password: Some("abc123".into()), ..user(UserRole::Read, None) };
        assert_eq!(typed.check(), Err(UserError::PlainPassword));
        assert_eq!([1, 2, 4, 5].map(|a| bound.may_debit(AccountId(a))), [false, true, true, false]);
    }

    #[test]
    fn a_hash_with_a_damaged_salt_locks_out_only_its_user() {
        let whole = hash_password("x");
        let salt = whole.split('$').nth(4).expect("a salt");
        for damaged in ["YWJj", "YWJjZGVm", "YWJjZGVm.2hpams", "YWJjZGVm-2hpams", "YWJjZGVmZ2hpamt"] {
            let hash = whole.replace(salt, damaged);
            assert!(!verify_password(b"x", &hash), "{hash}");
            assert_eq!(
                User { password: Some(hash), ..User::new(UserRole::Read) }.check(),
                Ok(()),
                "{damaged}"
            );
        }
    }

    #[test]
    fn users_are_stored_as_plain_toml_and_load_unchanged() {
        let dir = tempfile::tempdir().expect("a directory");
        let accounts = "2-4".parse().ok();
        let generation = Some(User::new_generation());
        let shop = User { accounts, generation, treasury: true, ..User::new(UserRole::Transfer) };
        let paused = User { role: UserRole::Read, ..shop.clone() };
        let names = r#"o'b"r\ien#*, shop/EUR"#.parse().ok();
        let app = User { names, password: Some(hash_password("x")), ..User::new(UserRole::Transfer) };
        let by_name = BTreeMap::from([("shop".into(), shop), ("7".into(), paused), ("app".into(), app)]);

        let users = Users::from(by_name.clone());
        users.store(dir.path()).expect("a file");
        assert_eq!(Users::load(dir.path()).ok(), Some(users));
        let text = std::fs::read_to_string(dir.path().join(FILE)).expect("the file");
        assert_eq!(toml::from_str(&text), Ok(by_name));
    }

    #[test]
    fn lines_that_earlier_releases_have_hidden_are_in_force() {
        let dir = tempfile::tempdir().expect("a directory");
        let load = |text: &str| {
            write(&dir.path().join(FILE), text, SECRET).expect("a file");
            Users::load(dir.path()).map_err(|e| e.to_string())
        };

        let app = User { names: "a*".parse().ok(), ..User::new(UserRole::Read) };
        let users = Users::from(BTreeMap::from([("app".into(), app)]));
        assert_eq!(load("#: [app]\n#: role = 'read'\n#: names = 'a*'"), Ok(users.clone()));
        assert_eq!(load("[app]\nrole = 'read'\n#: names = 'a*'"), Ok(users));
        assert!(load("[app]\nrole = 'operator'\nnames = 'a*'").is_err());
    }

    #[test]
    fn names_that_could_be_files_of_others_are_refused() {
        for name in ["", "S1", "../x", "a b", "ca", "é", &"a".repeat(65)] {
            assert!(check_name(name).is_err(), "{name}");
        }
        assert!(check_name("shop-1_a").is_ok());
    }

    #[test]
    fn a_name_like_a_servers_is_refused_only_for_a_new_user() {
        for name in ["s1", "s10", "s65535"] {
            assert!(check_new_name(name).is_err() && check_name(name).is_ok(), "{name}");
        }
        for name in ["s", "s0", "s01", "s1a", "s-1", "t1", "s65536"] {
            assert_eq!(check_new_name(name), Ok(()));
        }
    }
}
