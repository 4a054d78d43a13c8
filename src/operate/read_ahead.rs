//! Sends the commands of a backup or an audit before their reports are needed, so that a far server
//! does not cost a round trip for each (Q7).
//!
//! A report does not name its command. A server answers in order, but drops a report if the send
//! buffer of the connection is full. The reports that are under way must therefore fit into it.

use std::time::Duration;

use crate::base::clock::Clock;
use crate::base::config::limits::{CATCH_UP_BYTES, CLIENT_BUFFER_BYTES};
use crate::base::types::Time;
use crate::journal::{AuditRequest, Extent};
use crate::support::bulk::BulkRequests;
use crate::transport::admin::command::{AdminCommand, AdminReport};
use crate::transport::admin::connection::{AdminConnection, AskError};

/// The most requests for pieces, values or hashes of a log that are under way.
pub(super) const MAX_LOG_REQUESTS: usize = CLIENT_BUFFER_BYTES / CATCH_UP_BYTES;
pub(super) const MAX_EXTENTS: usize = CLIENT_BUFFER_BYTES / Extent::MAX_BYTES as usize;

/// Returns the commands that read the first few parts of `extent`.
pub(super) fn reads_of(extent: Extent) -> Vec<AdminCommand> {
    let read = |offset| {
        let length = Extent::MAX_BYTES.min(extent.length - offset);
        AdminCommand::Audit(AuditRequest::Read(Extent { skip: extent.skip + offset, length, ..extent }))
    };
    (0..extent.length).step_by(Extent::MAX_BYTES as usize).take(MAX_EXTENTS).map(read).collect()
}

/// A connection and its clock. Tests replace both.
pub(super) trait CommandLink {
    fn now(&self) -> Time;
    fn send(&mut self, command: &AdminCommand) -> Result<(), AskError>;
    fn receive(&mut self, timeout: Duration) -> Result<AdminReport, AskError>;
}

pub(super) struct SocketLink {
    connection: AdminConnection,
    clock: Clock,
}

impl CommandLink for SocketLink {
    fn now(&self) -> Time {
        self.clock.now()
    }

    fn send(&mut self, command: &AdminCommand) -> Result<(), AskError> {
        self.connection.send(command)
    }

    fn receive(&mut self, timeout: Duration) -> Result<AdminReport, AskError> {
        self.connection.receive_within(timeout)
    }
}

/// A connection with several commands under way. After an error, it cannot be used again.
pub(super) struct ReadAhead<L = SocketLink> {
    link: L,
    requests: BulkRequests<AdminCommand, AdminReport>,
}

impl ReadAhead {
    pub(super) fn new(connection: AdminConnection) -> ReadAhead {
        ReadAhead::over(SocketLink { connection, clock: Clock::start() })
    }
}

impl<L: CommandLink> ReadAhead<L> {
    fn over(link: L) -> ReadAhead<L> {
        ReadAhead { link, requests: BulkRequests::new(Extent::MAX_BYTES) }
    }

    /// Returns the report of the first of the `commands`. If there are others, they are likely to
    /// follow, and all must be safe to repeat. Each report may take up to `timeout`.
    pub(super) fn ask(
        &mut self,
        commands: &[AdminCommand],
        timeout: Duration,
    ) -> Result<AdminReport, AskError> {
        let first = &commands[0];
        if commands.len() == 1 && !self.requests.has_requested(first) {
            return self.ask_alone(first, timeout);
        }
        loop {
            for command in self.requests.request(self.link.now(), commands, timeout) {
                self.link.send(&command)?;
            }
            if let Some(report) = self.requests.take_answer(first) {
                return Ok(report);
            }
            let oldest = self.requests.under_way().next().expect("a window holds one command").clone();
            let is_alone = self.requests.under_way().eq([first]);
            let report = self.link.receive(timeout)?;
            let has_failed = matches!(report, AdminReport::Failed(_));
            if has_failed && is_alone {
                self.requests.restart();
                return Ok(report);
            }
            self.requests.record_answer(self.link.now(), oldest, report);
            if has_failed {
                // The refusal of a busy server overtakes the reports of earlier commands.
                return self.ask_alone(first, timeout);
            }
        }
    }

    /// Discards the reports of all earlier commands, and returns that of `command`.
    fn ask_alone(&mut self, command: &AdminCommand, timeout: Duration) -> Result<AdminReport, AskError> {
        for _ in self.requests.under_way() {
            self.link.receive(timeout)?;
        }
        self.requests.restart();
        self.link.send(command)?;
        self.link.receive(timeout)
    }
}

#[cfg(test)]
mod tests {
    use std::cell::RefCell;
    use std::collections::VecDeque;
    use std::rc::Rc;

    use super::*;
    use crate::bank::named::Anchor;
    use crate::base::types::Value;
    use crate::journal::{AuditAnswer, JournalCopy, JournalPart, PartReader, StoredFile};

    const ROUND_TRIP: Duration = Duration::from_millis(150);
    const EXTENTS: u8 = 16;

    /// A server whose extents begin with their numbers. It refuses commands beyond its `capacity`.
    struct FarServer {
        now: Time,
        capacity: usize,
        reports: VecDeque<(Time, AdminReport)>,
    }

    impl CommandLink for FarServer {
        fn now(&self) -> Time {
            self.now
        }

        fn send(&mut self, command: &AdminCommand) -> Result<(), AskError> {
            let AdminCommand::Audit(AuditRequest::Read(extent)) = command else { panic!("{command:?}") };
            assert!(self.reports.len() * (Extent::MAX_BYTES as usize) < CLIENT_BUFFER_BYTES, "it is dropped");
            let arrival = self.now + ROUND_TRIP;
            if self.reports.len() < self.capacity {
                let bytes = Value::from_slice(&[(extent.skip / Extent::MAX_BYTES) as u8]);
                self.reports.push_back((arrival, AdminReport::Audit(AuditAnswer::Bytes(bytes))));
            } else {
                self.reports.push_front((arrival, AdminReport::Failed("busy".into())));
            }
            Ok(())
        }

        fn receive(&mut self, _: Duration) -> Result<AdminReport, AskError> {
            let (arrival, report) = self.reports.pop_front().expect("a command");
            self.now = self.now.max(arrival);
            Ok(report)
        }
    }

    /// Reads a file of a server, checks its bytes, and returns the time that this takes.
    fn read_file(capacity: usize) -> Duration {
        let server = FarServer { now: Time(0), capacity, reports: VecDeque::new() };
        let connection = Rc::new(RefCell::new(ReadAhead::over(server)));
        let shared = connection.clone();
        let read = move |extent| match shared.borrow_mut().ask(&reads_of(extent), ROUND_TRIP) {
            Ok(AdminReport::Audit(AuditAnswer::Bytes(bytes))) => Ok(bytes.0.to_vec()),
            other => panic!("{other:?}"),
        };
        let mut copies = [JournalCopy::new("S1".into(), read)];
        let start = Anchor::default();
        let end = Anchor { position: u64::from(EXTENTS) * Extent::MAX_BYTES, ..start };
        copies[0].inventory.files.push(StoredFile {
            position: 0,
            bytes: end.position,
            start: None,
            end: None,
        });
        let mut reader = PartReader::new(&mut copies, JournalPart { start, end, is_intact: true });
        let numbers = reader.stored(0).1.chunks(Extent::MAX_BYTES as usize).map(|extent| extent[0]);
        assert!(numbers.eq(0..EXTENTS));
        connection.borrow().link.now.since(Time(0))
    }

    #[test]
    fn a_far_server_sends_several_extents_in_each_round_trip() {
        assert_eq!(read_file(64), 6 * ROUND_TRIP, "Q7");
    }

    #[test]
    fn a_refusal_that_overtakes_reports_mixes_up_none() {
        for capacity in 1..4 {
            read_file(capacity);
        }
    }
}
