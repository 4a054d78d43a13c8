//! Keeps a server from routing by a table of moved accounts that is not that of its state (B6).

use crate::base::types::{AccountId, Slot};
use crate::shard::Shard;
use crate::transport::connections::Context;

#[derive(Debug, thiserror::Error)]
#[error(
    "[moved] in the configuration differs from the table in the data directory, first at account {0}; use the \
     cluster.toml that was written with this directory, because only a reshard moves accounts"
)]
pub(crate) struct OtherPlacement(AccountId);

/// Compares the two tables. A server with a new disk has none yet, and an added cluster never has
/// one. Their configurations are checked by the hellos that they send.
pub(crate) fn check_placement(context: &Context, shard: &Shard) -> Result<(), OtherPlacement> {
    let has_table = shard.bank().applied() > Slot::ZERO && context.topology.roster().has_shard(shard.shard());
    if !has_table {
        return Ok(());
    }
    let configured = context.account_map();
    let stored = shard.bank().account_map();
    let listed = configured.moves().chain(stored.moves()).map(|one| one.account);
    let first = listed.filter(|account| configured.home_of(*account) != stored.home_of(*account)).min();
    first.map_or(Ok(()), |account| Err(OtherPlacement(account)))
}
