//! Writes recordings as one self-contained HTML page.
//!
//! The page embeds the data as JSON, and its script draws and explains that data. Each message is
//! stored once, however many transactions it carries, and rows that took the same steps share one
//! list of steps.

use std::collections::HashMap;

use serde_json::{Value, json};

use super::background::{self, ServerSpan};
use super::recorder::{Actor, MAX_EVENTS, TraceRecording};
use super::replay::TxnEffect;
use super::step::{ReportedValue, Role, RowStep, TraceStep};
use super::story::{self, Act, RowStory, RowSubject};
use crate::bank::{KeyAnswer, TxnStatus};
use crate::base::config::{AccountMap, MovedAccounts, Placement, Timeouts, Topology};
use crate::base::types::{NodeId, Time};

const TEMPLATE: &str = include_str!("page.html");
const STYLE: &str = include_str!("page.css");
const SCRIPTS: [&str; 3] = [include_str!("words.js"), include_str!("diagram.js"), include_str!("page.js")];

/// The information that applies to the whole page.
#[derive(Clone, Debug)]
pub struct PageInfo {
    /// Usually the name of the set file.
    pub title: String,
    pub topology: Topology,
    pub timeouts: Timeouts,
    /// Whether a simulation was recorded, where time is virtual.
    pub is_simulated: bool,
}

/// The part of a run that one recording covers. A row shows steps of its period only.
#[derive(Default)]
pub struct TracedPeriod {
    /// The servers that were down at the beginning.
    pub down: Vec<NodeId>,
    /// The servers that thought that they led at the beginning, in the order of their elections.
    pub leaders: Vec<NodeId>,
    /// The groups of each partition, with the time from which it was in force. A network that has
    /// healed has no groups.
    pub partitions: Vec<(Time, Vec<Vec<NodeId>>)>,
    pub moved: MovedAccounts,
    pub sets: Vec<TracedSet>,
}

/// A set of a file, what a command at the prompt has done, or a simulation.
#[derive(Default)]
pub struct TracedSet {
    pub name: String,
    /// The comment above the set in its file.
    pub comment: String,
    pub begun: Time,
    /// Each row as `bank run --json` prints it, with the subject that selects its steps.
    pub rows: Vec<(Value, RowSubject)>,
}

/// Serializes one period as JSON, for [`html`].
pub fn data(about: &PageInfo, record: &TraceRecording, period: &TracedPeriod) -> String {
    let start = record.events.first().map_or(Time::default(), |event| event.at);
    let subjects = Vec::from_iter(period.sets.iter().flat_map(|set| &set.rows).map(|(_, subject)| *subject));
    let map = AccountMap::new(&about.topology, period.moved.clone());
    let story = story::build(&about.topology, &map, record, &subjects, &period.down);

    let mut paths = Paths::default();
    let mut row_stories = story.rows.iter();
    let mut sets = Vec::new();
    let mut rows = Vec::new();
    let mut stories = Vec::new();
    for set in &period.sets {
        let earlier = rows.len();
        for ((row, subject), story) in set.rows.iter().zip(&mut row_stories) {
            if !(matches!(subject, RowSubject::Interlude(..)) && story.parts.is_empty()) {
                rows.push(exact(row.clone()));
                stories.push(row_data(start, story, &mut paths));
            }
        }
        let count = rows.len() - earlier;
        let begun = since(start, set.begun);
        sets.push(json!({"name": set.name, "comment": set.comment, "begun": begun, "count": count}));
    }

    let spans = |spans: &[ServerSpan]| Value::from_iter(spans.iter().map(|span| span_data(start, span)));
    let fields = [
        ("sets", sets.into()),
        ("moved", json!(map.moved().all())),
        ("cut", record.is_truncated.into()),
        ("rows", rows.into()),
        ("stories", stories.into()),
        ("paths", paths.all.into()),
        ("steps", Value::from_iter(story.steps.iter().map(|step| step_data(start, step)))),
        ("outages", spans(&story.outages)),
        (
            "partitions",
            period.partitions.iter().map(|(at, groups)| partition_data(start, *at, groups)).collect(),
        ),
        ("terms", spans(&background::terms(&record.events, &period.leaders))),
    ];
    Value::from_iter(fields).to_string()
}

/// Replaces the integers that JavaScript would round by strings of their digits.
fn exact(mut value: Value) -> Value {
    const MAX_SAFE_INTEGER: u128 = (1 << 53) - 1;
    let replace = |inner: &mut Value| *inner = exact(inner.take());
    match &mut value {
        Value::Number(number) if number.as_i128().is_some_and(|n| n.unsigned_abs() > MAX_SAFE_INTEGER) => {
            return number.to_string().into();
        }
        Value::Array(items) => items.iter_mut().for_each(replace),
        Value::Object(fields) => fields.values_mut().for_each(replace),
        _ => {}
    }
    value
}

/// Builds the page. `periods` holds the results of [`data`]. `late` has a pair for each unknown row
/// that was resolved: the `tag` of the row, and its outcome.
pub(crate) fn html(about: &PageInfo, periods: &[String], late: &[Value]) -> String {
    let topology = about.topology;
    let ranges =
        topology.roster().shards().map(|shard| topology.placement().first_accounts(shard).into_inner());
    let whole = json!({
        "title": about.title,
        "servers": topology.servers_per_cluster,
        "ranges": ranges.collect::<Vec<_>>(),
        "block": Placement::BLOCK,
        "inDoubt": about.timeouts.in_doubt_timeout_ms,
        "simulated": about.is_simulated,
        "limit": MAX_EVENTS,
        "late": late,
        "roles": Role::ALL.map(Role::name),
    });
    let data = format!("{{\"about\":{whole},\"periods\":[{}]}}", periods.join(","));
    // Inside a script element, only `<` could end the element early.
    let data = data.replace('<', "\\u003c");
    let mut page = String::with_capacity(data.len() + 100_000);
    for part in TEMPLATE.split("<!-- ") {
        let (name, rest) = part.split_once(" -->").unwrap_or(("", part));
        match name {
            "title" => page += &escaped(&about.title),
            "style" => page += STYLE,
            "data" => page += &data,
            "scripts" => {
                for script in &SCRIPTS {
                    page += script;
                }
            }
            _ => {}
        }
        page += rest;
    }
    page
}

pub(crate) fn escaped(text: &str) -> String {
    text.replace('&', "&amp;").replace('<', "&lt;").replace('>', "&gt;").replace('"', "&quot;")
}

/// Returns the microseconds from `start` to `at`.
fn since(start: Time, at: Time) -> i64 {
    at.0 as i64 - start.0 as i64
}

/// Encodes an actor for the page: servers are positive numbers, coordinators negative ones, and an
/// unknown caller is 0.
fn actor_number(actor: Actor) -> i64 {
    match actor {
        Actor::Server(NodeId(id)) => id.into(),
        Actor::Coordinator(id) => -i64::from(id),
        Actor::Connection(_) => 0,
    }
}

/// Encodes a step as an array. A duration of -1 means that the message did not arrive.
fn step_data(start: Time, step: &TraceStep) -> Value {
    let lasted = step.until.map_or(-1, |until| since(step.at, until).max(0));
    let ballot = step.ballot.map_or(String::new(), |ballot| ballot.to_string());
    let [from, to] = [step.from, step.to].map(actor_number);
    if !step.reported.is_empty() {
        let reported = Vec::from_iter(step.reported.iter().map(reported_data));
        return json!([since(start, step.at), lasted, from, to, ballot, null, null, reported]);
    }
    let Some((slot, transfer)) = step.value else {
        return json!([since(start, step.at), lasted, from, to, ballot]);
    };
    json!([since(start, step.at), lasted, from, to, ballot, slot.0, transfer.map(|one| one.to_string())])
}

fn reported_data(value: &ReportedValue) -> Value {
    json!([value.slot.0, value.ballot.to_string(), value.transfer.map(|one| one.to_string())])
}

fn span_data(start: Time, span: &ServerSpan) -> Value {
    json!([span.server.0, since(start, span.from), span.until.map(|until| since(start, until))])
}

fn partition_data(start: Time, from: Time, groups: &[Vec<NodeId>]) -> Value {
    let groups = groups.iter().map(|group| Value::from_iter(group.iter().map(|server| server.0)));
    json!([since(start, from), Value::from_iter(groups)])
}

/// The distinct lists of steps, numbered so that rows can share them.
#[derive(Default)]
struct Paths {
    numbers: HashMap<Vec<RowStep>, usize>,
    all: Vec<Value>,
}

impl Paths {
    fn number(&mut self, parts: &[RowStep]) -> usize {
        if let Some(number) = self.numbers.get(parts) {
            return *number;
        }
        let act = |part: &RowStep| part.act.map_or(-1, |act| act as i64);
        let flat = parts.iter().flat_map(|part| [part.step as i64, part.role as i64, act(part)]);
        self.all.push(json!(flat.collect::<Vec<_>>()));
        self.numbers.insert(parts.to_vec(), self.all.len() - 1);
        self.all.len() - 1
    }
}

fn row_data(start: Time, row: &RowStory, paths: &mut Paths) -> Value {
    let acts: Vec<Value> = row.acts.iter().map(act_data).collect();
    let times = [row.submitted, row.answered].map(|at| at.map(|at| since(start, at)));
    json!([times[0], times[1], paths.number(&row.parts), acts])
}

fn act_data(act: &Act) -> Value {
    let purpose = act.purpose.name();
    let slot = act.slot.map_or(0, |slot| slot.0);
    let id = act.id.map(|id| id.to_string());
    match &act.effect {
        None => json!([act.shard.0, slot, purpose, id]),
        Some(TxnEffect { status, is_duplicate, changes }) => {
            let changes: Vec<Value> = changes
                .iter()
                .map(|c| exact(json!([c.account.0, c.before, c.after, u8::from(c.is_locked)])))
                .collect();
            json!([act.shard.0, slot, purpose, id, answer(*status), changes, u8::from(*is_duplicate)])
        }
    }
}

/// Encodes the answer of a shard. A NO is followed by its reason.
fn answer(status: TxnStatus) -> String {
    match status {
        TxnStatus::Committed => "committed".into(),
        TxnStatus::Yes | TxnStatus::YesCommitted | TxnStatus::YesAborted => "yes".into(),
        TxnStatus::Aborted(reason) => format!("no {}", reason.name()),
        TxnStatus::Contended => "no lock-contention".into(),
        TxnStatus::Keyed(KeyAnswer::Done) => "no done-before".into(),
        TxnStatus::Keyed(KeyAnswer::Taken | KeyAnswer::OtherTtl) => "no id-reused".into(),
        TxnStatus::Keyed(KeyAnswer::Pending) => "no in-doubt".into(),
        TxnStatus::Keyed(KeyAnswer::Gone) => "no not-reserved".into(),
        TxnStatus::Keyed(KeyAnswer::Moved) => "no moved".into(),
        TxnStatus::Keyed(KeyAnswer::Late) => "no too-late".into(),
        TxnStatus::Declined => "no declined".into(),
        TxnStatus::Done => "done".into(),
        TxnStatus::Finished => "finished".into(),
        TxnStatus::Closed => "closed".into(),
        TxnStatus::Expired => "expired".into(),
        TxnStatus::Busy => "busy".into(),
        TxnStatus::Invalid => "invalid".into(),
    }
}

#[cfg(test)]
mod tests {
    use super::SCRIPTS;

    #[test]
    fn every_rule_that_a_step_names_has_a_text() {
        let words = SCRIPTS[0];
        let is_rule = |text: &&str| {
            matches!(text.as_bytes(), [b'A'..=b'Z', b'1'..=b'9'] | [b'A'..=b'Z', b'1'..=b'9', b'0'..=b'9'])
        };
        let rules: Vec<&str> = words.split('"').filter(is_rule).collect();
        assert!(rules.contains(&"P1"));
        for rule in rules {
            assert!(words.contains(&format!("\n  {rule}: [")), "{rule} has no text");
        }
    }
}
