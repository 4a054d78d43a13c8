//! Handshakes on real sockets, with right and wrong certificates, and secrets that change.

use std::collections::VecDeque;
use std::io::{self, ErrorKind, Read, Write};
use std::os::unix::fs::PermissionsExt;
use std::time::{Duration, Instant, UNIX_EPOCH};

use mio::{Events, Poll, Token};
use tempfile::TempDir;

use super::certificate::Certificate;
use super::session::TlsSession;
use super::users::{User, UserRole, Users};
use super::*;
use crate::net::{BufferLimits, Connection, ReadStatus};
use crate::transport::authority::{Authority, usual_expiry};
use crate::transport::listen;
use crate::transport::listen::accept;

const S1: NodeId = NodeId(1);
const S2: NodeId = NodeId(2);
const LIMITS: BufferLimits = BufferLimits { frame_bytes: 1 << 20, send_bytes: 1 << 20 };
const TEST_TIMEOUT: Duration = Duration::from_secs(30);

fn a_minute_ago() -> i64 {
    UNIX_EPOCH.elapsed().expect("a clock").as_secs() as i64 - 60
}

fn issue(dir: &TempDir, subject: CertificateSubject, expires: i64) {
    let wanted = Certificate {
        subject,
        hosts: vec!["127.0.0.1".into()],
        generation: None,
        expires,
        serial: String::new(),
    };
    Authority::open(dir.path()).expect("an authority").issue(dir.path(), &wanted).expect("a certificate");
}

/// The secrets of a bank with two servers and one user.
fn secrets(expires: i64) -> TempDir {
    let dir = tempfile::tempdir().expect("a directory");
    Authority::open_or_create(dir.path(), rand::random()).expect("an authority");
    for subject in [
        CertificateSubject::Server(S1),
        CertificateSubject::Server(S2),
        CertificateSubject::User("alice".into()),
    ] {
        issue(&dir, subject, expires);
    }
    Users::default().store(dir.path()).expect("users");
    dir
}

fn of(dir: &TempDir, me: CertificateSubject) -> Arc<Security> {
    Arc::new(Security::new(dir.path().into(), true, me))
}

/// Two ends of a connection, and the poll that watches them.
struct Pair {
    poll: Poll,
    ends: [Connection; 2],
}

impl Pair {
    /// `dialler` connects to S1, and `acceptor` takes the connection.
    fn new(dialler: &Security, acceptor: &Arc<Security>) -> Pair {
        let poll = Poll::new().expect("a poll");
        let (listener, address) = listen(([127, 0, 0, 1], 0).into()).expect("a port");
        let dialled = Connection::connect_encrypted(address, LIMITS, dialler, S1).expect("a connection");
        let accepted = loop {
            if let crate::transport::listen::AcceptOutcome::Stream(stream, _) = accept(&listener) {
                break Connection::accepted(stream, LIMITS, Some(acceptor));
            }
        };
        let mut ends = [dialled, accepted];
        for (number, end) in ends.iter_mut().enumerate() {
            end.register(poll.registry(), Token(number)).expect("it is watched");
        }
        Pair { poll, ends }
    }

    /// Runs both ends until `done` holds. Returns the error of each end that failed.
    fn run(&mut self, mut done: impl FnMut(&mut [Connection; 2]) -> bool) -> [Option<String>; 2] {
        let mut events = Events::with_capacity(8);
        let mut failed = [None, None];
        while !done(&mut self.ends) && failed.iter().any(Option::is_none) {
            for (end, failed) in self.ends.iter_mut().zip(&mut failed).filter(|(_, failed)| failed.is_none())
            {
                let read = loop {
                    match end.fill() {
                        Ok(ReadStatus::More) if end.pending().len() < LIMITS.frame_bytes => {}
                        other => break other,
                    }
                };
                let flushed = end.flush();
                *failed = match (read, flushed) {
                    (Err(e), _) | (_, Err(e)) => Some(e.to_string()),
                    (Ok(ReadStatus::Eof), _) => Some("closed".into()),
                    _ => None,
                };
                if failed.is_some() {
                    // The other end must see the end of the stream.
                    let _ = end.end();
                }
            }
            if done(&mut self.ends) || failed.iter().all(Option::is_some) {
                break;
            }
            self.poll.poll(&mut events, Some(TEST_TIMEOUT)).expect("a poll");
            assert!(!events.is_empty(), "nothing happens any more: {failed:?}");
            for event in &events {
                self.ends[event.token().0].record_event(event);
            }
        }
        failed
    }
}

#[test]
fn both_ends_prove_their_names_and_exchange_frames_of_any_size() {
    let dir = secrets(usual_expiry());
    for (me, size) in
        [(CertificateSubject::Server(S2), 1), (CertificateSubject::User("alice".into()), 700_000)]
    {
        let mut pair = Pair::new(&of(&dir, me.clone()), &of(&dir, CertificateSubject::Server(S1)));
        let sent: Vec<u8> = (0..size).map(|n| (n % 251) as u8).collect();
        for end in &mut pair.ends {
            assert!(end.queue(7, |out| out.extend(&sent)));
        }
        let mut got = [false, false];
        let failed = pair.run(|ends| {
            for (end, got) in ends.iter_mut().zip(&mut got) {
                if let Ok(Some(frame)) = end.next_frame() {
                    assert!(frame.kind == 7 && frame.payload == sent);
                    *got = true;
                }
            }
            got == [true, true]
        });
        assert_eq!(failed, [None, None]);
        assert_eq!(
            pair.ends[0].peer_certificate().map(|shown| &shown.subject),
            Some(&CertificateSubject::Server(S1))
        );
        assert_eq!(pair.ends[1].peer_certificate().map(|shown| &shown.subject), Some(&me));
    }
}

#[test]
fn a_wrong_certificate_is_refused_with_its_cause() {
    let bank = secrets(usual_expiry());
    let other = secrets(usual_expiry());
    let old = secrets(a_minute_ago());
    let [s1, s2] = [S1, S2].map(CertificateSubject::Server);
    let alice = CertificateSubject::User("alice".into());
    let refusals = |dialler: &Security, acceptor: Arc<Security>| {
        Pair::new(dialler, &acceptor).run(|_| false).map(|failed| failed.unwrap_or_default())
    };
    for (dialler, acceptor, [told, noted]) in [
        (
            of(&bank, s2.clone()),
            of(&bank, s2.clone()),
            ["its certificate is for S2, not for S1", "it refuses"],
        ),
        (of(&bank, s2.clone()), of(&bank, alice), ["its certificate is for a user, not for", "it refuses"]),
        (
            of(&bank, s2.clone()),
            of(&other, s1.clone()),
            ["does not come from this bank's authority", "it refuses"],
        ),
        (of(&old, s2.clone()), of(&old, s1), ["its certificate has expired", "it refuses"]),
    ] {
        let [first, second] = refusals(&dialler, acceptor);
        assert!(first.contains(told) && second.contains(noted), "{first:?} {second:?}");
    }
}

/// Everything that an operator changes takes effect without a restart. A file that is written badly
/// changes nothing.
#[test]
fn changed_secrets_are_read_again() {
    let dir = secrets(usual_expiry());
    let user = User::new(UserRole::Read);
    let mut users = Users { by_name: [("alice".to_string(), user)].into(), ..Users::default() };
    users.store(dir.path()).expect("users");
    let security = of(&dir, CertificateSubject::Server(S1));
    assert_eq!(*security.users().expect("users"), users);
    users.by_name.clear();
    users.store(dir.path()).expect("users");
    let began = Instant::now();
    while *security.users().expect("users") != users {
        assert!(began.elapsed() < TEST_TIMEOUT);
    }
    std::fs::write(dir.path().join(users::FILE), "[alice]\nrole = \"king\"\n").expect("a file");
    let e = of(&dir, CertificateSubject::Server(S1)).users().expect_err("there is no such role").to_string();
    assert!(
        e.ends_with("users.toml:2: \"king\" is no role; there are monitor, read, transfer and operator"),
        "{e}"
    );
    assert_eq!(*security.users().expect("the earlier ones"), users);
}

/// Waits until `is_wanted` accepts the status of the secrets, and returns that status.
fn condition_when(security: &Security, is_wanted: impl Fn(&SecurityStatus) -> bool) -> SecurityStatus {
    let began = Instant::now();
    loop {
        let condition = security.status();
        if is_wanted(&condition) {
            return condition;
        }
        assert!(began.elapsed() < TEST_TIMEOUT, "{condition:?}");
        std::thread::sleep(Duration::from_millis(20));
    }
}

/// The remedy may be one that leaves the file as it is, such as a new mode for its directory.
#[test]
fn a_refused_file_is_tried_again_although_it_has_not_changed() {
    let dir = tempfile::tempdir().expect("a directory");
    let reloaded = Reloaded::new(vec![dir.path().join("file")]);
    assert_eq!(reloaded.get(|_| Ok::<_, &str>(1)), Ok(1.into()));
    std::fs::write(dir.path().join("file"), "2").expect("a file");
    let began = Instant::now();
    let mut attempts = 0;
    let mut read = |_: Option<&i32>| {
        attempts += 1;
        if attempts < 3 { Err("no access") } else { Ok(2) }
    };
    while reloaded.get(&mut read) == Ok(1.into()) {
        assert!(began.elapsed() < TEST_TIMEOUT);
        std::thread::sleep(Duration::from_millis(20));
    }
    assert_eq!(reloaded.refusal(), (None, 1), "two attempts with one result count once");
}

#[test]
fn a_good_certificate_stays_in_force_until_another_good_one_comes() {
    let s1 = CertificateSubject::Server(S1);
    let copy = |from: &TempDir, to: &TempDir, names: &[(&str, &str)]| {
        for (source, target) in names {
            std::fs::copy(from.path().join(source), to.path().join(target)).expect("a copy");
        }
    };
    let other = secrets(usual_expiry() - 1000);
    let all = [("S1.crt", "S1.crt"), ("S1.key", "S1.key"), ("ca.crt", "ca.crt")];
    type Spoil<'a> = &'a (dyn Fn(&TempDir) + Sync);
    let spoilers: [(Spoil, &str); 4] = [
        (&|dir| issue(dir, s1.clone(), a_minute_ago()), "S1.crt: has expired"),
        (&|dir| copy(&other, dir, &all[..2]), "S1.crt: does not come from an authority in ca.crt"),
        (&|dir| copy(&other, dir, &all), "ca.crt: is the authority of another bank"),
        (&|dir| copy(dir, dir, &[("S2.crt", "S1.crt"), ("S2.key", "S1.key")]), "of S2, not of S1"),
    ];
    let attempt = |spoil: Spoil, reason: &str| {
        let good = usual_expiry() - 2000;
        let renewed = usual_expiry();
        let dir = secrets(good);
        let server = of(&dir, s1.clone());
        let client = of(&dir, CertificateSubject::Server(S2));
        let authority = std::fs::read(dir.path().join("ca.crt")).expect("it");
        assert_eq!((server.status().refused, client.check().ok()), (Vec::new(), Some(())));
        spoil(&dir);
        let refused = condition_when(&server, |now| now.refused.iter().any(|why| why.contains(reason)));
        assert!(refused.failed_reloads > 0 && refused.expires == Some(good), "{refused:?}");
        assert_eq!(
            Pair::new(&client, &server).run(|ends| ends[1].peer_certificate().is_some()),
            [None, None]
        );
        std::fs::write(dir.path().join("ca.crt"), authority).expect("a file");
        issue(&dir, s1.clone(), renewed);
        let mended = condition_when(&server, |now| now.refused.is_empty());
        assert!(mended.expires == Some(renewed) && mended.authority_expires > mended.expires, "{mended:?}");
    };
    std::thread::scope(|scope| {
        for (spoil, reason) in spoilers {
            scope.spawn(move || attempt(spoil, reason));
        }
    });
}

#[test]
fn certificates_use_p256_and_last_at_most_825_days() {
    use x509_parser::oid_registry::OID_EC_P256;
    use x509_parser::prelude::{FromDer, X509Certificate};
    let dir = secrets(usual_expiry());
    for (name, days) in [("S1.crt", 825), ("alice.crt", 825), ("ca.crt", 3652)] {
        let chain = certificate::read_chain(&dir.path().join(name)).expect("a file");
        let (_, parsed) = X509Certificate::from_der(&chain[0]).expect("a certificate");
        let curve = parsed.public_key().algorithm.parameters.as_ref().and_then(|curve| curve.as_oid().ok());
        assert_eq!(curve, Some(OID_EC_P256), "{name}");
        let seconds = parsed.validity().not_after.timestamp() - parsed.validity().not_before.timestamp() + 1;
        assert!(((days - 2) * 86_400..=days * 86_400).contains(&seconds), "{name}: {seconds}");
    }
}

#[test]
fn secrets_that_others_can_read_are_refused() {
    let dir = secrets(usual_expiry());
    let key = dir.path().join("S1.key");
    std::fs::set_permissions(&key, std::fs::Permissions::from_mode(0o644)).expect("a mode");
    let e = of(&dir, CertificateSubject::Server(S1)).check().expect_err("others can read it").to_string();
    assert!(e.contains("S1.key: every user of this machine can read it; `chmod 600"), "{e}");
    let e = of(&dir, CertificateSubject::User("bob".into())).check().expect_err("there is none").to_string();
    assert!(e.contains("bob.crt: there is none") && e.contains("BANK_USER"), "{e}");
}

/// A socket in memory.
#[derive(Default)]
struct Wire {
    arrived: VecDeque<u8>,
    sent: Vec<u8>,
}

impl Read for Wire {
    fn read(&mut self, space: &mut [u8]) -> io::Result<usize> {
        if self.arrived.is_empty() { Err(ErrorKind::WouldBlock.into()) } else { self.arrived.read(space) }
    }
}

impl Write for Wire {
    fn write(&mut self, bytes: &[u8]) -> io::Result<usize> {
        self.sent.write(bytes)
    }

    fn flush(&mut self) -> io::Result<()> {
        Ok(())
    }
}

/// A server and a client in memory, whose handshake is done.
fn sessions() -> [(TlsSession, Wire); 2] {
    let dir = secrets(usual_expiry());
    let dialled = of(&dir, CertificateSubject::User("alice".into())).dial(S1).expect("a client");
    let accepted = of(&dir, CertificateSubject::Server(S1)).accept().expect("a server");
    let mut ends = [dialled.into(), accepted].map(|tls| (TlsSession::new(tls, None), Wire::default()));
    ends[0].0.send(&mut ends[0].1).expect("a first message");
    while ends.iter().any(|(_, wire)| !wire.sent.is_empty()) {
        exchange(&mut ends);
        assert_eq!(ends.each_mut().map(hear), [Err(ErrorKind::WouldBlock); 2]);
    }
    assert!(ends.iter().all(|(session, _)| session.is_established()));
    ends
}

fn exchange([one, other]: &mut [(TlsSession, Wire); 2]) {
    one.1.arrived.extend(std::mem::take(&mut other.1.sent));
    other.1.arrived.extend(std::mem::take(&mut one.1.sent));
}

fn hear((session, wire): &mut (TlsSession, Wire)) -> Result<usize, ErrorKind> {
    session.expect_input();
    session.read(wire, &mut [0; 100], false).map(|(count, _)| count).map_err(|e| e.kind())
}

/// Somebody flips a bit of a request or of its answer. If that looked like a refused certificate,
/// the client would assume that no server has read the request, and pay again.
#[test]
fn damaged_traffic_is_no_refusal() {
    for damaged in [0, 1] {
        let mut ends = sessions();
        let (session, wire) = &mut ends[damaged];
        assert_eq!(session.write(wire, b"a transfer").expect("room"), 10);
        *wire.sent.last_mut().expect("bytes") ^= 1;
        exchange(&mut ends);
        assert_eq!(hear(&mut ends[1 - damaged]), Err(ErrorKind::InvalidData));
        // The other end reports the error.
        exchange(&mut ends);
        assert_eq!(hear(&mut ends[damaged]), Err(ErrorKind::InvalidData));
    }
}

/// Trying all paths through a chain that an attacker has made up takes seconds.
#[test]
fn long_chains_are_refused_unread() {
    let dir = secrets(usual_expiry());
    let [own, authority] =
        ["alice.crt", "ca.crt"].map(|name| std::fs::read(dir.path().join(name)).expect("it"));
    let alice = CertificateSubject::User("alice".into());
    for (behind, refusal) in [(0, None), (1, None), (2, Some("does not come from this bank's authority"))] {
        let chain = [own.clone(), authority.repeat(behind)].concat();
        std::fs::write(dir.path().join("alice.crt"), chain).expect("a file");
        let mut pair = Pair::new(&of(&dir, alice.clone()), &of(&dir, CertificateSubject::Server(S1)));
        let [_, noted] = pair.run(|ends| ends[1].peer_certificate().is_some());
        assert_eq!(noted.is_some(), refusal.is_some(), "{noted:?}");
        assert!(noted.unwrap_or_default().contains(refusal.unwrap_or_default()));
    }
}
