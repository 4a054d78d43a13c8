//! An image restores the bank that it was taken from, and every other string of bytes is refused.

use proptest::prelude::*;

use super::*;
use crate::bank::SlotEffects;
use crate::bank::command::{self, SessionSpan};
use crate::bank::numbered::keys::KeyEntry;
use crate::bank::numbered::reservations::NumberedReservation;
use crate::bank::participant::session::SessionState;
use crate::bank::tables::hash_table::HashTable;
use crate::base::config::{Limits, Locks, Rules};
use crate::base::types::{AccountId, Session, Slot, Transfer, TxnId, Value};

const D1: ShardId = ShardId(1);
const PIECE: u32 = 256 * 1024;
const BOTH: [ShardId; 2] = [ShardId(1), ShardId(2)];

fn topology(accounts: u64) -> Topology {
    Topology { clusters: 2, servers_per_cluster: 1, accounts, initial_balance: 10 }
}

/// Applies a command to one transaction, described by its kind and two small numbers.
fn apply(bank: &mut Bank, accounts: u64, session: Session, (kind, seq, n): (u8, u64, u64)) {
    let mut bytes = Vec::new();
    let range = command::TxnRange { session, first: seq, count: 1 };
    let from = AccountId(n % 8 + 1);
    let to = AccountId((n + seq) % 8 + 1);
    let across = Transfer { from, to: AccountId(accounts / 2 + to.0), amount: 3 };
    match kind {
        0 if n.is_multiple_of(2) => command::with_client_id::put_open(&mut bytes),
        0 => command::put_open(&mut bytes),
        1 => command::put_transfers(&mut bytes, range, &[Transfer { from, to, amount: 2 }]),
        2 => command::put_prepare(&mut bytes, range, BOTH, &[across]),
        3 => command::put_outcome(&mut bytes, range, &[(n % 2) as u8]),
        4 => command::put_fence(&mut bytes, command::TxnRange { first: seq + 70_000 * (n % 2), ..range }),
        5 => command::put_mark(&mut bytes, session, seq),
        7 => {
            // Only sessions of other shards leave spans, and only with rules of level 1.
            let old = Session::new(ShardId(2), 100 + 7 * seq + n % 7);
            let span = SessionSpan { first: old.number(), last: old.number() + n % 3 };
            command::put_close(&mut bytes, old, 0);
            command::put_expire_span(&mut bytes, old, span);
            command::put_more_sessions(&mut bytes);
        }
        8 => {
            let id = TxnId { session, seq };
            let fingerprint = n.is_multiple_of(2).then_some(across.into());
            let back = Transfer { from: across.to, to: from, amount: n as i64 + 1 };
            command::put_transaction(&mut bytes, id, &BOTH, &[across, back], fingerprint, None);
        }
        _ => {
            let locks = if n.is_multiple_of(3) { Locks::Exclusive } else { Locks::Shared };
            command::put_level(&mut bytes, Rules { level: 1 + n as u32 % 2, locks }, "");
        }
    }
    bank.apply(bank.applied().next(), &Value(bytes.into()), &mut SlotEffects::default());
}

fn pieces(image: &StateImage) -> Vec<Vec<u8>> {
    let mut image = image.clone();
    (0..image.info().pieces()).map(|_| image.next_piece()).collect()
}

/// Returns the bank that a server builds from these pieces of an image, or its error.
fn taken(cut: SnapshotInfo, pieces: &[Vec<u8>], topology: Topology) -> Result<Bank, ImageError> {
    let mut incoming = IncomingImage::new(cut, &topology, D1).expect("a likely size");
    for (n, piece) in pieces.iter().enumerate() {
        assert_eq!(incoming.wanted(), Some(n as u64));
        assert!(incoming.push(piece), "piece {n}");
    }
    assert_eq!(incoming.wanted(), None);
    incoming.finish()
}

proptest! {
    #![proptest_config(ProptestConfig::with_cases(128))]

    /// P4: after any commands, the image of a bank makes an equal bank, even if the original
    /// continued in the meantime. The incremental digest equals the one that is computed from the
    /// whole state.
    #[test]
    fn an_image_gives_the_bank_back(
        steps in prop::collection::vec((0u8..10, 1u64..12, 0u64..40), 1..60),
        more in prop::collection::vec((0u8..10, 1u64..12, 0u64..40), 1..20),
        large in any::<bool>(),
        words in 1u32..9,
    ) {
        let topology = topology(if large { 20_000 } else { 16 });
        let piece = if large { 65_536 } else { 8 * words };
        let mut bank = Bank::new(topology, D1);
        let own = Session::new(D1, 1);
        let foreign = Session::new(ShardId(2), 7);
        let session = |n: u64| if n.is_multiple_of(3) { foreign } else { own };
        let apply = |bank: &mut Bank, session, step| apply(bank, topology.accounts, session, step);
        apply(&mut bank, own, (0, 1, 0));
        for step in steps {
            apply(&mut bank, session(step.2), step);
            let used: u64 = (1..=8).filter_map(|account| bank.balance(AccountId(account))).sum();
            prop_assert_eq!(u128::from(used + 10 * (topology.accounts / 2 - 8)), bank.total());
        }
        let image = bank.image(piece);
        let before = bank.clone();
        for step in &more {
            apply(&mut bank, session(step.2), *step);
        }
        let given = pieces(&image);
        prop_assert_eq!(given.iter().map(Vec::len).sum::<usize>() as u64, image.info().bytes);
        let again = taken(image.info(), &given, topology);
        prop_assert_eq!(again.as_ref(), Ok(&before));
        // Comparing banks ignores the sums of locked accounts. They were updated step by step in
        // one bank, and rebuilt in the other.
        let accounts = |bank: &Bank| (1..=8).map(AccountId).map(|a| (bank.balance(a), bank.locks_on(a))).collect::<Vec<_>>();
        prop_assert_eq!(again.as_ref().map(accounts), Ok(accounts(&before)));
        prop_assert_eq!(again.map(|bank| pieces(&bank.image(piece))), Ok(given));
    }

    /// Every flipped bit is detected, wherever it is.
    #[test]
    fn a_damaged_image_is_refused(at in any::<prop::sample::Index>(), bit in 0u8..8) {
        let topology = topology(16);
        let mut bank = Bank::new(topology, D1);
        let session = Session::new(D1, 1);
        for step in [(0, 1, 0), (2, 1, 1), (2, 2, 3), (1, 3, 4), (4, 4, 1), (3, 2, 1), (5, 2, 0)] {
            apply(&mut bank, 16, session, step);
        }
        for piece_bytes in [1 << 20, 32] {
            let image = bank.image(piece_bytes);
            let mut bytes = pieces(&image).concat();
            let at = at.index(bytes.len());
            bytes[at] ^= 1 << bit;
            let damaged: Vec<Vec<u8>> = bytes.chunks(piece_bytes as usize).map(<[u8]>::to_vec).collect();
            let taken = taken(image.info(), &damaged, topology);
            prop_assert!(taken.is_err(), "bit {} of byte {} makes {:?}", bit, at, taken);
        }
    }
}

#[test]
fn pieces_of_another_size_and_unlikely_images_are_refused() {
    let topology = topology(150_000);
    let image = Bank::new(topology, D1).image(PIECE);
    let cut = image.info();
    let pieces = pieces(&image);
    assert!(cut.pieces() > 2);
    let mut incoming = IncomingImage::new(cut, &topology, D1).expect("a likely size");
    assert!(!incoming.push(&pieces[0][1..]) && !incoming.push(&[]));
    assert!(incoming.push(&pieces[0]) && incoming.push(&pieces[1]));
    assert_eq!(incoming.wanted(), Some(2));
    assert!(incoming.finish().is_err(), "it is not complete");
    for bytes in [0, 75_000 * 8 - 1] {
        assert!(IncomingImage::new(SnapshotInfo { bytes, ..cut }, &topology, D1).is_err(), "{bytes}");
    }
    let other = SnapshotInfo { digest: cut.digest ^ 1, ..cut };
    assert!(
        taken(other, &pieces, topology).is_err_and(|e| e.to_string().starts_with("the digest after slot"))
    );
}

/// A snapshot is compared with its digest while it is written. Any wrong balance, lock or register
/// is detected.
#[test]
fn a_verifier_finds_what_differs_from_the_digest() {
    let mut bank = Bank::new(topology(20), D1);
    let session = Session::new(D1, 1);
    for step in [(0, 1, 0), (1, 1, 1), (2, 2, 4), (2, 3, 2), (3, 3, 1), (4, 4, 1), (1, 5, 6)] {
        apply(&mut bank, 20, session, step);
    }
    for piece_bytes in [8, 24, PIECE] {
        let image = bank.image(piece_bytes);
        let pieces = pieces(&image);
        let verify = |pieces: &[Vec<u8>]| {
            let mut verifier = ImageVerifier::new(image.info(), &topology(20), D1);
            pieces.iter().try_for_each(|piece| verifier.push(piece))
        };
        assert_eq!(verify(&pieces), Ok(()));
        for (n, at) in pieces.iter().enumerate().flat_map(|(n, p)| (0..p.len()).map(move |at| (n, at))) {
            let mut wrong = pieces.clone();
            wrong[n][at] ^= 1;
            assert!(verify(&wrong).is_err(), "byte {at} of piece {n}");
        }
    }
}

/// Clients cannot bring a session into a state whose image is refused.
#[test]
fn the_highest_mark_fits_into_an_image() {
    let mut bank = Bank::new(topology(20), D1);
    let session = Session::new(D1, 1);
    for step in [(0, 1, 0), (5, 1 << 60, 0), (4, 1 << 60, 2)] {
        apply(&mut bank, 20, session, step);
    }
    let image = bank.image(PIECE);
    assert_eq!(taken(image.info(), &pieces(&image), topology(20)), Ok(bank));
}

/// Every register of every session is set. Those in the window are in doubt, and all others have a
/// fingerprint.
#[test]
fn full_sessions_are_read_back() {
    let limits = Limits { session_window: 64, sessions: 3, more_sessions: 3, ..Limits::default() };
    let topology = topology(20);
    let mut bank = Bank::new(topology, D1).with_limits(&limits);
    let mut effects = SlotEffects::default();
    let mut apply = |bytes: Vec<u8>| bank.apply(bank.applied().next(), &Value(bytes.into()), &mut effects);
    let mut bytes = Vec::new();
    command::put_level(&mut bytes, Rules { level: 1, locks: Locks::Shared }, "");
    apply(bytes);
    for session in
        [1, 2].into_iter().flat_map(|issuer| (1..=3).map(move |n| Session::new(ShardId(issuer), n)))
    {
        let mut bytes = Vec::new();
        if session.shard() == D1 {
            command::with_client_id::put_open(&mut bytes);
        }
        for seq in 1..=200 {
            let range = command::TxnRange { session, first: seq, count: 1 };
            let transfer = Transfer { from: AccountId(11), to: AccountId(1), amount: 1 };
            match seq {
                ..=64 => command::put_prepare(&mut bytes, range, BOTH, &[transfer]),
                _ => command::with_client_id::put_fence(&mut bytes, range, &[transfer.into()]),
            }
        }
        apply(bytes);
    }
    assert_eq!((bank.sessions().count(), bank.locks().len()), (6, 6 * 64));
    let image = bank.image(64);
    assert_eq!(
        taken(image.info(), &pieces(&image), topology).map(|bank| bank.with_limits(&limits)),
        Ok(bank)
    );
}

/// Both copies of a duplicate part would contribute to the digest, but only one of them would be
/// kept.
#[test]
fn no_part_comes_twice() {
    let mut bank = Bank::new(topology(20), D1);
    let session = Session::new(D1, 1);
    let mut effects = SlotEffects::default();
    let mut bytes = Vec::new();
    command::put_open(&mut bytes);
    bank.apply(Slot(1), &Value(bytes.into()), &mut effects);
    let part = ImagePart::Session(session, Arc::new(SessionState::new(9)));
    let mut again = Vec::new();
    part.encode(&mut again);
    let image = bank.image(1 << 20);
    let piece = [pieces(&image).concat(), again].concat();
    let cut = image.info();
    let cut = SnapshotInfo {
        bytes: piece.len() as u64,
        digest: cut.digest.wrapping_add(part.contribution()),
        ..cut
    };
    assert!(taken(cut, &[piece], topology(20)).is_err_and(|why| why.to_string().contains("twice")));
}

/// The highest bit of a balance would say that its account is locked.
#[test]
fn no_balance_exceeds_all_money() {
    let part = ImagePart::Balances(1, vec![1 << 63]);
    assert!(Bank::blank(topology(20), D1).restore(part).is_err());
}

/// A later release may add fields to the rules, and parts that this release cannot decode.
#[test]
fn an_image_of_a_later_release_is_not_called_damaged() {
    let mut bank = Bank::new(topology(20), D1);
    apply(&mut bank, 20, Session::new(D1, 1), (6, 0, 2));
    let part = ImagePart::Rules(bank.rules());
    let mut rules = Vec::new();
    part.encode(&mut rules);
    let image = bank.image(1 << 20);
    let bytes = pieces(&image).concat();
    let at = bytes.windows(rules.len()).position(|found| found == rules).expect("the bank has rules");

    let later = [&[14, 0, 0, 0, 6, 0, 0, 0, 99, 0, 0, 0][..], &[7; 6], &[4, 0, 0, 0], &[99; 4]].concat();
    let piece = [&bytes[..at], &later, &bytes[at + rules.len()..]].concat();
    let cut = SnapshotInfo { bytes: piece.len() as u64, ..image.info() };
    let needed = NewerRules { level: 99, release: None };
    assert_eq!(taken(cut, &[piece], topology(20)), Err(ImageError::NewerRules(needed)));
}

/// A bank whose keys are all in one bucket, and its reservations too.
fn crowded_bank(keys: usize, reservations: usize) -> Bank {
    let mut bank = Bank::new(topology(20), D1);
    let transfer = Transfer { from: AccountId(1), to: AccountId(2), amount: 1 };
    let key = |n| KeyEntry { key: n as u128, contents: 7, is_done: true, since: 0 };
    let reservation =
        |n| NumberedReservation { key: (keys + n) as u128, transfer, until: 9, is_posting: false };
    for part in [
        ImagePart::Keys((0..keys).map(key).collect()),
        ImagePart::Reservations((0..reservations).map(reservation).collect()),
    ] {
        bank.restore(part).expect("new entries");
    }
    bank
}

#[test]
fn a_bucket_is_split_only_if_it_exceeds_the_largest_part() {
    // Such a part holds exactly 49 keys, or 41 reservations.
    let part_bytes = 12 + 41 * 49;
    for (keys, reservations, more_parts) in [(49, 41, 0), (50, 41, 1), (49, 42, 1), (2000, 2000, 40 + 48)] {
        let bank = crowded_bank(keys, reservations);
        let whole = bank.image(256);
        let split = bank.image_with(256, part_bytes);
        let read = |image: &StateImage| {
            let mut incoming = IncomingImage::new(image.info(), &topology(20), D1).expect("a likely size");
            incoming.verifier.max_part_bytes = part_bytes;
            for piece in &pieces(image) {
                assert!(incoming.push(piece));
            }
            incoming.finish()
        };
        assert_eq!(read(&split).as_ref(), Ok(&bank), "{keys} keys, {reservations} reservations");
        assert_eq!(split.info().bytes, whole.info().bytes + more_parts * ImagePart::Keys(Vec::new()).bytes());
        assert_eq!(pieces(&split) == pieces(&whole), more_parts == 0);
        assert_eq!(read(&whole).is_ok(), more_parts == 0);
    }
}

/// The decoder has a limit of its own, which the largest part must not exceed either.
#[cfg_attr(feature = "full", test)]
fn chosen_keys_cannot_make_an_image_unreadable() {
    let bank = crowded_bank(MAX_PART_BYTES / HashTable::<KeyEntry>::entry_bytes() as usize + 1, 0);
    let image = bank.image(PIECE);
    let taken = taken(image.info(), &pieces(&image), topology(20));
    assert_eq!(taken.map(|taken| taken == bank), Ok(true));
}
