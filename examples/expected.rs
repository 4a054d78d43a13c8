//! Prints the expected outcomes of a set file, by running its rows one after the other on a plain
//! table of balances.
//!
//! `cargo run --example expected -- FILE [ACCOUNTS [reset]]` prints JSON as in the files next to
//! the set files in `data/`. Without `ACCOUNTS`, it guesses the bank as `bank run` does. `reset`
//! starts each set with fresh balances, like `bank run --reset-each-set`.

use std::process::ExitCode;

use serde_json::Value;
use shardpaxosbank::config::Topology;
use shardpaxosbank::internal::set_file::{self, Commas, SetCommand, model, parse, shape};

fn main() -> ExitCode {
    let arguments: Vec<String> = std::env::args().skip(1).collect();
    let Some(name) = arguments.first() else {
        eprintln!("usage: expected FILE [ACCOUNTS [reset]]");
        return ExitCode::from(2);
    };
    match expected(name, &arguments[1..]) {
        Ok(expected) => {
            println!("{expected:#}");
            ExitCode::SUCCESS
        }
        Err(what) => {
            eprintln!("error: {what}");
            ExitCode::from(2)
        }
    }
}

fn expected(name: &str, bank: &[String]) -> Result<Value, String> {
    let bytes = set_file::read(name.as_ref()).map_err(|e| format!("{name}: {e}"))?;
    let mut topology = Topology::default();
    let mut reset = bank.get(1).is_some_and(|word| word == "reset");
    if let Some(accounts) = bank.first() {
        topology.accounts = accounts.parse().map_err(|e| format!("ACCOUNTS: {e}"))?;
    } else if let Some(guess) = shape::guess(&bytes, &topology, Commas::default()) {
        topology = guess.topology;
        reset = guess.resets_each_set;
    }
    topology.validate()?;
    let file = parse(name, &bytes, &topology).map_err(|e| e.to_string())?;
    if file.commands().any(|row| matches!(row, SetCommand::Partition(_) | SetCommand::Heal)) {
        return Err(format!(
            "{name} has a partition, whose outcomes depend on who leads: run it with `bank run`"
        ));
    }
    for warning in &file.warnings {
        eprintln!("warning: {name}:{warning}");
    }
    Ok(model::to_json(&file, &model::run(&topology, &file, reset)))
}
