//! Explores a configuration to its end and reports the result.

use std::fmt::Debug;
use std::hash::Hash;
use std::sync::atomic::Ordering;
use std::time::Instant;

use stateright::{Checker, Expectation, HasDiscoveries, Model, Property};

use super::node::fingerprint;
use super::rules::{Rule, Seen};
use super::state::{Action, Bounds, State};
use super::world::World;

impl Model for World {
    type State = State;
    type Action = Action;

    fn init_states(&self) -> Vec<State> {
        self.initial()
    }

    fn actions(&self, state: &State, actions: &mut Vec<Action>) {
        self.may_happen(state, actions);
    }

    fn next_state(&self, state: &State, action: Action) -> Option<State> {
        self.after(state, action)
    }

    fn properties(&self) -> Vec<Property<World>> {
        macro_rules! unbroken {
            ($($rule:ident)*) => {
                vec![$(Property::always(Rule::$rule.name(), |_, s: &State| !s.has_broken(Rule::$rule))),*]
            };
        }
        let mut properties = unbroken!(P1 P2 P4 P5 B1 B2 T1 T2 T3 T5 T8 Assertions);
        properties
            .push(Property::always(Rule::T4.name(), |world: &World, s: &State| world.is_left_resolved(s)));
        properties
    }
}

impl World {
    /// Checks T4 in every state without further actions. In the other states it assumes that
    /// everything in flight is lost, and checks only a sample, because that takes long.
    fn is_left_resolved(&self, state: &State) -> bool {
        if state.amount == 0 || !state.broken.is_empty() {
            return true;
        }
        let mut actions = Vec::new();
        self.may_happen(state, &mut actions);
        let lose = fingerprint(state).is_multiple_of(SAMPLE);
        (!actions.is_empty() || self.resolves(state, false)) && (!lose || self.resolves(state, true))
    }
}

/// One in so many other states is checked for T4.
const SAMPLE: u64 = 64;

/// Whether to explore everything, or only as much as fits into every run of the tests.
pub fn is_full() -> bool {
    match std::env::var("MODEL").as_deref() {
        Ok("full") => true,
        Err(_) => false,
        Ok(other) => panic!("MODEL={other}: may be \"full\", or unset"),
    }
}

/// One thread for each core of the machine for which the full run is meant. The number of states
/// does not depend on it.
const THREADS: usize = 2;

/// Explores all states within the bounds. Panics unless all rules hold, everything that must happen
/// does happen, and there are exactly `expected` distinct states.
///
/// The checker ends early only when a rule is violated: the rules are properties that hold, so it
/// never finds an example for every property.
pub fn explore(bounds: Bounds, expected: usize) {
    let start = Instant::now();
    let must = bounds.must.clone();
    let title = bounds.name;
    println!("\n{title}\n  {}", describe(&bounds));
    let checker = World::new(bounds)
        .checker()
        .threads(THREADS)
        .finish_when(HasDiscoveries::AnyFailures)
        .spawn_bfs()
        .join();
    let states = checker.unique_state_count();
    let transitions = checker.state_count();
    let depth = checker.max_depth();
    let world = checker.model();
    let seen: Vec<(Seen, u64)> =
        must.iter().map(|s| (*s, world.seen[*s as usize].load(Ordering::Relaxed))).collect();
    println!(
        "  {states} distinct states, {transitions} transitions, depth {depth}, {:.1} s",
        start.elapsed().as_secs_f64()
    );
    let mut failed = Vec::new();
    let discoveries = checker.discoveries();
    for rule in Rule::ALL {
        let Some(path) = discoveries.get(rule.name()) else {
            println!("  always     {}", rule.name());
            continue;
        };
        println!("  BROKEN     {}", rule.name());
        for (number, (state, action)) in path.clone().into_vec().into_iter().enumerate() {
            match action {
                Some(action) => println!("    {:3}  {}", number + 1, world.tell(&state, action)),
                None => println!("         {:?}", state.broken),
            }
        }
        failed.push(format!("broken: {}", rule.name()));
    }
    for (what, times) in seen {
        println!("  sometimes  {} ({times} transitions)", what.text());
        if times == 0 && failed.is_empty() {
            failed.push(format!("never happened: {}", what.text()));
        }
    }
    if failed.is_empty() && states != expected {
        failed.push(format!("{states} distinct states, where {expected} were expected"));
    }
    assert!(failed.is_empty(), "{title}: {}", failed.join("; "));
}

/// Explores a model that ends by itself. Panics unless all of its properties hold.
pub fn explore_all<M>(title: &str, model: M)
where
    M: Model + Send + Sync + 'static,
    M::State: Clone + Hash + Send + Sync + PartialEq + Debug + 'static,
    M::Action: Clone + PartialEq + Debug,
{
    let checker =
        model.checker().threads(THREADS).finish_when(HasDiscoveries::AnyFailures).spawn_bfs().join();
    println!("\n{title}\n  {} distinct states", checker.unique_state_count());
    for (name, path) in checker.discoveries() {
        let is_rule = checker.model().property(name).expectation == Expectation::Always;
        assert!(!is_rule, "{title}: broken: {name}\n{:#?}", path.into_actions());
    }
    checker.assert_properties();
}

fn describe(bounds: &Bounds) -> String {
    let topology = bounds.topology;
    let mut text = format!("{} × {} servers; at most", topology.clusters, topology.servers_per_cluster);
    let b = bounds.budget;
    for (count, what) in [
        (b.campaigns, "campaigns"),
        (b.proposals, "proposals"),
        (b.probes, "probes"),
        (b.crashes, "crashes"),
        (b.duplicates, "duplicates"),
        (b.pauses, "pauses of servers"),
        (b.waits, "waits of the client"),
        (b.cuts, "cuts of the client's connections"),
        (b.deaths, "deaths of the coordinator"),
    ] {
        if count > 0 {
            text += &format!(" {count} {what},");
        }
    }
    text.trim_end_matches(',').to_string()
}

impl World {
    /// Describes an action for the reader of a counterexample.
    fn tell(&self, state: &State, action: Action) -> String {
        match action {
            Action::Deliver { packet, again, fault } => {
                let copy = if again { "; a copy stays behind" } else { "" };
                let fault = fault.map_or(String::new(), |f| format!("; dies: {f:?}"));
                format!("arrives: {:?}{copy}{fault}", state.net[packet])
            }
            other => format!("{other:?}"),
        }
    }
}
