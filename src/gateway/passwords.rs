//! Checks passwords on a separate thread, because hashing one deliberately takes tens of
//! milliseconds.
//!
//! Wrong passwords slow down the checks of one user from the [`network`] that sends them. After a
//! few, each further check waits for a backoff that doubles each time. A network may have only one
//! delayed check in the queue. Other users are not delayed, because all clients of a proxy may have
//! one address.

use std::collections::{HashMap, VecDeque};
use std::io;
use std::net::{IpAddr, Ipv6Addr};
use std::sync::Arc;
use std::time::{Duration, Instant};

use crossbeam::channel::{Receiver, RecvTimeoutError};
use mio::Waker;
use sha2::{Digest, Sha256};

use crate::base::config::limits::CONNECTIONS;
use crate::net::refusals::LOGINS;
use crate::net::security::users::verify_password;
use crate::protocols::resp::command::Credentials;
use crate::support::worker::Worker;

/// The number of wrong passwords for one user that a network may send before the backoff begins.
const FREE_FAILURES_PER_USER: u32 = 3;
/// The first backoff. It doubles with each further wrong password, up to [`MAX_BACKOFF`].
const INITIAL_BACKOFF: Duration = Duration::from_millis(250);
pub(crate) const MAX_BACKOFF: Duration = Duration::from_secs(16);
/// The maximum number of queued checks, in total and from one [`site`]. Further checks are refused.
/// The limits are high because one program may open all of a server's connections at once.
const MAX_QUEUED_CHECKS: usize = 16 * MAX_QUEUED_PER_SITE;
const MAX_QUEUED_PER_SITE: usize = CONNECTIONS as usize;
/// Wrong passwords are forgotten after this time.
const FORGET_AFTER: Duration = Duration::from_secs(600);

/// A hash that matches no password. Checking against it makes a login take as long for an unknown
/// user as for a known one.
const DUMMY_HASH: &str =
    "$argon2id$v=19$m=19456,t=2,p=1$AAAAAAAAAAAAAAAAAAAAAA$AAAAAAAAAAAAAAAAAAAAAAAAAAAAAAAAAAAAAAAAAAA";

/// The message that a client gets for [`PasswordResult::Unchecked`].
pub(crate) const UNCHECKED_MESSAGE: &str =
    "too many passwords from this address were wrong, or still wait for their check";

/// The result of a password check.
#[derive(Clone, Copy, PartialEq, Eq, Debug)]
pub(crate) enum PasswordResult {
    Right,
    Wrong,
    /// The password was not checked, because its network sent too many wrong passwords, or because
    /// too many checks are queued.
    Unchecked,
}

/// A password, and the hash that it should match.
struct PasswordCheck {
    /// The token of the client's connection.
    token: usize,
    /// The [`network`] of the client.
    remote: IpAddr,
    user: String,
    password: Vec<u8>,
    /// `None` if the user does not exist or has no password.
    hash: Option<String>,
}

/// A handle to the thread that checks passwords. The thread starts with the first check.
pub(crate) struct Passwords {
    worker: Worker<PasswordCheck, (usize, PasswordResult)>,
}

impl Passwords {
    /// Creates the handle. `waker` wakes the owner's event loop when a result is ready.
    pub(crate) fn new(waker: impl Into<Option<Arc<Waker>>>) -> Passwords {
        Passwords { worker: Worker::new(None, "passwords", waker) }
    }

    /// Queues a check. [`Passwords::results`] later returns its result together with `token`.
    ///
    /// # Errors
    ///
    /// Fails if the thread cannot be started.
    pub(crate) fn check(
        &mut self,
        token: usize,
        remote: IpAddr,
        Credentials { user, password }: Credentials,
        hash: Option<String>,
    ) -> io::Result<()> {
        self.worker.ensure_started(|checks, results| {
            PasswordChecker::default().run(checks, |token, verdict| results.send((token, verdict)));
        })?;
        // This fails only if the thread has panicked. The client then gets no answer.
        self.worker.submit(PasswordCheck { token, remote: network(remote), user, password, hash });
        Ok(())
    }

    /// Returns the token and the result of each check that has finished since the last call.
    pub(crate) fn results(&self) -> Vec<(usize, PasswordResult)> {
        self.worker.results().collect()
    }
}

/// Returns the network of an address: an IPv4 address itself, or the /64 prefix of an IPv6 address,
/// because one client controls all 2⁶⁴ addresses with that prefix.
fn network(remote: IpAddr) -> IpAddr {
    match remote.to_canonical() {
        IpAddr::V6(address) => Ipv6Addr::from_bits(address.to_bits() >> 64 << 64).into(),
        address => address,
    }
}

/// Returns the site of a network: an IPv4 address itself, or the /48 prefix of an IPv6 network,
/// because a provider gives one customer up to 2¹⁶ networks.
fn site(network: IpAddr) -> IpAddr {
    match network {
        IpAddr::V6(address) => Ipv6Addr::from_bits(address.to_bits() >> 80 << 80).into(),
        address => address,
    }
}

/// The recent wrong passwords, by network and then by user name.
#[derive(Default)]
struct WrongPasswords(HashMap<IpAddr, HashMap<String, UserFailures>>);

/// The wrong passwords for one user since the last right one.
struct UserFailures {
    count: u32,
    last: Instant,
    /// The [digest](PasswordChecker::digest) of the last wrong password. A program that keeps
    /// sending an outdated password is answered at once, and does not occupy the queue.
    digest: [u8; 32],
}

impl WrongPasswords {
    /// Returns the earliest time at which a check may run, which may have passed. Returns `None` if
    /// no backoff applies.
    fn earliest_time(&self, PasswordCheck { remote, user, .. }: &PasswordCheck) -> Option<Instant> {
        let failed = self.0.get(remote)?.get(user)?;
        let more = failed.count.checked_sub(FREE_FAILURES_PER_USER)?;
        Some(failed.last + (INITIAL_BACKOFF * (1 << more.min(8))).min(MAX_BACKOFF))
    }

    /// Returns the end of the backoff that delays a check at `now`, if there is one.
    fn delayed_until(&self, check: &PasswordCheck, now: Instant) -> Option<Instant> {
        self.earliest_time(check).filter(|due| *due > now)
    }

    /// Records the result of a check. `wrong` is the digest of the password if it was wrong.
    ///
    /// A right password clears the failures of its own user only. Otherwise, anybody with a
    /// password could guess those of other users without a backoff.
    fn record(
        &mut self,
        PasswordCheck { remote, user, .. }: &PasswordCheck,
        wrong: Option<[u8; 32]>,
        now: Instant,
    ) {
        let all = self.0.entry(*remote).or_default();
        let before = all.remove(user).map_or(0, |failed| failed.count);
        if let Some(digest) = wrong {
            all.insert(user.clone(), UserFailures { count: before + 1, last: now, digest });
        }
    }

    fn forget_old(&mut self, now: Instant) {
        self.0.retain(|_, all| {
            all.retain(|_, failed| now.duration_since(failed.last) < FORGET_AFTER);
            !all.is_empty()
        });
    }
}

/// Logs and reports that a check is refused, because it may not be queued.
fn refuse(PasswordCheck { token, remote, user, .. }: PasswordCheck, report: impl Fn(usize, PasswordResult)) {
    LOGINS.log(format_args!("too many passwords from {remote}; one for {user:?} was not checked"));
    report(token, PasswordResult::Unchecked);
}

/// The state of the thread that checks passwords.
#[derive(Default)]
struct PasswordChecker {
    failures: WrongPasswords,
    /// A queue for each [`site`], in round-robin order. No queue is empty.
    waiting: Vec<(IpAddr, VecDeque<PasswordCheck>)>,
    /// For each hash, a fast digest of the password that matched it. This cache helps programs with
    /// many connections, which log in over and over.
    verified: HashMap<String, [u8; 32]>,
    salt: [u8; 32],
}

impl PasswordChecker {
    fn run(mut self, checks: &Receiver<PasswordCheck>, report: impl Fn(usize, PasswordResult)) {
        self.salt = rand::random();
        loop {
            let next = match self.next_due(Instant::now()) {
                Some(due) => checks.recv_deadline(due),
                None => checks.recv().map_err(|_| RecvTimeoutError::Disconnected),
            };
            let now = Instant::now();
            self.failures.forget_old(now);
            match next {
                // Drain the channel first, so that a check that is refused does not wait for the
                // hashing of another one.
                Ok(first) => {
                    for check in std::iter::once(first).chain(checks.try_iter()) {
                        if self.repeats_wrong_password(&check) {
                            report(check.token, PasswordResult::Wrong);
                        } else if let Err(check) = self.enqueue(check, now) {
                            refuse(check, &report);
                        }
                    }
                }
                Err(RecvTimeoutError::Timeout) => {}
                Err(RecvTimeoutError::Disconnected) => return,
            }
            // Run only one check, because its result decides how long the others from its network
            // wait.
            if let Some(check) = self.take_next(now) {
                let is_correct = self.is_correct(&check);
                let now = Instant::now();
                self.failures.record(&check, (!is_correct).then(|| self.digest(&check)), now);
                report(check.token, if is_correct { PasswordResult::Right } else { PasswordResult::Wrong });
                if !is_correct {
                    LOGINS.log(format_args!("a wrong password for {:?} from {}", check.user, check.remote));
                    for check in self.take_excess(check.remote, now) {
                        refuse(check, &report);
                    }
                }
            }
        }
    }

    /// Returns the time at which the next check may run, or `None` if none is queued.
    fn next_due(&self, now: Instant) -> Option<Instant> {
        let mut earliest: Option<Instant> = None;
        for check in self.waiting.iter().flat_map(|(_, queue)| queue) {
            let Some(due) = self.failures.delayed_until(check, now) else { return Some(now) };
            earliest = Some(earliest.map_or(due, |other| other.min(due)));
        }
        earliest
    }

    /// Removes and returns the next check that may run now. Its site moves to the end of the
    /// round-robin order.
    fn take_next(&mut self, now: Instant) -> Option<PasswordCheck> {
        let is_due = |check: &PasswordCheck| self.failures.delayed_until(check, now).is_none();
        let mut queues = self.waiting.iter().enumerate();
        let (site_index, index) =
            queues.find_map(|(site_index, (_, queue))| Some((site_index, queue.iter().position(is_due)?)))?;
        let (site, mut queue) = self.waiting.remove(site_index);
        let next = queue.remove(index);
        if !queue.is_empty() {
            self.waiting.push((site, queue));
        }
        next
    }

    /// Queues a check, or returns it as the error if it may not be queued.
    ///
    /// Each network may queue only one check that is delayed by a backoff. The decision does not
    /// depend on the password, because a refusal would otherwise give a guesser information without
    /// a backoff.
    fn enqueue(&mut self, check: PasswordCheck, now: Instant) -> Result<(), PasswordCheck> {
        if self.waiting.iter().map(|(_, queue)| queue.len()).sum::<usize>() >= MAX_QUEUED_CHECKS {
            return Err(check);
        }
        let check_site = site(check.remote);
        let Some((_, queue)) = self.waiting.iter_mut().find(|(site, _)| *site == check_site) else {
            self.waiting.push((check_site, [check].into()));
            return Ok(());
        };
        let is_delayed = |other: &PasswordCheck| {
            other.remote == check.remote && self.failures.delayed_until(other, now).is_some()
        };
        if queue.len() >= MAX_QUEUED_PER_SITE || is_delayed(&check) && queue.iter().any(is_delayed) {
            return Err(check);
        }
        queue.push_back(check);
        Ok(())
    }

    /// Removes and returns the queued checks of the network `remote` that are delayed by a backoff,
    /// except for the first one.
    fn take_excess(&mut self, remote: IpAddr, now: Instant) -> VecDeque<PasswordCheck> {
        let Some((_, queue)) = self.waiting.iter_mut().find(|(queue_site, _)| *queue_site == site(remote))
        else {
            return VecDeque::new();
        };
        let mut excess = VecDeque::new();
        let mut has_kept_one = false;
        for check in std::mem::take(queue) {
            let is_delayed = check.remote == remote && self.failures.delayed_until(&check, now).is_some();
            if is_delayed && has_kept_one {
                excess.push_back(check);
            } else {
                has_kept_one |= is_delayed;
                queue.push_back(check);
            }
        }
        excess
    }

    /// Returns a fast, salted digest of a password and of the hash that it should match.
    fn digest(&self, PasswordCheck { password, hash, .. }: &PasswordCheck) -> [u8; 32] {
        let hash = hash.as_deref().unwrap_or_default();
        let parts = [&self.salt[..], hash.as_bytes(), &[0], password];
        parts.iter().fold(Sha256::new(), |all, part| all.chain_update(part)).finalize().into()
    }

    /// Whether the password equals the last wrong one for the same user and network.
    fn repeats_wrong_password(&self, check: &PasswordCheck) -> bool {
        let failed = self.failures.0.get(&check.remote).and_then(|all| all.get(&check.user));
        failed.is_some_and(|failed| failed.digest == self.digest(check))
    }

    /// Verifies a password, and caches it if it is right. This is slow unless it is in the cache.
    fn is_correct(&mut self, check: &PasswordCheck) -> bool {
        let Some(hash) = &check.hash else { return verify_password(&check.password, DUMMY_HASH) };
        let digest = self.digest(check);
        if self.verified.get(hash) == Some(&digest) {
            return true;
        }
        let is_correct = verify_password(&check.password, hash);
        if is_correct {
            self.verified.insert(hash.clone(), digest);
        }
        is_correct
    }
}

#[cfg(test)]
mod tests {
    use crossbeam::channel::unbounded;

    use super::*;
    use crate::net::security::users::hash_password;

    /// The digest of some wrong password.
    const WRONG: [u8; 32] = [7; 32];

    fn from(remote: [u8; 4], user: &str, password: &str, hash: Option<&String>) -> PasswordCheck {
        let remote = remote.into();
        let user = user.into();
        let password = password.into();
        PasswordCheck { token: 0, remote, user, password, hash: hash.cloned() }
    }

    fn check(checker: &mut PasswordChecker, password: &str, hash: Option<&String>, remote: [u8; 4]) -> bool {
        let check = from(remote, "alice", password, hash);
        let is_correct = checker.is_correct(&check);
        checker.failures.record(&check, (!is_correct).then_some(WRONG), Instant::now());
        is_correct
    }

    /// The thread must not wait for anything else.
    #[test]
    fn a_first_password_is_checked_at_once() {
        let (checks, waiting) = unbounded();
        let (done, results) = unbounded();
        let hash = Some(hash_password("right"));
        for (token, password) in ["right", "wrong", "right"].into_iter().enumerate() {
            let check = PasswordCheck { token, ..from([10, 0, 0, 1], "alice", password, hash.as_ref()) };
            checks.send(check).expect("the other end");
        }
        std::thread::spawn(move || {
            PasswordChecker::default().run(&waiting, |token, verdict| _ = done.send((token, verdict)))
        });
        let answer = || results.recv_timeout(Duration::from_secs(60)).expect("an answer");
        let expected = [(0, PasswordResult::Right), (1, PasswordResult::Wrong), (2, PasswordResult::Right)];
        assert_eq!([answer(), answer(), answer()], expected);
        drop(checks);
        assert!(results.recv().is_err(), "the thread ends with its owner");
    }

    /// A program opens its whole pool of connections while the first password is still hashed.
    #[test]
    fn many_right_passwords_at_once_are_all_accepted() {
        let (checks, waiting) = unbounded();
        let (done, results) = unbounded();
        let hash = hash_password("right");
        let count = CONNECTIONS as usize;
        for token in 0..count {
            let check = PasswordCheck { token, ..from([10, 0, 0, 1], "till", "right", Some(&hash)) };
            checks.send(check).expect("the other end");
        }
        std::thread::spawn(move || {
            PasswordChecker::default().run(&waiting, |token, verdict| _ = done.send((token, verdict)))
        });
        for token in 0..count {
            assert_eq!(results.recv_timeout(Duration::from_secs(60)), Ok((token, PasswordResult::Right)));
        }
    }

    /// A program keeps sending an outdated password.
    #[test]
    fn an_outdated_password_keeps_no_right_one_out() {
        let (checks, waiting) = unbounded();
        let (done, results) = unbounded();
        let hash = hash_password("new");
        std::thread::spawn(move || {
            PasswordChecker::default().run(&waiting, |token, verdict| _ = done.send((token, verdict)))
        });
        for token in 0..100 {
            let password = if token == 99 { "new" } else { "old" };
            let check = PasswordCheck { token, ..from([10, 0, 0, 1], "till", password, Some(&hash)) };
            checks.send(check).expect("the other end");
            let expected = if token == 99 { PasswordResult::Right } else { PasswordResult::Wrong };
            assert_eq!(results.recv_timeout(Duration::from_secs(60)), Ok((token, expected)));
        }
    }

    #[test]
    fn wrong_passwords_slow_down_their_network_and_user_only() {
        let hash = hash_password("right");
        let mut checker = PasswordChecker::default();
        let guesser = [10, 0, 0, 1];
        let other = [10, 0, 0, 2];
        let pause = |checker: &PasswordChecker, remote, user| {
            let check = from(remote, user, "", None);
            let last = checker.failures.0.get(&check.remote)?.values().map(|failed| failed.last).max()?;
            Some(checker.failures.earliest_time(&check)? - last)
        };
        for _ in 0..2 {
            assert!(!check(&mut checker, "wrong", Some(&hash), guesser));
        }
        assert!(!check(&mut checker, "right", None, guesser), "nobody has this name");
        assert_eq!(pause(&checker, guesser, "alice"), Some(INITIAL_BACKOFF));
        assert!(!check(&mut checker, "wrong", Some(&hash), guesser));
        assert_eq!(pause(&checker, guesser, "alice"), Some(2 * INITIAL_BACKOFF));
        assert_eq!([pause(&checker, other, "alice"), pause(&checker, guesser, "bob")], [None, None]);
        // The second time, the password is known, and a wrong one is still wrong.
        for _ in 0..2 {
            assert!(check(&mut checker, "right", Some(&hash), guesser));
            assert!(!check(&mut checker, "Right", Some(&hash), other));
        }
        assert_eq!(pause(&checker, guesser, "alice"), None);
        // A program keeps sending an outdated password, which does not delay others on its machine.
        for _ in 0..100 {
            checker.failures.record(&from(guesser, "cron", "old", None), Some(WRONG), Instant::now());
        }
        assert_eq!(
            [pause(&checker, guesser, "cron"), pause(&checker, guesser, "bob")],
            [Some(MAX_BACKOFF), None]
        );
        checker.failures.0.clear();
        // Behind a proxy, the guesses for many names come from the address of all users.
        for name in 0..100 {
            let check = from(guesser, &name.to_string(), "123456", None);
            checker.failures.record(&check, Some(WRONG), Instant::now());
        }
        assert_eq!(pause(&checker, guesser, "carol"), None);
        checker.failures.forget_old(Instant::now() + FORGET_AFTER);
        assert!(checker.failures.0.is_empty());
    }

    /// Somebody with a password of its own guesses that of another user, and logs in now and then.
    #[test]
    fn a_right_password_makes_up_for_no_guesses_about_others() {
        let mut failures = WrongPasswords::default();
        let now = Instant::now();
        let remote = [10, 0, 0, 1];
        for _ in 0..FREE_FAILURES_PER_USER {
            failures.record(&from(remote, "operator", "guess", None), Some(WRONG), now);
            failures.record(&from(remote, "eve", "right", None), None, now);
        }
        assert!(failures.earliest_time(&from(remote, "operator", "", None)).is_some());
        assert_eq!(failures.earliest_time(&from(remote, "eve", "", None)), None);
    }

    /// An application opens many connections on a machine where somebody has mistyped a password.
    /// Another network sends one wrong password after the other.
    #[test]
    fn honest_logins_find_a_place_and_take_turns_with_others() {
        let mut checker = PasswordChecker::default();
        let now = Instant::now();
        let shop = [10, 0, 0, 1];
        let flood = [10, 0, 0, 2];
        for _ in 0..FREE_FAILURES_PER_USER {
            checker.failures.record(&from(shop, "default", "typo", None), Some(WRONG), now);
        }
        let mut wait = |token, remote, user| {
            let check = PasswordCheck { token, ..from(remote, user, "", None) };
            checker.enqueue(check, now).is_ok()
        };
        assert_eq!((0..5000).filter(|n| wait(1000 + n, flood, "eve")).count(), MAX_QUEUED_PER_SITE);
        assert!((0..10).all(|token| wait(token, shop, "till")));
        assert!(wait(10, shop, "default") && !wait(11, shop, "default"), "one that has a pause");
        let order: Vec<usize> = std::iter::from_fn(|| checker.take_next(now)).map(|c| c.token).collect();
        assert_eq!(order[..6], [1000, 0, 1001, 1, 1002, 2]);
        assert_eq!((order.len(), checker.waiting.len()), (MAX_QUEUED_PER_SITE + 10, 1));
        for _ in 0..FREE_FAILURES_PER_USER {
            checker.failures.record(&from(flood, "eve", "", None), Some(WRONG), now);
        }
        let queue = (0..3).map(|token| PasswordCheck { token, ..from(flood, "eve", "", None) }).collect();
        checker.waiting = vec![(flood.into(), queue)];
        assert_eq!(checker.take_excess(flood.into(), now + INITIAL_BACKOFF).len(), 0, "the pause is over");
        let excess = checker.take_excess(flood.into(), now);
        assert_eq!(excess.iter().map(|check| check.token).collect::<Vec<_>>(), [1, 2]);
    }

    #[test]
    fn addresses_of_one_owner_count_together() {
        let of = |text: &str| network(text.parse().expect("an address"));
        assert_eq!(of("2001:db8::1"), of("2001:db8::ffff:2"));
        assert_ne!(of("2001:db8::1"), of("2001:db8:0:1::1"));
        assert_eq!(of("::ffff:10.0.0.1"), of("10.0.0.1"));
        assert_ne!(of("10.0.0.1"), of("10.0.0.2"));
        assert_eq!(site(of("2001:db8:0:1::1")), site(of("2001:db8:0:ffff::1")));
        assert_ne!(site(of("2001:db8:1::1")), site(of("2001:db8::1")));
    }
}
