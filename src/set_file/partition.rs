//! Rows that cut and mend the links between servers: `partition [S1] [S2, S3]` and `heal`.

use std::collections::BTreeSet;
use std::fmt;

use super::text::plain;
use super::{RowMistake, SetCommand, cell, invalid, malformed};
use crate::base::config::Roster;
use crate::base::types::NodeId;

const ACCEPTED: &str = "groups of servers, such as \"partition [S1] [S2, S3]\"";

/// Groups of servers that cannot reach each other. The servers that no group names form one more.
/// Only the links within a cluster are cut, because only they carry Paxos.
///
/// The default has no groups, and cuts no link.
#[derive(Clone, Default, PartialEq, Eq, Debug)]
pub struct Partition(pub Vec<Vec<NodeId>>);

impl Partition {
    pub(crate) fn is_healed(&self) -> bool {
        self.0.is_empty()
    }

    /// Returns the servers of its cluster that `server` cannot reach.
    pub(crate) fn lost_peers(&self, server: NodeId, roster: &Roster) -> Vec<NodeId> {
        let group_of = |server| self.0.iter().position(|group| group.contains(&server));
        roster.peers_of(server).filter(|peer| group_of(*peer) != group_of(server)).collect()
    }

    /// Whether `server` reaches no majority of its cluster, even if all servers are up.
    pub(crate) fn cuts_off(&self, server: NodeId, roster: &Roster) -> bool {
        roster.cluster_size() - self.lost_peers(server, roster).len() < roster.majority()
    }

    /// Whether `list`, which is sorted, could be one more group.
    pub(super) fn could_continue_with(&self, list: &[NodeId]) -> bool {
        let is_listed = |server| list.binary_search(server).is_ok();
        !list.is_empty() && !self.0.iter().flatten().any(is_listed)
    }

    /// Parses the groups. Without brackets, all servers form one group.
    pub(crate) fn parse(text: &str, roster: &Roster) -> Result<Partition, RowMistake> {
        let text = &*plain(text);
        let is_separator = |c: char| c.is_whitespace() || ",;".contains(c);
        let mut named = BTreeSet::new();
        let mut groups = Vec::new();
        for list in text.split(['[', ']', '(', ')', '{', '}', '|']) {
            let mut group = Vec::new();
            for name in list.split(is_separator).filter(|name| !name.is_empty()) {
                let server = cell::server(name, roster)?;
                if !named.insert(server) {
                    return Err(invalid(
                        format!("{server} appears twice in the partition"),
                        "each server once",
                    ));
                }
                group.push(server);
            }
            groups.extend((!group.is_empty()).then_some(group));
        }
        if groups.is_empty() || text.matches('[').count() != text.matches(']').count() {
            return Err(malformed("partition", text, ACCEPTED));
        }
        Ok(Partition(groups))
    }

    /// Refuses groups that split no cluster of this bank.
    pub(crate) fn checked(self, roster: &Roster) -> Result<Partition, RowMistake> {
        if self.0.iter().flatten().all(|server| self.lost_peers(*server, roster).is_empty()) {
            let what = "this partition splits no cluster, and only the links within a cluster can be cut";
            return Err(invalid(what, ACCEPTED));
        }
        Ok(self)
    }
}

impl fmt::Display for Partition {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        f.write_str("partition")?;
        for group in &self.0 {
            write!(f, " [{}]", Vec::from_iter(group.iter().map(NodeId::to_string)).join(", "))?;
        }
        Ok(())
    }
}

/// Returns the text after `word`, if `text` begins with that word.
fn after_word<'a>(text: &'a str, word: &str) -> Option<&'a str> {
    let (first, rest) = text.trim_start_matches([' ', '\u{a0}']).split_at_checked(word.len())?;
    (first.eq_ignore_ascii_case(word) && !rest.starts_with(char::is_alphanumeric)).then_some(rest)
}

/// Parses a cell, if it is a partition or `heal`.
pub(super) fn parse_cell(text: &str, roster: &Roster) -> Option<Result<SetCommand, RowMistake>> {
    match after_word(text, "heal") {
        Some(rest) => matches!(rest.trim(), "" | "()").then_some(Ok(SetCommand::Heal)),
        None => after_word(text, "partition")
            .map(|groups| Partition::parse(groups, roster).map(SetCommand::Partition)),
    }
}

/// Returns the length of the `heal`, or of the partition with its lists, that `text` begins with.
/// A title that merely begins with one of these words has none.
pub(super) fn length(text: &str) -> Option<usize> {
    length_where(text, |gap| gap.is_empty().then_some(NextList::Group))
}

/// Like [`length`], in a row whose columns are separated by `separator` without a space. A
/// separator with a space then belongs to the partition, as in `1,partition [S1], [S2, S3]`.
pub(super) fn length_in_tight_row(text: &str, separator: char) -> Option<usize> {
    length_where(text, |gap| match gap.strip_prefix(separator) {
        Some(rest) => rest.starts_with(' ').then_some(NextList::GroupUnlessRepeating),
        None => gap.is_empty().then_some(NextList::Group),
    })
}

/// Like [`length`], in a table that has only spaces between its columns.
pub(super) fn length_in_spaced_row(text: &str) -> Option<usize> {
    length_where(text, |_| Some(NextList::GroupUnlessRepeating))
}

/// The meaning of a list that follows the groups so far.
#[derive(PartialEq, Eq)]
enum NextList {
    Group,
    /// No server is in two groups, so a list that repeats one belongs to the next column.
    GroupUnlessRepeating,
}

/// Measures a partition in one pass. `after_gap` judges the punctuation before a list, without its
/// leading spaces, and returns `None` if the partition ends there.
fn length_where(text: &str, after_gap: impl Fn(&str) -> Option<NextList>) -> Option<usize> {
    if let Some(rest) = after_word(text, "heal") {
        let has_ended = !rest.trim_start_matches(' ').starts_with(char::is_alphanumeric);
        return has_ended.then_some(text.len() - rest.len());
    }

    let mut rest = after_word(text, "partition")?;
    let mut length = None;
    let mut named = BTreeSet::new();
    loop {
        let gap = rest.trim_start_matches(' ');
        let list =
            gap.strip_prefix([',', ';']).filter(|_| length.is_some()).unwrap_or(gap).trim_start_matches(' ');
        let Some(inside) = list.strip_prefix('[') else { return length };
        let Some(meaning) = after_gap(&gap[..gap.len() - list.len()]) else { return length };

        let (names, after) = inside.split_at(inside.find([']', '\n']).unwrap_or(inside.len()));
        let numbers = names.split(|c: char| !c.is_ascii_digit()).filter(|number| !number.is_empty());
        if meaning == NextList::GroupUnlessRepeating && numbers.clone().any(|number| named.contains(number)) {
            return length;
        }
        named.extend(numbers);
        rest = after.trim_prefix(']');
        length = Some(text.len() - rest.len());
    }
}
