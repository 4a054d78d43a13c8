//! Asks a server whether it is ready: with an admin command, or else through its HTTP page
//! `/readyz`.

use std::io::{self, Read, Write};
use std::time::Duration;

use crate::base::types::NodeId;
use crate::net::address::Address;
use crate::node::http::readiness;
use crate::node::http::readyz::{self, Cause};
use crate::transport::admin::command::{AdminCommand, AdminReport};
use crate::transport::admin::connection::{self, AskError};
use crate::transport::admin::status::ServerRole;
use crate::transport::connections::Context;

/// The timeout and the size limit for reading `/readyz`.
const PAGE_TIMEOUT: Duration = Duration::from_secs(2);
const PAGE_BYTES: u64 = 4096;

/// A server's own report of its readiness.
#[derive(Clone, PartialEq, Eq, Debug)]
pub(super) enum ServerReadiness {
    /// The server does not answer, or reports a reason why it is not ready.
    Unready(Cause, String),
    /// The server rejects every connection that uses this configuration.
    Refuses(String),
    /// The server cannot be asked: it accepts no admin commands and has no HTTP pages.
    Hidden,
    /// The server is ready, and is not the leader.
    Follows,
    Leads,
}

pub(super) fn ask(context: &Context, server: NodeId) -> ServerReadiness {
    match connection::ask(context, server, &AdminCommand::Status) {
        Ok(AdminReport::Status(status)) => match readiness(&status, status.uptime) {
            Ok(_) => ready(status.role),
            Err(why) => ServerReadiness::Unready(Cause::of(&why.kind), why.to_string()),
        },
        Err(e) if e.is_admin_disabled() => ask_page(context, server),
        Err(AskError::Unreachable(why)) => ServerReadiness::Unready(Cause::Other, why),
        Err(AskError::Refused(why)) => ServerReadiness::Refuses(why),
        _ => ask_page(context, server),
    }
}

/// Like [`ask`], but uses only `/readyz`, which a server serves regardless of the caller's
/// configuration.
pub(super) fn ask_page(context: &Context, server: NodeId) -> ServerReadiness {
    match context.addresses[&server].admin.as_ref().map(read_readyz) {
        None => ServerReadiness::Hidden,
        Some(Ok(page)) => readyz::decode(&page)
            .map_or_else(|(cause, why)| ServerReadiness::Unready(cause, why.into()), ready),
        Some(Err(e)) => {
            ServerReadiness::Unready(Cause::Other, format!("its page /readyz cannot be read: {e}"))
        }
    }
}

fn ready(role: ServerRole) -> ServerReadiness {
    if role == ServerRole::Leader { ServerReadiness::Leads } else { ServerReadiness::Follows }
}

/// Fetches `/readyz`, which needs neither encryption nor a login, and returns the HTTP response.
fn read_readyz(address: &Address) -> io::Result<String> {
    let mut stream = address.connect(PAGE_TIMEOUT)?;
    stream.set_read_timeout(Some(PAGE_TIMEOUT))?;
    stream.write_all(format!("GET /readyz HTTP/1.1\r\nHost: {address}\r\n\r\n").as_bytes())?;
    let mut page = String::new();
    stream.take(PAGE_BYTES).read_to_string(&mut page)?;
    Ok(page)
}
