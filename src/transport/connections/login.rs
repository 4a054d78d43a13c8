//! Identifies the other end of a connection, and decides what it may do.

use std::net::SocketAddr;
use std::sync::Arc;

use thiserror::Error;

use crate::base::types::NodeId;
use crate::coordinator::{Op, Outcome, ReadOutcome};
use crate::ledger::{Reading, Scope};
use crate::net::security::certificate::{Certificate, CertificateSubject};
use crate::net::security::users::{User, UserRole, Users};
use crate::net::security::{Security, SecurityError};
use crate::transport::connections::{Conn, Conns};
use crate::transport::rights::{self, MissingRight};

/// Why a connection is refused, or ends.
#[derive(Debug, Error)]
pub(crate) enum LoginError {
    #[error("this bank takes encrypted connections only: connect with TLS (tls in cluster.toml)")]
    Unencrypted,
    #[error("its certificate names {0}, who is no user of this bank")]
    NoUser(Arc<str>),
    #[error(
        "its certificate belongs to an earlier user named {0}; `bank cert renew {0}` makes one for the current user"
    )]
    EarlierUser(Arc<str>),
    #[error("its certificate is revoked; `bank cert renew {0}` makes a new one")]
    Revoked(CertificateSubject),
    #[error("its certificate is that of {0}, which has left the bank; switch that server off")]
    Retired(NodeId),
    #[error("the rights of its user have changed; connect again")]
    Outdated,
    // Redis clients recognise these words.
    #[error("max number of clients reached")]
    Full,
    #[error("the connection is closed")]
    Closed,
    #[error(transparent)]
    Users(#[from] Box<SecurityError>),
}

/// The identity that the other end of a connection has proved.
#[derive(Clone, PartialEq, Eq, Default, Debug)]
pub(crate) enum Login {
    /// This server requires no login.
    #[default]
    Open,
    /// The other end has to log in first.
    Missing,
    Server(NodeId),
    User(Arc<str>, Arc<User>),
}

/// The client that has sent a request: its address and its login.
pub(crate) struct Visitor {
    pub remote: Option<SocketAddr>,
    pub login: Result<Login, LoginError>,
}

/// Why a login does not allow an operation.
#[derive(Clone, PartialEq, Eq, Debug, Error)]
pub(crate) enum Denied {
    #[error("a login is needed")]
    NotLoggedIn,
    #[error("the role of {0} does not allow this")]
    Role(Arc<str>),
    #[error("{0} {1}")]
    Right(Arc<str>, MissingRight),
}

impl Login {
    /// Determines the login of the other end from its certificate, if it has presented one.
    ///
    /// # Errors
    ///
    /// The connection has to be encrypted and is not, the certificate is revoked or belongs to no
    /// current user, or the users cannot be read.
    pub(crate) fn of(
        security: Option<&Security>,
        is_encrypted: bool,
        certificate: Option<&Certificate>,
    ) -> Result<Login, LoginError> {
        let Some(security) = security else { return Ok(Login::Open) };
        match certificate.map(|presented| (&presented.subject, presented)) {
            Some((CertificateSubject::Server(server), _)) if security.is_retired(*server) => {
                Err(LoginError::Retired(*server))
            }
            Some((CertificateSubject::Server(server), presented)) => {
                if let Ok(users) = security.users() {
                    check_revoked(presented, &users)?;
                }
                Ok(Login::Server(*server))
            }
            _ if !security.is_required() => Ok(Login::Open),
            _ if !is_encrypted => Err(LoginError::Unencrypted),
            Some((CertificateSubject::User(name), presented)) => {
                let users = security.users().map_err(Box::new)?;
                Login::of_user(name, presented, &users).inspect_err(|_| security.count_failed_login())
            }
            None => Ok(Login::Missing),
        }
    }

    /// Validates the certificate `presented` of the user `name`.
    ///
    /// # Errors
    ///
    /// The certificate is revoked, or belongs to no current user.
    pub(crate) fn of_user(name: &str, presented: &Certificate, users: &Users) -> Result<Login, LoginError> {
        check_revoked(presented, users)?;
        match users.by_name.get(name) {
            Some(user) if user.generation == presented.generation => {
                Ok(Login::User(name.into(), user.clone().into()))
            }
            Some(_) => Err(LoginError::EarlierUser(name.into())),
            None => Err(LoginError::NoUser(name.into())),
        }
    }

    /// Whether the other end may send messages in the name of `server`.
    pub(crate) fn may_speak_for(&self, server: NodeId) -> bool {
        *self == Login::Open || *self == Login::Server(server)
    }

    /// Whether the other end may send admin commands to servers, and write to their logs.
    pub(crate) fn is_operator(&self) -> bool {
        match self {
            Login::Open | Login::Server(_) => true,
            Login::Missing => false,
            Login::User(_, user) => user.role == UserRole::Operator,
        }
    }

    /// Checks whether the other end may submit this operation.
    ///
    /// # Errors
    ///
    /// The first reason against it.
    pub(crate) fn check(&self, op: &Op) -> Result<(), Denied> {
        self.check_with(|user| rights::check(user, op))
    }

    /// Checks that the other end has logged in, if the bank requires that.
    pub(crate) fn check_known(&self) -> Result<(), Denied> {
        self.check_with(|_| Ok(()))
    }

    /// Checks that the other end may see more than the state of the servers.
    pub(crate) fn check_reader(&self) -> Result<(), Denied> {
        self.check_with(rights::check_reader)
    }

    /// Checks whether the other end may see numbered accounts, for a read that is not an [`Op`].
    ///
    /// # Errors
    ///
    /// The other end has not logged in, may only monitor, or is restricted to named accounts.
    pub(crate) fn check_numbered(&self) -> Result<(), Denied> {
        self.check_with(rights::check_numbered)
    }

    fn check_with(&self, check: impl FnOnce(&User) -> Result<(), MissingRight>) -> Result<(), Denied> {
        match self {
            Login::Open | Login::Server(_) => Ok(()),
            Login::Missing => Err(Denied::NotLoggedIn),
            Login::User(name, user) => check(user).map_err(|missing| match missing {
                MissingRight::Role => Denied::Role(name.clone()),
                missing => Denied::Right(name.clone(), missing),
            }),
        }
    }

    /// Attaches the user to `op`. A transaction of named accounts records who made it, and a search
    /// is limited to the user's scope.
    pub(crate) fn attach_user(&self, op: &mut Op) {
        match (self, op) {
            (Login::User(name, _), Op::Ledger { user, .. }) => *user = name.as_ref().into(),
            (Login::User(_, user), Op::Query(query)) => rights::narrow(user, Arc::make_mut(query)),
            _ => {}
        }
    }

    /// The named accounts to which the user is restricted, if there is such a restriction.
    pub(crate) fn scope(&self) -> Option<Scope> {
        let Login::User(_, user) = self else { return None };
        Some(user.names.as_ref()?.scope())
    }

    /// Removes what the user may not see from the entries of `outcome` (U3).
    pub(crate) fn redact(&self, outcome: &mut Outcome) {
        if let Outcome::Read(ReadOutcome::Query(result)) = outcome
            && let Ok(Reading::Page(page) | Reading::Partial(page, _)) = &mut **result
            && let Some(scope) = self.scope()
        {
            for entry in &mut page.entries {
                scope.redact(entry);
            }
        }
    }

    /// Whether the user has been changed or removed since the login.
    pub(crate) fn is_outdated(&self, users: &Users) -> bool {
        match self {
            Login::User(name, user) => users.by_name.get(&**name) != Some(&**user),
            _ => false,
        }
    }

    /// Describes the login, for logs.
    pub(crate) fn name(&self) -> String {
        match self {
            Login::Open => "somebody".into(),
            Login::Missing => "somebody without a login".into(),
            Login::Server(server) => server.to_string(),
            Login::User(name, _) => name.to_string(),
        }
    }
}

impl Conns {
    /// Returns the login of a connection. The first call determines it from the certificate.
    ///
    /// # Errors
    ///
    /// See [`Login::of`].
    pub(crate) fn login(&mut self, token: usize) -> Result<&Login, LoginError> {
        let conn = self.conns.get_mut(&token).ok_or(LoginError::Closed)?;
        if conn.login.is_none() {
            let is_encrypted = conn.connection.is_encrypted();
            let certificate = conn.connection.peer_certificate();
            conn.login = Some(Login::of(self.security.as_deref(), is_encrypted, certificate)?);
        }
        Ok(conn.login.get_or_insert(Login::Missing))
    }

    /// Returns the description of a connection's client that a gateway needs, and
    /// [admits](Conns::admit) the client if it has a login.
    pub(crate) fn visitor(&mut self, token: usize) -> Visitor {
        let remote = self.conns.get(&token).map(|conn| conn.remote);
        let login = match self.login(token).cloned() {
            Ok(login) if login != Login::Missing => self.admit(token).map(|()| login),
            login => login,
        };
        Visitor { remote, login }
    }

    /// Validates the certificate of a connection again, against the current users.
    ///
    /// # Errors
    ///
    /// See [`Login::of`].
    pub(crate) fn current_login(&self, token: usize) -> Result<Login, LoginError> {
        let connection = &self.conns.get(&token).ok_or(LoginError::Closed)?.connection;
        Login::of(self.security.as_deref(), connection.is_encrypted(), connection.peer_certificate())
    }

    pub(crate) fn is_encrypted(&self, token: usize) -> bool {
        self.conns.get(&token).is_some_and(|conn| conn.connection.is_encrypted())
    }

    /// Whether the connection belongs to a user who may have been removed without this server
    /// knowing yet (U2).
    pub(crate) fn is_user_unconfirmed(&mut self, token: usize) -> bool {
        self.security.as_ref().is_some_and(|security| security.is_user_unconfirmed())
            && !matches!(self.login(token), Ok(Login::Server(_)))
    }

    /// Stops reading the requests of clients if `is_paused` is set, and resumes otherwise. Admin
    /// connections, and those that have logged in as servers, are still read.
    pub(crate) fn pause_users(&mut self, is_paused: bool) {
        if is_paused {
            self.paused.get_or_insert_default();
        } else {
            self.ready.extend(self.paused.take().into_iter().flatten());
        }
    }

    /// Makes the next flush close the connections whose certificates were revoked since they logged
    /// in, and those of users whose rights have changed.
    pub(crate) fn end_outdated_logins(&mut self) {
        let Some(security) = &self.security else { return };
        let users = security.users().ok();
        let fault = |conn: &Conn| {
            let login = conn.login.as_ref().filter(|login| **login != Login::Open)?;
            if let Login::Server(server) = *login
                && security.is_retired(server)
            {
                return Some(LoginError::Retired(server));
            }

            let users = users.as_ref()?;
            let revoked = conn
                .connection
                .peer_certificate()
                .and_then(|presented| check_revoked(presented, users).err());
            revoked.or_else(|| login.is_outdated(users).then_some(LoginError::Outdated))
        };
        for (token, conn) in &self.conns {
            if let Some(why) = fault(conn) {
                self.broken.push((*token, std::io::Error::other(why)));
            }
        }
    }
}

fn check_revoked(presented: &Certificate, users: &Users) -> Result<(), LoginError> {
    match users.revoked().contains_key(&presented.serial) {
        true => Err(LoginError::Revoked(presented.subject.clone())),
        false => Ok(()),
    }
}
