//! Draws the clusters of a bank, and the way of a transfer across two of them, as SVG.
//!
//! The picture has its own background, so it is legible on a page of any colour.

use std::ops::RangeInclusive;

use shardpaxosbank::types::{AccountId, NodeId, ShardId, Transfer};

const MARGIN: i32 = 20;
const GAP: i32 = 16;
const CARD_WIDTH: i32 = 284;
const CARD_TOP: i32 = 166;
const CARD_HEIGHT: i32 = 240;
const SERVER_WIDTH: i32 = 120;
const SERVER_HEIGHT: i32 = 48;
const LEADER_TOP: i32 = CARD_TOP + 18;
const FOLLOWER_TOP: i32 = LEADER_TOP + 104;
const COORDINATOR_BOTTOM: i32 = MARGIN + 56;

const STYLE: &str = "\
svg{--back:#f6f8fa;--paper:#fff;--line:#d0d7de;--ink:#1f2328;--quiet:#59636e;--paxos:#3d5afe;\
--soft:#e9edff;--commit:#bc4c00;--warm:#fff1e5;font:14px system-ui,'Segoe UI',Helvetica,Arial,sans-serif}
@media(prefers-color-scheme:dark){svg{--back:#0d1117;--paper:#161b22;--line:#3d444d;--ink:#e6edf3;\
--quiet:#9198a1;--paxos:#8ea2ff;--soft:#222a4a;--commit:#f0883e;--warm:#34220f}}
text{fill:var(--ink);text-anchor:middle}tspan{font-weight:700}
.quiet{fill:var(--quiet);font-size:12.5px}.left{text-anchor:start}.right{text-anchor:end}
rect{fill:var(--paper);stroke:var(--line)}.back{fill:var(--back)}
.leader{fill:var(--soft);stroke:var(--paxos)}.coordinator{fill:var(--warm);stroke:var(--commit)}
path{fill:none;stroke-width:1.6;stroke-linejoin:round;stroke-linecap:round}
path.paxos{stroke:var(--paxos)}path.commit{stroke:var(--commit)}path.idle{stroke:var(--line)}
text.paxos{fill:var(--paxos);font-size:12.5px}text.commit{fill:var(--commit);font-size:13px}";

/// A bank after one transfer across shards.
pub struct Scene {
    pub transfer: Transfer,
    pub shards: Vec<Shard>,
}

pub struct Shard {
    pub id: ShardId,
    pub accounts: RangeInclusive<u64>,
    /// The account of the transfer in this shard, if there is one, and its earlier balance.
    pub before: Option<(AccountId, u64)>,
    /// The leader, then two followers.
    pub servers: Vec<Server>,
}

pub struct Server {
    pub name: NodeId,
    /// The balance of the transfer's account on this server.
    pub balance: Option<u64>,
}

pub fn draw(scene: &Scene) -> String {
    let width = middle(scene.shards.len() - 1) + CARD_WIDTH / 2 + MARGIN;
    let height = CARD_TOP + CARD_HEIGHT + MARGIN;
    let mut svg = Svg(format!(
        "<svg xmlns=\"http://www.w3.org/2000/svg\" viewBox=\"0 0 {width} {height}\" width=\"{width}\" \
         height=\"{height}\" role=\"img\">\n<title>A transfer across two of {} clusters</title>\n\
         <style>\n{STYLE}\n</style>\n",
        scene.shards.len()
    ));
    svg.rect("back", (width / 2, 1), (width - 2, height - 2));
    for (place, shard) in scene.shards.iter().enumerate() {
        svg.cluster(middle(place), shard);
    }
    let participants = scene.shards.iter().enumerate().filter(|(_, shard)| shard.before.is_some());
    svg.coordinator(scene.transfer, &participants.map(|(place, _)| middle(place)).collect::<Vec<_>>());
    svg.legend(middle(scene.shards.len() - 1) - CARD_WIDTH / 2 + 8);
    svg.0 + "</svg>\n"
}

/// The horizontal middle of the cluster at this place.
fn middle(place: usize) -> i32 {
    MARGIN + CARD_WIDTH / 2 + place as i32 * (CARD_WIDTH + GAP)
}

type Point = (i32, i32);

struct Svg(String);

impl Svg {
    fn cluster(&mut self, x: i32, shard: &Shard) {
        self.rect("", (x, CARD_TOP), (CARD_WIDTH, CARD_HEIGHT));
        let first = shard.accounts.start();
        let last = shard.accounts.end();
        let bottom = CARD_TOP + CARD_HEIGHT;
        self.text("", (x, bottom - 40), &format!("<tspan>Cluster C{}</tspan>", shard.id.0));
        self.text("quiet", (x, bottom - 20), &format!("shard {}: accounts {first} to {last}", shard.id));
        let [leader, followers @ ..] = &shard.servers[..] else { return };
        self.server((x, LEADER_TOP), "leader", leader, shard);
        let takes_part = shard.before.is_some();
        for (follower, side) in followers.iter().zip([-1, 1]) {
            self.server((x + side * 68, FOLLOWER_TOP), "follower", follower, shard);
            let from = (x + side * 40, LEADER_TOP + SERVER_HEIGHT + 4);
            let to = (x + side * 72, FOLLOWER_TOP - 4);
            let class = if takes_part { "paxos" } else { "idle" };
            self.arrow(class, from, to);
            self.arrow(class, to, from);
        }
        if takes_part {
            self.text("paxos", (x, FOLLOWER_TOP - 31), "Accept,");
            self.text("paxos", (x, FOLLOWER_TOP - 15), "Accepted");
        } else {
            self.text("quiet", (x, FOLLOWER_TOP - 18), "not involved");
        }
    }

    fn server(&mut self, (x, top): Point, role: &str, server: &Server, shard: &Shard) {
        self.rect(role, (x, top), (SERVER_WIDTH, SERVER_HEIGHT));
        let name = format!("<tspan>{}</tspan> {role}", server.name);
        let Some(((account, before), after)) = shard.before.zip(server.balance) else {
            return self.text("", (x, top + 29), &name);
        };
        self.text("", (x, top + 20), &name);
        self.text("quiet", (x, top + 38), &format!("#{account}: {before} → <tspan>{after}</tspan>"));
    }

    /// Draws the coordinator, and its messages to the leaders at these horizontal places.
    fn coordinator(&mut self, Transfer { from, to, amount }: Transfer, leaders: &[i32]) {
        let left = leaders[0];
        let right = leaders[leaders.len() - 1];
        let x = (left + right) / 2;
        self.rect("coordinator", (x, MARGIN), (right - left + CARD_WIDTH, COORDINATOR_BOTTOM - MARGIN));
        let title = format!("<tspan>Transfer {amount} units from account {from} to account {to}</tspan>");
        self.text("", (x, MARGIN + 24), &title);
        self.text("quiet", (x, MARGIN + 43), "the coordinator commits it in both shards, or in neither");
        let top = COORDINATOR_BOTTOM + 4;
        let bottom = LEADER_TOP - 4;
        for x in leaders {
            self.arrow("commit", (x - 50, top), (x - 50, bottom));
            self.text("commit right", (x - 57, top + 26), "<tspan>1</tspan> Prepare");
            self.arrow("commit", (x - 8, bottom), (x - 8, top));
            self.text("commit left", (x - 1, top + 48), "<tspan>2</tspan> Yes");
            self.arrow("commit", (x + 50, top), (x + 50, bottom));
            self.text("commit left", (x + 57, top + 70), "<tspan>3</tspan> Commit");
        }
    }

    fn legend(&mut self, left: i32) {
        let entries = [
            ("commit", "Two-phase commit", "joins the shards of a transfer"),
            ("paxos", "Multi-Paxos", "replicates each vote and outcome"),
        ];
        for ((class, name, purpose), y) in entries.into_iter().zip([MARGIN + 24, MARGIN + 80]) {
            self.arrow(class, (left, y - 5), (left + 28, y - 5));
            self.text("left", (left + 40, y), &format!("<tspan>{name}</tspan>"));
            self.text("quiet left", (left + 40, y + 19), purpose);
        }
    }

    /// Draws a box below the middle of its top edge.
    fn rect(&mut self, class: &str, (x, y): Point, (width, height): Point) {
        let x = x - width / 2;
        self.0 += &format!(
            "<rect class=\"{class}\" x=\"{x}\" y=\"{y}\" width=\"{width}\" height=\"{height}\" rx=\"10\"/>\n"
        );
    }

    fn text(&mut self, class: &str, (x, y): Point, markup: &str) {
        self.0 += &format!("<text class=\"{class}\" x=\"{x}\" y=\"{y}\">{markup}</text>\n");
    }

    fn arrow(&mut self, class: &str, (x0, y0): Point, (x, y): Point) {
        let backwards = f64::from(y0 - y).atan2(f64::from(x0 - x));
        let [one, other] = [backwards - 0.5, backwards + 0.5]
            .map(|angle| format!("M{x} {y}l{:.1} {:.1}", 8.0 * angle.cos(), 8.0 * angle.sin()));
        self.0 += &format!("<path class=\"{class}\" d=\"M{x0} {y0}L{x} {y}{one}{other}\"/>\n");
    }
}
