//! Serves a server's pages over HTTP/1.1: `/metrics`, `/livez`, `/readyz` and `/status` for
//! monitoring, and the [`console`] for people.
//!
//! One thread serves the pages, with its own event loop. It never locks the server's state, but
//! copies the published status for each page. So slow or numerous clients cannot delay the server,
//! and the lock is never held across a system call.
//!
//! Everything is bounded. Each connection serves one request and then closes. The request must fit
//! into [`HEAD_BYTES`] and arrive within a deadline. When [`MAX_CONNECTIONS`] are open and another
//! client connects, the oldest connection closes, so idle connections cannot lock others out.
//!
//! [`access`] decides who may see a page.
//!
//! Deliberately absent: request bodies, and persistent connections.

use std::io::{self, ErrorKind};
use std::net::SocketAddr;
use std::sync::Arc;
use std::sync::atomic::{AtomicBool, Ordering};
use std::thread::JoinHandle;
use std::time::{Duration, Instant, SystemTime};

use mio::net::{TcpListener, TcpStream};
use mio::{Events, Interest, Poll, Registry, Token, Waker};

use crate::base::vec_map::VecMap;
use crate::gateway::passwords::{MAX_BACKOFF, PasswordResult, Passwords, UNCHECKED_MESSAGE};
use crate::net::{BufferLimits, Connection, ReadStatus};
use crate::protocols::api::head::{HeadLimits, RequestHead};
use crate::transport::listen;
use crate::transport::listen::{AcceptOutcome, accept};

mod access;
mod console;
mod exposition;
mod pages;
pub(crate) mod readyz;
use access::PageAccess;
use pages::PageResponse;
pub(crate) use pages::{ServerPages, Unready, describe, describe_finding, liveness, readiness};

const LISTENER: Token = Token(0);
const WAKER: Token = Token(1);
const FIRST_CONN: usize = 2;

/// The maximum size of a request, which consists only of its first line and its headers.
pub const HEAD_BYTES: usize = 8192;
const MAX_HEADERS: usize = 64;

/// The maximum number of open connections.
const MAX_CONNECTIONS: usize = 16;
/// The buffer limits of a connection. A response may exceed `send_bytes`, because an empty buffer
/// accepts a message of any size.
const LIMITS: BufferLimits = BufferLimits { frame_bytes: HEAD_BYTES, send_bytes: 1 };
/// The time within which a request has to arrive, and for which sending its response may make no
/// progress.
const REQUEST_TIMEOUT: Duration = Duration::from_secs(5);
/// The time for which incoming data is discarded after the response, and the maximum amount of it.
/// Closing at once could reset the connection and lose the response if the client is still sending.
const LINGER: Duration = Duration::from_secs(1);
const LINGER_BYTES: usize = 1 << 20;
/// The time to wait before accepting again after the process has run out of file descriptors.
const ACCEPT_BACKOFF: Duration = Duration::from_millis(100);

/// The HTTP server of one bank server. Dropping it ends the thread and frees the port.
pub(crate) struct Http {
    address: SocketAddr,
    stop: Arc<AtomicBool>,
    waker: Arc<Waker>,
    thread: Option<JoinHandle<()>>,
}

/// Serves the pages of a server at `address`. With port 0, the system chooses a port.
///
/// # Errors
///
/// Fails if the address cannot be used (the error names it), or if the system cannot create a poll
/// or a thread.
pub(crate) fn serve(address: SocketAddr, pages: ServerPages) -> io::Result<Http> {
    serve_within(address, pages, REQUEST_TIMEOUT)
}

fn serve_within(address: SocketAddr, pages: ServerPages, request_timeout: Duration) -> io::Result<Http> {
    let (mut listener, address) = listen(address)?;
    let poll = Poll::new()?;
    let waker = Arc::new(Waker::new(poll.registry(), WAKER)?);
    poll.registry().register(&mut listener, LISTENER, Interest::READABLE)?;
    let stop = Arc::new(AtomicBool::new(false));
    let name = format!("{} http", pages.server());
    let server = PageServer {
        pages,
        request_timeout,
        listener,
        registry: poll.registry().try_clone()?,
        stop: stop.clone(),
        conns: VecMap::new(),
        next_token: FIRST_CONN,
        accept_at: None,
        passwords: Passwords::new(waker.clone()),
    };
    let thread = std::thread::Builder::new().name(name).spawn(move || server.run(poll))?;
    Ok(Http { address, stop, waker, thread: Some(thread) })
}

impl Http {
    /// The address of the pages.
    pub(crate) fn address(&self) -> SocketAddr {
        self.address
    }
}

impl Drop for Http {
    fn drop(&mut self) {
        self.stop.store(true, Ordering::Release);
        if let Err(e) = self.waker.wake() {
            return log::error!("the thread of the pages at {} cannot be woken: {e}", self.address);
        }
        if self.thread.take().is_some_and(|thread| thread.join().is_err()) {
            log::error!("the thread of the pages at {} has panicked; see its message above", self.address);
        }
    }
}

struct PageServer {
    pages: ServerPages,
    request_timeout: Duration,
    listener: TcpListener,
    registry: Registry,
    stop: Arc<AtomicBool>,
    /// The open connections by token, which is the order of their arrival.
    conns: VecMap<usize, PageConnection>,
    next_token: usize,
    accept_at: Option<Instant>,
    passwords: Passwords,
}

struct PageConnection {
    connection: Connection,
    remote: SocketAddr,
    deadline: Instant,
    stage: ConnectionStage,
}

enum ConnectionStage {
    /// The request is being received.
    Receiving,
    /// The password of the request is being checked against this hash.
    LoggingIn(Box<RequestHead>, Option<String>),
    /// The response is being sent.
    Sending,
    /// The response has been sent. Holds the number of incoming bytes that were discarded since.
    Lingering(usize),
}

impl PageServer {
    fn run(mut self, mut poll: Poll) {
        let mut events = Events::with_capacity(64);
        loop {
            let due = self.conns.values().map(|c| c.deadline).chain(self.accept_at).min();
            let timeout = due.map(|due| due.saturating_duration_since(Instant::now()));
            match poll.poll(&mut events, timeout) {
                Ok(()) => {}
                Err(e) if e.kind() == ErrorKind::Interrupted => continue,
                Err(e) => return log::error!("the pages of {} end: {e}", self.pages.server()),
            }
            if self.stop.load(Ordering::Acquire) {
                return;
            }
            let now = Instant::now();
            self.conns.retain(|_, conn| now < conn.deadline);
            for event in &events {
                match event.token() {
                    LISTENER => self.accept_at = Some(now),
                    WAKER => {}
                    Token(token) => {
                        if let Some(conn) = self.conns.get_mut(&token) {
                            conn.connection.record_event(event);
                        }
                        self.step(token, now);
                    }
                }
            }
            self.finish_logins(now);
            if self.accept_at.is_some_and(|at| at <= now) {
                self.accept_at = self.accept(now);
            }
        }
    }

    /// Accepts waiting connections. Returns the time at which to continue if more may be waiting.
    fn accept(&mut self, now: Instant) -> Option<Instant> {
        for _ in 0..MAX_CONNECTIONS {
            match accept(&self.listener) {
                AcceptOutcome::Stream(stream, remote) => {
                    self.insert(stream, remote, now)
                        .unwrap_or_else(|e| log::debug!("a connection could not be watched: {e}"));
                }
                AcceptOutcome::Lost(e) => log::debug!("a connection was lost before it was accepted: {e}"),
                AcceptOutcome::Drained => return None,
                AcceptOutcome::Pause(e) => {
                    log::debug!("out of file descriptors, accepting pauses: {e}");
                    return Some(now + ACCEPT_BACKOFF);
                }
            }
        }
        // More connections may be waiting. Serve those that are open first.
        Some(now)
    }

    fn insert(&mut self, stream: TcpStream, remote: SocketAddr, now: Instant) -> io::Result<()> {
        let token = self.next_token;
        self.next_token += 1;
        let mut connection = Connection::accepted(stream, LIMITS, self.pages.security());
        connection.register(&self.registry, Token(token))?;
        if self.conns.len() >= MAX_CONNECTIONS {
            self.conns.pop_first();
        }
        let deadline = now + self.request_timeout;
        self.conns.insert(
            token,
            PageConnection { connection, remote, deadline, stage: ConnectionStage::Receiving },
        );
        self.step(token, now);
        Ok(())
    }

    /// Advances one connection as far as its socket allows, and closes it when it is done or
    /// broken.
    fn step(&mut self, token: usize, now: Instant) {
        if !self.advance(token, now).unwrap_or(false) {
            self.conns.remove(&token);
        }
    }

    /// Advances one connection, and returns whether it stays open.
    fn advance(&mut self, token: usize, now: Instant) -> io::Result<bool> {
        let Some(conn) = self.conns.get_mut(&token) else { return Ok(false) };
        if let ConnectionStage::Receiving = conn.stage {
            let status = conn.connection.fill()?;
            match parse_request(conn.connection.pending()) {
                Ok(None) if status == ReadStatus::Eof => return Ok(false),
                Ok(None) => {}
                Ok(Some(request)) => self.admit(token, now, request)?,
                Err(refused) => conn.answer(&refused, false, now + self.request_timeout),
            }
        }
        let Some(conn) = self.conns.get_mut(&token) else { return Ok(false) };
        if let ConnectionStage::Sending = conn.stage {
            let sent = conn.connection.bytes_out();
            if !conn.connection.flush()? {
                if conn.connection.bytes_out() > sent {
                    conn.deadline = now + self.request_timeout;
                }
                return Ok(true);
            }
            conn.connection.end()?;
            conn.stage = ConnectionStage::Lingering(0);
            conn.deadline = now + LINGER.min(self.request_timeout);
        }
        match &mut conn.stage {
            ConnectionStage::Lingering(discarded) => conn.connection.discard(discarded, LINGER_BYTES),
            _ => Ok(true),
        }
    }

    /// Answers a request, or begins to check its password.
    fn admit(&mut self, token: usize, now: Instant, request: RequestHead) -> io::Result<()> {
        let Some(conn) = self.conns.get_mut(&token) else { return Ok(()) };
        let security = self.pages.security();
        let answer = match access::authenticate(&self.pages, &conn.connection, &request) {
            PageAccess::Granted(login) => self.pages.answer(&request.method, &request.target, &login),
            PageAccess::Refused(answer) => answer,
            PageAccess::CheckPassword(credentials) => {
                let hash = access::hash_of(security, &credentials.user);
                let remote = conn.remote.ip();
                let remote = security.map_or(remote, |security| {
                    security.proxies().client_address(remote, request.forwarded_for())
                });
                self.passwords.check(token, remote, credentials, hash.clone())?;
                conn.stage = ConnectionStage::LoggingIn(request.into(), hash);
                conn.deadline = now + MAX_BACKOFF + self.request_timeout;
                return Ok(());
            }
        };
        conn.answer(&answer, request.method == "HEAD", now + self.request_timeout);
        Ok(())
    }

    /// Answers the requests whose password checks have finished.
    fn finish_logins(&mut self, now: Instant) {
        for (token, verdict) in self.passwords.results() {
            let Some(conn) = self.conns.get_mut(&token) else { continue };
            let ConnectionStage::LoggingIn(request, hash) = &conn.stage else { continue };
            let user = request.credentials().map_or("", |credentials| &credentials.user);
            let login = access::login_of(self.pages.security(), user, hash.as_deref());
            let login = if verdict == PasswordResult::Right { login } else { None };
            if login.is_none()
                && let Some(security) = self.pages.security()
            {
                security.count_failed_login();
            }
            let answer = match (login, verdict) {
                (Some(login), _) => self.pages.answer(&request.method, &request.target, &login),
                (None, PasswordResult::Right | PasswordResult::Wrong) => access::wrong_login(request),
                (None, PasswordResult::Unchecked) => PageResponse::new(429, UNCHECKED_MESSAGE),
            };
            conn.answer(&answer, request.method == "HEAD", now + self.request_timeout);
            self.step(token, now);
        }
    }
}

impl PageConnection {
    fn answer(&mut self, answer: &PageResponse, head_only: bool, deadline: Instant) {
        // The buffer is empty, so it accepts one response of any size.
        let _ = self.connection.queue_encoded(&encode(answer, head_only));
        self.stage = ConnectionStage::Sending;
        self.deadline = deadline;
    }
}

/// Parses the bytes that have arrived. Returns `None` if the request is incomplete.
///
/// # Errors
///
/// Returns the error response for a malformed request.
pub fn parse_request(arrived: &[u8]) -> Result<Option<RequestHead>, PageResponse> {
    match RequestHead::parse(arrived, HeadLimits { bytes: HEAD_BYTES, headers: MAX_HEADERS }) {
        Ok(parsed) => Ok(parsed.map(|(head, _)| head)),
        Err(problem) => Err(PageResponse::new(problem.status() as u16, &problem.to_string())),
    }
}

fn encode(answer: &PageResponse, head_only: bool) -> Vec<u8> {
    let PageResponse { code, content_type, body } = answer;
    let (reason, more) = match code {
        200 => ("OK", ""),
        400 => ("Bad Request", ""),
        401 => ("Unauthorized", "WWW-Authenticate: Basic realm=\"bank\", charset=\"UTF-8\"\r\n"),
        403 => ("Forbidden", ""),
        404 => ("Not Found", ""),
        405 => ("Method Not Allowed", "Allow: GET, HEAD\r\n"),
        429 => ("Too Many Requests", ""),
        431 => ("Request Header Fields Too Large", ""),
        _ => ("Service Unavailable", ""),
    };
    let length = body.len();
    let shown = if head_only { "" } else { body };
    let date = httpdate::fmt_http_date(SystemTime::now());
    format!(
        "HTTP/1.1 {code} {reason}\r\nContent-Type: {content_type}\r\nContent-Length: {length}\r\n{more}\
         Date: {date}\r\nCache-Control: no-store\r\nConnection: close\r\n\r\n{shown}"
    )
    .into_bytes()
}

#[cfg(test)]
mod tests;
