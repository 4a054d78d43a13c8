//! One round of a following backup: copies the new events of all shards, finds their children, and
//! stores the progress.

use std::path::{Path, PathBuf};

use super::shard::ShardFollower;
use super::{Setback, Settings, each_at_once};
use crate::bank::named::Anchor;
use crate::base::config::{Cut, Roster};
use crate::base::types::ShardId;
use crate::base::vec_map::VecMap;
use crate::operate::backup::followed::{self, FollowedShard, Progress};
use crate::operate::backup::manifest::Manifest;
use crate::terminal::exit::CommandError;

/// The shards that have buckets, as far as they have been followed. After an error of the disk, it
/// must be opened again.
pub(super) struct BankFollower {
    backup: PathBuf,
    roster: Roster,
    cluster_id: String,
    shards: VecMap<ShardId, ShardFollower>,
    /// The contents of the progress file.
    stored: Option<Progress>,
}

impl BankFollower {
    /// Continues where the backup ends. Its followed part may be behind its images, if something
    /// else has renewed them since.
    pub(super) fn open(backup: &Path, settings: &Settings) -> Result<BankFollower, Setback> {
        let stored = Progress::read(backup)?;
        let manifest = Manifest::read(backup)?;
        if let Some(stored) = &stored {
            stored.check_origin(backup, &manifest)?;
        }

        let roster = manifest.content.topology.roster();
        let followed = stored.as_ref().map_or(0, |stored| stored.shards.len() as u16);
        let mut shards = VecMap::new();
        for shard in roster.with_clusters(followed).shards() {
            let mut progress =
                stored.as_ref().and_then(|stored| stored.shard(shard).copied()).unwrap_or_default();
            let decided = decided_end(&manifest, shard);
            if decided.position > progress.end.position {
                progress.end = decided;
            }

            let history = manifest.details.as_ref().and_then(|details| details.histories.get(shard.index()));
            let restoration = history.filter(|_| roster.has_shard(shard)).map(|history| history.restoration);
            shards.insert(shard, ShardFollower::new(backup, roster, shard, progress, restoration)?);
        }

        let cluster_id = manifest.content.cluster_id;
        let mut follower = BankFollower { backup: backup.into(), roster, cluster_id, shards, stored };
        follower.store(settings)?;
        Ok(follower)
    }

    /// The time up to which the stored events of all shards are complete, in nanoseconds since
    /// 1970.
    pub(super) fn complete_until(&self) -> u64 {
        self.stored
            .iter()
            .flat_map(|stored| &stored.shards)
            .map(|shard| shard.settled)
            .min()
            .unwrap_or_default()
    }

    /// The time to which all shards can advance.
    pub(super) fn wall(&self) -> Option<u64> {
        self.shards.values().map(|shard| shard.wall).min().flatten()
    }

    /// The shard whose events are complete up to the earliest time.
    pub(super) fn slowest(&self) -> ShardId {
        let slowest = self.shards.iter().min_by_key(|(_, shard)| shard.progress.settled);
        *slowest.expect("a bank has a shard").0
    }

    pub(super) fn has_backlog(&self) -> bool {
        self.shards.values().any(|shard| shard.has_backlog)
    }

    /// Runs one round. A shard that has to wait does not keep the others from being stored.
    pub(super) fn round(&mut self, settings: &Settings) -> Result<(), Setback> {
        let complete = self.complete_until();
        let mut shards = Vec::from_iter(self.shards.values_mut());
        let results = each_at_once(&mut shards, |shard| shard.round(&settings.config.context, complete));

        let (waiting, serious): (Vec<_>, Vec<_>) = results
            .into_iter()
            .filter_map(Result::err)
            .partition(|setback| matches!(setback, Setback::Waiting(_)));
        if let Some(setback) = serious.into_iter().min_by_key(|setback| matches!(setback, Setback::Disk(_))) {
            return Err(setback);
        }

        self.add_children()?;
        self.store(settings)?;
        waiting.into_iter().next().map_or(Ok(()), Err)
    }

    /// Whether the followed files have all events that the backup's own journals lack.
    pub(super) fn is_intact(&self, manifest: &Manifest) -> bool {
        self.shards.iter().all(|(shard, follower)| {
            let FollowedShard { end, fork, .. } = follower.progress;
            let from = decided_end(manifest, *shard).position.max(fork.map_or(0, |(_, position)| position));
            followed::are_intact(&self.backup, *shard, from, end)
        })
    }

    /// Removes the followed files whose events are in the backup's own journals by now. Returns
    /// `false` if it has to be called again.
    pub(super) fn prune(&self, manifest: &Manifest) -> Result<bool, Setback> {
        let mut is_done = true;
        for shard in self.shards.keys() {
            is_done &= followed::prune(&self.backup, *shard, decided_end(manifest, *shard).position)?;
        }
        Ok(is_done)
    }

    /// Begins to follow the children of new cuts. This happens before the progress of their parents
    /// is stored, because no parent has the later events of its child's accounts.
    fn add_children(&mut self) -> Result<(), Setback> {
        let cuts = self.shards.values().flat_map(|parent| &parent.cuts);
        let new = Vec::from_iter(cuts.filter(|cut| !self.shards.contains_key(&cut.child)).copied());

        for Cut { nanos, parent, child, .. } in new {
            let parent_follower = &self.shards[&parent];
            let fork = parent_follower.chain.fork(child);
            // A cut that was not fetched is in the images, and so is its child.
            let end = match fork {
                Some(fork) => fork,
                None => decided_end(&Manifest::read(&self.backup)?, child),
            };

            let level = parent_follower.progress.level;
            let progress =
                FollowedShard { end, settled: nanos, level, fork: fork.map(|fork| (parent, fork.position)) };
            self.shards.insert(child, ShardFollower::new(&self.backup, self.roster, child, progress, None)?);
        }
        Ok(())
    }

    /// Writes the progress file if it has changed. A restore needs every shard up to the last, and
    /// their servers in the configuration, so the old file stays until both are there.
    fn store(&mut self, settings: &Settings) -> Result<(), Setback> {
        let listed = settings.config.context.roster().shards();
        if !self.shards.keys().copied().eq(listed.take(self.shards.len())) {
            return Ok(());
        }

        let shards = Vec::from_iter(self.shards.values().map(|shard| shard.progress));
        let is_current = |stored: &Progress| stored.shards == shards && stored.configuration == settings.text;
        if !self.stored.as_ref().is_some_and(is_current) {
            let progress = Progress::new(self.cluster_id.clone(), settings.text.clone(), shards);
            progress.write(&self.backup)?;
            self.stored = Some(progress);
        }
        Ok(())
    }
}

/// Returns the end of the decided events of `shard` in the backup's own journal.
fn decided_end(manifest: &Manifest, shard: ShardId) -> Anchor {
    manifest.decided(shard).unwrap_or_default().1
}

impl From<CommandError> for Setback {
    fn from(error: CommandError) -> Setback {
        Setback::Unusable(error)
    }
}
