//! The end of a turn, which is one iteration of the caller's event loop: handles timeouts, forms
//! new groups of transactions, and sends requests and probes.

use crate::base::types::Time;
use crate::two_phase::admission::flow_control;
use crate::two_phase::coordinator::Coordinator;
use crate::two_phase::io::Output;
use crate::two_phase::links::cuts;
use crate::two_phase::message::ShardRequest;
use crate::two_phase::order::SendContext;

impl Coordinator {
    /// Sends everything that this turn has prepared, and acts on answers that did not arrive in
    /// time.
    pub(super) fn turn_end(&mut self, now: Time, out: &mut Output) {
        let earlier_answers = out.answers.len();
        self.follow_cuts(now, out);
        for index in 0..self.links.len() {
            self.resend_timed_out(now, index, out);
            if self.is_idle(&self.links[index]) {
                continue;
            }
            let link = &mut self.links[index];
            if std::mem::take(&mut link.was_idle) && link.leader().is_none() {
                // T8: no server was contacted while the link was idle, so the silence so far says
                // nothing about the shard.
                self.links.search(now, index);
            }
            if self.links[index].servers.has_search_failed(now, &self.timeouts) {
                self.enter_no_quorum(now, index, out);
            }
        }
        self.links.watch_outages(|| self.pipelines.0.has_waiting());
        self.begin_operations(now, earlier_answers, out);
        self.links.watch_outages(|| self.pipelines.0.has_waiting());
        let deferred =
            flow_control::deferred_groups(now, &self.groups, &self.links, &self.timeouts, &self.limits);
        for index in 0..self.links.len() {
            self.flush(now, index, &deferred, out);
            self.probe_for_leader(now, index, out);
        }
        self.waiters.answer(&self.links, self.admission.is_quiescent() && self.pipelines.0.is_empty(), out);
        self.dormant = self.links.is_lazy()
            && self.admission.is_quiescent()
            && self.waiters.is_empty()
            && self.links.iter().all(|link| link.is_quiet() && !self.links.is_watched(link.shard));
        if self.dormant {
            // T8: the last waiter may have been answered after the probes, and no turn follows.
            for link in self.links.iter_mut() {
                link.was_idle = true;
            }
        }
    }

    /// Reroutes the unsent transactions after a cut (a split of a shard). Also asks the added
    /// clusters for cuts that an unreachable parent cannot report (G6).
    fn follow_cuts(&mut self, now: Time, out: &mut Output) {
        if self.links.take_new_cuts() {
            self.session.leave_at_cut(&mut self.links);
            self.withdraw_unsent(now);
            self.admission.reroute_batches(now, &self.links);
        }
        self.seeks_children = cuts::may_have_unknown_child(now, &self.links, &self.timeouts);
        if self.seeks_children {
            cuts::probe_added_clusters(now, &mut self.links, &self.timeouts, out);
        }
    }

    /// Turns waiting operations into tasks. A refused operation unblocks its successors in the same
    /// turn. `seen` is the number of answers in `out` that the pipelines have already processed.
    fn begin_operations(&mut self, now: Time, mut seen: usize, out: &mut Output) {
        loop {
            let last_group = self.groups.last_id();
            self.start_unblocked(now, out);
            self.admit(now, out);
            self.form_groups(now, out);
            self.reads.begin_key_checks(now, &mut self.links, &self.timeouts, out);
            self.pipelines.0.note_groups(&mut self.groups, last_group);
            self.pipelines.0.answered(&out.answers[seen..]);
            seen = out.answers.len();
            if !self.pipelines.0.has_unblocked() {
                break;
            }
        }
        let Coordinator { pipelines, session, groups, links, accounts, topology, timeouts, limits, .. } =
            self;
        pipelines.0.send_ahead(
            now,
            SendContext { session, groups, links, accounts, topology, timeouts, limits },
            out,
        );
        pipelines.0.open_gates(groups, links);
    }

    fn probe_for_leader(&mut self, now: Time, index: usize, out: &mut Output) {
        if self.is_idle(&self.links[index]) {
            self.links[index].was_idle = true;
            return;
        }
        for (server, connected) in self.links[index].servers.take_due_probes(now, &self.timeouts) {
            if connected {
                let campaign = self.links[index].servers.may_campaign(now, server, &self.timeouts);
                let request = self.links.take_request_number();
                out.send.push((server, ShardRequest::Probe { request, campaign }));
            } else if self.links.has_address(server) {
                out.connect.push(server);
            }
        }
    }
}
