//! One change to the users. It starts from the users in the bank and in the users file, and is
//! written to both.

use std::path::Path;

use super::SecuredBank;
use super::servers::QueriedServers;
use crate::base::types::NodeId;
use crate::net::security::SecretsLock;
use crate::net::security::certificate::{self, CertificateSubject};
use crate::net::security::users::{FILE, Users};
use crate::operate::data_dirs;
use crate::terminal::exit::CommandError;
use crate::terminal::print;
use crate::terminal::print::layout::count;
use crate::transport::connections::Context;
use crate::transport::connections::login::Login;
use crate::wal::{FileDisk, read_identity};

/// The total size of all user and revocation records up to which a command may add users. The
/// servers accept more than this limit and [`REVOCATIONS_BYTES`]; the margin is for concurrent
/// commands. A bank whose users file is larger keeps reading files. A removed user permanently
/// takes about 50 bytes, and a revocation about 90.
pub(super) const USERS_BYTES: usize = 192 * 1024;
/// The total size of all records up to which a command may revoke certificates.
pub(super) const REVOCATIONS_BYTES: usize = 224 * 1024;

/// The directory in which the systemd unit keeps the servers' data directories.
const SERVICE_DIRECTORIES: &str = "/var/lib/bank";

/// Whether a command contacts the servers, or changes only the users file (`--offline`).
#[derive(Clone, Copy, PartialEq, Eq, Debug)]
pub enum ChangeScope {
    Servers,
    FileOnly,
}

/// A change to the users that is in progress. The caller edits `users`, and then calls `check`,
/// `store` and `send_to_servers`.
pub(super) struct UsersChange<'a> {
    bank: &'a SecuredBank,
    /// The configuration, with the identity of the operator who makes the change.
    context: Context,
    /// The servers' answers, or `None` if no server was queried.
    servers: Option<QueriedServers>,
    /// Whether the servers get the change. Otherwise only the file does.
    is_for_servers: bool,
    scope: ChangeScope,
    before: Users,
    pub users: Users,
    _lock: SecretsLock,
}

impl SecuredBank {
    /// Queries the servers for their users. Returns `None` if the bank does not require logins.
    ///
    /// # Errors
    ///
    /// This machine has no certificate to log in with.
    fn ask_servers(&self) -> Result<Option<QueriedServers>, CommandError> {
        let context = &self.config.context;
        let Some(security) = context.security().filter(|security| security.is_required()) else {
            return Ok(None);
        };
        security.check().map_err(|e| CommandError::usage(format!("no server can be asked: {e}")))?;
        Ok(Some(QueriedServers::query(context)))
    }

    /// Whether a server of this bank has its data directory on this machine, and so reads this
    /// users file when it starts.
    fn has_server_here(&self) -> bool {
        let beside =
            [&self.path, &self.dir].into_iter().filter_map(|path| path.parent()).map(|dir| dir.join("."));
        let parents = beside.chain([Path::new(SERVICE_DIRECTORIES).into()]);
        let mut server_dirs = parents.filter_map(|parent| data_dirs::servers(&parent).ok()).flatten();
        server_dirs.any(|dir| {
            read_identity(&FileDisk::open_read_only(dir))
                .is_ok_and(|(identity, _)| identity.cluster_id == self.config.context.cluster_id)
        })
    }

    /// Returns the users that the bank stores, or those of the users file if the bank reports none.
    pub(super) fn current_users(&self) -> Result<Users, CommandError> {
        let servers = self.ask_servers().ok().flatten().unwrap_or_default();
        let stored = Users::from_records(&servers.records);
        if !stored.are_stored_in_bank() {
            let file = self.users()?;
            if file.are_stored_in_bank() && !servers.any_answered() {
                let why = servers.refusal().unwrap_or("no server answers");
                print::note(format_args!(
                    "{FILE} is used instead of the bank's users, and may be out of date: {why}"
                ));
            }
            return Ok(file);
        }
        if self.users().is_ok_and(|file| !file.changes_for(&stored).is_empty()) {
            print::note(format_args!("{FILE} has changes that the bank lacks; `bank user sync` sends them"));
        }
        Ok(stored)
    }
}

impl<'a> UsersChange<'a> {
    /// Takes the lock that excludes other commands on this machine, and loads the current users. If
    /// the bank stores them, the file's pending changes are merged in. If it does not but is ready
    /// to, this change also makes the bank take the users over.
    pub(super) fn begin(bank: &'a SecuredBank, scope: ChangeScope) -> Result<UsersChange<'a>, CommandError> {
        let _lock = bank.lock()?;
        let file = bank.users();
        let answers = if scope == ChangeScope::Servers { bank.ask_servers() } else { Ok(None) };
        let servers = match answers {
            Err(e) if file.as_ref().is_ok_and(Users::are_stored_in_bank) => {
                return Err(CommandError::usage(format!("{e}; --offline changes only {FILE}")));
            }
            Err(e) => {
                print::note(format_args!("Only {FILE} gets the change, because {e}"));
                None
            }
            Ok(None) if file.as_ref().is_ok_and(Users::are_stored_in_bank) => {
                print::note(format_args!(
                    "Only {FILE} gets the change; `bank user sync` gives it to the servers"
                ));
                None
            }
            Ok(servers) => servers,
        };
        let mut records = servers.as_ref().map(|servers| servers.records.clone()).unwrap_or_default();
        let stored = Users::from_records(&records);
        let (users, is_for_servers) = if stored.are_stored_in_bank() {
            // The users file is optional on an operator's machine.
            let file = if bank.dir.join(FILE).exists() { file? } else { stored.clone() };
            records.merge(&file.changes_for(&stored));
            let users = Users::from_records(&records);
            let ignored = file.difference_from(&users).ignored.join(", ");
            if !ignored.is_empty() {
                print::note(format_args!(
                    "The bank holds the users, and ignores what {FILE} says about {ignored}"
                ));
            }
            (users, true)
        } else {
            let refusal = servers.as_ref().and_then(QueriedServers::refusal);
            let mut users = file.map_err(|e| match refusal {
                Some(why) if !bank.dir.join(FILE).exists() => CommandError::failure(why),
                _ => e,
            })?;
            let fits = users.to_records().bytes() <= USERS_BYTES && users.has_operator();
            let takes_over = fits && servers.as_ref().is_some_and(QueriedServers::can_take_over);
            if takes_over {
                users.hand_over();
                let count = count(users.by_name.len() as u64, "user");
                let file = bank.dir.join(FILE);
                print::note(format_args!(
                    "The bank takes over the {count} of {}, in place of those in the servers' files",
                    file.display()
                ));
            }
            (users, takes_over)
        };
        let context = bank.config.context.clone();
        Ok(UsersChange { bank, context, servers, is_for_servers, scope, before: users.clone(), users, _lock })
    }

    /// Whether the servers still have the user `name`.
    pub(super) fn servers_have_user(&self, name: &str) -> bool {
        self.servers
            .as_ref()
            .is_some_and(|servers| Users::from_records(&servers.records).by_name.contains_key(name))
    }

    /// Returns the running server that presents the certificate with this serial number.
    pub(super) fn server_with(&self, serial: &str) -> Option<NodeId> {
        self.servers.as_ref()?.serials.get(serial).copied()
    }

    /// Checks that the change can take effect, that the records do not grow beyond `limit` bytes,
    /// and that an operator can still log in. If the acting operator loses its rights, switches to
    /// another one.
    pub(super) fn check(&mut self, limit: usize) -> Result<(), CommandError> {
        if self.would_reach_no_server() {
            let why = self.refusal().unwrap_or("no server can be reached");
            return Err(CommandError::usage(format!(
                "nothing was changed: {why}, and this machine has no directory of a server; run the command where it \
                 reaches the servers, or change only {FILE} with --offline and give that file to them"
            )));
        }
        if !self.users.are_stored_in_bank() {
            return Ok(());
        }
        let bytes = self.users.to_records().bytes();
        if bytes > limit.max(self.before.to_records().bytes()) {
            return Err(CommandError::usage(format!(
                "users and revocations would take {bytes} bytes, and the limit is {limit}; remove \
                 users, or shorten their lists of accounts"
            )));
        }
        if !self.users.has_operator() {
            let remedy = "add another one first, with `bank user add NAME --role operator`";
            return Err(CommandError::usage(format!("the bank would have no operator left; {remedy}")));
        }
        let me = self.context.security().and_then(|security| security.user()).unwrap_or_default();
        if !self.is_for_servers || self.is_operator(me) {
            return Ok(());
        }
        // The change must be sent by a user who is still an operator afterwards.
        let Some(other) = self.users.by_name.keys().find(|name| self.is_operator(name)) else {
            return Err(CommandError::usage(format!(
                "this would lock out {me}, and no other operator has a certificate in {}; let another operator \
                 make the change, or run `bank cert renew {me}` before you revoke the old certificate",
                self.bank.dir.display()
            )));
        };
        print::note(format_args!("{me} loses its rights, so the operator {other} makes this change"));
        self.context.act_as(CertificateSubject::User(other.clone()));
        self.servers = Some(QueriedServers::query(&self.context));
        Ok(())
    }

    /// Whether `name` is an operator after the change, and can log in with the certificate files on
    /// this machine.
    fn is_operator(&self, name: &str) -> bool {
        let subject = CertificateSubject::User(name.into());
        let has_files = certificate::files(&self.bank.dir, &subject).iter().all(|file| file.exists());
        let login = self.bank.certificate(&subject).map(|shown| Login::of_user(name, &shown, &self.users));
        has_files && login.is_some_and(|login| login.is_ok_and(|login| login.is_operator()))
    }

    /// Whether any server has answered with something other than a refusal.
    pub(super) fn reaches_servers(&self) -> bool {
        self.servers.as_ref().is_some_and(QueriedServers::any_answered)
    }

    /// The reason for which a server refused this command, if one did.
    pub(super) fn refusal(&self) -> Option<&str> {
        self.servers.as_ref()?.refusal()
    }

    /// Whether the change is meant for the servers, but would reach none of them, neither directly
    /// nor through the file. Merely adding users to a bank that has not taken its users over is
    /// exempt, because that bank may not have started yet.
    fn would_reach_no_server(&self) -> bool {
        let before = &self.before;
        let after = &self.users;
        let only_adds = before.revoked() == after.revoked()
            && before.by_name.iter().all(|(name, user)| after.by_name.get(name) == Some(user));
        let has_logins = self.context.security().is_some_and(|security| security.is_required());
        let is_preparation = only_adds && !before.are_stored_in_bank();
        self.scope == ChangeScope::Servers
            && has_logins
            && !is_preparation
            && !self.reaches_servers()
            && !self.bank.has_server_here()
    }

    /// Writes the users file. This happens before the servers are updated, so that no change is
    /// lost if the command dies.
    pub(super) fn store(&self) -> Result<(), CommandError> {
        self.users.store(&self.bank.dir).map_err(CommandError::usage)
    }

    /// Sends the stored change to the servers, if the bank stores the users or is taking them over.
    /// Returns the message `done`. If servers were queried, a second line says whether they have
    /// the change.
    ///
    /// # Errors
    ///
    /// Some server has not received the change.
    pub(super) fn send_to_servers(self, done: &str) -> Result<String, CommandError> {
        let Some(servers) = self.servers else { return Ok(done.into()) };
        let file = self.bank.dir.join(FILE);
        let file = file.display();
        if self.is_for_servers {
            let all = match self.context.roster().server_count() {
                1 => "The server has".into(),
                count => format!("All {count} servers have"),
            };
            return match servers.send_records(&self.context, &self.users.to_records()) {
                Ok(()) => Ok(format!("{done}\n{all} the change")),
                Err(failures) => Err(CommandError::failure(format!(
                    "{done}, but not every server has the change:{failures}\n`bank user sync` checks again"
                ))),
            };
        }
        match servers.refusal() {
            _ if servers.any_answered() => Ok(format!(
                "{done}\nThe servers read their users from files, so copy {file} to other machines"
            )),
            None => Ok(format!(
                "{done}\nNo server answers; the change takes effect when servers start with {file}"
            )),
            Some(why) => {
                Err(CommandError::failure(format!("{done} in {file}, but no server took the change: {why}")))
            }
        }
    }
}
