//! Turns the lines of `bank export --json` into the requests that make the same entries again.
//!
//! A request depends only on the lines up to its own, except for the time of a reservation, which
//! may differ in a repetition. A longer export of the same bank therefore repeats a shorter one.

use std::collections::HashMap;
use std::hash::{BuildHasher, RandomState};
use std::io::{self, BufRead};
use std::time::{SystemTime, UNIX_EPOCH};

use serde::Deserialize;
use serde::de::IgnoredAny;
use smol_str::SmolStr;

use super::late_posts::Post;
use super::layout::Layout;
use super::mistake::{Mistake, Mistakes, Occurrences, repeats};
use super::overtaken::Model;
use super::plan::{Contents, Plan, Step, key_of};
use super::source::Source;
use crate::ledger::{
    Account, Amount, Direction, EntryKind, Invalid, Kind, Labels, Moment, NamedTransfer, Request, Stamp,
    State,
};
use crate::operate::csv::is_blank;
use crate::print::progress::counter;
use crate::set_file::cell::excerpt;
use crate::types::MAX_RESERVATION_SECONDS;

const USE_EXPORT: &str = "use the unchanged output of `bank export --json`, with one entry on each line";

/// The fields of a line. Missing texts are empty.
#[derive(Default, Deserialize)]
#[serde(default, expecting = "an entry")]
struct Fields {
    stamp: String,
    #[serde(rename = "type")]
    kind: SmolStr,
    account: SmolStr,
    key: Option<SmolStr>,
    transfers: Vec<TransferFields>,
    memo: SmolStr,
    #[serde(rename = "ref")]
    reference: SmolStr,
    reverses: Option<SmolStr>,
    date: Option<SmolStr>,
    forced: bool,
    until: String,
    limit: SmolStr,
    state: SmolStr,
    /// Only statements and lists of accounts have it.
    balance: Option<IgnoredAny>,
}

#[derive(Deserialize)]
#[serde(expecting = "a transfer")]
struct TransferFields {
    from: SmolStr,
    to: SmolStr,
    amount: SmolStr,
}

/// An entry of the exported bank.
#[derive(Hash)]
struct Exported {
    stamp: Stamp,
    request: Request,
    /// The end of the reservation that it makes.
    until: Option<SystemTime>,
}

/// A reservation that no line has ended yet.
struct Reservation {
    line: usize,
    amount: Amount,
    until: SystemTime,
}

/// Whether the file begins with a JSON object, or with an array of them.
pub(super) fn is_json(source: &Source) -> io::Result<bool> {
    let mut bytes = source.bytes()?;
    let start = String::from_utf8_lossy(bytes.fill_buf()?);
    Ok(start.chars().filter(|c| !is_blank(*c)).skip_while(|c| *c == '[').take(2).eq(['{', '"']))
}

pub(super) fn plan(source: &Source, layout: &Layout) -> Result<Plan, Mistakes> {
    if *layout != Layout::default() {
        return Err(Mistake::File(
            "is JSON; leave out --accounts and the flags for the layout of a CSV file".into(),
        )
        .into());
    }
    if let Some(line) = source.guessed_at {
        return Err(Mistake::at(line, format!("the text is not UTF-8; {USE_EXPORT}")).into());
    }
    let mut plan = Plan::new(Contents::Journal)?;
    let mut replay = Replay::default();
    let mut mistakes = Mistakes::default();
    let bar = counter("checking line");
    for (text, line) in source.bytes()?.lines().zip(1..) {
        let added = match parse(text?.trim_matches(is_blank)) {
            Ok(Some(entry)) => replay.add(&mut plan, line, entry),
            Ok(None) => Ok(()),
            Err(invalid) => Err(Mistake::at(line, invalid)),
        };
        mistakes.record(added);
        bar.set_position(line as u64);
    }
    mistakes.with_advice(Some(USE_EXPORT.into())).into_result()?;
    Ok(replay.finish(plan)?)
}

/// Returns `None` for an empty line, and for a restore, which changes no account.
fn parse(text: &str) -> Result<Option<Exported>, Invalid> {
    if text.is_empty() {
        return Ok(None);
    }
    let fields: Fields = serde_json::from_str(text).map_err(|e| {
        Invalid::Syntax(format!("this is no whole entry: {e}").replace(" line 1 column ", " column "))
    })?;
    if fields.balance.is_some() {
        return Err(Invalid::Syntax("this line is from a statement or a list of accounts".into()));
    }
    let unknown =
        |name: &str, text: &str| Invalid::Syntax(format!("the {name} {} is unknown", excerpt(text)));
    let kind = match EntryKind::from_name(&fields.kind).ok_or_else(|| unknown("type", &fields.kind))? {
        EntryKind::Restore => return Ok(None),
        EntryKind::Transfer => Kind::Transfer,
        // It must last until the line that ends it. The plan shortens those that stay open.
        EntryKind::Hold => Kind::Hold { seconds: MAX_RESERVATION_SECONDS },
        EntryKind::Post => Kind::Post,
        EntryKind::Void | EntryKind::Expire => Kind::Void,
        EntryKind::Cancel => Kind::Cancel,
        EntryKind::Open => Kind::Open(fields.limit.parse()?),
        EntryKind::Limit => Kind::Limit(fields.limit.parse()?),
        EntryKind::Freeze => Kind::Freeze(match State::from_name(&fields.state) {
            Some(State::FrozenIn) => Direction::In,
            Some(State::FrozenOut) => Direction::Out,
            Some(State::Frozen) => Direction::Both,
            _ => return Err(unknown("state", &fields.state)),
        }),
        EntryKind::Unfreeze => Kind::Unfreeze,
        EntryKind::Close => Kind::Close,
    };
    let mut request = Request {
        key: fields.key,
        memo: fields.memo,
        date: fields.date.map(|date| date.parse()).transpose()?,
        is_forced: fields.forced,
        labels: Labels::new(&fields.reference, fields.reverses.map(|stamp| stamp.parse()).transpose()?),
        ..Request::new(kind, &fields.account.parse()?)
    };
    for TransferFields { from, to, amount } in fields.transfers.iter().filter(|_| kind != Kind::Void) {
        request.transfers.push(NamedTransfer {
            from: from.parse()?,
            to: to.parse()?,
            amount: amount.parse()?,
        });
    }
    request.check()?;
    let until = matches!(kind, Kind::Hold { .. }).then(|| fields.until.parse::<Moment>()).transpose()?;
    let until = until.map(|moment| UNIX_EPOCH + moment.start().unix_time());
    Ok(Some(Exported { stamp: fields.stamp.parse()?, request, until }))
}

/// The state of the exported bank after the lines so far.
#[derive(Default)]
struct Replay {
    model: Model,
    reservations: HashMap<(Account, Option<SmolStr>), Reservation>,
    /// A hash of the entry for each of [`Plan::stamps`].
    hashes: Vec<u64>,
    hasher: RandomState,
    copies: Occurrences,
    forced: Occurrences,
}

impl Replay {
    fn add(&mut self, plan: &mut Plan, line: usize, entry: Exported) -> Result<(), Mistake> {
        let hash = self.hasher.hash_one(&entry);
        let Exported { stamp, mut request, until } = entry;
        if plan.stamps.last().is_some_and(|(last, _)| stamp <= *last) {
            let place = plan.stamps.partition_point(|(earlier, _)| *earlier < stamp);
            let (_, other) = plan.stamps[place];
            if self.hashes[place] != hash {
                return Err(Mistake::at(
                    line,
                    format!(
                        "the stamp does not follow that of line {other}; join exports of one bank only, oldest first"
                    ),
                ));
            }
            self.copies.add(|| repeats(line, other));
            return Ok(());
        }
        plan.stamps.push((stamp, line));
        self.hashes.push(hash);

        let key = || (request.account.clone(), request.key.clone());
        if let Some(until) = until {
            // The money of a deposit is reserved in `world`.
            let held = &request.transfers[0];
            let amount = if held.from.is_world() { Amount(0) } else { held.amount };
            self.reservations.insert(key(), Reservation { line, amount, until });
        }
        let ended = matches!(request.kind, Kind::Post | Kind::Void)
            .then(|| self.reservations.remove(&key()))
            .flatten();
        // A recovery may have lost a hold, or let an account be opened again.
        match request.kind {
            Kind::Post if ended.is_none() && self.model.has_opened(&request.account) => {
                request.kind = Kind::Transfer
            }
            Kind::Post => plan.posts.push(Post::new(line, &request)),
            Kind::Open(limit) if self.model.has_opened(&request.account) => request.kind = Kind::Limit(limit),
            _ => {}
        }
        // Without a key, a repeated import would undo later changes of the account.
        if request.lacks_key() {
            request.key = Some(key_of(stamp));
        }
        if self.model.apply(stamp, &request, ended.map_or(Amount(0), |ended| ended.amount)) {
            request.is_forced = true;
            self.forced.add(|| format!("line {line} gets FORCE, because a freeze, a limit or a forced debit overtook it in the exported bank"));
        }
        Ok(plan.push(&Step { line, request })?)
    }

    fn finish(self, mut plan: Plan) -> io::Result<Plan> {
        plan.expiries = self.reservations.into_values().map(|open| (open.line, open.until)).collect();
        plan.notes.extend([self.copies, self.forced].into_iter().filter_map(Occurrences::note));
        plan.finish(Vec::new())
    }
}
