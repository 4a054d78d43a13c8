//! Checks passwords on a thread of its own, because a hash takes tens of milliseconds on purpose.
//!
//! Wrong passwords slow down the network that sends them: after some, each further check from there
//! waits, twice as long each time, and only one may wait. Others pass by.

use std::collections::{HashMap, VecDeque};
use std::io;
use std::net::{IpAddr, Ipv6Addr};
use std::sync::Arc;
use std::time::{Duration, Instant};

use crossbeam::channel::{Receiver, RecvTimeoutError};
use mio::Waker;
use sha2::{Digest, Sha256};

use crate::base::config::limits::CONNECTIONS;
use crate::base::worker::Worker;
use crate::gateway::resp::command::Credentials;
use crate::net::connections::refusals::LOGINS;
use crate::net::security::users::verify_password;

/// Wrong passwords that a network may send without a pause: for one user, and for all together.
const FREE_FAILURES: u32 = 3;
const FREE_FAILURES_OF_ALL: u32 = 16;
/// The pause after the next wrong one. It doubles up to `LONGEST_PAUSE`.
const PAUSE: Duration = Duration::from_millis(250);
pub(crate) const LONGEST_PAUSE: Duration = Duration::from_secs(16);
/// Checks that may wait at the same time, in all and from one [`site`]. Others are refused.
/// A program may open all connections of a server at once.
const MAX_QUEUED_CHECKS: usize = 16 * MAX_QUEUED_PER_SITE;
const MAX_QUEUED_PER_SITE: usize = CONNECTIONS as usize;
/// Wrong passwords are forgotten after this time.
const FORGOTTEN: Duration = Duration::from_secs(600);

/// A hash that fits no password. It makes unknown users take as long as known ones.
const NOBODY: &str =
    "$argon2id$v=19$m=19456,t=2,p=1$AAAAAAAAAAAAAAAAAAAAAA$AAAAAAAAAAAAAAAAAAAAAAAAAAAAAAAAAAAAAAAAAAA";

/// What a client is told for [`Verdict::Unchecked`].
pub(crate) const UNCHECKED: &str =
    "too many passwords from this address were wrong, or still wait for their check";

/// The result of a login.
#[derive(Clone, Copy, PartialEq, Eq, Debug)]
pub(crate) enum Verdict {
    Right,
    Wrong,
    /// Nobody has looked at the password, because too many wrong ones came from its network, or too
    /// many at once.
    Unchecked,
}

/// A password, and the hash that it should fit.
struct Check {
    number: usize,
    /// See [`network`].
    remote: IpAddr,
    user: String,
    password: Vec<u8>,
    /// `None` if there is no such user, or it has no password.
    hash: Option<String>,
}

/// A handle to the thread, which starts with the first password.
pub(crate) struct Passwords {
    worker: Worker<Check, (usize, Verdict)>,
}

impl Passwords {
    /// `waker` wakes the owner when a result is there.
    pub(crate) fn new(waker: impl Into<Option<Arc<Waker>>>) -> Passwords {
        Passwords { worker: Worker::new(None, "passwords", waker) }
    }

    /// Begins a check, whose result [`Passwords::results`] returns under `number`.
    ///
    /// # Errors
    ///
    /// The system has no thread left.
    pub(crate) fn check(
        &mut self,
        number: usize,
        remote: IpAddr,
        Credentials { user, password }: Credentials,
        hash: Option<String>,
    ) -> io::Result<()> {
        self.worker.ensure_started(|checks, results| {
            Checker::default().run(checks, |number, verdict| results.send((number, verdict)));
        })?;
        // This fails only if the thread has panicked. The client then gets no answer.
        self.worker.submit(Check { number, remote: network(remote), user, password, hash });
        Ok(())
    }

    /// The checks that are done.
    pub(crate) fn results(&self) -> Vec<(usize, Verdict)> {
        self.worker.results().collect()
    }
}

/// The addresses that belong together: whoever has one of the sixth version has 2⁶⁴ of them.
fn network(remote: IpAddr) -> IpAddr {
    match remote.to_canonical() {
        IpAddr::V6(address) => Ipv6Addr::from_bits(address.to_bits() >> 64 << 64).into(),
        address => address,
    }
}

/// The networks that may belong together, because customers of a provider get up to 2¹⁶ of them.
fn site(network: IpAddr) -> IpAddr {
    match network {
        IpAddr::V6(address) => Ipv6Addr::from_bits(address.to_bits() >> 80 << 80).into(),
        address => address,
    }
}

/// Wrong passwords, by network and user.
#[derive(Default)]
struct Failures(HashMap<IpAddr, HashMap<String, Failed>>);

/// The wrong passwords for one user since the last right one.
struct Failed {
    count: u32,
    last: Instant,
    /// The [digest](Checker::digest) of the last one. A program that repeats a password from before
    /// a change gets its answer at once, and takes nobody's place.
    digest: [u8; 32],
}

/// When the next password may be checked after so many wrong ones, `None` if there is no pause.
fn pause_after(count: u32, free: u32, last: Instant) -> Option<Instant> {
    let more = count.checked_sub(free)?;
    Some(last + (PAUSE * (1 << more.min(8))).min(LONGEST_PAUSE))
}

impl Failures {
    /// When the next password for a user may be checked, `None` if there is no pause.
    fn admit(&self, Check { remote, user, .. }: &Check) -> Option<Instant> {
        let all = self.0.get(remote)?;
        let own = all.get(user).and_then(|failed| pause_after(failed.count, FREE_FAILURES, failed.last));
        let last = all.values().map(|failed| failed.last).max()?;
        // A program that repeats an outdated password must not lock out the other users.
        let several = all.values().map(|failed| failed.count.min(FREE_FAILURES)).sum();
        own.max(pause_after(several, FREE_FAILURES_OF_ALL, last))
    }

    /// The end of the pause that holds this check back, if there is one.
    fn pause(&self, check: &Check, now: Instant) -> Option<Instant> {
        self.admit(check).filter(|due| *due > now)
    }

    /// A right password makes up for wrong ones of the same user only. Otherwise, everybody with a
    /// password could guess those of others without a pause.
    /// `wrong` is the digest of a wrong one.
    fn note(&mut self, Check { remote, user, .. }: &Check, wrong: Option<[u8; 32]>, now: Instant) {
        let all = self.0.entry(*remote).or_default();
        let before = all.remove(user).map_or(0, |failed| failed.count);
        if let Some(digest) = wrong {
            all.insert(user.clone(), Failed { count: before + 1, last: now, digest });
        }
    }

    fn forget_old(&mut self, now: Instant) {
        self.0.retain(|_, all| {
            all.retain(|_, failed| now.duration_since(failed.last) < FORGOTTEN);
            !all.is_empty()
        });
    }
}

/// Ends a check that finds no place.
fn refuse(Check { number, remote, user, .. }: Check, tell: impl Fn(usize, Verdict)) {
    LOGINS.log(format_args!("too many passwords from {remote}; one for {user:?} was not checked"));
    tell(number, Verdict::Unchecked);
}

#[derive(Default)]
struct Checker {
    failures: Failures,
    /// A queue for each [`site`], in the order of their turns. None is empty.
    waiting: Vec<(IpAddr, VecDeque<Check>)>,
    /// For each hash, a quick digest of the password that has fitted it. Programs with many
    /// connections log in over and over.
    known: HashMap<String, [u8; 32]>,
    salt: [u8; 32],
}

impl Checker {
    fn run(mut self, checks: &Receiver<Check>, tell: impl Fn(usize, Verdict)) {
        self.salt = rand::random();
        loop {
            let next = match self.next_due(Instant::now()) {
                Some(due) => checks.recv_deadline(due),
                None => checks.recv().map_err(|_| RecvTimeoutError::Disconnected),
            };
            let now = Instant::now();
            self.failures.forget_old(now);
            match next {
                // All that have arrived, so that those without a place do not wait for a hash.
                Ok(first) => {
                    for check in std::iter::once(first).chain(checks.try_iter()) {
                        if self.is_repeated(&check) {
                            tell(check.number, Verdict::Wrong);
                        } else if let Err(check) = self.enqueue(check, now) {
                            refuse(check, &tell);
                        }
                    }
                }
                Err(RecvTimeoutError::Timeout) => {}
                Err(RecvTimeoutError::Disconnected) => return,
            }
            // One at a time, because its result decides how long others from its network wait.
            if let Some(check) = self.take_next(now) {
                let fits = self.fits(&check);
                let now = Instant::now();
                self.failures.note(&check, (!fits).then(|| self.digest(&check)), now);
                tell(check.number, if fits { Verdict::Right } else { Verdict::Wrong });
                if !fits {
                    LOGINS.log(format_args!("a wrong password for {:?} from {}", check.user, check.remote));
                    for check in self.take_excess(check.remote, now) {
                        refuse(check, &tell);
                    }
                }
            }
        }
    }

    /// When the next check may take place, `None` if none waits.
    fn next_due(&self, now: Instant) -> Option<Instant> {
        let mut earliest: Option<Instant> = None;
        for check in self.waiting.iter().flat_map(|(_, queue)| queue) {
            let Some(due) = self.failures.pause(check, now) else { return Some(now) };
            earliest = Some(earliest.map_or(due, |other| other.min(due)));
        }
        earliest
    }

    /// Takes the next check that may take place now. Its site goes behind all others, so that the
    /// sites take turns.
    fn take_next(&mut self, now: Instant) -> Option<Check> {
        let is_due = |check: &Check| self.failures.pause(check, now).is_none();
        let mut queues = self.waiting.iter().enumerate();
        let (turn, place) =
            queues.find_map(|(turn, (_, queue))| Some((turn, queue.iter().position(is_due)?)))?;
        let (site, mut queue) = self.waiting.remove(turn);
        let next = queue.remove(place);
        self.waiting.extend((!queue.is_empty()).then_some((site, queue)));
        next
    }

    /// Lets a check wait, or returns it if there is no room. Of those that have a pause, only one
    /// from each network may wait. Room does not depend on the password, because a refusal would
    /// otherwise tell a guesser something without a pause.
    fn enqueue(&mut self, check: Check, now: Instant) -> Result<(), Check> {
        if self.waiting.iter().map(|(_, queue)| queue.len()).sum::<usize>() >= MAX_QUEUED_CHECKS {
            return Err(check);
        }
        let own = site(check.remote);
        let Some((_, queue)) = self.waiting.iter_mut().find(|(site, _)| *site == own) else {
            self.waiting.push((own, [check].into()));
            return Ok(());
        };
        let has_pause =
            |other: &Check| other.remote == check.remote && self.failures.pause(other, now).is_some();
        if queue.len() >= MAX_QUEUED_PER_SITE || has_pause(&check) && queue.iter().any(has_pause) {
            return Err(check);
        }
        queue.push_back(check);
        Ok(())
    }

    /// Removes the checks that no longer may wait.
    fn take_excess(&mut self, remote: IpAddr, now: Instant) -> VecDeque<Check> {
        let Some((_, queue)) = self.waiting.iter_mut().find(|(own, _)| *own == site(remote)) else {
            return VecDeque::new();
        };
        let mut paused = 0;
        let (excess, kept) = std::mem::take(queue).into_iter().partition(|check| {
            let has_pause = check.remote == remote && self.failures.pause(check, now).is_some();
            paused += usize::from(has_pause);
            has_pause && paused > 1
        });
        *queue = kept;
        excess
    }

    /// A quick digest of a password and of what it should fit.
    fn digest(&self, Check { password, hash, .. }: &Check) -> [u8; 32] {
        let hash = hash.as_deref().unwrap_or_default();
        let parts = [&self.salt[..], hash.as_bytes(), &[0], password];
        parts.iter().fold(Sha256::new(), |all, part| all.chain_update(part)).finalize().into()
    }

    /// Whether this password was the last wrong one for its user.
    fn is_repeated(&self, check: &Check) -> bool {
        let failed = self.failures.0.get(&check.remote).and_then(|all| all.get(&check.user));
        failed.is_some_and(|failed| failed.digest == self.digest(check))
    }

    fn fits(&mut self, check: &Check) -> bool {
        let Some(hash) = &check.hash else { return verify_password(&check.password, NOBODY) };
        let digest = self.digest(check);
        if self.known.get(hash) == Some(&digest) {
            return true;
        }
        let fits = verify_password(&check.password, hash);
        if fits {
            self.known.insert(hash.clone(), digest);
        }
        fits
    }
}

#[cfg(test)]
mod tests {
    use crossbeam::channel::unbounded;

    use super::*;
    use crate::net::security::users::hash_password;

    /// The digest of some wrong password.
    const WRONG: [u8; 32] = [7; 32];

    fn from(remote: [u8; 4], user: &str, password: &str, hash: Option<&String>) -> Check {
        let remote = remote.into();
        let user = user.into();
        let password = password.into();
        Check { number: 0, remote, user, password, hash: hash.cloned() }
    }

    fn check(checker: &mut Checker, password: &str, hash: Option<&String>, remote: [u8; 4]) -> bool {
        let check = from(remote, "alice", password, hash);
        let fits = checker.fits(&check);
        checker.failures.note(&check, (!fits).then_some(WRONG), Instant::now());
        fits
    }

    /// The thread must not wait for anything else.
    #[test]
    fn a_first_password_is_checked_at_once() {
        let (checks, waiting) = unbounded();
        let (done, results) = unbounded();
        let hash = Some(hash_password("right"));
        for (number, password) in ["right", "wrong", "right"].into_iter().enumerate() {
            let check = Check { number, ..from([10, 0, 0, 1], "alice", password, hash.as_ref()) };
            checks.send(check).expect("the other end");
        }
        std::thread::spawn(move || {
            Checker::default().run(&waiting, |number, verdict| _ = done.send((number, verdict)))
        });
        let answer = || results.recv_timeout(Duration::from_secs(60)).expect("an answer");
        let expected = [(0, Verdict::Right), (1, Verdict::Wrong), (2, Verdict::Right)];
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
        for number in 0..count {
            let check = Check { number, ..from([10, 0, 0, 1], "till", "right", Some(&hash)) };
            checks.send(check).expect("the other end");
        }
        std::thread::spawn(move || {
            Checker::default().run(&waiting, |number, verdict| _ = done.send((number, verdict)))
        });
        for number in 0..count {
            assert_eq!(results.recv_timeout(Duration::from_secs(60)), Ok((number, Verdict::Right)));
        }
    }

    /// A program goes on with the password from before a change.
    #[test]
    fn an_outdated_password_keeps_no_right_one_out() {
        let (checks, waiting) = unbounded();
        let (done, results) = unbounded();
        let hash = hash_password("new");
        std::thread::spawn(move || {
            Checker::default().run(&waiting, |number, verdict| _ = done.send((number, verdict)))
        });
        for number in 0..100 {
            let password = if number == 99 { "new" } else { "old" };
            let check = Check { number, ..from([10, 0, 0, 1], "till", password, Some(&hash)) };
            checks.send(check).expect("the other end");
            let expected = if number == 99 { Verdict::Right } else { Verdict::Wrong };
            assert_eq!(results.recv_timeout(Duration::from_secs(60)), Ok((number, expected)));
        }
    }

    #[test]
    fn wrong_passwords_slow_down_their_network_and_user_only() {
        let hash = hash_password("right");
        let mut checker = Checker::default();
        let guesser = [10, 0, 0, 1];
        let other = [10, 0, 0, 2];
        let pause = |checker: &Checker, remote, user| {
            let check = from(remote, user, "", None);
            let last = checker.failures.0.get(&check.remote)?.values().map(|failed| failed.last).max()?;
            Some(checker.failures.admit(&check)? - last)
        };
        for _ in 0..2 {
            assert!(!check(&mut checker, "wrong", Some(&hash), guesser));
        }
        assert!(!check(&mut checker, "right", None, guesser), "nobody has this name");
        assert_eq!(pause(&checker, guesser, "alice"), Some(PAUSE));
        assert!(!check(&mut checker, "wrong", Some(&hash), guesser));
        assert_eq!(pause(&checker, guesser, "alice"), Some(2 * PAUSE));
        assert_eq!([pause(&checker, other, "alice"), pause(&checker, guesser, "bob")], [None, None]);
        // The second time, the password is known, and a wrong one is still wrong.
        for _ in 0..2 {
            assert!(check(&mut checker, "right", Some(&hash), guesser));
            assert!(!check(&mut checker, "Right", Some(&hash), other));
        }
        assert_eq!(pause(&checker, guesser, "alice"), None);
        // A program repeats an outdated password, and others of its machine go on.
        for _ in 0..100 {
            checker.failures.note(&from(guesser, "cron", "old", None), Some(WRONG), Instant::now());
        }
        assert_eq!(
            [pause(&checker, guesser, "cron"), pause(&checker, guesser, "bob")],
            [Some(LONGEST_PAUSE), None]
        );
        checker.failures.0.clear();
        // One password for many names.
        for name in 0..FREE_FAILURES_OF_ALL {
            let check = from(guesser, &name.to_string(), "123456", None);
            checker.failures.note(&check, Some(WRONG), Instant::now());
        }
        assert_eq!(pause(&checker, guesser, "carol"), Some(PAUSE));
        checker.failures.forget_old(Instant::now() + FORGOTTEN);
        assert!(checker.failures.0.is_empty());
    }

    /// Somebody with a password of its own guesses that of another user, and logs in now and then.
    #[test]
    fn a_right_password_makes_up_for_no_guesses_about_others() {
        let mut failures = Failures::default();
        let now = Instant::now();
        let remote = [10, 0, 0, 1];
        for _ in 0..FREE_FAILURES {
            failures.note(&from(remote, "operator", "guess", None), Some(WRONG), now);
            failures.note(&from(remote, "eve", "right", None), None, now);
        }
        assert!(failures.admit(&from(remote, "operator", "", None)).is_some());
        assert_eq!(failures.admit(&from(remote, "eve", "", None)), None);
    }

    /// An application opens many connections on a machine where somebody has mistyped a password.
    /// From another network comes one wrong password after the other.
    #[test]
    fn honest_logins_find_a_place_and_take_turns_with_others() {
        let mut checker = Checker::default();
        let now = Instant::now();
        let shop = [10, 0, 0, 1];
        let flood = [10, 0, 0, 2];
        for _ in 0..FREE_FAILURES {
            checker.failures.note(&from(shop, "default", "typo", None), Some(WRONG), now);
        }
        let mut wait = |number, remote, user| {
            let check = Check { number, ..from(remote, user, "", None) };
            checker.enqueue(check, now).is_ok()
        };
        assert_eq!((0..5000).filter(|n| wait(1000 + n, flood, "eve")).count(), MAX_QUEUED_PER_SITE);
        assert!((0..10).all(|number| wait(number, shop, "till")));
        assert!(wait(10, shop, "default") && !wait(11, shop, "default"), "one that has a pause");
        let order: Vec<usize> = std::iter::from_fn(|| checker.take_next(now)).map(|c| c.number).collect();
        assert_eq!(order[..6], [1000, 0, 1001, 1, 1002, 2]);
        assert_eq!((order.len(), checker.waiting.len()), (MAX_QUEUED_PER_SITE + 10, 1));
        for _ in 0..FREE_FAILURES {
            checker.failures.note(&from(flood, "eve", "", None), Some(WRONG), now);
        }
        let queue = (0..3).map(|number| Check { number, ..from(flood, "eve", "", None) }).collect();
        checker.waiting = vec![(flood.into(), queue)];
        assert_eq!(checker.take_excess(flood.into(), now + PAUSE).len(), 0, "the pause is over");
        let excess = checker.take_excess(flood.into(), now);
        assert_eq!(excess.iter().map(|check| check.number).collect::<Vec<_>>(), [1, 2]);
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
