//! The clients of an application's load. They share one thread, and each has one request in flight.

use std::io::{self, Read, Write};
use std::sync::atomic::{AtomicBool, Ordering};
use std::time::{Duration, Instant};

use mio::net::TcpStream;
use mio::{Events, Interest, Poll, Token};

use super::users::{Expected, UserLoad, Users};
use crate::bench::callers::Interface;
use crate::client::TIMEOUT;
use crate::sim::workload::SplitMix64;
use crate::support::metrics::Latencies;
use crate::transport::connections::Context;

/// One more client makes this many payments a second, whatever the load is.
pub(super) const PAYMENTS_PER_SECOND: u32 = 100;
/// The index of that client.
const PAYER: usize = 0;

/// The latencies of the requests that were answered in `span`.
#[derive(Default)]
pub(super) struct LoadResult {
    pub span: Duration,
    pub requests: Latencies,
    pub payments: Latencies,
}

struct Client {
    stream: TcpStream,
    received: Vec<u8>,
    /// The request in flight, and the time at which it was sent.
    request: Option<(Expected, Instant)>,
}

pub(super) struct Clients {
    poll: Poll,
    all: Vec<Client>,
    users: Users,
    interface: Interface,
    rng: SplitMix64,
    buffer: Vec<u8>,
}

impl Clients {
    /// Spreads `count` clients and the payer over the servers.
    pub(super) fn connect(
        context: &Context,
        count: usize,
        users: Users,
        interface: Interface,
        seed: u64,
    ) -> io::Result<Clients> {
        let poll = Poll::new()?;
        let mut all = Vec::new();
        for server in context.addresses.values().cycle().take(count + 1) {
            let stream = server.client.connect(TIMEOUT)?;
            stream.set_nonblocking(true)?;
            let mut stream = TcpStream::from_std(stream);
            poll.registry().register(&mut stream, Token(all.len()), Interest::READABLE)?;
            all.push(Client { stream, received: Vec::new(), request: None });
        }
        Ok(Clients { poll, all, users, interface, rng: SplitMix64::new(seed), buffer: vec![0; 64 * 1024] })
    }

    /// Sends `load` for the time `span`, or until `stop` is set, and waits for the last replies.
    pub(super) fn run(
        &mut self,
        load: UserLoad,
        span: Duration,
        stop: &AtomicBool,
    ) -> io::Result<LoadResult> {
        let begun = Instant::now();
        let mut result = LoadResult::default();
        let mut events = Events::with_capacity(self.all.len());
        let interval = Duration::from_secs(1) / PAYMENTS_PER_SECOND;
        let mut next_payment = begun;
        for index in PAYER + 1..self.all.len() {
            self.send(index, load)?;
        }

        while self.all.iter().any(|client| client.request.is_some()) {
            let is_running = begun.elapsed() < span && !stop.load(Ordering::Relaxed);
            if is_running && next_payment <= Instant::now() && self.all[PAYER].request.is_none() {
                self.send(PAYER, load)?;
                next_payment += interval;
            }
            if begun.elapsed() > span + 2 * TIMEOUT {
                return Err(io::Error::other("a request has no reply"));
            }

            match self.poll.poll(&mut events, Some(interval)) {
                Err(e) if e.kind() == io::ErrorKind::Interrupted => continue,
                polled => polled?,
            }
            for Token(index) in events.iter().map(|event| event.token()) {
                let Some(latency) = self.receive(index)? else { continue };
                if index == PAYER {
                    result.payments.record(latency);
                    continue;
                }
                result.requests.record(latency);
                if is_running {
                    self.send(index, load)?;
                }
            }
        }
        Ok(LoadResult { span: begun.elapsed(), ..result })
    }

    /// The socket of an idle client has space for a request.
    fn send(&mut self, index: usize, load: UserLoad) -> io::Result<()> {
        let mut bytes = Vec::with_capacity(256);
        let expected = match index {
            PAYER => self.users.pay(self.interface, &mut self.rng, &mut bytes),
            _ => self.users.ask(load, self.interface, &mut self.rng, &mut bytes),
        };
        let client = &mut self.all[index];
        client.request = Some((expected, Instant::now()));
        client.stream.write_all(&bytes)
    }

    /// Reads what has arrived for a client. Returns the latency once its reply is complete.
    fn receive(&mut self, index: usize) -> io::Result<Option<Duration>> {
        let client = &mut self.all[index];
        loop {
            let length = match client.stream.read(&mut self.buffer) {
                Ok(0) => return Err(io::Error::other("the server has closed the connection")),
                Err(e) if e.kind() == io::ErrorKind::WouldBlock => return Ok(None),
                read => read?,
            };
            client.received.extend_from_slice(&self.buffer[..length]);

            let Some((expected, sent)) = &client.request else { continue };
            if expected.check(self.interface, &client.received)?.is_some() {
                let latency = sent.elapsed();
                client.request = None;
                client.received.clear();
                return Ok(Some(latency));
            }
        }
    }
}
