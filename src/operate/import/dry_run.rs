//! `--dry-run`: prints the requests that a file would send, in normalized form.

use std::io::{self, Write};

use super::plan::{FileKind, ImportPlan};
use crate::ledger::{Kind, Request};
use crate::operate::csv;
use crate::terminal::exit::{Exit, after_output};
use crate::terminal::print;

pub(super) const TRANSFERS_HEADER: &str = "key,from,to,amount,account,date,memo";

pub(super) fn show(plan: &ImportPlan) -> io::Result<Exit> {
    let mut out = print::buffered();
    let (label_names, label_count) = match (plan.has_references, plan.has_request_keys) {
        _ if plan.has_metadata => (",ref,request_key,metadata", 3),
        (_, true) => (",ref,request_key", 2),
        (true, false) => (",ref", 1),
        (false, false) => ("", 0),
    };
    let mut written = match plan.contents {
        FileKind::Transfers => writeln!(out, "{TRANSFERS_HEADER}{label_names}"),
        FileKind::Accounts if plan.has_metadata => writeln!(out, "account,limit,metadata"),
        FileKind::Accounts => writeln!(out, "account,limit"),
        FileKind::Journal => Ok(()),
    };
    let mut steps = plan.steps()?;
    while written.is_ok()
        && let Some(step) = steps.read()?
    {
        let rows = match plan.contents {
            FileKind::Journal => format!("{}\n", step.request),
            _ => rows_of(&step.request, label_count),
        };
        // Escape ESC too, so that a colour code in a memo does not reach the terminal.
        written = out.write_all(print::escape_hidden(&rows).replace('\x1b', r"\u001b").as_bytes());
    }
    Ok(after_output(written.and_then(|()| out.flush()), Exit::Success))
}

/// Returns the CSV rows of a request, with the first `label_count` of `ref`, `request_key` and
/// `metadata`. An account has only the last of these.
pub(super) fn rows_of(request: &Request, label_count: usize) -> String {
    let account = csv::cell(request.account().as_str());
    let metadata =
        if label_count == 3 { format!(",{}", csv::metadata_cell(&request.labels)) } else { String::new() };
    if let Kind::Open(limit) = request.kind() {
        return format!("{account},{limit}{metadata}\n");
    }

    let key = csv::cell(request.key.as_deref().unwrap_or_default());
    let memo = csv::cell(&request.memo);
    let date = request.date.map(|date| date.to_string()).unwrap_or_default();
    let labels = [request.labels.reference(), request.labels.request_key()];
    let last: String = labels.iter().take(label_count).map(|text| format!(",{}", csv::cell(text))).collect();
    let rows = request.transfers().iter().map(|transfer| {
        let [from, to] = [&transfer.from, &transfer.to].map(|account| csv::cell(account.as_str()));
        format!("{key},{from},{to},{},{account},{date},{memo}{last}{metadata}\n", transfer.amount)
    });
    rows.collect()
}
