//! Feeds the decoders that face strangers with broken input: `make fuzz MINUTES=60`.
//!
//! Each input begins as something valid, which the generator then cuts, repeats, mixes with other
//! inputs and fills with wrong numbers. No input may make a decoder panic or keep more memory than
//! its limit. Whether bytes arrive together or one by one must not matter, and a decoder that has
//! found a message must find the same one when more bytes follow.
//!
//! Exit status: 0 if everything held, 101 with the seed of the input if not.

#[path = "../../tests/core/digests/damage.rs"]
mod damage;
#[path = "../../tests/core/digests/log.rs"]
#[expect(dead_code, reason = "the fuzzer records no logs")]
mod log;

use std::process::ExitCode;
use std::sync::LazyLock;
use std::time::Duration;

use clap::{Parser, ValueEnum};
use rustix::time::{ClockId, clock_gettime};
use shardpaxosbank::config::{Timeouts, Topology};
use shardpaxosbank::internal::admin::command::AdminCommand;
use shardpaxosbank::internal::codec::{self, Capabilities, Hello, Opener};
use shardpaxosbank::internal::coordinator::Op;
use shardpaxosbank::internal::coordinator::message::ShardRequest;
use shardpaxosbank::internal::net::call::Call;
use shardpaxosbank::internal::net::{FrameReader, encode};
use shardpaxosbank::internal::node::http;
use shardpaxosbank::internal::resp;
use shardpaxosbank::internal::shard::witness::Testimony;
use shardpaxosbank::internal::sim::workload::SplitMix64;
use shardpaxosbank::ledger;
use shardpaxosbank::types::{AccountId, NodeId, Transfer, Value};

use self::damage::{apply_damaged, below, damage};
use self::log::Log;

#[derive(Clone, Copy, ValueEnum, Debug)]
enum Decoder {
    /// The division of a stream into frames.
    Frames,
    /// Requests of Redis clients, and their commands.
    Resp,
    /// Requests for pages, and their logins.
    Http,
    /// The contents of the first frames: hellos, capabilities, requests and calls.
    Hello,
    /// The blocks of clients, and the bank that applies them.
    Blocks,
}

#[derive(Parser)]
pub struct Args {
    /// Processor minutes for each decoder.
    #[arg(long, default_value_t = 1.0)]
    minutes: f64,
    /// Only this decoder.
    #[arg(long)]
    decoder: Option<Decoder>,
    /// Begin with this input, and end after it if `--minutes` is 0.
    #[arg(long, default_value_t = 0)]
    seed: u64,
}

pub fn run(args: &Args) -> ExitCode {
    let all = [Decoder::Frames, Decoder::Resp, Decoder::Http, Decoder::Hello, Decoder::Blocks];
    for decoder in args.decoder.map_or(all.to_vec(), |one| vec![one]) {
        let begun = processor_time();
        let span = Duration::from_secs_f64(args.minutes * 60.0);
        let mut seed = args.seed;
        let mut accepted = 0_u64;
        loop {
            let caught = std::panic::catch_unwind(|| feed(decoder, seed));
            let Ok(is_valid) = caught else {
                eprintln!("repeat it with --decoder {decoder:?} --seed {seed} --minutes 0");
                return ExitCode::from(101);
            };
            seed += 1;
            accepted += u64::from(is_valid);
            if seed.is_multiple_of(256) && processor_time() - begun >= span || span.is_zero() {
                break;
            }
        }
        println!("{decoder:?}: {} inputs, {accepted} of them with a valid message", seed - args.seed);
    }
    ExitCode::SUCCESS
}

/// The processor time of this process, which does not depend on what else the machine does.
fn processor_time() -> Duration {
    let time = clock_gettime(ClockId::ProcessCPUTime);
    Duration::new(time.tv_sec as u64, time.tv_nsec as u32)
}

/// Checks one input. Returns whether a message was found in it.
fn feed(decoder: Decoder, seed: u64) -> bool {
    let mut random = SplitMix64::new(seed);
    match decoder {
        Decoder::Frames => frames(&mut random),
        Decoder::Resp => redis(&mut random),
        Decoder::Http => http(&mut random),
        Decoder::Hello => hello(&mut random),
        Decoder::Blocks => blocks(&mut random),
    }
}

/// A text of these words, in any order.
fn words(random: &mut SplitMix64, all: &[&str], count: usize) -> Vec<Vec<u8>> {
    (0..count).map(|_| all[below(random, all.len())].as_bytes().to_vec()).collect()
}

/// The words of a request of named accounts. Some of them may stand in the place of others.
fn named_request(random: &mut SplitMix64) -> Vec<Vec<u8>> {
    const LINES: [&str; 9] = [
        "OPEN {a}:b/EUR LIMIT NONE",
        "DEPOSIT a/EUR 9223372036854775807 KEY é MEMO rent DATE 2028-02-29",
        "TRANSFER a/EUR world/EUR 10 KEY k FORCE",
        "TRANSACT a/EUR KEY k TRANSFER a/EUR b/EUR 1 TRANSFER c/USD d/USD 2",
        "TRANSACT 1 KEY k TRANSFER 1 2 3",
        "HOLD a/EUR b/EUR 5 KEY k TTL 60",
        "POST a/EUR b/EUR 4 KEY k",
        "FREEZE a/EUR OUT",
        "CANCEL a/EUR KEY k",
    ];
    let mut line = || LINES[below(random, LINES.len())].split(' ').collect::<Vec<_>>();
    let own = line();
    let others = line();
    let word = |word: &&str| match below(random, 12) {
        0 => others[below(random, others.len())].into(),
        _ => (*word).into(),
    };
    own.iter().map(word).collect()
}

// ---- the decoders ----

fn frames(random: &mut SplitMix64) -> bool {
    const LIMIT: usize = 4096;
    let stream = |random: &mut SplitMix64| {
        let mut bytes = Vec::new();
        for _ in 0..=below(random, 4) {
            let payload: Vec<u8> = (0..below(random, 600)).map(|_| random.next_u64() as u8).collect();
            encode(random.next_u64() as u8, &mut bytes, |out| out.extend(&payload));
        }
        bytes
    };
    let mut bytes = stream(random);
    let other = stream(random);
    damage(random, &mut bytes, &other);
    let mut read = |most: usize| {
        let mut reader = FrameReader::new();
        let mut found = Vec::new();
        let mut left = &bytes[..];
        loop {
            loop {
                match reader.next_frame(LIMIT) {
                    Ok(Some(frame)) => found.push((frame.kind, frame.payload.to_vec())),
                    Ok(None) => break,
                    Err(e) => return (found, Some(e.to_string())),
                }
            }
            if left.is_empty() {
                return (found, None);
            }
            let space = reader.space(LIMIT);
            assert!(!space.is_empty(), "no space, and no frame");
            let count = (1 + below(random, most)).min(left.len()).min(space.len());
            space[..count].copy_from_slice(&left[..count]);
            reader.filled(count);
            left = &left[count..];
            assert!(reader.capacity() <= 64 * LIMIT, "{} bytes of memory", reader.capacity());
        }
    };
    let at_once = read(usize::MAX);
    assert_eq!(at_once, read(7), "the frames depend on the sizes of the reads");
    !at_once.0.is_empty()
}

fn redis(random: &mut SplitMix64) -> bool {
    const WORDS: [&str; 28] = [
        "TRANSFER",
        "transfer",
        "BALANCE",
        "HOLD",
        "POST",
        "VOID",
        "HISTORY",
        "HELLO",
        "AUTH",
        "MULTI",
        "EXEC",
        "KEY",
        "ID",
        "TTL",
        "COUNT",
        "LOCAL",
        "FULL",
        "SETNAME",
        "D1-2:7",
        "1",
        "007",
        "-1",
        "9223372036854775808",
        "\"",
        "é",
        "CONFIG",
        "GET",
        "*?*",
    ];
    let request = |random: &mut SplitMix64| {
        let count = 1 + below(random, 8);
        let args = if below(random, 2) == 0 { words(random, &WORDS, count) } else { named_request(random) };
        if below(random, 3) == 0 {
            return [args.join(&b' '), b"\r\n".to_vec()].concat();
        }
        let bulk = |arg: &Vec<u8>| [format!("${}\r\n", arg.len()).as_bytes(), arg, b"\r\n"].concat();
        [format!("*{}\r\n", args.len()).into_bytes(), args.iter().flat_map(bulk).collect()].concat()
    };
    let mut bytes = request(random);
    let other = request(random);
    damage(random, &mut bytes, &other);
    let decoded = resp::decode(&bytes);
    if let Ok(Some((args, size))) = &decoded {
        assert!(*size > 0 && *size <= bytes.len() && *size <= resp::codec::MAX_REQUEST_BYTES);
        assert_eq!(resp::decode(&bytes[..*size]), decoded, "what follows a request changes it");
        // Every shorter part is incomplete, or the start of the same request.
        let cut = below(random, *size);
        assert_eq!(resp::decode(&bytes[..cut]), Ok(None), "a part of a request is taken for a whole one");
        match resp::parse(args) {
            Ok(_) => return true,
            Err(failure) => {
                let mut text = Vec::new();
                resp::Reply::from(failure).encode(resp::Protocol::Resp3, &mut text);
                let lines = text.iter().filter(|byte| **byte == b'\n').count();
                assert!(lines == 1 && text.ends_with(b"\r\n"), "an error has one line: {text:?}");
            }
        }
    } else if decoded == Ok(None) {
        assert!(bytes.len() < resp::codec::MAX_REQUEST_BYTES, "a request has no end");
    }
    false
}

fn http(random: &mut SplitMix64) -> bool {
    const HEADERS: [&str; 8] = [
        "Host: bank",
        "Authorization: Basic QWxhZGRpbjpvcGVuIHNlc2FtZQ==",
        "authorization: basic",
        "Authorization: Bearer x",
        "Accept: */*",
        "X: \u{e9}",
        "Authorization: Basic ====",
        "Content-Length: 18446744073709551615",
    ];
    const FIRST: [&str; 6] = [
        "GET / HTTP/1.1",
        "HEAD /status HTTP/1.0",
        "GET /console.json?account=1&txn=D1-2:7 HTTP/1.1",
        "POST /metrics HTTP/1.1",
        "GET /livez",
        "GET http://bank/ HTTP/1.1",
    ];
    let request = |random: &mut SplitMix64| {
        let count = below(random, 70);
        let mut lines = words(random, &FIRST, 1);
        lines.extend(words(random, &HEADERS, count));
        [lines.join(&b"\r\n"[..]), b"\r\n\r\n".to_vec()].concat()
    };
    let mut bytes = request(random);
    let other = request(random);
    damage(random, &mut bytes, &other);
    let parsed = http::parse_request(&bytes);
    if let Ok(Some(request)) = &parsed {
        let longer = [&bytes, &other[..]].concat();
        assert!(matches!(http::parse_request(&longer), Ok(Some(again)) if again == *request));
    } else if matches!(parsed, Ok(None)) {
        assert!(bytes.len() < http::HEAD_BYTES, "a request has no end");
    }
    matches!(parsed, Ok(Some(_)))
}

fn hello(random: &mut SplitMix64) -> bool {
    let topology = Topology::default();
    let timeouts = Timeouts::default();
    let message = |random: &mut SplitMix64| {
        let mut bytes = Vec::new();
        let transfers =
            |count: usize| vec![Transfer { from: AccountId(1), to: AccountId(2), amount: 3 }; count];
        match below(random, 5) {
            0 => {
                let peer = Opener::Peer { server: NodeId(2), incarnation: 5, process: 6 };
                let opener = [peer, Opener::Client, Opener::Admin][below(random, 3)];
                codec::encode(&Hello::new(7, topology, timeouts, NodeId(1), opener), &mut bytes);
            }
            1 => codec::encode(
                &Capabilities::up_to_level(shardpaxosbank::config::rules::HIGHEST_LEVEL),
                &mut bytes,
            ),
            2 => codec::encode(
                &ShardRequest::Submit { request: 1, blocks: Value(vec![7; 40].into()) },
                &mut bytes,
            ),
            3 => {
                let [from, to] = ["a/EUR", "b/EUR"].map(|name| name.parse().expect("a name"));
                let request = ledger::Request::transfer("k", &from, &to, ledger::Amount(3)).memo("rent");
                let op = Op::Ledger { request: request.into(), user: "".into() };
                codec::encode(&Call::Op { tag: 1, op }, &mut bytes);
            }
            _ => {
                let op = Op::Transaction { id: None, transfers: transfers(below(random, 9)).into() };
                codec::encode(&Call::Op { tag: 1, op }, &mut bytes);
            }
        }
        bytes
    };
    let mut bytes = message(random);
    let other = message(random);
    damage(random, &mut bytes, &other);
    let hello = codec::decode::<Hello>(&bytes);
    if let Ok(hello) = &hello {
        let mut again = Vec::new();
        codec::encode(hello, &mut again);
        assert_eq!(again, bytes, "two encodings of one hello");
        // It must not panic, whatever the hello claims.
        let _ = hello.check(&Hello::new(7, topology, timeouts, NodeId(1), hello.opener), &topology.roster());
    }
    let others = [
        codec::decode_prefix::<(Capabilities, Option<Testimony>)>(&bytes).is_ok(),
        codec::decode::<ShardRequest>(&bytes).is_ok(),
        codec::decode::<Call>(&bytes).is_ok_and(|call| match call {
            Call::Op { op: Op::Ledger { request, .. }, .. } => request.decode().check().is_ok(),
            _ => true,
        }),
        codec::decode::<AdminCommand>(&bytes).is_ok(),
    ];
    hello.is_ok() || others.contains(&true)
}

fn blocks(random: &mut SplitMix64) -> bool {
    static LOGS: LazyLock<Vec<Log>> = LazyLock::new(Log::stored);
    let log = &LOGS[below(random, LOGS.len())];
    let mut applied = 0;
    apply_damaged(log, random, |_| applied += 1);
    applied > 0
}
