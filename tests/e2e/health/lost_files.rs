//! Files that are removed, emptied or zeroed under running servers (W5, J10).

use std::fs::{self, File};
use std::os::unix::fs::FileExt;
use std::path::{Path, PathBuf};

use rustix::fs::{CWD, RenameFlags, renameat_with};
use shardpaxosbank::internal::data_files::FileKind;
use shardpaxosbank::internal::wal::{ExpectedIdentity, FileDisk, Overlay, Wal};
use shardpaxosbank::types::{NodeId, Record, Slot, Value};

use super::Watched;
use super::cold::Tiered;
use super::journal::SERVERS;
use crate::support::programs::traced;
use crate::support::{eventually, run};

#[derive(Clone, Copy, PartialEq, Debug)]
pub(super) enum Loss {
    Removed,
    Emptied,
    Zeroed,
}

impl Loss {
    pub(super) const ALL: [Loss; 3] = [Loss::Removed, Loss::Emptied, Loss::Zeroed];

    /// Returns `false` if the server has just removed the file itself.
    pub(super) fn inflict(self, path: &Path) -> bool {
        let done = File::options().write(true).open(path).and_then(|file| match self {
            Loss::Removed => fs::remove_file(path),
            Loss::Emptied => file.set_len(0),
            Loss::Zeroed => file.write_all_at(&vec![0; file.metadata()?.len() as usize], 0),
        });
        done.is_ok()
    }
}

impl Watched {
    fn files(&self, server: usize, kind: FileKind) -> Vec<PathBuf> {
        let paths = fs::read_dir(self.all.place(server)).expect("a directory").flatten();
        let is_of_kind =
            |name: &str| FileKind::of(name).unwrap_or_else(|| panic!("W5: {name} has no kind")) == kind;
        paths.filter(|file| is_of_kind(&file.file_name().to_string_lossy())).map(|file| file.path()).collect()
    }

    fn lose(&self, server: usize, kind: FileKind, loss: Loss) {
        eventually(&format!("a file of the kind {kind}"), || {
            (self.files(server, kind).iter().filter(|path| loss.inflict(path)).count() > 0).then_some(())
        });
    }

    fn identity_of(&self, server: usize) -> ExpectedIdentity {
        ExpectedIdentity { cluster_id: None, topology: self.all.topology(), server: NodeId(server as u16) }
    }

    /// Waits until a start from the directory would find no damage.
    fn could_restart(&self, server: usize) {
        let expected = self.identity_of(server);
        eventually(&format!("W5: S{server} to replace its files"), || {
            self.page(server, "/readyz").filter(|(code, _)| *code == 200)?;
            let disk = Overlay::new(FileDisk::open_read_only(self.all.place(server)));
            Wal::open(disk, expected).ok()?.1.damaged.is_empty().then_some(())
        });
    }

    /// Waits until a file of this kind is there, and has more than zeros if it `has_content`.
    fn has_again(&self, server: usize, kind: FileKind, has_content: bool) {
        let is_back = |path: &PathBuf| {
            fs::read(path).is_ok_and(|bytes| !has_content || bytes.iter().any(|byte| *byte > 0))
        };
        eventually(&format!("W5: {kind} at S{server}"), || {
            self.files(server, kind).into_iter().find(is_back)
        });
    }
}

#[cfg_attr(feature = "full", test)]
fn each_kind_of_file_is_replaced_or_reported() {
    let mut tiered = Tiered::start();
    for kind in FileKind::ALL {
        // A status lists only the first faults since the start.
        if kind == FileKind::Index {
            tiered.restart();
            tiered.paid.bank.is_well();
        }
        let bank = &tiered.paid.bank;
        use FileKind::*;
        let (servers, has_content) = match kind {
            Identity | SyncPoint | SecondCopies | Witness | Snapshot | Segment | ColdPath => {
                (&SERVERS[..], true)
            }
            Lock | HeldLevel | ColdReserve => (&SERVERS[..], false),
            // Memory does not have their content, so it comes from a peer.
            Journal | Index => (&SERVERS[2..], true),
            // No restart needs these. The simulator and unit tests lose unfinished files.
            Unfinished | Rejected | FoundingLevel | LastBackup | FollowedBackup | Receipt | Secured => {
                continue;
            }
        };
        for loss in [Loss::Zeroed, Loss::Emptied, Loss::Removed] {
            for server in servers {
                bank.lose(*server, kind, loss);
            }
            if (kind, loss) == (Index, Loss::Removed) {
                // The server may still be rebuilding its index after the previous loss.
                eventually("J10: a report, or a new index", || {
                    let damage = bank.all.status(3)?.metrics.damage;
                    let is_reported = damage.iter().any(|what| what.contains("builds the index again"));
                    (is_reported || !bank.files(3, Index).is_empty()).then_some(())
                });
                continue;
            }
            for server in servers {
                bank.has_again(*server, kind, has_content);
                bank.could_restart(*server);
            }
        }
    }
    let bank = &tiered.paid.bank;
    let copy = bank.all.dir.path().join("copy").display().to_string();
    bank.is_well();
    run(&["backup", "--config", &bank.all.path, "--to", &copy]).with_code(0);
    tiered.restart();
    tiered.paid.bank.is_well();
    tiered.paid.is_remembered();
    run(&["audit", "--config", &tiered.paid.bank.all.path]).with_code(0);
}

#[test]
fn a_cluster_that_loses_its_logs_serves_after_a_restart() {
    let mut bank = Watched::start(1, "");
    bank.answers(1, "TRANSFER 1 2 7 KEY once", "+OK");
    bank.all.agree();
    for server in SERVERS {
        bank.lose(server, FileKind::Segment, Loss::Removed);
    }
    for server in SERVERS {
        bank.has_again(server, FileKind::Snapshot, true);
    }
    bank.status_says(0, "wal-00000001.seg");
    for server in SERVERS {
        bank.all.kill(server);
    }
    bank.started().answers(1, "BALANCE 2", ":107");
}

#[test]
fn an_idle_server_replaces_a_log_with_votes_that_its_leader_never_saw() {
    let mut bank = Watched::start(1, "");
    bank.answers(1, "TRANSFER 1 2 7 KEY once", "+OK");
    bank.all.agree();
    for server in SERVERS {
        bank.all.kill(server);
    }

    // The last proposals of the old leader have reached only one server.
    let logs = SERVERS.map(|server| {
        let disk = FileDisk::open(bank.all.place(server)).expect("a directory");
        (server, Wal::open(disk, bank.identity_of(server)).expect("a log").0)
    });
    let (ahead, mut log) =
        logs.into_iter().max_by_key(|(_, log)| (log.promised(), log.last_slot())).expect("a server");
    for slot in (log.last_slot().0 + 1..).map(Slot).take(8) {
        log.append(&Record::Accept { slot, ballot: log.promised(), value: Value::noop() });
    }
    log.commit().expect("room");
    drop(log);

    let others = SERVERS.into_iter().filter(|server| *server != ahead);
    others.clone().for_each(|server| bank.all.launch(server));
    others.for_each(|server| bank.readyz_says(server, 200, ""));
    bank.all.launch(ahead);
    bank.could_restart(ahead);

    bank.lose(ahead, FileKind::Segment, Loss::Removed);
    bank.could_restart(ahead);
}

#[test]
fn a_copy_of_the_open_segment_and_half_a_snapshot_count_as_lost() {
    let mut bank = Watched::start(1, "");
    bank.answers(1, "TRANSFER 1 2 3 KEY before", "+OK");
    bank.all.agree();
    for segment in SERVERS.map(|server| bank.all.place(server).join("wal-00000001.seg")) {
        let copy = bank.all.dir.path().join("copy");
        fs::copy(&segment, &copy).and_then(|_| fs::rename(&copy, &segment)).expect("a copy");
    }
    bank.answers(1, "TRANSFER 1 2 4 KEY after", "+OK");
    for server in SERVERS {
        bank.has_again(server, FileKind::Snapshot, true);
        for path in bank.files(server, FileKind::Snapshot) {
            let file = File::options().write(true).open(path).expect("a snapshot");
            let length = file.metadata().expect("a length").len() as usize;
            file.write_all_at(&vec![0; length - 4096], 4096).expect("room");
        }
    }
    for server in SERVERS {
        let place = bank.all.place(server).display().to_string();
        eventually("W5: an intact directory", || {
            (run(&["wal", "verify", &place]).code == Some(0)).then_some(())
        });
        bank.could_restart(server);
    }
    for server in SERVERS {
        bank.all.kill(server);
    }
    bank.started().answers(1, "BALANCE 2", ":107");
}

#[test]
fn a_server_writes_nothing_into_a_directory_that_has_taken_the_place_of_its_own() {
    let bank = Watched::start(1, "");
    let place = bank.all.place(3);
    let moved = place.with_extension("moved");
    fs::create_dir(&moved).expect("a directory");
    renameat_with(CWD, &place, CWD, &moved, RenameFlags::EXCHANGE).expect("an exchange");
    bank.readyz_says(3, 503, "files-lost");
    bank.status_says(1, "was moved or removed");
    bank.record_when(3, "files-lost", 0.0).fires("BankFault", r#"kind="files-lost""#);
    bank.answers(1, "TRANSFER 1 2 7 KEY once", "+OK");
    bank.all.agree();
    assert_eq!(fs::read_dir(&place).expect("a directory").count(), 0, "W5");
}

#[test]
fn the_status_says_that_a_lost_file_has_been_replaced() {
    let bank = Watched::start(1, "");
    bank.answers(1, "TRANSFER 1 2 7 KEY once", "+OK");
    bank.all.agree();
    for (kind, name) in [(FileKind::SyncPoint, "mark"), (FileKind::Segment, "wal-00000001.seg")] {
        bank.lose(3, kind, Loss::Removed);
        bank.status_says(0, &format!("S3: {name}: was lost or damaged, and has been replaced"));
    }

    let said = run(&["status", "--config", &bank.all.path]).out;
    assert!(!said.contains("cannot open"), "{said}");
}

#[cfg_attr(feature = "full", test)]
fn interop_an_unfinished_journal_file_may_vanish_again_and_again() {
    let mut bank = Watched::start(1, "");
    let file = bank.all.place(3).join("journal-0000000000000000");
    bank.answers(1, "OPEN ann/EUR", "1");
    eventually("events in the file", || {
        bank.answers(1, &format!("DEPOSIT ann/EUR 1 KEY {}", rand::random::<u64>()), "1");
        fs::metadata(&file).ok().filter(|file| file.len() > 128)
    });
    bank.all.kill(3);

    // The restart writes the file again. Its first renames find nothing, as after a removal.
    let trace = bank.all.dir.path().join("trace");
    let unfinished = file.with_extension("new").display().to_string();
    let options = ["-P", &unfinished, "-e", "trace=/^rename", "-e", "inject=/^rename:error=ENOENT:when=1..3"];
    bank.all.launch_as(3, traced(&bank.all.command(3, "--format"), &trace, &options));
    bank.all.listens(3);
    eventually("the rename that succeeds", || {
        assert!(!bank.all.running[2].as_mut().expect("it was launched").has_ended(), "J10");
        fs::read_to_string(&trace)
            .ok()
            .filter(|trace| trace.matches("INJECTED").count() == 3 && trace.contains("= 0"))
    });
    bank.is_well();
}
