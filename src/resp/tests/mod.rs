//! Tests for all requests that clients may send, and for the exact replies.

mod catalog;
mod codec;
mod command;
mod parameters;
mod transaction;

use super::Reply;

/// Splits a line into words, as arguments.
fn words(line: &str) -> Vec<Vec<u8>> {
    line.split_whitespace().map(|word| word.as_bytes().to_vec()).collect()
}

fn error(text: &str) -> Reply {
    Reply::Error(text.into())
}
