//! A shard that remembers as many keys as it may.

use crate::support::eventually;
use crate::support::processes::{Guest, Processes};

/// All requests are under way before any server can know that the shard is full.
#[test]
fn a_burst_of_transfers_takes_no_more_keys_than_configured() {
    let all = Processes::builder().settings("[keep]\nkeys = 20").start();
    let mut guest = Guest::of(&all, 1);
    let transfer = |key| format!("TRANSFER 1 2 1 KEY order-{key}");
    eventually("the first key", || (guest.ask(&transfer(0)) == "+OK").then_some(()));
    for key in 1..80 {
        guest.send(&transfer(key));
    }
    let replies: Vec<String> = (1..80).map(|_| guest.reply()).collect();
    for (key, mut reply) in (1..80).zip(replies) {
        // A change of leader may leave the outcome open.
        let reply = eventually("a definite reply", || {
            if reply.starts_with("-UNKNOWN") {
                reply = guest.ask(&transfer(key));
                return None;
            }
            Some(reply.clone())
        });
        assert!(reply == "+OK" || reply.starts_with("-BUSY") && reply.contains("[keep] keys"), "{reply}");
    }
    assert_eq!([guest.ask(&transfer(0)), guest.ask("BALANCE 2")], ["+OK", ":120"]);
}
