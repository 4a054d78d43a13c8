//! One round of a following backup: copies the new events of all shards, finds their children, and
//! stores the progress.

use std::path::{Path, PathBuf};

use super::shard::ShardFollower;
use super::{Setback, Settings, census, each_at_once};
use crate::bank::named::Anchor;
use crate::base::config::{Cut, Lineups};
use crate::base::types::ShardId;
use crate::base::vec_map::VecMap;
use crate::operate::backup::followed::{self, FollowedShard, Progress, Unjournaled};
use crate::operate::backup::manifest::Manifest;
use crate::operate::backup::members;
use crate::terminal::exit::CommandError;

/// The shards that have buckets, as far as they have been followed. After an error of the disk, it
/// must be opened again.
pub(super) struct BankFollower {
    backup: PathBuf,
    /// The manifest as of the last inspection.
    pub manifest: Manifest,
    shards: VecMap<ShardId, ShardFollower>,
    /// The contents of the progress file.
    stored: Option<Progress>,
    /// The last time at which the backup is known to have had everything, by the servers' clocks.
    /// It is the complete time, unless the bank's stamps are ahead of those clocks.
    pub current_at: u64,
    /// While the stamps are ahead: a settled time of the servers, and their clocks at that point.
    goal: Option<(u64, u64)>,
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
            shards.insert(shard, ShardFollower::new(backup, shard, progress, restoration)?);
        }

        let mut follower =
            BankFollower { backup: backup.into(), manifest, shards, stored, current_at: 0, goal: None };
        follower.store(settings)?;
        follower.current_at = follower.complete_until();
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

    /// The latest settled time that any server has reported.
    pub(super) fn settled_at_servers(&self) -> u64 {
        self.shards.values().map(|shard| shard.settled_at_servers).max().unwrap_or_default()
    }

    /// Returns the reason why the backup must not advance before its images are renewed (J13).
    pub(super) fn reason_to_renew_first(&self) -> Option<&'static str> {
        if self.manifest.place().is_none() {
            return Some("it has no receipts that show whether the bank continues it");
        }

        let has_other_users = |(shard, follower): (&ShardId, &ShardFollower)| {
            let both = follower.progress.unjournaled.digests.zip(self.manifest.image(*shard));
            both.is_some_and(|(followed, image)| {
                followed.slot > image.digests.slot && followed.users != image.digests.users
            })
        };
        self.shards.iter().any(has_other_users).then_some("the users have changed")
    }

    /// The shard whose events are complete up to the earliest time.
    pub(super) fn slowest(&self) -> ShardId {
        let slowest = self.shards.iter().min_by_key(|(_, shard)| shard.progress.settled);
        *slowest.expect("a bank has a shard").0
    }

    /// The latest lineups that the servers have reported in the last round.
    pub(super) fn reported_lineups(&self) -> Lineups {
        members::newest(self.shards.values().map(|shard| shard.reported.clone()))
    }

    pub(super) fn has_backlog(&self) -> bool {
        self.shards.values().any(|shard| shard.has_backlog)
    }

    /// Runs one round, and reports the time `followed` to the servers. A shard that has to wait
    /// does not keep the others from being stored.
    pub(super) fn round(&mut self, settings: &Settings, followed: u64) -> Result<(), Setback> {
        let mut shards = Vec::from_iter(self.shards.values_mut());
        let results = each_at_once(&mut shards, |shard| {
            shard.round(&settings.config.context, &self.manifest, followed)
        });

        let (waiting, serious): (Vec<_>, Vec<_>) = results
            .into_iter()
            .filter_map(Result::err)
            .partition(|setback| matches!(setback, Setback::Waiting(_)));
        if let Some(setback) = serious.into_iter().min_by_key(|setback| matches!(setback, Setback::Disk(_))) {
            return Err(setback);
        }

        self.add_children()?;
        if let Some(why) = self.reason_to_renew_first() {
            let renewing = || Setback::Waiting(format!("its image must be renewed first, because {why}"));
            return Err(waiting.into_iter().next().unwrap_or_else(renewing));
        }

        self.store(settings)?;
        self.update_current_at();
        waiting.into_iter().next().map_or(Ok(()), Err)
    }

    fn update_current_at(&mut self) {
        let complete = self.complete_until();
        let Some(wall) = self.wall() else { return };
        if complete <= wall {
            self.current_at = complete;
            self.goal = None;
            return;
        }

        // The clocks were set back, so stamps do not tell the backup's age.
        let (settled, seen_at) = self.goal.unwrap_or((self.settled_at_servers(), wall));
        self.goal = (complete < settled).then_some((settled, seen_at));
        self.current_at = if self.goal.is_none() { seen_at } else { self.current_at.min(seen_at) };
    }

    /// Writes the progress file again if it is not as it was written.
    pub(super) fn mend_progress(&self) -> Result<(), Setback> {
        if let Some(stored) = &self.stored
            && Progress::read(&self.backup).ok().flatten().as_ref() != Some(stored)
        {
            stored.write(&self.backup)?;
        }
        Ok(())
    }

    /// Checks that the backup has all its files. With `verifies`, it reads the followed events.
    pub(super) fn check_files(&self, verifies: bool) -> Result<(), CommandError> {
        census::check_images(&self.backup, &self.manifest)?;
        for (shard, follower) in &self.shards {
            census::check_events(&self.backup, &self.manifest, *shard, &follower.progress, verifies)?;
        }
        Ok(())
    }

    /// Removes the followed files whose events are in the backup's own journals by now. Returns
    /// `false` if it has to be called again.
    pub(super) fn prune(&self) -> Result<bool, Setback> {
        let mut is_done = true;
        for shard in self.shards.keys() {
            is_done &= followed::prune(&self.backup, *shard, decided_end(&self.manifest, *shard).position)?;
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
            let fork = fork.map(|fork| (parent, fork.position));
            let progress =
                FollowedShard { end, settled: nanos, level, fork, unjournaled: Unjournaled::default() };
            self.shards.insert(child, ShardFollower::new(&self.backup, child, progress, None)?);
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
        let is_current =
            |stored: &Progress| stored.shards == shards && stored.configuration == settings.current_text;
        if !self.stored.as_ref().is_some_and(is_current) {
            let progress = Progress::new(
                self.manifest.content.cluster_id.clone(),
                settings.current_text.clone(),
                shards,
            );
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
