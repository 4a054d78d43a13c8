//! Writes recordings as one self-contained HTML page.
//!
//! The page embeds the data as JSON, and its script draws and explains that data. Each message is
//! stored once, however many transactions it carries, and rows that took the same steps share one
//! list of steps.

use std::collections::HashMap;

use serde_json::{Value, json};

use super::background::Outage;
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

/// One recorded set, or one simulation.
pub struct TracedSet {
    pub name: String,
    /// The comment above the set in its file.
    pub comment: String,
    /// The servers that were down at the beginning.
    pub down: Vec<NodeId>,
    pub moved: MovedAccounts,
    /// Each row as `bank run --json` prints it, with the subject that selects its steps.
    pub rows: Vec<(Value, RowSubject)>,
}

/// Serializes one set as JSON, for [`html`].
pub fn data(about: &PageInfo, record: &TraceRecording, set: TracedSet) -> String {
    let start = record.events.first().map_or(Time::default(), |event| event.at);
    let subjects: Vec<RowSubject> = set.rows.iter().map(|(_, subject)| *subject).collect();
    let map = AccountMap::new(&about.topology, set.moved);
    let story = story::build(&about.topology, &map, record, &subjects, &set.down);
    let mut paths = Paths::default();
    let stories: Vec<Value> = story.rows.iter().map(|row| row_data(start, row, &mut paths)).collect();
    let rows: Vec<Value> = set.rows.into_iter().map(|(row, _)| row).collect();
    json!({
        "name": set.name,
        "comment": set.comment,
        "moved": map.moved().all(),
        "cut": record.is_truncated,
        "rows": rows,
        "stories": stories,
        "paths": paths.all,
        "steps": story.steps.iter().map(|step| step_data(start, step)).collect::<Vec<_>>(),
        "outages": story.outages.iter().map(|outage| outage_data(start, outage)).collect::<Vec<_>>(),
    })
    .to_string()
}

/// Builds the page. `sets` holds the results of [`data`]. `late` has a triple for each unknown row
/// that was resolved: the indices of its set and of the row, and its outcome.
pub(crate) fn html(about: &PageInfo, sets: &[String], late: &[Value]) -> String {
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
    let data = format!("{{\"about\":{whole},\"sets\":[{}]}}", sets.join(","));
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

fn outage_data(start: Time, outage: &Outage) -> Value {
    let from = since(start, outage.from).max(0);
    json!([outage.server.0, from, outage.until.map(|until| since(start, until))])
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
                .map(|c| json!([c.account.0, c.before, c.after, u8::from(c.is_locked)]))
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
        TxnStatus::Keyed(KeyAnswer::Taken) => "no id-reused".into(),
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
