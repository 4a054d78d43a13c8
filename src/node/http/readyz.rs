//! The machine-readable words of the page `/readyz`, and their decoding.
//!
//! The page is one line: `ok: ROLE …` or `KIND: …`. The role and the kind are codes that all
//! releases share. The rest of the line is for people, and may change.

use crate::transport::admin::findings::FindingKind;
use crate::transport::admin::status::ServerRole;

/// The word after `ok:` on the page of a leader.
pub(super) const LEADS: &str = "leads";

/// The kind for a server that an operator has disconnected.
pub(super) const FAILED: &str = "failed";
pub(super) const LEARNER: &str = "learner";
pub(super) const REPAIRING: &str = "repairing";

/// The reason why a server is not ready, classified for a program that waits for it.
#[derive(Clone, Copy, PartialEq, Eq, Debug)]
pub(crate) enum Cause {
    /// The server is connected, and becomes ready after a time that depends on the size of the
    /// bank.
    CatchingUp,
    /// An operator has disconnected the server, and only an operator can reconnect it.
    Disconnected,
    Other,
}

impl Cause {
    /// Classifies the kind of an [`Unready`](super::Unready), which may come from another release.
    pub(crate) fn of(kind: &str) -> Cause {
        match kind {
            FAILED => Cause::Disconnected,
            LEARNER | REPAIRING => Cause::CatchingUp,
            _ if FindingKind::is_repair(kind) || kind == FindingKind::Behind.name() => Cause::CatchingUp,
            _ => Cause::Other,
        }
    }
}

/// Decodes an HTTP response from `/readyz`. Returns the role of a ready server, or else the cause
/// and the page's line.
pub(crate) fn decode(response: &str) -> Result<ServerRole, (Cause, &str)> {
    let line = response.lines().last().unwrap_or("its page is empty");
    let (kind, rest) = line.split_once(':').unwrap_or_default();
    if !response.starts_with("HTTP/1.1 200") {
        return Err((Cause::of(kind), line));
    }
    Ok(if rest.split_whitespace().next() == Some(LEADS) { ServerRole::Leader } else { ServerRole::Follower })
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn the_released_codes_are_understood() {
        for (code, line, expected) in [
            (200, "ok: leads in ballot 7.S4", Ok(ServerRole::Leader)),
            (200, "ok: follows S5", Ok(ServerRole::Follower)),
            (503, "failed: why", Err(Cause::Disconnected)),
            (503, "learner: why", Err(Cause::CatchingUp)),
            (503, "repairing: why", Err(Cause::CatchingUp)),
            (503, "behind: why", Err(Cause::CatchingUp)),
            (503, "index-behind: why", Err(Cause::CatchingUp)),
            (503, "unconfirmed: it leads", Err(Cause::Other)),
        ] {
            let response = format!("HTTP/1.1 {code}\r\n\r\n{line}\n");
            assert_eq!(decode(&response), expected.map_err(|cause| (cause, line)));
        }
    }
}
