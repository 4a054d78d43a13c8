//! Turns the images of a backup into the states from which a restore starts: those of the backup's
//! end, or those of a chosen stamp (J14).

use std::path::Path;

use super::followed::{Followed, Rewound, Standing, catch_up, rewind};
use super::journal::{VerifiedJournal, journal_dir};
use super::manifest::Manifest;
use super::{unusable, with_shards};
use crate::bank::{Bank, StoppedShards};
use crate::base::types::{Session, ShardId};
use crate::ledger::Stamp;
use crate::operate::reconcile::{Reconciliation, RecoveryItem, Survivor};
use crate::terminal::exit::CommandError;

/// The shards of a backup at one moment. Each list has one item for each shard.
pub(super) struct Moment {
    pub banks: Vec<Bank>,
    pub journals: Vec<VerifiedJournal>,
    /// The events that follow each journal.
    pub events: Vec<Vec<u8>>,
    /// The changes to transactions of which only some shards were followed far enough.
    pub items: Vec<RecoveryItem>,
    /// For a chosen stamp: the last entry that stays, and the first one that does not.
    pub boundary: [Option<Stamp>; 2],
}

/// A backup whose manifest and images have been read.
pub(super) struct Source<'a> {
    pub dir: &'a Path,
    pub manifest: &'a Manifest,
    pub followed: Option<&'a Followed>,
}

impl Source<'_> {
    /// Returns the stamp up to which the backup has every transaction of named accounts, if there
    /// is one. `banks` are its images.
    pub(super) fn complete_stamp(&self, banks: &[Bank]) -> Option<Stamp> {
        let settled = |shard: ShardId| {
            let image = banks.get(shard.index()).map(Bank::ledger).filter(|ledger| ledger.has_buckets());
            image
                .map(|ledger| ledger.all_settled())
                .max(self.followed.and_then(|followed| followed.settled(shard)))
        };
        let time = (1..).map(ShardId).take(self.shards(banks)).filter_map(settled).min();
        time.filter(|time| *time > 0).map(Stamp::last_of)
    }

    /// Returns the shards with everything that the backup has.
    pub(super) fn end(&self, mut banks: Vec<Bank>) -> Result<Moment, CommandError> {
        let (mut journals, standings) = self.journals(&mut banks)?;
        let Some(followed) = self.followed else {
            let events = vec![Vec::new(); banks.len()];
            return Ok(Moment { banks, journals, events, items: Vec::new(), boundary: [None; 2] });
        };

        let mut map = self.manifest.content.topology.placement().founding_map();
        for (((shard, bank), journal), standing) in
            (1..).map(ShardId).zip(&mut banks).zip(&mut journals).zip(standings)
        {
            catch_up(followed, shard, bank, journal, standing, &map)?;
            // G10: a child without its cut has only a copy of its parent's events.
            if !bank.ledger().has_buckets() {
                bank.drop_copy();
                *journal = VerifiedJournal::empty();
            }
            map.learn(bank.ledger().map().cuts());
        }

        // The shards end at different times, so some may lack their sides of the last transactions.
        let survivors = banks.into_iter().map(|bank| Survivor { bank, is_complete: false }).collect();
        let mut reconciliation = Reconciliation::new(self.manifest.content.topology, survivors);
        let has_sides = journals.len() > 1;
        if has_sides {
            VerifiedJournal::read_together(&mut journals, |shard, events| {
                reconciliation.add_events(shard, events)
            })?;
        }
        let mut reconciled = reconciliation.add_missing_sides().map_err(|why| unusable(self.dir, why))?;

        // These concern an earlier restore, which has reported them.
        reconciled.items.retain(|item| !matches!(item, RecoveryItem::Unmatched(..)));
        Ok(Moment {
            banks: reconciled.banks,
            journals,
            events: reconciled.events,
            items: reconciled.items,
            boundary: [None; 2],
        })
    }

    /// Returns the shards with the named accounts as they were after the stamp `until`.
    pub(super) fn at(&self, mut banks: Vec<Bank>, until: Stamp) -> Result<Moment, CommandError> {
        self.check_reaches(&banks, until)?;
        let (mut journals, _) = self.journals(&mut banks)?;

        let mut map = self.manifest.content.topology.placement().founding_map();
        let mut rewound: Vec<Rewound> = Vec::new();
        for ((shard, bank), journal) in (1..).map(ShardId).zip(&mut banks).zip(&mut journals) {
            rewound.push(rewind(shard, bank, journal, until, &map)?);
            bank.raise_level(self.followed.map_or(0, Followed::level));
            map.learn(bank.ledger().map().cuts());
        }

        let unchanged = rewound.iter().map(|shard| shard.unchanged_until).min().unwrap_or_default();
        let followed = with_shards(&banks).filter_map(|(shard, _)| self.followed?.settled(shard));
        let latest = rewound.iter().map(|shard| shard.latest).chain(followed).max().unwrap_or_default();
        let last_kept = rewound.iter().filter_map(|shard| shard.last_kept).max();
        let first_dropped = rewound.iter().filter_map(|shard| shard.first_dropped).min();
        let mut events = Vec::from_iter(rewound.into_iter().map(|shard| shard.late_events));

        // G11: a child that loses its cut may be founded again, so its sessions end.
        let is_idle = |session: &Session| map.buckets(session.shard()).is_empty();
        let ended = Vec::from_iter(banks.iter().flat_map(|bank| bank.sessions().known()).filter(is_idle));
        let mut shards = StoppedShards::new(&mut banks, &mut events);
        shards.align();
        shards.finish_in_doubt();
        for session in ended {
            shards.expire(session);
        }

        for bank in &mut banks {
            bank.set_unchanged_until(unchanged, latest);
        }
        Ok(Moment { banks, journals, events, items: Vec::new(), boundary: [last_kept, first_dropped] })
    }

    pub(super) fn check_reaches(&self, banks: &[Bank], until: Stamp) -> Result<(), CommandError> {
        let why = match self.complete_stamp(banks) {
            Some(complete) if until <= complete => return Ok(()),
            Some(complete) => format!(
                "the backup is complete only up to {}, the stamp {complete}, and --until reaches {}; choose an \
                 earlier moment",
                complete.to_rfc3339(),
                until.to_rfc3339()
            ),
            None => {
                "the backup has no history of named accounts that --until could go back in; name a later one"
                    .into()
            }
        };
        Err(CommandError::usage(format!("{why}, or leave out --until to restore everything"))
            .about(self.dir.display()))
    }

    /// The number of shards, including the children that have been followed since the images.
    fn shards(&self, banks: &[Bank]) -> usize {
        banks.len().max(self.followed.map_or(0, Followed::shards))
    }

    /// Verifies the longest journal of each shard. Adds an empty state for each child that has no
    /// image yet.
    fn journals(&self, banks: &mut Vec<Bank>) -> Result<(Vec<VerifiedJournal>, Vec<Standing>), CommandError> {
        let added = (1..).map(ShardId).take(self.shards(banks)).skip(banks.len());
        banks.extend(added.map(|shard| Bank::new(self.manifest.content.topology, shard)));

        let mut journals = Vec::new();
        let mut standings = Vec::new();
        for (shard, bank) in with_shards(banks) {
            let journal = VerifiedJournal::in_backup(self.dir, shard, bank.ledger().head());
            let mut journal = journal.map_err(|lost| unusable(&journal_dir(self.dir, shard), lost))?;
            let decided = || Ok(self.manifest.decided(shard).unwrap_or_default().1);
            standings.push(match self.followed {
                Some(followed) => followed.extend_journal(shard, &mut journal, decided)?,
                None => Standing::Contained,
            });
            journals.push(journal);
        }
        Ok((journals, standings))
    }
}
