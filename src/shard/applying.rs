//! Applies decided slots to the bank, and answers the requests in them.

use crate::bank::{SlotEffects, command};
use crate::base::types::{Slot, Time, Value};
use crate::coordinator::message::ShardResponse;
use crate::shard::proposing::requests::{ProposedBatch, ResponseTarget};
use crate::shard::{Event, Output, Shard};

impl Shard {
    /// Applies all decided slots to the bank, and answers the requests in them.
    pub(super) fn apply_decided(&mut self, now: Time, out: &mut Output) {
        if self.bank.applied() == self.replica.decided() {
            return;
        }
        let mut effects = std::mem::take(&mut self.scratch.0);
        let mut committed = 0;
        let mut half_commits = 0;
        let mut aborted = Vec::new();
        while self.bank.applied() < self.replica.decided() {
            let slot = self.bank.applied().next();
            let (_, value) = self.replica.entry(slot).expect("P2: a decided slot has its value in the log");
            let value = value.clone();
            let before = self.before_slot();
            self.bank.apply(slot, &value, &mut effects);
            if effects.newer_rules.is_some() {
                out.newer_rules = effects.newer_rules.take();
                return;
            }
            self.digest_comparison.applied(slot, || self.bank.digest());
            self.after_slot(before, &effects);
            if slot == Slot(1)
                && let Some(witness) = self.rollback.witness_mut()
            {
                witness.record_founding(self.bank.digest());
            }
            self.snapshot_schedule.applied(&self.bank, &value);
            self.commit_list.applied(slot, &effects.history);
            if slot > self.counted {
                committed += effects.commits;
                half_commits += self.half_commits(&effects);
                aborted.append(&mut effects.tally.aborted);
            }
            // A slot that this leader inherited in its election has no batch of waiting requests.
            let batch = self.requests.take_batch(slot);
            if self.leading.is_some() {
                self.track_effects(now, batch.is_some(), &value, &effects);
            }
            if let Some(batch) = batch {
                self.answer_batch(now, slot, &value, batch, &mut effects, out);
            }
        }
        self.scratch.0 = effects;
        if committed > 0 || !aborted.is_empty() {
            out.events.push(Event::Applied { committed, half_commits, aborted });
        }
        self.replica.trim();
    }

    /// Returns this shard's contribution to the commits of a slot, for the metrics. The unit is
    /// half a commit, because two shards share a cross-shard transfer; see [`Event::Applied`].
    fn half_commits(&self, effects: &SlotEffects) -> u64 {
        let shard = self.settings.shard;
        let counted_by_others =
            effects.tally.general_commits().filter(|(_, participants)| participants[0] != shard).count();
        2 * (effects.commits - counted_by_others as u64) - effects.plain_cross_shard_commits
    }

    /// Updates a leader's tracking of transactions in doubt and of idle sessions. `is_own` says
    /// whether this leader proposed the slot.
    fn track_effects(&mut self, now: Time, is_own: bool, value: &Value, effects: &SlotEffects) {
        // A drain delays transactions, so those that overlap with one are no measure of how long
        // transactions normally take.
        let undisturbed = self.reads.drain().undisturbed_since(now);
        self.recovery_timers.applied(now, effects, undisturbed, &self.bank, &self.settings, &mut self.jitter);
        self.reads.applied(self.settings.shard, &self.bank, value, effects);
        let session_idle = self.settings.shared_timeouts.session_idle;
        self.session_expiry.used(now, session_idle, &effects.used_sessions, is_own, &self.bank);
        if effects.is_session_table_full {
            self.session_expiry.on_capacity_shortage(now, session_idle);
        }
    }

    /// Answers the requests in a slot that was just applied. `value` holds the blocks of these
    /// requests.
    fn answer_batch(
        &mut self,
        now: Time,
        slot: Slot,
        value: &Value,
        batch: ProposedBatch,
        effects: &mut SlotEffects,
        out: &mut Output,
    ) {
        Shard::before_answering(value, &mut effects.results);

        let mut blocks = command::blocks(&value.0).flatten();
        let mut results = effects.results.drain(..);
        out.replies.reserve(batch.requests.len());
        let mut transactions = 0;
        for batched in batch.requests {
            let request = batched.request;
            let results: Vec<_> = results.by_ref().take(batched.blocks).collect();
            transactions += results.iter().map(|result| result.transactions()).sum::<u64>();
            // P4, T8: the request is decided, but its results may be wrong, because other servers
            // report different digests. The key clock gets its result anyway, or it would add the
            // time of its tick a second time.
            let response =
                match self.digest_comparison.is_silent() && batched.requester != ResponseTarget::Clock {
                    true => ShardResponse::Unsure { request },
                    false => ShardResponse::Done { request, results },
                };
            let blocks = blocks.by_ref().take(batched.blocks);
            if let Some(response) = self.reads.pass_or_withhold(batched.requester, response, blocks) {
                self.reply(now, batched.requester, response, out);
            }
        }
        out.events.push(Event::Led { slot, transactions, latency: now.since(batch.proposed_at) });
    }
}
