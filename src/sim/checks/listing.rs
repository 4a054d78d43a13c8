//! Checks the history of numbered accounts at the end of a run. Every running server lists, from
//! its disk, its committed transactions and the last transfers of one account. Each list must agree
//! with the decided log (B3).

use crate::base::types::AccountId;
use crate::shard::history::committed_log::{CommitLister, Listing};
use crate::shard::history::statement::{StatementQuery, StatementReader};
use crate::sim::coverage::Seen;
use crate::sim::world::World;
use crate::sim::world::server::RunningServer;
use crate::wal::StorageError;

impl World {
    /// Reads the statement of one account on every running server whose files were never damaged.
    /// It must list the last transfers that committed. If it is complete, it must lead back to the
    /// initial balance.
    pub(crate) fn check_statements(&mut self) {
        for server in self.servers.values().filter(|server| server.is_up() && !server.was_damaged) {
            let Some(RunningServer { shard, wal, .. }) = &server.running else { continue };
            let bank = shard.bank();
            let topology = self.options.topology;
            let account = AccountId(*topology.placement().first_accounts(shard.shard()).start());
            let (Some(balance), slot) = (bank.balance(account), bank.applied()) else { continue };
            let money = balance + bank.reservations().of(account);
            let count = 1 + slot.0 as usize % 40;
            let unwritten = shard.unwritten_commits().collect();
            let wanted = StatementQuery { account, count, money, slot, unwritten };
            let statement = StatementReader::default().read(&wal.reader(), &wanted, || true);
            let statement = statement.unwrap_or_else(|e| panic!("B3: {}: {}", server.id, e.what()));
            let committed = self.checker.committed_in(shard.shard()).iter().filter(|c| c.slot <= slot);
            let transfers = committed.map(|c| (c.id, c.transfer));
            let own: Vec<_> = transfers.filter(|(_, t)| [t.from, t.to].contains(&account)).collect();
            let listed = &statement.movements;
            for (movement, (id, transfer)) in listed.iter().zip(own.iter().rev()) {
                let of_same = own.iter().filter(|(other, _)| other == id).count();
                let fits = movement.id == *id && (of_same > 1 || movement.amount.abs() == transfer.amount);
                assert!(fits, "B3: {} lists {movement:?} instead of {id} {transfer}", server.id);
            }
            let all = listed.len() == own.len().min(count);
            assert!(
                all || statement.ends_early(),
                "B3: {} lists {} of {}",
                server.id,
                listed.len(),
                own.len()
            );
            if listed.len() == own.len() && !statement.ends_early() {
                let before = listed.last().map_or(money as i64, |last| last.balance as i64);
                let last = listed.last().map(|last| last.id);
                let change: i64 = listed.iter().filter(|m| Some(m.id) == last).map(|m| m.amount).sum();
                let first = topology.initial_balance as i64;
                assert_eq!(before - change, first, "B3: the first balance of {account} at {}", server.id);
            }
        }
    }

    /// Lists the committed transactions from the log of every running server, and compares them
    /// with the checker's list.
    pub(crate) fn check_listings(&mut self) {
        for server in self.servers.values().filter(|server| server.is_up()) {
            let Some(RunningServer { shard, wal, .. }) = &server.running else { continue };
            let applied = shard.bank().applied();
            let mut replay = CommitLister::new(wal, applied);
            let mut listing = Listing::default();
            let listing = loop {
                match replay.advance(wal, shard) {
                    Ok((part, last)) => {
                        listing.append(part);
                        if last {
                            break Some(std::mem::take(&mut listing));
                        }
                    }
                    // The remains of a damaged log may contradict each other.
                    Err(StorageError::Damaged { .. }) if server.was_damaged => break None,
                    Err(e) => panic!("B3: {} cannot read its own log: {e}", server.id),
                }
            };
            let Some(listing) = listing else { continue };
            let missing = |slot| listing.gaps.iter().any(|(from, to)| (*from..=*to).contains(&slot));
            let all = self.checker.committed_in(shard.shard()).iter();
            let expected: Vec<_> = all.filter(|c| c.slot <= applied && !missing(c.slot)).copied().collect();
            let longest = listing.committed.len().max(expected.len());
            let pairs = (0..longest).map(|n| (listing.committed.get(n), expected.get(n)));
            for (listed, expected) in pairs {
                assert_eq!(listed, expected, "B3: what {} lists", server.id);
            }
            // Servers delete only the oldest part of a log. Any other gap must come from damage, or
            // from another server's snapshot that skipped those slots.
            let retired = |from: u64| from == 1 && wal.oldest_segment() > 1;
            let excused = server.was_sent_snapshot || server.was_damaged;
            let hole = listing.gaps.iter().find(|(from, _)| !retired(from.0) && !excused);
            assert_eq!(hole, None, "B3: {} does not know what committed there", server.id);
            self.coverage.see_if(!listing.gaps.is_empty(), Seen::HistoryIncomplete);
            let written = shard.unwritten_commits().next().is_none_or(|run| run.from.0 > 1);
            self.coverage.see_if(written && !expected.is_empty(), Seen::HistoryWritten);
        }
    }
}
