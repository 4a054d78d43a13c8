//! Prepares the command line of `bank client` for clap, which can parse neither a bank's directory
//! before the request nor the requests of `ledger::grammar`.

use std::ffi::OsString;
use std::ops::Range;

use clap::Subcommand;
use shardpaxosbank::internal::cli::request::{ManualPage, TypedRequest};
use shardpaxosbank::internal::exit::CommandError;
use shardpaxosbank::internal::operate::configuration;

use crate::request::Request;

/// The options of requests for numbered accounts that may be written without dashes, too.
const KEYWORDS: [&str; 3] = ["key", "ttl", "id"];

/// Removes the request of `bank client` from `arguments` and returns it, if the grammar parses it.
///
/// Also rewrites the remaining arguments for clap: a bank's directory gets `--config` before it,
/// a `--config` within the request moves before the request, and the [`KEYWORDS`] of a request for
/// numbered accounts get dashes.
pub fn take_request(arguments: &mut Vec<OsString>) -> Result<Option<TypedRequest>, CommandError> {
    if arguments.get(1).is_none_or(|command| command != "client") {
        return Ok(None);
    }
    if names_bank(&arguments[2..]) {
        arguments.insert(2, "--config".into());
    }
    let start = match arguments.get(2).map(|word| word.to_string_lossy()) {
        Some(flag) if flag == "--config" => 4,
        Some(flag) if flag.starts_with("--config=") => 3,
        _ => 2,
    };
    if !arguments.get(start).is_some_and(is_request) {
        return Ok(None);
    }
    arguments[start].make_ascii_lowercase();
    let words: Vec<String> = arguments[start..].iter().map(|word| word.to_string_lossy().into()).collect();
    let parsed = TypedRequest::parse(&words);
    // In a valid request, the flag would be a key or a memo.
    if !matches!(parsed, Some(Ok(_)))
        && let Some(flag) = config_flag(&words)
    {
        if start > 2 {
            return Err(CommandError::usage(
                "the bank is named twice; remove the last --config and its value",
            ));
        }
        arguments[2..start + flag.end].rotate_right(flag.len());
        return take_request(arguments);
    }

    match parsed {
        None => add_dashes(&mut arguments[start..]),
        // The request is invalid, so the word asks for help. In a valid one it would be a key or a
        // memo.
        Some(Err(_)) if words.iter().any(|word| word == "--help" || word == "-h") => {
            arguments.truncate(start + 1);
            arguments.push("--help".into());
        }
        Some(parsed) => {
            if let Some(word) = arguments.drain(start..).find(|word| word.to_str().is_none()) {
                return Err(CommandError::usage(format!("{word:?} is not text in UTF-8; convert it")));
            }
            return parsed.map(Some).map_err(CommandError::usage);
        }
    }
    Ok(None)
}

/// Returns the positions of `--config` and its value among the words of a request.
fn config_flag(words: &[String]) -> Option<Range<usize>> {
    let flags = words.iter().take_while(|word| *word != "--");
    flags.enumerate().find_map(|(at, word)| match word.strip_prefix("--config")? {
        "" if at + 1 < words.len() => Some(at..at + 2),
        value => value.starts_with('=').then_some(at..at + 1),
    })
}

fn is_request(word: &OsString) -> bool {
    let name = word.to_string_lossy().to_ascii_lowercase();
    name == "help" || Request::has_subcommand(&name) || ManualPage::of(&name).is_some()
}

/// Whether the first of `words` is meant as the bank's directory. If not, clap treats it as a
/// misspelled request.
fn names_bank(words: &[OsString]) -> bool {
    words.first().is_some_and(|first| {
        let exists = configuration::locate(first.into()).is_file();
        let is_flag = first.as_encoded_bytes().starts_with(b"-");
        !is_flag && !is_request(first) && (exists || words.get(1).is_some_and(is_request))
    })
}

/// Turns `key rent keepkey` into `--key rent --keepkey`, but leaves `--key key` alone.
fn add_dashes(request: &mut [OsString]) {
    let mut expects_value = false;
    for word in request {
        let lower = word.to_string_lossy().to_ascii_lowercase();
        let name = lower.trim_prefix("--");
        let is_switch = !expects_value && name == "keepkey";
        expects_value = !expects_value && KEYWORDS.contains(&name);
        if expects_value || is_switch {
            *word = format!("--{name}").into();
        }
    }
}
