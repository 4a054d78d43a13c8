//! A reader that pages through the open reservations while shards split. Such a list is not a
//! consistent snapshot. But it must show no reservation twice, and must show each reservation that
//! stays open while it is read (J8).

use std::collections::BTreeSet;

use crate::base::vec_map::VecMap;
use crate::ledger::{HoldCursor, Reading, Stamp, Subject};
use crate::sim::chaos::Simulation;
use crate::sim::coverage::Seen;
use crate::sim::load::readers::Ticket;
use crate::sim::world::World;

/// A listing in progress. Each reservation is identified by the stamp of its `HOLD`.
pub(crate) struct HoldList {
    cursor: HoldCursor,
    query: Option<Ticket>,
    listed: BTreeSet<Stamp>,
    open_at_start: BTreeSet<Stamp>,
    cuts_at_start: usize,
}

impl World {
    fn open_holds(&self) -> BTreeSet<Stamp> {
        let latest: VecMap<_, _> = self
            .checker
            .events
            .iter()
            .map(|event| ((&event.request.account, &event.request.key), event))
            .collect();
        latest.into_values().filter(|event| event.until.is_some()).map(|event| event.stamp).collect()
    }

    fn begin_hold_list(&self) -> HoldList {
        HoldList {
            cursor: HoldCursor::default(),
            query: None,
            listed: BTreeSet::new(),
            open_at_start: self.open_holds(),
            cuts_at_start: self.checker.map().cuts().len(),
        }
    }

    fn check_hold_list(&mut self, list: &HoldList) {
        let missed = &(&list.open_at_start & &self.open_holds()) - &list.listed;
        assert!(missed.is_empty(), "J8: a list of reservations lacks {missed:?}");
        let has_cut = self.checker.map().cuts().len() > list.cuts_at_start;
        self.coverage.see_if(has_cut && !list.listed.is_empty(), Seen::HoldsListedAcrossCut);
    }
}

impl Simulation {
    /// Requests the next page from a random coordinator, or retries the last page if that has
    /// failed.
    pub(crate) fn continue_listing_holds(&mut self) {
        let is_waiting = self
            .hold_list
            .as_ref()
            .and_then(|list| list.query)
            .is_some_and(|ticket| self.world.awaits_answer(ticket));
        if self.plan.splits.is_empty() || is_waiting || !self.chance(self.plan.swarm.queries) {
            return;
        }
        let Some(client) = self.any_client().filter(|id| !self.world.clients[id].paused) else { return };
        let mut list = self.hold_list.take().unwrap_or_else(|| self.world.begin_hold_list());
        if let Some((_, Reading::List(page))) = list.query.and_then(|ticket| self.world.reading(ticket)) {
            for hold in &page.holds {
                assert!(list.listed.insert(hold.stamp), "J8: a list of reservations has {hold:?} twice");
            }
            let Some(next) = page.next else { return self.world.check_hold_list(&list) };
            list.cursor.next = next;
        }
        let subject = Subject::Holds { cursor: list.cursor.clone(), count: 1 + self.below(2) as usize };
        list.query = Some(self.world.submit_query(client, subject.into()));
        self.hold_list = Some(list);
    }
}
