//! Finds out whether the numbered accounts of an image belong to the moment of a restore (J14).
//!
//! Numbered accounts have no journal, so a restore can only take them from the image. They fit
//! every moment between their last change before the image and their first change after it. The
//! servers know the former, and a follower sees the latter.

use std::rc::Rc;

use super::manifest::ImageFacts;
use super::moment::Source;
use super::remote::RemoteServer;
use super::with_shards;
use crate::bank::Bank;
use crate::base::clock::wall_time;
use crate::base::types::ShardId;
use crate::ledger::Stamp;
use crate::transport::admin::backup::{BackupAnswer, BackupRequest, NumberedWatch, StateDigests};

/// Returns a time since which the numbered accounts of `bank` have not changed, if nothing but this
/// state is known.
pub(super) fn assumed_since(bank: &Bank) -> u64 {
    if bank.has_initial_numbered_accounts() { 0 } else { NumberedWatch::of(bank, wall_time(), false).since }
}

/// Like [`assumed_since`], with the help of the servers of `shard` and of its `previous` image.
pub(super) fn unchanged_since(
    shard: ShardId,
    bank: &Bank,
    previous: Option<&ImageFacts>,
    servers: &[Rc<RemoteServer>],
) -> u64 {
    let digest = bank.numbered_digest();
    let previous = previous.filter(|image| image.digests.numbered == digest);
    let assumed = previous.map_or_else(|| assumed_since(bank), |image| image.numbered_since);

    let able = servers.iter().filter(|server| server.shard == shard && !server.runs_the_last_release);
    let times = able.filter_map(|server| match server.ask(BackupRequest::Numbered) {
        Ok(BackupAnswer::Numbered(watch)) if watch.digest == digest => {
            // Equal digests do not show a transfer that a later one has undone.
            Some(if watch.has_changed { watch.since } else { watch.since.min(assumed) })
        }
        _ => None,
    });
    times.min().unwrap_or(assumed)
}

impl Source<'_> {
    /// Returns a shard whose numbered accounts may have changed between its image in `banks` and
    /// the stamp `until`, or the end of the backup.
    pub(super) fn shard_with_other_numbered(&self, banks: &[Bank], until: Option<Stamp>) -> Option<ShardId> {
        let mut founders = with_shards(banks).take(self.manifest.content.topology.clusters.into());
        let differing = founders.find(|(shard, bank)| match until {
            Some(until) => !self.fits_moment(*shard, bank, until),
            None => !self.fits_end(*shard, bank),
        });
        differing.map(|(shard, _)| shard)
    }

    fn fits_end(&self, shard: ShardId, bank: &Bank) -> bool {
        let Some(followed) = self.followed.and_then(|followed| followed.progress.shard(shard)) else {
            return true;
        };
        match followed.unjournaled.digests {
            Some(_) => followed.has_numbered_of(StateDigests::of(bank)),
            None => followed.settled <= bank.ledger().all_settled(),
        }
    }

    fn fits_moment(&self, shard: ShardId, bank: &Bank, until: Stamp) -> bool {
        let first =
            self.manifest.image(shard).map_or_else(|| assumed_since(bank), |image| image.numbered_since);

        let followed = self.followed.and_then(|followed| followed.progress.shard(shard));
        let last_followed = followed.and_then(|followed| match followed.unjournaled.as_in_image {
            Some((image, until)) if image == bank.applied() => Some(until),
            _ => self.fits_end(shard, bank).then_some(followed.settled),
        });
        let last = bank.ledger().all_settled().max(last_followed.unwrap_or(0));

        (first..=last).contains(&until.nanos())
    }
}
