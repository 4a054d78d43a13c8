//! The prompt at which a story continues.

use std::io::{self, ErrorKind};

use super::file::Story;
use super::language::Command;
use super::player::Player;
use crate::cli::prompt::at_terminal;
use crate::cli::prompt::editor::LineReader;
use crate::terminal::exit::{CommandError, Exit};
use crate::terminal::print::layout::{Tone, stack};
use crate::terminal::{print, signals};

/// The most messages in flight that are listed.
const LISTED: usize = 12;

/// Executes typed commands until the user leaves. An empty line delivers the next message.
pub(super) fn interact(story: &Story, player: &mut Player) -> Result<(), CommandError> {
    let mut parser = story.parser.clone();
    let interrupt = signals::interrupt()?;
    let mut lines = LineReader::new(None, at_terminal()).map_err(ended)?;
    print::line("The story goes on here. `help` lists the commands, and `quit` ends.").map_err(ended)?;
    print::line(in_flight(player)).map_err(ended)?;

    while let Some(line) = lines.read("story> ", &interrupt).map_err(ended)? {
        let command = match parser.parse(&line) {
            Ok(Some(Command::Quit)) => break,
            Ok(Some(command)) => command,
            Ok(None) if line.is_empty() => Command::Step(1),
            Ok(None) => continue,
            Err(why) => {
                print::note(why);
                continue;
            }
        };

        let mut output = Vec::new();
        let executed = player.execute(&command, "at the prompt", &mut output);
        if !player.is_broken() && !matches!(command, Command::Query(_) | Command::Help) {
            output.push(in_flight(player));
        }
        print::line(stack(output)).map_err(ended)?;
        match executed {
            Err(error) if player.is_broken() => return Err(error),
            Err(error) => print::note(error),
            Ok(()) => parser.follow(&command).unwrap_or_else(print::note),
        }
    }
    Ok(())
}

fn in_flight(player: &Player) -> String {
    let messages = player.world().messages_in_flight();
    if messages.is_empty() {
        return Tone::Down.paint("No message is in flight yet. Enter lets time pass until one arrives.");
    }

    let title = Tone::Title.paint("In flight; Enter delivers the next:");
    let listed = messages.iter().take(LISTED).map(|message| format!("         {message}"));
    let more = (messages.len() > LISTED).then(|| format!("         … and {} more", messages.len() - LISTED));
    stack([title].into_iter().chain(listed).chain(more))
}

fn ended(error: io::Error) -> CommandError {
    match error.kind() {
        ErrorKind::Interrupted => CommandError::new(Exit::Interrupted, "interrupted"),
        _ => CommandError::failure(error).about("the prompt cannot go on"),
    }
}
