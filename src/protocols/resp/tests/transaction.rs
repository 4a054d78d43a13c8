//! Tests transactions with the requests that libraries send.

use crate::base::types::Transfer;
use crate::protocols::resp;
use crate::protocols::resp::transaction::MultiStep;
use crate::protocols::resp::{MultiState, Reply};

/// Returns the first word of each reply, which is the code for errors, `-` for a request that is
/// executed alone, and the number of transfers that are executed together.
fn answers(lines: &str) -> Vec<String> {
    let mut transaction = MultiState::default();
    let one = |line: &str| match transaction
        .step(&resp::parse(&line.split_whitespace().map(str::as_bytes).collect::<Vec<_>>()))
    {
        MultiStep::Single => "-".into(),
        MultiStep::Transaction { id, key, keeps_key, transfers } => {
            let named = if id.is_some() { "!" } else { "" };
            let kept = if keeps_key { "+" } else { "" };
            format!("{}{named}{}{kept}", transfers.len(), if key.is_some() { "*" } else { "" })
        }
        MultiStep::Answer(Ok(Reply::Simple(text))) => text.into_owned(),
        MultiStep::Answer(Err(failure)) => failure.code().to_string(),
        MultiStep::Answer(Ok(Reply::Array(all))) => format!("[{}]", all.len()),
        MultiStep::Answer(other) => panic!("{line}: {other:?}"),
    };
    lines.split(',').map(one).collect()
}

#[test]
fn transfers_wait_for_the_end_of_their_transaction() {
    for (lines, expected) in [
        ("TRANSFER 1 2 3,BALANCE 1", "- -"),
        ("MULTI,TRANSFER 1 2 3,TRANSFER 2 3 4,EXEC,TRANSFER 1 2 3", "OK QUEUED QUEUED 2 -"),
        ("MULTI,TRANSFER 1 2 3,DISCARD,TRANSFER 1 2 3", "OK QUEUED OK -"),
        ("MULTI,EXEC,PING", "OK [0] -"),
        ("MULTI,TRANSFER 1 2 3 ID D1-2:7,TRANSFER 1 2 3,EXEC", "OK QUEUED QUEUED 2!"),
        ("MULTI,TRANSFER 1 2 3 KEY a,TRANSFER 1 2 3,EXEC", "OK QUEUED QUEUED 2*"),
        ("MULTI,TRANSFER 1 2 3 KEY a KEEPKEY,TRANSFER 1 2 3,EXEC", "OK QUEUED QUEUED 2*+"),
        ("MULTI,TRANSFER 1 2 3,TRANSFER 1 2 3 KEY a,EXEC", "OK QUEUED ERR EXECABORT"),
        // The id of the first transfer stands for all.
        ("MULTI,TRANSFER 1 2 3,TRANSFER 1 2 3 ID D1-2:7,EXEC", "OK QUEUED ERR EXECABORT"),
        ("MULTI,TRANSFER 1 2 3,BALANCE 1,EXEC,TRANSFER 1 2 3", "OK QUEUED ERR EXECABORT -"),
        // Neither a second `MULTI` nor a malformed request ends the transaction.
        ("MULTI,MULTI,TRANSFER 1 2 3,EXEC,EXEC", "OK ERR QUEUED 1 UNKNOWN"),
        ("MULTI now,TRANSFER 1 2 3,EXEC now,TRANSFER 1 2 3,EXEC", "OK QUEUED ERR QUEUED EXECABORT"),
        ("MULTI,TRANSFER 1 2,EXEC", "OK ERR EXECABORT"),
        ("MULTI,NOSUCH,WATCH 1,UNWATCH,HELLO 3,PING,EXEC", "OK ERR ERR ERR ERR ERR EXECABORT"),
        ("MULTI,RESET,TRANSFER 1 2 3", "OK - -"),
        ("MULTI,QUIT", "OK -"),
        // A library has reconnected after `MULTI`, and sends the rest.
        ("EXEC,DISCARD,UNWATCH,TRANSFER 1 2 3,EXEC", "UNKNOWN UNKNOWN - - UNKNOWN"),
    ] {
        assert_eq!(answers(lines).join(" "), expected, "{lines}");
    }
}

/// A connection could otherwise fill the memory of its server.
#[test]
fn a_transaction_has_a_limit() {
    let lines = |count: usize| format!("MULTI,{}EXEC", "TRANSFER 1 2 3,".repeat(count));
    let last = |count: usize| answers(&lines(count)).pop();
    assert_eq!(last(Transfer::MAX_PER_TRANSACTION), Some(Transfer::MAX_PER_TRANSACTION.to_string()));
    assert_eq!(last(Transfer::MAX_PER_TRANSACTION + 1), Some("EXECABORT".into()));
}
