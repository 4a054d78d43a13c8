//! The connection of a following backup to one server.

use std::time::{Duration, Instant};

use crate::base::types::NodeId;
use crate::journal::Extent;
use crate::net::context::Context;
use crate::operate::backup::receipts::SeriesPlace;
use crate::operate::read_ahead::{MAX_EXTENTS, ReadAhead};
use crate::transport::admin::backup::{BackupAnswer, BackupRequest, JournalHead, Receipt};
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
    connection: Option<Connection>,
    /// The last error, and the time at which the server is asked again.
    failure: Option<(AskError, Instant)>,
}

/// A connection, and what it has shown about the process at its other end.
struct Connection {
    commands: ReadAhead,
    runs_the_last_release: bool,
    /// The server's receipt, and the backup for which it was requested.
    receipt: Option<(SeriesPlace, Receipt)>,
}

impl Connection {
    fn open(context: &Context, server: NodeId) -> Result<Connection, AskError> {
        let mut commands = ReadAhead::new(AdminConnection::open(context, server, HEAD_TIMEOUT)?);
        match commands.ask(&[AdminCommand::Status], HEAD_TIMEOUT)? {
            AdminReport::Status(status) => Ok(Connection {
                commands,
                runs_the_last_release: status.runs_the_last_release(),
                receipt: None,
            }),
            AdminReport::Failed(why) => Err(AskError::Refused(why)),
            _ => Err(unexpected_answer(server)),
        }
    }

    /// Returns the answer to the first of the `requests`, as [`ReadAhead::ask`] does.
    fn ask(
        &mut self,
        server: NodeId,
        requests: &[BackupRequest],
        timeout: Duration,
    ) -> Result<BackupAnswer, AskError> {
        let commands = Vec::from_iter(requests.iter().cloned().map(AdminCommand::Backup));
        match self.commands.ask(&commands, timeout)? {
            AdminReport::Backup(answer) => Ok(answer),
            AdminReport::Failed(why) => Err(AskError::Refused(why)),
            _ => Err(unexpected_answer(server)),
        }
    }
}

impl ServerLink {
    pub(super) fn new(server: NodeId) -> ServerLink {
        ServerLink { server, connection: None, failure: None }
    }

    /// Requests the end of the server's journal, and reports the time `followed` to it. It first
    /// requests the receipt for the backup at `place`, unless this connection has already sent it.
    pub(super) fn head(
        &mut self,
        context: &Context,
        followed: u64,
        place: Option<SeriesPlace>,
    ) -> Result<JournalHead, AskError> {
        let server = self.server;
        self.with_connection(context, |connection| {
            if let Some(place) = place
                && !connection.runs_the_last_release
                && connection.receipt.is_none_or(|(known, _)| known != place)
            {
                let request = BackupRequest::Receipt { series: place.series, number: 0 };
                let BackupAnswer::Receipt(receipt) = connection.ask(server, &[request], EVENTS_TIMEOUT)?
                else {
                    return Err(unexpected_answer(server));
                };
                connection.receipt = Some((place, receipt));
            }

            let request = match connection.runs_the_last_release {
                true => BackupRequest::Head { followed },
                false => BackupRequest::HeadWithDigests { followed },
            };
            match connection.ask(server, &[request], HEAD_TIMEOUT)? {
                BackupAnswer::Head(head) => Ok(head),
                BackupAnswer::HeadWithDigests(head, digests) => {
                    Ok(JournalHead { digests: Some(digests), ..head })
                }
                _ => Err(unexpected_answer(server)),
            }
        })
    }

    /// The receipt of the server that has sent the last head, unless it has failed since.
    pub(super) fn receipt(&self) -> Option<Receipt> {
        self.connection.as_ref()?.receipt.map(|(_, receipt)| receipt)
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

        let server = self.server;
        let mut bytes = Vec::new();
        for position in (from..to).step_by(Extent::MAX_BYTES as usize) {
            let window = (position..horizon).step_by(Extent::MAX_BYTES as usize).take(MAX_EXTENTS);
            let requests = Vec::from_iter(window.map(request));
            let answer = self
                .with_connection(context, |connection| connection.ask(server, &requests, EVENTS_TIMEOUT))?;
            let BackupAnswer::Bytes(part) = answer else { return Err(unexpected_answer(server)) };
            bytes.extend_from_slice(&part.0);
            if (part.len() as u64) < Extent::MAX_BYTES {
                break;
            }
        }
        Ok(bytes)
    }

    /// Calls `work` with the connection, which is opened first if necessary, and closed if `work`
    /// fails.
    fn with_connection<T>(
        &mut self,
        context: &Context,
        work: impl FnOnce(&mut Connection) -> Result<T, AskError>,
    ) -> Result<T, AskError> {
        let begun = Instant::now();
        if let Some((error, _)) = self.failure.as_ref().filter(|(_, retry)| begun < *retry) {
            return Err(error.clone());
        }

        let connection = self.connection.take().map_or_else(|| Connection::open(context, self.server), Ok);
        let answer = connection.and_then(|mut connection| {
            let answer = work(&mut connection)?;
            self.connection = Some(connection);
            Ok(answer)
        });

        let retry = Instant::now() + MIN_PAUSE + begun.elapsed() * PAUSE_PER_WAIT;
        self.failure = answer.as_ref().err().map(|error| (error.clone(), retry));
        answer
    }
}

fn unexpected_answer(server: NodeId) -> AskError {
    AskError::Refused(format!("{server} sent an unexpected answer"))
}
