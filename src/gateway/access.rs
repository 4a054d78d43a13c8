//! Logs clients in, and checks their permissions.
//!
//! While a password is being checked, the later requests of its connection are not decoded (Q5).
//! Libraries send them together with the login.

use crate::base::config::Rules;
use crate::base::types::Time;
use crate::calls::failure::{Code, Failure};
use crate::coordinator::Op;
use crate::gateway::passwords::PasswordResult;
use crate::gateway::{Gateway, RequestId, Sockets, own_failures};
use crate::net::refusals;
use crate::net::security::users::PASSWORD_BYTES;
use crate::protocols::resp::codec::MAX_WORD_BYTES;
use crate::protocols::resp::command::Credentials;
use crate::protocols::resp::{Command, Reply};
use crate::transport::connections::login::{Denied, Login};

const _: () = assert!(PASSWORD_BYTES <= MAX_WORD_BYTES, "AUTH must be able to carry every password");

/// A login whose password is being checked.
pub(super) struct LoggingIn {
    /// The number of the request that waits for the result.
    number: u64,
    user: String,
    /// The hash that the password has to match.
    hash: Option<String>,
    /// The `HELLO` that came with the password.
    hello: Option<Command>,
}

impl Gateway {
    /// Returns a failure if the request needs a login and the client has not logged in.
    pub(super) fn login_refusal(login: &Login, request: &Result<Command, Failure>) -> Option<Failure> {
        let needs_none = request
            .as_ref()
            .is_ok_and(|command| command.is_login() || matches!(command, Command::Quit | Command::Reset));
        (*login == Login::Missing && !needs_none).then(own_failures::no_login)
    }

    /// Starts to check a password. Returns `Some` failure if the login fails without a check.
    pub(super) fn begin_login(
        &mut self,
        from: RequestId,
        credentials: Credentials,
        hello: Option<Command>,
    ) -> Option<Failure> {
        let Some(security) = &self.security else { return Some(own_failures::no_users()) };
        let users = match security.users() {
            Ok(users) => users,
            Err(e) => {
                log::error!("nobody can log in: {e}");
                return Some(own_failures::wrong_password());
            }
        };
        let client = self.clients.entry(from.token).or_default();
        let forwarded_for = client.http.as_ref().and_then(|http| http.forwarded_for);
        let remote = security.proxies().client_address(client.remote?.ip(), forwarded_for);
        let user = credentials.user.clone();
        let hash = users.by_name.get(&user).and_then(|user| user.password.clone());
        client.logging_in = Some(LoggingIn { number: from.number, user, hash: hash.clone(), hello });
        match self.passwords.check(from.token, remote, credentials, hash) {
            Ok(()) => None,
            Err(e) => {
                log::error!("cannot start the thread that checks passwords: {e}");
                client.logging_in = None;
                Some(Failure::Overloaded(None))
            }
        }
    }

    /// Answers the logins whose password checks have finished, and resumes their connections.
    pub(super) fn finish_logins(&mut self, now: Time, conns: &mut dyn Sockets, rules: Rules) {
        for (token, verdict) in self.passwords.results() {
            let Some(client) = self.clients.get_mut(&token) else { continue };
            let Some(LoggingIn { number, user, hash, hello }) = client.logging_in.take() else { continue };
            conns.release_request(token);
            let users = self.security.as_ref().and_then(|security| security.users().ok());
            // The password may have changed meanwhile.
            let found = users.as_ref().and_then(|users| users.by_name.get(&user));
            let found = found.filter(|user| verdict == PasswordResult::Right && user.password == hash);
            if let (None, Some(security)) = (found, &self.security) {
                security.count_failed_login();
            }
            let reply = match (found, hello) {
                (Some(_), _) if let Err(why) = conns.admit(token) => {
                    client.begin_closing();
                    Err(Failure::new(if client.http.is_some() { Code::Busy } else { Code::Err }, why))
                }
                (Some(rights), hello) => {
                    client.password_login = Some(Login::User(user.as_str().into(), rights.clone().into()));
                    if client.http.is_some() {
                        self.resume_http(now, RequestId { token, number }, rules);
                        continue;
                    }
                    let reply = hello.map_or(Reply::OK, |hello| client.answer_locally(token, hello));
                    client.use_current_protocol(number);
                    Ok(reply)
                }
                (None, _) if verdict == PasswordResult::Unchecked => Err(own_failures::unchecked_password()),
                (None, _) => Err(own_failures::wrong_password()),
            };
            self.answer(token, number, reply);
        }
    }

    /// Returns a failure if the client may not submit the operation, or if this server does not
    /// know yet which users were removed (U2).
    pub(super) fn permission_refusal(&mut self, token: usize, op: &Op) -> Option<Failure> {
        let client = self.clients.get(&token)?;
        let Err(denied) = client.login.check(op) else {
            let is_user_unconfirmed =
                self.security.as_ref().is_some_and(|security| security.is_user_unconfirmed());
            return is_user_unconfirmed.then(own_failures::unconfirmed_users);
        };
        let remote = client.remote.map_or(String::new(), |remote| format!(" at {remote}"));
        let who = format!("{}{remote}", client.login.name());
        refusals::LOGINS.log(format_args!("refused {who}: {denied}"));
        Some(match denied {
            Denied::NotLoggedIn => own_failures::no_login(),
            denied => Failure::Denied(denied.to_string()),
        })
    }
}
