//! The last state and the journal of each shard, before and after it is extended with the events
//! that its relatives, the shards related to it by splits, have kept (G10).

use super::FindJournal;
use crate::bank::named::Anchor;
use crate::base::config::BucketMap;
use crate::base::types::ShardId;
use crate::operate::backup::copy::remains::Remains;
use crate::operate::backup::followed::{Followed, Standing, catch_up};
use crate::operate::backup::journal::VerifiedJournal;
use crate::operate::reconcile::{Extension, Irreconcilable, Journals, Survivor};
use crate::shard::EventChunk;
use crate::terminal::exit::CommandError;
use crate::wal::DirectoryIdentity;

/// All shards in order, including those that have not joined the bank.
#[derive(Default)]
pub(super) struct Survivors {
    pub states: Vec<Survivor>,
    pub journals: Vec<VerifiedJournal>,
    /// The last events of each journal, which may be in no journal file yet.
    logged: Vec<Vec<EventChunk>>,
    /// The children that have not reached their cuts, as (child, parent, end of the child's copy of
    /// the parent's journal).
    copies: Vec<(ShardId, ShardId, Anchor)>,
}

impl Survivors {
    /// Reads the state and the journal of each of `remains`, and continues them with the `followed`
    /// events of backups. Appends blank remains for the clusters that have joined, but of which
    /// nothing is left.
    pub(super) fn read(
        identity: &DirectoryIdentity,
        remains: &mut Vec<Remains>,
        followed: &[&Followed],
        find: FindJournal<'_>,
    ) -> Result<Survivors, CommandError> {
        let mut all = Survivors::default();
        let mut map = identity.topology.placement().founding_map();
        while let Some(shard_remains) = remains.get_mut(all.states.len()) {
            let shard = shard_remains.shard();
            let (mut state, logged) = shard_remains.state()?;
            let ledger = state.bank.ledger();
            all.copies.extend(ledger.copy_status().map(|copy| (shard, copy.parent.shard, ledger.head())));
            let mut journal = match find(shard, &state.bank, logged.clone()) {
                Ok(mut journal) => {
                    shard_remains.compare_journal(&mut journal)?;
                    journal
                }
                // A child's damaged copy of its parent's journal is discarded. It is reported later
                // if it had more events than the parent.
                Err(e) if !ledger.has_buckets() && !e.is_unavailable => {
                    state.bank.drop_copy();
                    find(shard, &state.bank, Vec::new())?
                }
                Err(e) => return Err(e.into()),
            };
            for followed in followed {
                continue_with(followed, shard_remains, &mut state, &mut journal, &map)?;
            }
            map.learn(state.bank.ledger().map().cuts());

            let missing = remains.len() as u16 + 1..=state.bank.ledger().joined_clusters();
            remains.extend(missing.map(|number| Remains::blank(identity.topology, ShardId(number))));
            all.states.push(state);
            all.journals.push(journal);
            all.logged.push(logged);
        }
        Ok(all)
    }

    /// Returns the shards that have joined, with the journals that match their extended ledgers. If
    /// a child had copied events that its parent's journal does not have, that copy is added to the
    /// parent's [`Remains::differing`].
    pub(super) fn extended(
        self,
        extensions: &[Extension],
        remains: &mut [Remains],
        find: FindJournal<'_>,
    ) -> Result<(Vec<Survivor>, Vec<VerifiedJournal>), CommandError> {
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
            // The entry may also have to be removed, because an earlier attempt may have had a
            // different journal for the parent.
            let differing = &mut remains[parent.index()].differing;
            match journals[parent.index()].continues(end)? {
                true => differing.remove(&name),
                false => differing.insert(name),
            };
        }
        let counted =
            states.iter().map(|state| state.bank.ledger().joined_clusters()).max().unwrap_or_default();
        states.truncate(counted.into());
        journals.truncate(counted.into());
        Ok((states, journals))
    }
}

/// Gives a shard the events that a backup has followed beyond its last state (J14). `map` has the
/// cuts of all earlier shards.
fn continue_with(
    followed: &Followed,
    remains: &mut Remains,
    state: &mut Survivor,
    journal: &mut VerifiedJournal,
    map: &BucketMap,
) -> Result<(), CommandError> {
    let shard = remains.shard();
    let was_copying = state.bank.ledger().copy_status().is_some_and(|copy| copy.fault.is_none());
    let standing = followed.extend_journal(shard, journal, || remains.certain_head())?;
    catch_up(followed, shard, &mut state.bank, journal, standing, map)?;

    if standing != Standing::Contained {
        // A child that merely had not finished copying has lost nothing.
        state.is_complete &= was_copying;
        remains.followed_in = Some(followed.backup().display().to_string());
    }
    Ok(())
}

fn unreadable(shard: ShardId, e: CommandError) -> Irreconcilable {
    Irreconcilable::Unreadable(e.about(shard).message)
}

impl Journals for [VerifiedJournal] {
    fn continues(&mut self, shard: ShardId, anchor: Anchor) -> Result<bool, Irreconcilable> {
        self[shard.index()].continues(anchor).map_err(|e| unreadable(shard, e))
    }

    fn read(&mut self, shard: ShardId, from: u64, mut take: impl FnMut(&[u8])) -> Result<(), Irreconcilable> {
        let read = self[shard.index()].read_after(from, "replaying a journal", |events| {
            take(events);
            Ok(())
        });
        read.map_err(|e| unreadable(shard, e))
    }
}
