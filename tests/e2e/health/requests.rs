//! Requests that fail or hang although their server is ready.

use super::{Recording, Watched};
use crate::support::eventually;
use crate::support::processes::Guest;

#[test]
fn a_full_key_table_is_a_fault() {
    let bank = Watched::start(1, "[keep]\nkeys = 20");
    for key in 1..=19 {
        bank.answers(1, &format!("TRANSFER 1 2 1 KEY k{key}"), "+OK");
    }
    let nearly = bank.record_when(1, "transaction_keys{", 18.0);
    nearly.fires("BankKeysNearlyFull", r#"shard="D1""#).spares(r#"kind="keys-full""#);
    // A reservation counts as well.
    bank.answers(1, "HOLD 1 2 1 KEY reserved TTL 3600", "+OK");
    bank.status_says(1, "D1 remembers its limit of 20 keys");
    let kind = r#"kind="keys-full""#;
    let is_reported = |now: &Recording| (1..=3).any(|server| now.metric(server, kind) > 0.0);
    Recording::default().scrape_when(&bank, "the metric", is_reported).goes_on().fires("BankFault", kind);
}

#[cfg_attr(feature = "full", test)]
fn an_in_doubt_transfer_is_found_in_a_busy_shard() {
    let mut bank = Watched::start(2, "");
    let signal_c2 = |bank: &Watched, signal| {
        for server in bank.all.running[3..].iter().flatten() {
            server.signal(signal);
        }
    };
    // The gateway has to believe in a leader of C2, or it does not ask C1 for a vote.
    eventually("a transfer in doubt", || {
        signal_c2(&bank, libc::SIGCONT);
        bank.answers(1, "TRANSFER 11 1 1", "+OK");
        signal_c2(&bank, libc::SIGSTOP);
        Guest::of(&bank.all, 1).ask("TRANSFER 2 12 1");
        (bank.metric(1, "in_doubt_age_seconds") > 1.0).then_some(())
    });
    for server in 4..=6 {
        bank.all.kill(server);
    }
    let before = bank.record_when(1, "in_doubt_age_seconds", 5.0);
    let committed = || [1, 2, 3].map(|server| bank.metric(server, "transactions_committed"));
    let earlier = committed();
    bank.answers(1, "TRANSFER 5 6 1", "+OK");
    eventually("a busy shard", || {
        committed().iter().zip(earlier).all(|(now, then)| *now > then).then_some(())
    });
    let recording = before.scrape_when(&bank, "a ready server", |now| now.metric(1, "_ready{") == 1.0);
    recording.goes_on().fires("BankTransferUndecided", r#"shard="D1""#);

    for server in 4..=6 {
        bank.all.launch(server);
    }
    eventually("the decision", || (bank.metric(1, "in_doubt_age_seconds") == 0.0).then_some(()));
}

#[test]
fn a_server_that_keeps_refusing_requests_is_reported() {
    let bank = Watched::start(1, "");
    let before = Recording::default().scrape(&bank);
    let mut guest = Guest::of(&bank.all, 1);
    eventually("too many statements at once", || {
        guest.send(&["HISTORY 1 COUNT 1000"; 500].join("\r\n"));
        guest.send("ECHO over");
        while guest.line() != "over" {}
        (bank.metric(1, "client_requests_refused") > 0.0).then_some(())
    });
    before.scrape(&bank).goes_on().fires("BankRefusesRequests", r#"server="S1""#);
}
