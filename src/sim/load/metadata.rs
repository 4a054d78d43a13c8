//! The metadata of the simulator's requests and searches. It follows from the number of the
//! submission, and has so few names and values that searches find something.

use crate::ledger::{Account, Kind, Metadata, Request};

const NAMES: [&str; 3] = ["a", "b", "c"];
const VALUES: [&str; 2] = ["x", "y"];

/// Returns one or two pairs.
pub(crate) fn pairs(number: u64) -> Metadata {
    let pair = |all: Metadata, n: u64| all.with(NAMES[n as usize % 3], VALUES[n as usize / 3 % 2]);
    let first = pair(Metadata::default(), number);
    if (number / 6).is_multiple_of(2) { first } else { pair(first, number / 12) }
}

/// Gives some requests metadata, so a retry often differs from its original.
pub(crate) fn add(request: &mut Request, submission: u64) {
    if request.kind != Kind::Metadata && submission.is_multiple_of(2) {
        request.labels.set_metadata(&pairs(submission / 2));
    }
}

/// Returns one of three sets of pairs, of which no two fit into an account. The last one has nearly
/// as many bytes as a request may have.
fn many_pairs(number: u64) -> Metadata {
    let set = number % 3;
    let value = "v".repeat(if set == 2 { 150 } else { 1 });
    (0..=Metadata::MAX_PAIRS / 2).fold(Metadata::default(), |all, n| all.with(&format!("{set}.{n}"), &value))
}

/// Returns an edit that sets some names, and may remove another one.
pub(crate) fn edit(account: &Account, submission: u64) -> Request {
    let mut request = Request::edit_metadata(account);
    if submission % 4 == 1 {
        request.labels.set_metadata(&many_pairs(submission / 4));
        return request;
    }

    request.labels.set_metadata(&pairs(submission / 2));
    if submission.is_multiple_of(3) {
        request.remove_metadata(NAMES[submission as usize / 3 % 3])
    } else {
        request
    }
}
