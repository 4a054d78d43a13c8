//! The receipts by which a bank shows that it continues its previous backup (J6).
//!
//! The backups in one directory form a *series*, and each has a higher number than the one before.
//! Once a backup has read the states, it leaves its number on the servers' disks. A disk that has a
//! lower number later is a copy from before that backup. Unlike a comparison of logs, this still
//! works after snapshots have replaced the slots that differ.

use std::io;
use std::rc::Rc;

use serde::{Deserialize, Serialize};

use super::remote::{RemoteServer, unexpected_answer};
use crate::base::types::ShardId;
use crate::transport::admin::backup::{BackupAnswer, BackupRequest, Receipt};

/// The place of a backup in the series of its directory.
#[derive(Clone, Copy, PartialEq, Eq, Debug, Serialize, Deserialize)]
#[serde(deny_unknown_fields)]
pub(super) struct SeriesPlace {
    pub series: u64,
    pub number: u64,
}

/// What the receipts of a cluster say about a backup.
#[derive(Clone, Copy, PartialEq, Eq, Debug)]
pub(super) enum Continuity {
    Continued,
    RolledBack,
    /// None of these disks was given the backup's receipt.
    Unknown,
}

impl Continuity {
    /// Judges the `receipts` of one cluster by the backup with this `number`, whose receipt went to
    /// `disks`. A minority of older copies is left to the witnesses (W4).
    pub(super) fn of(number: u64, disks: &[u64], receipts: impl Iterator<Item = Receipt>) -> Continuity {
        let numbers =
            receipts.filter(|receipt| disks.contains(&receipt.disk)).filter_map(|receipt| receipt.number);
        let (current, older): (Vec<u64>, Vec<u64>) = numbers.partition(|stored| *stored >= number);

        if older.len() > current.len() {
            Continuity::RolledBack
        } else if current.is_empty() {
            Continuity::Unknown
        } else {
            Continuity::Continued
        }
    }
}

/// The answers of all servers to one request for their receipts.
pub(super) struct Receipts(Vec<(ShardId, io::Result<Receipt>)>);

impl Receipts {
    /// Raises the receipts of the series to `place`. With the number 0, this only reads them.
    pub(super) fn exchange(servers: &[Rc<RemoteServer>], place: SeriesPlace) -> Receipts {
        let SeriesPlace { series, number } = place;
        let ask = |server: &RemoteServer| match server.ask(BackupRequest::Receipt { series, number })? {
            BackupAnswer::Receipt(receipt) => Ok(receipt),
            _ => Err(unexpected_answer()),
        };

        let able = servers.iter().filter(|server| !server.runs_the_last_release);
        Receipts(able.map(|server| (server.shard, ask(server))).collect())
    }

    pub(super) fn of(&self, shard: ShardId) -> impl Iterator<Item = Receipt> {
        self.0
            .iter()
            .filter(move |(own, _)| *own == shard)
            .filter_map(|(_, answer)| answer.as_ref().ok().copied())
    }

    /// Returns an error of a server of `shard`, if one has sent no receipt.
    pub(super) fn failure(&self, shard: ShardId) -> Option<&io::Error> {
        self.0.iter().filter(|(own, _)| *own == shard).find_map(|(_, answer)| answer.as_ref().err())
    }

    /// The highest number on any disk. It may stem from an attempt that has failed.
    pub(super) fn highest(&self) -> u64 {
        self.0.iter().filter_map(|(_, answer)| answer.as_ref().ok()?.number).max().unwrap_or(0)
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn only_the_disks_that_got_a_receipt_are_judged() {
        let judge = |receipts: &[(u64, Option<u64>)]| {
            Continuity::of(7, &[1, 2, 3], receipts.iter().map(|&(disk, number)| Receipt { disk, number }))
        };

        assert_eq!(judge(&[(1, Some(7)), (2, Some(8)), (3, Some(6))]), Continuity::Continued);
        assert_eq!(judge(&[(1, Some(7)), (2, Some(0)), (3, Some(6))]), Continuity::RolledBack, "J6");
        assert_eq!(judge(&[(1, Some(6)), (4, Some(0))]), Continuity::RolledBack, "J6");
        assert_eq!(judge(&[(1, None), (4, Some(0)), (5, Some(0))]), Continuity::Unknown);
    }
}
