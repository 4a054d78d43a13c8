//! A blocking RESP connection.

use std::io::{self, BufReader, Write};
use std::net::TcpStream;
use std::time::Duration;

use shardpaxosbank::internal::net::connections::Context;
use shardpaxosbank::internal::resp::reply_reader::read_reply;
use shardpaxosbank::types::NodeId;

/// The time in which a server must accept a connection.
const CONNECT_TIMEOUT: Duration = Duration::from_millis(500);

pub struct Connection(BufReader<TcpStream>);

impl Connection {
    /// Connects to a server. Reads and writes fail after `timeout`.
    pub fn open(context: &Context, server: NodeId, timeout: Duration) -> io::Result<Connection> {
        let address = &context.addresses[&server].client;
        let stream = address.try_each(|address| TcpStream::connect_timeout(&address, CONNECT_TIMEOUT))?;
        stream.set_nodelay(true)?;
        stream.set_read_timeout(Some(timeout))?;
        stream.set_write_timeout(Some(timeout))?;
        Ok(Connection(BufReader::new(stream)))
    }

    pub fn send(&mut self, requests: &str) -> io::Result<()> {
        self.0.get_mut().write_all(requests.as_bytes())
    }

    /// Whether a further reply has begun to arrive.
    pub fn has_more(&self) -> bool {
        !self.0.buffer().is_empty()
    }

    /// Reads a reply. Returns a line with its sign, the content of a bulk string, or the elements
    /// of an array with spaces between them.
    pub fn reply(&mut self) -> io::Result<String> {
        read_reply(&mut self.0).map(|reply| reply.to_string())
    }
}
