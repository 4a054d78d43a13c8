//! Runs a request that reads the past of named accounts, and shows its answer as a table or as
//! JSON.

use std::sync::Arc;
use std::time::Instant;

use crate::cli::answer;
use crate::coordinator::Op;
use crate::ledger::read::Read;
use crate::ledger::{Account, Balances, Books, Entry, Listed, ListedAccount, Reading, Stamp, json};
use crate::terminal::exit::CommandError;
use crate::terminal::print::layout::{Grid, key_text, stack};

/// Sends queries until the answer is complete, and formats it. `execute` runs one query.
pub(super) fn run(
    mut read: Read,
    is_json: bool,
    mut execute: impl FnMut(&Op) -> Result<Reading, CommandError>,
) -> Result<String, CommandError> {
    let began = Instant::now();
    let mut entries = Vec::new();
    loop {
        let page = match execute(&Op::Query(Arc::new(read.next_query(began.elapsed()))))? {
            Reading::Page(page) => page,
            Reading::Balances(all) => {
                return Ok(balances(read.query().accounts().unwrap_or(&[]), &all, is_json));
            }
            Reading::List(part) => match read.collect(part) {
                Some(page) => return Ok(list(&page, is_json)),
                None => continue,
            },
            Reading::Books(all) if read.query().is_sum() => return Ok(sums(&all, is_json)),
            Reading::Books(all) => return Ok(books(&all, is_json)),
            Reading::Accounts { .. } | Reading::Hidden | Reading::Partial(..) => {
                return Err(answer::mismatched_result());
            }
        };
        let has_more = read.advance(&page).map_err(|why| CommandError::failure(format!("error: {why}")))?;
        entries.extend(page.entries);
        match has_more {
            true => {}
            false if is_json => return Ok(stack(entries.iter().map(|entry| entry.to_json().to_string()))),
            false => return Ok(entry_table(&entries)),
        }
    }
}

/// Escapes a user's text so that it is safe to show in a table.
fn escaped(text: &str) -> String {
    key_text(text.as_bytes())
}

fn time_line(at: Stamp) -> String {
    format!("at {at}, which is {}", at.to_rfc3339())
}

fn balances(accounts: &[Account], all @ Balances { at, balances }: &Balances, is_json: bool) -> String {
    let pairs = accounts.iter().zip(balances.iter().map(i128::to_string));
    if is_json {
        return json::balances(accounts, all).to_string();
    }
    let mut table = Grid::new(["account", "balance"]).right([1]).bare();
    for (account, balance) in pairs {
        table.add([escaped(account.as_str()), balance]);
    }
    format!("{table}\n{}", time_line(*at))
}

fn books(all @ Books { at, currencies }: &Books, is_json: bool) -> String {
    let rows =
        currencies.iter().map(|(name, all)| [name.clone(), all.issued.to_string(), all.held.to_string()]);
    if is_json {
        return json::books(all).to_string();
    }
    let mut table = Grid::new(["currency", "from world", "in accounts"]).right([1, 2]).bare();
    for row in rows {
        table.add(row);
    }
    format!("{table}\n{}", time_line(*at))
}

fn sums(all @ Books { at, currencies }: &Books, is_json: bool) -> String {
    let rows = currencies.iter().map(|(name, all)| [name.clone(), all.held.to_string()]);
    if is_json {
        return json::sums(all).to_string();
    }
    let mut table = Grid::new(["currency", "sum"]).right([1]).bare();
    for row in rows {
        table.add(row);
    }
    format!("{table}\n{}", time_line(*at))
}

fn list(page: &Listed, is_json: bool) -> String {
    if is_json {
        return json::list(page).to_string();
    }
    let table = match page {
        Listed::Accounts(accounts, _) => account_table(accounts),
        Listed::Holds(holds, _) => entry_table(holds),
    };
    stack([table].into_iter().chain(page.next().map(|next| format!("more with CURSOR {next}"))))
}

fn account_table(accounts: &[ListedAccount]) -> String {
    if accounts.is_empty() {
        return "no accounts".into();
    }

    let has_metadata = accounts.iter().any(|account| !account.labels.is_empty());
    let header = ListedAccount::FIELDS.into_iter().chain(has_metadata.then_some("metadata"));
    let mut table = Grid::new(header).right([1, 2]).bare();
    for account in accounts {
        let metadata = has_metadata.then(|| account.labels.metadata_text().unwrap_or_default());
        table.add(account.texts().map(|text| escaped(&text)).into_iter().chain(metadata));
    }
    table.to_string()
}

/// Formats entries as a table, in which each takes two rows or more. The columns for the change and
/// the balance appear only for the lines of an account's statement.
fn entry_table(entries: &[Entry]) -> String {
    let Some(first) = entries.first() else { return "no entries".into() };
    let numbers: &[&str] = if first.balance.is_some() { &["change", "balance"] } else { &[] };
    let header = ["stamp and time"].iter().chain(numbers).chain(&["entry"]);
    let mut table = Grid::new(header).right(1..=numbers.len()).wrapping().bare();
    for entry in entries {
        let change = entry.change.map(|change| if change == 0 { "0".into() } else { format!("{change:+}") });
        let mut sums = change.into_iter().chain(entry.balance.map(|balance| balance.to_string()));
        let mut times = [entry.stamp.to_string(), entry.stamp.to_rfc3339()].into_iter();
        let mut details = details(entry);
        details.resize(details.len().max(times.len()), String::new());
        for detail in details {
            let sums = numbers.iter().map(|_| sums.next().unwrap_or_default());
            table.add([times.next().unwrap_or_default()].into_iter().chain(sums).chain([escaped(&detail)]));
        }
    }
    table.to_string()
}

/// Returns the lines that describe an entry: its kind with its account, and then one line for each
/// transfer, each pair of metadata and each other field.
fn details(entry: &Entry) -> Vec<String> {
    let mut lines = vec![entry.kind.to_string()];
    for (name, text) in entry.fields() {
        match name {
            "type" | "change" | "balance" | "fingerprint" => {}
            "account" => lines[0] += &format!(" {text}"),
            "forced" | "replayed" => lines.push(name.into()),
            "metadata" => lines.extend(entry.metadata().changes().map(|change| match change {
                (name, Some(value)) => format!("meta {name} = {value}"),
                (name, None) => format!("unset {name}"),
            })),
            "transfers" => {
                lines.extend(
                    entry
                        .transfers
                        .iter()
                        .map(|one| format!("{} from {} to {}", one.amount, one.from, one.to)),
                );
            }
            _ => lines.push(format!("{name} {text}")),
        }
    }
    lines
}

#[cfg(test)]
mod tests {
    use serde_json::json;

    use super::*;
    use crate::ledger::{Amount, EntryKind, NamedTransfer};

    #[test]
    fn an_entry_keeps_the_text_of_its_users_from_the_terminal() {
        let [a, b] = ["a/EUR", "b/EUR"].map(|name| name.parse::<Account>().expect("a name"));
        let stamp = "1798236286123-145600000002".parse().expect("a stamp");
        let line = Entry {
            transfers: vec![NamedTransfer::new(&a, &b, Amount(5))],
            account: Some(a),
            memo: "\u{1b}[31m\nx".into(),
            change: Some(5),
            balance: Some(1200),
            ..Entry::new(stamp, EntryKind::Transfer)
        };
        let table = entry_table(std::slice::from_ref(&line));
        let expected = [
            r"stamp and time              change  balance  entry",
            r"1798236286123-145600000002      +5     1200  transfer a/EUR",
            r"2026-12-25T22:04:46.123Z                     5 from a/EUR to b/EUR",
            r"                                             memo \x1b[31m\x0ax",
        ];
        assert_eq!(table.lines().collect::<Vec<_>>(), expected);
        let json = line.to_json();
        assert_eq!((&json["transfers"][0]["amount"], &json["memo"]), (&json!("5"), &json!(line.memo)));
    }
}
