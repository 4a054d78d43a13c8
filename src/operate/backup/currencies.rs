//! Checks that each currency of a backup adds up to zero (L2), and describes the backup's named
//! accounts.

use std::collections::{BTreeMap, BTreeSet};

use crate::bank::{Bank, TxnStatus};
use crate::base::config::Topology;
use crate::ledger::NamedTransfer;
use crate::terminal::print::layout::{count, joined};

/// If there are more currencies than this, a report gives only their number.
const MAX_LISTED: usize = 20;

/// A currency whose balances, `world` included, do not add up to zero.
#[derive(PartialEq, Eq, Debug, thiserror::Error)]
#[error("the accounts in {currency} add up to {sum} instead of 0")]
pub(crate) struct Imbalance {
    currency: String,
    sum: i128,
}

/// Checks that each currency adds up to zero over `banks`, the states of all shards in order. A
/// transaction in doubt is included if another shard has committed it.
pub(crate) fn check(topology: &Topology, banks: &[Bank]) -> Result<(), Imbalance> {
    let mut sums = BTreeMap::<String, i128>::new();
    let mut add = |currency: &str, amount| *sums.entry(currency.into()).or_default() += amount;
    for (shard, bank) in topology.roster().with_clusters(banks.len() as u16).shards().zip(banks) {
        // No lock outlasts a cut, so the current map says which accounts of a lock are in this
        // shard (G3).
        let map = bank.ledger().map();
        for (currency, sum) in bank.ledger().sums() {
            add(currency, sum);
        }
        for (id, lock) in bank.locks().iter().filter_map(|(id, lock)| Some((id, lock.ledger()?))) {
            let mut statuses =
                lock.participants.iter().map(|other| banks.get(other.index())?.sessions().status(id));
            if !statuses.any(|status| status == Some(TxnStatus::YesCommitted)) {
                continue;
            }
            for NamedTransfer { from, to, amount } in lock.entry().to_request().transfers() {
                // A transfer with `world` stays inside one shard.
                if let Some((payer, payee)) = from.home_in(map).zip(to.home_in(map)) {
                    let sign = i128::from(payee == shard) - i128::from(payer == shard);
                    add(from.currency(), sign * i128::from(amount.0));
                }
            }
        }
    }
    sums.into_iter()
        .find(|(_, sum)| *sum != 0)
        .map_or(Ok(()), |(currency, sum)| Err(Imbalance { currency, sum }))
}

/// Returns a line about the named accounts, or an empty string if there are none. `banks` must have
/// passed [`check`].
pub(crate) fn describe(banks: &[Bank]) -> String {
    let ledgers = || banks.iter().map(Bank::ledger).filter(|ledger| ledger.has_buckets());
    let currencies: BTreeSet<&str> = ledgers().flat_map(|ledger| ledger.sums().into_keys()).collect();
    let listed = match currencies.len() {
        0 => return String::new(),
        1..=MAX_LISTED => joined(currencies),
        many => format!("{many} currencies"),
    };
    let accounts = count(ledgers().map(|ledger| ledger.opened_accounts()).sum(), "named account");
    let keys = count(ledgers().map(|ledger| ledger.remembered_keys() as u64).sum(), "key");
    let reservations = count(ledgers().map(|ledger| ledger.open_reservations() as u64).sum(), "reservation");
    format!("{accounts} in {listed}, {keys}, {reservations}; each currency adds up to zero\n")
}
