//! A compact encoding for the most frequent calls, the transactions of named accounts, and for
//! their usual answers, the stamps.
//!
//! ```text
//! calls    for each: tag u64, then the request as an entry of the log
//! stamps   for each: tag u64, nanoseconds u64, shard u16
//! ```
//!
//! One frame carries many calls or stamps. With a frame and a derived decoder for each, sending a
//! transfer would cost more than applying it.

use smallvec::SmallVec;
use zerocopy::little_endian::U64;
use zerocopy::{FromBytes, Immutable, IntoBytes, KnownLayout, Unaligned};

use crate::base::config::limits::VALUE_BYTES;
use crate::base::types::Value;
use crate::calls::{EncodedRequest, LedgerEntry, RequestPacker, StampRecord};
use crate::ledger::Stamp;

/// A frame takes no further call or stamp that would make it larger than this.
const FRAME_BYTES: usize = 32 * 1024;

/// The maximum number of stamps in a frame.
pub(crate) const MAX_STAMPS: usize = FRAME_BYTES / size_of::<Stamped>();

/// The tag of a call, and its request, unless that is invalid.
pub(crate) type NamedCall = (u64, Option<EncodedRequest>);

/// Appends a call to the payload that begins at the offset `start` of `out`. Returns `false`, and
/// appends nothing, if the call needs another frame.
#[inline]
pub(crate) fn put_call(out: &mut Vec<u8>, start: usize, tag: u64, request: &EncodedRequest) -> bool {
    let fits =
        out.len() == start || out.len() - start + size_of::<u64>() + request.bytes().len() <= FRAME_BYTES;
    if fits {
        out.extend_from_slice(&tag.to_le_bytes());
        out.extend_from_slice(request.bytes());
    }
    fits
}

/// Encodes as many of the first `requests` as fit into one sequence. Returns the sequence and the
/// number of requests in it. Their tags are 0.
pub(crate) fn encode_sequence<'a>(requests: impl Iterator<Item = &'a EncodedRequest>) -> (Value, usize) {
    let mut calls = Vec::new();
    let mut count = 0;
    for request in requests {
        let start = calls.len();
        if start > 0 && start + size_of::<u64>() + request.bytes().len() > VALUE_BYTES {
            break;
        }
        put_call(&mut calls, start, 0, request);
        count += 1;
    }
    (Value::from_slice(&calls), count)
}

pub(crate) fn decode_calls(mut payload: &[u8]) -> Option<Vec<NamedCall>> {
    let mut packer = RequestPacker::default();
    let mut tags = SmallVec::<_, 4>::new();
    while !payload.is_empty() {
        let (tag, rest) = payload.split_first_chunk()?;
        let entry = LedgerEntry::decode(rest)?;
        let is_valid = packer.push_untrusted(&entry)?;
        tags.push((u64::from_le_bytes(*tag), is_valid));
        payload = &rest[entry.bytes.len()..];
    }
    let mut requests = packer.finish().into_iter();
    Some(
        tags.into_iter()
            .map(|(tag, is_valid)| (tag, if is_valid { requests.next() } else { None }))
            .collect(),
    )
}

/// The answer to a call that has taken effect.
#[derive(Clone, Copy, Debug, FromBytes, IntoBytes, KnownLayout, Immutable, Unaligned)]
#[repr(C)]
pub(crate) struct Stamped {
    tag: U64,
    stamp: StampRecord,
}

impl Stamped {
    pub(crate) fn new(tag: u64, stamp: Stamp) -> Stamped {
        Stamped { tag: U64::new(tag), stamp: stamp.into() }
    }

    pub(crate) fn get(&self) -> (u64, Stamp) {
        (self.tag.get(), self.stamp.get())
    }
}

pub(crate) fn decode_stamps(payload: &[u8]) -> Option<Vec<Stamped>> {
    <[Stamped]>::ref_from_bytes(payload).ok().map(Vec::from)
}

#[cfg(test)]
mod tests {
    use std::time::Duration;

    use super::*;
    use crate::calls::entry::{put_entry, put_with_user};
    use crate::ledger::{Account, Amount, Date, Direction, Limit, Request};

    fn requests() -> Vec<Request> {
        let [a, b] = ["a/EUR", "Zoë/EUR"].map(|name| name.parse::<Account>().expect("a name"));
        let date = Date::new(2026, 11, 30).expect("a day");
        vec![
            Request::open(&a, Limit::NONE).memo("first"),
            Request::transfer("k", &a, &b, Amount::MAX).date(date).force(),
            Request::deposit("k", &b, Amount(128)),
            Request::withdraw("k", &b, Amount(1)),
            Request::transact("k", &b, []).and_transfer(&a, &b, Amount(1)).and_transfer(&b, &a, Amount(2)),
            Request::hold("k", &a, &b, Amount(5), Duration::from_secs(60)),
            Request::post("k", &a, &b, Amount(5)),
            Request::post("k", &a, &b, Amount(5)).replayed(),
            Request::transfer("k", &a, &b, Amount(300)).memo("m").reference("r"),
            Request::freeze(&a, Direction::In),
            Request::void("k", &a),
            Request::void("k", &a).request_key("own").reference("r"),
            Request::post("k", &a, &b, Amount(5)).request_key("k"),
            Request::cancel("k", &a).request_key("j"),
            Request::open(&a, Limit::NONE).request_key("Zoë"),
        ]
    }

    #[test]
    fn every_kind_of_request_comes_back() {
        // They fill several packs.
        let requests: Vec<Request> = requests().into_iter().cycle().take(200).collect();
        let mut bytes = vec![0];
        assert!((7..).zip(&requests).all(|(tag, request)| put_call(
            &mut bytes,
            1,
            tag,
            &EncodedRequest::new(request)
        )));
        let calls = decode_calls(&bytes[1..]).expect("calls");
        assert!(
            calls
                .into_iter()
                .map(|(tag, request)| (tag, request.expect("it is valid").decode()))
                .eq((7..).zip(requests))
        );
    }

    #[test]
    fn only_the_gateway_sets_the_user() {
        for request in requests() {
            let mut with_user = Vec::new();
            put_entry(&mut with_user, &request, "operator", |_| true);
            let encoded = EncodedRequest::new(&request);
            let mut added = Vec::new();
            put_with_user(&mut added, encoded.bytes(), "operator");
            assert_eq!(added, with_user);
            assert_eq!(decode_calls(&[&[0; 8], &with_user[..]].concat()), Some(vec![(0, Some(encoded))]));
        }
    }

    /// A retry is recognised by the bytes of its transfer (L5).
    #[test]
    fn a_padded_amount_gets_its_shortest_form() {
        let [a, b] = ["a/E", "b/E"].map(|name| name.parse::<Account>().expect("a name"));
        let encoded = EncodedRequest::from(Request::transfer("k", &a, &b, Amount(5)));
        let head = encoded.bytes().strip_suffix(b"\x05a/Eb/E").expect("the transfer comes last");
        let mut padded = [&[0; 8], head, b"\x85\0a/Eb/E"].concat();
        padded[8] += 1;
        assert_eq!(decode_calls(&padded), Some(vec![(0, Some(encoded))]));
    }

    /// A program that is not the library could send anything.
    #[test]
    fn a_damaged_call_is_refused_or_is_another_call() {
        for request in requests() {
            let mut bytes = Vec::new();
            put_call(&mut bytes, 0, 7, &EncodedRequest::new(&request));
            assert!((1..bytes.len()).all(|end| decode_calls(&bytes[..end]).is_none()), "{request}");
            for bit in 0..8 * bytes.len() {
                let mut wrong = bytes.clone();
                wrong[bit / 8] ^= 1 << (bit % 8);
                for other in decode_calls(&wrong).into_iter().flatten().filter_map(|(_, other)| other) {
                    assert!(other.decode().check().is_ok(), "{other:?}");
                    assert_eq!(other.bytes(), EncodedRequest::new(&other.decode()).bytes());
                    assert!(other.entry().is_valid(), "the leader has to accept {other:?}, too");
                }
            }
        }
    }

    #[test]
    fn only_a_single_call_may_exceed_the_size_of_a_frame() {
        let small = &EncodedRequest::new(&requests()[0]);
        let [from, to] =
            ["a", "b"].map(|letter| format!("{}/E", letter.repeat(90)).parse::<Account>().expect("a name"));
        let large = (0..999).fold(Request::transfer("k", &from, &to, Amount(1)), |all, _| {
            all.and_transfer(&from, &to, Amount(1))
        });
        let large = EncodedRequest::new(&large);
        let mut first = Vec::new();
        let mut second = Vec::new();
        assert!(put_call(&mut first, 0, 1, small) && !put_call(&mut first, 0, 2, &large));
        assert!(put_call(&mut second, 0, 2, &large) && !put_call(&mut second, 0, 3, small));
    }
}
