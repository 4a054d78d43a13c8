//! `bank cert` and `bank user`: manage certificates, users and their rights.
//!
//! The *authority* is the bank's certificate authority (CA). Users are stored in a users file until
//! the bank *takes them over*; from then on its shards store them, and commands update both.

mod change;
mod servers;

use std::collections::BTreeMap;
use std::fs;
use std::io::{self, IsTerminal};
use std::os::fd::AsFd;
use std::path::{Path, PathBuf};
use std::str::FromStr;
use std::time::{Duration, SystemTime, UNIX_EPOCH};

use rustix::termios::{LocalModes, OptionalActions, tcgetattr, tcsetattr};

use crate::base::os::{durable, whole};
use crate::base::types::NodeId;
use crate::client::config_file::{self, ClusterConfig};
use crate::net::security::certificate::{self, AUTHORITY, Certificate, CertificateSubject};
use crate::net::security::names::NamePatterns;
use crate::net::security::users::{
    self, AccountRanges, PASSWORD_BYTES, User, UserRole, Users, check_name, check_new_name, hash_password,
};
use crate::net::security::{self, OPERATOR, SecretsLock};
use crate::operate::configuration::advise_start;
use crate::terminal::exit::{CommandError, ResultExt};
use crate::terminal::print;
use crate::terminal::print::layout::{Grid, GridCell, Tone, count, utc_time};
use crate::transport::authority::{self, Authority};
use crate::transport::connections::Context;
use crate::transport::connections::login::Login;

pub use change::ChangeScope;
use change::{REVOCATIONS_BYTES, USERS_BYTES, UsersChange};

/// The listing highlights certificates that expire within this time.
const EXPIRY_WARNING_SECONDS: i64 = 30 * 24 * 3600;

/// The configuration and certificates of a bank with TLS, as seen from the machine that has its
/// authority.
struct SecuredBank {
    config: ClusterConfig,
    /// The path of the configuration file.
    path: PathBuf,
    /// The directory of the certificates and the users file.
    dir: PathBuf,
}

impl SecuredBank {
    fn open(path: &Path) -> Result<SecuredBank, CommandError> {
        let (config, dir) = config_file::load_with_certificates(path).map_err(CommandError::usage)?;
        Ok(SecuredBank { config, path: path.into(), dir })
    }

    fn lock(&self) -> Result<SecretsLock, CommandError> {
        security::lock(&self.dir).map_err(CommandError::usage)
    }

    fn authority(&self) -> Result<Authority, CommandError> {
        Authority::open(&self.dir).map_err(CommandError::usage)
    }

    fn users(&self) -> Result<Users, CommandError> {
        Users::load(&self.dir).map_err(CommandError::usage)
    }

    /// Returns the current certificate of a server or user, if it is on this machine and readable.
    fn certificate(&self, subject: &CertificateSubject) -> Option<Certificate> {
        let [file, _] = certificate::files(&self.dir, subject);
        certificate::read(&file).ok().filter(|found| found.subject == *subject)
    }

    /// Whether this machine has a certificate with which the user `name` can log in.
    fn has_certificate(&self, name: &str, users: &Users) -> bool {
        let found = self.certificate(&CertificateSubject::User(name.into()));
        found.is_some_and(|found| Login::of_user(name, &found, users).is_ok())
    }

    /// Issues a certificate. A server's certificate is valid for its hosts in the configuration and
    /// for `extra_hosts`. If `extra_hosts` is empty, the hosts of its current certificate are kept.
    fn issue(
        &self,
        authority: &Authority,
        subject: CertificateSubject,
        users: &Users,
        extra_hosts: &[String],
    ) -> Result<(), CommandError> {
        let (mut hosts, generation) = match &subject {
            CertificateSubject::Server(server) => {
                let extra_hosts = match self.certificate(&subject) {
                    Some(current) if extra_hosts.is_empty() => current.hosts,
                    _ => extra_hosts.to_vec(),
                };
                ([hosts(&self.config.context, *server), extra_hosts].concat(), None)
            }
            CertificateSubject::User(name) => {
                (Vec::new(), users.by_name.get(name).and_then(|user| user.generation.clone()))
            }
        };
        hosts.sort();
        hosts.dedup();
        let wanted = Certificate {
            subject,
            hosts,
            generation,
            expires: authority::usual_expiry(),
            serial: String::new(),
        };
        authority.issue(&self.dir, &wanted).map_err(CommandError::usage)
    }

    fn remove_certificate(&self, name: &str) {
        // Files that may be a server's stay.
        let subject = CertificateSubject::User(name.into());
        let Ok(files) = certificate::files_to_change(&self.dir, &subject) else { return };

        for file in files {
            // A user who logs in with a password has no such files.
            let _ = durable::remove(&file);
        }
    }
}

/// Returns the host names and IP addresses at which `server` can be reached.
fn hosts(context: &Context, server: NodeId) -> Vec<String> {
    let Some(endpoints) = context.addresses.get(&server) else { return Vec::new() };
    let addresses = [Some(&endpoints.peer), Some(&endpoints.client), endpoints.admin.as_ref()];
    let hosts = addresses.into_iter().flatten().map(|address| address.host().trim_matches(['[', ']']));
    let has_loopback = hosts.clone().any(|host| matches!(host, "127.0.0.1" | "::1"));
    hosts.chain(has_loopback.then_some("localhost")).map(String::from).collect()
}

// ---- certificates ----

/// Creates the authority of a bank, a certificate for each server, and the user `operator`. It
/// keeps files that exist already. Returns a message for the user.
///
/// # Errors
///
/// The configuration cannot be read, or a file cannot be written.
pub fn create_certificates(path: &Path) -> Result<String, CommandError> {
    let bank = SecuredBank::open(path)?;
    let context = &bank.config.context;
    authority::create_dir(&bank.dir).map_err(CommandError::usage)?;
    let _lock = bank.lock()?;
    let authority = Authority::open_or_create(&bank.dir, context.cluster_id).map_err(CommandError::usage)?;
    let first = CertificateSubject::User(OPERATOR.into());
    if !bank.dir.join(users::FILE).exists() {
        let generation = bank.certificate(&first).and_then(|found| found.generation);
        let operator = User { generation, ..User::new(UserRole::Operator) };
        let users = Users::from(BTreeMap::from([(OPERATOR.to_string(), operator)]));
        users.store(&bank.dir).map_err(CommandError::usage)?;
    }
    let users = bank.users()?;
    let mut created = 0;
    for subject in context.roster().servers().map(CertificateSubject::Server).chain([first]) {
        if !certificate::files(&bank.dir, &subject).iter().all(|file| file.exists()) {
            bank.issue(&authority, subject, &users, &[])?;
            created += 1;
        }
    }
    let shown = bank.dir.display();
    let next = match context.security() {
        Some(_) => String::new(),
        None => format!(
            "; tls = \"optional\" in {} puts them to use, see docs/operating/security.md",
            path.display()
        ),
    };
    Ok(format!(
        "Created {} for servers and the user {OPERATOR} in {shown}; keep {shown}/ca.key off the servers' machines{next}",
        count(created, "certificate")
    ))
}

/// Issues certificates for `servers`, which the new `config` lists but the file at `path` does not
/// list yet.
pub(super) fn certify_added(
    path: &Path,
    config: ClusterConfig,
    servers: &[NodeId],
) -> Result<(), CommandError> {
    certify_servers(&SecuredBank { config, ..SecuredBank::open(path)? }, servers)
}

/// Issues certificates for all servers of a configuration, with the authority in `dir`.
pub(super) fn certify_all_servers(path: &Path, dir: &Path) -> Result<(), CommandError> {
    let bank = SecuredBank { dir: dir.into(), ..SecuredBank::open(path)? };
    certify_servers(&bank, &Vec::from_iter(bank.config.context.roster().servers()))
}

fn certify_servers(bank: &SecuredBank, servers: &[NodeId]) -> Result<(), CommandError> {
    let _lock = bank.lock()?;
    let authority = bank.authority()?;
    let users = Users::default();
    // Host names that the first server shares with all its peers, such as that of a load balancer,
    // apply to the new servers too.
    let context = &bank.config.context;
    let names = |server| bank.certificate(&CertificateSubject::Server(server)).map(|found| found.hosts);
    let first = context.roster().servers().next().expect("a bank has servers");
    let configured = hosts(context, first);
    let of_peers: Vec<Vec<String>> = context.roster().peers_of(first).filter_map(names).collect();
    let mut shared = names(first).unwrap_or_default();
    shared.retain(|name| !configured.contains(name) && of_peers.iter().all(|names| names.contains(name)));
    for server in servers {
        bank.issue(&authority, CertificateSubject::Server(*server), &users, &shared)?;
    }
    Ok(())
}

/// Issues new certificates with new keys for the servers and users in `names`, or for all if
/// `names` is empty. If `hosts` is not empty, it replaces the servers' extra host names, and "all"
/// means all servers only.
///
/// # Errors
///
/// A name is neither a user nor a server with a certificate on this machine, a host is invalid, or
/// the authority's private key is not on this machine.
pub fn renew_certificates(path: &Path, names: &[String], hosts: &[String]) -> Result<String, CommandError> {
    hosts.iter().try_for_each(|host| authority::check_host(host)).or_usage("--host")?;
    let bank = SecuredBank::open(path)?;
    let _lock = bank.lock()?;
    let authority = bank.authority()?;
    let file = bank.users()?;
    // Another machine may have replaced a user since this file was written.
    let users = if file.are_stored_in_bank() || !names.is_empty() { bank.current_users()? } else { file };
    let stored = certificates(&bank.dir)?.into_iter().filter_map(|(subject, ..)| subject);
    let is_wanted = |subject: &CertificateSubject| match subject {
        CertificateSubject::Server(_) => true,
        CertificateSubject::User(name) => hosts.is_empty() && users.by_name.contains_key(name),
    };
    let mut chosen: Vec<CertificateSubject> = stored.filter(is_wanted).collect();
    if !names.is_empty() {
        // A user who has only a password can get a certificate as well.
        chosen.extend(users.by_name.keys().cloned().map(CertificateSubject::User));
        let find = |name: &String| {
            // `s1` means the server only if there is no such user.
            let exact = chosen.iter().find(|subject| subject.to_string() == *name);
            let found = exact
                .or_else(|| chosen.iter().find(|subject| subject.to_string().eq_ignore_ascii_case(name)));
            let unknown = || format!("{name}: has no certificate in {}", bank.dir.display());
            found.cloned().ok_or_else(|| CommandError::usage(unknown()))
        };
        chosen = names.iter().map(find).collect::<Result<_, _>>()?;
    }
    for subject in &chosen {
        bank.issue(&authority, subject.clone(), &users, hosts)?;
    }
    Ok(format!("Renewed {}; running servers notice it", count(chosen.len() as u64, "certificate")))
}

/// Returns all certificates in `dir` as (subject, seconds until expiry, serial number). The subject
/// is `None` for the certificate of an authority.
fn certificates(dir: &Path) -> Result<Vec<(Option<CertificateSubject>, i64, String)>, CommandError> {
    let now = SystemTime::now().duration_since(UNIX_EPOCH).unwrap_or_default().as_secs() as i64;
    let mut found = Vec::new();
    for entry in fs::read_dir(dir).or_usage(dir.display())? {
        let path = entry.or_usage(dir.display())?.path();
        if path.extension().is_none_or(|kind| kind != "crt") {
            continue;
        }
        let chain = certificate::read_chain(&path).map_err(CommandError::usage)?;
        let is_authority = path.file_name().is_some_and(|name| name == AUTHORITY);
        for der in chain.iter().take(if is_authority { chain.len() } else { 1 }) {
            let parsed = certificate::parse(der).or_usage(path.display())?;
            found.push(((!is_authority).then_some(parsed.subject), parsed.expires - now, parsed.serial));
        }
    }
    found.sort();
    Ok(found)
}

/// Revokes a certificate. `which` is either the path of its file or its serial number.
///
/// # Errors
///
/// `which` is neither a file nor a serial number, the bank still needs the certificate, or some
/// server has not received the change.
pub fn revoke_certificate(path: &Path, which: &str, scope: ChangeScope) -> Result<String, CommandError> {
    let bank = SecuredBank::open(path)?;
    let here = certificates(&bank.dir)?;
    let (serial, subject) = match certificate::parse_serial(which) {
        Some(serial) => (serial, None),
        None if Path::new(which).is_file() => {
            let found = certificate::read(Path::new(which)).map_err(CommandError::usage)?;
            (found.serial, Some(found.subject))
        }
        None => {
            let what =
                "is neither a certificate's file nor a serial number of 40 digits, as `bank cert` shows";
            return Err(CommandError::usage(format!("{which:?} {what}")));
        }
    };
    let listed = here.into_iter().find(|(_, _, listed)| *listed == serial).map(|(subject, ..)| subject);
    let is_foreign = matches!(&subject, Some(CertificateSubject::User(name)) if check_name(name).is_err());
    let is_authority = listed == Some(None);
    if is_authority || is_foreign || certificate::parse_serial(&serial).is_none() {
        let why = "is the certificate of no server or user; docs/operating/security.md says how to \
                   replace an authority";
        return Err(CommandError::usage(format!("{which} {why}")));
    }
    let mut change = UsersChange::begin(&bank, scope)?;
    let certified_here =
        if let Some(Some(CertificateSubject::Server(server))) = listed { Some(server) } else { None };
    if let Some(server) = change.server_with(&serial).or(certified_here) {
        return Err(CommandError::usage(format!(
            "{server} still uses this certificate; run `bank cert renew {server}`, give it the new files, and \
             then revoke {serial}"
        )));
    }
    let subject = subject.or(listed.flatten());
    if let Some(CertificateSubject::Server(server)) = subject {
        crate::terminal::print::note(format_args!(
            "Clients check no revocations, so a thief of this key can still pose as {server}; if it was stolen, \
             also replace the authority, as docs/operating/security.md says"
        ));
    }
    let holder = subject.map(|subject| subject.to_string());
    if holder.is_none() {
        crate::terminal::print::note(
            "No certificate here has this serial number, so check that it is complete and correct",
        );
    }
    change.users.revoke(&serial, holder.as_deref().unwrap_or("?"));
    change.check(REVOCATIONS_BYTES)?;
    change.store()?;
    let whose = holder.map_or(String::new(), |holder| format!(" of {holder}"));
    change.send_to_servers(&format!("Revoked the certificate {serial}{whose}"))
}

/// Lists the certificates with their expiry dates, and the revoked ones.
///
/// # Errors
///
/// The configuration or a certificate cannot be read.
pub fn list_certificates(path: &Path) -> Result<String, CommandError> {
    let bank = SecuredBank::open(path)?;
    let mut grid = Grid::new(["certificate", "of", "expires", "left", "serial number"]).right([3]);
    let here = certificates(&bank.dir)?;
    // An ordinary user's machine has no users file, and is not allowed to query the servers for the
    // users.
    let revoked = bank.current_users().map(|users| users.revoked().clone()).unwrap_or_default();
    for (subject, left, serial) in here {
        let (name, kind) = match &subject {
            None => ("ca".to_string(), "the authority"),
            Some(subject @ CertificateSubject::Server(_)) => (subject.to_string(), "a server"),
            Some(CertificateSubject::User(name)) => (name.clone(), "a user"),
        };
        let expires = SystemTime::now() + Duration::from_secs(left.max(0) as u64);
        let date = utc_time(expires);
        let date = date.split('T').next().unwrap_or_default();
        let (date, tone) = match left {
            _ if revoked.contains_key(&serial) => ("is revoked", Tone::Bad),
            ..=0 => ("has expired", Tone::Bad),
            left if left < EXPIRY_WARNING_SECONDS => (date, Tone::Unsure),
            _ => (date, Tone::Plain),
        };
        let left = count(left.max(0) as u64 / 86_400, "day");
        grid.add([name.into(), kind.into(), GridCell::new(date, tone), left.into(), serial.into()]);
    }
    let lines = revoked.iter().map(|(serial, holder)| format!("\nRevoked: {serial} of {holder}"));
    Ok(grid.to_string() + &lines.collect::<String>())
}

// ---- users ----

/// The value of `--accounts` or `--names`: the numbered or the named accounts that a user gets.
#[derive(Clone, PartialEq, Eq, Debug)]
pub enum Choice<T> {
    All,
    Nothing,
    Listed(T),
}

impl<T: FromStr> FromStr for Choice<T> {
    type Err = T::Err;

    fn from_str(text: &str) -> Result<Choice<T>, T::Err> {
        match text.trim().to_ascii_lowercase().as_str() {
            "all" => Ok(Choice::All),
            "none" => Ok(Choice::Nothing),
            _ => text.parse().map(Choice::Listed),
        }
    }
}

impl<T> Choice<T> {
    /// Returns the chosen accounts, where `all` stands for [`Choice::All`], or `None` for no
    /// accounts.
    fn into_list(self, all: T) -> Option<T> {
        match self {
            Choice::All => Some(all),
            Choice::Nothing => None,
            Choice::Listed(list) => Some(list),
        }
    }
}

/// A new or changed user, as the command line describes it. A right that is `None` stays as it is.
pub struct NewUser {
    pub name: String,
    pub role: UserRole,
    pub accounts: Option<Choice<AccountRanges>>,
    pub names: Option<Choice<NamePatterns>>,
    pub treasury: Option<bool>,
    /// Whether to prompt for a password instead of issuing a certificate.
    pub has_password: bool,
}

/// Adds a user, or changes its rights and password.
///
/// # Errors
///
/// The name is invalid, the users file or a certificate cannot be read or written, or some server
/// has not received the change.
pub fn add_user(path: &Path, new: NewUser, scope: ChangeScope) -> Result<String, CommandError> {
    let name = new.name.clone();
    let role = new.role;
    check_name(&name).map_err(CommandError::usage)?;
    let bank = SecuredBank::open(path)?;
    // Prompt before taking the lock, so that other commands need not wait while somebody types.
    let password = match new.has_password {
        true => Some(hash_password(&ask_password(&name)?)),
        false => None,
    };
    let mut change = UsersChange::begin(&bank, scope)?;
    let before = change.users.by_name.get(&name).cloned();
    if before.is_none() {
        check_new_name(&name).map_err(CommandError::usage)?;
    }

    let generation = before.as_ref().map_or(Some(User::new_generation()), |user| user.generation.clone());
    let user = User {
        password: password.or_else(|| before.as_ref()?.password.clone()),
        generation,
        ..choose_rights(new, before.as_ref())?
    };
    change.users.set(&name, user.clone());
    change.check(USERS_BYTES)?;
    let subject = CertificateSubject::User(name.clone());
    let [file, _] = certificate::files(&bank.dir, &subject);
    let mut how = String::new();
    if user.password.is_none() && !bank.has_certificate(&name, &change.users) {
        bank.issue(&bank.authority()?, subject, &change.users, &[])?;
        how = format!("; its certificate is {}", file.display());
    } else if before.is_none() {
        // Delete any certificate of an earlier user with this name, who was removed on another
        // machine or by hand.
        bank.remove_certificate(&name);
    }
    change.store()?;
    let done = if before.is_none() { "Added" } else { "Changed" };
    change.send_to_servers(&format!(
        "{done} the user {name} with the role {role}{}{how}",
        describe_rights(&user)
    ))
}

/// Describes the rights that a user has besides its role. The text continues a sentence after the
/// name of the role.
fn describe_rights(user: &User) -> String {
    if user.role == UserRole::Monitor {
        return String::new();
    }
    let treasury = if user.treasury && user.has_treasury() { " and the right treasury" } else { "" };
    let numbered = match (&user.accounts, user.role) {
        (Some(accounts), _) if *accounts == AccountRanges::all() => "; it has all numbered accounts".into(),
        (Some(accounts), UserRole::Read) => {
            format!("; with the role transfer, it may debit {accounts} again")
        }
        (Some(accounts), _) => format!(", which may debit {accounts}"),
        (None, _) if user.may_read_numbered() => String::new(),
        (None, _) => "; it has no numbered accounts".into(),
    };
    let named = user.names.as_ref().map(|names| format!("; its named accounts are {names}"));
    format!("{treasury}{numbered}{}", named.unwrap_or_default())
}

/// Returns the user with the role and rights that it has after the change. A restriction is lifted,
/// or a right removed, only if a flag asks for it.
fn choose_rights(new: NewUser, before: Option<&User>) -> Result<User, CommandError> {
    let NewUser { name, role, accounts, names, treasury, .. } = new;
    let refuse = |why: String| Err(CommandError::usage(why));
    if matches!(&accounts, Some(Choice::Listed(list)) if *list != AccountRanges::all())
        && role != UserRole::Transfer
    {
        return refuse(format!(
            "a list of accounts limits what a user with the role transfer may debit; the role {role} has none"
        ));
    }
    if matches!(&names, Some(Choice::Listed(_))) && role == UserRole::Monitor {
        return refuse("the role monitor sees no accounts; a list of names needs `--role read`".into());
    }
    let mut user = User { role, ..before.cloned().unwrap_or(User::new(role)) };
    user.treasury = treasury.unwrap_or(user.treasury);
    match treasury {
        Some(true) if role < UserRole::Transfer => {
            return refuse("the right treasury moves money, so it needs `--role transfer`".into());
        }
        Some(false) if role == UserRole::Operator => {
            return refuse("an operator always has the right treasury; choose `--role transfer`".into());
        }
        _ => {}
    }
    if restrict_accounts(&mut user, accounts, names).is_none() {
        return refuse(format!(
            "{name} would have no account at all; give it some with --accounts or --names"
        ));
    }
    let (kept, flags) = match (&user.accounts, &user.names) {
        _ if role != UserRole::Operator => return Ok(user),
        (None, None) => return Ok(user),
        (Some(accounts), None) => (accounts.to_string(), "--accounts all"),
        (_, Some(names)) => (names.to_string(), "--accounts all --names all"),
    };
    refuse(format!(
        "{name} is bound to {kept}, but an operator may debit all accounts; `{flags}` lifts the limit"
    ))
}

/// Updates the lists of numbered and named accounts to which `user` is restricted. Returns `None`
/// if the user would be left without any account.
fn restrict_accounts(
    user: &mut User,
    accounts: Option<Choice<AccountRanges>>,
    names: Option<Choice<NamePatterns>>,
) -> Option<()> {
    let was_bound = user.is_bound();
    match (accounts, names) {
        (None, None) => return Some(()),
        // In these two cases, `all` leaves the user unrestricted.
        (Some(Choice::All), None) if user.names.is_none() => user.accounts = None,
        (None, Some(Choice::All)) if !was_bound => {}
        // In these two cases, `none` removes one kind of account from an unrestricted user.
        (Some(Choice::Nothing), None) if !was_bound => user.names = Some(NamePatterns::all()),
        (None, Some(Choice::Nothing)) if !was_bound => user.accounts = Some(AccountRanges::all()),
        (accounts, names) => {
            user.accounts =
                accounts.map_or(user.accounts.take(), |given| given.into_list(AccountRanges::all()));
            user.names = names.map_or(user.names.take(), |given| given.into_list(NamePatterns::all()));
            if !user.is_bound() {
                return None;
            }
        }
    }
    if user.accounts == Some(AccountRanges::all()) && user.names == Some(NamePatterns::all()) {
        user.accounts = None;
        user.names = None;
    }
    Some(())
}

/// Removes a user, and deletes its certificate if that is on this machine.
///
/// # Errors
///
/// There is no such user, the files cannot be read or written, or some server has not received the
/// change.
pub fn remove_user(path: &Path, name: &str, scope: ChangeScope) -> Result<String, CommandError> {
    let bank = SecuredBank::open(path)?;
    let mut change = UsersChange::begin(&bank, scope)?;
    // An earlier attempt may have removed the user from the file, but not from the servers.
    if change.users.remove(name).is_none() && !change.servers_have_user(name) {
        return Err(CommandError::usage(format!("there is no user {name:?}; `bank user list` shows all")));
    }
    change.check(USERS_BYTES)?;
    change.store()?;
    bank.remove_certificate(name);
    change.send_to_servers(&format!("Removed the user {name}"))
}

/// Merges the users file with the users that the bank stores, and writes the result to the file and
/// to all servers.
///
/// # Errors
///
/// The files cannot be read or written, or some server has not received a change.
pub fn sync_users(path: &Path) -> Result<String, CommandError> {
    let bank = SecuredBank::open(path)?;
    let mut change = UsersChange::begin(&bank, ChangeScope::Servers)?;
    if !change.reaches_servers() {
        let context = &bank.config.context;
        return Err(CommandError::failure(match (change.refusal(), context.security()) {
            (Some(why), _) => why.into(),
            (None, Some(security)) if security.is_required() => {
                security.check().map_or_else(|e| e.to_string(), |()| advise_start(context, path))
            }
            (None, _) => "only a bank with tls = \"required\" holds its users".into(),
        }));
    }
    change.check(USERS_BYTES)?;
    change.store()?;
    let users = count(change.users.by_name.len() as u64, "user");
    change.send_to_servers(&format!("Wrote {users} to {}", bank.dir.join(users::FILE).display()))
}

/// Lists the users and their rights.
///
/// # Errors
///
/// The files cannot be read.
pub fn list_users(path: &Path) -> Result<String, CommandError> {
    let bank = SecuredBank::open(path)?;
    let users = bank.current_users()?;
    let mut grid = Grid::new(["user", "role", "may debit", "logs in with", "names", "treasury"]);
    for (name, user) in &users.by_name {
        let accounts = match (&user.accounts, user.role) {
            (_, UserRole::Monitor | UserRole::Read) => "—".to_string(),
            (None, _) if user.may_read_numbered() => "all accounts".into(),
            (None, _) => "names only".into(),
            (Some(accounts), _) => accounts.to_string(),
        };
        let names = match &user.names {
            _ if !user.may_read_named() => "none".into(),
            Some(names) => names.to_string(),
            None => "all".into(),
        };
        let treasury = if user.has_treasury() { "yes" } else { "no" };
        let login = match (user.password.is_some(), bank.has_certificate(name, &users)) {
            (true, true) => "certificate or password",
            (true, false) => "password",
            (false, _) => "certificate",
        };
        grid.add([name.clone(), user.role.to_string(), accounts, login.into(), names, treasury.into()]);
    }
    Ok(grid.to_string())
}

/// Reads a password from standard input. On a terminal, echo is turned off meanwhile.
fn ask_password(name: &str) -> Result<String, CommandError> {
    let input = io::stdin();
    let saved_mode = if input.is_terminal() { tcgetattr(input.as_fd()).ok() } else { None };
    if let Some(mode) = &saved_mode {
        print::note(format_args!("Password for {name}:"));
        let mut silent = mode.clone();
        silent.local_modes.remove(LocalModes::ECHO);
        let _ = tcsetattr(input.as_fd(), OptionalActions::Now, &silent);
    }
    let read = whole::read_answer();
    if let Some(mode) = &saved_mode {
        let _ = tcsetattr(input.as_fd(), OptionalActions::Now, mode);
    }
    let line = read.or_usage("the password cannot be read")?;
    let password = line.trim_end_matches(['\r', '\n']);
    match password.len() {
        0 => Err(CommandError::usage("an empty password protects nothing; type one, or pipe it in")),
        1..=PASSWORD_BYTES => Ok(password.to_string()),
        bytes => Err(CommandError::usage(format!(
            "the password has {bytes} bytes, and AUTH takes at most {PASSWORD_BYTES}; choose a shorter one"
        ))),
    }
}
