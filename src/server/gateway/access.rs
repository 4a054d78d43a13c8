//! Logins of clients, and what they may do.
//!
//! While a password is checked, further requests of its connection wait: libraries send them
//! together with the login.

use std::sync::Arc;

use crate::codec::{VERSION, kind};
use crate::connections::Conns;
use crate::connections::call::{Call, CallAnswer, CallResult};
use crate::connections::login::{Denied, Login};
use crate::connections::refusals;
use crate::ledger::read::MAX_WAIT_MS;
use crate::ledger::{Query, grammar};
use crate::protocol::bank::reservations::{Intent, Ttl};
use crate::protocol::shard::Shard;
use crate::protocol::txn::{Input, Op, Outcome};
use crate::resp::codec::MAX_WORD_BYTES;
use crate::resp::command::Credentials;
use crate::resp::outcome;
use crate::resp::{Command, Reply};
use crate::security::users::PASSWORD_BYTES;
use crate::server::gateway::{Form, Gateway, RequestId, Requester};
use crate::server::passwords::{UNCHECKED, Verdict};
use crate::types::{MAX_HISTORY, MAX_KEY_BYTES, MAX_RESERVATION_SECONDS, Time, Transfer};

const _: () = assert!(PASSWORD_BYTES <= MAX_WORD_BYTES, "AUTH must be able to carry every password");

/// A login whose password is being checked.
pub(super) struct LoggingIn {
    /// The request that waits for the result.
    number: u64,
    user: String,
    /// What the password has to fit.
    hash: Option<String>,
    /// The `HELLO` that came with the password.
    hello: Option<Command>,
}

impl Gateway {
    /// Returns the reply to a request that needs a login, if there was none.
    pub(super) fn bar(login: &Login, request: &Result<Command, Reply>) -> Option<Reply> {
        use Command::{Auth, Hello, Quit, Reset};
        let needs_none = matches!(request, Ok(Auth(_) | Hello { credentials: Some(_), .. } | Quit | Reset));
        (*login == Login::Missing && !needs_none).then(outcome::no_login)
    }

    /// Checks a password. Returns the reply if it is known at once.
    pub(super) fn log_in(
        &mut self,
        from: RequestId,
        credentials: Credentials,
        hello: Option<Command>,
    ) -> Option<Reply> {
        let Some(security) = &self.security else { return Some(outcome::no_users()) };
        let users = match security.users() {
            Ok(users) => users,
            Err(e) => {
                log::error!("nobody can log in: {e}");
                return Some(outcome::wrong_password());
            }
        };
        let client = self.clients.entry(from.token).or_default();
        let remote = client.remote?;
        let user = credentials.user.clone();
        let hash = users.by_name.get(&user).and_then(|user| user.password.clone());
        client.logging_in = Some(LoggingIn { number: from.number, user, hash: hash.clone(), hello });
        match self.passwords.check(from.token, remote.ip(), credentials, hash) {
            Ok(()) => None,
            Err(e) => {
                log::error!("no thread for passwords: {e}");
                client.logging_in = None;
                Some(outcome::overloaded(None))
            }
        }
    }

    /// Answers the logins whose passwords are checked, and continues with the requests behind them.
    pub(super) fn finish_logins(&mut self, now: Time, conns: &mut Conns, shard: &Shard) {
        for (token, verdict) in self.passwords.results() {
            let Some(client) = self.clients.get_mut(&token) else { continue };
            let Some(LoggingIn { number, user, hash, hello }) = client.logging_in.take() else { continue };
            let users = self.security.as_ref().and_then(|security| security.users().ok());
            // The password may have changed meanwhile.
            let found = users.as_ref().and_then(|users| users.by_name.get(&user));
            let found = found.filter(|user| verdict == Verdict::Right && user.password == hash);
            if let (None, Some(security)) = (found, &self.security) {
                security.count_failed_login();
            }
            let reply = match (found, hello) {
                (Some(rights), hello) => {
                    client.logged_in = Some(Login::User(user.as_str().into(), rights.clone().into()));
                    let reply = hello.map_or(Reply::OK, |hello| client.answer_locally(token, hello));
                    client.answer_in_new_form(number);
                    conns.admit(token);
                    reply
                }
                (None, _) if verdict == Verdict::Unchecked => outcome::unchecked_password(UNCHECKED),
                (None, _) => outcome::wrong_password(),
            };
            self.answer(token, number, reply);
            while let Some(client) = self.clients.get_mut(&token)
                && client.logging_in.is_none()
                && let Some(request) = client.held.pop_front()
            {
                self.request(now, conns.visitor(token), request, shard);
            }
        }
    }

    /// The reply to an operation that the client may not submit.
    pub(super) fn forbid(&mut self, token: usize, op: &Op) -> Option<Reply> {
        let client = self.clients.get(&token)?;
        let Err(denied) = client.login.check(op) else {
            return self.security.as_ref()?.is_unconfirmed().then(outcome::unconfirmed_users);
        };
        let remote = client.remote.map_or(String::new(), |remote| format!(" at {remote}"));
        let who = format!("{}{remote}", client.login.name());
        refusals::LOGINS.log(format_args!("refused {who}: {denied}"));
        Some(match denied {
            Denied::NotLoggedIn => outcome::no_login(),
            denied => outcome::no_permission(&denied.to_string()),
        })
    }

    // ---- operations of programs ----

    /// Carries out an operation for a program.
    pub(crate) fn call(&mut self, now: Time, conns: &mut Conns, token: usize, call: Call) {
        let Call { tag, mut op } = call;
        let result = match conns.login(token).cloned() {
            Err(why) => CallResult::Denied(why.to_string()),
            // RESP and the library check this themselves, and the coordinator relies on it.
            Ok(_) if !is_well_formed(&op) => CallResult::Denied("no such operation exists".into()),
            Ok(login) => match login.check(&op) {
                Err(denied) => {
                    refusals::LOGINS.log(format_args!("refused {}: {denied}", conns.name(token)));
                    CallResult::Denied(denied.to_string())
                }
                Ok(()) if tag == Call::PING.tag => CallResult::Version(VERSION, self.settings.timeouts),
                // Programs send these two only to learn that this server serves them. A search for
                // all leaders would hold up the transfers of others.
                Ok(()) if matches!(op, Op::Confirm { .. } | Op::Settle) => {
                    CallResult::Done(Outcome::Settled, None)
                }
                Ok(()) if conns.is_unconfirmed(token) => CallResult::Busy,
                Ok(()) if self.is_dismissed || !self.has_room(token, &op) => CallResult::Busy,
                Ok(()) => {
                    shorten_wait(&mut op);
                    self.programs.begun(token, &op);
                    login.sign(&mut op);
                    return self.begin(now, Requester::Program { token, tag }, op, Form::One);
                }
            },
        };
        conns.send(token, kind::CALL_ANSWER, &CallAnswer { tag, result });
    }

    fn has_room(&self, token: usize, op: &Op) -> bool {
        self.programs.may_begin(token, op, self.pending.len(), self.statements)
            && self.has_room_for_names(op)
            && self.questions.have_room_for(op)
    }

    /// Sends the outcome of an operation to the program that wants it.
    pub(super) fn answer_call(
        &mut self,
        now: Time,
        conns: &mut Conns,
        (token, tag): (usize, u64),
        (op, outcome): (&Op, Outcome),
    ) {
        self.programs.ended(token, op);
        if let Outcome::Opened(session) = outcome {
            self.io.coordinator.step(now, Input::Claim(session), &mut self.out);
        }
        let is_unknown = outcome == Outcome::Unknown;
        let trouble = is_unknown.then(|| self.io.coordinator.trouble(now, op)).flatten();
        let result = CallResult::Done(outcome, trouble);
        if !conns.send(token, kind::CALL_ANSWER, &CallAnswer { tag, result }) {
            // The program then knows that this answer is lost.
            conns.close(token, "it does not read its answers", &mut Vec::new());
        }
    }
}

/// Keeps a question from holding its place for long after its program has gone.
fn shorten_wait(op: &mut Op) {
    if let Op::Query(query) = op
        && let Query::Stream { wait_ms, .. } = Arc::make_mut(query)
    {
        *wait_ms = MAX_WAIT_MS.min(*wait_ms);
    }
}

/// Whether an operation has a form that the coordinator can carry out.
fn is_well_formed(op: &Op) -> bool {
    match op {
        Op::Transaction { transfers, .. } => (1..=Transfer::MAX_PER_TRANSACTION).contains(&transfers.len()),
        Op::Keyed { key, transfers, intent } => {
            let most = if *intent == Intent::Pay { Transfer::MAX_PER_TRANSACTION } else { 1 };
            let lasts = match intent {
                Intent::Hold(Ttl(ms)) => (1..=MAX_RESERVATION_SECONDS * 1000).contains(ms),
                _ => true,
            };
            lasts && (1..=MAX_KEY_BYTES).contains(&key.len()) && (1..=most).contains(&transfers.len())
        }
        Op::KeyedBy { account, key, transfers, intent } => {
            matches!(intent, Intent::Pay | Intent::Post)
                && (1..=MAX_KEY_BYTES).contains(&key.len())
                && grammar::check_numbered(*account, transfers, *intent == Intent::Post).is_ok()
        }
        Op::Ledger { request, .. } => request.check().is_ok(),
        Op::Query(query) => query.is_valid(),
        Op::Statement(_, count) => *count <= MAX_HISTORY,
        _ => true,
    }
}

#[cfg(test)]
mod tests {
    use super::*;
    use crate::types::AccountId;

    /// A program that is not the library could send anything, and the coordinator would panic.
    #[test]
    fn operations_without_a_sound_form_are_told_apart() {
        let transfers =
            |count: usize| vec![Transfer { from: AccountId(1), to: AccountId(2), amount: 1 }; count];
        let transaction = |count| Op::Transaction { id: None, transfers: transfers(count).into() };
        let keyed = |bytes: usize, count, intent| Op::Keyed {
            key: vec![b'k'; bytes].into(),
            transfers: transfers(count).into(),
            intent,
        };
        let hold = |ms| Intent::Hold(Ttl(ms));
        for op in [transaction(1), transaction(1000), keyed(128, 1000, Intent::Pay), keyed(1, 1, hold(5))] {
            assert!(is_well_formed(&op), "{op:?}");
        }
        for op in [
            transaction(0),
            transaction(1001),
            keyed(0, 1, Intent::Pay),
            keyed(129, 1, Intent::Pay),
            keyed(1, 0, Intent::Void),
            keyed(1, 2, Intent::Post),
            keyed(1, 1, hold(0)),
            keyed(1, 1, hold(u64::MAX)),
            Op::Statement(AccountId(1), MAX_HISTORY + 1),
        ] {
            assert!(!is_well_formed(&op), "{op:?}");
        }
    }
}
