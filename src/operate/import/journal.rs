//! Turns the lines of `bank export --json` into the requests that create the same entries again.
//!
//! A request depends only on the lines up to its own, except for the duration of a reservation,
//! which may differ in a retry. Importing a longer export of the same bank therefore first retries
//! the requests of a shorter one.
//!
//! Each request keeps its idempotency key, its kind and its contents, so that the original client
//! can retry it in the importing bank. The exceptions are that an expiry becomes a `VOID`, a second
//! `OPEN` becomes a `LIMIT`, and a partially recovered transaction may get a new key. All requests
//! are marked as replays, which no limit, freeze, ended reservation or shared key stops (L9).
//!
//! An account change without a key gets one from its old stamp, so that it takes effect once. An
//! open reservation whose deadline has passed lasts for one second. An account that a recovery has
//! reopened counts as opened with the limit 0, so a retry of its first `OPEN` may get `EXISTS`.

use std::collections::{HashMap, HashSet};
use std::hash::{BuildHasher, RandomState};
use std::io::{self, BufRead, Read};
use std::time::{SystemTime, UNIX_EPOCH};

use serde::Deserialize;
use serde::de::IgnoredAny;
use smol_str::{SmolStr, format_smolstr};

use super::layout::CsvLayout;
use super::mistake::{ImportMistake, Mistakes, Occurrences, repeats};
use super::plan::{FileKind, ImportPlan, ImportStep, key_of};
use super::source::InputFile;
use crate::base::types::MAX_RESERVATION_SECONDS;
use crate::ledger::reversal::PARTIAL_KEY_PREFIX;
use crate::ledger::{
    Account, Direction, EntryKind, Invalid, Kind, Labels, Link, Metadata, Moment, NamedTransfer, PostKey,
    Request, Stamp, State,
};
use crate::operate::csv::is_blank;
use crate::set_file::cell::excerpt;
use crate::terminal::print::progress::counter;

const USE_EXPORT: &str = "use the unchanged output of `bank export --json`, with one entry on each line";
const CUT_OFF: &str = "this is not a complete entry, and the file ends here; copy the file again, or delete this \
                       line if the export was killed while it wrote it";
/// The number of requests after `--until` that are looked up in the bank. An import books its lines
/// in order, so one that has gone further has booked the first of them.
const MAX_LEFT_OUT: usize = 100;
/// The maximum length of a line. The largest transaction needs less than half of it.
const MAX_LINE_BYTES: u64 = 2 << 20;

/// The fields of a JSON line. Missing strings are empty.
#[derive(Default, Deserialize)]
#[serde(default, expecting = "an entry")]
struct EntryFields {
    stamp: String,
    #[serde(rename = "type")]
    kind: SmolStr,
    account: SmolStr,
    key: Option<SmolStr>,
    request_key: SmolStr,
    transfers: Vec<TransferFields>,
    memo: SmolStr,
    #[serde(rename = "ref")]
    reference: SmolStr,
    metadata: Metadata,
    fingerprint: Option<SmolStr>,
    reverses: Option<SmolStr>,
    post_key: Option<SmolStr>,
    refusal: Option<SmolStr>,
    date: Option<SmolStr>,
    forced: bool,
    until: String,
    limit: SmolStr,
    state: SmolStr,
    direction: Option<SmolStr>,
    /// Set only in statements and lists of accounts, which cannot be imported.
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
    /// The end of the reservation, if the entry creates one.
    until: Option<SystemTime>,
}

/// A reservation that no line has ended yet.
struct UnendedReservation {
    line: usize,
    until: SystemTime,
}

/// Whether the file begins with a JSON object, or with an array of them.
pub(super) fn is_json(source: &InputFile) -> io::Result<bool> {
    let mut bytes = source.bytes()?;
    let start = String::from_utf8_lossy(bytes.fill_buf()?);
    Ok(start.chars().filter(|c| !is_blank(*c)).skip_while(|c| *c == '[').take(2).eq(['{', '"']))
}

/// Returns the plan for the entries up to the stamp `until`, or for all of them.
pub(super) fn plan(
    source: &InputFile,
    layout: &CsvLayout,
    until: Option<Stamp>,
) -> Result<ImportPlan, Mistakes> {
    if *layout != CsvLayout::default() {
        let what = "is JSON; leave out --accounts and the flags for the layout of a CSV file";
        return Err(ImportMistake::File(what.into()).into());
    }
    if let Some(line) = source.first_non_utf8_line {
        return Err(ImportMistake::at(line, format!("the text is not UTF-8; {USE_EXPORT}")).into());
    }
    let mut plan = ImportPlan::new(FileKind::Journal);
    let mut exported = ExportedState { last_stamp: until, ..ExportedState::default() };
    let mut mistakes = Mistakes::default();
    let bar = counter("checking line");
    let mut input = source.bytes()?;
    let mut bytes = Vec::new();
    for line in 1.. {
        bytes.clear();
        if input.by_ref().take(MAX_LINE_BYTES).read_until(b'\n', &mut bytes)? == 0 {
            break;
        }
        let parsed = if bytes.len() as u64 == MAX_LINE_BYTES && !bytes.ends_with(b"\n") {
            input.skip_until(b'\n')?;
            Err(Invalid::Syntax(format!("the line does not end within {MAX_LINE_BYTES} bytes")))
        } else {
            parse(String::from_utf8_lossy(&bytes).trim_matches(is_blank))
        };
        let added = match parsed {
            Ok(Some(entry)) => exported.add(&mut plan, line, entry),
            Ok(None) => Ok(()),
            Err(_) if !bytes.ends_with(b"\n") && !plan.stamps.is_empty() && input.fill_buf()?.is_empty() => {
                Err(ImportMistake::at(line, CUT_OFF))
            }
            Err(invalid) => Err(ImportMistake::at(line, invalid)),
        };
        mistakes.record(added);
        bar.set_position(line as u64);
    }
    mistakes.with_advice(Some(USE_EXPORT.into())).into_result()?;
    Ok(exported.finish(plan)?)
}

/// Parses one line. Returns `None` for an empty line, and for the entry of a restore, which changes
/// no account.
fn parse(text: &str) -> Result<Option<Exported>, Invalid> {
    if text.is_empty() {
        return Ok(None);
    }
    let fields: EntryFields = serde_json::from_str(text).map_err(|e| {
        Invalid::Syntax(format!("this is not a complete entry: {e}").replace(" line 1 column ", " column "))
    })?;
    if fields.balance.is_some() {
        return Err(Invalid::Syntax("this line is from a statement or a list of accounts".into()));
    }
    let unknown =
        |name: &str, text: &str| Invalid::Syntax(format!("the {name} {} is unknown", excerpt(text)));
    let kind = match EntryKind::from_name(&fields.kind).ok_or_else(|| unknown("type", &fields.kind))? {
        EntryKind::Restore => return Ok(None),
        EntryKind::Transfer => Kind::Transfer,
        // The reservation must last until the line that ends it. The plan shortens the reservations
        // that stay open.
        EntryKind::Hold => Kind::Hold { seconds: MAX_RESERVATION_SECONDS },
        EntryKind::Post => Kind::Post,
        EntryKind::Void | EntryKind::Expire => Kind::Void,
        EntryKind::Cancel => Kind::Cancel,
        EntryKind::Open => Kind::Open(fields.limit.parse()?),
        EntryKind::Limit => Kind::Limit(fields.limit.parse()?),
        EntryKind::Freeze => Kind::Freeze(match State::from_name(&fields.state) {
            Some(State::FrozenIn) => Direction::In,
            Some(State::FrozenOut) => Direction::Out,
            Some(State::Frozen) => match &fields.direction {
                Some(name) => Direction::from_name(name).ok_or_else(|| unknown("direction", name))?,
                None => Direction::Both,
            },
            _ => return Err(unknown("state", &fields.state)),
        }),
        EntryKind::Unfreeze => Kind::Unfreeze,
        EntryKind::Close => Kind::Close,
        EntryKind::Metadata => Kind::Metadata,
    };
    let mut request = Request {
        key: fields.key,
        memo: fields.memo,
        date: fields.date.map(|date| date.parse()).transpose()?,
        is_forced: fields.forced,
        is_replayed: true,
        labels: Labels::new(
            &fields.reference,
            fields.reverses.map(|stamp| stamp.parse()).transpose()?.map(Link::from_stored),
        ),
        ..Request::new(kind, &fields.account.parse()?)
    };
    for TransferFields { from, to, amount } in fields.transfers.iter().filter(|_| kind != Kind::Void) {
        request.transfers.push(NamedTransfer {
            from: from.parse()?,
            to: to.parse()?,
            amount: amount.parse()?,
        });
    }
    request.labels.set_request_key(&fields.request_key);
    request.labels.set_metadata(&fields.metadata);
    request.labels.set_fingerprint(fields.fingerprint.map(|print| print.parse()).transpose()?);
    if let Some(text) = &fields.post_key {
        request.labels.set_post_key(Some(PostKey::from_text(text).ok_or_else(|| unknown("post_key", text))?));
    }
    if let Some(text) = &fields.refusal {
        request.labels.set_refusal(text.parse()?);
    }
    let stamp = fields.stamp.parse()?;
    if kind.pays() && matches!(request.check(), Err(Invalid::NoPayer(_) | Invalid::ForeignReservation { .. }))
    {
        request = without_owner(request, stamp);
    }
    request.check()?;
    let until = matches!(kind, Kind::Hold { .. }).then(|| fields.until.parse::<Moment>()).transpose()?;
    let until = until.map(|moment| UNIX_EPOCH + moment.start().unix_time());
    Ok(Some(Exported { stamp, request, until }))
}

/// Returns the request for the remainder of a partially recovered transaction in which the owner of
/// the key no longer pays. The request gets a key made from `stamp`, and a later line blocks the
/// original key (R4).
fn without_owner(rest: Request, stamp: Stamp) -> Request {
    let account = rest.transfers[0].owner().clone();
    Request {
        kind: Kind::Transfer,
        account,
        key: Some(format_smolstr!("{PARTIAL_KEY_PREFIX}{stamp}")),
        ..rest
    }
}

/// The state of the exported bank after the lines that have been read so far.
#[derive(Default)]
struct ExportedState {
    opened: HashSet<Account>,
    reservations: HashMap<(Account, Option<SmolStr>), UnendedReservation>,
    /// A hash of the entry for each element of [`ImportPlan::stamps`].
    hashes: Vec<u64>,
    hasher: RandomState,
    repeated_lines: Occurrences,
    /// The value of `--until`. Later lines are only checked, and get no steps.
    last_stamp: Option<Stamp>,
    later_lines: Occurrences,
}

impl ExportedState {
    fn add(&mut self, plan: &mut ImportPlan, line: usize, entry: Exported) -> Result<(), ImportMistake> {
        let hash = self.hasher.hash_one(&entry);
        let Exported { stamp, mut request, until } = entry;
        if plan.stamps.last().is_some_and(|(last, _)| stamp <= *last) {
            let index = plan.stamps.partition_point(|(earlier, _)| *earlier < stamp);
            let (_, other) = plan.stamps[index];
            if self.hashes[index] != hash {
                let remedy = "join exports of one bank only, oldest first";
                let what = format!("the stamp does not follow that of line {other}; {remedy}");
                return Err(ImportMistake::at(line, what));
            }
            self.repeated_lines.add(|| repeats(line, other));
            return Ok(());
        }
        plan.stamps.push((stamp, line));
        self.hashes.push(hash);
        if self.last_stamp.is_some_and(|last| stamp > last) {
            self.later_lines.add(|| format!("line {line} is after --until, and is left out"));
            if plan.left_out.len() < MAX_LEFT_OUT {
                request.key = request.key.or_else(|| Some(key_of(stamp)));
                plan.left_out.push(ImportStep { line, request });
            }
            return Ok(());
        }

        let key = || (request.account.clone(), request.key.clone());
        if let Some(until) = until {
            self.reservations.insert(key(), UnendedReservation { line, until });
        } else if matches!(request.kind, Kind::Post | Kind::Void) {
            self.reservations.remove(&key());
        }
        if request.kind == Kind::Post {
            plan.posts.push((line, request.account.clone(), key_of(stamp)));
        }
        // After a recovery, an account may have been opened a second time. That only sets its
        // limit.
        if let Kind::Open(limit) = request.kind
            && !self.opened.insert(request.account.clone())
        {
            request.kind = Kind::Limit(limit);
        }
        // Without a key, running the import again would undo later changes to the account.
        if request.lacks_key() {
            request.key = Some(key_of(stamp));
        }
        plan.reversals.extend(request.labels.reverses().map(|stamp| (stamp, request.clone())));
        Ok(plan.push(&ImportStep { line, request })?)
    }

    fn finish(self, mut plan: ImportPlan) -> io::Result<ImportPlan> {
        plan.expiries = self.reservations.into_values().map(|open| (open.line, open.until)).collect();
        plan.notes.extend([self.repeated_lines, self.later_lines].into_iter().filter_map(Occurrences::note));
        plan.finish(Vec::new())
    }
}
