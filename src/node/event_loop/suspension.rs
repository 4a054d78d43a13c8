//! Drops the requests that have waited in the kernel while the server was suspended (B4).
//!
//! The time limit of an attempt begins when a server reads its request. The kernel of a stopped
//! process still accepts connections and bytes. Their client has long retried elsewhere, and the
//! shard may have forgotten its key by now.

use super::Node;
use crate::base::config::Limits;
use crate::base::types::Time;
use crate::coordinator::ClockAges;
use crate::transport::connections::ReceivedItem;
use crate::wal::SharedDisk;

impl<D: SharedDisk> Node<D> {
    /// Returns the time for the requests in `received`, which have just been read. After a
    /// suspension, drops them, and closes every connection that may have more.
    pub(super) fn time_of_reading(&mut self, limits: &Limits, received: &mut Vec<ReceivedItem>) -> Time {
        let now = self.clock.now();
        let gap = now.since(std::mem::replace(&mut self.last_read, now));
        if gap >= ClockAges::new(limits).usable {
            log::warn!(
                "{} has not run for {} s, and closes the connections of its clients",
                self.me,
                gap.as_secs()
            );
            self.listeners.turn_away_waiting();
            self.conns.close_clients("the server was suspended", received);
        }
        now
    }
}
