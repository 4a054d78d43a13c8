//! The number of bytes that a bulk transfer keeps under way (Q7).
//!
//! A far link needs many bytes under way, and the same bytes flood a narrow one. The two differ in
//! their delay: a far link is always equally slow, and a flooded one becomes slower. So the window
//! doubles with each round trip until messages begin to queue, and then it shrinks.

use std::time::Duration;

/// The time for which a message may queue behind earlier ones.
const MAX_QUEUEING: Duration = Duration::from_millis(100);
/// The largest window. It carries about 100 MB/s at a round trip of 150 ms.
const MAX_BYTES: u64 = 16 * 1024 * 1024;

/// The window of one transfer over one link. A new window holds one message.
#[derive(Clone, Copy, Default, PartialEq, Eq, Hash, Debug)]
pub(crate) struct Window {
    bytes: u64,
    /// The shortest time from sending to delivery, which is that of a message that did not queue.
    quickest: Option<Duration>,
    /// The bytes that were delivered since the window has shrunk to one message.
    since_closed: u64,
}

impl Window {
    /// Whether another message may follow those that are `under_way`, in bytes.
    pub(crate) fn has_room(&self, under_way: u64) -> bool {
        under_way <= self.bytes
    }

    /// Records that `bytes` were delivered, `took` after they were sent or requested. `under_way`
    /// includes them.
    pub(crate) fn record_delivery(&mut self, bytes: u64, took: Duration, under_way: u64) {
        self.since_closed = if self.bytes == 0 { self.since_closed + bytes } else { 0 };
        // A delay that outlasts every queue belongs to the link itself.
        let has_drained = self.bytes == 0 && (under_way == bytes || self.since_closed >= 4 * under_way);
        let quickest = match self.quickest {
            Some(quickest) if !has_drained => quickest.min(took),
            _ => took,
        };
        self.quickest = Some(quickest);
        if took > quickest + MAX_QUEUEING {
            self.bytes = self.bytes.saturating_sub(bytes.div_ceil(2));
        } else if self.bytes <= 4 * under_way {
            // A window that is hardly used proves nothing about the link.
            self.bytes = (self.bytes + bytes).min(MAX_BYTES);
        }
    }
}

#[cfg(test)]
mod tests {
    use std::collections::VecDeque;

    use super::*;

    const MESSAGE_BYTES: u64 = 256 * 1024;

    /// Sends 1000 messages over a link. Returns the share of its bandwidth that they use, and the
    /// longest time for which one of them queues.
    fn transfer(bytes_per_second: u32, round_trip: Duration) -> (f64, Duration) {
        let passage = Duration::from_secs(MESSAGE_BYTES) / bytes_per_second;
        let mut window = Window::default();
        let mut under_way = VecDeque::new();
        let [mut now, mut free_at, mut longest] = [Duration::ZERO; 3];
        for _ in 0..1000 {
            while window.has_room(under_way.len() as u64 * MESSAGE_BYTES) {
                longest = longest.max(free_at.saturating_sub(now));
                free_at = free_at.max(now) + passage;
                under_way.push_back((now, free_at + round_trip));
            }
            let bytes = under_way.len() as u64 * MESSAGE_BYTES;
            let (sent, delivered) = under_way.pop_front().expect("a window holds one message");
            now = delivered;
            window.record_delivery(MESSAGE_BYTES, now - sent, bytes);
        }
        ((passage * 1000).div_duration_f64(now), longest)
    }

    #[test]
    fn the_window_opens_again_after_a_route_has_become_longer() {
        let mut window = Window::default();
        for round_trip_ms in [20, 150] {
            for _ in 0..1000 {
                window.record_delivery(100, Duration::from_millis(round_trip_ms), 6400);
            }
            assert!(window.has_room(6400), "Q7: {round_trip_ms} ms");
        }
    }

    #[test]
    fn every_link_is_used_and_none_is_flooded() {
        for bytes_per_second in [100_000, 2_000_000, 30_000_000] {
            for round_trip in [1, 30, 150, 300].map(Duration::from_millis) {
                let (share, queued) = transfer(bytes_per_second, round_trip);
                let passage = Duration::from_secs(MESSAGE_BYTES) / bytes_per_second;
                let case = format!("Q7: {bytes_per_second} B/s, {round_trip:?}: {share}, {queued:?}");
                assert!(share > 0.7 && queued <= round_trip + 2 * MAX_QUEUEING + 3 * passage, "{case}");
            }
        }
    }
}
