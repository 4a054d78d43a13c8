//! Gives the admitted transactions their ids, and hands them to the commit machine. Transactions
//! with the same participants get consecutive sequence numbers in the coordinator's session, and
//! form a *group*.

use crate::base::types::{Reason, ShardId, Time};
use crate::coordinator::admission::batch::TxnBatch;
use crate::coordinator::driver::Driver;
use crate::coordinator::front::Front;
use crate::coordinator::io::Output;
use crate::coordinator::payload::TxnGroup;
use crate::coordinator::retry;
use crate::coordinator::sessions::own::OwnSession;

impl Front {
    /// Turns the admitted batches into groups, and refuses the batches that cannot be executed.
    /// Also opens or replaces the coordinator's session if the waiting transactions need that.
    pub(super) fn form_groups(&mut self, now: Time, driver: &mut Driver, out: &mut Output) {
        let Front { admission, session, .. } = self;
        if admission.wants_session() {
            session.probe_for_added_issuers(now, &mut driver.links, &driver.timeouts, out);
        }
        let mut refused = Vec::new();
        let mut needs_founder = false;
        let form = |participants: &[ShardId], uses_reserve: bool, batch: &mut dyn TxnBatch| {
            let links = &driver.links;
            let obstacle =
                links.obstacle(now, participants).filter(|why| !uses_reserve || *why != Reason::StorageFull);
            let obstacle = obstacle.or(session.lacks_issuer(participants, links).then_some(Reason::NoQuorum));
            if let Some(why) = obstacle.or(session.obstacle(now, driver.timeouts.read(), participants, links))
            {
                refused.extend(batch.take_all(participants).into_iter().map(|(tag, txn)| (tag, txn, why)));
            } else if session.is_accepted(participants, links) {
                begin_batch(now, participants, batch, session, driver);
            } else {
                needs_founder = true;
            }
        };
        admission.offer_batches(form);
        if !refused.is_empty() {
            // `refuse` queues urgent transactions again, with a claim to the space that a full log
            // reserves for them. Another pass forms their groups.
            for (tag, txn, why) in refused {
                self.refuse(now, tag, txn, why, &driver.links, out);
            }
            return self.form_groups(now, driver, out);
        }
        session.set_needs_founder(needs_founder);
        let wants_session = admission.wants_session();
        if !wants_session {
            session.not_wanted();
        }
        if admission.has_waiting() && session.is_window_stuck(now, driver) {
            session.renew(now, &mut driver.links, out);
        } else if wants_session {
            session.open(now, &mut driver.links);
        }
    }

    /// Withdraws the groups that were never sent, because their session is lost or a shard has
    /// split, and queues their transactions again. Otherwise they would keep the groups of the next
    /// session waiting (Q1) until that session has expired as well.
    pub(super) fn withdraw_unsent(&mut self, now: Time, driver: &mut Driver) {
        let unsent =
            driver.machine.groups().filter(|(_, group)| group.first_sent().is_none() && group.may_retry(0));
        for id in unsent.map(|(id, _)| id).collect::<Vec<_>>() {
            let mut group = driver.withdraw(now, id);
            for i in 0..group.len() {
                match group.payload.guards {
                    Some(_) => self.pipelines.0.put_off(&mut group, i),
                    None => retry::retry_at_once(now, &mut group, i, &mut self.admission, &driver.links),
                }
            }
        }
    }
}

/// Forms groups until the batch is empty, or the session's window of sequence numbers is full. The
/// rest of the batch waits until the low-water mark advances, or until another session replaces
/// this one.
fn begin_batch(
    now: Time,
    participants: &[ShardId],
    batch: &mut dyn TxnBatch,
    session: &mut OwnSession,
    driver: &mut Driver,
) {
    let Some(current) = session.current() else { return };
    loop {
        let limit = driver.limits.group_max.min(session.window_left(current, participants, driver));
        let Some((contents, tags)) = batch.take_group(limit, driver.limits.frame_bytes) else { return };
        let range = session.take_range(current, tags.len());
        driver.begin(now, TxnGroup::of(range, participants, contents, tags));
    }
}
