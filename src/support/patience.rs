//! The time after which a request for many bytes counts as lost (Q7).
//!
//! No fixed timeout suits every link. On a slow one, the answer is still on its way when a short
//! timeout ends, and each repeated request delays all further answers. So the timeout doubles with
//! each repetition, and adapts to the time that the last answers took.

use std::time::Duration;

use crate::base::types::Time;

/// The longest timeout, as a multiple of the shortest. It bounds the delay after a lost request.
const MAX_FACTOR: u32 = 16;

/// The timeout of one series of requests.
#[derive(Clone, Copy, Default, PartialEq, Eq, Hash, Debug)]
pub(crate) struct Patience {
    /// The time at which the outstanding request was first sent.
    asked: Option<Time>,
    timeout: Duration,
}

impl Patience {
    /// Records that a request is sent, and returns its timeout, which is at least `shortest`. It is
    /// a repetition if the previous request has no answer.
    pub(crate) fn ask(&mut self, now: Time, shortest: Duration) -> Duration {
        match self.asked {
            Some(_) => self.timeout *= 2,
            None => self.asked = Some(now),
        }
        self.timeout = self.timeout_from(shortest);
        self.timeout
    }

    /// Records that the outstanding request has an answer.
    pub(crate) fn record_answer(&mut self, now: Time) {
        if let Some(asked) = self.asked.take() {
            self.timeout = (2 * now.since(asked)).max(self.timeout / 2);
        }
    }

    /// Records an answer to one of several outstanding requests, which was last sent at `sent`.
    pub(crate) fn record_answer_to(&mut self, sent: Time, now: Time) {
        self.asked.get_or_insert(sent);
        self.record_answer(now);
    }

    /// The timeout for the next answer, which is at least `shortest`.
    pub(crate) fn timeout_from(&self, shortest: Duration) -> Duration {
        self.timeout.clamp(shortest, shortest * MAX_FACTOR)
    }

    /// The timeout of the outstanding request.
    pub(crate) fn timeout(&self) -> Duration {
        self.timeout
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    const SHORTEST: Duration = Duration::from_millis(300);

    /// Returns how often each of several requests is sent, if their answers take these times.
    fn attempts<const N: usize>(answers_ms: [u64; N]) -> [u32; N] {
        let mut patience = Patience::default();
        let mut now = Time::default();
        answers_ms.map(|ms| {
            let answered = now + Duration::from_millis(ms);
            let mut attempts = 0;
            while now < answered {
                now = answered.min(now + patience.ask(now, SHORTEST));
                attempts += 1;
            }
            patience.record_answer(now);
            attempts
        })
    }

    #[test]
    fn only_the_first_request_on_a_slow_link_is_repeated() {
        assert_eq!(attempts([2000, 2000, 3000, 100, 2000]), [3, 1, 1, 1, 1]);
    }

    #[test]
    fn an_outage_slows_down_only_the_next_few_repetitions() {
        assert_eq!(attempts([60_000, 1, 1, 1, 1, 400]), [16, 1, 1, 1, 1, 2]);
    }
}
