//! Copies the new events of one shard from its servers into the backup.

use std::cmp::Reverse;
use std::fmt::Display;
use std::io;
use std::path::{Path, PathBuf};
use std::time::{Duration, Instant};

use super::chain::{Chain, Verdict};
use super::link::ServerLink;
use super::{Setback, each_at_once};
use crate::base::config::{Cut, Lineup, Lineups};
use crate::base::types::ShardId;
use crate::net::context::Context;
use crate::operate::backup::followed::{Appender, FollowedShard};
use crate::operate::backup::manifest::Manifest;
use crate::operate::backup::members;
use crate::operate::backup::network::refuse_to_replace;
use crate::operate::backup::receipts::Continuity;
use crate::terminal::print::layout::cluster;
use crate::transport::admin::backup::JournalHead;
use crate::transport::admin::connection::AskError;

/// The number of bytes that are fetched before they are checked and written.
const BATCH_BYTES: u64 = 4 * 1024 * 1024;
/// A shard with a backlog begins no further batch after this time, so that the other shards and
/// the progress file get their turn.
const FETCH_TIME: Duration = Duration::from_millis(500);

pub(super) struct ShardFollower {
    shard: ShardId,
    backup: PathBuf,
    /// The servers of the last round. Only its members count (M5).
    lineup: Lineup,
    /// The latest lineups that any server has reported in the last round.
    pub reported: Lineups,
    /// The progress that a majority has confirmed. Each [`ShardFollower::round`] syncs its events.
    pub progress: FollowedShard,
    /// The cuts of this shard up to the end in `progress`.
    pub cuts: Vec<Cut>,
    /// The restore from which a founding shard stems, according to the backup.
    restoration: Option<u64>,
    pub chain: Chain,
    appender: Appender,
    links: Vec<ServerLink>,
    /// The time to which the shard can advance, if a majority has said so in the last round.
    pub wall: Option<u64>,
    /// The latest settled time that a server has reported.
    pub settled_at_servers: u64,
    /// Whether the last round ended before it had fetched everything.
    pub has_backlog: bool,
}

impl ShardFollower {
    pub(super) fn new(
        backup: &Path,
        shard: ShardId,
        progress: FollowedShard,
        restoration: Option<u64>,
    ) -> io::Result<ShardFollower> {
        Ok(ShardFollower {
            shard,
            backup: backup.into(),
            lineup: Lineup::default(),
            reported: Lineups::default(),
            progress,
            cuts: Vec::new(),
            restoration,
            chain: Chain::new(shard, progress.end),
            appender: Appender::at(backup, shard, progress.end.position)?,
            links: Vec::new(),
            wall: None,
            settled_at_servers: 0,
            has_backlog: false,
        })
    }

    /// Asks all servers for the ends of their journals, and stores the events that a majority has.
    /// `followed` is the time up to which the whole backup is complete.
    pub(super) fn round(
        &mut self,
        context: &Context,
        manifest: &Manifest,
        followed: u64,
    ) -> Result<(), Setback> {
        self.wall = None;
        self.has_backlog = false;
        if !context.roster().has_shard(self.shard) {
            return Err(Setback::Waiting(format!(
                "the configuration lacks {}, which has joined the bank; replace it with the one that `bank add` has \
                 written",
                cluster(self.shard)
            )));
        }

        self.use_lineup(context.roster().lineup(self.shard));
        let answers = each_at_once(&mut self.links, |link| link.head(context, followed, manifest.place()));
        self.reported = members::newest(answers.iter().flatten().map(|head| head.lineups.clone()));
        if self.reported.get(self.shard).is_some_and(|reported| reported.epoch > self.lineup.epoch) {
            return Err(Setback::Waiting(format!(
                "the servers of {} have changed; if this lasts, give the command their configuration",
                cluster(self.shard)
            )));
        }

        let heads = self.heads(answers)?;
        self.check_receipts(manifest)?;

        for (index, head) in &heads {
            self.chain.claim(self.links[*index].server, head);
        }
        let mut walls = Vec::from_iter(heads.iter().map(|(_, head)| head.wall));
        walls.sort_unstable_by_key(|wall| Reverse(*wall));
        self.wall = walls[self.lineup.majority() - 1];
        self.settled_at_servers = heads.iter().map(|(_, head)| head.settled).max().unwrap_or_default();

        let fetched = self.fetch(context, &heads);
        self.appender.sync()?;
        self.judge(manifest)?;
        fetched
    }

    /// Connects to the servers that `lineup` lists. One that is joining is asked too, because it
    /// may soon be the only one that can tell of the switch.
    fn use_lineup(&mut self, lineup: Lineup) {
        self.links.retain(|link| lineup.is_listed(link.server));
        let new = lineup.listed().into_iter().filter(|server| !self.lineup.is_listed(*server));
        self.links.extend(new.map(ServerLink::new));
        self.chain.set_members(&lineup.members);
        self.lineup = lineup;
    }

    fn is_member(&self, link: &ServerLink) -> bool {
        self.lineup.members.contains(&link.server)
    }

    /// Returns the claims of at least a majority with the indexes of their links, the longest
    /// journal first.
    fn heads(
        &self,
        answers: Vec<Result<JournalHead, AskError>>,
    ) -> Result<Vec<(usize, JournalHead)>, Setback> {
        let shard = self.shard;
        let mut answers = Vec::from_iter(answers.into_iter().enumerate());
        answers.retain(|(index, _)| self.is_member(&self.links[*index]));

        let errors = Vec::from_iter(answers.iter().filter_map(|(_, answer)| answer.as_ref().err()));
        let of_other_bank = Vec::from_iter(errors.iter().filter(|error| error.is_of_other_bank()));
        if let Some(error) = of_other_bank.get(self.lineup.majority() - 1) {
            return Err(
                self.foreign(format!("the servers of {} belong to another bank ({error})", cluster(shard)))
            );
        }

        let is_restored =
            |head: &&JournalHead| self.restoration.is_some_and(|known| head.restoration > known);
        if answers.iter().flat_map(|(_, answer)| answer).filter(is_restored).count() >= self.lineup.majority()
        {
            return Err(self.foreign("the bank has been restored or recovered since this backup"));
        }

        let why = errors.iter().map(ToString::to_string).collect::<Vec<_>>().join("; ");
        let answered = answers.into_iter().filter_map(|(index, answer)| Some((index, answer.ok()?)));
        let mut heads = Vec::from_iter(answered.filter(|(_, head)| !is_restored(&head)));
        if heads.len() < self.lineup.majority() {
            return Err(Setback::Waiting(format!("{shard} needs a majority of its servers ({why})")));
        }
        heads.sort_by_key(|(_, head)| Reverse(head.end.position));
        Ok(heads)
    }

    /// Checks that the servers continue the image. Their journals cannot show that for numbered
    /// accounts and users (J6).
    fn check_receipts(&self, manifest: &Manifest) -> Result<(), Setback> {
        let Some((place, image)) = manifest.place().zip(manifest.image(self.shard)) else { return Ok(()) };
        let receipts = self.links.iter().filter(|link| self.is_member(link)).filter_map(ServerLink::receipt);
        match Continuity::of(place.number, &image.disks, receipts) {
            Continuity::Continued | Continuity::Unknown => Ok(()),
            Continuity::RolledBack => Err(self.foreign(format_args!(
                "{} does not continue this backup, because it runs on older copies of its disks",
                self.shard
            ))),
        }
    }

    fn foreign(&self, why: impl Display) -> Setback {
        refuse_to_replace(&self.backup, why).into()
    }

    /// Fetches and appends events, up to the position that a majority has reached.
    fn fetch(&mut self, context: &Context, heads: &[(usize, JournalHead)]) -> Result<(), Setback> {
        let target = heads[self.lineup.majority() - 1].1.end.position;
        if target < self.progress.end.position {
            return Err(Setback::Waiting(format!(
                "most servers of {} have a shorter journal than the backup; they are starting, or run on older copies",
                self.shard
            )));
        }

        // The leader comes last, because it is the busiest.
        let mut sources = Vec::from_iter(heads.iter().filter(|(_, head)| head.end.position >= target));
        sources.retain(|(index, _)| !self.chain.is_suspect(self.links[*index].server));
        sources.sort_by_key(|(index, head)| (head.is_leader, *index));
        let mut sources = sources.into_iter().map(|(index, _)| *index).peekable();

        let begun = Instant::now();
        let mut why = String::from("their journals are damaged there");
        // The start of an event that has not arrived completely.
        let mut rest = Vec::new();
        while self.chain.end().position < target {
            let start = self.chain.end();
            let Some(link) = sources.peek().map(|index| &mut self.links[*index]) else {
                let position = start.position;
                return Err(Setback::Waiting(format!(
                    "{}: no server sends its journal from byte {position} on ({why})",
                    self.shard
                )));
            };
            if begun.elapsed() > FETCH_TIME {
                self.has_backlog = true;
                break;
            }

            let from = start.position + rest.len() as u64;
            let to = target.min(from + BATCH_BYTES);
            let mut bytes = match link.events(context, from, to, target) {
                Ok(bytes) if bytes.is_empty() && rest.is_empty() => {
                    why = format!("{} lacks it", link.server);
                    bytes
                }
                Ok(bytes) if rest.is_empty() => bytes,
                Ok(bytes) => [rest, bytes].concat(),
                Err(error) => {
                    why = error.to_string();
                    Vec::new()
                }
            };

            let length = self.chain.take(link.server, &bytes);
            rest = bytes.split_off(length);
            if length == 0 {
                rest.clear();
                sources.next();
            } else {
                self.appender.append(start, &bytes)?;
            }
        }
        Ok(())
    }

    fn judge(&mut self, manifest: &Manifest) -> Result<(), Setback> {
        match self.chain.judge() {
            Verdict::Open => {}
            Verdict::Vouched(head) => {
                self.progress.end = head.end;
                self.progress.advance(
                    head.settled,
                    head.digests,
                    manifest.image(self.shard).map(|image| image.digests),
                );
                self.progress.level = self.progress.level.max(head.level);
                self.cuts = head.cuts;
            }
            Verdict::Rewound => {
                self.appender = Appender::at(&self.backup, self.shard, self.chain.end().position)?
            }
            Verdict::OtherHistory => {
                return Err(self.foreign(format!(
                    "the journal of {} does not continue this backup at byte {}, so the bank runs on older copies of \
                     its disks, or is damaged there on most servers",
                    self.shard, self.progress.end.position
                )));
            }
        }
        Ok(())
    }
}
