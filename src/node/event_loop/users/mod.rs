//! Keeps a server's list of users in sync with that of the whole bank (U1, U2).
//!
//! A server merges the user records from its shard's state, its file `users.toml`, its neighbours
//! and operators, and enforces the result at once. Its *neighbours* are its witnesses, and all
//! servers of the first cluster if its own has not joined the bank yet. Neighbours exchange *notes*
//! with a digest of their records every second, and send the records if the digests differ. A
//! leader proposes the records that its shard has not stored yet. No shard orders the changes, so a
//! user can be removed no matter which clusters are down.

mod gate;

use std::collections::BTreeSet;
use std::sync::Arc;
use std::time::Duration;

use crate::bank::UserRecords;
use crate::base::codec::{Opener, kind};
use crate::base::config::limits::WITNESS_REACH;
use crate::base::types::records::Records;
use crate::base::types::{NodeId, ShardId, Time};
use crate::base::vec_map::VecMap;
use crate::net::refusals;
use crate::net::security::Security;
use crate::net::security::users::{self, Users};
use crate::paxos::Standing;
use crate::shard::witness::witnesses;
use crate::shard::{Input, Shard};
use crate::transport::admin::command::AdminCommand;
use crate::transport::admin::findings::{Finding, FindingKind};
use crate::transport::admin::users::{NOTE_TAG, UsersAnswer, UsersNote, UsersRequest};
use crate::transport::connections::Conns;
use crate::transport::connections::login::Login;

use gate::{Gate, UserAdmission};

/// The minimum interval between two checks of the state and the file, and between two notes.
const TICK_INTERVAL: Duration = Duration::from_millis(20);
const COMPARE_INTERVAL: Duration = Duration::from_secs(1);
/// The interval at which a server that has just started sends notes to its neighbours, and at which
/// a leader retries a proposal.
const RETRY_INTERVAL: Duration = Duration::from_millis(200);
/// The maximum number of users that a finding lists by name.
const MAX_LISTED_USERS: usize = 3;

const UNCONFIRMED: &str = "it has heard from no leader since it started, so it cannot tell which users \
                           were removed meanwhile, and serves no user; start a majority of a cluster";
const UNKNOWN_CLUSTER: &str = "no older cluster has told it who the users are, so it serves none; restart \
                               the older servers with the configuration that lists this one";

pub(super) struct UserKeeper {
    me: NodeId,
    /// The identity with which this server opens connections to its peers.
    as_peer: Opener,
    security: Arc<Security>,
    neighbours: BTreeSet<NodeId>,
    /// The message with which users are refused while the gate is closed.
    refusal_message: &'static str,
    /// The merged records from all sources.
    known: UserRecords,
    /// The users in `known`. They are enforced once [the bank manages
    /// them](Users::are_stored_in_bank).
    users: Arc<Users>,
    /// The digest that the records in the shard's state had when they were last merged.
    merged_state: u64,
    /// The users of the file, and the digest of `known`, at the time of their last comparison.
    compared: Option<(Arc<Users>, u64)>,
    file_finding: Option<Finding>,
    /// `None` once users are served.
    gate: Option<Gate>,
    deferred_commands: VecMap<usize, AdminCommand>,
    /// The neighbours that are due a note, each with whether the note includes the records.
    due_notes: VecMap<NodeId, bool>,
    /// The digest that was last announced to all neighbours, and whether this server led at that
    /// time.
    announced: (u64, bool),
    tick_at: Time,
    announce_at: Time,
    propose_at: Time,
}

/// Returns the servers with which this one compares its users.
fn neighbours(shard: &Shard) -> BTreeSet<NodeId> {
    let mut neighbours =
        BTreeSet::from_iter(witnesses(shard.topology(), shard.roster(), shard.id(), WITNESS_REACH));
    if shard.shard().0 > shard.bank().ledger().joined_clusters() {
        neighbours.extend(shard.roster().servers_of(ShardId(1)));
    }
    neighbours
}

impl UserKeeper {
    pub(super) fn follow_roster(&mut self, shard: &Shard) {
        self.neighbours = neighbours(shard);
    }

    /// Creates the keeper. Returns `None` in a bank without security.
    pub(super) fn start(now: Time, as_peer: Opener, shard: &Shard, conns: &mut Conns) -> Option<UserKeeper> {
        let security = conns.context.security()?.clone();
        let me = shard.id();
        let roster = shard.roster();
        let neighbours = neighbours(shard);
        let counted = shard.bank().ledger().joined_clusters();
        let is_unjoined = shard.shard().0 > counted;
        // U2: wait only for clusters that have joined the bank. The leader of any other cluster may
        // never have received the bank's users.
        let shards = neighbours.iter().chain([&me]).map(|server| roster.shard_of(*server));
        let awaited = shards.filter(|shard| shard.0 <= counted).collect();
        let mut keeper = UserKeeper {
            me,
            as_peer,
            gate: security.is_required().then(|| Gate::new(now, awaited)),
            deferred_commands: VecMap::new(),
            security,
            neighbours,
            refusal_message: if is_unjoined { UNKNOWN_CLUSTER } else { UNCONFIRMED },
            known: UserRecords::default(),
            users: Arc::default(),
            merged_state: 0,
            compared: None,
            file_finding: None,
            due_notes: VecMap::new(),
            announced: (0, false),
            tick_at: now,
            announce_at: now,
            propose_at: now,
        };
        keeper.merge_state(shard, conns);
        keeper.update_gate(now, shard, conns);
        Some(keeper)
    }

    /// Returns the time at which [`UserKeeper::tick`] has work to do even if no event arrives.
    pub(super) fn next_deadline(&self, shard: &Shard) -> Option<Time> {
        let is_unstored = shard.leads_up_to_date() && !self.is_stored(shard);
        (self.gate.is_some() || !self.due_notes.is_empty() || is_unstored).then_some(self.tick_at)
    }

    /// Returns the reason why no user is served, if the wait for a leader has timed out.
    pub(super) fn refusal(&self, now: Time) -> Option<&'static str> {
        let is_refused = self.gate.as_ref().is_some_and(|gate| gate.admission(now) == UserAdmission::Refused);
        is_refused.then_some(self.refusal_message)
    }

    /// Defers the command of an operator while requests are deferred. Otherwise returns the
    /// command.
    pub(super) fn defer(&mut self, now: Time, token: usize, command: AdminCommand) -> Option<AdminCommand> {
        if !self.is_deferring_commands(now) {
            return Some(command);
        }
        // An operator waits for each answer, so one command per connection is enough.
        self.deferred_commands.insert(token, command);
        None
    }

    /// Returns the deferred commands by connection, once requests are no longer deferred.
    pub(super) fn release(&mut self, now: Time) -> VecMap<usize, AdminCommand> {
        if self.is_deferring_commands(now) {
            VecMap::new()
        } else {
            std::mem::take(&mut self.deferred_commands)
        }
    }

    fn is_deferring_commands(&self, now: Time) -> bool {
        self.gate.as_ref().is_some_and(|gate| gate.admission(now) != UserAdmission::Refused)
    }

    pub(super) fn findings(&self, now: Time) -> impl Iterator<Item = Finding> {
        let unconfirmed =
            self.refusal(now).map(|why| Finding::new(FindingKind::UsersUnconfirmed, why).unready());
        unconfirmed.into_iter().chain(self.file_finding.clone())
    }

    /// Does the periodic work. On a leader, returns the input that proposes records which the shard
    /// has not stored yet.
    pub(super) fn tick(&mut self, now: Time, shard: &Shard, conns: &mut Conns) -> Option<Input> {
        if now < self.tick_at {
            return None;
        }
        self.tick_at = now + TICK_INTERVAL;
        self.merge_state(shard, conns);
        self.merge_file(conns);
        self.update_gate(now, shard, conns);
        self.send_notes(now, shard, conns);
        let proposes = self.propose_at <= now && shard.leads_up_to_date() && !self.is_stored(shard);
        if !proposes {
            return None;
        }
        self.propose_at = now + RETRY_INTERVAL;
        Some(Input::Users(self.known.records().clone()))
    }

    /// Whether the shard's state has exactly the known records.
    fn is_stored(&self, shard: &Shard) -> bool {
        shard.bank().users().digest() == self.known.digest()
    }

    /// Merges `records` into the known ones. If the bank manages the users, enforces the result,
    /// and closes the connections whose logins are outdated by it.
    fn merge(&mut self, records: &Records, conns: &mut Conns) {
        if !self.known.merge(records) {
            return;
        }
        self.users = Arc::new(Users::from_records(self.known.records()));
        self.propose_at = Time::default();
        if self.users.are_stored_in_bank() {
            let users = self.users.by_name.len();
            let revoked = self.users.revoked().len();
            log::info!("{}: the bank's users are in force; users: {users}, revocations: {revoked}", self.me);
            self.security.set_users_of_bank(self.users.clone());
            conns.end_outdated_logins();
        }
    }

    fn merge_state(&mut self, shard: &Shard, conns: &mut Conns) {
        let stored = shard.bank().users();
        if stored.digest() != self.merged_state && !shard.is_silent() {
            self.merged_state = stored.digest();
            self.merge(stored.records(), conns);
        }
    }

    /// Checks that the bank may accept `records`.
    fn check_merge(&self, records: &Records) -> Result<(), &'static str> {
        let mut merged = Records::clone(self.known.records());
        merged.merge(records);
        let users = Users::from_records(&merged);
        if !Users::are_plausible(records) {
            Err("a change is dated more than a day ahead of this server's clock")
        } else if !records.newer_than(&merged).is_empty() {
            Err("the bank has no capacity for more users and revocations")
        } else if !users.are_stored_in_bank() || !users.has_operator() {
            Err("no operator would be left")
        } else {
            Ok(())
        }
    }

    /// Merges the changes that commands have made in the file, and reports any other difference as
    /// a finding.
    fn merge_file(&mut self, conns: &mut Conns) {
        let Ok(file) = self.security.users_of_file() else { return };
        if !self.users.are_stored_in_bank() {
            return;
        }
        let digest = self.known.digest();
        if self.compared.as_ref().is_some_and(|last| Arc::ptr_eq(&last.0, &file) && last.1 == digest) {
            return;
        }
        let changes = file.changes_for(&self.users);
        let checked = if changes.is_empty() { Ok(()) } else { self.check_merge(&changes) };
        self.file_finding = match checked {
            Ok(()) => {
                self.merge(&changes, conns);
                file_difference_finding(&file, &self.users)
            }
            Err(why) => {
                let text = format!("it ignores the changes in its {}, because {why}", users::FILE);
                Some(Finding::new(FindingKind::UsersFileIgnored, text))
            }
        };
        self.compared = Some((file, self.known.digest()));
    }

    fn update_gate(&mut self, now: Time, shard: &Shard, conns: &mut Conns) {
        let Some(gate) = &mut self.gate else { return };
        if shard.leads_up_to_date() {
            gate.record_leader(now, shard.shard());
        }
        let admission = gate.admission(now);
        conns.pause_users(admission == UserAdmission::Deferred);
        self.security.set_unconfirmed(admission != UserAdmission::Served);
        if admission == UserAdmission::Served {
            self.gate = None;
        }
    }

    // ---- neighbours ----

    fn send_notes(&mut self, now: Time, shard: &Shard, conns: &mut Conns) {
        let digest = self.known.digest();
        let leads = shard.leads_up_to_date();
        let asks = self.gate.is_some();
        let has_changed = std::mem::replace(&mut self.announced, (digest, leads)) != (digest, leads);
        if has_changed || self.announce_at <= now {
            self.announce_at = now + if asks { RETRY_INTERVAL } else { COMPARE_INTERVAL };
            for server in &self.neighbours {
                self.due_notes.entry(*server).or_default();
            }
        }
        for (server, with_records) in std::mem::take(&mut self.due_notes) {
            let is_peer = shard.roster().same_cluster(server, self.me);
            let token = conns.dial(now, server, if is_peer { self.as_peer } else { Opener::Client });
            let Some(token) = token.filter(|token| conns.is_encrypted(*token)) else { continue };
            let records = with_records.then(|| self.known.records().clone());
            let note = UsersNote { from: self.me, digest, leads, asks, records };
            let capabilities = conns.capabilities;
            conns.send(token, kind::CAPABILITIES, &(capabilities, NOTE_TAG, note));
        }
    }

    /// Handles a note from a neighbour, if the certificate of its connection names its sender.
    pub(super) fn handle_note(
        &mut self,
        now: Time,
        token: usize,
        note: UsersNote,
        shard: &Shard,
        conns: &mut Conns,
    ) {
        let UsersNote { from, digest, leads, asks, records } = note;
        let is_proved = conns.login(token).is_ok_and(|login| *login == Login::Server(from));
        if !is_proved || !conns.context.roster().has_server(from) {
            return;
        }
        if let Some(records) = &records {
            self.merge(records, conns);
        }
        let differs = digest != self.known.digest();
        let has_senders_records = records.is_some() || !differs;
        if let Some(gate) = &mut self.gate
            && leads
            && has_senders_records
        {
            gate.record_leader(now, shard.roster().shard_of(from));
        }
        // Only a leader replies to `asks`. Otherwise two servers that both ask would answer each
        // other endlessly.
        if differs || asks && shard.leads_up_to_date() {
            *self.due_notes.entry(from).or_default() |= differs;
        }
    }

    // ---- operators ----

    /// Answers an operator's request to read or change the users. An accepted change is enforced at
    /// once.
    pub(super) fn answer(
        &mut self,
        now: Time,
        token: usize,
        request: UsersRequest,
        shard: &Shard,
        conns: &mut Conns,
    ) -> UsersAnswer {
        let refuse = |me: NodeId, why: &str| UsersAnswer::Refused(format!("{me}: {why}"));
        if self.gate.is_some() {
            return refuse(self.me, self.refusal_message);
        }
        if !self.security.is_required() {
            return UsersAnswer::OnlyFile;
        }
        // Check the login again, because it may be older than the last change of the users.
        if !conns.current_login(token).is_ok_and(|login| login.is_operator()) {
            refusals::LOGINS.log(format_args!(
                "{}: {} may not see or change users",
                self.me,
                conns.name(token)
            ));
            return refuse(self.me, "this command needs a user with the role operator");
        }
        let UsersRequest::Write(records) = request else {
            let serial = self.security.own_serial();
            return UsersAnswer::Known { records: self.known.records().clone(), serial };
        };
        let newer = records.newer_than(self.known.records());
        if !newer.is_empty() {
            if let Err(why) = self.check_merge(&newer) {
                return refuse(self.me, why);
            }
            let keys: Vec<&String> = newer.iter().map(|(key, _)| key).collect();
            log::info!("{}: {} changes {keys:?}", self.me, conns.name(token));
            self.merge(&newer, conns);
        }
        match self.is_stored(shard) {
            true => UsersAnswer::Stored,
            false => {
                UsersAnswer::InForce { has_majority: shard.replica().standing(now) != Standing::NoQuorum }
            }
        }
    }
}

/// Returns a finding if the file differs from the users that the bank enforces.
fn file_difference_finding(file: &Users, bank: &Users) -> Option<Finding> {
    let difference = file.difference_from(bank);
    let name = users::FILE;
    if difference.ignored.is_empty() {
        let text = format!("its {name} lacks later changes; the users that the bank holds are in force");
        return difference.is_behind.then(|| Finding::new(FindingKind::UsersFileBehind, text));
    }
    let more = if difference.ignored.len() > MAX_LISTED_USERS { " and others" } else { "" };
    let users = difference.ignored[..difference.ignored.len().min(MAX_LISTED_USERS)].join(", ");
    let text = format!(
        "it ignores what its {name} says about {users}{more}, because the bank holds the users; change them \
         with `bank user`, and replace the file with the one that this command writes"
    );
    Some(Finding::new(FindingKind::UsersFileIgnored, text))
}
