//! Reports damaged journal files to their running servers, so that these repair them immediately
//! (J10).
//!
//! If a server sets an altered file aside during an audit, that audit may pass. The next one finds
//! the `*.rejected` file.

use std::collections::BTreeSet;
use std::path::Path;
use std::time::Duration;

use super::report::Differences;
use crate::base::types::NodeId;
use crate::journal::AuditRequest;
use crate::operate::configuration;
use crate::terminal::exit::CommandError;
use crate::terminal::print;
use crate::transport::admin::command::{AdminCommand, AdminReport};
use crate::transport::admin::connection::{AdminConnection, AskError};
use crate::transport::connections::Context;

const ANSWER_TIMEOUT: Duration = Duration::from_secs(10);

/// Asks each server to verify its damaged files, and prints a note on what happens next.
pub(super) fn request(config: &Path, differences: &Differences) -> Result<(), CommandError> {
    let context = &configuration::load_current(config)?.context;
    for server in context.roster().servers() {
        let Some(positions) = differences.damaged_at(&server.to_string()) else { continue };
        match request_verification(context, server, positions) {
            Ok(()) => print::note(format_args!(
                "{server} verifies these files now, and fetches damaged ones from its cluster; audit again once it is ready"
            )),
            Err(e) => print::note(format_args!("{e}; a restart makes it verify its files")),
        }
    }
    Ok(())
}

/// Asks `server` to verify the files that contain these journal positions.
fn request_verification(
    context: &Context,
    server: NodeId,
    positions: &BTreeSet<u64>,
) -> Result<(), AskError> {
    let mut connection = AdminConnection::open(context, server, ANSWER_TIMEOUT)?;
    for position in positions {
        if let AdminReport::Failed(why) =
            connection.ask(&AdminCommand::Audit(AuditRequest::Verify(*position)))?
        {
            return Err(AskError::Refused(why));
        }
    }
    Ok(())
}
