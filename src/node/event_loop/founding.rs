//! Reports that a server waits for `bank found`, and executes that command (W3).

use crate::base::types::{Slot, Time};
use crate::node::event_loop::Node;
use crate::shard::founding::FoundingObstacle;
use crate::shard::{Input, Shard};
use crate::transport::admin::command::{AdminCommand, AdminReport};
use crate::transport::admin::findings::{Finding, FindingKind};
use crate::transport::admin::status::awaited_servers_message;
use crate::wal::SharedDisk;

const UNFOUNDED: &str = "its disk is empty, and no server that answers knows its shard; if the bank or \
                         this cluster is new, start all servers and run `bank found`; otherwise do not, \
                         but start the servers on their real volumes, or restore a backup";

impl<D: SharedDisk> Node<D> {
    /// Returns a finding while the server waits for `bank found`, and logs when the wait begins.
    pub(super) fn check_founding(&mut self, shard: &Shard, now: Time) -> Option<Finding> {
        let is_unfounded = shard.awaits_founding(now);
        let was_unfounded = std::mem::replace(&mut self.inspection.was_unfounded, is_unfounded);
        if is_unfounded && !was_unfounded {
            log::warn!("{}: {UNFOUNDED}", self.me);
        }

        is_unfounded.then(|| Finding::new(FindingKind::Unfounded, UNFOUNDED).unready())
    }

    /// Whether this server takes `command` over the wire. Until it has a log, it takes those of
    /// `bank found` even without `allow_admin`, or such a bank could never begin.
    pub(super) fn takes_command(&self, shard: &Shard, command: &AdminCommand) -> bool {
        let is_for_founding = matches!(command, AdminCommand::Status | AdminCommand::Found);
        self.admission.allows_admin || is_for_founding && shard.replica().decided() == Slot::ZERO
    }

    /// Allows the core to found its shard, unless that shard may exist already.
    pub(super) fn allow_founding(&self, shard: &Shard, inputs: &mut Vec<Input>) -> AdminReport {
        let why = match shard.founding_obstacle() {
            None => {
                inputs.push(Input::Found);
                return AdminReport::Done;
            }
            Some(FoundingObstacle::Replacement) => {
                "its directory comes from --rejoin, which founds nothing; \
                if the bank is new, start it with --format on an empty directory"
                    .into()
            }
            Some(FoundingObstacle::Remembered) => format!(
                "other servers remember {}, so it is not new; start its servers on their latest directories",
                shard.shard()
            ),
            Some(FoundingObstacle::Unheard(silent)) => awaited_servers_message(&silent),
        };
        AdminReport::Failed(format!("{}: {why}", self.me))
    }
}
