//! Old history in a cold directory whose volume hangs, disappears and comes back.

use std::ffi::CString;
use std::fs;
use std::path::{Path, PathBuf};

use shardpaxosbank::config::rules::HIGHEST_LEVEL;
use shardpaxosbank::ledger::{Amount, Request};

use super::Recording;
use super::journal::{FIRST_FILE, Paid, SERVERS};
use super::lost_files::Loss;
use crate::support::local::Local;
use crate::support::processes::{Guest, Processes};
use crate::support::{eventually, run};

const STUB_BYTES: u64 = 128;

/// A bank whose servers have their cold directories on one volume.
pub(super) struct Tiered {
    pub paid: Paid,
    /// A link to the directory that stands for the mounted volume.
    mount: PathBuf,
}

impl Tiered {
    /// Starts a bank whose oldest file has moved.
    pub(super) fn start() -> Tiered {
        let paid = Paid::long_ago();
        let mut tiered = Tiered { mount: paid.bank.all.dir.path().join("mount"), paid };
        tiered.mount("volume");
        tiered.restart();
        for server in SERVERS {
            tiered.has_moved(server);
        }
        tiered
    }

    fn dir(&self, volume: &str, server: usize) -> PathBuf {
        self.mount.with_file_name(volume).join(server.to_string())
    }

    fn mount(&self, volume: &str) {
        for server in SERVERS {
            fs::create_dir_all(self.dir(volume, server)).expect("a directory");
        }
        let link = self.mount.with_extension("new");
        std::os::unix::fs::symlink(volume, &link)
            .and_then(|()| fs::rename(link, &self.mount))
            .expect("a link");
    }

    fn launch(&mut self, server: usize, flag: &str) {
        let all = &mut self.paid.bank.all;
        let mut command = all.command(server, flag);
        command.args(["--cold-after-hours", "0", "--cold-dir"]).arg(self.mount.join(server.to_string()));
        // With this, the directory has every kind of file that a restart needs.
        command.args(["--hold-level", &HIGHEST_LEVEL.to_string()]);
        all.launch_as(server, command);
        all.listens(server);
    }

    pub(super) fn restart(&mut self) {
        for server in SERVERS {
            self.paid.bank.all.stop(server);
        }
        for server in SERVERS {
            self.launch(server, "--format");
        }
    }

    fn has_moved(&self, server: usize) {
        let size = |path: &Path| fs::metadata(path).map_or(0, |data| data.len());
        let cold = self.dir("volume", server).join(FIRST_FILE);
        eventually("a move", || {
            (size(&cold) > STUB_BYTES && size(&self.paid.file(server)) == STUB_BYTES).then_some(())
        });
    }

    fn serves_only_new_keys(&self, key: &str, cause: &str) {
        let Paid { bank, client, accounts: [a, b], .. } = &self.paid;
        bank.status_says(1, cause);
        for server in SERVERS {
            bank.readyz_says(server, 200, "ok");
        }
        let mut guest = Guest::of(&bank.all, 1);
        guest.send(&format!("TRANSFER {a} {b} 7 KEY first"));
        for (from, to) in [(a, b), (b, a)] {
            client.execute(Request::transfer(key, from, to, Amount(1))).expect("a new key");
        }
        let reply = guest.reply();
        assert!(reply.starts_with("-UNKNOWN"), "{reply}");
        assert_eq!(SERVERS.map(|server| bank.metric(server, "damage_found")), [0.0; 3]);
        bank.record_when(3, "cold-unavailable", 0.0)
            .fires("BankColdDirectory", "")
            .spares(r#"alertname="BankFault""#);
    }

    /// Whether a server has the oldest file in either directory.
    fn has_first_file(&self, server: usize) -> bool {
        let is_whole =
            |path: PathBuf| fs::read(path).is_ok_and(|bytes| bytes.len() as u64 > STUB_BYTES && bytes[0] > 0);
        // A fetched file reaches the cold directory before it leaves the other one.
        is_whole(self.paid.file(server)) || is_whole(self.dir("volume", server).join(FIRST_FILE))
    }

    fn loses_no_file_to_volumes_that_lack_it(&mut self) {
        for (server, loss) in SERVERS.into_iter().zip(Loss::ALL) {
            self.paid.bank.all.stop(server);
            assert!(loss.inflict(&self.dir("volume", server).join(FIRST_FILE)));
            self.launch(server, "--format");
            self.paid.bank.readyz_says(server, 200, "ok");
            assert!(self.has_first_file(server), "J10: S{server} is ready without its oldest file");
            self.has_moved(server);
        }
    }

    fn has_a_leader_with_its_volume(&self) {
        let all = &self.paid.bank.all;
        let leader = all.leader(1..=3);
        let volume = self.dir("volume", leader);
        fs::rename(&volume, volume.with_extension("away")).expect("a directory");
        eventually("J9: another leader", || (all.leader(1..=3) != leader).then_some(()));
        self.paid.is_remembered();
        fs::rename(volume.with_extension("away"), &volume).expect("a directory");
        self.paid.bank.is_well();
    }

    fn predicts_full_disks(&self) {
        // A pause of the machine may make the volume count as slow for a while.
        let is_calm = |now: &Recording| {
            now.metric(3, "journal_cold_bytes") > 0.0
                && SERVERS.into_iter().all(|server| now.metric(server, "cold-slow") == 0.0)
        };
        let recording = Recording::default().scrape_when(&self.paid.bank, "a calm volume", is_calm);
        let recording = recording.goes_on().with("_free_bytes", 1e9);
        recording.spares(r#"alertname=~"BankDiskFillsUp|BankColdDirectory""#);
        recording.clone().with("_fill_bytes", 5e3).spares(r#"alertname="BankDiskFillsUp""#);
        recording.clone().with("disk_fill_bytes", 6e3).fires("BankDiskFillsUp", r#"directory="data""#);
        recording.with("cold_fill_bytes", 6e3).fires("BankDiskFillsUp", r#"directory="cold""#);
    }

    fn is_found_by_the_tools(&mut self) {
        let all = &mut self.paid.bank.all;
        let config = all.path.clone();
        let dirs = all.dir.path().display().to_string();
        let target = tempfile::tempdir().expect("a directory");
        let to = |name: &str| target.path().join(name).display().to_string();
        run(&["audit", "--config", &config]).with_code(0);
        run(&["backup", "--config", &config, "--to", &to("online")]).with_code(0);
        for server in SERVERS {
            all.stop(server);
        }
        run(&["wal", "verify", &dirs]).with_code(0);
        run(&["audit", "--dirs", &dirs]).with_code(0);
        run(&["backup", &dirs, "--to", &to("offline")]).with_code(0);
        fs::remove_dir_all(self.dir("volume", 1)).expect("a directory");
        run(&["recover", "--config", &config, &dirs, "--to", &to("recovered"), "--yes"]).with_code(0);
        for command in [["wal", "verify", &dirs], ["audit", "--dirs", &dirs]] {
            let said = run(&command).with_code(1).out;
            assert!(said.contains("cold-dir") && !said.contains("damaged"), "{said}");
        }
    }
}

#[cfg_attr(feature = "full", test)]
fn old_history_moves_and_new_keys_go_on_without_its_volume() {
    let mut tiered = Tiered::start();
    tiered.predicts_full_disks();

    // Opening a named pipe waits for ever, like a call to a file server that is gone.
    for server in SERVERS {
        let hanging = tiered.dir("hanging", server);
        fs::create_dir_all(&hanging).expect("a directory");
        for file in fs::read_dir(tiered.dir("volume", server)).expect("a directory").flatten() {
            let path = CString::new(hanging.join(file.file_name()).into_os_string().into_encoded_bytes())
                .expect("a path");
            // SAFETY: the path lives until the call returns.
            assert_eq!(unsafe { libc::mkfifo(path.as_ptr(), 0o700) }, 0);
        }
    }
    tiered.mount("hanging");
    tiered.serves_only_new_keys("hanging", "it does not answer");
    tiered.mount("empty");
    tiered.restart();
    tiered.serves_only_new_keys("empty", "it is empty");
    tiered.mount("volume");
    tiered.paid.bank.is_well();
    tiered.paid.is_remembered();

    tiered.loses_no_file_to_volumes_that_lack_it();
    tiered.has_a_leader_with_its_volume();

    // Both repairs get the file from the cold directory of a peer.
    fs::remove_file(tiered.dir("volume", 3).join(FIRST_FILE)).expect("a file");
    tiered.paid.bank.all.kill(3);
    tiered.launch(3, "--format");
    tiered.has_moved(3);
    tiered.paid.bank.all.kill(2);
    fs::remove_dir_all(tiered.paid.bank.all.place(2)).expect("a directory");
    tiered.launch(2, "--rejoin");
    tiered.has_moved(2);
    tiered.paid.bank.is_well();
    tiered.is_found_by_the_tools();
}

#[test]
fn bank_up_finds_a_cold_directory_by_its_link() {
    let local = Processes::builder().servers(1).init();
    let Local { dir, place, .. } = &local;
    let volume = dir.path().join("volume");
    std::os::unix::fs::symlink(&volume, format!("{place}/S1.cold")).expect("a link");
    run(&["up", place]).with_code(0);
    eventually("a fault", || run(&["status", place]).out.contains("S1.cold cannot be used").then_some(()));
    fs::create_dir(&volume).expect("a directory");
    eventually("the volume", || (run(&["status", place]).code == Some(0)).then_some(()));
    let names = fs::read_dir(&volume).expect("a directory").flatten().map(|entry| entry.file_name());
    assert_eq!(names.filter(|name| name.as_encoded_bytes().starts_with(b"owner-")).count(), 1);
}
