//! The last state and the journal of each shard, before and after its relatives extend them (G10).

use super::FindJournal;
use crate::bank::named::Anchor;
use crate::base::exit::CommandError;
use crate::base::types::ShardId;
use crate::operate::backup::copy::remains::Remains;
use crate::operate::backup::journal::Verified;
use crate::operate::reconcile::{Extension, Irreconcilable, Journals, Survivor};
use crate::shard::Piece;
use crate::wal::Identity;

/// All shards in order, including those that nobody counts.
#[derive(Default)]
pub(super) struct Survivors {
    pub states: Vec<Survivor>,
    pub journals: Vec<Verified>,
    /// The last events of each journal, which may be in no file.
    logged: Vec<Vec<Piece>>,
    /// The children before their cuts, each with its parent and the end of its copy.
    copies: Vec<(ShardId, ShardId, Anchor)>,
}

impl Survivors {
    /// Reads all remains, and adds blank ones for the counted clusters of which nothing is left.
    pub(super) fn read(
        identity: &Identity,
        remains: &mut Vec<Remains>,
        find: FindJournal<'_>,
    ) -> Result<Survivors, CommandError> {
        let mut all = Survivors::default();
        while let Some(own) = remains.get_mut(all.states.len()) {
            let shard = own.shard();
            let (mut state, logged) = own.state(identity)?;
            let ledger = state.bank.ledger();
            all.copies.extend(ledger.copy_status().map(|copy| (shard, copy.parent.shard, ledger.head())));
            let journal = match find(shard, &state.bank, logged.clone()) {
                Ok(mut journal) => own.compare_journal(&mut journal).map(|()| journal)?,
                // A damaged copy is given up, and reported if it had more than its parent.
                Err(e) if !ledger.has_buckets() && !e.is_unavailable => {
                    state.bank.drop_copy();
                    find(shard, &state.bank, Vec::new())?
                }
                Err(e) => return Err(e.into()),
            };
            let missing = remains.len() as u16 + 1..=state.bank.ledger().counted_clusters();
            remains.extend(missing.map(|number| Remains::blank(identity.topology, ShardId(number))));
            all.states.push(state);
            all.journals.push(journal);
            all.logged.push(logged);
        }
        Ok(all)
    }

    /// Returns the counted shards with the journals that their ledgers have now. Notes the copies
    /// whose events are given up.
    pub(super) fn extended(
        self,
        extensions: &[Extension],
        remains: &mut [Remains],
        find: FindJournal<'_>,
    ) -> Result<(Vec<Survivor>, Vec<Verified>), CommandError> {
        let Survivors { mut states, mut journals, logged, copies } = self;
        for &Extension { shard, donor } in extensions {
            journals[shard.index()] =
                find(donor, &states[shard.index()].bank, logged[donor.index()].clone())?;
        }
        for (child, parent, end) in copies {
            let bank = &states[child.index()].bank;
            let name = format!("its copy in {child}");
            if !bank.ledger().has_buckets() {
                journals[child.index()] = find(child, bank, Vec::new())?;
            }
            // An earlier attempt may have had another journal of the parent.
            let differing = &mut remains[parent.index()].differing;
            match journals[parent.index()].continues(end)? {
                true => differing.remove(&name),
                false => differing.insert(name),
            };
        }
        let counted =
            states.iter().map(|state| state.bank.ledger().counted_clusters()).max().unwrap_or_default();
        states.truncate(counted.into());
        journals.truncate(counted.into());
        Ok((states, journals))
    }
}

fn unreadable(shard: ShardId, e: CommandError) -> Irreconcilable {
    Irreconcilable::Unreadable(e.about(shard).message)
}

impl Journals for [Verified] {
    fn continues(&mut self, shard: ShardId, place: Anchor) -> Result<bool, Irreconcilable> {
        self[shard.index()].continues(place).map_err(|e| unreadable(shard, e))
    }

    fn read(&mut self, shard: ShardId, from: u64, mut take: impl FnMut(&[u8])) -> Result<(), Irreconcilable> {
        let read = self[shard.index()].read("replaying a journal", |part, events| {
            take(events.get(from.saturating_sub(part.start.position) as usize..).unwrap_or_default());
            Ok(())
        });
        read.map_err(|e| unreadable(shard, e))
    }
}
