//! Files that move to a cold directory, and the failures of that directory (J9).

use std::assert_matches;
use std::io;
use std::time::Duration;

use parking_lot::Mutex;

use super::files::{pieces, reopened, written};
use super::*;
use crate::bank::KeyAnswer;
use crate::journal::cold::mover::MAX_FETCHED_FILES;
use crate::journal::cold::{self, ColdOptions, ColdWorkers, Volume, VolumeProblem};
use crate::journal::files::{FileSpan, HEADER_BYTES, file_name};
use crate::journal::{Extent, Files, Inventory, JournalCopy, MAX_QUEUED_EXCERPTS, MAX_QUEUED_TASKS};
use crate::ledger::Selection;
use crate::wal::Kept;

const REPEATED: TxnStatus = TxnStatus::Keyed(KeyAnswer::Done);
const PENDING: TxnStatus = TxnStatus::Keyed(KeyAnswer::Pending);
const HOUR: u64 = 3_600_000_000_000;

/// The mount point of a cold directory.
struct Mount {
    disk: Option<MemDisk>,
    /// Whether a worker is running. Nothing else may touch the cold directory.
    is_workers_turn: bool,
}

/// A server whose files of [`TODAY`] are old. Its workers run only when a test lets them.
struct Tiered {
    server: Server,
    workers: ColdWorkers<MemDisk>,
    volume: Arc<Volume>,
    mount: Arc<Mutex<Mount>>,
}

fn old_payment() -> ledger::Request {
    pay("old", &own(0), &own(1))
}

fn server_with(first: &ledger::Request, transfers: u64) -> Server {
    let mut server = Server::new(2, limits());
    server.done(first);
    server.fill(transfers);
    server
}

impl Tiered {
    /// Starts a server from a copy of another one's data directory.
    fn start(from: &Server, cold: Option<&MemDisk>) -> Tiered {
        let mut server = Server::open(ME, from.disk.copy(), limits(), from.range, from.wall);
        let mount = Arc::new(Mutex::new(Mount { disk: cold.cloned(), is_workers_turn: false }));
        let shared = mount.clone();
        let open = move |_| {
            let mount = shared.lock();
            assert!(mount.is_workers_turn, "J9: only workers wait for the cold directory");
            mount.disk.clone().ok_or(io::Error::from(io::ErrorKind::NotFound))
        };
        let options = ColdOptions { dir: "cold".into(), after: Duration::from_nanos(HOUR) };
        let volume = Arc::new(Volume::new(options, server.wal.identity(), || TODAY + 2 * HOUR, open));
        let workers =
            cold::attach(Some(&volume), &mut server.journal, &mut server.keeper, &mut server.readers);
        server.turn(Input::WallTime(server.wall));
        Tiered { server, workers: workers.expect("a volume").expect("workers"), volume, mount }
    }

    /// A server whose files have moved, and its cold directory.
    fn moved(first: &ledger::Request, transfers: u64) -> (Tiered, MemDisk) {
        let cold = MemDisk::new();
        let mut tiered = Tiered::start(&server_with(first, transfers), Some(&cold));
        tiered.run(2);
        assert!(tiered.stubs() > 2 && tiered.hot_files() == 0);
        (tiered, cold)
    }

    /// Lets each worker execute one job. Returns whether there was any.
    fn step(&mut self) -> bool {
        self.mount.lock().is_workers_turn = true;
        let ColdWorkers { files, reads, readers } = &mut self.workers;
        let worked = [
            !files.jobs.is_empty() && files.work(),
            !reads.jobs.is_empty() && reads.work(),
            readers.iter_mut().any(|reader| reader.has_work() && reader.work()),
        ];
        self.mount.lock().is_workers_turn = false;
        worked.contains(&true)
    }

    fn run(&mut self, seconds: u32) {
        for _ in 0..seconds {
            self.server.now = self.server.now + Duration::from_secs(1);
            self.server.turn(Input::Timer { random: 1 });
            while self.step() {
                self.server.turn(Input::WallTime(self.server.wall));
            }
        }
    }

    fn stubs(&self) -> usize {
        let is_stub = |name: &&String| {
            self.server.disk.contents(name).is_some_and(|bytes| bytes.starts_with(b"SPBcold"))
        };
        self.server.files("journal-").iter().filter(is_stub).count()
    }

    /// The number of sealed files in the data directory.
    fn hot_files(&self) -> usize {
        let files = Inventory::of(&self.server.disk).expect("a directory").files;
        files.iter().filter(|file| file.end.is_some()).count() - self.stubs()
    }

    /// The answer to the old payment when the coordinator retries it.
    fn retry(&mut self) -> TxnStatus {
        let first = self.server.execute(&old_payment()).0;
        assert!([PENDING, REPEATED].contains(&first), "{first:?}");
        self.run(1);
        self.server.execute(&old_payment()).0
    }

    /// The number of lines in the payer's statement.
    fn lines(&mut self) -> Result<usize, Unread> {
        let read = self
            .server
            .read(Query::Statement { account: own(0), selection: Selection::ALL.count(1000) }, None);
        self.run(1);
        match read.or_else(|| self.server.outbox.responses.pop().map(reading_in)).expect("an answer")? {
            Reading::Page(page) => Ok(page.entries.len()),
            other => panic!("{other:?}"),
        }
    }
}

#[test]
fn old_files_move_and_are_found_there() {
    let (mut tiered, cold) = Tiered::moved(&old_payment(), 20);
    let stubs = tiered.stubs();
    tiered.server.wall += 2 * HOUR;
    tiered.server.fill(20);
    tiered.run(3);
    assert!(tiered.stubs() <= stubs + 1 && tiered.hot_files() > 2, "young files stay");
    for mut tiered in [Tiered::start(&tiered.server, Some(&cold)), tiered] {
        assert_eq!((tiered.retry(), tiered.lines()), (REPEATED, Ok(42)));
        assert_eq!((tiered.volume.problem(), &tiered.server.outbox.notices), (None, &Vec::new()));
    }
}

#[cfg_attr(feature = "full", test)]
fn no_crash_during_a_move_loses_a_file() {
    let server = server_with(&old_payment(), 12);
    let kept = |all| if all { Kept::Whole } else { Kept::Lost };
    for (step, case) in (1..=6).chain([99]).flat_map(|step| (0..16).map(move |case| (step, case))) {
        let [fails_cold, fails_sync, hot_keeps, cold_keeps] = [1, 2, 4, 8].map(|bit| case & bit != 0);
        let cold = MemDisk::new();
        let mut tiered = Tiered::start(&server, Some(&cold));
        let failing = if fails_cold { &cold } else { &tiered.server.disk };
        if fails_sync {
            failing.fail_sync(step)
        } else {
            failing.fail_write(step)
        }
        while tiered.step() {
            tiered.server.keeper.work(tiered.server.now);
        }
        tiered.server.disk.crash(|_| kept(hot_keeps));
        cold.crash(|_| kept(cold_keeps));
        for disk in [&tiered.server.disk, &cold] {
            disk.fail_sync(1 << 40);
            disk.fail_write(1 << 40);
        }
        let mut again = Tiered::start(&tiered.server, Some(&cold));
        again.run(2);
        assert_eq!(
            (again.retry(), again.lines(), again.hot_files()),
            (REPEATED, Ok(14), 0),
            "{step}, {case}"
        );
    }
}

#[test]
fn a_volume_that_hangs_delays_neither_new_keys_nor_recent_history() {
    let (tiered, cold) = Tiered::moved(&old_payment(), 20);
    let Tiered { server, .. } = &mut Tiered::start(&tiered.server, Some(&cold));
    let statement = |selection| Query::Statement { account: own(0), selection };
    assert_eq!(server.execute(&old_payment()).0, PENDING);
    assert_eq!(server.read(statement(Selection::ALL.count(5)), None), None);
    let head = server.shard.bank().ledger().head().position;
    for _ in 0..20 {
        server.wall += HOUR;
        server.fill(10);
    }
    assert!(server.shard.bank().ledger().forgotten() > head && server.shard.has_complete_journal());
    assert_matches!(server.read(statement(Selection::ALL.reversed().count(1)), None), Some(Ok(_)));
}

#[test]
fn a_missing_empty_or_foreign_volume_is_no_gap_and_gets_no_file() {
    let (moved, cold) = Tiered::moved(&old_payment(), 20);
    // It has an intact event with another key at the position of the old payment.
    let (_, foreign) = Tiered::moved(&pay("odd", &own(0), &own(1)), 20);
    foreign.rename(&format!("owner-S1-{:032x}", 1), "owner-S4-1").expect("its marker");
    for (wrong, cause) in
        [(None, "not found"), (Some(MemDisk::new()), "is empty"), (Some(foreign), "belongs to S4")]
    {
        let names = || wrong.as_ref().map(|disk| disk.list().expect("a directory"));
        let before = names();
        let mut tiered = Tiered::start(&moved.server, Some(&cold));
        // The volume disappears between a probe and the check of a file.
        tiered.step();
        tiered.mount.lock().disk = wrong.clone();
        tiered.server.turn(Input::WallTime(TODAY));
        tiered.run(1);
        tiered.server.fill(20);
        tiered.run(20);
        assert_eq!((tiered.retry(), tiered.lines()), (PENDING, Err(Unread::Incomplete(BOTH[0]))));
        assert_matches!(tiered.volume.problem(), Some(VolumeProblem::Unreadable(why)) if why.contains(cause));
        assert!(tiered.server.shard.has_complete_journal() && names() == before);
        assert!(tiered.server.shard.journal_progress().lacks_cold_files);
        tiered.mount.lock().disk = Some(cold.copy());
        tiered.run(2);
        assert_eq!((tiered.retry(), tiered.lines(), tiered.hot_files()), (REPEATED, Ok(42), 0));
        assert_eq!((tiered.volume.problem(), tiered.server.outbox.notices), (None, Vec::new()));
    }
}

fn remove(disk: &MemDisk, name: &str) {
    disk.take_away(name);
}

fn shorten(disk: &MemDisk, name: &str) {
    let mut bytes = disk.contents(name).expect("the file exists");
    bytes.pop();
    disk.overwrite(name, bytes);
}

#[test]
fn a_volume_without_the_oldest_file_never_passes_for_whole() {
    let (moved, cold) = Tiered::moved(&old_payment(), 100);
    for harm in [remove, shorten] {
        let cold = cold.copy();
        harm(&cold, &file_name(0));
        let mut tiered = Tiered::start(&moved.server, Some(&cold));
        while tiered.server.shard.journal_progress().is_uncompared {
            assert!(tiered.step(), "the comparison needs no time to pass");
            tiered.server.turn(Input::WallTime(tiered.server.wall));
        }
        assert!(!tiered.server.shard.has_complete_journal(), "J10");
    }
}

#[test]
fn a_file_that_goes_under_a_running_server_is_missed_within_seconds() {
    for (has_moved, harm) in [false, true].into_iter().flat_map(|is| [remove, shorten].map(|harm| (is, harm)))
    {
        let cold = MemDisk::new();
        let mut tiered = Tiered::start(&server_with(&old_payment(), 100), has_moved.then_some(&cold));
        tiered.run(2);
        harm(if has_moved { &cold } else { &tiered.server.disk }, &file_name(0));
        tiered.run(3);
        assert!(!tiered.server.shard.has_complete_journal(), "J10: has moved: {has_moved}");
    }
}

#[test]
fn a_file_that_an_audit_names_is_verified_at_once() {
    for has_moved in [false, true] {
        let cold = MemDisk::new();
        let mut tiered = Tiered::start(&server_with(&old_payment(), 100), has_moved.then_some(&cold));
        tiered.run(2);
        flip(if has_moved { &cold } else { &tiered.server.disk }, &file_name(0), HEADER_BYTES as usize + 9);
        tiered.run(3);
        assert!(tiered.server.shard.has_complete_journal(), "its size is right");
        tiered.server.journal.verify(9);
        tiered.run(1);
        assert!(!tiered.server.shard.has_complete_journal(), "has moved: {has_moved}");
    }
}

#[test]
fn files_wait_for_a_full_volume_and_then_leave_a_full_disk() {
    let (mut tiered, cold) = Tiered::moved(&old_payment(), 20);
    cold.set_capacity(Some(cold.used() + 200));
    tiered.server.fill(20);
    tiered.run(2);
    assert!(matches!(tiered.volume.problem(), Some(VolumeProblem::Unwritable(_))) && tiered.hot_files() > 2);
    assert_eq!((tiered.retry(), tiered.lines()), (REPEATED, Ok(42)));
    tiered.server.disk.set_capacity(Some(tiered.server.disk.used()));
    cold.set_capacity(None);
    tiered.run(6);
    assert_eq!((tiered.volume.problem(), tiered.hot_files()), (None, 0));
}

#[test]
fn a_lost_index_is_built_from_the_cold_directory() {
    let (moved, cold) = Tiered::moved(&old_payment(), 40);
    for name in &moved.server.files("index-") {
        moved.server.disk.take_away(name);
    }
    let mut tiered = Tiered::start(&moved.server, Some(&cold));
    assert!(!tiered.server.shard.has_complete_journal());
    tiered.run(1);
    assert_eq!((tiered.retry(), tiered.hot_files()), (REPEATED, 0));
}

/// The server fetches the events from itself, as it would from a peer.
#[test]
fn a_repair_fetches_only_a_few_files_ahead_of_their_moves() {
    let (mut tiered, cold) = Tiered::moved(&old_payment(), 100);
    let intact = cold.contents(&file_name(0));
    let names = cold.list().expect("a directory");
    for name in names.iter().filter(|name| name.starts_with("journal-")) {
        flip(&cold, name, 80);
    }
    cold.set_capacity(Some(cold.used()));
    tiered.run(20);
    assert!(!tiered.server.shard.has_complete_journal());
    assert_eq!(tiered.hot_files(), MAX_FETCHED_FILES);
    cold.set_capacity(None);
    tiered.run(20);
    assert!(tiered.server.shard.has_complete_journal() && cold.contents(&file_name(0)) == intact);
    assert_eq!((tiered.retry(), tiered.hot_files()), (REPEATED, 0));
}

#[test]
fn a_damaged_file_does_not_move() {
    let cold = MemDisk::new();
    let mut tiered = Tiered::start(&server_with(&old_payment(), 40), Some(&cold));
    flip(&tiered.server.disk, &file_name(0), HEADER_BYTES as usize + 9);
    tiered.run(8);
    assert_eq!((cold.contents(&file_name(0)), tiered.hot_files()), (None, 1));
}

#[test]
fn a_state_that_lags_behind_cold_files_keeps_them() {
    let pieces = pieces("a");
    let (disk, mut files) = written(&pieces);
    files.seal().expect("space");
    let spans = files.sealed().clone();
    for span in spans.iter() {
        files.leave_stub(*span).expect("space");
    }
    let is_unchanged = |files: &Files<MemDisk>| *files.sealed() == spans && files.oldest_hot_span().is_none();
    for known in 1..pieces.len() {
        let mut replaying = reopened(&disk.copy(), &pieces[..known]);
        for piece in &pieces[known..] {
            assert_eq!(replaying.gaps(), []);
            replaying.write(piece).expect("space");
        }
        let mut jumping = reopened(&disk.copy(), &pieces[..known]);
        jumping.write(&pieces[known]).expect("space");
        jumping.write(&EventChunk::empty(spans[spans.len() - 1].end)).expect("space");
        assert!(is_unchanged(&replaying) && is_unchanged(&jumping), "J2: from piece {known}");
    }
    assert!(!reopened(&disk, &self::pieces("b")).gaps().is_empty(), "J1: the stubs of another journal");
}

#[test]
fn a_server_with_stubs_needs_to_know_its_cold_directory() {
    let (mut tiered, _) = Tiered::moved(&old_payment(), 20);
    let Server { disk, wal, journal, keeper, readers, .. } = &mut tiered.server;
    assert!(
        Volume::of(disk, "hot".into(), wal.identity(), None)
            .is_some_and(|volume| volume.path() == tiered.volume.path())
    );
    assert!(
        cold::attach(None, journal, keeper, readers).is_err_and(|e| e.to_string().contains("--cold-dir"))
    );
}

fn only_stubs() -> (MemDisk, Files<MemDisk>) {
    let (disk, mut files) = written(&pieces("a"));
    files.seal().expect("space");
    for span in files.sealed().clone().iter() {
        files.leave_stub(*span).expect("space");
    }
    (disk, files)
}

#[test]
fn a_lost_or_damaged_stub_is_reported_and_written_again() {
    let (disk, mut files) = only_stubs();
    let span = files.sealed()[0];
    let stub = disk.contents(&file_name(0));
    for count in 1..=2 {
        if count == 1 {
            disk.take_away(&file_name(0));
        } else {
            flip(&disk, &file_name(0), 80);
        }
        files.check(span).expect("space");
        assert_eq!((&disk.contents(&file_name(0)), files.notices.len()), (&stub, count));
    }
}

#[test]
fn a_file_that_never_opens_lets_the_others_be_checked() {
    let (_, mut files) = only_stubs();
    let good = files.sealed()[0];
    let bad = files.sealed()[1];
    files.prepare_for_index(bad);
    files.record_load_failure(bad.start.position);
    files.check(good).and(files.check(bad)).expect("space");
    assert_eq!([files.next_to_load(), files.next_to_load()], [Some((good, good)), Some((bad, bad))]);
}

#[test]
fn an_audit_does_not_read_the_volume_of_another_server() {
    let (tiered, cold) = Tiered::moved(&old_payment(), 20);
    let dir = tempfile::tempdir().expect("a directory");
    let write = |name: &str, bytes: &[u8]| std::fs::write(dir.path().join(name), bytes).expect("space");
    tiered.server.disk.overwrite("cold-dir", dir.path().display().to_string().into_bytes());
    write(&file_name(0), &cold.contents(&file_name(0)).expect("a file"));
    write("owner-S2-1", &[]);
    let read = || Extent { file: 0, skip: 0, length: 9 }.read(&tiered.server.disk);
    assert!(read().is_err_and(|e| e.to_string().contains("belongs to S2")));
    write(&format!("owner-S1-{:032x}", 1), &[]);
    assert_eq!(read().expect("its own volume").len(), 9);
}

#[test]
fn a_remote_server_remains_a_source_without_one_cold_file() {
    let (disk, mut files) = written(&pieces("a"));
    let moved = files.sealed()[0];
    let hot = files.sealed()[1];
    files.leave_stub(moved).expect("space");
    let inventory = Inventory::of(&disk).expect("a directory");
    let ask = move |extent: Extent| {
        extent.read(&disk).map_err(|e| crate::journal::cold::reported_error(format!("S1: {e}")))
    };
    let mut copy = JournalCopy::new("S1".into(), ask);
    copy.inventory = inventory;
    let events = files.read(hot.start.position, 0, hot.bytes()).expect("a file");
    assert!(copy.stored(&(0..hot.end.position)).ends_with(&events) && copy.failure.is_some());
}

/// The problem that a volume reports while `call` hangs, and after it has ended.
fn problem_with(call: impl FnOnce(&Volume, FileSpan) + Send) -> [Option<VolumeProblem>; 2] {
    let (Tiered { volume, mount, .. }, _) = Tiered::moved(&old_payment(), 20);
    let span = only_stubs().1.sealed()[0];
    let meanwhile = std::thread::scope(|scope| {
        let mut held = mount.lock();
        held.is_workers_turn = true;
        scope.spawn(|| call(&volume, span));
        while !volume.has_calls() {
            std::thread::yield_now();
        }
        volume.age_calls();
        volume.problem()
    });
    [meanwhile, volume.problem()]
}

#[test]
fn a_write_that_hangs_leaves_the_volume_readable() {
    let trouble = problem_with(|volume, span| _ = volume.store(span, &[]));
    assert_matches!(trouble, [Some(VolumeProblem::Unwritable(_)), _]);
}

#[test]
fn a_read_that_ends_late_shows_a_slow_volume() {
    let trouble = problem_with(|volume, span| _ = volume.read(span, 0, 1, cold::ReadCheck::Seal));
    assert_matches!(trouble, [Some(VolumeProblem::Unreadable(_)), Some(VolumeProblem::Slow)]);
}

#[cfg_attr(feature = "full", test)]
fn full_queues_cause_no_checks_of_a_slow_volume() {
    let (mut tiered, _) = Tiered::moved(&old_payment(), 20);
    let mut read = || {
        tiered.server.read(Query::Statement { account: own(0), selection: Selection::ALL.count(1000) }, None)
    };
    let refusal = (0..=MAX_QUEUED_TASKS).find_map(|_| read());
    assert_matches!(refusal, Some(Err(Unread::Busy(_))));
    for _ in 0..=MAX_QUEUED_EXCERPTS {
        assert!(tiered.server.ask(ShardRequest::Journal { request: 0, event: 0, position: 0 }).is_none());
    }
    assert!(tiered.workers.files.jobs.is_empty());
    tiered.run(1);
    let has_events = |response: &ShardResponse| matches!(response, ShardResponse::Journal { bytes, .. } if !bytes.0.is_empty());
    assert!(tiered.server.outbox.responses.iter().any(has_events), "a child copies cold files");
}

#[cfg_attr(linux_calls, test)]
fn a_directory_in_memory_is_claimed_only_beside_its_data_directory() {
    let server = Server::new(2, limits());
    let dir = tempfile::tempdir_in("/dev/shm").expect("a directory in memory");
    for (hot, is_claimed) in [("/", false), ("/dev/shm", true)] {
        let options = Some(ColdOptions { dir: dir.path().into(), after: Duration::ZERO });
        let volume = Volume::of(&server.disk, hot.into(), server.wal.identity(), options);
        assert_eq!(volume.expect("a volume").probe(&server.disk, false), is_claimed);
    }
}
