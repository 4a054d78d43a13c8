//! The users of the bank (U1).

use super::*;
use crate::bank::{IncomingImage, begin_recovered};
use crate::base::config::Rules;
use crate::base::types::records::Records;
use crate::base::types::records::tests::records;

fn at_level(level: u32) -> Log {
    let (mut log, _) = Log::new();
    log.put(|out| command::put_level(out, Rules { level, locks: Locks::Shared }, ""));
    log
}

fn put_users(log: &mut Log, records: &Records) -> TxnStatus {
    log.put(|out| command::put_users(out, records))[0]
}

#[test]
fn a_shard_takes_only_newer_users_and_its_image_has_them() {
    let first = records(&[("a", 2, 90), ("b", 1, 5)]);
    let second = records(&[("a", 1, 3), ("b", 2, 0)]);
    let mut older = at_level(4);
    assert_eq!(put_users(&mut older, &first), TxnStatus::Invalid);
    assert!(older.bank.users().records().is_empty());

    let mut log = at_level(5);
    assert_eq!([put_users(&mut log, &first), put_users(&mut log, &second)], [TxnStatus::Done; 2]);
    assert_eq!(**log.bank.users().records(), records(&[("a", 2, 90), ("b", 2, 0)]));
    let mut image = log.bank.image(64);
    let mut incoming = IncomingImage::new(image.info(), &log.bank.topology, D1).expect("a sound size");
    while incoming.wanted().is_some() {
        assert!(incoming.push(&image.next_piece()));
    }
    assert_eq!(incoming.finish().expect("the same digest").users(), log.bank.users());
}

#[test]
fn a_recovery_gives_every_shard_the_changes_of_all() {
    let topology = at_level(5).bank.topology;
    let mut banks = [(D1, "a"), (ShardId(2), "b")].map(|(shard, key)| {
        let mut bank = Bank::new(topology, shard).with_shipped_rules();
        bank.users.merge(&records(&[("a", 1, 1), ("b", 1, 1)]));
        bank.users.merge(&records(&[(key, 2, 0)]));
        bank
    });
    begin_recovered(&mut banks, 1, |shards| shards.align()).expect("numbers for sessions");
    assert!(banks.iter().all(|bank| **bank.users().records() == records(&[("a", 2, 0), ("b", 2, 0)])));
}
