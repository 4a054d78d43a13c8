//! Checks that the order of the stamps agrees with real time (L12).
//!
//! A client has *seen* a transaction once it has its stamp, or has read its effect. From then on,
//! that transaction and all with lower stamps lie in the past, whatever their accounts are. A later
//! write has a higher stamp, and a later read includes those of its accounts.

use std::collections::BTreeMap;

use super::answers::check_read;
use super::readings::Past;
use super::states::{States, whole};
use super::{Broken, Transcript, recorded_refusal};
use crate::ledger::Stamp;

pub(super) fn check(transcript: &Transcript, books: &States, past: &Past<'_>) -> Result<(), Broken> {
    let passed = times_of_passing(transcript, books, past);

    let mut invoked = BTreeMap::new();
    for write in &transcript.writes {
        keep_first(&mut invoked, write.request.memo.as_str(), write.invoked);
    }
    let submitted = past.transactions.iter().filter(|(_, one)| recorded_refusal(one.request).is_none());
    for (stamp, transaction) in submitted.filter(|(_, one)| !one.is_expiry) {
        let request = transaction.request;
        ensure!(
            invoked[request.memo.as_str()] < passed[stamp],
            "L12",
            "{request} has {stamp}, although a client had seen a later stamp before it was sent"
        );
    }

    let stale = |Broken { text, .. }| Broken { rule: "L12", text: format!("a client had seen more: {text}") };
    for read in &transcript.reads {
        check_read(read, &transcript.map, books, &passed).map_err(stale)?;
    }
    let past = Past { known: &passed, ..*past };
    for query in &transcript.queries {
        past.check_freshness(query).map_err(stale)?;
    }
    Ok(())
}

/// Returns, for each transaction, the first logical time at which a client had seen it or one with
/// a higher stamp. That is `u64::MAX` if no client has.
fn times_of_passing(transcript: &Transcript, books: &States, past: &Past<'_>) -> BTreeMap<Stamp, u64> {
    let mut times: BTreeMap<Stamp, u64> = past.transactions.keys().map(|stamp| (*stamp, u64::MAX)).collect();
    for write in &transcript.writes {
        if let Some((time, reply)) = write.replied
            && let Some(stamp) = reply.stamp()
        {
            keep_first(&mut times, stamp, time);
        }
    }
    for read in &transcript.reads {
        if let Some(stamp) = books.first_fit(&whole(&read.account, &transcript.map), &read.info) {
            keep_first(&mut times, stamp, read.answered);
        }
    }
    for query in &transcript.queries {
        if let Some(stamp) = past.last_included(query) {
            keep_first(&mut times, stamp, query.answered);
        }
    }

    let mut first = u64::MAX;
    for time in times.values_mut().rev() {
        first = first.min(*time);
        *time = first;
    }
    times
}

fn keep_first<K: Ord>(times: &mut BTreeMap<K, u64>, key: K, time: u64) {
    let first = times.entry(key).or_insert(time);
    *first = time.min(*first);
}
