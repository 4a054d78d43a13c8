//! Follows the advice of errors, notes and recipes to the letter, and checks that it pays once.
//!
//! The bank cannot tell an attempt that was delayed from one that was sent late. A test therefore
//! plays the lost first attempt by sending it before, between or after the steps of the remedy.

mod disasters;
mod doubts;
mod imports;
mod requests;
mod sequences;
mod undo;

use std::path::Path;
use std::process::Command;

use crate::support::processes::{Guest, Processes};
use crate::support::{Ran, Running};

/// Prepares a program that finds `bank` on its `PATH`, and has no bank in its environment.
fn with_bank_installed(program: impl AsRef<std::ffi::OsStr>) -> Command {
    let programs = Path::new(env!("CARGO_BIN_EXE_bank")).parent().expect("a folder").display();
    let mut command = Command::new(program);
    command
        .env("PATH", format!("{programs}:{}", std::env::var("PATH").expect("a PATH")))
        .env_remove("BANK_CONFIG");
    command
}

/// Runs commands as a user would who pastes them into a shell.
fn paste(commands: &str) -> Ran {
    let mut shell = with_bank_installed("/bin/sh");
    shell.args(["-eu", "-c", commands]);
    Running::start(shell).finish()
}

fn balance(all: &Processes, account: &str) -> i64 {
    let reply = Guest::of(all, 1).ask(&format!("BALANCE {account}"));
    reply.strip_prefix(':').and_then(|number| number.parse().ok()).expect(&reply)
}
