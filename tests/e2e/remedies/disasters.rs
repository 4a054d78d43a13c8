//! The steps after the loss of a bank or of a disk.

use std::fs;
use std::io::{Read, Write};
use std::net::{Shutdown, TcpListener, TcpStream};
use std::path::Path;
use std::sync::Arc;
use std::sync::atomic::{AtomicUsize, Ordering};
use std::thread;
use std::time::{Duration, SystemTime};

use shardpaxosbank::client::Bank;
use shardpaxosbank::ledger::{Account, Amount, Limit, NamedTransfer, Request, Stamp};

use super::{balance, with_bank_installed};
use crate::export::restore;
use crate::import::{export, import_text, sorted_accounts, sorted_rows};
use crate::support::processes::{Guest, Processes, name_in};
use crate::support::{LIMIT, Running, eventually, put, run};

/// Starts a bank with a customer who has no limit, and a shop in another shard.
fn customer_and_shop() -> (Processes, String, String) {
    let all = Processes::builder().clusters(3).servers(1).start();
    let [ann, shop] = [1, 2].map(|shard| name_in(&all, shard));
    let mut guest = Guest::of(&all, 1);
    guest.stamp(&format!("OPEN {ann} LIMIT NONE"));
    guest.stamp(&format!("OPEN {shop}"));
    (all, ann, shop)
}

fn back_up(all: &Processes, name: &str) -> String {
    let copy = all.dir.path().join(name).display().to_string();
    run(&["backup", "--config", &all.path, "--to", &copy]).with_code(0);
    copy
}

const TTL: Duration = Duration::from_secs(5);

fn await_deadline(hold: Stamp) {
    let deadline = SystemTime::UNIX_EPOCH + hold.unix_time() + TTL + Duration::from_secs(2);
    eventually("the deadline of a hold", || (SystemTime::now() > deadline).then_some(()));
}

/// Returns the stamp of a hold of 100 units that is still open after `step`. A slow machine may let
/// it expire, and the next one then gets its turn.
fn hold_during<T>(
    all: &Processes,
    ann: &str,
    shop: &str,
    mut step: impl FnMut(&str) -> T,
) -> (Stamp, String, T) {
    let mut keys = (0..).map(|n| format!("card-{n}"));
    eventually("a hold that outlasts a step", || {
        let key = keys.next()?;
        let held = Guest::of(all, 1).stamp(&format!("HOLD {ann} {shop} 100 KEY {key} TTL {}", TTL.as_secs()));
        let result = step(&key);
        let capture = format!("POST {ann} {shop} 100 HOLD {key} KEY capture-{key}");
        let is_captured = Guest::of(all, 1).ask(&capture).parse::<Stamp>().is_ok();
        is_captured.then_some((held, capture, result))
    })
}

#[test]
fn a_capture_that_a_restore_has_lost_is_retried() {
    let (mut all, ann, shop) = customer_and_shop();
    let (held, capture, copy) = hold_during(&all, &ann, &shop, |key| back_up(&all, key));
    await_deadline(held);

    restore(&mut all, &copy);
    all.begins();
    let stamps = [1, 2].map(|server| Guest::of(&all, server).stamp(&capture));
    assert_eq!((stamps[0], balance(&all, &shop)), (stamps[1], 100));
}

/// Exports the journal to `file`, and goes on appending new entries.
fn follow(all: &Processes, file: &Path) -> Running {
    let mut shell = with_bank_installed("/bin/sh");
    shell.args(["-c", r#"exec bank export --config "$0" --json --follow >"$1""#, &all.path]).arg(file);
    Running::start(shell)
}

fn await_entry(file: &Path, stamp: Stamp) {
    let has_it = |text: &String| text.contains(&stamp.to_string()) && text.ends_with('\n');
    eventually("an entry in the file", || fs::read_to_string(file).ok().filter(has_it));
}

#[cfg_attr(feature = "full", test)]
fn interop_a_backup_and_its_journal_give_the_balances_of_any_later_stamp() {
    let (mut all, ann, shop) = customer_and_shop();
    let file = all.dir.path().join("journal.jsonl");
    let mut guest = Guest::of(&all, 1);
    let early = guest.stamp(&format!("TRANSFER {ann} {shop} 1 KEY early"));
    let kept = guest.stamp(&format!("TRANSFER {ann} {shop} 2 KEY kept"));
    let copy = back_up(&all, "copy");

    let mut job = follow(&all, &file);
    await_entry(&file, guest.stamp(&format!("REVERSE {kept} KEY refund")));

    let mut pay = |key: &str| guest.stamp(&format!("TRANSFER {ann} {shop} 4 KEY {key}-paid"));
    let (held, capture, last) = hold_during(&all, &ann, &shop, &mut pay);
    await_entry(&file, pay("mistake"));
    job.kill();
    let expected = sorted_rows(&export(&all, &["--accounts", "--at", &last.to_string()]));
    assert_eq!(fs::read_to_string(&file).expect("a file"), export(&all, &["--json"]));
    await_deadline(held);

    restore(&mut all, &copy);
    all.begins();
    let journal = fs::read_to_string(&file).expect("a file");
    // The bank has a later entry, even if the file ends before it.
    let head: String = journal.split_inclusive('\n').take_while(|line| !line.contains("kept")).collect();
    for file in [&journal, &head] {
        let too_early = import_text(&all, file, &["--allow-gap", "--until", &early.to_string()]).with_code(2);
        assert!(too_early.err.contains("restore a backup from before that time"), "{too_early:?}");
    }
    let tail: String = journal.split_inclusive('\n').skip_while(|line| !line.contains("refund")).collect();
    let before = sorted_accounts(&all);
    for file in [&tail, &head] {
        let gap = import_text(&all, file, &["--until", &last.to_string()]).with_code(2);
        assert!(gap.err.contains("--allow-gap") && sorted_accounts(&all) == before, "{gap:?}");
    }
    for (file, flags) in [(&tail, &["--allow-gap"][..]), (&tail, &[]), (&journal, &[])] {
        import_text(&all, file, &[&["--until", &last.to_string()], flags].concat()).with_code(0);
        assert_eq!(sorted_accounts(&all), expected);
    }

    let before = balance(&all, &shop);
    let listed = run(&["client", &all.path, "holds", "--json"]).with_code(0).out;
    let soon = Stamp::new((held.unix_time() + Duration::from_secs(3000)).as_nanos() as u64, held.shard());
    let (_, until) = listed.split_once("\"until\":\"").expect(&listed);
    assert!(*until > *soon.to_rfc3339(), "{listed}");
    let mut guest = Guest::of(&all, 1);
    for request in [&capture, &format!("REVERSE {kept} KEY refund"), &capture] {
        guest.stamp(request);
    }
    assert_eq!(balance(&all, &shop), before + 100);

    let too_late = import_text(&all, &journal, &["--until", &held.to_string()]).with_code(2);
    assert!(too_late.err.contains("restore a backup from before that time"), "{too_late:?}");

    // The last payment has a new stamp.
    let refusal = guest.ask(&format!("REVERSE {last}"));
    assert!(refusal.contains("look up the key of the payment"), "{refusal}");
    let key = format!("{}-paid", capture.split(' ').nth(5).expect("the key of the hold"));
    let bank = Bank::connect(&all.path).expect("a bank").with_timeout(LIMIT);
    let found = bank.lookup_key(&ann.parse().expect("a name"), &key).expect("an entry");
    guest.stamp(&format!("REVERSE {}", found[0].stamp));
    assert_eq!(balance(&all, &shop), before + 96);
    run(&["audit", "--config", &all.path]).with_code(0);
}

/// Forwards connections to `server`, and delays what it sends. Returns the address, and the number
/// of these bytes.
fn far_away(server: String) -> (String, Arc<AtomicUsize>) {
    const DELAY: Duration = Duration::from_millis(200);
    let listener = TcpListener::bind("127.0.0.1:0").expect("a port");
    let address = listener.local_addr().expect("a socket").to_string();
    let sent = Arc::new(AtomicUsize::new(0));
    let counted = sent.clone();

    thread::spawn(move || {
        for mut client in listener.incoming().flatten() {
            let Ok(mut server) = TcpStream::connect(&server) else { return };
            let [mut from, mut to] = [&client, &server].map(|stream| stream.try_clone().expect("a socket"));
            thread::spawn(move || {
                std::io::copy(&mut from, &mut to).and_then(|_| to.shutdown(Shutdown::Write))
            });

            let counted = counted.clone();
            thread::spawn(move || {
                let mut buffer = vec![0; 1 << 20];
                while let Ok(length @ 1..) = server.read(&mut buffer) {
                    counted.fetch_add(length, Ordering::Relaxed);
                    thread::sleep(DELAY);
                    if client.write_all(&buffer[..length]).is_err() {
                        return;
                    }
                }
            });
        }
    });
    (address, sent)
}

/// Starts one cluster, and books about 500 kB.
fn filled_cluster() -> Processes {
    let all = Processes::builder().start();
    let bank = Bank::connect(&all.path).expect("a bank").with_timeout(LIMIT);
    let [a, b] =
        ["a", "b"].map(|name| format!("{}/EUR", name.repeat(60)).parse::<Account>().expect("a name"));
    for account in [&a, &b] {
        bank.execute(Request::open(account, Limit::NONE)).expect("it opens");
    }
    for key in 0..16 {
        let transfers = vec![NamedTransfer::new(&a, &b, Amount(1)); 400];
        bank.execute(Request::transact(&key.to_string(), &a, transfers)).expect("it pays");
    }
    all
}

#[test]
fn a_backup_fetches_from_a_near_server() {
    let all = filled_cluster();
    all.agree();
    // Among near servers, the backup would choose this one.
    let far = if all.leader(1..=3) == 1 { 2 } else { 1 };
    let (address, sent) = far_away(all.client_address(far));
    let config = fs::read_to_string(&all.path).expect("a file").replace(&all.client_address(far), &address);
    let config = put(all.dir.path(), "from-afar.toml", &config);

    let copy = all.dir.path().join("copy").display().to_string();
    let ran = run(&["backup", "--config", &config, "--to", &copy]).with_code(0);
    let (_, fetched) = ran.out.split_once("fetched ").expect("a summary");
    let total: usize = fetched.split(' ').filter_map(|word| word.parse::<usize>().ok()).sum();
    let sent = sent.load(Ordering::Relaxed);
    assert!(total > 300_000 && sent < total / 4, "{sent} of {total}");
}

#[test]
fn a_rejoin_reports_its_progress_and_its_end() {
    let mut all = filled_cluster();
    all.kill(3);
    fs::remove_dir_all(all.place(3)).expect("the old disk");

    let mut command = all.command(3, "--rejoin");
    command.env("RUST_LOG", "info");
    all.launch_as(3, command);
    let server = all.running[2].as_mut().expect("it runs");
    server.complains_of("S3 is rejoining: it has");
    server.complains_of("S3 has rejoined");
    all.agree();
}
