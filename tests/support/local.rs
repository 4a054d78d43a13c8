//! A bank as its users run it: `bank init` creates it, and `bank up` starts its servers.

use std::io::{Read, Write};
use std::net::TcpStream;

use tempfile::TempDir;

use super::ports::base_port;
use super::{LIMIT, Ran, Running, bank, run, temp};

/// Requests a page from a server, and returns it with its headers.
pub fn get(port: u16, path: &str) -> String {
    let mut stream = TcpStream::connect(("127.0.0.1", port)).expect("the pages");
    stream.set_read_timeout(Some(LIMIT)).expect("a socket");
    write!(stream, "GET {path} HTTP/1.1\r\nHost: localhost\r\nConnection: close\r\n\r\n").expect("room");
    let mut text = String::new();
    stream.read_to_string(&mut text).expect("text, and then the end");
    text
}

/// Stops the servers if a test fails.
pub struct Stops(pub String);

impl Drop for Stops {
    fn drop(&mut self) {
        let _ = bank(&["down", "--config", &self.0]).output();
    }
}

/// A bank in the directory `place`. Dropping it stops its servers.
pub struct Local {
    _stops: Stops,
    pub dir: TempDir,
    pub place: String,
    /// It leaves room for nine servers.
    pub base_port: u16,
    pub config: String,
    init_flags: Vec<String>,
}

impl Local {
    pub(super) fn create(servers: u16, init_flags: Vec<String>) -> Local {
        let dir = temp();
        let place = dir.path().join("bank").display().to_string();
        let config = format!("{place}/cluster.toml");
        let bank =
            Local { _stops: Stops(config.clone()), dir, place, base_port: base_port(9), config, init_flags };

        let said = bank.init().with_code(0).out;
        let size = if servers == 1 { "1 server".into() } else { format!("{servers} servers") };
        assert!(said.contains(&bank.config) && said.contains(&size), "{said}");
        bank
    }

    /// Runs the command that creates this bank.
    pub fn init(&self) -> Ran {
        let mut init = bank(&["init", &self.place, "--base-port", &self.base_port.to_string()]);
        init.args(&self.init_flags);
        Running::start(init).finish()
    }

    pub fn run(&self, command: &str, arguments: &[&str]) -> Ran {
        run(&[&[command, "--config", &self.config], arguments].concat())
    }

    /// Runs a command in the directory of the bank, with this path of the configuration.
    pub fn run_inside(&self, command: &str, config: &str) -> String {
        let mut inside = bank(&[command, "--config", config]);
        inside.current_dir(&self.place);
        Running::start(inside).finish().with_code(0).out
    }

    pub fn client(&self, request: &[&str]) -> Ran {
        self.run("client", request)
    }

    pub fn page(&self, server: u16, path: &str) -> String {
        get(self.base_port + 200 + server, path)
    }

    pub fn process_id(&self, server: &str) -> i32 {
        let text = std::fs::read_to_string(format!("{}/{server}.pid", self.place)).expect("its number");
        text.trim().parse().expect("a number")
    }
}
