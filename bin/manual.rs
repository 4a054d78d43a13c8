//! Help, shell completions and man pages, all made from the definitions of the arguments.

use std::path::Path;

use clap::error::{ContextKind, ErrorKind};
use clap::{Arg, ArgAction};
use clap_complete::Shell;
use clap_mangen::Man;
use shardpaxosbank::internal::cli::request::{Keyword, MANUAL, ManualPage, NOTES};
use shardpaxosbank::internal::exit::{CommandError, Exit, ResultExt, deliver};
use shardpaxosbank::internal::operate::configuration;
use shardpaxosbank::internal::print;

/// The commands, by purpose. Each gets one line in the help.
const GROUPS: [(&str, &[&str]); 7] = [
    ("Try", &["demo", "run", "bench"]),
    ("Use", &["init", "up", "down", "client", "import", "export", "status"]),
    ("Operate", &["node", "found", "restart", "lead", "raise-level", "cert", "user"]),
    ("Grow", &["grow", "add", "split", "resize", "replace"]),
    ("Protect", &["audit", "backup", "restore", "recover"]),
    ("Inspect", &["log", "wal", "sim"]),
    ("Set up", &["man", "completions"]),
];

/// Gives `bank` a help that lists its commands in groups, which clap cannot do by itself.
pub fn grouped(command: clap::Command) -> clap::Command {
    let is_grouped = |name| GROUPS.iter().any(|(_, names)| names.contains(&name));
    debug_assert!(command.get_subcommands().all(|one| one.is_hide_set() || is_grouped(one.get_name())));

    let heading = command.get_styles().get_header();
    let literal = command.get_styles().get_literal();
    let mut help = "A fault-tolerant, sharded bank: Multi-Paxos and two-phase commit.\n".to_string();
    for (group, names) in GROUPS {
        let listed = names.iter().filter_map(|name| command.find_subcommand(name));
        for (index, listed) in listed.enumerate() {
            let group = if index == 0 { group } else { "" };
            let name = listed.get_name();
            let about = listed.get_about().cloned().unwrap_or_default();
            let gap = 9 - group.len();
            help += &format!("{heading}{group}{heading:#}{:gap$}{literal}{name:13}{literal:#}", "");
            help += &format!("{about}\n");
        }
    }
    help += "Usage: bank COMMAND, bank help COMMAND, or bank --version\n";
    help += &format!("Begin with the tour: {literal}bank demo{literal:#}\n");
    command.override_help(help)
}

/// Adds the requests of `ledger::grammar` to `bank client`. Clap only shows and suggests them,
/// because [`take_request`](crate::arguments::take_request) has parsed them already.
pub fn with_named_accounts(client: clap::Command) -> clap::Command {
    let ending = format!("{NOTES}\n\n{}", client.get_after_help().cloned().unwrap_or_default());
    MANUAL.iter().fold(client.after_help(ending), |client, page| {
        let details = format!("  {}\n\nFor example:\n  {}\n\n{}", page.usage(), page.example, page.notes());
        if client.find_subcommand(page.name).is_none() {
            return client.subcommand(request(page).after_help(format!("The form:\n{details}")));
        }
        let details = format!("The form for named accounts:\n{details}");
        client.mut_subcommand(page.name, |numbered| numbered.after_help(details))
    })
}

/// Builds the subcommand that shows a request of the grammar in the help.
fn request(page: &'static ManualPage) -> clap::Command {
    let operands = page.operands.iter().map(|operand| Arg::new(operand.as_str()).required(true));
    let flags = page.keywords.iter().filter_map(|Keyword { word, values, flag }| {
        let same = format!("The same as `{}`", format!("{word} {}", values.join(" ")).trim_end());
        let flag = Arg::new(*word).long(flag.as_deref()?).help(same);
        Some(if let [value] = &values[..] {
            flag.value_name(value.as_str())
        } else {
            flag.action(ArgAction::SetTrue)
        })
    });
    let json =
        Arg::new("json").long("json").help("Print JSON, one object per line").action(ArgAction::SetTrue);
    clap::Command::new(page.name)
        .about(page.about)
        .args(operands)
        .args(flags)
        .args(page.has_json.then_some(json))
}

/// Prints help as it is, and an invalid argument as one line, like all other errors.
pub fn bad_arguments(e: &clap::Error) -> Exit {
    if !e.use_stderr() {
        return deliver(e.render().ansi().to_string().trim_end(), Exit::Success);
    }
    if e.kind() == ErrorKind::DisplayHelpOnMissingArgumentOrSubcommand {
        print::note(e.render().ansi().to_string().trim_end());
        return Exit::Usage;
    }
    // Many commands take the bank's directory as their first operand, so users try it here, too.
    if let Some(word) = e.get(ContextKind::InvalidSubcommand).map(ToString::to_string)
        && Path::new(&word).join(configuration::DEFAULT).exists()
    {
        let bank = configuration::quoted(Path::new(&word));
        print::note(format_args!("error: {bank} is a bank, and not a command; name it with --config {bank}"));
        return Exit::Usage;
    }
    let text = e.to_string();
    let what: Vec<&str> = text
        .lines()
        .take_while(|line| !line.starts_with("Usage:") && !line.starts_with("For more"))
        .map(str::trim)
        .filter(|line| !line.is_empty())
        .collect();
    print::note(format_args!("{}; the same command with `--help` lists what is accepted", what.join(" ")));
    Exit::Usage
}

/// Prints the completions of a shell.
pub fn completions(mut command: clap::Command, shell: Shell) -> Exit {
    let mut script = Vec::new();
    clap_complete::generate(shell, &mut command, "bank", &mut script);
    deliver(String::from_utf8_lossy(&script).trim_end(), Exit::Success)
}

/// Prints the man page of `bank`, or writes a page for each command to `dir`.
pub fn man(command: clap::Command, dir: Option<&Path>) -> Result<Exit, CommandError> {
    if let Some(dir) = dir {
        return clap_mangen::generate_to(command, dir).map(|()| Exit::Success).or_usage(dir.display());
    }
    let mut page = Vec::new();
    Man::new(command).render(&mut page).map_err(CommandError::failure)?;
    Ok(deliver(String::from_utf8_lossy(&page).trim_end(), Exit::Success))
}

#[cfg(test)]
mod tests {
    use clap::CommandFactory;

    use super::*;

    #[test]
    fn the_help_describes_every_command() {
        let help = grouped(crate::Cli::command()).render_help().to_string();
        assert!(help.lines().all(|line| line.chars().count() <= 80), "{help}");
        for command in crate::Cli::command().get_subcommands() {
            let line =
                format!("  {:13}{}\n", command.get_name(), command.get_about().expect("a description"));
            assert!(help.contains(&line), "{line}");
        }
    }
}
