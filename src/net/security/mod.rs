//! Encryption of connections, and users with roles.
//!
//! A secured bank has a directory of certificates and keys, which every program of the bank reads:
//!
//! * `ca.crt` and `ca.key`: the authority. Only the commands that issue certificates need its key.
//! * `S1.crt` and `S1.key`: a server's certificate. It names the server, and its hosts in the
//!   configuration, so that other programs can verify it as well.
//! * `alice.crt` and `alice.key`: a user's certificate.
//! * `users.toml`: the rights of each user, hashes of passwords, and the [`history`] of changes.
//!
//! A running program reads its own certificate and key, `ca.crt` and `users.toml` again when they
//! change. `transport::authority` issues certificates, [`users`] has the roles, and [`session`]
//! encrypts the bytes of one connection.
//!
//! Once the users are stored in the bank's shards, a server uses those instead of the users in its
//! file.
//!
//! Deliberately absent: revocation lists of X.509. Servers know the serial numbers of revoked
//! certificates together with the users. A removed user has no rights, whatever certificate it
//! presents, and a new user of the same name has another [generation](users::User::generation).

pub mod certificate;
mod credentials;
pub(crate) mod error;
pub(crate) mod files;
mod history;
pub mod names;
pub(crate) mod proxies;
pub(crate) mod reloaded;
pub(crate) mod session;
pub mod users;
mod verifier;

use std::fmt;
use std::path::{Path, PathBuf};
use std::str::FromStr;
use std::sync::Arc;
use std::sync::atomic::{AtomicBool, AtomicU64, Ordering};

use parking_lot::Mutex;
use rustls::pki_types::ServerName;
use rustls::{ClientConnection, ServerConnection};

use crate::base::config::Lineups;
use crate::base::types::{NodeId, named_enum};

use certificate::CertificateSubject;
use credentials::TlsCredentials;
use proxies::Proxies;
use reloaded::Reloaded;
use users::Users;

pub use error::SecurityError;
pub(crate) use files::{SecretsLock, keep_private, lock};

/// The user whose certificate a program presents if the environment names no other.
pub(crate) const OPERATOR: &str = "operator";

/// The remedy in error messages about a bank without certificates.
const CREATE: &str = "`bank cert create` makes the certificates of a bank, and its first user";

named_enum! {
    /// Whether connections are encrypted.
    #[derive(Clone, Copy, PartialEq, Eq, Hash, Debug, Default)]
    pub(crate) enum Tls {
        #[default]
        Off => "off",
        /// Programs of the bank encrypt their connections if the other end can. Other programs are
        /// served without encryption and without a login.
        Optional => "optional",
        Required => "required",
    }
}

#[derive(Debug, thiserror::Error)]
#[error("{0:?}: must be \"off\", \"optional\" or \"required\"")]
pub(crate) struct UnknownTls(String);

impl FromStr for Tls {
    type Err = UnknownTls;

    fn from_str(text: &str) -> Result<Tls, UnknownTls> {
        Tls::from_name(text).ok_or_else(|| UnknownTls(text.into()))
    }
}

/// The security settings of one program of a secured bank: its own certificate, the trusted
/// authorities, and the users.
pub struct Security {
    is_required: bool,
    dir: PathBuf,
    me: CertificateSubject,
    credentials: Reloaded<TlsCredentials>,
    users: Reloaded<Users>,
    /// The users that are stored in the bank. They replace the users of the file.
    users_of_bank: Mutex<Option<Arc<Users>>>,
    /// The lineups that say which servers have retired.
    lineups: Mutex<Lineups>,
    is_user_unconfirmed: AtomicBool,
    failed_logins: AtomicU64,
    proxies: Proxies,
}

/// The state of a server's secrets, for monitoring.
#[derive(Clone, Default, PartialEq, Eq, Debug)]
pub(crate) struct SecurityStatus {
    /// The files that were refused, each with the reason.
    pub refused: Vec<String>,
    /// The number of times that changed files were refused.
    pub failed_reloads: u64,
    /// The number of passwords that were wrong or not checked, and of users' certificates that were
    /// revoked or belong to no current user.
    pub failed_logins: u64,
    /// The expiry of the certificate in use, in seconds since 1970.
    pub expires: Option<i64>,
    /// The earliest expiry of a trusted authority, in seconds since 1970.
    pub authority_expires: Option<i64>,
}

impl Security {
    /// Creates the settings for `me`. The files in `dir` are read when they are first needed.
    pub fn new(dir: PathBuf, is_required: bool, me: CertificateSubject) -> Security {
        let [certificate, key] = certificate::files(&dir, &me);
        let credentials = Reloaded::new(vec![dir.join(certificate::AUTHORITY), certificate, key]);
        let users = Reloaded::new(vec![dir.join(users::FILE)]);
        Security {
            is_required,
            dir,
            me,
            credentials,
            users,
            users_of_bank: Mutex::new(None),
            lineups: Mutex::default(),
            is_user_unconfirmed: AtomicBool::new(false),
            failed_logins: AtomicU64::new(0),
            proxies: Proxies::default(),
        }
    }

    pub(crate) fn with_proxies(self, proxies: Proxies) -> Security {
        Security { proxies, ..self }
    }

    pub(crate) fn proxies(&self) -> &Proxies {
        &self.proxies
    }

    /// Ends the trust in the certificates of all servers that `lineups` name as retired.
    pub(crate) fn set_lineups(&self, lineups: Lineups) {
        *self.lineups.lock() = lineups;
    }

    pub(crate) fn is_retired(&self, server: NodeId) -> bool {
        self.lineups.lock().iter().any(|(_, lineup)| lineup.retired.contains(&server))
    }

    /// Returns the settings of the same bank for another of its servers or users.
    pub(crate) fn acting_as(&self, me: CertificateSubject) -> Security {
        Security::new(self.dir.clone(), self.is_required, me).with_proxies(self.proxies.clone())
    }

    /// Whether connections without encryption are refused.
    pub fn is_required(&self) -> bool {
        self.is_required
    }

    /// The user as whom this program logs in, if the servers require logins.
    pub(crate) fn user(&self) -> Option<&str> {
        match &self.me {
            CertificateSubject::User(name) if self.is_required => Some(name),
            _ => None,
        }
    }

    pub fn dir(&self) -> &Path {
        &self.dir
    }

    /// Returns the current users: those stored in the bank, or else those of the file.
    ///
    /// # Errors
    ///
    /// See [`Security::users_of_file`].
    pub(crate) fn users(&self) -> Result<Arc<Users>, SecurityError> {
        let stored = self.users_of_bank.lock().clone();
        stored.map_or_else(|| self.users_of_file(), Ok)
    }

    /// # Errors
    ///
    /// The file cannot be read or is invalid, or others can read it.
    pub(crate) fn users_of_file(&self) -> Result<Arc<Users>, SecurityError> {
        self.users.get(|_| Users::load(&self.dir))
    }

    /// Makes [`Security::users`] return `users`, which are stored in the bank, instead of those of
    /// the file. The file is not changed.
    pub(crate) fn set_users_of_bank(&self, users: Arc<Users>) {
        *self.users_of_bank.lock() = Some(users);
    }

    /// Whether the current users may include removed ones, so that no user is served (U2).
    pub(crate) fn is_user_unconfirmed(&self) -> bool {
        self.is_user_unconfirmed.load(Ordering::Relaxed)
    }

    pub(crate) fn set_unconfirmed(&self, is_user_unconfirmed: bool) {
        self.is_user_unconfirmed.store(is_user_unconfirmed, Ordering::Relaxed);
    }

    /// The serial number of the certificate that this program presents.
    pub(crate) fn own_serial(&self) -> Option<String> {
        self.credentials().ok().map(|credentials| credentials.own.serial.clone())
    }

    /// Checks that the certificate and key of this program, and the authority's certificate, can be
    /// loaded. It does not read the users.
    ///
    /// # Errors
    ///
    /// A file is missing or invalid, or others can read it. The text names the file and the remedy.
    pub fn check(&self) -> Result<(), SecurityError> {
        self.credentials().map(drop)
    }

    /// Returns the state of a server's secrets.
    pub(crate) fn status(&self) -> SecurityStatus {
        let credentials = self.credentials();
        let users = self.users_of_file();
        let (credentials_refusal, failed_credentials) = self.credentials.refusal();
        let (users_refusal, failed_users) = self.users.refusal();
        let in_force = credentials.as_ref().ok();
        let no_credentials = credentials.as_ref().err().map(ToString::to_string);
        let no_users = users.as_ref().err().map(ToString::to_string);
        let refused = [no_credentials, credentials_refusal, no_users, users_refusal];
        SecurityStatus {
            failed_reloads: failed_credentials + failed_users,
            failed_logins: self.failed_logins.load(Ordering::Relaxed),
            expires: in_force.map(|credentials| credentials.own.expires),
            authority_expires: in_force.and_then(|credentials| credentials.authority_expires),
            refused: refused.into_iter().flatten().collect(),
        }
    }

    /// Adds one to [`SecurityStatus::failed_logins`].
    pub(crate) fn count_failed_login(&self) {
        self.failed_logins.fetch_add(1, Ordering::Relaxed);
    }

    /// Reads the files that have changed. Other threads then [leave that](Reloaded::refresh) to the
    /// caller.
    pub(crate) fn refresh(&self) {
        self.credentials.refresh(|in_force| TlsCredentials::load(&self.dir, &self.me, in_force));
        self.users.refresh(|_| Users::load(&self.dir));
    }

    fn credentials(&self) -> Result<Arc<TlsCredentials>, SecurityError> {
        self.credentials.get(|in_force| TlsCredentials::load(&self.dir, &self.me, in_force))
    }

    /// Begins the handshake of a connection that was accepted.
    ///
    /// # Errors
    ///
    /// See [`Security::check`].
    pub fn accept(&self) -> Result<rustls::Connection, SecurityError> {
        Ok(ServerConnection::new(self.credentials()?.acceptor.clone())?.into())
    }

    /// Begins the handshake with a server, which must prove its name.
    ///
    /// # Errors
    ///
    /// See [`Security::check`].
    pub(crate) fn dial(&self, server: NodeId) -> Result<ClientConnection, SecurityError> {
        let name = ServerName::try_from(certificate::dns_name(server)).expect("a letter and digits");
        Ok(ClientConnection::new(self.credentials()?.dialler.clone(), name)?)
    }
}

impl fmt::Debug for Security {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        write!(f, "{} with {}", self.me, self.dir.display())
    }
}

/// Whether `error` means that the other end refuses the certificate of this program. That alert may
/// arrive after this end has completed the handshake.
fn refuses_certificate(error: &rustls::Error) -> bool {
    use rustls::AlertDescription as Alert;
    matches!(
        error,
        rustls::Error::AlertReceived(
            Alert::BadCertificate
                | Alert::UnsupportedCertificate
                | Alert::CertificateRevoked
                | Alert::CertificateExpired
                | Alert::CertificateUnknown
                | Alert::CertificateRequired
                | Alert::UnknownCA
                | Alert::AccessDenied
                | Alert::DecryptError
        )
    )
}

/// Explains in plain words why a handshake failed.
pub(crate) fn explain(error: &rustls::Error) -> String {
    use rustls::{AlertDescription as Alert, CertificateError as Fault, Error};
    match error {
        Error::InvalidCertificate(fault) => match fault {
            Fault::UnknownIssuer | Fault::BadSignature => {
                "its certificate does not come from this bank's authority".into()
            }
            Fault::Expired | Fault::ExpiredContext { .. } => {
                "its certificate has expired; `bank cert renew` makes a new one".into()
            }
            Fault::NotValidYet | Fault::NotValidYetContext { .. } => {
                "its certificate is not valid yet; compare the clocks of the machines".into()
            }
            Fault::NotValidForName => "its certificate names another server".into(),
            Fault::NotValidForNameContext { expected, presented } => {
                // The server's name comes first, as in `DnsName("s2")`.
                let found = presented.first().and_then(|name| name.split('"').nth(1));
                let found = found.map_or("a user".into(), str::to_uppercase);
                format!("its certificate is for {found}, not for {}", expected.to_str().to_uppercase())
            }
            Fault::InvalidPurpose | Fault::InvalidPurposeContext { .. } => {
                "its certificate is for a user, not for a server".into()
            }
            other => format!("its certificate is refused: {other:?}"),
        },
        Error::AlertReceived(Alert::UnknownCA | Alert::DecryptError | Alert::BadCertificate) => {
            "it refuses the certificate of this program, which does not come from its bank's authority".into()
        }
        Error::AlertReceived(Alert::CertificateExpired) => {
            "it refuses the certificate of this program, which has expired; `bank cert renew` makes a new one"
                .into()
        }
        Error::AlertReceived(alert) => format!("it refuses the connection: {alert:?}"),
        Error::InvalidMessage(_) => "it does not speak TLS".into(),
        Error::InconsistentKeys(_) => "the certificate and the key do not belong together".into(),
        other => other.to_string(),
    }
}

#[cfg(test)]
mod tests;
