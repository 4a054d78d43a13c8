//! The file of a story: its paragraphs, and the output that they expect.
//!
//! Playing a story prints it again, with the output of its commands in the form in which a story
//! expects output. The result is therefore a story that checks itself.

use anstream::adapter::strip_str;

use super::language::{Command, Parser};
use super::player::Player;
use super::setting::Setting;
use super::words::without_comment;
use crate::base::config::Locks;
use crate::cli::bank_choice::BankFlags;
use crate::terminal::exit::CommandError;
use crate::terminal::print::layout::Tone;

/// The line between commands and their output.
const RULE: &str = "---";

/// A parsed story.
pub struct Story {
    name: String,
    pub(super) setting: Setting,
    paragraphs: Vec<Paragraph>,
    /// The parser after the last line.
    pub(super) parser: Parser,
}

/// Whether the output that a story expects is compared with the real one.
#[derive(Clone, Copy, PartialEq, Eq)]
pub enum Expectations {
    Check,
    Ignore,
}

/// The lines between two empty ones.
struct Paragraph {
    lines: Vec<Line>,
    /// The number of the line with the [`RULE`], and the lines below it.
    expected: Option<(usize, Vec<String>)>,
}

struct Line {
    number: usize,
    text: String,
    /// A comment has none, and neither has the line `bank`.
    command: Option<Command>,
}

impl Story {
    /// Parses the text of the file `name`. The flags describe the bank as far as the story does
    /// not.
    ///
    /// # Errors
    ///
    /// The first mistake, with its line.
    pub fn parse(name: &str, text: &str, flags: BankFlags, locks: Locks) -> Result<Story, CommandError> {
        let mistake = |number, why| CommandError::usage(format!("{name}:{number}: {why}"));
        let numbered = Vec::from_iter((1..).zip(text.lines().map(str::trim_end)));

        let first = numbered
            .iter()
            .map(|(number, line)| (*number, without_comment(line)))
            .find(|(_, line)| !line.is_empty());
        let bank_line = first.filter(|(_, line)| Setting::is_line(line));
        let setting = match bank_line {
            Some((number, line)) => Setting::parse(line, flags, locks).map_err(|why| mistake(number, why))?,
            None => Setting::parse("", flags, locks).map_err(CommandError::usage)?,
        };
        let mut parser = Parser::new(&setting);

        let mut paragraphs = Vec::new();
        for paragraph in numbered.split(|(_, line)| line.is_empty()).filter(|lines| !lines.is_empty()) {
            let rule = paragraph.iter().position(|(_, line)| is_rule(line));
            let (commands, below) = paragraph.split_at(rule.unwrap_or(paragraph.len()));

            let mut lines = Vec::new();
            for &(number, text) in commands {
                let is_bank_line = bank_line.is_some_and(|(own, _)| own == number);
                let command = if is_bank_line { Ok(None) } else { parser.parse(text) };
                let command = command.map_err(|why| mistake(number, why))?;
                if let Some(command) = &command {
                    parser.follow(command).map_err(|why| mistake(number, why))?;
                }
                lines.push(Line { number, text: text.into(), command });
            }

            let expected = below.split_first().map(|((rule, _), output)| {
                (*rule, output.iter().map(|(_, line)| line.to_string()).collect())
            });
            if let Some((rule, _)) = expected.as_ref().filter(|_| lines.is_empty()) {
                return Err(mistake(
                    *rule,
                    format!("no command is above this `{RULE}`; remove the empty line before it"),
                ));
            }
            paragraphs.push(Paragraph { lines, expected });
        }
        Ok(Story { name: name.into(), setting, paragraphs, parser })
    }

    /// Executes the commands, and passes them to `print` line by line, with their output.
    ///
    /// # Errors
    ///
    /// A command has failed, or the output differs from the expected one.
    pub fn play(
        &self,
        player: &mut Player,
        expectations: Expectations,
        print: &mut dyn FnMut(&str),
    ) -> Result<(), CommandError> {
        for paragraph in &self.paragraphs {
            let mut output = Vec::new();
            for line in &paragraph.lines {
                if !output.is_empty() && paragraph.expected.is_none() {
                    print_output(&std::mem::take(&mut output), print);
                }
                let Some(command) = &line.command else {
                    print(&line.text);
                    continue;
                };

                print(&Tone::Title.paint(&line.text));
                let place = format!("{}:{}", self.name, line.number);
                if let Err(error) = player.execute(command, &place, &mut output) {
                    if !output.is_empty() {
                        print_output(&output, print);
                    }
                    return Err(error.about(place));
                }
            }

            if output.is_empty() && paragraph.expected.is_none() {
                print("");
                continue;
            }
            print_output(&output, print);
            if expectations == Expectations::Check
                && let Some((rule, expected)) = &paragraph.expected
            {
                self.compare(*rule, expected, &output)?;
            }
        }
        Ok(())
    }

    /// Compares the words of each line, because editors change spaces. `rule` is the number of the
    /// line above the `expected` ones.
    fn compare(&self, rule: usize, expected: &[String], output: &[String]) -> Result<(), CommandError> {
        let words = |line: &String| Vec::from_iter(strip_str(line).to_string().split_whitespace()).join(" ");
        let mut pairs = (0..expected.len().max(output.len()))
            .map(|at| (at, expected.get(at).map(words), output.get(at).map(words)));
        let Some((at, expected, got)) = pairs.find(|(_, expected, got)| expected != got) else {
            return Ok(());
        };

        let advice =
            if got.is_none() { "\nIf that line is a command, put an empty line before it." } else { "" };
        let [expected, got] = [expected, got].map(|line| line.unwrap_or_else(|| "(no further line)".into()));
        Err(CommandError::failure(format!(
            "{}:{}: the output differs\n  expected: {expected}\n  got:      {got}{advice}",
            self.name,
            rule + 1 + at
        )))
    }
}

/// Word processors turn three hyphens into a dash.
fn is_rule(line: &str) -> bool {
    let line = line.trim();
    line == "—" || line.len() >= RULE.len() && line.chars().all(|c| c == '-')
}

fn print_output(output: &[String], print: &mut dyn FnMut(&str)) {
    print(RULE);
    for line in output {
        print(line);
    }
    print("");
}
