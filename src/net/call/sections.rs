//! Carries the [sections](crate::ledger::section) of an answer to a peer.
//!
//! The layouts of entries and accounts are frozen without a place for sections. The sections
//! therefore follow the answer, one for each of its items.

use std::mem::take;

use serde::{Deserialize, Serialize};

use crate::ledger::{AccountInfo, Direction, Entry, Labels, ListedAccount, Reading};

/// A [`Reading`] whose optional fields travel beside it.
#[derive(Clone, Debug, Serialize, Deserialize)]
pub(crate) struct TaggedReading {
    bare: Reading,
    entries: Vec<EntryFields>,
    accounts: Vec<Labels>,
}

/// The fields of an entry that its frozen layout lacks.
#[derive(Clone, Debug, Serialize, Deserialize)]
struct EntryFields {
    labels: Labels,
    is_replayed: bool,
    direction: Option<Direction>,
}

/// Like [`TaggedReading`], for one account.
#[derive(Clone, Debug, Serialize, Deserialize)]
pub(crate) struct TaggedAccount {
    bare: Box<AccountInfo>,
    labels: Labels,
}

fn items(reading: &mut Reading) -> (&mut [Entry], &mut [ListedAccount]) {
    match reading {
        Reading::Page(page) | Reading::Partial(page, _) => (&mut page.entries, &mut []),
        Reading::List(list) => (&mut list.holds, &mut list.accounts),
        Reading::Accounts { accounts, .. } => (&mut [], accounts),
        Reading::Balances(_) | Reading::Books(_) | Reading::Hidden => (&mut [], &mut []),
    }
}

impl From<Reading> for TaggedReading {
    fn from(mut bare: Reading) -> TaggedReading {
        let (entries, accounts) = items(&mut bare);
        let fields_of = |Entry { annex, .. }: &mut Entry| EntryFields {
            labels: take(&mut annex.labels),
            is_replayed: take(&mut annex.is_replayed),
            direction: annex.direction.take(),
        };
        let entries = entries.iter_mut().map(fields_of).collect();
        let accounts = accounts.iter_mut().map(|account| take(&mut account.labels)).collect();
        TaggedReading { bare, entries, accounts }
    }
}

impl From<TaggedReading> for Reading {
    fn from(mut tagged: TaggedReading) -> Reading {
        let (entries, accounts) = items(&mut tagged.bare);
        for (Entry { annex, .. }, fields) in entries.iter_mut().zip(tagged.entries) {
            annex.labels = fields.labels;
            annex.is_replayed = fields.is_replayed;
            annex.direction = fields.direction;
        }
        for (account, labels) in accounts.iter_mut().zip(tagged.accounts) {
            account.labels = labels;
        }
        tagged.bare
    }
}

impl From<Box<AccountInfo>> for TaggedAccount {
    fn from(mut bare: Box<AccountInfo>) -> TaggedAccount {
        TaggedAccount { labels: take(&mut bare.labels), bare }
    }
}

impl From<TaggedAccount> for Box<AccountInfo> {
    fn from(TaggedAccount { mut bare, labels }: TaggedAccount) -> Box<AccountInfo> {
        bare.labels = labels;
        bare
    }
}
