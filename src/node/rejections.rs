//! Remembers the connections that a server has rejected lately. The other end dials again many
//! times a second, and the operator needs to hear of it once.

use std::net::IpAddr;
use std::time::Duration;

use crate::base::types::{NodeId, Time};
use crate::base::vec_map::VecMap;
use crate::transport::admin::findings::{Finding, FindingKind};

/// A rejection that continues is logged again after this time.
const LOG_INTERVAL: Duration = Duration::from_secs(60);
/// A series of rejections ends after this time without one. It is reported once it has lasted as
/// long, because the rightful successor of a server is also rejected for a moment.
const SERIES_GAP: Duration = Duration::from_secs(3);
const MAX_SERIES: usize = 64;

/// The rejections of one host for one reason.
struct Series {
    first: Time,
    last: Time,
    logged: Time,
    /// The running peer under whose name the host connects, if that is the reason.
    twin_of: Option<NodeId>,
}

#[derive(Default)]
pub(crate) struct RecentRejections(VecMap<(IpAddr, String), Series>);

impl RecentRejections {
    /// Records a rejection, and returns whether to log it.
    pub(crate) fn record(&mut self, now: Time, host: IpAddr, why: &str, twin_of: Option<NodeId>) -> bool {
        self.0.retain(|_, series| now.since(series.last) < SERIES_GAP);
        let key = (host, why.to_string());
        let Some(series) = self.0.get_mut(&key) else {
            if self.0.len() < MAX_SERIES {
                self.0.insert(key, Series { first: now, last: now, logged: now, twin_of });
            }
            return true;
        };
        series.last = now;
        let is_due = now.since(series.logged) >= LOG_INTERVAL;
        if is_due {
            series.logged = now;
        }
        is_due
    }

    /// Returns a finding for each host that keeps connecting under the name of a running peer.
    pub(crate) fn findings(&self, now: Time) -> impl Iterator<Item = Finding> {
        self.0.iter().filter_map(move |((host, _), series)| {
            let lasts = series.last.since(series.first) >= SERIES_GAP && now.since(series.last) < SERIES_GAP;
            let server = series.twin_of.filter(|_| lasts)?;
            let text = format!(
                "a second {server} runs on {host}, and is turned away; stop the one that was replaced, and \
                 keep it from starting again"
            );
            Some(Finding::new(FindingKind::SecondServer, text))
        })
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn a_twin_is_logged_once_a_minute_and_reported_while_it_lasts() {
        let mut recent = RecentRejections::default();
        let at = |tenths: u64| Time(tenths * 100_000);
        for tenths in 0..700 {
            let is_logged = recent.record(at(tenths), [10, 0, 0, 3].into(), "twin", Some(NodeId(3)));
            assert_eq!(is_logged, tenths % 600 == 0);
            assert_eq!(recent.findings(at(tenths)).count(), usize::from(tenths >= 30));
        }
        assert_eq!(recent.findings(at(730)).count(), 0);
    }
}
