//! The state of a shard, except its balances, as a sequence of parts.
//!
//! The digest has one share for each part (P4), and an image has the parts one after the other.

use std::collections::BTreeMap;
use std::sync::Arc;

use serde::{Deserialize, Serialize};

use super::Bank;
use super::digest::{
    EXPIRED, FLOOR, ISSUED, MORE_SESSIONS, TOTAL, TRAIL, bundle_share, clock_share, digest_balances,
    hold_share, key_share, member_share, reservation_share, session_share, share,
};
use super::effects::NewerRules;
use super::rules::rules_share;
use crate::codec;
use crate::config::limits::{MORE_SESSIONS as MORE_SESSIONS_MAX, SESSION_WINDOW, SESSIONS};
use crate::config::rules::HIGHEST_LEVEL;
use crate::config::{Rules, Topology};
use crate::protocol::bank::accounts::Accounts;
use crate::protocol::bank::expired::Expired;
use crate::protocol::bank::held::{HeldAccounts, Holder};
use crate::protocol::bank::holds::{BundleHold, Hold, Holds};
use crate::protocol::bank::image::ImageError;
use crate::protocol::bank::keys::{Clock, KeyEntry, Keys};
use crate::protocol::bank::pending::{Reservation, Reservations};
use crate::protocol::bank::session::SessionState;
use crate::protocol::bank::session_table::SessionTable;
use crate::types::{NodeId, Rejoined, Session, ShardId, Slot, Transfer, TxnId};

#[derive(Clone, Debug, Serialize, Deserialize)]
pub(in crate::protocol::bank) enum Part {
    NextSession(u64),
    Trail(u64),
    Floor(ShardId, u64),
    Session(Session, Arc<SessionState>),
    /// Follows the session that it belongs to.
    Hold(TxnId, Hold),
    Member(NodeId, Rejoined),
    /// Precedes all holds. A bank with the first rules has no such part.
    Rules(Rules),
    /// The first and the last session of a span of expired ones (T7).
    Expired(Session, Session),
    /// The shard issues more sessions than at first.
    MoreSessions,
    /// Follows the session that it belongs to.
    BundleHold(TxnId, Arc<BundleHold>),
    Clock(Clock),
    /// The keys of one bucket, or as many of them as fit into a part.
    Keys(Vec<KeyEntry>),
    /// The same for reservations. They precede all holds, which may spend them.
    Reservations(Vec<Reservation>),
    /// The number of accounts in the bank, if it has grown.
    TotalAccounts(u64),
    /// The balances of accounts with which the bank did not begin, and the number by which the
    /// digest knows the first of them. They precede everything that refers to accounts.
    LaterAccounts(u64, Vec<u64>),
}

/// The number of [`Part::Rules`] in its encoding, which its level follows.
const RULES_PART: u32 = 6;

impl Part {
    /// Decodes a part.
    ///
    /// # Errors
    ///
    /// No release writes such a part, or only later ones do.
    pub fn decode(bytes: &[u8]) -> Result<Part, ImageError> {
        // Later releases may give this part more fields, or put unknown parts behind it.
        if let Some((kind, [a, b, c, d, ..])) = bytes.split_first_chunk()
            && *kind == RULES_PART.to_le_bytes()
            && let level = u32::from_le_bytes([*a, *b, *c, *d])
            && level > HIGHEST_LEVEL
        {
            return Err(ImageError::NewerRules(NewerRules { level, release: None }));
        }
        Ok(codec::decode(bytes)?)
    }

    /// The part's share of the digest.
    pub fn share(&self) -> u64 {
        match self {
            Part::NextSession(number) => share(ISSUED, 0, *number),
            Part::Trail(trail) => share(TRAIL, 0, *trail),
            Part::Floor(issuer, floor) => share(FLOOR, u64::from(issuer.0), *floor),
            Part::Session(session, state) => session_share(*session, state),
            Part::Hold(id, hold) => hold_share(*id, hold),
            Part::Member(server, member) => member_share(*server, member),
            Part::Rules(rules) => rules_share(*rules),
            Part::Expired(first, last) => share(EXPIRED, first.0, last.0),
            Part::MoreSessions => share(MORE_SESSIONS, 0, 0),
            Part::BundleHold(id, hold) => bundle_share(*id, hold),
            Part::Clock(clock) => clock_share(clock),
            Part::Keys(entries) => entries.iter().map(key_share).fold(0, u64::wrapping_add),
            Part::Reservations(all) => all.iter().map(reservation_share).fold(0, u64::wrapping_add),
            Part::TotalAccounts(total) => share(TOTAL, 0, *total),
            Part::LaterAccounts(first, balances) => digest_balances(*first, balances.iter().copied()),
        }
    }
}

impl Bank {
    /// All parts except later accounts, ordered by kind.
    pub(super) fn parts(&self) -> impl Iterator<Item = Part> + '_ {
        let sessions = self.sessions.iter().map(|(session, state)| Part::Session(session, state.clone()));
        let singles = self.holds.singles().map(|(id, hold)| Part::Hold(id, hold.clone()));
        let bundles = self.holds.bundles().map(|(id, hold)| Part::BundleHold(id, Arc::new(hold.clone())));
        let holds = singles.chain(bundles);
        let keys = self.keys.table.iter().map(|entry| Part::Keys(vec![*entry]));
        let reserved = self.reservations.table().iter().map(|one| Part::Reservations(vec![*one]));
        let expired = self.expired.iter().map(|(first, last)| Part::Expired(first, last));
        let state = reserved.chain(sessions);
        self.first_parts().chain(expired).chain(state).chain(holds).chain(keys).chain(self.last_parts())
    }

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

    pub(in crate::protocol::bank) fn last_parts(&self) -> impl Iterator<Item = Part> + '_ {
        self.members.iter().map(|(server, member)| Part::Member(*server, *member))
    }

    /// A bank without any part. [`Bank::open_accounts`], [`Bank::put`] for each part, and
    /// [`Bank::complete`] build the bank of an image from it.
    pub(in crate::protocol::bank) fn blank(topology: Topology, shard: ShardId) -> Bank {
        let first = topology.accounts_of(shard);
        Bank {
            topology,
            shard,
            first_account: *first.start(),
            first_count: (first.end() + 1 - first.start()) as usize,
            total_accounts: topology.accounts,
            rules: Rules::FIRST,
            highest_level: HIGHEST_LEVEL,
            accounts: Accounts::new(0, 0),
            holds: Holds::default(),
            held: HeldAccounts::default(),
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
            digest: 0,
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
            Part::Hold(id, hold) => return self.put_hold(id, hold),
            Part::BundleHold(id, hold) => return self.put_bundle_hold(id, Arc::unwrap_or_clone(hold)),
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
            Part::Expired(first, last) => {
                let mut known = false;
                self.expired.insert(first, last, |_, _| known = true);
                known
            }
        };
        if known { Err("a part of it comes twice".into()) } else { Ok(()) }
    }

    fn put_hold(&mut self, id: TxnId, hold: Hold) -> Result<(), String> {
        let (account, index) = self
            .own_account(&hold.transfer)
            .ok_or_else(|| format!("{id} holds no account of {}", self.shard))?;
        self.check_vote(id, hold.name())?;
        if !self.rules.reserves() && self.accounts.get(index).is_held() {
            return Err(format!("two transactions lock account {account}"));
        }
        self.held.add(index, self.accounts.get(index).is_held(), self.change(&hold.transfer), Holder::Single);
        self.accounts.set_held(index, true);
        self.holds.insert(id, hold);
        Ok(())
    }

    fn put_bundle_hold(&mut self, id: TxnId, hold: BundleHold) -> Result<(), String> {
        self.check_vote(id, hold.name)?;
        if hold.transfers.iter().any(|transfer| self.own_account(transfer).is_none()) {
            return Err(format!("{id} holds an account that is not in {}", self.shard));
        }
        for (index, change) in self.hold_changes(&hold) {
            self.held.add(index, self.accounts.get(index).is_held(), change, Holder::Bundle);
            self.accounts.set_held(index, true);
        }
        self.holds.insert_bundle(id, hold);
        Ok(())
    }

    /// Checks that a hold belongs to an undecided YES.
    fn check_vote(&self, id: TxnId, name: Option<Transfer>) -> Result<(), String> {
        let voted = |state: &SessionState| state.is_undecided(id.seq) && state.name(id.seq) == name;
        let voted = self.sessions.get(id.session).is_some_and(voted);
        voted.then_some(()).ok_or_else(|| format!("{id} has a hold and no vote of YES"))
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
        (self.applied, self.digest) = (applied, digest);
        Ok(())
    }
}
