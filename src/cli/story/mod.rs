//! Stories: files that tell a simulated bank what happens to it, message by message.
//! `docs/start/stories.md` describes them, and the golden tests are written in them.
//!
//! * `file` divides a story into paragraphs, with the output that they expect.
//! * `language` parses a command, `words` its arguments, and `setting` the line `bank`.
//! * `resizing` parses the commands that change the servers of a cluster.
//! * `player` executes the commands, and `queries` answers those that look at the servers.
//! * `prompt` continues where the file ends.
//!
//! Deliberately absent: the words for what happens, which are those of `sim::stage`.

mod file;
mod language;
mod player;
mod prompt;
mod queries;
mod resizing;
mod setting;
mod words;

use std::path::Path;

pub use file::{Expectations, Story};
pub use player::Player;

use crate::base::config::Keep;
use crate::base::os::durable;
use crate::cli::run::{IN_FLIGHT, RunArgs};
use crate::cli::tour::PageDir;
use crate::runner::tracing::create_page_dir;
use crate::set_file::{self, Commas};
use crate::terminal::exit::{CommandError, Exit, ResultExt, after_output, cannot_be};
use crate::terminal::print::{self, layout};

pub(super) fn is_story(path: &Path) -> bool {
    path.extension().is_some_and(|ending| ending.eq_ignore_ascii_case("story"))
}

/// Plays the story in a file. Standard output gets the story with its output, and nothing else, so
/// that it can be saved as a story that expects this output.
pub(super) fn run(path: &Path, args: &RunArgs) -> Result<Exit, CommandError> {
    refuse_flags_of_set_files(args)?;
    let name = path.display().to_string();
    let bytes = set_file::read(path).or_usage(cannot_be("read", path))?;
    let text = set_file::text::decode(&bytes).or_usage(&name)?;
    let story = Story::parse(&name, &text, args.bank, args.locks)?;

    let temporary = args.trace.is_none().then(PageDir::create).transpose()?;
    let dir = args.trace.as_deref().or(temporary.as_ref().map(PageDir::path)).expect("one of the two");
    create_page_dir(dir).map_err(|e| e.about("--trace"))?;

    // A terminal and a file get the same lines.
    layout::set_wrapping(true);
    let mut player = Player::new(&story);
    print::note(format_args!("{}\n", player.introduction()));
    let mut written = Ok(());
    let mut played = story.play(&mut player, Expectations::Check, &mut |line| {
        if written.is_ok() {
            written = print::line(line);
        }
    });
    if args.interactive && played.is_ok() {
        played = prompt::interact(&story, &mut player);
    }
    let warnings = played.and_then(|()| player.finish().map_err(|e| e.about(&name)));

    let page = dir.join("index.html");
    durable::write(&page, player.trace_page(&name)).or_failure(cannot_be("written", &page))?;
    print::note(format_args!("trace: {}", page.display()));
    for warning in warnings? {
        print::note(format_args!("warning: {warning}"));
    }
    Ok(after_output(written, Exit::Success))
}

fn refuse_flags_of_set_files(args: &RunArgs) -> Result<(), CommandError> {
    let flags = [
        ("--json", args.json),
        ("--config", args.config.is_some()),
        ("--data-dir", args.data_dir.is_some()),
        ("--from-set", args.from_set.is_some()),
        ("--in-flight", args.options.in_flight != IN_FLIGHT as usize),
        ("--race", args.options.race),
        ("--reset-each-set", args.options.reset_each_set),
        ("--whole-run", args.options.whole_run),
        ("--apply-reshard", args.options.apply_reshard),
        ("--split-commas", args.commas == Commas::Split),
        ("--snapshot-mib, --audit-mib or --audit-days", args.keep != Keep::default()),
    ];
    match flags.into_iter().find(|(_, is_given)| *is_given) {
        None => Ok(()),
        Some((flag, _)) => Err(CommandError::usage(format!(
            "{flag} is for set files; a story takes --clusters, --servers, --accounts, --balance, --locks and --trace"
        ))),
    }
}
