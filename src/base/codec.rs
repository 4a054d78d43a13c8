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

use crate::base::config::{MovedAccounts, Timeouts, Topology, limits};
use crate::base::types::NodeId;

/// The first bytes of the first frame on every connection.
pub(crate) const MAGIC: u64 = u64::from_le_bytes(*b"SHPXBANK");
/// The newest version of the wire format that this release speaks.
pub(crate) const VERSION: u32 = 19;
/// The oldest version that this release speaks. A connection begins in this version, so that
/// servers of both releases of a rolling upgrade understand it.
pub(crate) const OLDEST_VERSION: u32 = 11;
/// The last version of release 0.1.0, whose hellos name no capabilities.
const LAST_WITHOUT_CAPABILITIES: u32 = 10;
/// The number of this release, for error messages.
const RELEASE: &str = env!("CARGO_PKG_VERSION");

/// A feature that a server supports from a certain version of the wire format on.
#[derive(Clone, Copy, PartialEq, Eq, Debug)]
pub(crate) enum WireFeature {
    /// Calls for named accounts and their history.
    NamedAccounts,
    /// Calls that cancel the key of a numbered account, or choose the account that owns it.
    KeyOperations,
    /// Ordered calls.
    Sequences,
    /// Calls with a reference, and reversals.
    Labels,
    /// Calls for searches, lists and sums.
    Searches,
    /// Calls that an import marks as replayed.
    Replays,
    /// A status includes the server's findings.
    Findings,
    /// The console's samples include their tallies.
    Tallies,
    /// A status includes the figures of named accounts.
    LedgerFigures,
    /// A server reads and changes the users for an operator.
    Users,
    /// A status names the newest version of its server, and the state of a split.
    VersionInStatus,
    /// A server shows single slots, and lists its log with 2PC phases and with transfers of named
    /// accounts.
    FullLog,
    /// An audit receives the locks of the state that it checks.
    LocksInAudit,
    /// A backup can query a log that the server has opened for it.
    OpenedLogs,
    /// A listed log comes with its ballots.
    Ballots,
    /// A leader transfers its leadership on request.
    HandOver,
    /// A server lists its locks.
    Locks,
    /// A server shows the newest records of its write-ahead log.
    WalRecords,
    /// An audit can have a server verify its journal.
    Verify,
    /// Calls with a request key.
    RequestKeys,
    /// The child of a split reports whether it hears from its parent.
    ParentContact,
    /// A status includes the server's timeouts and round trips, and peers answer pings.
    Pace,
    /// A gateway with a sick disk tells programs to use another one.
    SickGateways,
    /// A leader refuses a query whose answer does not fit into its send buffer. An older one drops
    /// the answer.
    RefusedOverflow,
    /// A server that has dialled a client address accepts the capabilities of the other end.
    ReturnedCapabilities,
    /// A program understands that a hold was refused because clocks disagree.
    TimeInDoubt,
    /// Calls and answers with sections of tagged fields, and searches by metadata.
    Sections,
    /// A backup can follow the journal, and a status says how far it has got.
    Following,
}

impl WireFeature {
    /// The first version that has this feature.
    pub(crate) const fn version(self) -> u32 {
        use WireFeature::*;
        match self {
            Findings => 12,
            NamedAccounts | KeyOperations | Tallies | LedgerFigures | Users => 13,
            Sequences | Labels | Searches | VersionInStatus | FullLog | LocksInAudit | OpenedLogs => 14,
            Replays | Ballots | HandOver | Locks | WalRecords | Verify => 15,
            RequestKeys | ParentContact => 16,
            Pace | SickGateways | RefusedOverflow => 18,
            ReturnedCapabilities | TimeInDoubt | Sections | Following => 19,
        }
    }

    /// Whether a program that speaks `version` has the feature.
    pub(crate) const fn is_in(self, version: u32) -> bool {
        version >= self.version()
    }
}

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
    pub(crate) const REPORT: u8 = 7;
    /// The [`Capabilities`](super::Capabilities) of the opener, directly after its hello. A server
    /// sends this frame again to carry a testimony or a note on users, and a client program to
    /// carry its [failures](crate::transport::admin::failures). Release 0.2.0 skips all three
    /// additions.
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
    /// The version in which the opener speaks on this connection.
    pub version: u32,
    /// Identifies the whole bank, and its [moved accounts](Hello::with_moved_accounts).
    pub cluster_id: u128,
    pub topology: Topology,
    /// The opener's timeouts. They may differ from the acceptor's, unless the acceptor runs release
    /// 0.2.0.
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
        "its table of moved accounts is missing or differs; use release 0.6.0 or later, and the cluster.toml \
         with the [moved] that the reshard wrote"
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
    pub fn check(&self, own: &Hello) -> Result<(), Mismatch> {
        let me = own.to;
        let roster = own.topology.roster();
        Err(match self.opener {
            _ if self.magic != MAGIC => Mismatch::Magic,
            _ if !(OLDEST_VERSION..=VERSION).contains(&self.version) => Mismatch::Version(self.version),
            _ if self.cluster_id != own.cluster_id => {
                Mismatch::Bank { theirs: self.cluster_id, ours: own.cluster_id }
            }
            _ if self.topology != own.topology => {
                Mismatch::Topology { theirs: self.topology, ours: own.topology }
            }
            _ if self.to != me => Mismatch::Server { wanted: self.to, me },
            Opener::Peer { server, .. } if !roster.peers_of(me).any(|peer| peer == server) => {
                Mismatch::NoPeer { server, me }
            }
            _ => return Ok(()),
        })
    }
}

/// Returns the advice for a peer that speaks the unsupported wire `version`.
fn remedy(version: u32) -> String {
    if version <= LAST_WITHOUT_CAPABILITIES {
        format!(
            "release 0.1.0 cannot work with release {RELEASE}: stop all servers and clients of the bank, and start \
             them with release {RELEASE}"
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

/// Decodes the reason for a refusal, and adds the remedy where an old server leaves it out: release
/// 0.1.0 names only the wire versions, and release 0.2.0 only the timeout that differs.
pub(crate) fn decode_rejection(payload: &[u8]) -> Result<String, DecodeError> {
    let reason: String = decode(payload)?;
    let version = reason.rsplit_once(", this is ").and_then(|(said, version)| {
        let is_about_versions = said.contains("it speaks wire version");
        version.parse().ok().filter(|_| is_about_versions)
    });
    Ok(match version {
        Some(version) => format!("{reason}; {}", remedy(version)),
        None if reason.contains("its configuration differs: [timeouts]") => format!(
            "{reason}; that server runs release 0.2.0, which needs equal timeouts: change them only when \
             all servers are upgraded"
        ),
        None => reason,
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
        hello(version).check(&hello(VERSION)).expect_err("another version").to_string()
    }

    /// Release 0.1.0 decodes this layout, compares the version, and refuses the connection by name.
    #[test]
    fn hellos_keep_their_layout() {
        let mut expected = [&b"SHPXBANK"[..], &11u32.to_le_bytes(), &7u128.to_le_bytes()].concat();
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
        let old = refusal(8);
        assert!(
            old.starts_with("it speaks wire version 8, this is 19; release 0.1.0 cannot work with"),
            "{old}"
        );
        assert!(old.contains("stop all servers and clients"), "{old}");
        let later = refusal(99);
        assert!(later.starts_with("it speaks wire version 99, this is 19; this is release"), "{later}");

        let explained = |reason: &str| {
            let mut payload = Vec::new();
            encode(&reason, &mut payload);
            decode_rejection(&payload).expect("a text")
        };
        let said = explained("S1 turned it away: it speaks wire version 11, this is 8");
        assert!(said.contains("this is 8; release 0.1.0 cannot work with release"), "{said}");
        let said = explained(
            "S1 turned it away: its configuration differs: [timeouts] read_timeout_ms is 9, here it is 5000",
        );
        assert!(
            said.contains("here it is 5000; that server runs release 0.2.0, which needs equal"),
            "{said}"
        );
        for reason in ["S1 turned it away: it looks for S2, this is S1", &later] {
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
