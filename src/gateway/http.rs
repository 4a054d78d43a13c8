//! Serves the clients of the HTTP API. Their requests are subject to the same logins, permissions,
//! limits and deadlines as those of Redis clients. A failure is sent as a [`Problem`].

use std::net::IpAddr;

use crate::base::config::Rules;
use crate::base::types::Time;
use crate::calls::ReadOutcome;
use crate::calls::failure::{Code, Failure};
use crate::calls::results::{Success, WriteResult};
use crate::coordinator::Op;
use crate::gateway::batches::Batch;
use crate::gateway::client::ClientState;
use crate::gateway::{Gateway, ReplyShape, RequestId, Sockets};
use crate::net::refusals;
use crate::protocols::api::decoder::HttpMessage;
use crate::protocols::api::exchange::{Exchange, ExchangeStep};
use crate::protocols::api::head::{Authorization, RequestHead};
use crate::protocols::api::problem::Problem;
use crate::protocols::api::{self, guards};
use crate::protocols::resp::command::Credentials;
use crate::shard::Shard;
use crate::transport::connections::login::{Login, LoginError, Visitor};

/// The maximum number of event streams. Further ones are refused before they begin; the limit never
/// ends a stream that has begun.
const MAX_EVENT_STREAMS: usize = 1024;

/// The additional state of an HTTP connection.
#[derive(Default)]
pub(super) struct HttpState {
    pub exchange: Exchange,
    /// The writes of `exchange`, if it is a batch.
    pub batch: Option<Batch>,
    /// The request whose password is being checked.
    waiting: Option<Box<HttpMessage>>,
    /// The credentials of the latest request. If they were right, [`ClientState::password_login`]
    /// holds their user.
    credentials: Option<Credentials>,
    /// The client's address, if the latest request names one.
    pub forwarded_for: Option<IpAddr>,
}

impl HttpState {
    /// Returns the exchange of the request `number`.
    pub(super) fn exchange_of(&mut self, number: u64) -> &mut Exchange {
        self.batch.as_mut().and_then(|batch| batch.exchange(number)).unwrap_or(&mut self.exchange)
    }

    /// Returns the step that follows the result of a write, or of a read of an account.
    pub(super) fn conclude(&mut self, number: u64, result: Result<Success, Failure>) -> ExchangeStep {
        let exchange = self.exchange_of(number);
        match result {
            Ok(Success::Write(WriteResult::Stamped { stamp, is_replay })) => {
                exchange.handle_stamp(stamp, is_replay)
            }
            Ok(Success::Read(ReadOutcome::Account(info))) => exchange.handle_account(&info),
            Ok(other) => unreachable!("no route asks for {other:?}"),
            Err(failure) => exchange.handle_failure(failure),
        }
    }
}

impl ClientState {
    pub(super) fn http_state(&mut self) -> &mut HttpState {
        self.http.get_or_insert_default()
    }

    /// Ends the connection's exchange with `response`, or with the rest of it.
    pub(super) fn finish_response(&mut self, response: Vec<u8>) {
        let state = self.http_state();
        state.waiting = None;
        self.is_closing |= std::mem::take(&mut state.exchange).is_last();
        self.add_part(response, true);
    }

    /// Records the credentials of a request, and drops the previous login if they differ, because a
    /// proxy sends the requests of many users over one connection (A4).
    fn set_credentials(&mut self, credentials: Option<&Credentials>) {
        if self.http_state().credentials.as_ref() != credentials {
            self.http_state().credentials = credentials.cloned();
            self.password_login = None;
        }
    }
}

impl Gateway {
    /// Handles an HTTP request, or a decoding error that closes its connection.
    pub(crate) fn http_request(
        &mut self,
        now: Time,
        conns: &mut dyn Sockets,
        token: usize,
        request: api::HttpRequest,
        shard: &Shard,
    ) {
        let Visitor { remote, login } = conns.visitor(token);
        let client = self.clients.entry(token).or_insert_with(|| {
            self.total_connections += 1;
            ClientState::new(remote, conns.charge(token))
        });
        if client.is_closing {
            return conns.release_request(token);
        }
        let is_login = request.as_ref().is_ok_and(|message| message.is_login);
        self.requests += u64::from(!is_login);
        let from = RequestId { token, number: client.next_number() };
        client.queue();
        client.http_state().exchange = request.as_deref().map(Exchange::new).unwrap_or_default();
        if is_login {
            // After a refusal, the body is not read.
            client.http_state().exchange.mark_last();
        }
        let admitted = request.and_then(|message| {
            let certified = admit(conns, token, &message.head, login)?;
            Ok((certified, message))
        });
        match admitted {
            Ok((certified, message)) => {
                self.authenticate(now, from, certified, message, shard.bank().rules())
            }
            Err(problem) => {
                refusals::CONNECTIONS
                    .log(format_args!("closing the connection with {}: {problem}", conns.name(token)));
                client.begin_closing();
                self.refuse_http(from, problem);
            }
        }
        if self.clients.get(&token).is_none_or(|client| client.logging_in.is_none()) {
            conns.release_request(token);
        }
    }

    /// Runs a request as the user of its password, or else as `certified`, the user of the
    /// connection's certificate.
    fn authenticate(
        &mut self,
        now: Time,
        from: RequestId,
        certified: Login,
        message: Box<HttpMessage>,
        rules: Rules,
    ) {
        let credentials = match message.head.authorization() {
            _ if self.security.is_none() => None,
            Authorization::Basic(credentials) => Some(credentials),
            Authorization::Absent if certified != Login::Missing => None,
            _ => return self.refuse_http(from, Problem::no_login()),
        };
        let client = self.clients.entry(from.token).or_default();
        client.set_credentials(credentials);
        let Some(credentials) = credentials else {
            return self.begin_exchange(now, from, certified, &message, rules);
        };
        match client.current_login(self.security.as_deref(), Ok(Login::Missing)) {
            Ok(login @ Login::User(..)) => self.begin_exchange(now, from, login, &message, rules),
            // The password is new on this connection, or the user's record has changed.
            _ => {
                let credentials = credentials.clone();
                client.password_login = None;
                client.http_state().forwarded_for = message.head.forwarded_for();
                client.http_state().waiting = Some(message);
                if let Some(refusal) = self.begin_login(from, credentials, None) {
                    self.refuse_http(from, refusal.into());
                }
            }
        }
    }

    /// Resumes the waiting request after its password was found to be right.
    pub(super) fn resume_http(&mut self, now: Time, from: RequestId, rules: Rules) {
        let client = self.clients.entry(from.token).or_default();
        if let (Some(message), Some(login)) =
            (client.http_state().waiting.take(), client.password_login.clone())
        {
            self.begin_exchange(now, from, login, &message, rules);
        }
    }

    fn begin_exchange(
        &mut self,
        now: Time,
        from: RequestId,
        login: Login,
        message: &HttpMessage,
        rules: Rules,
    ) {
        let client = self.clients.entry(from.token).or_default();
        client.login = login;
        if message.is_login {
            client.http_state().exchange = Exchange::default();
            return self.respond(from, Vec::new());
        }
        let exchange = &mut client.http_state().exchange;
        let step = exchange.begin(message, rules);

        if exchange.is_for_events() && self.count_event_streams() > MAX_EVENT_STREAMS {
            self.served.refused += 1;
            let detail = format!(
                "this server has {MAX_EVENT_STREAMS} event streams; use another one, or try again later"
            );
            return self.refuse_http(from, Problem::coded(Code::Busy, detail));
        }
        self.run_step(now, from, step);
    }

    fn count_event_streams(&self) -> usize {
        self.clients.values().filter(|client| client.wants_events()).count()
    }

    pub(super) fn run_step(&mut self, now: Time, from: RequestId, step: ExchangeStep) {
        let refusal = match step {
            ExchangeStep::Write(request) => self.submit(now, from, Op::ledger(request), ReplyShape::Single),
            ExchangeStep::Batch(steps) => return self.begin_batch(now, from, steps),
            ExchangeStep::Account(account) => self.submit(now, from, Op::Account(account), ReplyShape::Array),
            ExchangeStep::Read(read) => self.queue_read(from, *read),
            ExchangeStep::ReadAsServer(read) => self.queue_read_as(from, *read, Login::Open),
            ExchangeStep::ReadForWrite(read, request) => self
                .permission_refusal(from.token, &Op::ledger(request))
                .or_else(|| self.queue_read_as(from, *read, Login::Open)),
            ExchangeStep::Stream(piece, read) => {
                self.clients.entry(from.token).or_default().add_part(piece, false);
                self.ready.push(from.token);
                self.queue_read(from, *read)
            }
            ExchangeStep::Respond(response) => {
                let client = self.clients.entry(from.token).or_default();
                let uncharged = response.len().saturating_sub(client.collected_bytes());
                if client.is_streaming() || client.batch().is_some() || client.check_room(uncharged).is_ok() {
                    return self.respond(from, response);
                }
                self.served.refused += 1;
                Some(Failure::Overloaded(None))
            }
            ExchangeStep::Refuse(problem) => return self.refuse_http(from, problem),
        };
        if let Some(refusal) = refusal {
            self.refuse_http(from, refusal.into());
        }
    }

    pub(super) fn refuse_http(&mut self, from: RequestId, problem: Problem) {
        self.errors.count(problem.code());
        let client = self.clients.entry(from.token).or_default();
        if let Some(batch) = client.batch_mut() {
            batch.is_stopped |= problem.needs_retry();
        }

        let response = client.http_state().exchange_of(from.number).encode_refusal(problem);
        self.respond(from, response);
    }

    fn respond(&mut self, RequestId { token, number }: RequestId, response: Vec<u8>) {
        let client = self.clients.entry(token).or_default();
        match client.batch() {
            Some(_) => client.answer_encoded(number, response),
            None => client.finish_response(response),
        }
        if self.ready.last() != Some(&token) {
            self.ready.push(token);
        }
    }
}

/// Checks the connection's login and the request's `Origin` and `Host`, and returns that login.
fn admit(
    conns: &dyn Sockets,
    token: usize,
    head: &RequestHead,
    login: Result<Login, LoginError>,
) -> Result<Login, Problem> {
    let login = login?;
    guards::check_origin(head)?;
    conns.check_host(token, head.host())?;
    Ok(login)
}

#[cfg(test)]
mod tests {
    use super::*;
    use crate::base::types::NodeId;

    #[test]
    fn a_login_lasts_only_while_the_credentials_stay_the_same() {
        let of =
            |user: &str, password: &str| Some(Credentials { user: user.into(), password: password.into() });
        for (next, lasts) in
            [(of("a", "x"), true), (of("a", "y"), false), (of("b", "x"), false), (None, false)]
        {
            let mut client = ClientState::default();
            client.set_credentials(of("a", "x").as_ref());
            client.password_login = Some(Login::Server(NodeId(1)));
            client.set_credentials(next.as_ref());
            assert_eq!(client.password_login.is_some(), lasts, "{next:?}");
        }
    }
}
