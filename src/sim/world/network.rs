//! The network between servers and clients: which links work, how long a packet takes, and which
//! packets are lost.
//!
//! A link is a directed pair of endpoints. By default it preserves order, like TCP. A seed may
//! switch on loss, duplication, reordering and stragglers (very slow packets). Requests and
//! responses are never duplicated, because no TCP connection does that. Copies of some frames
//! between servers are kept and delivered again much later, and some requests are delayed and
//! delivered only then.

use std::collections::BTreeSet;
use std::fmt;
use std::time::Duration;

use crate::base::codec::{self, kind};
use crate::base::config::{Lineups, limits};
use crate::base::types::{ClientId, NodeId, Time};
use crate::base::vec_map::VecMap;
use crate::coordinator::message::{ShardRequest, ShardResponse};
use crate::net;
use crate::shard::PeerMessage;
use crate::shard::witness::Testimony;
use crate::sim::coverage::{Coverage, Seen};
use crate::sim::workload::SplitMix64;
use crate::sim::world::bandwidth::Bandwidth;
use crate::transport::wire::with_sections;

/// An end of a link.
#[derive(Clone, Copy, PartialEq, Eq, PartialOrd, Ord, Hash, Debug)]
pub enum Endpoint {
    Server(NodeId),
    /// A coordinator, by its number. The replacement of a dead coordinator gets a new number.
    Client(u32),
}

impl fmt::Display for Endpoint {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        match self {
            Endpoint::Server(server) => write!(f, "{server}"),
            Endpoint::Client(number) => write!(f, "K{number}"),
        }
    }
}

/// The unit that travels over a link. A [`ClientId`] identifies the connection to which a packet
/// belongs.
#[derive(Clone, PartialEq, Hash, Debug)]
pub enum Packet {
    Peer(PeerMessage),
    Testimony(Box<Testimony>),
    Open(ClientId),
    Opened(ClientId),
    Request(ClientId, ShardRequest),
    /// A request whose connection was closed long ago. A stalled server reads it from its socket
    /// only now.
    Late(ShardRequest),
    Response(ClientId, ShardResponse),
    /// The owner of the connection is gone, or the connection has broken.
    Close(ClientId),
    /// The server is down, or does not know the connection.
    Reset(ClientId),
    /// The lineups that a dialled server knows.
    Lineups(Lineups),
}

impl Packet {
    /// Whether the packet carries data. The other packets open and close connections. A partition
    /// drops those too, but random loss does not.
    pub(crate) fn is_payload(&self) -> bool {
        !matches!(self, Packet::Open(_) | Packet::Opened(_) | Packet::Close(_) | Packet::Reset(_))
    }

    /// Encodes and decodes the payload, as sockets require. The result must be equal, and a
    /// truncated message must be an error.
    fn check_codec(&self) {
        fn check<T>(message: &T)
        where
            T: serde::Serialize + serde::de::DeserializeOwned + PartialEq + fmt::Debug,
        {
            check_sent_as(message, message);
        }

        fn check_sent_as<T>(message: &T, sent: &impl serde::Serialize)
        where
            T: serde::de::DeserializeOwned + PartialEq + fmt::Debug,
        {
            let mut bytes = Vec::new();
            codec::encode(sent, &mut bytes);
            assert_eq!(
                codec::decode::<T>(&bytes).ok().as_ref(),
                Some(message),
                "P2: the codec changed a message"
            );
            let truncated = codec::decode::<T>(&bytes[..bytes.len() - 1]);
            assert!(truncated.is_err(), "P2: a truncated message was decoded as {truncated:?}");
        }

        match self {
            Packet::Peer(message) => check(message),
            Packet::Testimony(testimony) => {
                check(&(Testimony { stall: Duration::ZERO, ..*testimony.clone() }, testimony.stall))
            }
            Packet::Request(_, request) | Packet::Late(request) => check(request),
            Packet::Response(_, response) => {
                check_sent_as(response, &with_sections(ShardResponse::clone(response)))
            }
            _ => {}
        }
    }

    /// Checks a connection that breaks within this frame. The receiver reads some of the frame's
    /// bytes and then nothing more, and must not mistake them for a frame. The checksum determines
    /// the number of bytes.
    pub(crate) fn check_truncation(&self) {
        let mut bytes = Vec::new();
        match self {
            Packet::Peer(message) => net::encode(kind::PEER, &mut bytes, |out| codec::encode(message, out)),
            Packet::Request(_, request) | Packet::Late(request) => {
                net::encode(kind::REQUEST, &mut bytes, |out| codec::encode(request, out));
            }
            Packet::Response(_, response) => {
                net::encode(kind::RESPONSE, &mut bytes, |out| codec::encode(response, out));
            }
            _ => return,
        }
        let cut = usize::from(u16::from_le_bytes([bytes[4], bytes[5]])) % bytes.len();
        let mut reader = net::FrameReader::new();
        for byte in &bytes[..cut] {
            reader.space(limits::PEER_FRAME_BYTES)[0] = *byte;
            reader.filled(1);
            let read = reader.next_frame(limits::PEER_FRAME_BYTES);
            assert_eq!(
                read,
                Ok(None),
                "P2: the first {cut} of {} bytes were read as a whole frame",
                bytes.len()
            );
        }
        assert_eq!(reader.pending().len(), cut, "P2: of {cut} bytes of a frame some are missing");
    }
}

/// The reason why a packet does not reach its receiver.
#[derive(Clone, Copy, PartialEq, Eq, Debug)]
pub(crate) enum Obstacle {
    Lost,
    Delayed,
    Cut,
    Down(Endpoint),
    /// The connection to which the packet belongs has ended.
    Closed,
}

impl fmt::Display for Obstacle {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        match self {
            Obstacle::Lost => f.write_str("lost"),
            Obstacle::Delayed => f.write_str("delayed"),
            Obstacle::Cut => f.write_str("cut"),
            Obstacle::Down(endpoint) => write!(f, "{endpoint} is down"),
            Obstacle::Closed => f.write_str("connection closed"),
        }
    }
}

/// The behaviour of links. Probabilities are per thousand.
#[derive(Clone, Copy, PartialEq, Eq, Default, Debug)]
pub struct Weather {
    pub min_delay_us: u64,
    pub max_delay_us: u64,
    pub loss: u64,
    pub duplication: u64,
    /// Whether a packet may overtake another one on its link.
    pub reorder: bool,
    /// The probability that a packet takes up to three seconds longer, while later packets may
    /// overtake it.
    pub straggle: u64,
    /// The probability that a copy of a frame is kept, to be delivered again much later. A request
    /// is delayed instead, because no connection delivers one twice.
    pub kept_frames: u64,
    /// Whether messages are encoded and decoded on the way. This is costly, so only some runs do
    /// it.
    pub bytes: bool,
}

impl Weather {
    pub const CALM: Weather = Weather {
        min_delay_us: 500,
        max_delay_us: 500,
        loss: 0,
        duplication: 0,
        reorder: false,
        straggle: 0,
        kept_frames: 0,
        bytes: false,
    };
}

/// The maximum number of frames that are kept for later.
const KEPT_FRAMES: usize = 64;

#[derive(Default, Debug)]
pub struct SimNetwork {
    pub weather: Weather,
    pub coverage: Coverage,
    pub bandwidth: Bandwidth,
    /// Directed links that drop everything, with the shape of the partition to which they belong.
    cut: VecMap<(Endpoint, Endpoint), Seen>,
    /// Directed links whose packets wait until they are released.
    paused: BTreeSet<(Endpoint, Endpoint)>,
    /// The packets that wait on paused links, as (from, to, packet).
    pub parked: Vec<(Endpoint, Endpoint, Packet)>,
    /// The additional delay of all packets to and from an endpoint, in microseconds.
    slow: VecMap<Endpoint, u64>,
    /// The additional delay of all packets on a directed link, in microseconds.
    lag: VecMap<(Endpoint, Endpoint), u64>,
    /// For each link, the arrival time of the last packet that preserves order. The next such
    /// packet arrives later.
    last: VecMap<(Endpoint, Endpoint), Time>,
    /// For each link, the latest arrival time of any packet.
    latest: VecMap<(Endpoint, Endpoint), Time>,
    kept_frames: Vec<(Time, Endpoint, Endpoint, Packet)>,
}

impl SimNetwork {
    pub fn new(weather: Weather) -> SimNetwork {
        SimNetwork { weather, ..SimNetwork::default() }
    }

    pub fn cut(&mut self, from: Endpoint, to: Endpoint) {
        self.cut_as(from, to, Seen::LinkDown);
    }

    pub(crate) fn cut_as(&mut self, from: Endpoint, to: Endpoint, shape: Seen) {
        self.cut.insert((from, to), shape);
    }

    pub(crate) fn uncut(&mut self, from: Endpoint, to: Endpoint) {
        self.cut.remove(&(from, to));
    }

    /// Repairs every link and restores its usual speed. Dropped packets stay lost.
    pub fn mend(&mut self) {
        self.cut.clear();
        self.slow.clear();
        self.lag.clear();
        self.bandwidth.mend();
    }

    /// Whether the link from `from` to `to` is cut. Counts the dropped packet for the coverage.
    pub(crate) fn drops(&mut self, from: Endpoint, to: Endpoint) -> bool {
        let shape = self.cut.get(&(from, to));
        if let Some(shape) = shape {
            self.coverage.see(*shape);
        }
        shape.is_some()
    }

    pub(crate) fn slow_down(&mut self, endpoint: Endpoint, by_us: u64) {
        self.slow.insert(endpoint, by_us);
    }

    /// Adds to the delay of a link, up to a total of two seconds.
    pub(crate) fn lag_behind(&mut self, from: Endpoint, to: Endpoint, by_us: u64) {
        let lag = self.lag.entry((from, to)).or_default();
        *lag = (*lag + by_us).min(2_000_000);
    }

    pub fn pause_link(&mut self, from: Endpoint, to: Endpoint) {
        self.paused.insert((from, to));
    }

    /// Resumes all links, and returns the packets that waited, in order.
    pub fn release(&mut self) -> Vec<(Endpoint, Endpoint, Packet)> {
        self.release_links(|_, _| true)
    }

    /// Like [`SimNetwork::release`], for the links that `is_meant` selects.
    pub(crate) fn release_links(
        &mut self,
        is_meant: impl Fn(Endpoint, Endpoint) -> bool,
    ) -> Vec<(Endpoint, Endpoint, Packet)> {
        self.paused.retain(|(from, to)| !is_meant(*from, *to));
        self.parked.extract_if(.., |(from, to, _)| is_meant(*from, *to)).collect()
    }

    /// The reason why [`SimNetwork::route`] has returned no arrival for a packet on this link.
    pub(crate) fn obstacle(&self, from: Endpoint, to: Endpoint) -> Obstacle {
        if self.cut.contains_key(&(from, to)) {
            Obstacle::Cut
        } else if self.paused.contains(&(from, to)) {
            Obstacle::Delayed
        } else {
            Obstacle::Lost
        }
    }

    /// The arrival time of the last packet in flight.
    pub(crate) fn last_arrival(&self) -> Time {
        self.latest.values().max().copied().unwrap_or_default()
    }

    /// Removes a random packet from those kept for later, and returns it as (from, to, packet), in
    /// the form in which it is delivered.
    pub(crate) fn take_kept_frame(
        &mut self,
        rng: &mut SplitMix64,
        now: Time,
    ) -> Option<(Endpoint, Endpoint, Packet)> {
        if self.kept_frames.is_empty() {
            return None;
        }
        let chosen = rng.below(self.kept_frames.len() as u64) as usize;
        let (sent, from, to, packet) = self.kept_frames.swap_remove(chosen);
        let old = now.0 > sent.0 + 1_000_000;
        match packet {
            Packet::Request(_, request) => {
                self.coverage.see_if(old, Seen::StaleRequest);
                Some((from, to, Packet::Late(request)))
            }
            packet => {
                self.coverage.see_if(old, Seen::StaleFrame);
                Some((from, to, packet))
            }
        }
    }

    /// Routes a packet that is sent at `at`, and returns its arrivals: none, one or two.
    pub(crate) fn route(
        &mut self,
        rng: &mut SplitMix64,
        at: Time,
        from: Endpoint,
        to: Endpoint,
        packet: Packet,
    ) -> Vec<(Time, Packet)> {
        if self.drops(from, to) {
            return Vec::new();
        }
        if self.paused.contains(&(from, to)) {
            self.parked.push((from, to, packet));
            return Vec::new();
        }
        let weather = self.weather;
        let payload = packet.is_payload();
        if weather.bytes {
            packet.check_codec();
        }
        if payload && chance(rng, weather.loss) {
            self.coverage.see(Seen::FrameLost);
            return Vec::new();
        }
        let may_be_kept = matches!(packet, Packet::Peer(_) | Packet::Testimony(_) | Packet::Request(..));
        if may_be_kept && chance(rng, weather.kept_frames) {
            if self.kept_frames.len() == KEPT_FRAMES {
                self.kept_frames.remove(0);
            }
            self.kept_frames.push((at, from, to, packet.clone()));
            if matches!(packet, Packet::Request(..)) {
                return Vec::new();
            }
        }
        let Some(passed) = self.bandwidth.pass(at, from, to, &packet) else { return Vec::new() };
        self.coverage.see_if(passed.0 > at.0 + 100_000, Seen::NarrowLink);
        let slow = self.slow.get(&from).max(self.slow.get(&to)).copied().unwrap_or(0);
        self.coverage.see_if(slow > 0, Seen::SlowNetwork);
        let lag = self.lag.get(&(from, to)).copied().unwrap_or(0);
        self.coverage.see_if(lag > 0, Seen::DelayedInQueue);
        let twice = matches!(packet, Packet::Peer(_)) && chance(rng, weather.duplication);
        self.coverage.see_if(twice, Seen::FrameTwice);
        let mut arrivals = Vec::new();
        for packet in std::iter::repeat_n(packet, 1 + usize::from(twice)) {
            let delay = weather.min_delay_us + rng.below(weather.max_delay_us - weather.min_delay_us + 1);
            let mut arrival = Time(passed.0 + delay + slow + lag);
            let straggles = payload && chance(rng, weather.straggle);
            if straggles {
                arrival.0 += rng.below(3_000_000);
                self.coverage.see_if(arrival.0 > at.0 + 1_000_000, Seen::FrameSlow);
            }
            let latest = self.latest.entry((from, to)).or_default();
            if straggles || payload && weather.reorder {
                self.coverage.see_if(arrival < *latest, Seen::FrameOvertaken);
            } else {
                let last = self.last.entry((from, to)).or_default();
                arrival = arrival.max(Time(last.0 + 1));
                *last = arrival;
            }
            *latest = arrival.max(*latest);
            arrivals.push((arrival, packet));
        }
        arrivals
    }
}

fn chance(rng: &mut SplitMix64, per_thousand: u64) -> bool {
    per_thousand > 0 && rng.below(1000) < per_thousand
}
