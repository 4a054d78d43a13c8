//! Limits the number of requests that a gateway has in progress, and divides them among its
//! connections.

use crate::gateway::GUARANTEED_REQUESTS;

#[derive(Clone, Copy, Debug)]
pub(crate) struct Budget {
    /// The target for the number of transfers and reads in progress, over all connections. Above
    /// it, the server stops reading from a connection until some of that connection's requests are
    /// answered.
    pub in_flight: usize,
    /// The number of requests that each connection may have in progress, regardless of the load
    /// from other connections.
    pub guaranteed: usize,
    /// The maximum number of non-blocking queries about the whole bank in progress. Each may hold a
    /// page of entries from every shard.
    pub nonblocking_queries: usize,
}

impl Default for Budget {
    fn default() -> Budget {
        Budget { in_flight: 16 * 1024, guaranteed: GUARANTEED_REQUESTS, nonblocking_queries: 256 }
    }
}

impl Budget {
    /// Returns the number of requests that each connection may have in progress while all
    /// connections together have `total`. That is the unused part of the budget, so that busy
    /// clients leave capacity for each other, but at least `guaranteed`.
    pub(super) fn allowance(self, total: usize) -> usize {
        self.in_flight.saturating_sub(total).max(self.guaranteed)
    }

    /// Whether a connection that has `own` of the `total` requests in progress gets `BUSY` for
    /// another one. Refusals begin well above `in_flight`, because many connections may use their
    /// allowance in the same turn.
    pub(super) fn refuses(self, own: usize, total: usize) -> bool {
        own >= self.guaranteed && total >= 2 * self.in_flight
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    fn admits(own: usize, total: usize) -> bool {
        own < Budget::default().allowance(total)
    }

    /// Without a fair share, four busy connections keep all others out.
    #[test]
    fn a_connection_gets_in_whatever_the_others_ask_for() {
        let in_flight = Budget::default().in_flight;
        let mut under_way = [0_usize; 200];
        for _ in 0..in_flight {
            for i in 0..100 {
                let total = under_way.iter().sum();
                under_way[i] += usize::from(admits(under_way[i], total));
            }
            if under_way[..100].iter().all(|own| !admits(*own, under_way.iter().sum())) {
                break;
            }
        }
        assert!(
            under_way[..100].iter().all(|own| (GUARANTEED_REQUESTS..=in_flight / 50).contains(own)),
            "{under_way:?}"
        );
        let total: usize = under_way.iter().sum();
        assert!(total <= in_flight + 100 * GUARANTEED_REQUESTS, "{total}");
        assert!(
            admits(GUARANTEED_REQUESTS - 1, in_flight) && admits(0, 10 * in_flight),
            "for those who come later"
        );
        assert!(admits(4095, 4095) && !admits(GUARANTEED_REQUESTS, in_flight));
    }
}
