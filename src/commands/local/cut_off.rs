//! Finds the servers that run, but take no part in their cluster.

use std::io::{self, Read, Write};
use std::net::TcpStream;
use std::time::{Duration, Instant};

use crate::connections::Context;
use crate::connections::admin::{self, AskError};
use crate::connections::admin_command::{AdminCommand, Report};
use crate::net::Address;
use crate::server::http::readiness;
use crate::types::NodeId;

/// How long servers may take to find the leader that their cluster has.
const PATIENCE: Duration = Duration::from_secs(10);
const PAUSE: Duration = Duration::from_millis(20);
/// Limits for the page `/readyz`.
const PAGE_PATIENCE: Duration = Duration::from_secs(2);
const PAGE_BYTES: u64 = 4096;

/// Reasons for which a server is not ready although it is connected. They end by themselves, after
/// a time that depends on the size of the bank.
const CATCHING_UP: [&str; 4] = ["learner:", "repairing:", "journal-incomplete:", "index-behind:"];
/// The reason that only an operator ends.
const DISCONNECTED: &str = "failed:";

/// Waits until every server takes part in its cluster. Returns one line for each that does not.
pub(super) fn wait_for_all(context: &Context) -> Vec<String> {
    let begun = Instant::now();
    let mut servers: Vec<NodeId> = context.roster().servers().collect();
    loop {
        let judge = |server: &NodeId| Some((*server, why_unready(context, *server)?));
        let mut cut_off: Vec<(NodeId, String)> = servers.iter().filter_map(judge).collect();
        cut_off.retain(|(_, why)| !CATCHING_UP.iter().any(|reason| why.starts_with(reason)));
        if begun.elapsed() > PATIENCE || cut_off.iter().all(|(_, why)| why.starts_with(DISCONNECTED)) {
            let line = |(server, why)| format!("{server} is cut off ({why}); `bank status` says more");
            return cut_off.into_iter().map(line).collect();
        }
        servers = cut_off.into_iter().map(|(server, _)| server).collect();
        std::thread::park_timeout(PAUSE);
    }
}

/// Why a server is not ready. `None` if it is, or if it neither takes admin commands nor has pages.
fn why_unready(context: &Context, server: NodeId) -> Option<String> {
    match admin::ask(context, server, &AdminCommand::Status) {
        Ok(Report::Status(status)) => readiness(&status, status.uptime).err().map(|why| why.to_string()),
        Err(AskError::Unreachable(why)) => Some(why),
        _ => match read_readyz(context.addresses.get(&server)?.admin.as_ref()?) {
            Ok(page) if page.starts_with("HTTP/1.1 200") => None,
            Ok(page) => page.lines().last().map(String::from),
            Err(e) => Some(format!("its page /readyz cannot be read: {e}")),
        },
    }
}

/// The response to a request for `/readyz`, which needs neither encryption nor a login.
fn read_readyz(address: &Address) -> io::Result<String> {
    let mut stream = address.first(|found| TcpStream::connect_timeout(&found, PAGE_PATIENCE))?;
    stream.set_read_timeout(Some(PAGE_PATIENCE))?;
    stream.write_all(format!("GET /readyz HTTP/1.1\r\nHost: {address}\r\n\r\n").as_bytes())?;
    let mut page = String::new();
    stream.take(PAGE_BYTES).read_to_string(&mut page)?;
    Ok(page)
}
