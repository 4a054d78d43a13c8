//! Executes the commands of a story in a simulated world, whose judges watch every step.

use std::time::Duration;

use serde_json::json;

use super::file::Story;
use super::language::{COMMANDS, Change, Command};
use super::queries;
use super::words::Links;
use crate::base::config::{self, Amendment};
use crate::base::types::{NodeId, ShardId, Time};
use crate::calls::Intent;
use crate::cli::hints::{self, Hint};
use crate::coordinator::{self, Op};
use crate::shard::Input;
use crate::sim::stage::{Name, Pattern, Place, Stage, Topic, Trigger, describe_op};
use crate::sim::{Endpoint, World, catch_violation};
use crate::terminal::exit::CommandError;
use crate::terminal::print::layout::{cluster, joined, shape};
use crate::trace::page::{self, PageInfo, TracedPeriod, TracedSet};
use crate::trace::story::RowSubject;
use crate::trace::{self, MAX_EVENTS, Recorder};

/// The limit of a story. A *step* is the arrival of a packet, or the turn of a server or
/// coordinator.
const MAX_STEPS: u64 = 200_000;
/// The longest time for which `until` waits for its text, and `step` for a message.
const PATIENCE: Duration = Duration::from_secs(10);
/// The time in which a new bank elects its leaders and becomes quiet.
const WARM_UP: Duration = Duration::from_millis(500);

/// The world of a story.
pub struct Player {
    world: World,
    is_raw: bool,
    steps: u64,
    /// Whether a judge has objected. The world is then in the middle of a step.
    has_violation: bool,
    recorder: Recorder,
    /// The leaders at the beginning.
    first_leaders: Vec<NodeId>,
    /// The time of the first change of servers. The page draws a fixed set of them, so it ends
    /// there.
    page_end: Option<Time>,
}

impl Player {
    /// Starts the bank of `story`, and unless it is raw, lets it elect its leaders.
    pub fn new(story: &Story) -> Player {
        let is_raw = story.setting.is_raw;
        let mut world = story.setting.simulate();
        world.stage = Some(Box::new(Stage::new(world.options.roster(), is_raw)));
        let mut player = Player {
            world,
            is_raw,
            steps: 0,
            has_violation: false,
            recorder: Recorder::default(),
            first_leaders: Vec::new(),
            page_end: None,
        };

        if !is_raw {
            player.start_coordinator();
            player.world.run_until(Time(0) + WARM_UP);
            let now = player.world.now;
            player.world.stage().begin(now);
        }

        player.first_leaders =
            player.world.servers.values().filter(|server| server.leads()).map(|server| server.id).collect();
        player.recorder.begin(MAX_EVENTS);
        player.world.record(&player.recorder);
        player
    }

    pub fn world(&self) -> &World {
        &self.world
    }

    /// Whether the story cannot go on.
    pub(super) fn is_broken(&self) -> bool {
        self.has_violation || self.steps == MAX_STEPS
    }

    pub(super) fn introduction(&self) -> String {
        let topology = self.world.options.topology;
        let roles = match self.is_raw {
            true => String::new(),
            false => format!("\nLeaders: {}. Coordinator: K1.", joined(&self.first_leaders)),
        };
        format!(
            "A simulated bank with {} and {} accounts. Times are in ms.{roles}",
            shape(&topology),
            topology.accounts
        )
    }

    /// Executes the command at this `place` of the story, and adds its lines to `output`.
    pub(super) fn execute(
        &mut self,
        command: &Command,
        place: &str,
        output: &mut Vec<String>,
    ) -> Result<(), CommandError> {
        if let Command::Silently(command) = command {
            return self.execute(command, place, &mut Vec::new());
        }

        self.world.stage().forget_repetitions();
        let acted = catch_violation(|| self.act(command, place));
        self.has_violation |= acted.is_err();
        let answer = acted.unwrap_or_else(|panic| Err(violation(panic)));
        output.extend(self.take_lines());
        // An empty line would end the output that a story expects.
        output.extend(answer?.lines().filter(|line| !line.trim().is_empty()).map(String::from));
        Ok(())
    }

    /// Returns the answer of a command that has one.
    fn act(&mut self, command: &Command, place: &str) -> Result<String, CommandError> {
        match command {
            Command::Submit(coordinator, op) => self.submit(*coordinator, op.clone())?,
            Command::Step(count) => return self.deliver(*count),
            Command::Run(time) => _ = self.pass_time(*time, |_| false)?,
            Command::Until(text) => self.wait_for(text)?,

            Command::Arm(trigger, text) => {
                self.world.stage().triggers.push((*trigger, format!("{place}: `{text}`")))
            }
            Command::LoseShare(per_thousand) => self.world.network.weather.loss = *per_thousand,
            Command::Delay(links) => {
                for (from, to) in self.expand(*links) {
                    self.world.pause_link(from, to);
                }
            }
            Command::Deliver(links) => {
                let links = self.expand(*links);
                // A message that waits for its sender's sync must not arrive before it has left.
                let on_the_way_us = if self.is_raw { 0 } else { self.world.network.weather.max_delay_us };
                let at = Time(self.world.now.0 + on_the_way_us);
                self.world.release_links(at, |from, to| links.contains(&(from, to)));
            }
            Command::Cut(links) => {
                for (from, to) in self.expand(*links) {
                    self.world.network.cut(from, to);
                }
            }
            Command::Heal => {
                self.world.network.mend();
                self.world.network.weather.loss = 0;
            }
            Command::Change(change, places) => {
                for place in places {
                    self.change(*change, *place)?;
                }
            }
            Command::Amend(shard, amendment) => self.amend(*shard, amendment)?,

            Command::Show(topics, is_shown) => {
                let shown = &mut self.world.stage().shown;
                shown.retain(|topic| !topics.contains(topic));
                shown.extend(topics.iter().filter(|_| *is_shown));
                self.world.chatter = shown.contains(&Topic::Heartbeats);
            }
            Command::Query(query) => return Ok(queries::answer(&self.world, query)),
            Command::Help => {
                return Ok(hints::list(&COMMANDS.map(|(usage, effect)| Hint::new(usage, effect))));
            }
            Command::Quit => {
                return Err(CommandError::usage("`quit` is for the prompt; a story ends with its file"));
            }
            Command::Silently(_) => unreachable!("`execute` unwraps it"),
        }
        Ok(String::new())
    }

    // ---- time ----------------------------------------------------------------------------------

    /// Lets `time` pass, or less if `is_over` says so after a step. Returns whether it did.
    fn pass_time(
        &mut self,
        time: Duration,
        mut is_over: impl FnMut(&mut Player) -> bool,
    ) -> Result<bool, CommandError> {
        let end = self.world.now + time;
        while self.world.events.next_time().is_some_and(|at| at <= end) {
            if self.steps == MAX_STEPS {
                return Err(CommandError::failure(format!(
                    "the story has reached its limit of {MAX_STEPS} steps; let less time pass, or take a smaller bank"
                )));
            }
            self.steps += 1;
            self.world.step();
            if is_over(self) {
                return Ok(true);
            }
        }
        self.world.run_until(end);
        Ok(false)
    }

    fn deliver(&mut self, count: u32) -> Result<String, CommandError> {
        for _ in 0..count {
            let before = self.world.stage().deliveries;
            if !self.pass_time(PATIENCE, |player| player.world.stage().deliveries > before)? {
                return Ok(format!("No further message arrives within {} s.", PATIENCE.as_secs()));
            }
        }
        Ok(String::new())
    }

    fn wait_for(&mut self, text: &str) -> Result<(), CommandError> {
        let simplified =
            |line: &str| Vec::from_iter(line.split_whitespace()).join(" ").to_lowercase().replace("->", "→");
        let wanted = simplified(text);
        let mut seen = self.lines().len();
        let has_text = |player: &mut Player| {
            let lines = player.lines();
            let new = &lines[std::mem::replace(&mut seen, lines.len())..];
            new.iter().any(|line| simplified(line).contains(&wanted))
        };

        if self.pass_time(PATIENCE, has_text)? {
            return Ok(());
        }
        Err(CommandError::failure(format!("no line with `{text}` comes within {} s", PATIENCE.as_secs())))
    }

    /// The lines of the running command so far.
    fn lines(&mut self) -> &mut Vec<String> {
        if self.is_raw { &mut self.world.log } else { &mut self.world.stage().lines }
    }

    fn take_lines(&mut self) -> Vec<String> {
        let mut lines = std::mem::take(self.lines());
        if self.is_raw {
            let stage = self.world.stage();
            stage.lines.clear();
            lines.retain(|line| stage.shown.contains(&Topic::Syncs) || !line.ends_with(" synced"));
            lines.retain(|line| stage.shown.contains(&Topic::Bookkeeping) || !line.contains("  Probe"));
        }
        lines
    }

    // ---- servers, coordinators and links -------------------------------------------------------

    /// Returns each direction of each link that `links` means.
    fn expand(&self, Links { from, to, is_two_way }: Links) -> Vec<(Endpoint, Endpoint)> {
        // Dead coordinators may have messages under way, and the next one starts with its first
        // request.
        let is_next_meant =
            self.world.clients.is_empty() || [from, to].contains(&Place::Coordinator(self.world.next_client));
        let coordinators = (1..self.world.next_client + u32::from(is_next_meant)).map(Endpoint::Client);
        let roster = self.world.machines();
        let ends = Vec::from_iter(roster.servers().map(Endpoint::Server).chain(coordinators));

        let is_meant = |a, b| a != b && from.contains(roster, a) && to.contains(roster, b);
        let pairs = ends.iter().flat_map(|a| ends.iter().map(move |b| (*a, *b)));
        pairs.filter(|&(a, b)| is_meant(a, b) || is_two_way && is_meant(b, a)).collect()
    }

    fn start_coordinator(&mut self) -> u32 {
        let id = self.world.add_client();
        if !self.is_raw {
            self.world.pass_to_client(id, coordinator::Input::OpenSession);
        }
        id
    }

    /// Returns the running coordinator with this number, or else the oldest.
    fn running_coordinator(&self, number: Option<u32>) -> Result<u32, CommandError> {
        let mut running = self.world.clients.keys().copied();
        running.find(|id| number.is_none_or(|number| number == *id)).ok_or_else(|| {
            let who = number.map_or("no coordinator is".into(), |number| format!("K{number} is not"));
            CommandError::usage(format!(
                "{who} running; the next one to start is K{}",
                self.world.next_client
            ))
        })
    }

    /// Like [`Player::running_coordinator`], but starts the coordinator if it is the next one.
    fn coordinator(&mut self, number: Option<u32>) -> Result<u32, CommandError> {
        match self.running_coordinator(number) {
            Err(_) if number.is_none_or(|number| number == self.world.next_client) => {
                Ok(self.start_coordinator())
            }
            found => found,
        }
    }

    fn submit(&mut self, coordinator: Option<u32>, op: Op) -> Result<(), CommandError> {
        let id = self.coordinator(coordinator)?;
        let mut earlier =
            self.world.clients[&id].submissions.values().flat_map(|earlier| earlier.op.transfers());
        if earlier.any(|transfer| op.transfers().contains(transfer)) {
            self.world.checker.repeating_clients.insert(id);
        }
        self.world.submit(id, op);
        Ok(())
    }

    fn change(&mut self, change: Change, place: Place) -> Result<(), CommandError> {
        if !place.is_coordinator() {
            let roster = self.world.roster();
            return place
                .servers(&self.world.machines().clone())
                .filter(|id| place == Place::Server(*id) || roster.has_server(*id))
                .try_for_each(|id| self.change_server(change, id));
        }

        let number = if let Place::Coordinator(number) = place { Some(number) } else { None };
        match change {
            Change::Crash => self.world.kill_client(self.running_coordinator(number)?),
            Change::Pause => self.world.pause_client(self.running_coordinator(number)?, true),
            Change::Resume => self.world.pause_client(self.running_coordinator(number)?, false),
            // A coordinator stores nothing, so it comes back as a new one.
            Change::Restart => {
                if let Ok(id) = self.running_coordinator(number) {
                    self.world.kill_client(id);
                }
                self.start_coordinator();
            }
            _ => _ = self.coordinator(number)?,
        }
        Ok(())
    }

    fn change_server(&mut self, change: Change, id: NodeId) -> Result<(), CommandError> {
        let world = &mut self.world;
        if id > world.roster().last_server() {
            return Err(CommandError::usage(format!(
                "{id} is not announced yet; `until {id} starts` waits for that"
            )));
        }

        let is_running = world.servers[&id].running.is_some();
        match change {
            Change::Crash if is_running => world.crash(id),
            Change::Crash => {}
            Change::Restart | Change::Recover if !is_running => _ = world.start(id),
            Change::Restart => {
                world.crash(id);
                world.start(id);
            }
            Change::Recover => world.recover(id),
            Change::Fail => world.fail(id),
            Change::Campaign if world.servers[&id].is_up() => world.push(id, Input::Campaign),
            Change::Campaign => {
                let remedy = if is_running { "recover" } else { "restart" };
                return Err(CommandError::usage(format!("{id} is down; `{remedy} {id}` brings it back")));
            }

            Change::ExchangeDisk => world.exchange_disk(id),
            Change::FillDisk => world.fill_disk(id, 0),
            Change::FreeDisk => world.free_disk(id),
            Change::SetClockAhead(time) => world.set_wall_clock(id, time.as_micros() as i64),
            Change::Pause | Change::Resume => unreachable!("the parser allows only coordinators"),
        }
        Ok(())
    }

    fn amend(&mut self, shard: ShardId, amendment: &Amendment) -> Result<(), CommandError> {
        let is_announced = self.world.roster().lineup(shard).stage() == config::Stage::Announced;
        let mistake = match (amendment, self.world.changing_cluster()) {
            (Amendment::Cancel, _) if is_announced && !self.world.has_request() => None,
            (Amendment::Cancel, _) => {
                Some("a change can be cancelled once, between its announcement and its switch".into())
            }
            (_, Some(other)) => {
                Some(format!("{} is still changing; `run 1s` lets time pass", cluster(other)))
            }
            (_, None) if self.world.roster().lineup(shard).amended(amendment).is_none() => Some(format!(
                "{} has other members, because its switch came before the cancellation",
                cluster(shard)
            )),
            (_, None) => None,
        };
        if let Some(why) = mistake {
            return Err(CommandError::usage(why));
        }

        self.recorder.pause();
        self.page_end.get_or_insert(self.world.now);
        self.world.request_step(shard, amendment.clone());
        Ok(())
    }

    // ---- the end -------------------------------------------------------------------------------

    /// Checks that a serial order explains the answers. Returns warnings about what the story has
    /// left unfinished.
    ///
    /// # Errors
    ///
    /// A rule is violated.
    pub fn finish(&mut self) -> Result<Vec<String>, CommandError> {
        // The search assumes that each key has one valid reservation, which a story need not keep.
        let reserves = |op: &Op| op.intent().is_some_and(|intent| !matches!(intent, Intent::Pay));
        let has_reservations = self.world.all_submissions().any(|(_, submitted)| reserves(&submitted.op));
        let is_checked = catch_violation(|| has_reservations || self.world.check_numbered_transcript())
            .map_err(violation)?;

        let mut warnings = Vec::new();
        for (trigger, origin) in &self.world.stage().triggers {
            let why = match trigger {
                Trigger::Lose(Pattern { name: Name::Prepare, .. }) => {
                    "no candidate's Prepare has arrived since; that of two-phase commit is PREPARE"
                }
                Trigger::Lose(_) => "no such message has arrived since",
                Trigger::CrashAtMessage(..) => {
                    "it waits for a message that this place sends, not for one that it gets"
                }
                Trigger::CrashAtSync(..) => "no promise or transaction was synced there since",
            };
            warnings.push(format!("{origin} never fired; {why}"));
        }
        for (id, client) in &self.world.clients {
            let open = client.submissions.values().filter(|submitted| submitted.outcomes.is_empty());
            let open = joined(open.map(|submitted| describe_op(&submitted.op)));
            if !open.is_empty() {
                warnings.push(format!(
                    "the story ends before K{id} has answered {open}; `run 2s` lets time pass"
                ));
            }
        }
        if !is_checked {
            warnings.push("the answers were too many to search for a serial order".into());
        }
        Ok(warnings)
    }

    /// Ends the recording, and returns the page that draws it.
    pub(super) fn trace_page(&mut self, title: &str) -> String {
        let record = self.recorder.end();
        let topology = self.world.options.topology;
        let about = PageInfo {
            title: title.into(),
            topology,
            timeouts: self.world.options.timeouts,
            is_simulated: true,
        };

        let mut rows = trace::operations(&topology, &record);
        let row = json!({"n": rows.len() + 1, "kind": "start", "title": "Elections and failures"});
        let end = self.page_end.unwrap_or(self.world.now);
        rows.push((row, RowSubject::Interlude(self.world.stage().begun, end)));
        let name = if self.page_end.is_some() { "The story, until its servers change" } else { "The story" };
        let set = TracedSet { name: name.into(), rows, ..TracedSet::default() };
        let period =
            TracedPeriod { leaders: self.first_leaders.clone(), sets: vec![set], ..TracedPeriod::default() };
        page::html(&about, &[page::data(&about, &record, &period)], &[])
    }
}

fn violation((message, place): (String, String)) -> CommandError {
    CommandError::failure(format!("a judge of the simulator objects: {message} ({place})"))
}

#[cfg(test)]
mod tests {
    use super::*;
    use crate::cli::story::Expectations;
    use crate::coordinator::ReadOutcome;
    use crate::terminal::exit::Exit;

    fn story(text: &str) -> Story {
        Story::parse("a.story", text, Default::default(), Default::default()).expect("a story")
    }

    fn play(player: &mut Player, text: &str) -> Result<(), CommandError> {
        story(text).play(player, Expectations::Check, &mut |_| {})
    }

    #[test]
    fn a_judge_ends_the_story_at_the_step_that_breaks_a_rule() {
        let mut player = Player::new(&story(""));
        play(&mut player, "transfer 1 2 3\ntransfer 1 2 3").expect("nothing has moved");
        // The judges now take both transfers for one, which is sent under two ids.
        player.world.checker.repeating_clients.clear();

        let error = play(&mut player, "status\nrun 10ms").expect_err("a violation");
        assert!(error.message.starts_with("a.story:2: a judge of the simulator objects: B3: "), "{error}");
        assert!(error.exit == Exit::Failure && player.is_broken());
    }

    #[test]
    fn an_answer_that_no_order_explains_is_found_at_the_end() {
        let mut player = Player::new(&story(""));
        play(&mut player, "transfer 1 2 3\nrun 10ms\nread 1\nrun 10ms").expect("a sound bank");
        assert_eq!(player.finish(), Ok(Vec::new()));

        let submissions = &mut player.world.clients.get_mut(&1).expect("K1").submissions;
        submissions.values_mut().last().expect("the read").outcomes = vec![ReadOutcome::Balance(10).into()];
        assert!(player.finish().is_err_and(|error| error.message.contains("H1: not strictly serializable")));
    }

    #[test]
    fn a_story_ends_at_its_limit_of_steps() {
        let mut player = Player::new(&story(""));
        player.steps = MAX_STEPS - 100;

        let error = play(&mut player, "run 60s").expect_err("too many steps");
        assert!(
            error.message.starts_with("a.story:1: the story has reached its limit of 200000 steps"),
            "{error}"
        );
        assert!(player.is_broken());
    }
}
