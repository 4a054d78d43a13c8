//! Compares the states after a reshard with those before it, and continues from them (B6 to B8).

use super::Checker;
use crate::bank::numbered::keys::hash_key;
use crate::bank::{Bank, Resharded};
use crate::base::config::Move;
use crate::base::types::{AccountId, ShardId, Slot, Value};
use crate::base::vec_map::VecMap;
use crate::sim::checks::acceptances::Acceptances;
use crate::sim::coverage::Seen;

/// Returns the only shard that has `account`, with its state.
fn owner(banks: &[Bank], account: AccountId) -> Option<(ShardId, &Bank)> {
    let mut owners = (1..).map(ShardId).zip(banks).filter(|(_, bank)| bank.balance(account).is_some());
    let first = owners.next();
    assert!(owners.next().is_none(), "B6: two shards have account {account}");
    first
}

impl Checker {
    /// The state of each shard after everything that was decided.
    pub(crate) fn decided_banks(&self) -> Vec<Bank> {
        self.logs.iter().map(|log| log.bank.clone()).collect()
    }

    /// Checks the `new` states that `moves` have led to, and expects them of all servers from now
    /// on.
    pub(crate) fn follow_reshard(&mut self, moves: &[Move], new: &[Bank], resharded: &Resharded) {
        let is_locked = |one: &Move| self.logs[one.from.index()].bank.is_locked(one.account);
        self.coverage.see_if(moves.iter().any(is_locked), Seen::MovedInDoubt);
        for shard in self.roster.shards() {
            if self.decided(shard) == Slot::ZERO {
                self.decide(shard, Slot(1), &Value::noop());
            }
        }
        for (shard, value) in &resharded.slots {
            self.inherit(*shard, value);
        }
        assert_eq!(self.unfinished_work(), None, "B8: accounts move before this is finished");
        let old = self.decided_banks();
        check_accounts(moves, &old, new);
        self.check_keys(&old, new);

        self.account_map = new[0].account_map().clone();
        self.keys.follow_reshard(&self.account_map, &old, new);
        self.sessions.expire_all(&self.roster);
        self.acceptances = Acceptances::new(self.roster.clone());
        for txn in self.txns.values_mut() {
            txn.precedes_reshard = true;
        }
        self.unchecked.clear();
        self.stopped.clear();
        for ((log, bank), events) in self.logs.iter_mut().zip(new).zip(&resharded.events) {
            log.bank = bank.clone();
            log.digests[bank.applied().0 as usize] = bank.digest();
            let opened = |account| Some((account, vec![(Slot::ZERO, bank.balance(account)?)]));
            log.balances = (1..=self.topology.accounts).map(AccountId).filter_map(opened).collect();
            log.journal.follow_restore(events);
        }
    }

    /// Checks that each key and reservation is with its account, and has the time that it had left.
    fn check_keys(&mut self, old: &[Bank], new: &[Bank]) {
        for (account, text) in self.keys.all() {
            let Some(((from, before), (to, after))) = owner(old, *account).zip(owner(new, *account)) else {
                continue;
            };
            let key = hash_key(*account, text);
            let reservation = |bank: &Bank| {
                let open = bank.reservations().get(key)?;
                Some((open.transfer, open.until.saturating_sub(bank.keys().clock().now)))
            };
            assert_eq!(reservation(after), reservation(before), "B7: a reservation of account {account}");
            self.coverage.see_if(from != to && reservation(before).is_some(), Seen::MovedWithReservation);
            let entry = |bank: &Bank| {
                bank.keys().get(key).map(|entry| (entry.contents, bank.keys().clock().now - entry.since))
            };
            let Some((contents, age)) = entry(before) else { continue };
            assert!(
                entry(after)
                    .is_some_and(|(new_contents, new_age)| new_contents == contents && new_age <= age),
                "B7: a key of account {account} is lost, or has aged"
            );
            self.coverage.see_if(from != to, Seen::MovedWithKey);
        }
    }
}

fn check_accounts(moves: &[Move], old: &[Bank], new: &[Bank]) {
    let targets = VecMap::from_iter(moves.iter().map(|one| (one.account, one.to)));
    for account in (1..=old[0].total_accounts()).map(AccountId) {
        let (from, before) = owner(old, account).expect("B5: all shards have grown");
        let (to, after) = owner(new, account).expect("B6: no account vanishes");
        assert_eq!(to, *targets.get(&account).unwrap_or(&from), "B6: the shard of account {account}");
        assert_eq!(after.balance(account), before.balance(account), "B7: the balance of account {account}");
    }
    let [before, after] = [old, new].map(|banks| banks.iter().map(Bank::total).sum::<u128>());
    assert_eq!(after, before, "B7: the money of the bank");
}
