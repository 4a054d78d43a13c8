//! The arguments of a story's commands: places, links, messages and times.

use std::time::Duration;

use jiff::SignedDuration;

use crate::base::config::Roster;
use crate::base::types::ShardId;
use crate::set_file::cell;
use crate::sim::stage::{Name, Pattern, Place, Route};
use crate::terminal::print::layout::joined;

/// The word between the two ends of a link that has a direction. Arrows become this word.
const TO: &str = "to";

/// A comment begins with a `#` at the start of a word.
pub(super) fn without_comment(line: &str) -> &str {
    let starts_word = |at: &usize| line[..*at].chars().next_back().is_none_or(char::is_whitespace);
    line[..line.match_indices('#').map(|(at, _)| at).find(starts_word).unwrap_or(line.len())].trim()
}

/// Returns the one of the `known` words that `word` probably means.
pub(super) fn nearest<'a>(word: &str, known: impl IntoIterator<Item = &'a str>) -> Option<&'a str> {
    let word = word.to_lowercase();
    let distance = |known: &&str| match known.to_lowercase() {
        known if word.len() > 2 && known.starts_with(&word) => 1,
        known => strsim::damerau_levenshtein(&word, &known),
    };
    known.into_iter().min_by_key(distance).filter(|known| distance(known) <= word.chars().count().div_ceil(2))
}

/// Describes a `word` that is none of the `known` ones. `advice` is for one that resembles none.
pub(super) fn unknown<'a>(
    what: &str,
    word: &str,
    known: impl IntoIterator<Item = &'a str>,
    advice: &str,
) -> String {
    let advice = nearest(word, known).map_or(advice.into(), |meant| format!("did you mean `{meant}`?"));
    let shown: String = word.chars().take(40).collect();
    format!("unknown {what} `{}`; {advice}", shown.escape_debug())
}

/// Parses a time such as `2s`, `1.5 s` or `300ms`.
pub(super) fn time(text: &str) -> Result<Duration, String> {
    let time = text.to_lowercase().parse::<SignedDuration>().ok().and_then(|time| time.try_into().ok());
    time.ok_or_else(|| "a time with its unit is needed, such as 20ms or 2s".into())
}

/// The ends of some links, and whether both directions are meant.
#[derive(Clone, Copy, PartialEq, Eq, Debug)]
pub(super) struct Links {
    pub from: Place,
    pub to: Place,
    pub is_two_way: bool,
}

/// The words after the name of a command.
pub(super) struct Words {
    /// In reverse order.
    left: Vec<String>,
    roster: Roster,
}

impl Words {
    pub(super) fn new(text: &str, roster: Roster) -> Words {
        let text = ["<->", "↔"].iter().fold(text.to_string(), |text, both| text.replace(both, " "));
        let text = ["-->", "->", "=>", "→", ">"].iter().fold(text, |text, arrow| text.replace(arrow, " to "));
        let is_filler =
            |word: &str| ["", "and", "from", "the", "2pc", "sending"].contains(&&*word.to_lowercase());
        let words = text.split(|c: char| c.is_whitespace() || ",;:()[]'\"".contains(c));
        Words { left: words.filter(|word| !is_filler(word)).rev().map(String::from).collect(), roster }
    }

    pub(super) fn is_empty(&self) -> bool {
        self.left.is_empty()
    }

    pub(super) fn is_only(&self, wanted: &str) -> bool {
        matches!(&self.left[..], [word] if word.eq_ignore_ascii_case(wanted))
    }

    pub(super) fn next(&mut self) -> Option<String> {
        self.left.pop()
    }

    /// Takes the next word if it is `wanted`.
    pub(super) fn take(&mut self, wanted: &str) -> bool {
        self.left.pop_if(|word| word.eq_ignore_ascii_case(wanted)).is_some()
    }

    pub(super) fn end(&mut self) -> Result<(), String> {
        self.next().map_or(Ok(()), |word| Err(format!("`{}` is one word too many", word.escape_debug())))
    }

    pub(super) fn place(&mut self) -> Result<Place, String> {
        let roster = self.roster.clone();
        let places = format!(
            "a place is a server, S1 to S{}, a cluster or shard, such as C1 or D1, `coordinator`, K1, or `all`",
            roster.server_count()
        );
        let word = self.next().ok_or_else(|| format!("a place is missing; {places}"))?;
        let lower = word.to_lowercase();

        let shard = lower.strip_prefix(['c', 'd']).and_then(|digits| digits.parse().ok()).map(ShardId);
        match &*lower {
            "all" | "any" | "*" => Ok(Place::All),
            "coordinator" => Ok(Place::AnyCoordinator),
            _ if let Some(number) = coordinator_number(&word) => Ok(Place::Coordinator(number)),
            _ if let Some(shard) = shard.filter(|shard| roster.has_shard(*shard)) => {
                Ok(Place::Cluster(shard))
            }
            _ if let Ok(server) = cell::server(&word, &roster) => Ok(Place::Server(server)),
            _ => Err(unknown("place", &word, ["coordinator", "before", "after"], &places)),
        }
    }

    /// Takes one or more places, up to the end or to one of the words in `ends`.
    pub(super) fn places(&mut self, ends: &[&str]) -> Result<Vec<Place>, String> {
        let mut places = vec![self.place()?];
        while self.left.last().is_some_and(|word| !ends.contains(&&*word.to_lowercase())) {
            places.push(self.place()?);
        }
        Ok(places)
    }

    pub(super) fn links(&mut self) -> Result<Links, String> {
        let from = self.place()?;
        let is_two_way = !self.take(TO);
        let to = self.place()?;
        if from == to && matches!(from, Place::Server(_)) || from.is_coordinator() && to.is_coordinator() {
            return Err("a link has two different ends, of which at least one is a server".into());
        }
        Ok(Links { from, to, is_two_way })
    }

    /// Takes the name of a message, its sender unless that is known, and its receiver. A place that
    /// is left out means any.
    pub(super) fn pattern(&mut self, sender: Option<Place>) -> Result<Pattern, String> {
        let mut word =
            self.next().ok_or_else(|| format!("the name of a message is missing; {}", all_names()))?;
        for answer in ["YES", "NO"] {
            if word.eq_ignore_ascii_case(answer) || word.eq_ignore_ascii_case("vote") && self.take(answer) {
                word = format!("VOTE {answer}");
            }
        }
        let names = names_for(&word)?;

        let has_sender = self.left.last().is_some_and(|word| !word.eq_ignore_ascii_case(TO));
        let from = match sender {
            Some(sender) => sender,
            None if has_sender => self.place()?,
            None => Place::All,
        };
        let to = if self.take(TO) || !self.is_empty() { self.place()? } else { Place::All };

        // `Prepare` and `PREPARE` differ only in their case, but their senders tell them apart.
        let fits = |route: Route| route_mistake(route, from, to, &self.roster).is_none();
        let exact = names.iter().find(|(name, _)| name.word() == word);
        let fitting = Vec::from_iter(names.iter().filter(|(_, route)| fits(*route)));
        let &(name, route) = match (&fitting[..], exact) {
            (_, Some(exact)) if exact.0 == Name::VoteRequest || fits(exact.1) => exact,
            ([only], _) => only,
            ([], _) => &names[0],
            _ => {
                return Err(
                    "write `Prepare` for the message of Paxos, or `PREPARE` for that of two-phase commit"
                        .into(),
                );
            }
        };
        match route_mistake(route, from, to, &self.roster) {
            None => Ok(Pattern { name, from, to }),
            Some(why) => Err(format!("{} {why}", name.word())),
        }
    }
}

/// Parses the name of a coordinator, such as `K2`.
pub(super) fn coordinator_number(word: &str) -> Option<u32> {
    word.strip_prefix(['K', 'k'])?.parse().ok().filter(|number| *number > 0)
}

fn all_names() -> String {
    format!("the names are {}", joined(Name::ALL.map(|(_, word, _)| word)))
}

/// Returns the names that `word` spells in any letter case.
fn names_for(word: &str) -> Result<Vec<(Name, Route)>, String> {
    let letters = |word: &str| word.to_lowercase().replace('-', "");
    let wanted = if word.eq_ignore_ascii_case("fence") { letters(Name::Query.word()) } else { letters(word) };
    let spelled = Name::ALL.into_iter().filter(|(_, word, _)| letters(word) == wanted);
    match Vec::from_iter(spelled.map(|(name, _, route)| (name, route))) {
        names if names.is_empty() => {
            Err(unknown("message", word, Name::ALL.map(|(_, word, _)| word), &all_names()))
        }
        names => Ok(names),
    }
}

/// Says why no message with this route goes from `from` to `to`.
fn route_mistake(route: Route, from: Place, to: Place, roster: &Roster) -> Option<&'static str> {
    let has_peers = from
        .servers(roster)
        .any(|one| to.servers(roster).any(|other| one != other && roster.same_cluster(one, other)));
    match route {
        Route::WithinCluster if !has_peers => Some("goes from a server to another server of its cluster"),
        Route::FromCoordinator if !from.is_coordinator() && from != Place::All || to.is_coordinator() => {
            Some(
                "goes from a coordinator to a server; a server that gets it can crash `before sync` or `after sync`",
            )
        }
        Route::ToServer if to.is_coordinator() => Some("goes to a server; the sender comes first"),
        Route::FromServer if from.is_coordinator() => Some("comes from a server; the sender comes first"),
        _ => None,
    }
}
