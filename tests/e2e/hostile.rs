//! Any input on a server's port may at most close its own connection. The server logs the reason
//! and is not affected otherwise.

use std::io::{ErrorKind, Read, Write};
use std::net::{Shutdown, SocketAddr, TcpStream};

use serde::Serialize;
use shardpaxosbank::config::{Topology, limits};
use shardpaxosbank::internal::admin::command::AdminCommand;
use shardpaxosbank::internal::codec::{self, Capabilities, Hello, Opener, kind};
use shardpaxosbank::internal::coordinator::message::ShardRequest;
use shardpaxosbank::internal::net::connections::Context;
use shardpaxosbank::internal::net::{FrameReader, encode};
use shardpaxosbank::internal::paxos::Message;
use shardpaxosbank::internal::shard::PeerMessage;
use shardpaxosbank::internal::sim::workload::SplitMix64;
use shardpaxosbank::internal::wal::{FileDisk, read_identity};
use shardpaxosbank::types::{Ballot, NodeId};

use crate::support::processes::{Guest, Processes};
use crate::support::{LIMIT, audit, audit_set, eventually, peak_memory_kb, put, run, set_text};

fn frame(kind: u8, payload: &[u8]) -> Vec<u8> {
    let mut bytes = Vec::new();
    encode(kind, &mut bytes, |out| out.extend_from_slice(payload));
    bytes
}

fn encoded(message: &impl Serialize) -> Vec<u8> {
    let mut payload = Vec::new();
    codec::encode(message, &mut payload);
    payload
}

fn hello(hello: &Hello) -> Vec<u8> {
    frame(kind::HELLO, &encoded(hello))
}

/// Sends bytes and, if `cut`, closes the sending direction. The server must close the connection.
/// Returns the rejection, if the server sent one.
fn attack(address: SocketAddr, bytes: &[u8], cut: bool) -> Option<String> {
    let mut stream = TcpStream::connect(address).expect("the server accepts connections");
    stream.set_read_timeout(Some(LIMIT)).expect("a limit");
    stream.set_write_timeout(Some(LIMIT)).expect("a limit");
    // The server may close the connection before everything is sent.
    let _ = stream.write_all(bytes);
    if cut {
        let _ = stream.shutdown(Shutdown::Write);
    }
    let mut answer = Vec::new();
    match stream.read_to_end(&mut answer) {
        Ok(_) => {}
        Err(e) if e.kind() == ErrorKind::ConnectionReset => {}
        Err(e) => panic!("the connection stays open ({e}) after {} bytes", bytes.len()),
    }
    if let Some(text) = answer.strip_prefix(b"-ERR ") {
        return Some(String::from_utf8_lossy(text).into());
    }
    let mut reader = FrameReader::new();
    let room = reader.space(answer.len());
    room[..answer.len()].copy_from_slice(&answer);
    reader.filled(answer.len());
    let frame = reader.next_frame(answer.len()).expect("what a server sends is sound")?;
    (frame.kind == kind::REJECT).then(|| codec::decode(frame.payload).expect("a text"))
}

/// A bank of three servers. S1 is attacked.
struct Bank {
    all: Processes,
    rng: SplitMix64,
}

impl Bank {
    fn start() -> Bank {
        let mut all = Processes::builder().prepare();
        all.launch_all(&[1, 2, 3]);
        all.found();
        Bank { all, rng: SplitMix64::new(1) }
    }

    fn complains_of(&mut self, reason: &str) {
        self.all.running[0].as_mut().expect("it runs").complains_of(reason);
    }

    /// Runs two transfers of 1, from account 1 to 2 and from 3 to 4.
    fn works(&self) {
        // The bank may still be electing a leader.
        let balance = || Guest::at(&self.address().to_string()).ask("BALANCE 1");
        eventually("a leader", || balance().starts_with(':').then_some(()));
        let rows = ["(1, 2, 1)", "(3, 4, 1)", "(1)"].map(String::from);
        let file = put(self.all.dir.path(), "some.csv", &set_text(1, &self.all.topology(), &rows));
        let ran = run(&["run", &file, "--config", &self.all.path, "--json"]).with_code(0);
        assert_eq!(ran.sets()[0]["performance"]["committed"], 2);
    }

    /// The identity of a server that runs on the disk of `server`. Servers reject any other disk.
    fn peer(&self, server: u16) -> Opener {
        let known = read_identity(&FileDisk::open_read_only(self.all.place(server.into())));
        let incarnation = known.map_or(7, |(identity, _)| identity.incarnation);
        Opener::Peer { server: NodeId(server), incarnation, process: 7 }
    }

    fn hello(&self, opener: Opener) -> Hello {
        let Context { cluster_id, topology, timeouts, .. } = self.all.config.context;
        Hello::new(cluster_id, topology, timeouts, NodeId(1), opener)
    }

    fn noise(&mut self, bytes: usize) -> Vec<u8> {
        (0..bytes).map(|_| self.rng.next_u64() as u8).collect()
    }

    fn address(&self) -> SocketAddr {
        self.all.config.context.addresses[&NodeId(1)].client.resolve().expect("a literal")[0]
    }

    /// Sends bytes to S1, which must close the connection and log `reason`. Returns the rejection.
    fn attack(&mut self, bytes: &[u8], reason: &str) -> Option<String> {
        let rejection = attack(self.address(), bytes, false);
        self.complains_of(reason);
        rejection
    }
}

#[cfg_attr(linux_calls, test)]
fn nothing_that_arrives_stops_the_bank() {
    let mut bank = Bank::start();
    bank.works();
    send_malformed_frames(&mut bank);
    send_damaged_hellos(&mut bank);
    send_hellos_of_strangers(&mut bank);
    // From here on, connections use the name of a stopped server.
    bank.all.kill(3);
    send_nonsense_after_a_hello(&mut bank);
    let waiting = announce_large_frames(&bank);
    bank.works();
    for server in bank.all.running.iter().flatten() {
        let peak = peak_memory_kb(server.id());
        assert!(peak < 100_000, "{peak} kB");
    }
    drop(waiting);
    bank.all.launch_all(&[3]);

    let check = put(bank.all.dir.path(), "audit.csv", &audit_set(1, &bank.all.topology()));
    let ran = run(&["run", &check, "--config", &bank.all.path, "--json"]).with_code(0);
    let stored = audit(&ran.sets()[0], &bank.all.topology());
    assert_eq!([1, 2, 3, 4].map(|a| stored[&a]), [98, 102, 98, 102]);
}

/// That command asks for no confirmation at level 9, because it knows no higher one.
#[test]
fn the_raise_level_of_0_9_0_does_not_end_a_hold() {
    let mut all = Processes::builder().servers(1).prepare();
    all.launch_with_level(1, 9);
    all.listens(1);
    all.found();
    let bank = Bank { all, rng: SplitMix64::new(1) };

    let is_held_after = |newest_version| {
        let capabilities = Capabilities { newest_version, ..Capabilities::up_to_level(9) };
        let frames = [
            hello(&bank.hello(Opener::Admin)),
            frame(kind::CAPABILITIES, &encoded(&capabilities)),
            frame(kind::ADMIN, &encoded(&AdminCommand::ReleaseLevel)),
        ];
        assert_eq!(first_answer(bank.address(), &frames.concat()), kind::REPORT);
        bank.all.place(1).join("hold-9").exists()
    };
    assert_eq!([19, 20].map(is_held_after), [true, false], "P8");
}

/// Programs of the wire versions 11 to 19 all send a hello of version 11. Only their capabilities
/// differ.
#[test]
fn openers_of_releases_before_0_9_0_are_refused_with_the_remedy() {
    let mut bank = Bank::start();
    bank.works();
    bank.all.kill(3);

    let capabilities = |newest_version| {
        frame(
            kind::CAPABILITIES,
            &encoded(&Capabilities { oldest_version: 11, newest_version, highest_level: 9 }),
        )
    };
    let resign = frame(
        kind::PEER,
        &encoded(&PeerMessage::from(Message::Resign { ballot: Ballot::new(1, NodeId(3)) })),
    );
    let probe = frame(kind::REQUEST, &encoded(&ShardRequest::Probe { request: 1, campaign: false }));
    let status = frame(kind::ADMIN, &encoded(&AdminCommand::Status));

    for (opener, message, answer) in
        [(Opener::Client, &probe, kind::RESPONSE), (Opener::Admin, &status, kind::REPORT)]
    {
        let begin = hello(&Hello { version: 11, ..bank.hello(opener) });
        let answer_to =
            |version| first_answer(bank.address(), &[&begin[..], &capabilities(version), message].concat());
        assert_eq!([18, 19].map(answer_to), [kind::REJECT, answer], "P4");
    }

    for (opener, message) in [(bank.peer(3), &resign), (Opener::Client, &probe), (Opener::Admin, &status)] {
        let begin = hello(&Hello { version: 11, ..bank.hello(opener) });
        for (version, announced) in [(18, capabilities(18)), (11, capabilities(11)), (11, Vec::new())] {
            // A peer is turned away without a reason until the server has missed the real S3.
            let frames = [&begin[..], &announced, message].concat();
            let said = eventually("a refusal", || attack(bank.address(), &frames, true));
            assert!(said.contains(&format!("it speaks wire version {version}, this is ")), "P4: {said}");
            assert!(said.contains("upgrade older commands and Rust programs"), "{said}");
            assert!(
                said.contains("servers upgrade one by one only from 0.9.0, so stop all servers"),
                "{said}"
            );
        }
    }
    bank.complains_of("servers upgrade one by one only from 0.9.0");

    bank.all.launch_all(&[3]);
    bank.works();
}

/// Sends `frames`, and returns the kind of the first frame that comes back.
fn first_answer(address: SocketAddr, frames: &[u8]) -> u8 {
    let mut stream = TcpStream::connect(address).expect("the server accepts connections");
    stream.set_read_timeout(Some(LIMIT)).expect("a limit");
    stream.write_all(frames).expect("it is read");

    let mut reader = FrameReader::new();
    loop {
        if let Some(frame) = reader.next_frame(limits::PEER_FRAME_BYTES).expect("a sound frame") {
            return frame.kind;
        }
        let count = stream.read(reader.space(limits::PEER_FRAME_BYTES)).expect("an answer");
        assert!(count > 0, "the server has closed the connection");
        reader.filled(count);
    }
}

/// Sends no frame at all, or a malformed one.
fn send_malformed_frames(bank: &mut Bank) {
    let closing = "closing the connection";
    // If the server closes a connection with unread input, the system resets it, and the answer may
    // be lost.
    let noise = bank.noise(100_000);
    bank.attack(&noise, closing);
    let said = bank.attack(b"*9999\r\n", closing);
    assert!(said.as_ref().is_some_and(|text| text.contains("Protocol error")), "{said:?}");
    for bytes in [
        vec![0; 64],
        [&5000u32.to_le_bytes()[..], &bank.noise(100)].concat(),
        frame(99, b"no such kind"),
        frame(kind::HELLO, b""),
        frame(kind::HELLO, &bank.noise(500)),
        frame(kind::REQUEST, &bank.noise(50)),
    ] {
        assert_eq!(bank.attack(&bytes, closing), None);
    }
}

/// Sends a hello that is truncated at any length, and one with any wrong byte.
fn send_damaged_hellos(bank: &mut Bank) {
    let address = bank.address();
    let sound = hello(&bank.hello(Opener::Client));
    for end in 1..sound.len() {
        assert_eq!(attack(address, &sound[..end], true), None);
    }
    bank.complains_of("in the middle of a frame");
    // The checksum reveals a wrong byte, or the hello stays incomplete.
    for at in 0..sound.len() {
        let mut bytes = sound.clone();
        bytes[at] ^= 0x40;
        // A change of these bytes makes the hello look like text, which is not a valid command.
        let said = attack(address, &bytes, true);
        assert!(said.is_none() || (2..4).contains(&at), "byte {at}: {said:?}");
    }
}

/// Sends valid hellos that do not belong here. They are refused with a reason.
fn send_hellos_of_strangers(bank: &mut Bank) {
    let client = bank.hello(Opener::Client);
    let topology = Topology { accounts: 11, ..client.topology };
    let other_disk = Opener::Peer { server: NodeId(2), incarnation: 7, process: 7 };
    for (wrong, reason) in [
        (Hello { magic: 1, ..client }, "does not speak this protocol"),
        (Hello { version: 77, ..client }, "version 77"),
        (Hello { cluster_id: 3, ..client }, "bank 00000000000000000000000000000003"),
        (Hello { topology, ..client }, "accounts: 11"),
        (Hello { to: NodeId(2), ..client }, "is meant for S2"),
        (bank.hello(bank.peer(1)), "S1 is no peer"),
        (bank.hello(bank.peer(9)), "S9 is no peer"),
    ] {
        let said = bank.attack(&hello(&wrong), reason).unwrap_or_default();
        assert!(said.contains(reason), "no {reason:?} in {said:?}");
    }

    // These get their reason once the real S2 has shown that it still runs.
    for (twin, reason) in [
        (other_disk, "another S2 runs, with another data directory"),
        (bank.peer(2), "another S2 runs, with a copy of this data directory"),
    ] {
        let said = eventually("a reason", || attack(bank.address(), &hello(&bank.hello(twin)), false));
        assert!(said.contains(reason), "no {reason:?} in {said:?}");
        bank.complains_of(reason);
    }
}

/// Sends invalid frames after a valid hello, in each role.
fn send_nonsense_after_a_hello(bank: &mut Bank) {
    for opener in [Opener::Client, Opener::Admin, bank.peer(3)] {
        let (own, limit) = match opener {
            Opener::Client => (kind::REQUEST, limits::CLIENT_FRAME_BYTES),
            Opener::Admin => (kind::ADMIN, limits::CLIENT_FRAME_BYTES),
            Opener::Peer { .. } => (kind::PEER, limits::PEER_FRAME_BYTES),
        };
        let begin = hello(&bank.hello(opener));
        for end in [
            [&[0x77; 8][..], &bank.noise(5000)].concat(),
            vec![0xff; 16],
            [&(limit as u32 + 1).to_le_bytes()[..], &[0; 100]].concat(),
            frame(99, b"no such kind"),
            frame(own, b""),
            frame(own, &[0xff; 300]),
            frame(own, &bank.noise(300)),
            frame(kind::RESPONSE, &bank.noise(30)),
            frame(kind::CAPABILITIES, &[0; 11]),
            begin.clone(),
        ] {
            let said = bank.attack(&[&begin[..], &end].concat(), "closing the connection");
            assert_eq!(said, None, "{opener:?}");
        }
    }
}

/// Opens connections that announce large frames and send little. They must use little memory,
/// however long they stay open.
fn announce_large_frames(bank: &Bank) -> Vec<TcpStream> {
    let opener = hello(&bank.hello(bank.peer(3)));
    let connect = |i: u32| {
        let mut stream = TcpStream::connect(bank.address()).expect("the server accepts connections");
        let announced = (limits::PEER_FRAME_BYTES as u32 - i).to_le_bytes();
        stream.write_all(&[&opener[..], &announced, &[0; 3000]].concat()).expect("it is read");
        stream
    };
    (0..100).map(connect).collect()
}
