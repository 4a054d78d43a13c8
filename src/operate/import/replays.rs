//! Sends the requests of a journal marked as replays, if the bank accepts that. Limits, freezes and
//! ended reservations do not stop a replay (L9).
//!
//! Without the flag they are still the same requests, so a later import can finish the work. Level
//! 6 has no flag. A bank may hold an import of that level, which forced some payments instead, and
//! gave a `POST` whose reservation had ended a key derived from its stamp. This module recognises
//! both cases, so that nothing is paid twice.

use super::ImportArgs;
use super::mistake::Occurrences;
use super::plan::{FileKind, ImportPlan};
use crate::client::{Bank, Error, Executed};
use crate::ledger::reversal::is_partial_key;
use crate::ledger::{Account, Cause, Entry, EntryKind, Kind, Limit, Request, Stamp, State};
use crate::terminal::print::progress::counter;

type RequestResults = Vec<Result<Executed, Error>>;

/// The number of keys that are looked up in one pipeline.
const LOOKUPS_AT_ONCE: usize = 256;

const ALTERED: &str = "an earlier import has booked these payments with FORCE or as another type, so they are not \
                       booked again; the bank refuses a retry of them although they are paid, and REVERSE may not \
                       know an earlier refund; import into a new bank to fix that";

pub(super) struct Replays<'a> {
    bank: &'a Bank,
    is_journal: bool,
    /// Whether the file is a table with request keys, which only the export of a bank has.
    is_exported_table: bool,
    /// The reason why requests are sent without the replay flag, if they are. Those for which
    /// [`needs_mark`] holds keep it.
    obstacle: Option<String>,
    /// The payments that the bank already has in another form.
    altered: Occurrences,
}

impl<'a> Replays<'a> {
    /// Checks whether the bank accepts replays, and removes from the plan the posts that the bank
    /// already has as transfers.
    pub(super) fn prepare(
        bank: &'a Bank,
        plan: &mut ImportPlan,
        args: &ImportArgs,
    ) -> Result<Replays<'a>, Box<dyn std::error::Error>> {
        let is_journal = plan.contents == FileKind::Journal;
        let mut replays = Replays {
            bank,
            is_journal,
            is_exported_table: !is_journal && plan.has_request_keys,
            obstacle: None,
            altered: Occurrences::default(),
        };
        if is_journal && let Some(first) = plan.steps()?.read()? {
            replays.obstacle = find_obstacle(bank, &first.request.account)?;
            replays.skip_altered_posts(plan)?;
        }
        if let Some(obstacle) = &replays.obstacle {
            args.note(&format!(
                "limits, freezes and ended reservations of this bank may cause a line to be refused, \
                 because {obstacle}"
            ));
        }
        Ok(replays)
    }

    fn skip_altered_posts(&mut self, plan: &mut ImportPlan) -> Result<(), Error> {
        let mut lines = Vec::new();
        let bar = counter("checking reservation");
        for posts in plan.posts.chunks(LOOKUPS_AT_ONCE) {
            let posts = Vec::from_iter(posts.iter().filter(|(line, ..)| plan.sends(*line)));
            let found = self.bank.lookup_keys(posts.iter().map(|(_, account, key)| (account, key)));
            bar.inc(posts.len() as u64);

            for ((line, account, key), found) in posts.into_iter().zip(found) {
                match found {
                    Ok(entries) if entries.iter().any(|entry| entry.kind == EntryKind::Transfer) => {
                        self.altered
                            .add(|| format!("{account} has the post of line {line} under the key {key:?}"));
                        lines.push(*line);
                    }
                    Ok(_) | Err(Error::Declined { .. }) => {}
                    // Without that check, a replay might pay a second time.
                    Err(Error::Denied(_)) => {
                        _ = self.obstacle.get_or_insert_with(|| format!("this user may not read {account}"))
                    }
                    Err(error) => return Err(error),
                }
            }
        }
        plan.skip_known(lines);
        Ok(())
    }

    /// Passes the requests to `call`, which may stop at a refusal. If a refusal can be
    /// [settled](Replays::settle), the remaining requests are sent again.
    pub(super) fn execute(
        &mut self,
        mut requests: Vec<Request>,
        call: impl Fn(Vec<Request>) -> RequestResults,
    ) -> RequestResults {
        let has_openings = || requests.iter().any(|request| matches!(request.kind, Kind::Open(_)));
        if !self.is_journal && !self.is_exported_table && !has_openings() {
            return call(requests);
        }
        if self.obstacle.is_some() {
            for request in &mut requests {
                request.is_replayed = needs_flag(request);
            }
        }
        let mut all = RequestResults::new();
        let mut goes_on = true;
        while goes_on && all.len() < requests.len() {
            let rest = &requests[all.len()..];
            goes_on = false;
            for (request, result) in rest.iter().zip(call(rest.to_vec())) {
                let settled = result.as_ref().err().and_then(|error| self.settle(request, error));
                goes_on = settled.is_some();
                all.push(settled.map_or(result, Ok));
            }
        }
        all
    }

    /// Returns the result of a request that was refused with `error`, if the bank has it already
    /// in another form, or refuses only that it shares its key (L16).
    fn settle(&mut self, request: &Request, error: &Error) -> Option<Executed> {
        let Error::Declined { cause, difference, .. } = error else { return None };
        let stamp = match (cause, difference) {
            (Cause::Closed, _) if let Kind::Open(limit) = request.kind => {
                self.find_opening(request, limit)?
            }
            (Cause::KeyReused, Some(difference)) if self.is_journal => difference.original,
            (Cause::KeyReused, None) if self.is_journal => self.find_copy(request)?,
            (Cause::KeyReused, None) if self.is_exported_table => {
                return self.bank.execute_in_order([request.clone().replayed()]).pop()?.ok();
            }
            _ => return None,
        };
        Some(Executed::new(stamp, true))
    }

    /// Returns the stamp of a closed account's opening, if `request` repeats it. The entries of an
    /// export are not compared.
    fn find_opening(&self, request: &Request, limit: Limit) -> Option<Stamp> {
        let opened = self.bank.account(&request.account).ok()?.opened;
        let is_repeated = |first: Entry| {
            let pairs = request.labels.metadata();
            first.limit == Some(limit) && (pairs.is_empty() || pairs == first.annex.labels.metadata())
        };
        let is_export = self.is_journal || self.is_exported_table;
        (is_export || self.bank.entry(opened).ok()?.is_some_and(is_repeated)).then_some(opened)
    }

    /// Returns the stamp of an entry that has the key of `request` and the same effect. A payment
    /// that is found this way is added to `altered`, unless its key is blocked.
    fn find_copy(&mut self, request: &Request) -> Option<Stamp> {
        let key = request.key.as_deref()?;
        let mut entries = self.bank.lookup_key(&request.account, key).ok()?;
        entries.retain(|entry| entry.key == key);
        let copy = entries.iter().find(|entry| self.has_effect_of(entry, request))?;
        let is_blocked = entries.iter().any(|entry| entry.kind == EntryKind::Cancel);
        if request.kind.pays() && !is_blocked {
            self.altered
                .add(|| format!("{} has the payment with the key {key:?} in another form", request.account));
        }
        Some(copy.stamp)
    }

    fn has_effect_of(&self, entry: &Entry, request: &Request) -> bool {
        match request.kind {
            // A statement line has only the transfers of its own account, so fetch the complete
            // entry.
            Kind::Transfer | Kind::Post => {
                let whole = || self.bank.entry(entry.stamp).ok().flatten();
                entry.kind.moves_money() && whole().is_some_and(|whole| whole.transfers == *request.transfers)
            }
            // These two are refused if a block of their key or a late `POST` came after them.
            Kind::Hold { .. } => entry.kind == EntryKind::Hold && entry.transfers == *request.transfers,
            Kind::Void => matches!(entry.kind, EntryKind::Void | EntryKind::Expire),
            // An export of level 6 may lack the direction of a freeze, and have only the state
            // after it.
            Kind::Freeze(_) => entry.kind == EntryKind::Freeze && entry.state == Some(State::Frozen),
            _ => false,
        }
    }

    pub(super) fn report(self, args: &ImportArgs) {
        if let Some(first) = self.altered.note() {
            args.note(&format!("{first}\n{ALTERED}"));
        }
    }
}

/// Returns the reason why the bank does not accept replays, or `None` if it does. It probes with a
/// replay that has no effect.
fn find_obstacle(bank: &Bank, account: &Account) -> Result<Option<String>, Error> {
    let unused_key = format!("{:032x}", bank.random());
    match bank.execute(Request::void(&unused_key, account).replayed().keep_key()) {
        Ok(_) | Err(Error::Declined { .. }) => Ok(None),
        Err(Error::Denied(_)) => {
            Ok(Some("this user lacks the right that `bank user add --treasury` gives".into()))
        }
        Err(error) => Err(error),
    }
}

/// Whether a request recreates a part of a partially recovered transaction, which only a replay can
/// do.
fn needs_flag(request: &Request) -> bool {
    request.blocks_key()
        || request.is_replayed && request.key.as_ref().is_some_and(|key| is_partial_key(key.as_bytes()))
}
