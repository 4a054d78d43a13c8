//! Encodes and decodes messages. No other file names bincode, so this one alone decides the wire
//! format.
//!
//! Integers are little-endian with a fixed width. Decoding has a size limit and accepts no trailing
//! bytes. Bulk records in a [`crate::base::types::Value`] keep the layout of
//! [`crate::bank::command`] and pass through as opaque bytes.

use bincode::config::{Configuration, Fixint, Limit, LittleEndian};
use bincode::enc::write::SizeWriter;
use serde::de::DeserializeOwned;
use serde::{Deserialize, Serialize};
use thiserror::Error;

use crate::base::config::Lineups;
use crate::base::config::Roster;
use crate::base::config::{MovedAccounts, Timeouts, Topology, limits};
use crate::base::types::NodeId;

/// The first bytes of the first frame on every connection.
pub(crate) const MAGIC: u64 = u64::from_le_bytes(*b"SHPXBANK");
/// The newest version of the wire format that this release speaks. Each release has its own,
/// because a status shows the release of its server by it.
pub(crate) const VERSION: u32 = 20;
/// The oldest version that this release speaks: the newest one of [`OLDEST_RELEASE`]. Its hellos
/// name this version, so older servers refuse them.
pub(crate) const OLDEST_VERSION: u32 = 19;
/// The oldest release whose servers, commands and programs work with this one.
const OLDEST_RELEASE: &str = "0.9.0";
/// The version in the hellos of all programs whose newest version is 11 to 19. Only the
/// capabilities that follow such a hello tell them apart.
const OLDEST_HELLO_VERSION: u32 = 11;
/// The number of this release, for error messages.
const RELEASE: &str = env!("CARGO_PKG_VERSION");

/// The content of a variant that no supported release sends. Bincode encodes a variant by its
/// position, so the variant has to stay, but it cannot be created or decoded.
#[derive(Clone, Copy, PartialEq, Eq, Debug, Serialize, Deserialize)]
pub enum Retired {}

/// Frame kinds. The opener of a connection sends a hello and its capabilities, then messages.
pub mod kind {
    pub const HELLO: u8 = 1;
    /// A [`crate::shard::PeerMessage`].
    pub const PEER: u8 = 2;
    /// A [`crate::coordinator::message::ShardRequest`].
    pub const REQUEST: u8 = 3;
    /// A [`crate::coordinator::message::ShardResponse`].
    pub const RESPONSE: u8 = 4;
    /// The reason for which the acceptor closes the connection, as text.
    pub const REJECT: u8 = 5;
    /// An admin command.
    pub const ADMIN: u8 = 6;
    /// The report that answers a command.
    pub const REPORT: u8 = 7;
    /// The [`Capabilities`](super::Capabilities) of the opener, directly after its hello. A server
    /// sends this frame again to carry a testimony or a note on users, and a client program to
    /// carry its [failures](crate::transport::admin::failures). The acceptor sends it to carry
    /// [lineups](super::LINEUPS_TAG).
    pub const CAPABILITIES: u8 = 8;
    /// An operation for the gateway of a server, as a [`crate::net::call::Call`].
    pub(crate) const CALL: u8 = 9;
    /// A [`crate::net::call::CallAnswer`].
    pub(crate) const CALL_ANSWER: u8 = 10;
    /// A [`crate::transport::admin::users::UsersRequest`].
    pub(crate) const USERS: u8 = 11;
    /// A [`crate::transport::admin::users::UsersAnswer`].
    pub(crate) const USERS_ANSWER: u8 = 12;
    /// [Calls](crate::net::call::named) for transactions of named accounts.
    pub(crate) const NAMED_CALLS: u8 = 13;
    /// The stamps that answer successful [`NAMED_CALLS`].
    pub(crate) const STAMPS: u8 = 14;
}

/// The party that opens a connection.
#[derive(Clone, Copy, PartialEq, Eq, Hash, Debug, Serialize, Deserialize)]
pub enum Opener {
    /// A server of the same cluster, which only sends on this connection. `process` is a random
    /// number that changes at each start.
    Peer { server: NodeId, incarnation: u128, process: u64 },
    /// A coordinator, or a server of another cluster that recovers a transaction.
    Client,
    /// An operator's tool.
    Admin,
}

/// The first frame of a connection. The acceptor refuses a hello that does not match, and says why.
///
/// Every release must be able to decode the hello of any other, to refuse it with a clear reason.
/// This layout therefore never changes: new fields go into [`Capabilities`].
#[derive(Clone, Copy, PartialEq, Eq, Hash, Debug, Serialize, Deserialize)]
pub struct Hello {
    pub magic: u64,
    /// The oldest version that the opener speaks. An acceptor that does not know it refuses.
    pub version: u32,
    /// Identifies the whole bank, and its [moved accounts](Hello::with_moved_accounts).
    pub cluster_id: u128,
    pub topology: Topology,
    /// The opener's timeouts. They may differ from the acceptor's.
    pub timeouts: Timeouts,
    /// The server that the opener wants to reach.
    pub to: NodeId,
    pub opener: Opener,
}

/// How a hello differs from what its acceptor expects.
#[derive(Clone, PartialEq, Eq, Debug, Error)]
pub enum Mismatch {
    #[error("it does not speak this protocol")]
    Magic,
    #[error("it speaks wire version {0}, this is {VERSION}; {remedy}", remedy = remedy(*.0))]
    Version(u32),
    #[error(
        "it belongs to the bank {theirs:032x}, but has reached a server of the bank {ours:032x}; check the \
         address and cluster_id in the configuration"
    )]
    Bank { theirs: u128, ours: u128 },
    #[error(
        "its table of moved accounts is missing or differs; use the cluster.toml with the [moved] \
         that the reshard wrote"
    )]
    MovedAccounts,
    #[error(
        "its topology is {theirs:?}, but the server that it has reached has {ours:?}; give both the same \
         configuration"
    )]
    Topology { theirs: Topology, ours: Topology },
    #[error(
        "the connection is meant for {wanted}, but has reached {me}; check the address of {wanted} in the \
         configuration"
    )]
    Server { wanted: NodeId, me: NodeId },
    #[error("{server} is no peer of {me} in its cluster; give both the same configuration")]
    NoPeer { server: NodeId, me: NodeId },
    #[error("{0} has left the bank; switch it off")]
    Retired(NodeId),
}

/// Why bytes are not a message.
#[derive(Debug, Error)]
pub enum DecodeError {
    #[error(transparent)]
    Malformed(#[from] bincode::error::DecodeError),
    #[error("{0} bytes follow the message")]
    TrailingBytes(usize),
}

impl Hello {
    pub fn new(
        cluster_id: u128,
        topology: Topology,
        timeouts: Timeouts,
        to: NodeId,
        opener: Opener,
    ) -> Hello {
        Hello { magic: MAGIC, version: OLDEST_VERSION, cluster_id, topology, timeouts, to, opener }
    }

    /// Mixes the checksum of the table into the lower half of the id. Every release compares ids,
    /// so no two programs with different tables can talk (B6).
    pub(crate) fn with_moved_accounts(self, moved: &MovedAccounts) -> Hello {
        Hello { cluster_id: self.cluster_id ^ u128::from(moved.checksum()), ..self }
    }

    /// Checks a received hello against `own`, the hello that the acceptor would send to itself.
    pub fn check(&self, own: &Hello, roster: &Roster) -> Result<(), Mismatch> {
        let me = own.to;
        Err(match self.opener {
            _ if self.magic != MAGIC => Mismatch::Magic,
            _ if !(OLDEST_HELLO_VERSION..=VERSION).contains(&self.version) => Mismatch::Version(self.version),
            _ if self.cluster_id != own.cluster_id => {
                Mismatch::Bank { theirs: self.cluster_id, ours: own.cluster_id }
            }
            _ if self.topology != own.topology => {
                Mismatch::Topology { theirs: self.topology, ours: own.topology }
            }
            _ if self.to != me => Mismatch::Server { wanted: self.to, me },
            Opener::Peer { server, .. } if roster.is_retired(server) => Mismatch::Retired(server),
            Opener::Peer { server, .. } if !roster.peers_of(me).any(|peer| peer == server) => {
                Mismatch::NoPeer { server, me }
            }
            _ => return Ok(()),
        })
    }
}

/// Returns the advice for a peer that speaks the unsupported wire `version`.
fn remedy(version: u32) -> String {
    if version < OLDEST_VERSION {
        format!(
            "release {RELEASE} does not work with releases before {OLDEST_RELEASE}, so upgrade older commands and \
             Rust programs; servers upgrade one by one only from {OLDEST_RELEASE}, so stop all servers of an older \
             bank, and start them with release {RELEASE}"
        )
    } else {
        format!(
            "this is release {RELEASE}, and the two have no version in common: run a release between them first"
        )
    }
}

/// The versions and levels that the opener supports. This frame can grow: later releases append
/// fields, and earlier ones skip them.
#[derive(Clone, Copy, PartialEq, Eq, Debug, Serialize, Deserialize)]
pub struct Capabilities {
    pub oldest_version: u32,
    pub newest_version: u32,
    /// The highest level of rules that the program supports; see [`crate::base::config::rules`].
    pub highest_level: u32,
}

impl Capabilities {
    /// The capabilities of this release, whose rules end at `highest_level`.
    pub fn up_to_level(highest_level: u32) -> Capabilities {
        Capabilities { oldest_version: OLDEST_VERSION, newest_version: VERSION, highest_level }
    }
}

/// Follows the [`Capabilities`] in a frame with the lineups that the acceptor knows. Only openers
/// of this release get one.
pub(crate) const LINEUPS_TAG: u8 = 10;

/// Decodes the acceptor's frame of capabilities. Returns its lineups, if it has any.
pub(crate) fn decode_capabilities(payload: &[u8]) -> Result<(Capabilities, Option<Lineups>), DecodeError> {
    let (capabilities, rest) = decode_prefix(payload)?;
    let [LINEUPS_TAG, lineups @ ..] = rest else { return Ok((capabilities, None)) };
    Ok((capabilities, Some(decode_prefix(lineups)?.0)))
}

/// Decodes the reason for a refusal. A server that is too old for this release cannot know the
/// remedy, so its advice is replaced.
pub(crate) fn decode_rejection(payload: &[u8]) -> Result<String, DecodeError> {
    let reason: String = decode(payload)?;
    let cause = reason.split_once("; ").map_or(&reason[..], |(cause, _)| cause);
    let version = cause.rsplit_once(", this is ").and_then(|(said, version)| {
        let is_about_versions = said.contains("it speaks wire version");
        version.parse().ok().filter(|_| is_about_versions)
    });

    Ok(match version {
        Some(version) if version < OLDEST_VERSION => format!("{cause}; {}", remedy(version)),
        _ => reason,
    })
}

fn format() -> Configuration<LittleEndian, Fixint, Limit<{ limits::PEER_FRAME_BYTES }>> {
    bincode::config::standard()
        .with_little_endian()
        .with_fixed_int_encoding()
        .with_limit::<{ limits::PEER_FRAME_BYTES }>()
}

/// Appends a message to `out`.
pub fn encode<T: Serialize>(message: &T, out: &mut Vec<u8>) {
    bincode::serde::encode_into_std_write(message, out, format())
        .expect("own messages are plain data, and a Vec takes any number of bytes");
}

/// The number of bytes that [`encode`] appends.
pub(crate) fn encoded_len<T: Serialize>(message: &T) -> usize {
    let mut size = SizeWriter::default();
    bincode::serde::encode_into_writer(message, &mut size, format()).expect("own messages are plain data");
    size.bytes_written
}

/// Decodes a message to which later releases may append fields. Also returns the bytes after it.
pub fn decode_prefix<T: DeserializeOwned>(bytes: &[u8]) -> Result<(T, &[u8]), DecodeError> {
    let (message, read) = bincode::serde::decode_from_slice(bytes, format())?;
    Ok((message, &bytes[read..]))
}

/// Decodes a message that fills `bytes` exactly.
pub fn decode<T: DeserializeOwned>(bytes: &[u8]) -> Result<T, DecodeError> {
    let (message, rest) = decode_prefix(bytes)?;
    if rest.is_empty() { Ok(message) } else { Err(DecodeError::TrailingBytes(rest.len())) }
}

/// Implements `Serialize` and `Deserialize` for a working type, given the conversions to and from
/// its frozen layout.
macro_rules! encode_as {
    ($working:ty => $frozen:ident) => {
        impl serde::Serialize for $working {
            fn serialize<S: serde::Serializer>(&self, serializer: S) -> Result<S::Ok, S::Error> {
                serde::Serialize::serialize(&$frozen::from(self), serializer)
            }
        }

        impl<'de> serde::Deserialize<'de> for $working {
            fn deserialize<D: serde::Deserializer<'de>>(deserializer: D) -> Result<Self, D::Error> {
                <$frozen as serde::Deserialize>::deserialize(deserializer).map(Self::from)
            }
        }
    };
}

pub(crate) use encode_as;

#[cfg(test)]
mod tests {
    use super::*;

    fn hello(version: u32) -> Hello {
        let opener = Opener::Peer { server: NodeId(2), incarnation: 5, process: 6 };
        Hello { version, ..Hello::new(7, Topology::default(), Timeouts::default(), NodeId(1), opener) }
    }

    fn refusal(version: u32) -> String {
        hello(version)
            .check(&hello(VERSION), &Topology::default().roster())
            .expect_err("another version")
            .to_string()
    }

    /// Every release decodes this layout, compares the version, and refuses the connection by name.
    #[test]
    fn hellos_keep_their_layout() {
        let mut expected = [&b"SHPXBANK"[..], &19u32.to_le_bytes(), &7u128.to_le_bytes()].concat();
        for number in &[3u16, 3] {
            expected.extend(number.to_le_bytes());
        }
        let numbers = [3000u64, 10, 50, 300, 1000, 5000, 1500, 600_000];
        for number in &numbers {
            expected.extend(number.to_le_bytes());
        }
        expected.extend([&1u16.to_le_bytes()[..], &0u32.to_le_bytes(), &2u16.to_le_bytes()].concat());
        expected.extend([&5u128.to_le_bytes()[..], &6u64.to_le_bytes()].concat());
        let mut bytes = Vec::new();
        encode(&hello(OLDEST_VERSION), &mut bytes);
        assert_eq!(bytes, expected);
    }

    #[test]
    fn programs_without_a_common_version_are_refused_with_a_remedy() {
        const REMEDY: &str = "only from 0.9.0, so stop all servers of an older bank";
        let old = refusal(8);
        assert!(old.starts_with("it speaks wire version 8, this is 20; ") && old.contains(REMEDY), "{old}");
        let later = refusal(99);
        assert!(later.starts_with("it speaks wire version 99, this is 20; this is release"), "{later}");

        let explained = |reason: &str| {
            let mut payload = Vec::new();
            encode(&reason, &mut payload);
            decode_rejection(&payload).expect("a text")
        };
        // The refusals of servers of the wire versions 8 and 18.
        for reason in [
            "S1 turned it away: it speaks wire version 19, this is 8",
            "S1 turned it away: it speaks wire version 19, this is 18; this is release 0.8.0, and the two have \
             no version in common: run a release between them first",
        ] {
            let said = explained(reason);
            assert!(said.starts_with("S1 turned it away: it speaks wire version 19, this is "), "{said}");
            assert!(said.contains(REMEDY) && !said.contains("a release between"), "{said}");
        }
        for reason in ["S1 turned it away: it looks for S2, this is S1", &old, &later] {
            assert_eq!(explained(reason), reason);
        }
    }

    #[test]
    fn capabilities_can_grow() {
        let capabilities = Capabilities::up_to_level(3);
        let mut bytes = Vec::new();
        encode(&capabilities, &mut bytes);
        assert_eq!(decode_prefix(&bytes).ok(), Some((capabilities, &[][..])));
        encode(&7u8, &mut bytes);
        assert_eq!(decode_prefix(&bytes).ok(), Some((capabilities, &[7][..])));
        assert!(decode_prefix::<Capabilities>(&bytes[..11]).is_err());
    }
}
