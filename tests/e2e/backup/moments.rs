//! A followed bank under random work and failures, restored to many stamps (J13, J14).

use std::collections::BTreeSet;
use std::fs::{self, File};
use std::io::Write;
use std::os::unix::fs::MetadataExt;
use std::os::unix::process::CommandExt;
use std::path::PathBuf;
use std::sync::atomic::AtomicUsize;
use std::time::Duration;

use parking_lot::Mutex;
use shardpaxosbank::internal::sim::workload::SplitMix64;
use shardpaxosbank::ledger::{
    Amount, Direction, Entry, EntryKind, HoldCursor, Limit, ListedAccount, Request, Selection,
};

use super::*;
use crate::slow_disk::with_syncs_of;
use crate::support::local::Stops;
use crate::support::ports::base_port;
use crate::support::signal;

const WORKERS: u64 = 4;

fn connect(place: &str) -> Bank {
    Bank::connect(format!("{place}/cluster.toml")).expect("a bank").with_timeout(LIMIT)
}

/// Clients that send requests of every kind, and remember those that have taken effect.
#[derive(Default)]
struct Work {
    done: Mutex<Vec<(Stamp, Request)>>,
    sent: AtomicUsize,
    is_over: AtomicBool,
}

impl Work {
    fn run(&self, place: &str, seed: u64) {
        let mut rng = SplitMix64::new(seed);
        let mut bank = connect(place);
        let mut holds = Vec::new();

        while !self.is_over.load(Ordering::Relaxed) {
            let number = self.sent.fetch_add(1, Ordering::Relaxed);
            let key = format!("{seed}-{number}");
            let name = |n: u64| format!("user{n}/EUR").parse::<Account>().expect("a name");
            let first = rng.below(12);
            let [from, to, third] =
                [0, 1 + rng.below(5), 6 + rng.below(5)].map(|more| name((first + more) % 12));
            let amount = Amount(1 + rng.below(20));
            let rare = name(12 + rng.below(30));

            let request = match rng.below(20) {
                0 => Request::open(&rare, Limit::ZERO).metadata("opened", "yes"),
                1 | 2 => Request::open(&from, Limit::NONE),
                3 => Request::deposit(&key, &from, amount).reference("salary"),
                4 => Request::withdraw(&key, &from, amount),
                5 | 6 => {
                    holds.push((key.clone(), from.clone(), to.clone()));
                    let seconds = if rng.one_in(3) { 1 } else { 600 };
                    Request::hold(&key, &from, &to, Amount(20), Duration::from_secs(seconds))
                        .metadata("card", &key)
                }
                7 if let Some((key, from, to)) = holds.pop() => Request::post(&key, &from, &to, amount),
                8 if rng.one_in(2)
                    && let Some((key, from, _)) = holds.pop() =>
                {
                    Request::void(&key, &from)
                }
                9 => Request::edit_metadata(&from).metadata("last", &key).key(&key),
                10 => match rng.below(5) {
                    0 => Request::freeze(&rare, Direction::Out).key(&key),
                    1 => Request::unfreeze(&rare).key(&key),
                    2 => Request::close(&rare).key(&key),
                    3 => Request::cancel(&key, &from),
                    _ => Request::limit(&rare, Limit::NONE).key(&key),
                },
                11 if let Some(reversal) = self.last_stamp().and_then(|stamp| bank.reversal(stamp).ok()) => {
                    reversal
                }
                12 | 13 => Request::transfer(&key, &from, &to, amount).and_transfer(&to, &third, Amount(1)),
                _ => Request::transfer(&key, &from, &to, amount).memo("rent").metadata("order", &key),
            };

            match bank.execute(request.clone()) {
                Ok(stamp) => self.done.lock().push((stamp, request)),
                Err(Error::Declined { .. }) => {}
                // The configuration may list another cluster by now.
                Err(_) => bank = connect(place),
            }
        }
    }

    fn last_stamp(&self) -> Option<Stamp> {
        self.done.lock().last().map(|(stamp, _)| *stamp)
    }

    /// Waits for some more requests to take effect, and returns the stamp of the last.
    fn advance(&self) -> Stamp {
        let goal = self.done.lock().len() + 150;
        eventually("more work", || self.done.lock().get(goal).map(|(stamp, _)| *stamp))
    }

    /// Lets the clients work while `story` runs.
    fn during<T>(&self, place: &str, seed: u64, story: impl FnOnce() -> T) -> T {
        self.is_over.store(false, Ordering::Relaxed);
        thread::scope(|scope| {
            for worker in 0..WORKERS {
                scope.spawn(move || self.run(place, seed + worker));
            }
            let result = std::panic::catch_unwind(std::panic::AssertUnwindSafe(story));
            self.is_over.store(true, Ordering::Relaxed);
            result.unwrap_or_else(|panic| std::panic::resume_unwind(panic))
        })
    }
}

/// `bank backup --follow` on a machine whose power and disk space can fail.
struct Follower {
    place: String,
    copy: PathBuf,
    syncs: PathBuf,
    running: Running,
}

impl Follower {
    fn start(place: &str, copy: &Path, flags: &[&str]) -> Follower {
        let syncs = copy.with_extension("syncs");
        let mut command = with_syncs_of(0, follow_command(place, copy, flags));
        command.env("SYNC_LOG", &syncs);
        Follower { place: place.into(), copy: copy.into(), syncs, running: following(command) }
    }

    /// Kills the command, replaces the events that it has not synced with noise, and starts it
    /// again.
    fn cut_power(&mut self, flags: &[&str]) {
        self.running.kill();
        let log = fs::read_to_string(&self.syncs).expect("a log");
        let journals = fs::read_dir(self.copy.join("followed")).expect("a directory").flatten();
        for entry in journals.filter_map(|journal| fs::read_dir(journal.path()).ok()).flatten().flatten() {
            let inode = format!("{} ", entry.metadata().expect("a file").ino());
            let synced = log.lines().rev().find_map(|line| line.strip_prefix(&inode)?.parse().ok());
            let mut file = File::options().append(true).open(entry.path()).expect("a file");
            let length = file.metadata().expect("a file").len().min(synced.unwrap_or(0));
            file.set_len(length).and_then(|()| file.write_all(&[0x55; 100])).expect("space");
        }

        verify(&self.copy).with_code(0);
        *self = Follower::start(&self.place, &self.copy, flags);
    }

    /// Lets no file grow beyond `bytes`.
    fn limit_files(&self, bytes: u64) {
        let limit = libc::rlimit { rlim_cur: bytes, rlim_max: libc::RLIM_INFINITY };
        // SAFETY: the limit is valid, and the old one is not requested.
        let result = unsafe {
            libc::prlimit(self.running.id() as i32, libc::RLIMIT_FSIZE, &limit, std::ptr::null_mut())
        };
        assert_eq!(result, 0);
    }
}

/// What a bank has said about its past.
struct Past {
    stream: Vec<Entry>,
    statements: BTreeMap<Account, Vec<Entry>>,
    accounts: BTreeMap<Stamp, Vec<ListedAccount>>,
}

fn accounts_at(bank: &Bank, at: Option<Stamp>) -> Vec<ListedAccount> {
    let mut accounts: Vec<_> = bank.named_accounts(at).collect::<Result<_, _>>().expect("accounts");
    accounts.sort_by(|one, other| one.account.cmp(&other.account));
    accounts
}

impl Past {
    /// Reads the history, and the accounts at the `chosen` stamps and at some that follow a
    /// transfer.
    fn of(place: &str, chosen: &[Stamp], rng: &mut SplitMix64) -> Past {
        let bank = connect(place);
        let last = *chosen.iter().max().expect("a stamp");
        let stream = bank.journal(Selection::ALL.to(last)).expect("the stream");

        let transfers = Vec::from_iter(stream.iter().filter(|entry| entry.kind == EntryKind::Transfer));
        let random = (0..4).map(|_| transfers[rng.below(transfers.len() as u64) as usize].stamp);
        let accounts: BTreeMap<_, _> =
            chosen.iter().copied().chain(random).map(|at| (at, accounts_at(&bank, Some(at)))).collect();

        let statement =
            |account: &Account| bank.statement(account, Selection::ALL.to(last)).expect("a statement");
        let statements = accounts[&last]
            .iter()
            .map(|listed| (listed.account.clone(), statement(&listed.account)))
            .collect();
        Past { stream, statements, accounts }
    }

    /// Restores `copy` to each stamp, and compares the new bank with the old one.
    fn compare_restores(&self, copy: &Path, done: &[(Stamp, Request)]) {
        for (&until, accounts) in &self.accounts {
            let dir = temp();
            let place = text(&dir.path().join("bank"));
            let _stops = Stops(place.clone());
            run(&["restore", &text(copy), "--to", &place, "--servers", "1", "--until", &until.to_string()])
                .with_code(0);
            run(&["up", &place]).with_code(0);
            let bank = connect(&place);

            // An `OPEN` has no key, so its retry may meet an account that has changed since.
            let retried = done
                .iter()
                .rev()
                .filter(|(stamp, request)| *stamp <= until && request.kind().name() != "open");
            let (stamps, requests): (Vec<_>, Vec<_>) =
                retried.take(300).map(|(stamp, request)| (Ok(*stamp), request.clone())).unzip();
            assert_eq!(bank.execute_all(requests), stamps, "L5: the retries up to {until}");

            let before = |entries: &[Entry]| {
                Vec::from_iter(entries.iter().filter(|entry| entry.stamp <= until).cloned())
            };
            let mut stream = bank.journal(Selection::ALL).expect("the stream");
            let restore = stream.pop().expect("an entry");
            let unchanged = restore.backup.expect("the entry of the restore");
            let is_lost = |entry: &Entry| entry.stamp > until && entry.stamp <= unchanged;
            assert!(!self.stream.iter().any(is_lost), "J5: {restore:?} after {until}");
            assert!(stream == before(&self.stream), "J14: the stream up to {until}");
            assert_eq!(&accounts_at(&bank, None), accounts, "J14: the accounts at {until}");
            for ListedAccount { account, .. } in accounts {
                let statement = bank.statement(account, Selection::ALL).expect("a statement");
                assert!(statement == before(&self.statements[account]), "J14: {account} up to {until}");
            }

            let mut open = BTreeSet::new();
            for entry in &stream {
                match entry.kind {
                    EntryKind::Hold => _ = open.insert(&entry.key),
                    EntryKind::Post | EntryKind::Void | EntryKind::Expire => _ = open.remove(&entry.key),
                    _ => {}
                }
            }
            let (holds, _) = bank.list_holds(&HoldCursor::default(), 1000).expect("the reservations");
            assert_eq!(BTreeSet::from_iter(holds.iter().map(|hold| &hold.key)), open, "J14: at {until}");
            run(&["audit", &place]).with_code(0);
        }
    }
}

fn kill(place: &str, server: u64) {
    let pid = fs::read_to_string(format!("{place}/S{server}.pid")).expect("a process id");
    let pid = pid.trim().parse().expect("a number");
    signal(pid, libc::SIGKILL);
    eventually("the end of a server", || crate::support::has_ended(pid).then_some(()));
}

#[cfg_attr(feature = "full", test)]
fn a_followed_bank_comes_back_as_it_was_at_any_stamp() {
    let mut rng = SplitMix64::new(rand::random());
    let local = Processes::builder().clusters(3).servers(3).init();
    let old = &local.place;
    let copy = local.dir.path().join("copy");
    // The ports after those of the first nine servers may belong to another test.
    run(&["add", old, "C4", "--base-port", &base_port(3).to_string()]).with_code(0);
    run(&["up", old]).with_code(0);

    let work = Work::default();
    let mut chosen = Vec::new();
    let mut follower = work.during(old, 0, || {
        chosen.push(work.advance());
        let mut follower = Follower::start(old, &copy, &["--renew-after", "1s"]);
        for first in [1, 4, 7] {
            kill(old, first + rng.below(3));
            await_stamp(&copy, work.advance());
            follower.cut_power(if first == 7 { &[] } else { &["--renew-after", "1s"] });
            run(&["up", old]).with_code(0);
        }

        chosen.push(work.advance());
        run(&["split", old, "C1", "C4", "--yes"]).with_code(0);
        chosen.push(await_stamp(&copy, work.advance()));

        // A full disk would stop the log of syncs too, so this command has none.
        follower.running.kill();
        let mut command = follow_command(old, &copy, &[]);
        // SAFETY: `signal` may be called between `fork` and `exec`.
        unsafe { command.pre_exec(ignore_size_signal) };
        follower.running = following(command);
        follower.limit_files(1000);
        follower.running.complains_of("cannot be written");
        verify(&copy).with_code(0);
        follower.limit_files(libc::RLIM_INFINITY);
        follower.running.complains_of("follows the bank again");
        chosen.push(work.advance());
        follower
    });

    await_stamp(&copy, chosen[3]);
    let past = Past::of(old, &chosen, &mut rng);
    // The disaster strikes under load, so the shards end at different times.
    work.during(old, 10, || {
        work.advance();
        follower.running.kill();
    });
    run(&["down", old]).with_code(0);
    let mut done = std::mem::take(&mut *work.done.lock());
    past.compare_restores(&copy, &done);

    // The second bank continues the first, and its backup reaches back before its restore.
    let [new, second_copy] = ["new", "second"].map(|name| local.dir.path().join(name));
    let new = text(&new);
    let stops = Stops(new.clone());
    let complete = up_to(&verify(&copy).with_code(0).out);
    done.retain(|(stamp, _)| *stamp <= complete);
    run(&["restore", &text(&copy), "--to", &new, "--servers", "1"]).with_code(0);
    run(&["up", &new]).with_code(0);
    run(&["audit", &new]).with_code(0);

    let mut follower = following(follow_command(&new, &second_copy, &[]));
    let last = work.during(&new, 20, || work.advance());
    await_stamp(&second_copy, last);
    let past = Past::of(&new, &[chosen[1], complete, last], &mut rng);
    follower.kill();
    drop(stops);

    done.append(&mut work.done.lock());
    past.compare_restores(&second_copy, &done);
}

/// Makes a write beyond the limit of a file's size fail, instead of killing the process.
fn ignore_size_signal() -> std::io::Result<()> {
    // SAFETY: no handler is installed.
    unsafe { libc::signal(libc::SIGXFSZ, libc::SIG_IGN) };
    Ok(())
}
