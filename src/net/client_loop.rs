//! The thread of a client, and the part of its event loop that all clients share.

use std::io;
use std::sync::Arc;
use std::thread::JoinHandle;
use std::time::Duration;

use crossbeam::channel::{Receiver, Sender, unbounded};
use mio::event::Event;
use mio::{Events, Poll, Registry, Token, Waker};

use crate::base::clock::Clock;
use crate::base::types::Time;
use crate::net::context::Context;

const WAKER: Token = Token(0);
const FIRST_CONN: usize = 1;

/// The connections of a client: those of a coordinator to the shards, or those of the library to
/// its gateways.
pub(crate) trait ClientConnections: Send + 'static {
    /// A message, or a change of a connection.
    type Item: Send;

    /// Tokens below `first_token` belong to the caller. `waker` reports that a name is resolved.
    fn open(context: Context, registry: Registry, waker: Arc<Waker>, first_token: usize) -> Self;

    /// Whether data can be read without waiting for an event.
    fn has_more(&self) -> bool;

    fn handle_event(&mut self, event: &Event);

    /// Dials the servers whose names have been resolved, and reads what has arrived.
    fn begin_turn(&mut self, now: Time, received: &mut Vec<Self::Item>);

    /// Writes what is queued, and reports the connections that have broken.
    fn end_turn(&mut self, received: &mut Vec<Self::Item>);
}

/// Waits for events on the connections of a client, and for the commands to its thread.
pub(crate) struct Poller<S: ClientConnections> {
    poll: Poll,
    events: Events,
    waker: Arc<Waker>,
    clock: Clock,
    /// Connections that broke at the end of the last turn. They cause no event.
    broken: Vec<S::Item>,
    /// The number of messages that the last turn received. It is the capacity to reserve for the
    /// next turn.
    last_received: usize,
}

impl<S: ClientConnections> Poller<S> {
    pub(crate) fn new(context: Context) -> io::Result<(Poller<S>, S)> {
        let poll = Poll::new()?;
        let waker = Arc::new(Waker::new(poll.registry(), WAKER)?);
        let conns = S::open(context, poll.registry().try_clone()?, waker.clone(), FIRST_CONN);
        let events = Events::with_capacity(256);
        Ok((
            Poller { poll, events, waker, clock: Clock::start(), broken: Vec::new(), last_received: 0 },
            conns,
        ))
    }

    pub(crate) fn now(&self) -> Time {
        self.clock.now()
    }

    /// Begins a turn: waits for an event or for `timeout`, and returns the current time and the
    /// received messages. Returns `None` if the loop cannot continue.
    pub(crate) fn receive(&mut self, conns: &mut S, timeout: Duration) -> Option<(Time, Vec<S::Item>)> {
        let mut received = std::mem::take(&mut self.broken);
        let timeout = if received.is_empty() && !conns.has_more() { timeout } else { Duration::ZERO };
        if let Err(e) = self.poll.poll(&mut self.events, Some(timeout))
            && e.kind() != io::ErrorKind::Interrupted
        {
            log::error!("a client of the bank cannot poll: {e}");
            return None;
        }
        let now = self.now();
        for event in self.events.iter().filter(|event| event.token() != WAKER) {
            conns.handle_event(event);
        }
        received.reserve(self.last_received);
        conns.begin_turn(now, &mut received);
        self.last_received = received.len();
        Some((now, received))
    }

    /// Ends a turn: writes what is queued.
    pub(crate) fn flush(&mut self, conns: &mut S) {
        conns.end_turn(&mut self.broken);
    }
}

/// A thread that takes commands of the type `C`. Dropping the handle closes their channel, and
/// waits for the thread to end.
pub(crate) struct ClientThread<C> {
    commands: Sender<C>,
    waker: Arc<Waker>,
    thread: Option<JoinHandle<()>>,
}

impl<C: Send + 'static> ClientThread<C> {
    pub(crate) fn spawn<S: ClientConnections>(
        name: &str,
        context: Context,
        run: impl FnOnce(Poller<S>, S, Receiver<C>) + Send + 'static,
    ) -> io::Result<ClientThread<C>> {
        let (poller, conns) = Poller::new(context)?;
        let waker = poller.waker.clone();
        let (commands, received) = unbounded();
        let thread = std::thread::Builder::new().name(name.into()).spawn(|| run(poller, conns, received))?;
        Ok(ClientThread { commands, waker, thread: Some(thread) })
    }

    pub(crate) fn send(&self, command: C) {
        self.queue(command);
        self.wake();
    }

    /// Like [`ClientThread::send`], but does not wake the thread. It is for a caller that runs the
    /// next turn itself.
    pub(crate) fn queue(&self, command: C) {
        // This fails only if the thread has ended, which closes the channels that it answers on.
        let _ = self.commands.send(command);
    }

    /// Whether the thread has ended by itself.
    pub(crate) fn has_ended(&self) -> bool {
        self.thread.as_ref().is_none_or(JoinHandle::is_finished)
    }
}

impl<C> ClientThread<C> {
    pub(crate) fn wake(&self) {
        if let Some(handle) = &self.thread {
            handle.thread().unpark();
        }
        let _ = self.waker.wake();
    }

    pub(crate) fn stop(&mut self) {
        // Replacing the sender closes the channel, which ends the thread.
        self.commands = unbounded().0;
        self.wake();
        if let Some(thread) = self.thread.take() {
            let _ = thread.join();
        }
    }
}

impl<C> Drop for ClientThread<C> {
    fn drop(&mut self) {
        self.stop();
    }
}
