//! Two clients that read the past of named accounts through the library, and often change servers.
//! One consumes the stream. The other reads balances, the books and statements.

use std::hash::{DefaultHasher, Hash, Hasher};
use std::sync::atomic::Ordering;
use std::time::Duration;

use shardpaxosbank::client::config_file::ClusterConfig;
use shardpaxosbank::client::{Bank, Error};
use shardpaxosbank::config::Settings;
use shardpaxosbank::internal::net::connections::Context;
use shardpaxosbank::internal::sim::workload::SplitMix64;
use shardpaxosbank::ledger::{Account, Cause, Entry, EntryKind, NamedTransfer, Selection, Stamp};

use super::super::record::{Feature, Record};
use super::super::{Shared, pause, retry};
use super::{CURRENCIES, FIRST_ACCOUNTS, account};

/// A reader gives a question up after this time, and turns to another server.
const TIMEOUT: Duration = Duration::from_secs(2);
/// The pause between two questions of a reader.
const PAUSE: Duration = Duration::from_millis(30);
/// A reader changes servers after about so many questions, even if all is well.
const QUESTIONS: u64 = 20;
const MAX_PAGE: u64 = 1000;

/// An entry of the stream.
#[derive(Clone, PartialEq, Eq, Debug)]
pub struct Streamed {
    pub stamp: Stamp,
    pub kind: EntryKind,
    pub account: Option<Account>,
    pub key: String,
    /// The [`fingerprint`] of the transfers that have moved or reserved money.
    pub transfers: u64,
    /// Whether it records a final refusal.
    pub is_refusal: bool,
}

impl Streamed {
    fn of(entry: Entry) -> Streamed {
        let is_refusal = entry.refused().is_some();
        let Entry { stamp, kind, account, key, transfers, .. } = entry;
        let counts = kind.moves_money() || kind == EntryKind::Hold;
        let transfers = fingerprint(if counts { &transfers } else { &[] });
        Streamed { stamp, kind, account, key, transfers, is_refusal }
    }
}

/// Stands for a list of transfers, which may be long.
pub fn fingerprint(transfers: &[NamedTransfer]) -> u64 {
    let mut hasher = DefaultHasher::new();
    transfers.hash(&mut hasher);
    hasher.finish()
}

/// Balances that a reader has seen at one stamp.
#[derive(Clone, Debug)]
pub struct Sight {
    pub at: Stamp,
    pub balances: Vec<(Account, i128)>,
    /// The moment of the question, if the answer has to include all that was acknowledged by then.
    pub invoked: Option<u64>,
}

/// Connects to a random server.
fn connect(context: &Context) -> Result<Bank, Error> {
    let config =
        ClusterConfig { context: context.clone(), settings: Settings::default(), allow_admin: false };
    Ok(Bank::connect_to(&config)?.with_timeout(TIMEOUT))
}

/// Asks one question after the other until `ask` returns `true`.
fn keep_asking(
    shared: &Shared,
    mut rng: SplitMix64,
    mut ask: impl FnMut(&Bank, &mut SplitMix64, &mut Record) -> Result<bool, Error>,
) -> Record {
    let mut record = Record::default();
    let mut kept = None;
    while !shared.is_past_deadline() {
        let connected = kept.take().map_or_else(|| connect(&shared.context), Ok);
        match connected.and_then(|bank| Ok((ask(&bank, &mut rng, &mut record)?, bank))) {
            Ok((true, _)) => return record,
            Ok((false, bank)) => kept = (!rng.one_in(QUESTIONS)).then_some(bank),
            Err(Error::Unread(why)) if why.is_temporary() => {}
            Err(Error::Unavailable { .. } | Error::Refused(_)) => {}
            // The first accounts are still being opened.
            Err(Error::Declined { cause: Cause::UnknownAccount, .. }) if record.sights.is_empty() => {}
            Err(e) => record.complaints.push(format!("a reader of the past was told: {e}")),
        }
        pause(PAUSE);
    }
    record.complaints.push("a reader of the past gets no answer, although all is well again".into());
    record
}

/// Follows the stream with nothing but its last stamp, until it has all that was acknowledged.
pub(in super::super) fn consume(shared: &Shared, rng: SplitMix64) -> Record {
    keep_asking(shared, rng, |bank, rng, record| {
        let stream = record.stream.get_or_insert_default();
        let is_quiet = shared.is_quiet.load(Ordering::Acquire);
        let patience = if is_quiet { Duration::ZERO } else { PAUSE };
        let entries = bank.follow(behind(stream).count(1 + rng.below(MAX_PAGE) as usize), patience)?;
        if entries.is_empty() {
            return Ok(is_quiet);
        }
        shared.count(Feature::Stream);
        stream.extend(entries.into_iter().map(Streamed::of));
        Ok(false)
    })
}

fn behind(stream: &[Streamed]) -> Selection {
    stream.last().map_or(Selection::ALL, |last| Selection::ALL.after(last.stamp))
}

/// Reads the stream from its beginning, which may lie before all harm.
pub fn whole_stream(context: &Context, patience: Duration) -> Result<Vec<Streamed>, Error> {
    let bank = retry(patience, || connect(context))?.with_timeout(patience);
    let mut stream = Vec::new();
    loop {
        let entries = bank.journal(behind(&stream).count(MAX_PAGE as usize))?;
        // The verdict reports a stream that does not advance.
        let last = |stream: &[Streamed]| stream.last().map(|entry| entry.stamp);
        let before = last(&stream);
        stream.extend(entries.into_iter().map(Streamed::of));
        if last(&stream) <= before {
            return Ok(stream);
        }
    }
}

/// Reads present and past balances until the load ends.
pub(in super::super) fn look(shared: &Shared, rng: SplitMix64) -> Record {
    let mut accounts: Vec<Account> = (0..FIRST_ACCOUNTS * CURRENCIES.len()).map(account).collect();
    accounts.push(accounts[0].world());
    keep_asking(shared, rng, |bank, rng, record| {
        let earlier = record.sights.get(rng.below(record.sights.len().max(1) as u64) as usize);
        let balances = |at: Option<Stamp>| {
            let invoked = at.is_none().then(|| shared.now());
            let read = bank.balances(&accounts, at)?;
            let balances = accounts.iter().cloned().zip(read.balances).collect();
            Ok::<_, Error>(vec![Sight { at: at.unwrap_or(read.at), balances, invoked }])
        };
        let (feature, sights) = match (rng.below(4), earlier.map(|sight| sight.at)) {
            (0, Some(at)) => (Feature::PastBalances, balances(Some(at))?),
            (1, Some(at)) => {
                let account = &accounts[rng.below(accounts.len() as u64 - 1) as usize];
                (Feature::Statement, last_lines(bank, account, at)?)
            }
            (2, Some(_)) => (Feature::Books, books(bank, &mut record.complaints)?),
            _ => (Feature::Balances, balances(None)?),
        };
        shared.count(feature);
        record.sights.extend(sights);
        Ok(shared.is_ending())
    })
}

/// The balances in the last lines of a statement. The newest one still holds at its end.
fn last_lines(bank: &Bank, account: &Account, end: Stamp) -> Result<Vec<Sight>, Error> {
    let lines = bank.statement(account, Selection::ALL.to(end).reversed().count(3))?;
    let newest = lines.first().map(|line| (end, line.balance));
    let sight = |(at, balance): (Stamp, Option<i128>)| {
        let balance = balance.expect("every line has a balance");
        Sight { at, balances: vec![(account.clone(), balance)], invoked: None }
    };
    Ok(lines.iter().map(|line| (line.stamp, line.balance)).chain(newest).map(sight).collect())
}

/// The balances of `world` that follow from the books, whose two sums must be equal (L2).
fn books(bank: &Bank, complaints: &mut Vec<String>) -> Result<Vec<Sight>, Error> {
    let books = bank.books()?;
    if books.currencies.values().any(|totals| totals.issued != totals.held) {
        complaints.push(format!("the books do not add up: {books:?}"));
    }
    let of_world = |world: Account| {
        let issued = books.currencies.get(world.currency()).map_or(0, |totals| totals.issued);
        (world, -issued)
    };
    let balances = (0..CURRENCIES.len()).map(|number| of_world(account(number).world())).collect();
    Ok(vec![Sight { at: books.at, balances, invoked: None }])
}
