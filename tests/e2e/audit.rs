//! `bank audit` of a bank under load, of its directories and its backup, and of forged files.

use std::fs::OpenOptions;
use std::os::unix::fs::FileExt;
use std::path::Path;
use std::sync::atomic::{AtomicBool, Ordering};

use serde_json::Value;
use shardpaxosbank::client::Bank;
use shardpaxosbank::internal::bank::named::JournalEvent;
use shardpaxosbank::ledger::{Account, Amount, Limit, Request};

use crate::support::processes::{Processes, name_in};
use crate::support::{LIMIT, eventually, put, run};

const FIRST_FILE: &str = "journal-0000000000000000";
const HEADER_BYTES: usize = 128;
const DEPOSIT: u64 = 0x0123_4567_89ab;

/// Adds a cent to the deposit, and mends the checksum. Returns the offset of the event.
fn forge(file: &Path) -> usize {
    // An entry has seven bits of an amount in each byte.
    let amount: [u8; 5] = std::array::from_fn(|n| (DEPOSIT >> (7 * n)) as u8 | 0x80);
    let find = || {
        let bytes = std::fs::read(file).ok()?;
        let at = bytes.windows(amount.len()).position(|bytes| bytes == amount)?;
        Some((bytes, at))
    };
    let (mut bytes, at) = eventually("the deposit is written", find);
    let mut start = HEADER_BYTES;
    let mut lengths = JournalEvent::all(&bytes[HEADER_BYTES..]).map(|event| event.bytes.len());
    let end = loop {
        match start + lengths.next().expect("the deposit") {
            end if end > at => break end,
            end => start = end,
        }
    };
    drop(lengths);
    bytes[at] += 1;
    let checksum = crc32c::crc32c(&bytes[start..end - 4]);
    bytes[end - 4..end].copy_from_slice(&checksum.to_le_bytes());
    let opened = OpenOptions::new().write(true).open(file);
    opened.and_then(|file| file.write_all_at(&bytes[start..end], start as u64)).expect("a file");
    start
}

#[test]
fn an_audit_passes_under_load_and_fails_for_one_changed_amount() {
    let mut all = Processes::builder().clusters(2).start();
    let bank = Bank::connect(&all.path).expect("a bank").with_timeout(LIMIT);
    let config = all.path.clone();
    let audit = |arguments: &[&str]| run(&[&["audit", "--config", &config], arguments].concat());
    let [payer, payee] = [1, 2].map(|shard| name_in(&all, shard).parse::<Account>().expect("a name"));
    for account in [&payer, &payee] {
        bank.execute(Request::open(account, Limit::ZERO)).expect("it opens");
    }
    let stamp = bank.execute(Request::deposit("first", &payer, Amount(DEPOSIT))).expect("a deposit");

    let stop = AtomicBool::new(false);
    let dir = all.dir.path().to_path_buf();
    let pay =
        |n: u64| bank.execute(Request::transfer(&format!("{n}"), &payer, &payee, Amount(1))).expect("money");
    // Servers write events once they have compared their digests, which they do every 64 slots.
    for n in 0..40 {
        pay(n);
    }
    let audits = std::thread::scope(|scope| {
        scope.spawn(|| {
            for n in (40..).take_while(|_| !stop.load(Ordering::Relaxed)) {
                pay(n);
            }
        });
        let first = audit(&[]);
        let second = audit(&["--json", "--since", &put(&dir, "first.txt", &first.out)]);
        stop.store(true, Ordering::Relaxed);
        [first, second]
    });
    let [first, second] = audits.map(|ran| ran.with_code(0).out);
    assert!(first.contains("read from S4, S5, S6\n") && first.contains("the books add up"), "{first}");
    let second: Value = serde_json::from_str(&second).expect("JSON");
    assert_eq!((&second["ok"], &second["earlier_hashes"]), (&true.into(), &2.into()), "{second}");
    let hash = second["shards"][0]["hash"].as_str().expect("a hash");
    let other = format!("{}{}", &hash[..hash.len() - 1], if hash.ends_with('0') { 1 } else { 0 });
    assert!(audit(&["--since", &other]).with_code(1).out.contains("another hash than at the earlier audit"));
    audit(&["--since", &hash[..hash.len() - 1]]).with_code(2);

    let dirs = dir.display().to_string();
    let copy = dir.join("copy").display().to_string();
    run(&["backup", &dirs, "--to", &copy]).with_code(0);
    run(&["audit", "--backup", &copy, "--since", hash]).with_code(0);
    forge(&Path::new(&copy).join("shard-1.journal").join(FIRST_FILE));
    let said = run(&["audit", "--backup", &copy]).with_code(1).out;
    assert!(said.contains(&format!("stamp {stamp}: the transfers change ")), "{said}");
    let refused = run(&["restore", &copy, "--to", &format!("{copy}-again")]).with_code(1).err;
    assert!(refused.contains(FIRST_FILE) && refused.contains("use another copy"), "{refused}");

    // The server sets the file aside sooner or later, and the audit fails before and after that.
    // One that overlaps the repair may list the files before it, and read them after it.
    forge(&all.place(2).join(FIRST_FILE));
    let ran = audit(&[]);
    let aside = all.place(2).join(format!("{FIRST_FILE}.rejected"));
    assert!(ran.code == Some(1) && ran.out.contains("D1, S2") || aside.exists(), "{ran:?}");
    eventually("the forged file is replaced", || {
        (aside.exists() && all.place(2).join(FIRST_FILE).exists()).then_some(())
    });
    assert!(audit(&[]).with_code(1).out.contains(&format!("D1, S2/{FIRST_FILE}.rejected: ")));
    std::fs::remove_file(aside).expect("a file");

    all.kill(6);
    assert!(audit(&[]).with_code(1).out.contains("D2, S6: not audited: "));
    for server in 1..=5 {
        all.kill(server);
    }
    run(&["audit", "--dirs", &dirs, "--since", hash]).with_code(0);
    let file = all.place(3).join(FIRST_FILE);
    let place = format!("{} at offset {}, stamp {stamp}: ", file.display(), forge(&file));
    let said = run(&["audit", "--dirs", &dirs]).with_code(1).out;
    assert!(said.contains(&place) && said.contains("fails with 1 difference;"), "{place}\n{said}");
}
