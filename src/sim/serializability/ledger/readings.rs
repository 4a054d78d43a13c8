//! Compares the answers to queries about the past with the transactions of the whole run (J4).
//!
//! An answer names the stamp (the time and number of a transaction) up to which it reaches. It must
//! contain exactly the transactions up to that stamp, so it is complete and final. The stamp must
//! also cover every transaction of the query's accounts that was known when the query began.

use std::collections::BTreeMap;

use super::model::{AccountChange, AccountChanges, ModelMetadata};
use super::{AnsweredQuery, AppliedTransaction, Broken, Transactions, home_at, owner_at};
use crate::base::config::BucketMap;
use crate::ledger::{
    Account, Direction, Entry, EntryKind, Kind, Labels, ListCursor, ListedAccount, Metadata, Query, Reading,
    Request, Selection, Stamp, State, Subject, Totals, Unread,
};
use crate::sim::checks::bounds;

/// The past of a bank, in the order of stamps.
pub(super) struct Past<'a> {
    pub map: &'a BucketMap,
    pub transactions: &'a Transactions<'a>,
    pub changes: &'a BTreeMap<Stamp, AccountChanges>,
    /// For each transaction, the first logical time at which a client had received its stamp or a
    /// shard had applied it.
    pub known: &'a BTreeMap<Stamp, u64>,
}

impl AnsweredQuery {
    /// Returns the answer if it shows the books at one stamp. A list of reservations does not, so
    /// its reader checks it instead.
    fn snapshot(&self) -> Option<&Reading> {
        self.answer.as_ref().ok().filter(|reading| !matches!(reading, Reading::List(_)))
    }
}

impl AppliedTransaction<'_> {
    fn entry_kind(&self) -> EntryKind {
        if self.is_expiry { EntryKind::Expire } else { expected_kind(self.request.kind) }
    }
}

/// Returns the kind of entry that a request must leave in the journal. This is deliberately
/// independent of the servers' code.
pub fn expected_kind(kind: Kind) -> EntryKind {
    match kind {
        Kind::Open(_) => EntryKind::Open,
        Kind::Transfer => EntryKind::Transfer,
        Kind::Hold { .. } => EntryKind::Hold,
        Kind::Post => EntryKind::Post,
        Kind::Void => EntryKind::Void,
        Kind::Cancel => EntryKind::Cancel,
        Kind::Limit(_) => EntryKind::Limit,
        Kind::Freeze(_) => EntryKind::Freeze,
        Kind::Unfreeze => EntryKind::Unfreeze,
        Kind::Close => EntryKind::Close,
        Kind::Metadata => EntryKind::Metadata,
    }
}

/// Returns the items of `all` that `selection` selects, among those up to the stamp `settled`.
fn select<T>(all: impl Iterator<Item = (Stamp, T)>, selection: Selection, settled: Stamp) -> Vec<(Stamp, T)> {
    let Selection { from, to, count, is_reversed } = selection;
    let mut taken: Vec<_> = all.filter(|(stamp, _)| (from..=to.min(settled)).contains(stamp)).collect();
    if is_reversed {
        taken.reverse();
    }
    taken.truncate(count);
    taken
}

fn has_all(metadata: &Metadata, pairs: &Metadata) -> bool {
    pairs.iter().all(|(name, value)| metadata.get(name) == Some(value))
}

impl Past<'_> {
    pub(super) fn check(&self, answered: &AnsweredQuery) -> Result<(), Broken> {
        self.check_freshness(answered)?;
        let Some(reading) = answered.snapshot() else { return Ok(()) };

        let query = &answered.query;
        let at = reading.at();
        ensure!(query.at().is_none_or(|requested| requested == at), "J4", "{query:?} is answered for {at}");
        self.check_contents(query, reading, at)
    }

    /// Checks that an answer or a refusal takes account of all that was known before its query.
    pub(super) fn check_freshness(&self, answered: &AnsweredQuery) -> Result<(), Broken> {
        let AnsweredQuery { query, invoked, answer, .. } = answered;
        if let Err(why) = answer {
            return self.check_refusal(query, *invoked, why);
        }
        let Some(at) = answered.snapshot().map(Reading::at) else { return Ok(()) };

        let later = self.known.range(at..).filter(|(stamp, _)| at < **stamp && **stamp <= query.end());
        let mut known = later.filter(|(_, time)| *time <= invoked).map(|(stamp, _)| *stamp);
        let missed = known.find(|stamp| self.concerns(*stamp, query));
        ensure!(
            missed.is_none(),
            "J4",
            "{query:?} is answered for {at}, although {missed:?} was known before"
        );
        Ok(())
    }

    /// Returns the last transaction that an answer includes.
    pub(super) fn last_included(&self, answered: &AnsweredQuery) -> Option<Stamp> {
        let end = answered.snapshot()?.at().min(answered.query.end());
        let earlier = self.transactions.range(..=end).rev();
        earlier.map(|(stamp, _)| *stamp).find(|stamp| self.concerns(*stamp, &answered.query))
    }

    /// Whether the transaction with `stamp` changes an account that `query` reads.
    fn concerns(&self, stamp: Stamp, query: &Query) -> bool {
        let mut changed = self.changes[&stamp].keys().map(|(_, account)| account);
        // A reservation has no line on `world`.
        let pays = self.transactions[&stamp].entry_kind().moves_money();
        query
            .accounts()
            .is_none_or(|requested| changed.any(|one| requested.contains(one) && (pays || !one.is_world())))
    }

    fn check_refusal(&self, query: &Query, invoked: u64, why: &Unread) -> Result<(), Broken> {
        let mut known = self.known.iter().filter(|(_, time)| **time <= invoked).map(|(stamp, _)| stamp);
        let is_true = match why {
            Unread::UnknownAccount(account) => {
                !known.any(|stamp| self.changes[stamp].keys().any(|(_, changed)| changed == account))
            }
            Unread::Future => query.at().is_some_and(|at| known.all(|stamp| stamp.nanos() < at.nanos())),
            Unread::Copied => {
                query.named_stamp().is_some_and(|named| known.all(|stamp| stamp.nanos() != named.nanos()))
            }
            other => other.is_temporary(),
        };
        ensure!(is_true, "J4", "{query:?} is refused for a cause that did not hold: {why}");
        Ok(())
    }

    fn check_contents(&self, query: &Query, reading: &Reading, at: Stamp) -> Result<(), Broken> {
        match (query, reading) {
            (_, Reading::Page(page)) => {
                let mut expected = self.entries(query, at);
                if page.is_truncated {
                    let is_long = expected.iter().map(Entry::bytes).sum::<usize>() > bounds::PAGE_BYTES;
                    ensure!(
                        is_long && !page.entries.is_empty(),
                        "J4",
                        "{query:?} is cut, although its entries fit"
                    );
                    expected.truncate(page.entries.len());
                }
                let pairs = (0..=expected.len()).map(|n| (page.entries.get(n), expected.get(n)));
                for (found, expected) in pairs {
                    let fits = found == expected
                        || expected
                            .and_then(|line| self.without_held_texts(query, line))
                            .is_some_and(|line| found == Some(&line));
                    ensure!(fits, "J4", "{query:?} up to {at} has {found:?}, not {expected:?}");
                }
            }
            (Query::Balances { accounts, .. }, Reading::Balances(found)) => {
                let expected: Vec<i128> = accounts.iter().map(|account| self.balance(account, at)).collect();
                ensure!(found.balances == expected, "J4", "{query:?} gives {found:?}, not {expected:?}");
            }
            (Query::Books | Query::Search(Subject::Books(_), _), Reading::Books(books)) => {
                let mut found = books.currencies.clone();
                let mut expected = self.totals(at);
                found.retain(|_, totals| *totals != Totals::default());
                expected.retain(|_, totals| *totals != Totals::default());
                ensure!(found == expected, "J4", "the books at {at} are {found:?}, not {expected:?}");
            }
            (Query::Accounts { first, .. }, Reading::Accounts { accounts, next, .. }) => {
                let expected = self.listing(*first, at);
                ensure!(
                    *accounts == expected,
                    "J4",
                    "{query:?} at {at} gives {accounts:?}, not {expected:?}"
                );
                let is_last = || {
                    self.changes
                        .values()
                        .flat_map(AccountChanges::keys)
                        .all(|part| owner_at(self.map, part.0, at) <= first.shard)
                };
                let follows = |next: ListCursor| (next.shard.0, next.position) == (first.shard.0 + 1, 0);
                ensure!(next.map_or_else(is_last, follows), "J4", "{query:?} continues at {next:?}");
            }
            (Query::Search(Subject::Accounts { cursor, .. }, _), Reading::List(list)) => {
                let mut expected = self.listing(ListCursor { shard: cursor.next.shard, position: 0 }, at);
                expected.retain(|account| has_all(&account.metadata(), &cursor.pairs));
                ensure!(
                    list.accounts == expected,
                    "J12",
                    "{query:?} at {at} gives {list:?}, not {expected:?}"
                );
            }
            _ => return Err(Broken { rule: "J4", text: format!("{reading:?} is no answer to {query:?}") }),
        }
        Ok(())
    }

    /// Returns the changes of an account in order. Several changes of `world` may share a stamp.
    fn changes_of<'a>(&'a self, account: &'a Account) -> impl Iterator<Item = (Stamp, &'a AccountChange)> {
        self.changes.iter().flat_map(move |(stamp, changes)| {
            changes.iter().filter(move |(part, _)| part.1 == *account).map(|(_, change)| (*stamp, change))
        })
    }

    fn balance(&self, account: &Account, at: Stamp) -> i128 {
        self.changes_of(account).take_while(|(stamp, _)| *stamp <= at).map(|(_, change)| change.balance).sum()
    }

    /// Returns the expected entries of a page that is settled up to `at`.
    fn entries(&self, query: &Query, at: Stamp) -> Vec<Entry> {
        let (account, selection, key) = match query {
            Query::Statement { account, selection } => (account, *selection, None),
            Query::Lookup { account, key } => (account, Selection::ALL, Some(key.as_str())),
            Query::Stream { selection, .. } => {
                let all = select(self.transactions.keys().map(|stamp| (*stamp, ())), *selection, at);
                return all.into_iter().map(|(stamp, ())| self.entry(stamp, None)).collect();
            }
            Query::Search(subject, _) if let Some(selection) = query.selection() => {
                let is_sought = |(_, entry): &(Stamp, Entry)| match subject {
                    Subject::Entries { reference, pairs, .. } => {
                        (reference.is_empty() || reference == entry.reference())
                            && has_all(&entry.metadata(), pairs)
                    }
                    _ => true,
                };
                let all = self.transactions.keys().map(|stamp| (*stamp, self.entry(*stamp, None)));
                return select(all.filter(is_sought), selection, at)
                    .into_iter()
                    .map(|(_, entry)| entry)
                    .collect();
            }
            _ => return Vec::new(),
        };
        let lines = self.changes_of(account).scan(0, |balance, (stamp, change)| {
            *balance += change.balance;
            Some((stamp, (change.balance, *balance)))
        });
        let has_key = |(stamp, _): &(Stamp, _)| {
            let request = self.transactions[stamp].request;
            key.is_none()
                || request.account == *account && [request.key.as_deref(), request.own_key()].contains(&key)
        };
        let line = |(stamp, (change, balance))| Entry {
            change: Some(change),
            balance: Some(balance),
            ..self.entry(stamp, Some(account))
        };
        // L15: a refusal from before the opening is no line of the account, but its key finds it.
        let early = self.changes.range(..=at).filter(|(_, changes)| key.is_some() && changes.is_empty());
        let early = early.map(|(stamp, _)| (*stamp, (0, 0))).filter(has_key);
        let early = early.map(|(stamp, _)| self.entry(stamp, None));
        early.chain(select(lines.filter(has_key), selection, at).into_iter().map(line)).collect()
    }

    /// Returns the alternative form of a payee's line for a replayed `POST`. An import brings all
    /// texts along, so nobody fetches those of the `HOLD`, but the simulator also replays requests
    /// without them. Returns `None` for other lines, and if payer and payee share a shard.
    fn without_held_texts(&self, query: &Query, line: &Entry) -> Option<Entry> {
        let Query::Statement { account, .. } = query else { return None };
        let request = self.transactions[&line.stamp].request;
        let mut line = line.clone();
        line.annex.labels = request.labels.clone();
        let is_across = request.account.home_in(self.map) != account.home_in(self.map);
        (request.is_replayed && is_across).then_some(line)
    }

    /// Returns the entry of a transaction, with all its transfers or with only those of the account
    /// `only`.
    fn entry(&self, stamp: Stamp, only: Option<&Account>) -> Entry {
        let transaction @ AppliedTransaction { request, is_expiry, events, .. } = &self.transactions[&stamp];
        let mut entry = Entry::new(stamp, transaction.entry_kind());
        entry.account = Some(request.account.clone());
        entry.key = request.key.as_deref().unwrap_or("").into();
        entry.annex.labels = request.labels.clone();
        if *is_expiry {
            entry.annex.labels.set_metadata(&Metadata::default());
        }
        if !is_expiry || !entry.annex.labels.is_empty() {
            entry.memo = request.memo.to_string();
        }
        if !is_expiry {
            entry.date = request.date;
            entry.is_forced = request.is_forced;
            entry.annex.is_replayed = request.is_replayed;
        }
        let is_hold = |other: &&Request| {
            matches!(other.kind, Kind::Hold { .. })
                && (&other.account, &other.key) == (&request.account, &request.key)
        };
        let is_release = |other: &AppliedTransaction<'_>| {
            (other.is_expiry || other.request.kind == Kind::Void)
                && (&other.request.account, &other.request.key) == (&request.account, &request.key)
        };
        let hold = match request.kind {
            Kind::Post | Kind::Void => self.transactions.values().map(|other| other.request).find(is_hold),
            _ => None,
        };
        if let Some(hold) = hold
            && request.labels.reference().is_empty()
            && !(request.kind == Kind::Post && self.transactions.values().any(is_release))
        {
            entry.annex.labels.set_reference(hold.labels.reference());
        }
        let voided = if request.kind == Kind::Void { hold } else { None };
        let all = (0..).zip(voided.unwrap_or(request).transfers.iter().cloned());
        (entry.annex.places, entry.transfers) =
            all.filter(|(_, one)| only.is_none_or(|own| [&one.from, &one.to].contains(&own))).unzip();
        entry.until = events.values().find_map(|event| event.until);
        let terms = self.changes[&stamp].values().find_map(|change| change.terms);
        match request.kind {
            Kind::Open(limit) | Kind::Limit(limit) => entry.limit = Some(limit),
            Kind::Metadata => entry.limit = terms.map(|terms| terms.limit),
            _ => entry.state = terms.map(|terms| terms.state()),
        }
        if let Kind::Freeze(direction) = request.kind {
            let is_hidden = direction != Direction::Both && entry.state == Some(State::Frozen);
            entry.annex.direction = is_hidden.then_some(direction);
        }
        entry
    }

    fn totals(&self, at: Stamp) -> BTreeMap<String, Totals> {
        let mut all: BTreeMap<String, Totals> = BTreeMap::new();
        for ((_, account), change) in self.changes.range(..=at).flat_map(|(_, changes)| changes) {
            let totals = all.entry(account.currency().into()).or_default();
            if account.is_world() { totals.issued -= change.balance } else { totals.held += change.balance }
        }
        all
    }

    /// Returns the metadata that the opening and the edits up to `at` have given an account.
    fn labels_of(&self, account: &Account, at: Stamp) -> Labels {
        let mut metadata = ModelMetadata::default();
        for (_, AppliedTransaction { request, .. }) in self.transactions.range(..=at) {
            if request.account == *account {
                metadata.apply(request);
            }
        }
        metadata.labels()
    }

    /// Returns all accounts of a shard, in the order in which they were opened. In every run they
    /// fit on one page.
    fn listing(&self, first: ListCursor, at: Stamp) -> Vec<ListedAccount> {
        let opens = |one: &&AppliedTransaction<'_>| {
            matches!(one.request.kind, Kind::Open(_))
                && home_at(self.map, &one.request.account, at) == Some(first.shard)
        };
        let listed = |opening: &AppliedTransaction<'_>| {
            let account = opening.request.account.clone();
            let until_then = self.changes_of(&account).take_while(|(stamp, _)| *stamp <= at);
            let terms = until_then.filter_map(|(_, change)| change.terms).last()?;
            let balance = self.balance(&account, at);
            let labels = self.labels_of(&account, at);
            Some(ListedAccount { account, balance, limit: terms.limit, state: terms.state(), labels })
        };
        self.transactions.values().filter(opens).filter_map(listed).collect()
    }
}
