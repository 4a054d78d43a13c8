//! The connection of a following backup to one server.

use std::time::{Duration, Instant};

use crate::base::types::NodeId;
use crate::journal::Extent;
use crate::net::context::Context;
use crate::operate::read_ahead::{MAX_EXTENTS, ReadAhead};
use crate::transport::admin::backup::{BackupAnswer, BackupRequest, JournalHead};
use crate::transport::admin::command::{AdminCommand, AdminReport};
use crate::transport::admin::connection::{AdminConnection, AskError};

/// The time that a server may take for an answer from its memory, or for a new connection.
const HEAD_TIMEOUT: Duration = Duration::from_secs(2);
/// The time that a server may take for an answer from its disk.
const EVENTS_TIMEOUT: Duration = Duration::from_secs(10);
/// A server that has failed is left alone for this long, and for [`PAUSE_PER_WAIT`] times the wait
/// for its failure. One that hangs thus delays few rounds.
const MIN_PAUSE: Duration = Duration::from_millis(500);
const PAUSE_PER_WAIT: u32 = 4;

pub(super) struct ServerLink {
    pub server: NodeId,
    connection: Option<ReadAhead>,
    /// The last error, and the time at which the server is asked again.
    failure: Option<(AskError, Instant)>,
}

impl ServerLink {
    pub(super) fn new(server: NodeId) -> ServerLink {
        ServerLink { server, connection: None, failure: None }
    }

    /// Requests the end of the server's journal, and reports the time `followed` to it.
    pub(super) fn head(&mut self, context: &Context, followed: u64) -> Result<JournalHead, AskError> {
        match self.ask(context, &[BackupRequest::Head { followed }], HEAD_TIMEOUT)? {
            BackupAnswer::Head(head) => Ok(head),
            _ => Err(unexpected_answer(self.server)),
        }
    }

    /// Fetches the journal from the position `from` to `to`, or as far as the server has it. It
    /// reads ahead up to `horizon`.
    pub(super) fn events(
        &mut self,
        context: &Context,
        from: u64,
        to: u64,
        horizon: u64,
    ) -> Result<Vec<u8>, AskError> {
        let request = |position: u64| BackupRequest::Events {
            position,
            length: Extent::MAX_BYTES.min(horizon - position) as u32,
        };

        let mut bytes = Vec::new();
        for position in (from..to).step_by(Extent::MAX_BYTES as usize) {
            let window = (position..horizon).step_by(Extent::MAX_BYTES as usize).take(MAX_EXTENTS);
            let BackupAnswer::Bytes(part) =
                self.ask(context, &Vec::from_iter(window.map(request)), EVENTS_TIMEOUT)?
            else {
                return Err(unexpected_answer(self.server));
            };
            bytes.extend_from_slice(&part.0);
            if (part.len() as u64) < Extent::MAX_BYTES {
                break;
            }
        }
        Ok(bytes)
    }

    /// Returns the answer to the first of the `requests`, as [`ReadAhead::ask`] does.
    fn ask(
        &mut self,
        context: &Context,
        requests: &[BackupRequest],
        timeout: Duration,
    ) -> Result<BackupAnswer, AskError> {
        let begun = Instant::now();
        if let Some((error, _)) = self.failure.as_ref().filter(|(_, retry)| begun < *retry) {
            return Err(error.clone());
        }

        let commands = Vec::from_iter(requests.iter().cloned().map(AdminCommand::Backup));
        let connection = self.connection.take().map_or_else(|| connect(context, self.server), Ok);
        let answer = connection.and_then(|mut connection| match connection.ask(&commands, timeout)? {
            AdminReport::Backup(answer) => {
                self.connection = Some(connection);
                Ok(answer)
            }
            AdminReport::Failed(why) => Err(AskError::Refused(why)),
            _ => Err(unexpected_answer(self.server)),
        });

        let retry = Instant::now() + MIN_PAUSE + begun.elapsed() * PAUSE_PER_WAIT;
        self.failure = answer.as_ref().err().map(|error| (error.clone(), retry));
        answer
    }
}

fn connect(context: &Context, server: NodeId) -> Result<ReadAhead, AskError> {
    AdminConnection::open(context, server, HEAD_TIMEOUT).map(ReadAhead::new)
}

fn unexpected_answer(server: NodeId) -> AskError {
    AskError::Refused(format!("{server} sent an unexpected answer"))
}
