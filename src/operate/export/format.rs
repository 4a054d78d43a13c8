//! Formats entries and accounts as the CSV or JSON rows of an export.
//!
//! In JSON, a post that had an `Idempotency-Key` has its hash in `post_key`, so that a copy of the
//! bank can still tell a retry from a second capture. Likewise, a final refusal has its record in
//! `refusal`.

use serde_json::Value;

use super::ExportSubject;
use crate::base::types::text;
use crate::ledger::{Account, Entry, ListedAccount, NamedTransfer};
use crate::operate::csv::{cell, export_cell, metadata_cell};

#[derive(Clone, Copy, PartialEq, Eq, Debug)]
pub enum ExportFormat {
    /// A row for each transfer that has moved money.
    Csv,
    /// A line for each entry. Amounts are strings, because JavaScript rounds large numbers.
    Json,
}

impl ExportFormat {
    pub(super) fn header(self, subject: &ExportSubject) -> &'static str {
        match (self, subject) {
            (ExportFormat::Csv, ExportSubject::Journal(_)) => {
                "stamp,time,type,account,key,from,to,amount,date,memo,user,leg,ref,request_key,metadata,fingerprint\n"
            }
            (ExportFormat::Csv, ExportSubject::Accounts { .. }) => "account,balance,limit,state,metadata\n",
            (ExportFormat::Json, _) => "",
        }
    }

    /// Returns the rows of some entries, each with its line ending.
    pub(crate) fn entries<'a>(self, entries: impl IntoIterator<Item = &'a Entry>) -> String {
        let mut text = String::new();
        for entry in entries {
            self.put_entry(entry, &mut text);
        }
        text
    }

    fn put_entry(self, entry: &Entry, text: &mut String) {
        match self {
            ExportFormat::Csv if entry.kind.moves_money() => put_transfer_rows(entry, text),
            ExportFormat::Csv => {}
            ExportFormat::Json => {
                let mut object = entry.to_json();
                // A5: an import of this export needs the key to distinguish a second post from a
                // retry.
                if let Some(key) = entry.annex.labels.post_key() {
                    object["post_key"] = key.to_text().into();
                }
                // L15: a copy needs the whole record to recognise the refused request.
                if let Some(refusal) = entry.annex.labels.refusal() {
                    object["refusal"] = refusal.to_string().into();
                }
                text.push_str(&json_line(&object));
            }
        }
    }

    pub(super) fn account(self, listed: &ListedAccount) -> String {
        let ListedAccount { account, balance, limit, state, labels } = listed;
        match self {
            ExportFormat::Csv => {
                format!("{},{balance},{limit},{state},{}\n", cell(account.as_str()), metadata_cell(labels))
            }
            ExportFormat::Json => json_line(&listed.to_json()),
        }
    }
}

fn put_transfer_rows(entry: &Entry, text: &mut String) {
    let stamp = entry.stamp.to_text();
    let time = entry.stamp.to_rfc3339();
    let kind = entry.kind.name();
    let account = entry.account.as_ref().map_or("", Account::as_str);
    let [account, key, memo, user, reference, request_key] =
        [account, &entry.key, &entry.memo, &entry.user, entry.reference(), entry.request_key()]
            .map(export_cell);
    let date = entry.date.map(|date| date.to_string()).unwrap_or_default();
    let metadata = metadata_cell(&entry.annex.labels);
    let fingerprint = entry.annex.labels.fingerprint().map(|print| print.to_string()).unwrap_or_default();

    for (NamedTransfer { from, to, amount }, leg) in entry.transfers.iter().zip(1_usize..) {
        let [from, to] = [from, to].map(|account| cell(account.as_str()));
        let [amount, leg] = [amount.to_string(), leg.to_string()];
        let cells: [&str; _] = [
            &stamp,
            &time,
            kind,
            &account,
            &key,
            &from,
            &to,
            &amount,
            &date,
            &memo,
            &user,
            &leg,
            &reference,
            &request_key,
            &metadata,
            &fingerprint,
        ];
        for cell in cells {
            text.push_str(cell);
            text.push(',');
        }
        text.pop();
        text.push('\n');
    }
}

fn json_line(value: &Value) -> String {
    text::json_line(value) + "\n"
}
