//! Walks through the journal of one shard: verifies its hashes (J1), compares all copies with the
//! verified events, and passes each event to the checks of its content.
//!
//! A *part* is a range of consecutive events, and an *anchor* is a position with the hash of
//! everything before it. A *cut* is the event at which a split moves buckets to a child shard.

use std::collections::BTreeSet;

use indicatif::ProgressBar;

use super::CrossShardChecks;
use super::balances::RecomputedBalances;
use super::cuts::Cuts;
use super::proof::AuditProof;
use super::report::{AuditDifference, Differences, EventLocation, ShardSummary};
use super::sources::{AuditSource, ClaimedState};
use super::unique::StampChecker;
use crate::bank::named::{Anchor, JournalEvent};
use crate::base::config::Cut;
use crate::base::types::ShardId;
use crate::journal::{JournalCopy, JournalPart, PartReader, trace};
use crate::ledger::Stamp;

/// The size of a disk sector, which is written completely or not at all.
const SECTOR_BYTES: u64 = 512;

pub(super) struct JournalWalk {
    shard: ShardId,
    /// The shard that wrote the next event. Before this shard's own cut, that is one of its
    /// ancestors.
    writer: ShardId,
    /// Whether the shard has no buckets yet. A restore may drop what it has copied of its parent's
    /// journal, so the audit prints no hash for it (G10).
    is_idle: bool,
    /// The cuts that the states list, and that the walk has not reached yet.
    cuts: BTreeSet<Cut>,
    copies: Vec<JournalCopy>,
    /// The claimed state for each element of `copies`.
    claims: Vec<ClaimedState>,
    /// The hashes of earlier audits that the walk has not reached yet.
    proofs: Vec<Anchor>,
    parts: std::vec::IntoIter<JournalPart>,
    /// The events of the current part.
    events: Vec<u8>,
    /// The number of bytes of `events` that have been checked.
    taken: usize,
    /// The anchor at the start of `events`.
    start: Anchor,
    /// The position of the next event, or `None` after an unreadable event.
    position: Option<u64>,
    /// The files that have been reported already, as (index in `copies`, start position of the
    /// file). `None` stands for all missing files of that copy.
    reported: BTreeSet<(usize, Option<u64>)>,
    balances: RecomputedBalances,
    stamps: StampChecker,
    count: u64,
}

impl JournalWalk {
    pub(super) fn new(
        shard: ShardId,
        mut sources: Vec<AuditSource>,
        proofs: &[AuditProof],
        all: &Cuts,
    ) -> JournalWalk {
        let mut cuts: BTreeSet<Cut> =
            sources.iter().flat_map(|source| source.claim.cuts()).copied().collect();
        let is_idle = shard.0 > all.map.founders() && cuts.iter().all(|cut| cut.child != shard);
        if is_idle {
            cuts.clear();
            for AuditSource { claim, .. } in &mut sources {
                (claim.head, claim.balances) = Default::default();
            }
        }
        let (claims, copies) = sources.into_iter().map(|AuditSource { claim, copy }| (claim, copy)).unzip();
        let of_shard =
            proofs.iter().filter(|proof| proof.shard == shard && proof.anchor != Anchor::default());
        let proofs = of_shard.map(|proof| proof.anchor).collect();
        JournalWalk {
            shard,
            writer: all.writer(shard, 0),
            is_idle,
            cuts,
            start: Anchor::default(),
            copies,
            claims,
            proofs,
            parts: Vec::new().into_iter(),
            events: Vec::new(),
            taken: 0,
            position: Some(0),
            reported: BTreeSet::new(),
            balances: RecomputedBalances::default(),
            stamps: StampChecker::default(),
            count: 0,
        }
    }

    /// Returns the end of the longest journal that any state claims. Among equally long ones, the
    /// most common hash wins.
    pub(super) fn head(&self) -> Anchor {
        let heads = || self.claims.iter().map(|claim| claim.head);
        heads()
            .max_by_key(|head| (head.position, heads().filter(|other| other == head).count()))
            .unwrap_or_default()
    }

    /// Whether the shard may still get an event with this stamp.
    pub(super) fn may_get(&self, stamp: Stamp) -> bool {
        self.claims.iter().all(|claim| claim.settled < stamp.nanos())
    }

    /// Whether the shard may hold a lock for the request with this
    /// [identity](crate::bank::command::LedgerEntry::identity).
    pub(super) fn may_hold_lock(&self, request: u128) -> bool {
        self.claims.iter().any(|claim| claim.votes.contains(&request))
    }

    /// Whether the event at `position` was written before the audit read any state.
    pub(super) fn precedes_audit(&self, position: u64) -> bool {
        self.claims.iter().any(|claim| claim.earlier_length.is_none_or(|length| position < length))
    }

    /// Divides the journal up to its head into parts, reading it backwards.
    pub(super) fn begin(&mut self, bar: &ProgressBar) {
        let head = self.head();
        self.parts = trace(&mut self.copies, head, |bytes| bar.inc(bytes)).into_iter();
    }

    /// Checks the next event. Returns the time that the shard has reached, or `None` at the end.
    pub(super) fn step(&mut self, checks: &mut CrossShardChecks, bar: &ProgressBar) -> Option<u64> {
        self.compare_balances(&mut checks.differences);
        while self.taken == self.events.len() {
            let part = self.parts.next()?;
            if self.position != Some(part.start.position) {
                self.position = None;
            }
            let events = self.read(part, &mut checks.differences);
            checks.has_gap |= events.len() as u64 != part.bytes();
            self.events = if self.position.is_some() { events } else { Vec::new() };
            self.taken = 0;
            self.start = part.start;
            bar.inc(part.bytes());
        }
        let shard = self.shard;
        let position = self.position?;
        let Some(event) = JournalEvent::decode(&self.events[self.taken..]).filter(is_possible) else {
            checks.differences.add(AuditDifference::new(shard, "this event is malformed").at(position));
            self.position = None;
            self.taken = self.events.len();
            checks.has_gap = true;
            return Some(0);
        };
        let location = EventLocation { shard, position, stamp: event.stamp };
        let end = position + event.bytes.len() as u64;
        let is_copied = self.writer != shard;
        let problems = [
            self.stamps.check(self.writer, &event),
            self.balances.apply(self.writer, &checks.cuts.map, &event),
            if is_copied { None } else { checks.keys.check(&event) },
            if is_copied || checks.has_gap { None } else { checks.matching.add(location, &event) },
            event.cut().and_then(|cut| checks.cuts.check(shard, cut, self.start.follow(&self.events, end))),
        ];
        if let Some(cut) = event.cut() {
            self.cuts.remove(&cut);
            self.writer = checks.cuts.writer(shard, cut.nanos);
            self.balances.apply_cut(cut, self.writer, &checks.cuts.map);
        }
        for problem in problems.into_iter().flatten() {
            checks.differences.add(location.to_difference(problem));
        }
        self.position = Some(end);
        self.taken += event.bytes.len();
        self.count += 1;
        Some(event.shard_time)
    }

    /// Compares the recomputed balances with those of each state whose journal ends at the current
    /// position.
    fn compare_balances(&mut self, differences: &mut Differences) {
        for (claim, copy) in self.claims.iter_mut().zip(&self.copies) {
            if Some(claim.head.position) == self.position {
                for problem in self.balances.compare(&std::mem::take(&mut claim.balances)) {
                    differences.add(AuditDifference::new(self.shard, problem).on_server(&copy.name));
                }
            }
        }
    }

    /// Reads a part, compares all copies of it, and returns its events. If no copy matches the
    /// part's hash, it still returns the readable events, because their content may show where they
    /// were changed.
    fn read(&mut self, part: JournalPart, differences: &mut Differences) -> Vec<u8> {
        let shard = self.shard;
        let mut reader = PartReader::new(&mut self.copies, part);
        let verified = reader.verified();
        let is_intact = verified.is_some();
        let events = verified.unwrap_or_else(|| reader.assemble(0));
        let is_inside = |anchor: &Anchor| anchor.position <= part.end.position;
        let is_reached = |anchor: Anchor| anchor == part.start.follow(&events, anchor.position);
        for (index, claim) in self.claims.iter().enumerate() {
            let (copy, stored) = reader.stored(index);
            if copy.failure.is_some() {
                continue;
            }
            let mut is_new = |file: Option<u64>| self.reported.insert((index, file));
            let found = match is_intact {
                true => compare(shard, copy, stored, claim.head, part, &events, &mut is_new),
                false => vec![lost(shard, copy, part, &events)],
            };
            for difference in found {
                differences.add(difference.on_server(&copy.name));
            }
            let head = claim.head;
            if is_intact && head.position > part.start.position && is_inside(&head) && !is_reached(head) {
                let problem =
                    format!("its state has another hash for byte {} than the other servers", head.position);
                differences.add(AuditDifference::new(shard, problem).on_server(&copy.name));
            }
        }
        for proof in self.proofs.extract_if(.., |proof| is_inside(proof)).filter(|proof| !is_reached(*proof))
        {
            let problem = format!(
                "the first {} bytes of the journal have another hash than at the earlier audit",
                proof.position
            );
            differences.add(AuditDifference::new(shard, problem));
        }
        events
    }

    /// Reports the remaining problems of the shard and its copies, fills in the files of the
    /// shard's differences, and returns its summary.
    pub(super) fn finish(self, differences: &mut Differences) -> ShardSummary {
        let shard = self.shard;
        let head = self.head();
        if self.copies.is_empty() {
            differences.add(AuditDifference::new(shard, "not audited: no copy of its journal can be read"));
        } else {
            for proof in &self.proofs {
                let now = head.position;
                let before = proof.position;
                let problem = format!("the journal has {now} bytes, but had {before} at the earlier audit");
                differences.add(AuditDifference::new(shard, problem));
            }
        }
        if self.position == Some(head.position) {
            for cut in &self.cuts {
                differences.add(AuditDifference::new(
                    shard,
                    format!("its state has a split into {}, which its journal lacks", cut.child),
                ));
            }
        }
        for copy in &self.copies {
            if let Some(failure) = &copy.failure {
                differences.add(
                    AuditDifference::new(shard, format!("not audited to its end: {failure}"))
                        .on_server(&copy.name),
                );
            }
            for name in &copy.inventory.rejected {
                let problem = "the server has set this file aside, because its events do not lead to the hash of the \
                    journal; find out who changed it, and then remove it";
                differences
                    .add(AuditDifference::new(shard, problem).on_server(&copy.name).in_file(name.clone()));
            }
        }
        differences.locate(shard, &self.copies);
        let copies = self.copies.into_iter().map(|copy| copy.name).collect();
        ShardSummary {
            proof: AuditProof { shard, anchor: head },
            is_idle: self.is_idle,
            events: self.count,
            accounts: self.balances.opened(),
            copies,
        }
    }
}

/// Whether a correct bank could have written `event`: its entry, if it has one, is valid.
fn is_possible(event: &JournalEvent<'_>) -> bool {
    event.entry.is_none_or(|entry| entry.is_valid_in_event())
}

/// Returns the difference to report for `copy` if no copy has `part` intact.
fn lost(shard: ShardId, copy: &JournalCopy, part: JournalPart, events: &[u8]) -> AuditDifference {
    let first = part.start.position;
    let end = part.end.position;
    if events.len() as u64 == part.bytes() {
        let problem = format!("the events from here to byte {end} do not lead to their hash, in any copy");
        return AuditDifference::new(shard, problem).at(first);
    }
    let position = first + events.len() as u64;
    let problem = match copy.file_at(position) {
        Some(_) => "no copy has this event intact; repair the journal from a backup".into(),
        None => format!("no copy has the bytes {position} to {end} intact; repair the journal from a backup"),
    };
    AuditDifference::new(shard, problem).at(position)
}

/// Compares `stored`, the bytes that `copy` has for `part`, with the verified `events`. `head` is
/// the end of the journal in that copy's state. `is_new` takes the start position of a file, marks
/// the file as reported, and returns whether it had not been reported before.
fn compare(
    shard: ShardId,
    copy: &JournalCopy,
    stored: &[u8],
    head: Anchor,
    part: JournalPart,
    events: &[u8],
    is_new: &mut impl FnMut(Option<u64>) -> bool,
) -> Vec<AuditDifference> {
    let mut found = Vec::new();
    let mut next = 0;
    for event in JournalEvent::all(if stored == events { &[] } else { events }) {
        let position = part.start.position + next as u64;
        let actual = &stored[next..][..event.bytes.len()];
        next += actual.len();
        let Some(first) = actual.iter().zip(event.bytes).position(|(actual, expected)| actual != expected)
        else {
            continue;
        };
        let file = copy.file_at(position);
        // An event is due if the copy's state includes it and its tail does not. Any other event is
        // still in the log, so a file may lack it, or end in an interrupted write.
        let is_due = position < head.position && copy.tail_within(&(position..position + 1)).is_empty();
        let in_sector = |offset: u64| (SECTOR_BYTES - offset % SECTOR_BYTES) as usize;
        let is_unwritten = file.is_none_or(|file| {
            actual[first..]
                .iter()
                .take(in_sector(file.offset_of(position) + first as u64))
                .all(|byte| *byte == 0)
        });
        if (is_due || !is_unwritten) && is_new(file.map(|file| file.position)) {
            let problem = match (file, JournalEvent::frame(actual)) {
                (None, _) => format!("no file has the event at byte {position} of the journal"),
                (_, None) => "this event is damaged".into(),
                (_, Some(_)) => "this event was changed, and its checksum was made to fit".into(),
            };
            found.push(EventLocation { shard, position, stamp: event.stamp }.to_difference(problem));
        }
    }
    // Every correct anchor in a file header is the end of a part.
    let positions = part.start.position + 1..part.end.position + 1;
    for file in copy.files_near(&positions) {
        let is_wrong = |anchor: Anchor| positions.contains(&anchor.position) && anchor != part.end;
        let is_unreadable = file.start.is_none() && file.bytes > 0;
        if (is_unreadable || file.start.into_iter().chain(file.end).any(is_wrong))
            && is_new(Some(file.position))
        {
            found
                .push(AuditDifference::new(shard, "its header is damaged or was changed").in_header_of(file));
        }
    }
    found
}
