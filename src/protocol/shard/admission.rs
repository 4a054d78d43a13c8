//! Checks what clients ask for: their blocks must be well formed, belong to this shard, and be
//! theirs to propose, and there must be a place for each new session.

use crate::config::rules::EXTENDED;
use crate::protocol::bank::command::{self, Bundle, Command};
use crate::protocol::bank::validate;
use crate::protocol::shard::Shard;
use crate::protocol::shard::idle::kept_for_coordinators;
use crate::types::{ShardId, Transfer, Value};

impl Shard {
    /// How many more sessions clients may open, apart from those in open slots. The remaining ones
    /// are reserved for coordinators, because no client is served without one.
    pub(super) fn free_client_sessions(&self) -> usize {
        let places = self.bank.sessions().places();
        let most = places - kept_for_coordinators(places);
        most.saturating_sub(self.bank.sessions().taken_places() + self.requests.opens())
    }

    /// Whether clients are told nothing about this server's state, because others contradict it
    /// (P4).
    pub(crate) fn is_silent(&self) -> bool {
        self.comparison.is_silent()
    }

    /// Returns the size of these blocks if they are well formed and belong to this shard.
    pub(super) fn check(&self, blocks: &Value) -> Result<command::Size, String> {
        let size = command::check(&blocks.0).map_err(|error| error.to_string())?;
        if size.blocks == 0 {
            return Err("no blocks".into());
        }
        for block in command::blocks(&blocks.0).flatten() {
            if let Some(session) = block.session().filter(|s| s.shard().0 > self.topology.clusters) {
                return Err(format!("session {session} belongs to no shard of this bank"));
            }
            let (records, is_prepare) = match block {
                Command::Transfers { records, .. } => (records, false),
                Command::Prepare { records, participants, .. } => {
                    if !participants.contains(&self.shard) || participants[1].0 > self.topology.clusters {
                        return Err(format!("a prepare for {participants:?} came to {}", self.shard));
                    }
                    (records, true)
                }
                // The lock of a `POST` keeps no name, so no image could be read while it exists.
                Command::Bundle { bundle, name: Some(_), .. } if bundle.key.is_some() => {
                    return Err("a transaction has an id of its client or a key, but not both".into());
                }
                Command::Bundle { bundle, .. } => {
                    self.check_bundle(&bundle)?;
                    continue;
                }
                Command::Rejoin { .. } => return Err("only leaders readmit servers".into()),
                Command::Level { .. } => return Err("only leaders change the rules of a shard".into()),
                Command::Clock { .. } => return Err("only leaders advance the time of a shard".into()),
                Command::Grow { .. } => return Err("only leaders add accounts".into()),
                Command::MoreSessions => return Err("only leaders let a shard issue more sessions".into()),
                Command::Expire { expired: Some(_), .. } if self.bank.rules().level == 0 => {
                    return Err(format!("{} has rules of level 0", self.shard));
                }
                _ => continue,
            };
            let own = self.topology.placement().first_accounts(self.shard);
            for record in records {
                let transfer = record.get();
                // The usual case needs none of the divisions that find the shard of an account.
                if !is_prepare && own.contains(&transfer.from.0) && own.contains(&transfer.to.0) {
                    continue;
                }
                // An invalid transfer aborts in every shard with the same reason, so it may be
                // here.
                let Ok((from, to)) = validate(&self.topology, &transfer) else { continue };
                if (from != self.shard && to != self.shard) || (from != to) != is_prepare {
                    return Err(format!("{transfer} came to {} as the wrong kind", self.shard));
                }
            }
        }
        Ok(size)
    }

    /// Checks that the transfers of one transaction belong to its participants, each at least
    /// partly to this shard.
    fn check_bundle(&self, bundle: &Bundle<'_>) -> Result<(), String> {
        if self.bank.rules().level < EXTENDED {
            return Err(format!("{} has rules of level {}", self.shard, self.bank.rules().level));
        }
        let is_last = |shard: ShardId| shard.0 > self.topology.clusters;
        if !bundle.includes(self.shard) || bundle.participants().any(is_last) {
            return Err(format!("a transaction of other shards came to {}", self.shard));
        }
        if bundle.key.is_some_and(|key| self.topology.placement().home_of(key.account) != Some(self.shard)) {
            return Err(format!("a key of another shard came to {}", self.shard));
        }
        if bundle.key.is_some_and(|key| key.intent.is_local()) {
            let is_own =
                |transfer: Transfer| self.topology.placement().home_of(transfer.from) == Some(self.shard);
            let fits = bundle.is_local() && bundle.transfers().all(is_own);
            return if fits { Ok(()) } else { Err("a reservation has its payer's shard only".into()) };
        }
        for transfer in bundle.transfers() {
            let Ok((from, to)) = validate(&self.topology, &transfer) else { continue };
            let takes_part = [from, to].into_iter().all(|shard| bundle.includes(shard));
            if !takes_part || ![from, to].contains(&self.shard) {
                return Err(format!("{transfer} came to {} in the wrong transaction", self.shard));
            }
        }
        Ok(())
    }
}
