//! The round trips and the disk reads that the transfer of a snapshot takes (Q7).

use super::*;
use crate::shard::disk_reads::DiskRead;
use crate::support::bulk::MAX_PARTS;

/// Sends a snapshot to a far server. With `keeps_only_latest`, the sender queues one request.
/// Returns the numbers of pieces and of round trips.
fn send_snapshot(keeps_only_latest: bool) -> (usize, usize) {
    let topology = Topology { accounts: 600, ..THREES };
    let timeouts = Timeouts::default();
    let blank = Bank::new(topology, ShardId(1));
    let mut ahead = blank.clone();
    ahead.apply(Slot(1), &Value::from_slice(&[]), &mut SlotEffects::default());
    let mut image = ahead.image(8);
    let info = image.info();
    let mut pieces: Vec<_> = (0..info.pieces()).map(|_| Some(Value(image.next_piece().into()))).collect();

    let mut now = Time(0);
    let replica = Replica::new(S1, vec![S1, S2], timeouts, now, 1, DurableState::default());
    let mut lagging = Shard::new(S1, topology, timeouts, now, replica, blank);
    let from_sender = |message: Message| Input::Peer { from: S2, message: message.into() };
    let mut out = Output::default();
    let mut round_trips = 0;
    while out.snapshot.is_none() {
        lagging.step(now, from_sender(Message::Snapshot(info)), &mut out);
        let mut reads = DiskReads::default();
        for (_, message) in out.paxos.now.drain(..) {
            let Message::GetPiece { slot, n } = message else { continue };
            if keeps_only_latest {
                reads = DiskReads::default();
            }
            reads.extend(Vec::new(), vec![ReadPiece { to: S1, slot, n }]);
        }
        assert!(!reads.is_empty(), "Q7: the transfer waits for a timeout");
        now = now + Duration::from_millis(150);
        round_trips += 1;
        while let Some(DiskRead::Piece(ReadPiece { slot, n, .. })) = reads.pop() {
            let bytes = pieces[n as usize].take().expect("Q7: each piece is read once");
            lagging.step(now, from_sender(Message::Piece { slot, n, bytes }), &mut out);
        }
    }
    (pieces.len(), round_trips)
}

#[test]
fn a_far_server_gets_a_window_of_pieces_in_each_round_trip() {
    let (pieces, round_trips) = send_snapshot(false);
    assert!(20 * round_trips <= pieces, "Q7: {round_trips} round trips for {pieces} pieces");
}

#[test]
fn a_sender_that_queues_one_request_sends_a_piece_in_each_round_trip() {
    let (pieces, round_trips) = send_snapshot(true);
    assert_eq!(round_trips, pieces);
}

#[test]
fn waiting_pieces_are_bounded_and_read_once_and_servers_take_turns() {
    let piece = |to, n| ReadPiece { to, slot: Slot(1), n };
    let last = MAX_PARTS as u64;
    let mut reads = DiskReads::default();
    reads.extend(Vec::new(), (0..=last).flat_map(|n| [piece(S1, n), piece(S1, n)]).collect());
    reads.extend(Vec::new(), vec![piece(S2, 0)]);
    let expected = [piece(S1, 1), piece(S2, 0)].into_iter().chain((2..=last).map(|n| piece(S1, n)));
    assert!(std::iter::from_fn(|| reads.pop()).eq(expected.map(DiskRead::Piece)), "Q7");
}
