//! The requests of a bulk transfer, which fetches its parts ahead of their use (Q7).
//!
//! The receiver lists the parts that it wants next, and requests as many as its [`Window`] holds.
//! The list may be a guess: an answer that is no longer wanted is dropped.
//!
//! A source answers in order, so a request is lost once a later one has its answer. It is then
//! repeated without a timeout. After any loss, the window begins again with one request.

use std::collections::VecDeque;
use std::time::Duration;

use crate::base::types::Time;
use crate::support::patience::Patience;
use crate::support::window::Window;

/// The most parts that a transfer has under way. A source queues that many requests of one server.
pub(crate) const MAX_PARTS: usize = 32;

/// The parts `P` that are under way, and the answers `A` that have not been used yet.
#[derive(Clone, PartialEq, Eq, Hash, Debug)]
pub(crate) struct BulkRequests<P, A> {
    /// The size of a full part.
    part_bytes: u64,
    /// The requests without an answer, each with the time at which it was sent.
    under_way: VecDeque<(P, Time)>,
    answers: Vec<(P, A)>,
    window: Window,
    patience: Patience,
    shortest_timeout: Duration,
    /// The time since which the source owes an answer, and has sent none.
    silent_since: Time,
    /// The end of the backoff after the source has failed.
    retry_at: Option<Time>,
}

impl<P: Clone + PartialEq, A> BulkRequests<P, A> {
    pub(crate) fn new(part_bytes: u64) -> BulkRequests<P, A> {
        BulkRequests {
            part_bytes,
            under_way: VecDeque::new(),
            answers: Vec::new(),
            window: Window::default(),
            patience: Patience::default(),
            shortest_timeout: Duration::ZERO,
            silent_since: Time::default(),
            retry_at: None,
        }
    }

    /// Returns those of the `wanted` parts that the caller has to request now. No more are under
    /// way than are wanted, even if some of them were wrong guesses.
    pub(crate) fn request(&mut self, now: Time, wanted: &[P], shortest_timeout: Duration) -> Vec<P> {
        self.shortest_timeout = shortest_timeout;
        self.answers.retain(|(part, _)| wanted.contains(part));
        let mut requests = Vec::new();
        for part in wanted {
            let has_room = self.window.has_room(self.bytes_under_way());
            if !has_room || self.under_way.len() >= wanted.len() || self.retry_at.is_some() {
                break;
            }
            if self.has_requested(part) {
                continue;
            }
            if self.under_way.is_empty() {
                self.patience.ask(now, shortest_timeout);
                self.silent_since = now;
            }
            self.under_way.push_back((part.clone(), now));
            requests.push(part.clone());
        }
        requests
    }

    /// Keeps an answer until it is taken. A late answer is as good as a new one.
    pub(crate) fn record_answer(&mut self, now: Time, part: P, answer: A) {
        // Even a useless answer delays the later ones, so they are not lost yet.
        self.silent_since = now;
        if let Some(overtaken) = self.under_way.iter().position(|(other, _)| *other == part) {
            let (_, sent) = self.under_way[overtaken];
            self.patience.record_answer_to(sent, now);
            if overtaken == 0 {
                self.window.record_delivery(self.part_bytes, now.since(sent), self.bytes_under_way());
            } else {
                self.window = Window::default();
            }
            self.under_way.drain(..=overtaken);
        }
        // The limit leaves room for a window of wanted answers, and one of wrong guesses.
        if self.answer(&part).is_none() && self.answers.len() < 2 * MAX_PARTS {
            self.answers.push((part, answer));
        }
    }

    /// Records that the source is of no use. Nothing is requested before the next restart, which is
    /// due after `backoff`.
    pub(crate) fn record_failure(&mut self, now: Time, backoff: Duration) {
        self.patience.record_answer(now);
        self.retry_at.get_or_insert(now + backoff);
    }

    /// The time at which the caller should [restart](BulkRequests::restart), perhaps at another
    /// source. It is `None` while nothing is awaited.
    pub(crate) fn deadline(&self) -> Option<Time> {
        let timeout = self.patience.timeout_from(self.shortest_timeout);
        self.retry_at.or((!self.under_way.is_empty()).then(|| self.silent_since + timeout))
    }

    pub(crate) fn is_overdue(&self, now: Time) -> bool {
        self.deadline().is_some_and(|deadline| deadline <= now)
    }

    /// Forgets all requests and answers. Only one request is repeated until an answer arrives.
    pub(crate) fn restart(&mut self) {
        *self = BulkRequests { patience: self.patience, ..BulkRequests::new(self.part_bytes) };
    }

    pub(crate) fn answer(&self, part: &P) -> Option<&A> {
        self.answers.iter().find(|(other, _)| other == part).map(|(_, answer)| answer)
    }

    pub(crate) fn take_answer(&mut self, part: &P) -> Option<A> {
        let index = self.answers.iter().position(|(other, _)| other == part)?;
        Some(self.answers.swap_remove(index).1)
    }

    /// Drops the answers that were not taken. Those that are still wanted are requested again.
    pub(crate) fn drop_answers(&mut self) {
        self.answers.clear();
    }

    /// Whether `part` is under way or has arrived.
    pub(crate) fn has_requested(&self, part: &P) -> bool {
        self.under_way().any(|other| other == part) || self.answer(part).is_some()
    }

    /// The parts that are under way, in the order of their requests.
    pub(crate) fn under_way(&self) -> impl ExactSizeIterator<Item = &P> {
        self.under_way.iter().map(|(part, _)| part)
    }

    fn bytes_under_way(&self) -> u64 {
        self.under_way.len() as u64 * self.part_bytes
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    const TIMEOUT: Duration = Duration::from_millis(300);
    const PARTS: u64 = 300;

    /// Fetches all parts at a round trip of 150 ms. `passage_ms` is the time for which a part
    /// occupies the link. Returns the number of requests, and the longest time that one has taken.
    fn fetch(passage_ms: impl Fn(u64) -> u64) -> (u64, Duration) {
        let mut requests = BulkRequests::new(256 * 1024);
        let mut link = VecDeque::new();
        let [mut now, mut free_at] = [Time(0); 2];
        let mut longest = Duration::ZERO;
        let mut sent = 0;
        let mut next = 0;
        while next < PARTS {
            let wanted: Vec<u64> = (next..PARTS).take(MAX_PARTS).collect();
            for part in requests.request(now, &wanted, TIMEOUT) {
                free_at = free_at.max(now) + Duration::from_millis(passage_ms(part));
                let arrival = free_at + Duration::from_millis(150);
                link.push_back((arrival, part));
                longest = longest.max(arrival.since(now));
                sent += 1;
            }
            now = requests.deadline().expect("a request").min(link[0].0);
            match link.pop_front_if(|(arrival, _)| *arrival == now) {
                Some((_, part)) => requests.record_answer(now, part, ()),
                None => requests.restart(),
            }
            while requests.take_answer(&next).is_some() {
                next += 1;
            }
        }
        (sent, longest)
    }

    #[test]
    fn few_parts_queue_for_a_narrow_link() {
        for passage_ms in [200, 1000, 3000] {
            let (sent, longest) = fetch(|_| passage_ms);
            let is_short = longest <= Duration::from_millis(8 * passage_ms);
            assert!(sent <= PARTS + 4 && is_short, "Q7: {sent} requests, {longest:?} at {passage_ms} ms");
        }
    }

    #[test]
    fn a_link_that_narrows_carries_about_one_window_twice() {
        let (sent, _) = fetch(|part| if part < 100 { 1 } else { 2000 });
        assert!(sent <= PARTS + MAX_PARTS as u64 + 4, "Q7: {sent} requests");
    }
}
