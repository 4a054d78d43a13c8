//! Starts one server as a process, and detects whether it listens or has exited.

use std::collections::BTreeSet;
use std::ffi::OsStr;
use std::fs::File;
use std::io::{Read, Seek, SeekFrom};
use std::os::unix::net::UnixDatagram;
use std::os::unix::process::CommandExt;
use std::path::{Path, PathBuf};
use std::process::{Child, Command, Stdio};

use crate::base::os::{TEMPORARY_SOCKETS, socket_of};
use crate::base::types::NodeId;
use crate::cli::logs;
use crate::cli::node::NOTIFY_SOCKET;
use crate::net::security::keep_private;
use crate::node::bank_dir::server_dir;
use crate::terminal::exit::{CommandError, ResultExt};
use crate::transport::connections::Context;

pub(super) fn pid_file(data: &Path, server: NodeId) -> PathBuf {
    data.join(format!("{server}.pid"))
}

pub(super) fn log_file(data: &Path, server: NodeId) -> PathBuf {
    data.join(format!("{server}.log"))
}

/// The cold directory of a server, if the operator has created it or a symbolic link in its place.
/// A link is accepted even while its volume is missing or hangs.
fn cold_dir(data: &Path, server: NodeId) -> Option<PathBuf> {
    Some(data.join(format!("{server}.cold"))).filter(|dir| dir.symlink_metadata().is_ok())
}

/// The socket on which servers report that they listen.
pub(super) struct NotifySocket {
    socket: UnixDatagram,
    name: String,
}

impl NotifySocket {
    fn open() -> Result<NotifySocket, CommandError> {
        let name = format!("{TEMPORARY_SOCKETS}bank-up-{:032x}", rand::random::<u128>());
        let socket = socket_of(OsStr::new(&name)).and_then(|address| UnixDatagram::bind_addr(&address));
        let socket = socket.and_then(|socket| socket.set_nonblocking(true).map(|()| socket));
        Ok(NotifySocket { socket: socket.or_failure("cannot create the socket for start-up reports")?, name })
    }

    /// Returns the ids of the processes that have reported since the last call.
    pub(super) fn receive_pids(&self) -> BTreeSet<u32> {
        let mut message = [0; 256];
        let mut pids = BTreeSet::new();
        while let Ok(length) = self.socket.recv(&mut message) {
            pids.extend(pid_in(&message[..length]));
        }
        pids
    }
}

impl Drop for NotifySocket {
    fn drop(&mut self) {
        if let Ok(address) = self.socket.local_addr()
            && let Some(path) = address.as_pathname()
        {
            let _ = std::fs::remove_file(path);
        }
    }
}

/// Extracts the process id from an sd_notify(3) message.
fn pid_in(message: &[u8]) -> Option<u32> {
    let text = std::str::from_utf8(message).ok()?;
    text.lines().find_map(|line| line.strip_prefix("MAINPID="))?.parse().ok()
}

/// Starts servers with this executable and this environment.
pub(super) struct Launcher {
    config: PathBuf,
    data: PathBuf,
    is_secured: bool,
    hold_level: Option<u32>,
    pub(super) notify_socket: NotifySocket,
}

impl Launcher {
    pub(super) fn new(
        config: &Path,
        context: &Context,
        data: &Path,
        hold_level: Option<u32>,
    ) -> Result<Launcher, CommandError> {
        // The servers inherit `BANK_LOG_FORMAT`, and each of them would refuse an invalid value.
        logs::LogFormat::requested()?;
        let is_secured = context.security().is_some();
        Ok(Launcher {
            config: config.into(),
            data: data.into(),
            is_secured,
            hold_level,
            notify_socket: NotifySocket::open()?,
        })
    }

    pub(super) fn launch(&self, server: NodeId) -> Result<Started, CommandError> {
        let Launcher { config, data, is_secured, hold_level, notify_socket } = self;
        let program = std::env::current_exe().or_failure("the path of this program cannot be found")?;
        let log_path = log_file(data, server);
        let error_prefix = format!("{server} cannot be started: {}", log_path.display());
        let log = File::options().append(true).create(true).open(&log_path).or_failure(&error_prefix)?;
        if *is_secured {
            keep_private(&log_path).or_failure(&error_prefix)?;
        }
        let log_offset = log.metadata().or_failure(&error_prefix)?.len();
        let mut command = Command::new(&program);
        command.arg("node").arg("--config").arg(config).arg("--server").arg(server.to_string());
        command.arg("--data-dir").arg(server_dir(data, server));
        command.arg("--pid-file").arg(pid_file(data, server));
        if let Some(dir) = cold_dir(data, server) {
            command.arg("--cold-dir").arg(dir);
        }
        if let Some(level) = hold_level {
            command.arg("--hold-level").arg(level.to_string());
        }
        command.env(NOTIFY_SOCKET, &notify_socket.name).stdin(Stdio::null());
        command.stdout(log.try_clone().or_failure(&error_prefix)?).stderr(log);
        // Ctrl-C in this terminal must not reach the servers.
        command.process_group(0);
        let child = command.spawn().or_failure(format_args!("{server} cannot be started"))?;
        Ok(Started { server, child, log_offset, listens: false })
    }
}

/// A server process that this command started.
pub(super) struct Started {
    pub(super) server: NodeId,
    pub(super) child: Child,
    /// The size of the server's log file in bytes before the process started.
    log_offset: u64,
    pub(super) listens: bool,
}

impl Started {
    /// Describes how the process exited, or returns `None` if it still runs.
    pub(super) fn exit_message(&mut self, data: &Path) -> Option<String> {
        let status = self.child.try_wait().ok()??;
        Some(format!("{} has ended ({status}): {}", self.server, self.last_log_line(data)))
    }

    pub(super) fn last_log_line(&self, data: &Path) -> String {
        last_line_after(&log_file(data, self.server), self.log_offset)
    }
}

/// Returns the message of the last line that a server wrote to its log file after the byte offset
/// `since`, or else a reference to the file. It reads at most 1 MiB.
fn last_line_after(path: &Path, since: u64) -> String {
    let mut text = String::new();
    let read = File::open(path).and_then(|mut file| {
        file.seek(SeekFrom::Start(since))?;
        file.take(1 << 20).read_to_string(&mut text)
    });
    match text.lines().rfind(|line| !line.trim().is_empty()) {
        Some(line) if read.is_ok() => logs::message_of(line),
        _ => format!("see {}", path.display()),
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn a_server_that_listens_is_told_from_other_messages() {
        assert_eq!(pid_in(b"READY=1\nMAINPID=42"), Some(42));
        assert_eq!(pid_in(b"STATUS=hello"), None);
        assert_eq!(pid_in(&[0xff]), None);
    }
}
