//! Lists the state of a bank as [`Part`]s and tables, and builds a bank from the parts of an image.

use std::collections::BTreeMap;
use std::sync::Arc;

use super::Bank;
use crate::config::limits::{MORE_SESSIONS as MORE_SESSIONS_MAX, SESSION_WINDOW, SESSIONS};
use crate::config::rules::HIGHEST_LEVEL;
use crate::config::{Rules, Topology};
use crate::protocol::bank::accounts::Accounts;
use crate::protocol::bank::digest::Shares;
use crate::protocol::bank::expired::Expired;
use crate::protocol::bank::keys::{Clock, KeyEntry, Keys};
use crate::protocol::bank::locked::LockedAccounts;
use crate::protocol::bank::locks::{BundleRecord, Lock, LockTable, PlainRecord};
use crate::protocol::bank::part::{Part, StateTable};
use crate::protocol::bank::reservations::{Reservation, Reservations};
use crate::protocol::bank::session::SessionState;
use crate::protocol::bank::session_table::SessionTable;
use crate::protocol::bank::table::Table;
use crate::types::{ShardId, Slot, TxnId};

/// Clones of all tables of a bank, for an image.
#[derive(Clone, PartialEq, Eq, Hash, Debug)]
pub(crate) struct Tables(Expired, Table<Reservation>, SessionTable, LockTable, Table<KeyEntry>);

impl Tables {
    /// The tables in the order of an image.
    pub(crate) fn each_mut(&mut self) -> [&mut dyn StateTable; 5] {
        [&mut self.0, &mut self.1, &mut self.2, &mut self.3, &mut self.4]
    }
}

impl Bank {
    pub(in crate::protocol::bank) fn tables(&self) -> [&dyn StateTable; 5] {
        [&self.expired, self.reservations.table(), &self.sessions, &self.locks, &self.keys.table]
    }

    pub(in crate::protocol::bank) fn clone_tables(&self) -> Tables {
        let (reservations, keys) = (self.reservations.table().clone(), self.keys.table.clone());
        Tables(self.expired.clone(), reservations, self.sessions.clone(), self.locks.clone(), keys)
    }

    /// The sum of the shares of all tables.
    pub(super) fn share_of_tables(&self) -> u64 {
        self.tables().into_iter().map(StateTable::share).collect::<Shares>().sum()
    }

    /// The few parts that precede the tables.
    pub(in crate::protocol::bank) fn first_parts(&self) -> impl Iterator<Item = Part> + '_ {
        let floors = self.floors.iter().map(|(issuer, floor)| Part::Floor(*issuer, *floor));
        let rules = (self.rules != Rules::FIRST).then_some(Part::Rules(self.rules));
        let numbers = [Part::NextSession(self.next_session), Part::Trail(self.trail)];
        let more_sessions = self.more_sessions.then_some(Part::MoreSessions);
        let clock = self.keys.clock();
        let clock = (clock != Clock::default()).then_some(Part::Clock(clock));
        let total = (self.total_accounts > self.topology.accounts).then_some(self.total_accounts);
        let total = total.map(Part::TotalAccounts);
        numbers.into_iter().chain(rules).chain(more_sessions).chain(clock).chain(floors).chain(total)
    }

    /// The few parts that follow the tables.
    pub(in crate::protocol::bank) fn last_parts(&self) -> impl Iterator<Item = Part> + '_ {
        self.members.iter().map(|(server, member)| Part::Member(*server, *member))
    }

    /// A bank without any part. [`Bank::open_accounts`], [`Bank::put`] for each part, and
    /// [`Bank::complete`] build the bank of an image from it.
    pub(in crate::protocol::bank) fn blank(topology: Topology, shard: ShardId) -> Bank {
        let first = topology.placement().first_accounts(shard);
        Bank {
            topology,
            shard,
            first_account: *first.start(),
            first_count: (first.end() + 1 - first.start()) as usize,
            total_accounts: topology.accounts,
            rules: Rules::FIRST,
            highest_level: HIGHEST_LEVEL,
            accounts: Accounts::new(0, 0),
            locks: LockTable::default(),
            locked: LockedAccounts::default(),
            sessions: SessionTable::default(),
            session_window: SESSION_WINDOW,
            sessions_max: SESSIONS,
            more_sessions: false,
            more_sessions_max: MORE_SESSIONS_MAX,
            expired: Expired::default(),
            floors: BTreeMap::new(),
            next_session: 0,
            trail: 0,
            keys: Keys::default(),
            reservations: Reservations::default(),
            members: BTreeMap::new(),
            shares: Shares::default(),
            applied: Slot::ZERO,
        }
    }

    pub(in crate::protocol::bank) fn open_accounts(&mut self, accounts: Accounts) {
        self.accounts = accounts;
    }

    /// # Errors
    ///
    /// No bank can have this part together with the earlier ones.
    pub(in crate::protocol::bank) fn put(&mut self, part: Part) -> Result<(), String> {
        let known = match part {
            Part::NextSession(number) => std::mem::replace(&mut self.next_session, number) != 0,
            Part::Trail(trail) => std::mem::replace(&mut self.trail, trail) != 0,
            Part::Floor(issuer, floor) => self.floors.insert(issuer, floor).is_some(),
            Part::Session(session, state) => !self.sessions.insert(session, state),
            Part::Lock(id, record) => return self.put_lock(id, self.plain_lock(record)),
            Part::BundleLock(id, record) => return self.put_lock(id, self.bundle_lock(record)),
            Part::Rules(rules) => std::mem::replace(&mut self.rules, rules) != Rules::FIRST,
            Part::Member(server, member) => self.members.insert(server, member).is_some(),
            Part::MoreSessions => std::mem::replace(&mut self.more_sessions, true),
            Part::TotalAccounts(total) => {
                std::mem::replace(&mut self.total_accounts, total) != self.topology.accounts
            }
            Part::LaterAccounts(first, balances) => return self.put_accounts(first, &balances),
            Part::Clock(clock) => {
                let known = self.keys.clock() != Clock::default();
                self.keys.set_clock(clock);
                known
            }
            // All are inserted, whatever the first one says.
            Part::Keys(entries) => {
                entries.iter().filter(|entry| self.keys.table.insert(**entry).is_some()).count() > 0
            }
            Part::Reservations(all) => {
                if all.iter().any(|one| self.index(one.transfer.from).is_none()) {
                    return Err("it reserves money of another shard".into());
                }
                all.iter().filter(|one| self.reservations.insert(**one).is_some()).count() > 0
            }
            Part::Expired(first, last) => self.expired.insert(first, last),
        };
        if known { Err("a part of it comes twice".into()) } else { Ok(()) }
    }

    /// The lock that a record stands for. An image has no legs, so they are planned again.
    fn plain_lock(&self, record: PlainRecord) -> Option<Lock> {
        Some(Lock::plain(record, self.cross_shard_leg(&record.transfer).ok()?))
    }

    fn bundle_lock(&self, record: Arc<BundleRecord>) -> Option<Lock> {
        let mut legs = Vec::new();
        match (record.key.and_then(|key| self.reservations.get(key)), &record.transfers[..]) {
            (Some(reservation), [transfer]) if reservation.covers(transfer) => {
                legs.extend(self.post_legs(reservation, transfer));
            }
            (Some(_), _) => return None,
            (None, transfers) => self.net_legs(transfers.iter().copied(), |_| true, &mut legs).ok()?,
        }
        Some(Lock::bundle(record, &legs))
    }

    fn put_lock(&mut self, id: TxnId, lock: Option<Lock>) -> Result<(), String> {
        let lock = lock.ok_or_else(|| format!("{} cannot have voted YES on {id}", self.shard))?;
        let voted = |state: &SessionState| state.is_undecided(id.seq) && state.name(id.seq) == lock.name();
        if !self.sessions.get(id.session).is_some_and(voted) {
            return Err(format!("{id} has a lock and no vote of YES"));
        }
        if self.locks.get(&id).is_some() {
            return Err(format!("the lock of {id} comes twice"));
        }
        for leg in lock.legs() {
            if !self.rules.debits_at_vote() && self.accounts.get(leg.index).is_locked() {
                return Err(format!("{id} locks an account that another transaction has locked"));
            }
            self.mark_locked(*leg);
        }
        self.locks.insert(id, lock);
        Ok(())
    }

    /// Ends the construction. The caller has checked that the shares of all parts add up to
    /// `digest`.
    pub(in crate::protocol::bank) fn complete(&mut self, applied: Slot, digest: u64) -> Result<(), String> {
        if self.next_session == 0 {
            return Err("it lacks the number of the next session".into());
        }
        if self.accounts.len() != self.expected_accounts(self.total_accounts) {
            return Err(format!("it has {} accounts", self.accounts.len()));
        }
        self.locks.flush();
        self.applied = applied;
        self.shares = Shares::from_iter([digest.wrapping_sub(self.share_of_tables())]);
        Ok(())
    }
}
