//! Compares the backups of a shard with its directories, and continues from the newest (R1).
//!
//! Sources that differ in decided slots are rejected. A backup may also end with votes, which a new
//! leader can overrule, so a difference that such votes may explain is only reported.

use super::Remains;
use crate::bank::Bank;
use crate::bank::named::Anchor;
use crate::base::types::Slot;
use crate::operate::backup::GivenBackup;
use crate::operate::backup::copy::AssembledLog;
use crate::operate::backup::copy::cluster::{ClusterDisks, JournalEnd};
use crate::operate::backup::journal::VerifiedJournal;
use crate::terminal::exit::CommandError;
use crate::wal::Disk;

const REMEDY: &str =
    "choose one of the two histories, and leave out the other source, whose transactions are then lost";

impl Remains {
    /// Takes all backups into account, the oldest first.
    pub(super) fn add_backups<D: Disk>(
        &mut self,
        cluster: &mut ClusterDisks<'_, D>,
        backups: &[GivenBackup],
    ) -> Result<(), CommandError> {
        let mut backups: Vec<&GivenBackup> =
            backups.iter().filter(|backup| self.shard().index() < backup.banks.len()).collect();
        backups.sort_by_key(|backup| backup.banks[self.shard().index()].applied());
        for backup in backups {
            self.consider(cluster, backup)?;
        }
        Ok(())
    }

    /// Compares a backup with the log, and continues from the backup's state unless the log has
    /// that state or a later one.
    fn consider<D: Disk>(
        &mut self,
        cluster: &mut ClusterDisks<'_, D>,
        backup: &GivenBackup,
    ) -> Result<(), CommandError> {
        let shard = self.shard();
        let name = format!("the backup {}", backup.dir.display());
        let bank = &backup.banks[shard.index()];
        let (decided, decided_head) = backup.decided[shard.index()];
        let slot = bank.applied();
        if self.last() > Slot::ZERO && bank.sessions().floor(shard) != self.log.base.sessions().floor(shard) {
            return Err(CommandError::usage(format!(
                "{name} and the directories of {shard} do not stem from the same `bank restore`; name a backup of this bank"
            )));
        }
        let differs = self.state_at(slot)?.is_some_and(|in_log| in_log.digest() != bank.digest());
        let differs_when_decided = match decided == slot {
            true => differs,
            false => self.state_at(decided)?.is_some_and(|in_log| in_log.ledger().head() != decided_head),
        };
        if differs_when_decided && decided <= self.certain {
            return Err(self.contradiction_error(&name, decided));
        }
        for (head, decided) in [(decided_head, Some(decided)), (bank.ledger().head(), None)] {
            self.journal_ends.push(JournalEnd { source: name.clone(), head, decided });
        }
        // The votes of a single disk have less weight than the backup, for which a majority has
        // vouched.
        let outranks_backup = slot <= self.certain || self.is_complete && decided < slot;
        if slot > self.last() || differs && !outranks_backup {
            self.continue_from(cluster, bank, decided)?;
            self.backup = Some(name);
            self.decided_in_backup = decided_head;
        } else if differs {
            self.differing.insert(name);
        } else {
            self.certain = self.certain.max(decided);
            self.known = self.known.max(slot);
        }
        Ok(())
    }

    /// Replaces the log with one that starts from `bank`, whose slots are known to be decided up to
    /// `decided`, and continues with the later slots that the disks have.
    fn continue_from<D: Disk>(
        &mut self,
        cluster: &mut ClusterDisks<'_, D>,
        bank: &Bank,
        decided: Slot,
    ) -> Result<(), CommandError> {
        if let Some(in_log) = self.state_at(self.certain)? {
            let head = in_log.ledger().head();
            self.journal_ends.push(JournalEnd { source: self.source(), head, decided: Some(self.certain) });
        }
        let slot = bank.applied();
        let has_overruled_votes = cluster.last_decided() < slot && slot <= self.last();
        self.log = match has_overruled_votes {
            true => AssembledLog::of(self.shard(), bank.clone(), slot),
            false => cluster.read_after(bank.clone())?,
        };
        // Slots that follow the backup's undecided votes are no more certain than those votes.
        self.certain = if decided < slot { decided } else { cluster.last_decided().clamp(slot, self.last()) };
        self.known = self.certain.max(slot);
        self.is_complete = false;
        Ok(())
    }

    /// Returns the state after `slot`, if the log covers that slot.
    fn state_at(&self, slot: Slot) -> Result<Option<Bank>, CommandError> {
        let is_reached = (self.log.base.applied()..=self.last()).contains(&slot);
        is_reached.then(|| self.log.at(slot).map(|(bank, _)| bank)).transpose()
    }

    /// Returns the end of the events that depend on no undecided vote.
    pub(crate) fn certain_head(&self) -> Result<Anchor, CommandError> {
        let state = self.state_at(self.certain.min(self.last()))?;
        Ok(state.map_or(self.decided_in_backup, |bank| bank.ledger().head()))
    }

    /// Checks that the journal of the last state continues the journals of all sources. Later calls
    /// do nothing, because the log may have been truncated since.
    pub(crate) fn compare_journal(&mut self, journal: &mut VerifiedJournal) -> Result<(), CommandError> {
        if self.journal_ends.is_empty() {
            return Ok(());
        }
        for JournalEnd { source, head, decided } in std::mem::take(&mut self.journal_ends) {
            if journal.continues(head)? {
                continue;
            }
            if let Some(slot) = decided.filter(|slot| *slot <= self.certain) {
                return Err(self.contradiction_error(&source, slot));
            }
            self.differing.insert(source);
        }
        // After a damaged slot, only the journal files can show that a disk has a different
        // history. They lag behind the disk's log, so finding no difference proves nothing.
        if let Some(backup) = &self.backup
            && let Some(server) = journal.differing_server()?
        {
            if !self.log.values.is_empty() {
                return Err(CommandError::failure(format!(
                    "{}: the journal in {server} does not continue {backup}; {REMEDY}",
                    self.shard()
                )));
            }
            self.differing.insert(server);
        }
        Ok(())
    }

    fn contradiction_error(&self, other: &str, slot: Slot) -> CommandError {
        CommandError::failure(format!(
            "{}: the decided slots up to {slot} differ between {other} and the longest log of {}, so the shard has run again from an \
             older copy; {REMEDY}",
            self.shard(),
            self.source()
        ))
    }
}
