//! Journals and indexes that are damaged, deleted or without space.

use std::assert_matches;
use std::fs;
use std::os::unix::fs::FileExt;
use std::path::PathBuf;
use std::time::Duration;

use shardpaxosbank::client::{Bank, Error};
use shardpaxosbank::ledger::{Account, Amount, Limit, NamedTransfer, Request, Selection, Stamp};

use super::storage::tamper;
use super::{Recording, Watched};
use crate::support::processes::Guest;
use crate::support::{LIMIT, eventually, numbered};

pub(super) const FIRST_FILE: &str = "journal-0000000000000000";
pub(super) const SERVERS: [usize; 3] = [1, 2, 3];

/// A bank of one cluster in which one payment was made.
pub(super) struct Paid {
    pub bank: Watched,
    pub client: Bank,
    /// The payer and the payee, whose names are long.
    pub accounts: [Account; 2],
    payment: Request,
    stamp: Stamp,
}

impl Paid {
    fn at(bank: Watched) -> Paid {
        let client = Bank::connect(&bank.all.path).expect("a bank").with_timeout(LIMIT);
        let accounts = ["a", "b"].map(|letter| (letter.repeat(120) + "/EUR").parse().expect("a name"));
        for account in &accounts {
            client.execute(Request::open(account, Limit::NONE)).expect("an account");
        }
        let payment = Request::transfer("first", &accounts[0], &accounts[1], Amount(7));
        let stamp = client.execute(payment.clone()).expect("a payment");
        Paid { bank, client, accounts, payment, stamp }
    }

    /// The payment lies in a sealed file, its key has left the memory, and snapshots follow it.
    pub(super) fn long_ago() -> Paid {
        let paid = Paid::at(Watched::start(1, "[keep]\nsnapshot_mib = 1\naudit_mib = 0"));
        let [a, b] = &paid.accounts;
        let there_and_back = [(a, b), (b, a)].map(|(from, to)| NamedTransfer::new(from, to, Amount(1)));
        let mut keys = 1.0;
        // A server cuts its log only behind the older of two snapshots.
        for (snapshots, mib) in [(1, 5), (2, 9)] {
            while paid.bank.metric(1, "_journal_bytes") < f64::from(mib << 20) {
                let transfers = there_and_back.iter().cycle().take(700).cloned();
                paid.client
                    .execute(Request::transact(&keys.to_string(), a, transfers))
                    .expect("a transaction");
                keys += 1.0;
            }
            let has_them =
                |server| numbered(&paid.bank.all.place(server), "snapshot-", ".snap").len() >= snapshots;
            paid.add_slots_until("a snapshot", || SERVERS.into_iter().all(has_them));
        }
        for server in SERVERS {
            paid.add_slots_until("the first slots are gone", || {
                numbered(&paid.bank.all.place(server), "wal-", ".seg")[0] > 1
            });
            paid.add_slots_until("an index", || paid.index(server).is_some());
            eventually("forgotten keys", || {
                (paid.bank.metric(server, "named_keys") < keys / 2.0).then_some(())
            });
        }
        paid.bank.all.agree();
        paid
    }

    /// Servers write events only after they have compared digests, which they do every few slots.
    fn add_slots_until(&self, what: &str, condition: impl Fn() -> bool) {
        let mut guest = Guest::of(&self.bank.all, 1);
        eventually(what, || {
            let _ = ["TRANSFER 3 4 1", "TRANSFER 4 3 1"].map(|request| guest.ask(request));
            condition().then_some(())
        });
    }

    pub(super) fn file(&self, server: usize) -> PathBuf {
        self.bank.all.place(server).join(FIRST_FILE)
    }

    /// The name of the first file of a server's index.
    fn index(&self, server: usize) -> Option<String> {
        let files = fs::read_dir(self.bank.all.place(server)).expect("a directory").flatten();
        let names = files.filter_map(|file| file.file_name().into_string().ok());
        names.filter(|name| name.starts_with("index-") && !name.ends_with(".new")).min()
    }

    fn complains_of(&mut self, server: usize, part: &str) {
        self.bank.all.running[server - 1].as_mut().expect("it runs").complains_of(part);
    }

    /// Checks that the payment has kept its key and its line, and was made once.
    pub(super) fn is_remembered(&self) {
        assert_eq!(self.client.execute(self.payment.clone()).expect("a repetition"), self.stamp);
        let lines = self.client.statement(&self.accounts[1], Selection::ALL.count(2)).expect("a statement");
        assert_eq!((lines[1].stamp, lines[1].balance), (self.stamp, Some(7)));
        assert_eq!(self.client.account(&self.accounts[1]).expect("an account").balance, 7);
    }
}

#[cfg_attr(feature = "full", test)]
fn a_flipped_bit_is_found_and_repaired_each_time() {
    let mut paid = Paid::long_ago();
    let intact = fs::read(paid.file(3)).expect("a sealed file");
    let at = intact.len() / 2;
    for times in [1.0, 2.0] {
        let file = fs::File::options().write(true).open(paid.file(3)).expect("a sealed file");
        file.write_all_at(&[intact[at] ^ 4], at as u64).expect("room");
        paid.complains_of(3, &format!("S3: {FIRST_FILE} at offset"));
        eventually("the count", || (paid.bank.metric(3, "damage_found") == times).then_some(()));
        eventually("the repair", || fs::read(paid.file(3)).ok().filter(|bytes| *bytes == intact));
        paid.bank.is_well();
    }
    assert_eq!([paid.bank.metric(3, "lacking_bytes"), paid.bank.metric(1, "damage_found")], [0.0; 2]);
    paid.is_remembered();
}

#[cfg_attr(feature = "full", test)]
fn no_server_is_ready_with_a_gap_that_none_can_fill() {
    let mut paid = Paid::long_ago();
    for server in SERVERS {
        paid.bank.all.kill(server);
    }
    let saved = fs::read(paid.file(1)).expect("a sealed file");
    for server in SERVERS {
        fs::remove_file(paid.file(server)).expect("a file");
    }
    paid.bank.all.launch_all(&SERVERS);
    for server in SERVERS {
        paid.bank.readyz_says(server, 503, "journal-incomplete: ");
    }
    paid.complains_of(2, "S2 is not ready: ");
    paid.bank.status_says(1, "C1 works, but S1: journal-incomplete: ");
    paid.bank.status_says(1, "if none of those has them, copy the journal's files from a backup");
    paid.bank.answers(1, "TRANSFER 1 2 1", "+OK");
    let is_led = |now: &Recording| SERVERS.into_iter().any(|s| now.metric(s, r#"role="leader""#) == 1.0);
    let recording = Recording::default().scrape_when(&paid.bank, "a leader", is_led).goes_on();
    recording.fires("BankJournalIncomplete", r#"server="S3""#);
    recording.spares(r#"alertname=~"BankWithoutLeader|BankFault""#);
    recording.falling("lacking_bytes").spares(r#"alertname="BankJournalIncomplete""#);

    paid.bank.all.kill(1);
    fs::write(paid.file(1), &saved).expect("room");
    paid.bank.all.launch(1);
    paid.bank.is_well();
    paid.is_remembered();

    // A server that is ready has its whole journal, so the next disk may be replaced.
    paid.bank.all.kill(2);
    fs::remove_dir_all(paid.bank.all.place(2)).expect("it can be removed");
    paid.bank.all.launch_with(2, "--rejoin");
    paid.bank.readyz_says(2, 200, "ok");
    assert!(paid.file(2).exists() && paid.index(2).is_some());
}

#[cfg_attr(feature = "full", test)]
fn interop_no_key_pays_twice_while_deleted_indexes_are_built_again() {
    let mut paid = Paid::long_ago();
    for server in SERVERS {
        let name = paid.index(server).expect("an index");
        fs::remove_file(paid.bank.all.place(server).join(&name)).expect("a file");
        tamper(&mut paid.bank, server, &format!("{name}.new"), "pwrite64:error=ENOSPC");
    }
    for server in SERVERS {
        paid.bank.readyz_says(server, 503, "index-behind: ");
    }
    paid.bank.status_says(1, "C1 works, but S1: index-behind: ");
    let [from, to] = &paid.accounts;
    let mut guest = Guest::of(&paid.bank.all, 1);
    let reply = guest.ask(&format!("TRANSFER {from} {to} 7 KEY first"));
    assert!(reply.starts_with('-'), "{reply}");
    let impatient = paid.client.with_timeout(Duration::from_millis(300));
    assert_matches!(impatient.execute(paid.payment.clone()), Err(Error::UnknownKey { .. }));
    let recording = Recording::of(&paid.bank);
    recording.fires("BankIndexBehind", r#"server="S3""#);
    recording.falling("unindexed_bytes").spares(r#"alertname=~"BankIndexBehind|BankFault""#);

    // One server with space is enough.
    paid.bank.restart_with(3, &[]);
    paid.bank.readyz_says(3, 200, "ok");
    paid.is_remembered();
}

#[cfg_attr(feature = "full", test)]
fn interop_a_full_disk_under_the_journal_stops_no_server() {
    let mut bank = Watched::start(1, "");
    for server in SERVERS {
        tamper(&mut bank, server, FIRST_FILE, "pwrite64:error=ENOSPC");
    }
    let mut paid = Paid::at(bank);
    for server in SERVERS {
        paid.add_slots_until("an attempt to write", || paid.file(server).exists());
        paid.complains_of(server, "a file of its journal or index cannot be written for now");
    }
    paid.is_remembered();
    paid.bank.is_well();
    paid.bank.all.agree();
    let length = paid.bank.metric(1, "_journal_bytes");
    assert!(length > 0.0 && paid.bank.metric(1, "unwritten_bytes") == length);
    let mut guest = Guest::of(&paid.bank.all, 1);
    assert!(guest.ask("INFO server").lines().any(|line| line == format!("journal_unwritten_bytes:{length}")));

    paid.bank.restart_with(1, &[]);
    let is_written = || fs::metadata(paid.file(1)).is_ok_and(|file| file.len() as f64 > length);
    paid.add_slots_until("the events are written", is_written);
    eventually("none waits", || (paid.bank.metric(1, "unwritten_bytes") == 0.0).then_some(()));
}
