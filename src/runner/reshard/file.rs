//! The file of moves that `reshard --save` writes and `bank restore --moves` reads.
//!
//! A move is an account, its cluster, and its new cluster. Any punctuation separates them, so the
//! triplets that `reshard` prints are a valid file too.

use std::path::{Path, PathBuf};

use crate::base::config::{Move, MoveError};
use crate::base::os::{durable, whole};
use crate::base::types::{AccountId, ShardId};
use crate::set_file::text;
use crate::terminal::exit::{CommandError, ResultExt, cannot_be};

const FORM: &str = "a move is a numbered account, its cluster and its new cluster, such as 2007,c3,c1";

pub(crate) fn save(path: &Path, moves: &[Move]) -> Result<(), CommandError> {
    if path.metadata().is_ok_and(|file| file.len() > 0) && MovesFile::read(path).is_err() {
        return Err(CommandError::failure("exists, and is no file of moves; choose another name")
            .about(path.display()));
    }
    let mut text = String::from("account,from,to\n");
    for Move { account, from, to } in moves {
        text += &format!("{account},c{},c{}\n", from.0, to.0);
    }
    durable::write(path, text).or_failure(cannot_be("written", path))
}

pub(crate) struct MovesFile {
    path: PathBuf,
    pub moves: Vec<Move>,
    /// The line of each move.
    lines: Vec<usize>,
}

impl MovesFile {
    pub(crate) fn read(path: &Path) -> Result<MovesFile, CommandError> {
        MovesFile::parse(path, &whole::read(path, whole::MOVES).or_usage(cannot_be("read", path))?)
    }

    fn parse(path: &Path, bytes: &[u8]) -> Result<MovesFile, CommandError> {
        let mut file = MovesFile { path: path.into(), moves: Vec::new(), lines: Vec::new() };
        for (number, line) in (1..).zip(text::decode(bytes).or_usage(path.display())?.lines()) {
            let line = text::plain(line.split('#').next().unwrap_or_default());
            let is_separator = |c: char| !c.is_alphanumeric() && !".-".contains(c);
            let words = Vec::from_iter(line.split(is_separator).filter(|word| !word.is_empty()));
            if is_title(&words) {
                continue;
            }
            for triplet in words.chunks(if words.len().is_multiple_of(3) { 3 } else { words.len() }) {
                file.moves.push(parse_move(triplet).or_usage(format_args!("{}:{number}", path.display()))?);
                file.lines.push(number);
            }
        }
        if file.moves.is_empty() {
            return Err(CommandError::usage(format!("has no move; {FORM}")).about(path.display()));
        }
        Ok(file)
    }

    /// Adds the place in this file to an error.
    pub(crate) fn locate(&self, error: MoveError) -> CommandError {
        let index = self.moves.iter().rposition(|one| Some(one.account) == error.account());
        let line = index.map_or(String::new(), |index| format!(":{}", self.lines[index]));
        CommandError::usage(error).about(format_args!("{}{line}", self.path.display()))
    }
}

/// Whether a line neither begins like an account nor names a cluster.
fn is_title(words: &[&str]) -> bool {
    words.first().is_none_or(|first| !first.contains(|c: char| c.is_ascii_digit()))
        && !words.iter().any(|word| word.starts_with(char::is_alphabetic) && parse_cluster(word).is_some())
}

fn parse_move(words: &[&str]) -> Result<Move, String> {
    let wrong = |word: &str, what| format!("\"{word:.40}\" is no {what}; {FORM}");
    let [account, from, to] = words else { return Err(wrong(&words.join(" "), "move")) };
    Ok(Move {
        account: account.parse().map(AccountId).map_err(|_| wrong(account, "account"))?,
        from: parse_cluster(from).ok_or_else(|| wrong(from, "cluster"))?,
        to: parse_cluster(to).ok_or_else(|| wrong(to, "cluster"))?,
    })
}

/// Parses the name of a cluster or of its shard, or their number.
fn parse_cluster(word: &str) -> Option<ShardId> {
    word.trim_prefix(['c', 'C', 'd', 'D']).parse().ok().map(ShardId)
}

#[cfg(test)]
mod tests {
    use super::*;
    use crate::base::config::Topology;
    use crate::terminal::print::layout::joined;

    fn checked(bytes: &[u8]) -> Result<String, String> {
        let file = MovesFile::parse(Path::new("m.csv"), bytes).map_err(|e| e.message)?;
        Topology::default().unmoved().after(&file.moves, 3000).map_err(|e| file.locate(e).message)?;
        Ok(joined(&file.moves))
    }

    #[test]
    fn a_file_may_be_saved_by_any_program() {
        let clean = "account,from,to\n7,c1,c2\n2007,c3,c1\n";
        let utf16 = Vec::from_iter(format!("\u{feff}{clean}").encode_utf16().flat_map(u16::to_le_bytes));
        for bytes in [
            clean.as_bytes(),
            &utf16,
            b"\xef\xbb\xbfMoves of 2027;;\r\n;;\r\n\"7\";C1;C2\r\n2007\t3\t1 # the shop\r\n",
            b"(7, D1, D2) (2007, D3, D1)",
        ] {
            assert_eq!(checked(bytes).as_deref(), Ok("(7, c1, c2), (2007, c3, c1)"));
        }
    }

    #[test]
    fn an_error_names_its_line_and_its_cause() {
        for (row, start) in [
            ("8,c2", "\"8 c2\" is no move"),
            ("2,007,c3,c1", "\"2 007 c3 c1\" is no move"),
            ("-8,c1,c2", "\"-8\" is no account"),
            ("eight,c1,c2", "\"eight\" is no account"),
            ("8,c1,S4", "\"S4\" is no cluster"),
            ("8,c1,c4", "account 8 cannot go to C4"),
            ("8,c2,c1", "account 8 is in C1, not in C2"),
            ("3001,c1,c2", "there is no account 3001"),
            ("7,c2,c3", "account 7 is listed twice"),
        ] {
            let error = checked(format!("7,c1,c2\n{row}\n9,c1,c2").as_bytes()).expect_err(row);
            assert!(error.starts_with(&format!("m.csv:2: {start}")), "{error}");
        }
        assert!(checked(b"account,from,to\n").is_err_and(|error| error.starts_with("m.csv: has no move")));
    }
}
