//! The times at which users were added, changed and removed, and the revoked certificates (U1).
//!
//! With these times, the users become [`Records`], so that the copies in files, servers and shards
//! can be merged in any order. A user's version is the time at which it was added, followed by the
//! time of its last change. A removal is recorded like a user that is added at that time and can
//! never be changed. It therefore wins over every change of an earlier user, even one that is made
//! later in an old file, and only a new user of the same name replaces it.
//!
//! The bank *takes the users over* when it first stores them in its shards.

use std::collections::{BTreeMap, BTreeSet};
use std::time::{SystemTime, UNIX_EPOCH};

use super::certificate::parse_serial;
use super::users::{User, UserRole, Users, check_name};
use crate::base::types::records::{Record, Records, Version};

/// The prefix of a line of the history in `users.toml`. The line is a comment for TOML.
pub(super) const LINE: &str = "#:: ";

/// The second half of the version of a removal.
const REMOVED: u64 = u64::MAX;
/// An upper bound on times. No clock reaches it, and adding to it does not overflow.
const MAX_TIME: u64 = 1 << 62;
/// The most by which the clock of a command may be ahead of that of a server: a day, in
/// microseconds.
const MAX_LEAD: u64 = 86_400_000_000;

/// The keys of records. `USER` and `REVOKED` are prefixes.
const SINCE: &str = "since";
const USER: &str = "user ";
const REVOKED: &str = "revoked ";

/// The history of the users. Times are microseconds since 1970. A user that no command has dated
/// has the version `(0, 0)`.
#[derive(Clone, Default, PartialEq, Eq, Debug)]
pub(super) struct UserHistory {
    /// The time at which the bank took the users over.
    since: Option<u64>,
    versions: BTreeMap<String, Version>,
    /// The holders of revoked certificates, by serial number.
    revoked: BTreeMap<String, String>,
}

/// The differences between a file and the users of the bank, after the bank has accepted the file's
/// new changes.
#[derive(Default, PartialEq, Eq, Debug)]
pub(crate) struct UsersFileDifference {
    /// Whether some changes are missing from the file.
    pub is_behind: bool,
    /// The users for which the file has a change that the bank does not accept, such as an edit by
    /// hand.
    pub ignored: Vec<String>,
}

impl UserHistory {
    /// Applies one `line` of the history, without its prefix. Returns `None` if it is malformed.
    pub(super) fn read_line(&mut self, line: &str) -> Option<()> {
        let time = |word: &str| word.parse().ok().filter(|time| *time < MAX_TIME);
        let user = |name: &str| check_name(name).ok().map(|()| name.to_string());
        match line.split_whitespace().collect::<Vec<_>>()[..] {
            ["since", at] => self.since = Some(time(at)?),
            ["changed", name, added, at] => _ = self.versions.insert(user(name)?, (time(added)?, time(at)?)),
            ["removed", name, at] => _ = self.versions.insert(user(name)?, (time(at)?, REMOVED)),
            ["revoked", serial, holder] => _ = self.revoked.insert(parse_serial(serial)?, holder.into()),
            _ => return None,
        }
        Some(())
    }

    /// Returns the lines of the history, without their prefix.
    pub(super) fn lines(&self) -> impl Iterator<Item = String> {
        let versions = self.versions.iter().map(|(name, version)| match version {
            (at, REMOVED) => format!("removed {name} {at}"),
            (added, at) => format!("changed {name} {added} {at}"),
        });
        let revoked = self.revoked.iter().map(|(serial, holder)| format!("revoked {serial} {holder}"));
        self.since.map(|at| format!("since {at}")).into_iter().chain(versions).chain(revoked)
    }

    /// Returns the time for a new change. It is later than all earlier ones, even if this clock is
    /// behind.
    fn next_time(&self) -> u64 {
        let clock = SystemTime::now().duration_since(UNIX_EPOCH).unwrap_or_default().as_micros() as u64;
        let times = self.versions.values().map(|(added, at)| if *at == REMOVED { *added } else { *at });
        times.chain(self.since).map(|time| time + 1).fold(clock, u64::max)
    }

    fn version(&self, name: &str) -> Version {
        self.versions.get(name).copied().unwrap_or_default()
    }
}

impl Users {
    /// Whether the bank has taken these users over.
    pub(crate) fn are_stored_in_bank(&self) -> bool {
        self.history.since.is_some()
    }

    pub(crate) fn has_operator(&self) -> bool {
        self.by_name.values().any(|user| user.role == UserRole::Operator)
    }

    /// The holders of revoked certificates, by serial number.
    pub(crate) fn revoked(&self) -> &BTreeMap<String, String> {
        &self.history.revoked
    }

    /// Marks these users as the ones that the bank takes over.
    pub(crate) fn hand_over(&mut self) {
        self.history.since = Some(self.history.next_time());
    }

    /// Adds or changes a user.
    pub(crate) fn set(&mut self, name: &str, user: User) {
        let now = self.history.next_time();
        let added = match self.record_of(name) {
            Some(record) if self.by_name.contains_key(name) => record.version.0,
            _ => now,
        };
        self.history.versions.insert(name.into(), (added, now));
        self.by_name.insert(name.into(), user);
    }

    /// Removes a user permanently. Returns `None` if there is no such user.
    pub(crate) fn remove(&mut self, name: &str) -> Option<User> {
        let user = self.by_name.remove(name)?;
        self.history.versions.insert(name.into(), (self.history.next_time(), REMOVED));
        Some(user)
    }

    pub(crate) fn revoke(&mut self, serial: &str, holder: &str) {
        self.history.revoked.entry(serial.into()).or_insert_with(|| holder.into());
    }

    fn names(&self) -> BTreeSet<&String> {
        self.by_name.keys().chain(self.history.versions.keys()).collect()
    }

    fn record_of(&self, name: &str) -> Option<Record> {
        let version = self.history.version(name);
        let Some(user) = self.by_name.get(name) else {
            return (version.1 == REMOVED).then_some(Record { version, value: Vec::new() });
        };
        // A removed user that was put back by hand has no date.
        let version = if version.1 == REMOVED { Version::default() } else { version };
        Some(Record { version, value: serde_json::to_vec(user).expect("a table of texts") })
    }

    fn revocations(&self) -> impl Iterator<Item = (String, Record)> {
        self.history.revoked.iter().map(|(serial, holder)| {
            (format!("{REVOKED}{serial}"), Record { version: (0, 0), value: holder.clone().into() })
        })
    }

    /// Converts the users to the form in which servers exchange and store them.
    pub(crate) fn to_records(&self) -> Records {
        let user = |name: &String| Some((format!("{USER}{name}"), self.record_of(name)?));
        // If two commands hand the users over at once, the earlier time wins.
        let since = |at: u64| (SINCE.to_string(), Record { version: (MAX_TIME - at, 0), value: Vec::new() });
        let users = self.names().into_iter().filter_map(user);
        users.chain(self.revocations()).chain(self.history.since.map(since)).collect()
    }

    /// Reverses [`Users::to_records`]. A user that only a later release understands has no rights.
    pub(crate) fn from_records(records: &Records) -> Users {
        let mut users = Users::default();
        let is_in_range = |(added, at): Version| added <= MAX_TIME && (at <= MAX_TIME || at == REMOVED);
        for (key, Record { version, value }) in
            records.iter().filter(|(_, record)| is_in_range(record.version))
        {
            if let Some(name) = key.strip_prefix(USER).filter(|name| check_name(name).is_ok()) {
                if *version != (0, 0) {
                    users.history.versions.insert(name.into(), *version);
                }
                if let Ok(user) = serde_json::from_slice::<User>(value)
                    && user.check().is_ok()
                {
                    users.by_name.insert(name.into(), user);
                }
            } else if let Some(serial) = key.strip_prefix(REVOKED) {
                users.revoke(serial, &String::from_utf8_lossy(value));
            } else if key == SINCE {
                users.history.since = Some(MAX_TIME.saturating_sub(version.0));
            }
        }
        users
    }

    /// Whether a command with a correct clock can have written `records`. A date in the far future
    /// would win over all later changes.
    pub(crate) fn are_plausible(records: &Records) -> bool {
        let latest = UserHistory::default().next_time() + MAX_LEAD;
        records.iter().all(|(key, Record { version: (added, at), .. })| match key.as_str() {
            SINCE => (MAX_TIME - latest..=MAX_TIME).contains(added),
            _ => {
                (key.starts_with(USER) || key.starts_with(REVOKED))
                    && *added <= latest
                    && (*at <= latest || *at == REMOVED)
            }
        })
    }

    /// Returns the records that the `bank` accepts from this file: revocations, removals, and the
    /// changes that commands have made since it took the users over. Anything older may be a user
    /// who was removed before.
    pub(crate) fn changes_for(&self, bank: &Users) -> Records {
        let since = bank.history.since.unwrap_or(REMOVED);
        let changes = self.names().into_iter().filter_map(|name| {
            let record = self.record_of(name)?;
            // A user whom the bank has never had may be one who was removed before the bank took
            // the users over.
            let (added, changed) = record.version;
            let date = if changed == REMOVED || bank.record_of(name).is_some() { changed } else { added };
            let is_new = date > since && record.version > bank.history.version(name);
            is_new.then(|| (format!("{USER}{name}"), record))
        });
        let revocations: Records = self.revocations().collect();
        let revocations = revocations.newer_than(&bank.revocations().collect());
        changes.chain(revocations.iter().map(|(key, record)| (key.clone(), record.clone()))).collect()
    }

    /// Compares this file with the users of the bank.
    pub(crate) fn difference_from(&self, bank: &Users) -> UsersFileDifference {
        let is_behind = bank.revoked().keys().any(|serial| !self.revoked().contains_key(serial));
        let mut difference = UsersFileDifference { is_behind, ignored: Vec::new() };
        for name in self.names().union(&bank.names()) {
            if self.by_name.get(*name) == bank.by_name.get(*name) {
                continue;
            }
            match self.history.version(name) < bank.history.version(name) {
                true => difference.is_behind = true,
                false => difference.ignored.push(name.to_string()),
            }
        }
        difference
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    const SERIAL: &str = "7f000102030405060708090a0b0c0d0e0f101112";

    fn user(role: UserRole) -> User {
        User { generation: Some(User::new_generation()), ..User::new(role) }
    }

    /// A file whose users have no versions, and a bank that has taken it over.
    fn file_and_bank() -> (Users, Users) {
        let all = [("operator", UserRole::Operator), ("shop", UserRole::Transfer)];
        let by_name = all.map(|(name, role)| (name.to_string(), User::new(role))).into();
        let file = Users { by_name, ..Users::default() };
        let mut bank = file.clone();
        bank.hand_over();
        (file, bank)
    }

    fn after_reading(bank: &Users, file: &Users) -> Users {
        let mut records = bank.to_records();
        records.merge(&file.changes_for(bank));
        Users::from_records(&records)
    }

    /// Lets the next change of a file follow those of the bank, whatever the clock does.
    fn later_than(bank: &Users, file: &mut Users) {
        file.history.since = Some(bank.history.next_time());
    }

    #[test]
    fn no_file_revives_a_removed_user_or_certificate() {
        let (mut file, mut bank) = file_and_bank();
        bank.remove("shop").expect("a user");
        bank.revoke(SERIAL, "operator");
        assert_eq!(after_reading(&bank, &file), bank);
        assert_eq!(file.difference_from(&bank), UsersFileDifference { is_behind: true, ignored: Vec::new() });
        // Somebody changes the user later, in a file that lacks its removal.
        later_than(&bank, &mut file);
        file.set("shop", User::new(UserRole::Read));
        assert_eq!(after_reading(&bank, &file), bank, "U1");
        // That change does not displace a new user of the same name either.
        bank.set("shop", user(UserRole::Transfer));
        later_than(&bank, &mut file);
        file.set("shop", User::new(UserRole::Operator));
        assert_eq!(after_reading(&bank, &file), bank, "U1");
    }

    #[test]
    fn a_change_in_an_old_file_revives_no_user_who_left_before_the_bank_took_over() {
        let (mut file, mut bank) = file_and_bank();
        bank.by_name.remove("shop");
        later_than(&bank, &mut file);
        file.set("shop", User::new(UserRole::Transfer));
        assert_eq!(after_reading(&bank, &file), bank, "U1");
    }

    #[test]
    fn a_date_in_the_far_future_is_not_plausible() {
        let (_, mut bank) = file_and_bank();
        bank.remove("shop").expect("a user");
        bank.revoke(SERIAL, "operator");
        assert!(Users::are_plausible(&bank.to_records()));
        bank.history.versions.insert("operator".into(), (0, MAX_TIME));
        assert!(!Users::are_plausible(&bank.to_records()));
    }

    #[test]
    fn the_bank_takes_what_commands_have_changed_in_an_old_file() {
        let (mut file, mut bank) = file_and_bank();
        bank.set("till", user(UserRole::Read));
        later_than(&bank, &mut file);
        file.set("app", user(UserRole::Read));
        file.remove("shop").expect("a user");
        file.revoke(SERIAL, "operator");
        let merged = after_reading(&bank, &file);
        assert_eq!(merged.by_name.keys().collect::<Vec<_>>(), ["app", "operator", "till"]);
        assert!(merged.revoked().contains_key(SERIAL) && file.changes_for(&merged).is_empty());
    }

    #[test]
    fn edits_and_users_from_before_the_bank_took_over_are_ignored_and_named() {
        let (mut file, mut bank) = file_and_bank();
        file.set("early", user(UserRole::Read));
        bank.history.since = Some(file.history.next_time());
        file.by_name.insert("typed".into(), User::new(UserRole::Operator));
        file.by_name.insert("operator".into(), User::new(UserRole::Transfer));
        file.by_name.remove("shop");
        assert_eq!(after_reading(&bank, &file), bank);
        assert_eq!(file.difference_from(&bank).ignored, ["early", "operator", "shop", "typed"]);
    }

    #[test]
    fn a_file_keeps_the_history_where_older_releases_skip_it() {
        let dir = tempfile::tempdir().expect("a directory");
        let (_, mut users) = file_and_bank();
        users.set("app", user(UserRole::Read));
        users.remove("shop").expect("a user");
        users.revoke(SERIAL, "S2");
        users.store(dir.path()).expect("a file");
        assert_eq!(Users::load(dir.path()).ok(), Some(users));
        let path = dir.path().join("users.toml");
        let text = std::fs::read_to_string(&path).expect("the file");
        assert_eq!(
            text.parse::<toml::Table>().expect("TOML").keys().collect::<Vec<_>>(),
            ["app", "operator"]
        );
        std::fs::write(&path, text.replace("removed shop ", "removed shop x")).expect("room");
        let refusal = Users::load(dir.path()).expect_err("a damaged line").to_string();
        assert!(refusal.contains("users.toml:") && refusal.contains("history"), "{refusal}");
    }
}
