//! Tests for all requests that clients may send, and for the exact replies.

mod catalog;
mod codec;
mod command;
mod parameters;
mod transaction;

use super::{Command, ProtocolError, Reply};

type Args = Vec<Vec<u8>>;

/// Decodes a request into arguments that outlive its bytes.
fn decode(received: &[u8]) -> Result<Option<(Args, usize)>, ProtocolError> {
    let owned = |args: Vec<&[u8]>| args.into_iter().map(<[u8]>::to_vec).collect();
    Ok(super::decode(received)?.map(|(args, bytes)| (owned(args), bytes)))
}

fn parse(args: &[Vec<u8>]) -> Result<Command, Reply> {
    super::parse(&args.iter().map(Vec::as_slice).collect::<Vec<_>>()).map_err(Reply::from)
}

/// Splits a line into words, as arguments.
fn words(line: &str) -> Args {
    line.split_whitespace().map(|word| word.as_bytes().to_vec()).collect()
}

fn error(text: &str) -> Reply {
    Reply::Error(text.into())
}
