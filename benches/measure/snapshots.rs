//! How long a snapshot blocks a server in the worst cases: `cargo bench --bench measure --
//! snapshots`. First, clients have used up all ids of 1024 sessions of each of three shards. Then,
//! they have opened all sessions for which there is room, and used a few ids of each. At last, the
//! bank remembers the keys of a million transfers.
//!
//! The server's loop does each of these steps between two turns, so clients notice the longest one
//! as a pause.

use std::time::{Duration, Instant};

use shardpaxosbank::config::{Locks, Rules, Topology, limits};
use shardpaxosbank::internal::bank::command::{self, AttemptKey, Intent, TxnRange};
use shardpaxosbank::internal::bank::{
    Bank, ImageVerifier, IncomingImage, SlotEffects, StateImage, client_id_window,
};
use shardpaxosbank::types::{AccountId, Session, ShardId, Transfer, TxnId, Value};

const RUNS: u64 = 5;
const TOPOLOGY: Topology =
    Topology { clusters: 3, servers_per_cluster: 3, accounts: 3_000_000, initial_balance: 1_000_000 };
const SHARD: ShardId = ShardId(1);

fn print(what: &str, longest: Duration, rest: &str) {
    println!("{what:<58} {:>8.2} ms{rest}", longest.as_secs_f64() * 1e3);
}

fn timed<T>(act: impl FnOnce() -> T) -> (Duration, T) {
    let begun = Instant::now();
    let result = act();
    (begun.elapsed(), result)
}

/// The sessions and ids that clients have used before the first snapshot.
#[derive(Clone, Copy)]
struct Use {
    /// The number of sessions of each shard.
    sessions: u64,
    /// The number of ids that were used in each session.
    ids: u64,
}

impl Use {
    fn all(self) -> impl Iterator<Item = Session> {
        let numbers = 1..=self.sessions;
        TOPOLOGY
            .roster()
            .shards()
            .flat_map(move |issuer| numbers.clone().map(move |n| Session::new(issuer, n)))
    }

    /// As many sessions as a slot has room for, far apart from each other.
    fn some(self) -> impl Iterator<Item = Session> {
        self.all().step_by(self.sessions as usize / limits::SESSIONS)
    }
}

fn put_named(out: &mut Vec<u8>, session: Session, first: u64, count: u64) {
    let account = |n: u64| AccountId(1 + (session.0 + n) % 1_000_000);
    let transfer = |seq| Transfer { from: account(seq), to: account(seq + 1), amount: 1 };
    let transfers: Vec<Transfer> = (first..first + count).map(transfer).collect();
    command::with_client_id::put_transfers(out, TxnRange { session, first, count: count as u32 }, &transfers);
}

fn apply(bank: &mut Bank, bytes: Vec<u8>) -> Duration {
    let value = Value(bytes.into());
    let mut effects = SlotEffects::default();
    timed(|| bank.apply(bank.applied().next(), &value, &mut effects)).0
}

fn bank_after(before: Use) -> Bank {
    let mut bank = Bank::new(TOPOLOGY, SHARD);
    if before.sessions > limits::SESSIONS as u64 {
        let mut bytes = Vec::new();
        command::put_level(&mut bytes, Rules { level: 1, locks: Locks::Shared }, "");
        command::put_more_sessions(&mut bytes);
        apply(&mut bank, bytes);
    }
    for session in before.all() {
        let mut bytes = Vec::new();
        if session.shard() == SHARD {
            command::with_client_id::put_open(&mut bytes);
        }
        put_named(&mut bytes, session, 1, before.ids);
        apply(&mut bank, bytes);
    }
    bank
}

const KEYS: u64 = 1_000_000;
/// The number of transfers with keys in each slot.
const SLOT: u64 = 1000;

/// Transfers with keys of 16 bytes. The numbers of the first and of all others follow from `slot`.
fn put_keyed(out: &mut Vec<u8>, slot: u64) {
    let session = Session::new(SHARD, 1);
    let first = 1 + slot * SLOT;
    command::put_mark(out, session, first - 1);
    for seq in first..first + SLOT {
        let account = AccountId(1 + seq % 999_999);
        let transfer = Transfer { from: account, to: AccountId(account.0 + 1), amount: 1 };
        let text = format!("order-{seq:010}");
        let contents = u128::from(seq);
        let key = AttemptKey { account, text: text.as_bytes(), contents, until: 1, intent: Intent::Pay };
        command::put_transaction(out, TxnId { session, seq }, &[SHARD], &[transfer], None, Some(key));
    }
}

fn bank_with_keys() -> Bank {
    let mut bank = Bank::new(TOPOLOGY, SHARD);
    let mut bytes = Vec::new();
    command::put_level(&mut bytes, Rules { level: 2, locks: Locks::Shared }, "");
    command::put_open(&mut bytes);
    apply(&mut bank, bytes);
    for slot in 0..KEYS / SLOT {
        let mut bytes = Vec::new();
        put_keyed(&mut bytes, slot);
        apply(&mut bank, bytes);
    }
    bank
}

/// Writes an image and restores a bank from it. Returns the longest step of each, and the new bank.
fn write_and_read(mut image: StateImage) -> (Duration, Duration, Bank) {
    let cut = image.info();
    let mut verifier = ImageVerifier::new(cut, &TOPOLOGY, SHARD);
    let mut incoming = IncomingImage::new(cut, &TOPOLOGY, SHARD).expect("a likely size");
    let mut written = Duration::ZERO;
    let mut read = Duration::ZERO;
    for _ in 0..cut.pieces() {
        let (took, piece) = timed(|| {
            let piece = image.next_piece();
            verifier.push(&piece).expect("the state that was cut");
            piece
        });
        written = written.max(took);
        read = read.max(timed(|| assert!(incoming.push(&piece))).0);
    }
    let (end, _) = timed(|| drop(image));
    let (finish, bank) = timed(|| incoming.finish().expect("the state that was cut"));
    (written.max(end), read.max(finish), bank)
}

pub fn run() {
    let window = client_id_window(limits::SESSION_WINDOW);
    for before in [
        Use { sessions: limits::SESSIONS as u64, ids: window - RUNS },
        Use { sessions: limits::MORE_SESSIONS as u64, ids: 4 },
    ] {
        let (took, bank) = timed(|| bank_after(before));
        let names = before.all().count() as u64 * before.ids;
        let seconds = took.as_secs_f64();
        println!(
            "{names} named transfers in {} sessions, applied in {seconds:.1} s",
            bank.sessions().count()
        );
        measure(bank, "transfers in 3072 sessions", |bytes, run| {
            for session in before.some() {
                put_named(bytes, session, before.ids + 1 + run, 1);
            }
        });
        println!();
    }
    let (took, bank) = timed(bank_with_keys);
    let known = bank.keys().table.len();
    assert_eq!(known as u64, KEYS);
    println!("{known} transfers with keys, applied in {:.1} s", took.as_secs_f64());
    measure(bank, "1000 transfers with keys", |bytes, run| put_keyed(bytes, KEYS / SLOT + run));
}

/// `put_next` writes the slot that follows a cut, so that the image has something to copy.
fn measure(mut bank: Bank, slot: &str, put_next: impl Fn(&mut Vec<u8>, u64)) {
    println!("{:<58} {:>11}", "", "longest");
    let [mut cuts, mut firsts, mut seconds, mut drops] = [Duration::ZERO; 4];
    for run in 0..RUNS {
        let (cut, image) = timed(|| bank.image(limits::PIECE_BYTES));
        let mut bytes = Vec::new();
        put_next(&mut bytes, run);
        let first = apply(&mut bank, bytes.clone());
        let second = apply(&mut bank, bytes);
        let (dropped, ()) = timed(|| drop(image));
        cuts = cuts.max(cut);
        firsts = firsts.max(first);
        seconds = seconds.max(second);
        drops = drops.max(dropped);
    }
    print("the cut", cuts, "");
    let others = format!(" ({:.2} ms if there was no cut)", seconds.as_secs_f64() * 1e3);
    print(&format!("the next slot, with {slot}"), firsts, &others);
    print("a cut is given up, and its memory", drops, "");
    let image = bank.image(limits::PIECE_BYTES);
    let bytes = format!(" ({} MB in all)", image.info().bytes / 1_000_000);
    let (written, read, copy) = write_and_read(image);
    print("a piece is made and verified", written, &bytes);
    print("a piece of another server's is taken in", read, "");
    assert!(copy == bank, "the same state");
    let mut steps = 1;
    let mut longest = Duration::ZERO;
    let (begun, mut replaced) = timed(|| std::mem::replace(&mut bank, copy).image(limits::PIECE_BYTES));
    loop {
        let (took, more) = timed(|| replaced.free_some());
        longest = longest.max(took);
        if !more {
            break;
        }
        steps += 1;
    }
    print("a state makes way for another server's", begun.max(longest), &format!(" ({steps} steps)"));
}
