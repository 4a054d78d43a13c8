//! The forms that serde gives to requests and entries of named accounts. They are frozen without
//! fields for a reference, a link to another entry, a request key and the flag of a replayed
//! request, so these values are packed into other fields. Programs may have stored both forms, and
//! a single call carries a request without a section in this one. Nothing is ever added here: new
//! fields travel in [sections](super::sections).
//!
//! ```text
//! labels    the link as a stamp, a space, the reference
//! request   in place of the account: [CR, size of the request key, CR, request key],
//!           [tab if replayed], name, [line break, labels]
//! entry     after the indexes of its transfers: [0x8000 if replayed], [0x8001 or 0x8002 for a
//!           freeze in or out], 0x8100 plus each byte of the request key,
//!           [0xffff, labels in UTF-16]
//! ```
//!
//! The link is the stamp of a reversed transaction. In a `POST`, it may instead be the hash of the
//! idempotency key, which lies beyond all stamps and is written with a leading `#`.

use serde::{Deserialize, Deserializer, Serialize, Serializer, de, ser};
use smallvec::SmallVec;
use smol_str::{SmolStr, format_smolstr};

use crate::base::codec::encode_as;
use crate::ledger::{Annex, Date, Direction, Kind, Labels, Link, NamedTransfer, Request};

fn encode_labels(labels: &Labels) -> String {
    let sign = if labels.post_key().is_some() { "#" } else { "" };
    let link = labels.link().map(|link| link.to_stored().to_text()).unwrap_or_default();
    format!("{sign}{link} {}", labels.reference())
}

fn decode_labels(text: &str) -> Labels {
    let (link, reference) = text.split_once(' ').unwrap_or_default();
    Labels::new(reference, link.trim_start_matches('#').parse().ok().map(Link::from_stored))
}

#[derive(Serialize, Deserialize)]
#[serde(rename = "Request")]
struct FrozenLedgerRequest {
    kind: Kind,
    /// The name of the account, with what the layout lacks. No name contains a control character.
    account: SmolStr,
    transfers: SmallVec<NamedTransfer, 1>,
    key: Option<SmolStr>,
    memo: SmolStr,
    date: Option<Date>,
    is_forced: bool,
}

impl Serialize for Request {
    fn serialize<S: Serializer>(&self, serializer: S) -> Result<S::Ok, S::Error> {
        let Request { kind, account, transfers, key, memo, date, is_forced, is_replayed, labels, .. } =
            self.clone();
        if !labels.later_fields().0.is_empty() {
            return Err(ser::Error::custom("the serde form of a request has no place for metadata"));
        }

        let mut account = match labels.is_empty() {
            true => account.as_str().into(),
            false => format_smolstr!("{account}\n{}", encode_labels(&labels)),
        };
        if is_replayed {
            account = format_smolstr!("\t{account}");
        }
        if let Some(key) = Some(labels.request_key()).filter(|key| !key.is_empty()) {
            account = format_smolstr!("\r{}\r{key}{account}", key.len());
        }
        FrozenLedgerRequest { kind, account, transfers, key, memo, date, is_forced }.serialize(serializer)
    }
}

impl<'de> Deserialize<'de> for Request {
    fn deserialize<D: Deserializer<'de>>(deserializer: D) -> Result<Request, D::Error> {
        let FrozenLedgerRequest { kind, account, transfers, key, memo, date, is_forced } =
            FrozenLedgerRequest::deserialize(deserializer)?;
        let (request_key, account) = split_request_key(&account).unwrap_or(("", &account));
        let is_replayed = account.starts_with('\t');
        let account = account.trim_prefix('\t');
        let (name, mut labels) = match account.split_once('\n') {
            Some((name, labels)) => (name, decode_labels(labels)),
            None => (account, Labels::default()),
        };
        labels.set_request_key(request_key);
        let account = name.parse().map_err(de::Error::custom)?;
        Ok(Request {
            kind,
            account,
            transfers,
            key,
            memo,
            date,
            is_forced,
            is_replayed,
            labels,
            handling: Default::default(),
        })
    }
}

fn split_request_key(text: &str) -> Option<(&str, &str)> {
    let (bytes, rest) = text.strip_prefix('\r')?.split_once('\r')?;
    rest.split_at_checked(bytes.parse().ok()?)
}

/// An [`Annex`] as one list of numbers. The first ones are the index of each transfer in its
/// request.
#[derive(Serialize, Deserialize)]
#[serde(transparent)]
struct FrozenAnnex(Vec<u16>);

/// These flags follow the indexes of the transfers.
const REPLAYED: u16 = 0x8000;
const FREEZES_IN: u16 = 0x8001;
const FREEZES_OUT: u16 = 0x8002;
/// The high byte of a number whose low byte belongs to the request key.
const KEY_BYTE: u8 = 0x81;
/// The labels follow this number, in UTF-16.
const SEPARATOR: u16 = u16::MAX;

encode_as!(Annex => FrozenAnnex);

impl From<&Annex> for FrozenAnnex {
    fn from(annex: &Annex) -> FrozenAnnex {
        let mut numbers = annex.places.clone();
        if annex.is_replayed {
            numbers.push(REPLAYED);
        }
        match annex.direction {
            Some(Direction::In) => numbers.push(FREEZES_IN),
            Some(Direction::Out) => numbers.push(FREEZES_OUT),
            _ => {}
        }
        numbers.extend(annex.labels.request_key().bytes().map(|byte| u16::from_be_bytes([KEY_BYTE, byte])));
        if annex.labels.section() != annex.labels.later_fields() {
            numbers.push(SEPARATOR);
            numbers.extend(encode_labels(&annex.labels).encode_utf16());
        }
        FrozenAnnex(numbers)
    }
}

impl From<FrozenAnnex> for Annex {
    fn from(FrozenAnnex(mut indices): FrozenAnnex) -> Annex {
        let mut annex = Annex::default();
        if let Some(separator) = indices.iter().position(|number| *number == SEPARATOR) {
            annex.labels = decode_labels(&String::from_utf16_lossy(&indices.split_off(separator)[1..]));
        }
        let mut request_key = Vec::new();
        while let Some(flag) = indices.pop_if(|last| *last >= REPLAYED) {
            match flag {
                REPLAYED => annex.is_replayed = true,
                FREEZES_IN => annex.direction = Some(Direction::In),
                FREEZES_OUT => annex.direction = Some(Direction::Out),
                _ if let [KEY_BYTE, byte] = flag.to_be_bytes() => request_key.insert(0, byte),
                _ => {}
            }
        }
        if !request_key.is_empty() {
            annex.labels.set_request_key(&String::from_utf8_lossy(&request_key));
        }
        Annex { places: indices, ..annex }
    }
}
