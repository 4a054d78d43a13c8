//! `bank wal verify`, `bank wal dump` and `bank log`: read data directories, whether their servers
//! run or not.

use std::collections::BTreeMap;
use std::io::{self, Write};
use std::path::Path;

use data_encoding::HEXLOWER;
use serde::Serialize;
use serde_json::json;

use crate::bank::{Committed, command};
use crate::base::config::AccountMap;
use crate::base::types::{AccountId, Loss, Slot, Time, Transfer, TxnId};
use crate::cli::output::blocks::blocks;
use crate::journal;
use crate::operate::backup::copy::{contradictions, slots};
use crate::operate::backup::sources;
use crate::operate::data_dirs::servers;
use crate::paxos::Replica;
use crate::set_file::Letters;
use crate::shard::drive::{self, ServerConfig};
use crate::shard::history::committed_log::{self, CommitLister, Listing};
use crate::terminal::exit::{Exit, after_output};
use crate::terminal::print;
use crate::terminal::print::layout::{count, joined, key_text};
use crate::wal::{
    DecidedReader, DirectoryIdentity, DirectorySurvey, ExpectedIdentity, FileDisk, Overlay, StorageError,
    SurveyedRecord, Wal, survey,
};

/// A command that reads data directories.
pub enum Inspection {
    Verify,
    /// Print the records of these slots, or of all slots, as JSON lines or as text.
    Dump {
        slots: Option<(u64, u64)>,
        json: bool,
    },
    /// List the committed transactions of numbered accounts, or those of one account.
    Log {
        json: bool,
        account: Option<AccountId>,
    },
}

/// Runs the command on `dir`, which is one server's data directory or contains those of several
/// servers, and prints to standard output.
pub fn command(dir: &Path, inspection: &Inspection) -> Exit {
    let dirs = match servers(dir) {
        Ok(dirs) => dirs,
        Err(e) => return e.report_plain(),
    };
    let mut out = print::buffered();
    let mut exit = Exit::Success;
    for dir in &dirs {
        let disk = FileDisk::open_read_only(dir);
        let dir_name = print::escape_hidden(&dir.display().to_string());
        let done = match inspection {
            Inspection::Verify => verify(&disk, &dir_name, &mut out)
                .and_then(|is_intact| Ok(verify_journal(&disk, &dir_name, &mut out)? && is_intact)),
            Inspection::Dump { slots, json } => dump(&disk, &dir_name, *slots, *json, &mut out),
            Inspection::Log { json, account } => {
                let options = ListOptions { json: *json, shows_server: dirs.len() > 1, account: *account };
                log(&disk, &dir_name, options, &mut out)
            }
        };
        match done.and_then(|is_intact| out.flush().map(|()| is_intact).map_err(InspectError::from)) {
            Ok(true) => {}
            Ok(false) => exit = Exit::Failure,
            Err(InspectError::Output(e)) => return after_output(Err(e), exit),
            Err(InspectError::Storage(e)) => {
                print::note(format_args!("{dir_name}/{}", e.what()));
                exit = Exit::Failure;
            }
        }
    }
    if matches!(inspection, Inspection::Verify) {
        for contradiction in contradictions(&sources(&dirs)) {
            exit = Exit::Failure;
            print::remark(contradiction);
        }
    }
    exit
}

#[derive(Debug, thiserror::Error)]
enum InspectError {
    #[error(transparent)]
    Output(#[from] io::Error),
    #[error(transparent)]
    Storage(#[from] StorageError),
}

/// Verifies the write-ahead log and the snapshots, and prints all faults and a summary. Returns
/// `true` if there are no faults. A torn tail is printed, but is no fault.
fn verify(disk: &FileDisk, dir_name: &str, out: &mut impl Write) -> Result<bool, InspectError> {
    let mut survey = survey(disk, |_| {})?;
    if let Some(identity) = survey.identity {
        for snapshot in &survey.snapshots {
            survey
                .faults
                .extend(committed_log::check_snapshot(disk, &identity, *snapshot).err().map(Into::into));
        }
        // The history is only meaningful if the log and the snapshots are intact.
        if survey.faults.is_empty() && survey.torn.is_none() {
            survey.faults.extend(check_history(disk).err().map(Into::into));
        }
    }
    let DirectorySurvey { segments, records, groups, bytes, snapshots, torn, faults, .. } = survey;
    for fault in &faults {
        writeln!(out, "{dir_name}/{fault}")?;
    }
    if let Some(torn) = torn {
        writeln!(out, "{dir_name}/{torn} (a write that was interrupted; the next start cuts it off)")?;
    }
    let snapshots = match &snapshots[..] {
        [] => "no snapshot".to_string(),
        [snapshot] => format!("a snapshot of slot {}", snapshot.slot),
        several => format!("snapshots of slots {}", joined(several.iter().map(|snapshot| snapshot.slot))),
    };
    let segments = count(segments.into(), "segment");
    let records = count(records, "record");
    let groups = count(groups, "group");
    let verdict = verdict(faults.len());
    writeln!(
        out,
        "{dir_name}: {segments} with {records} in {groups}, {bytes} bytes; {snapshots}: {verdict}"
    )?;
    Ok(faults.is_empty())
}

fn verdict(faults: usize) -> String {
    if faults == 0 { "sound".into() } else { count(faults as u64, "fault") }
}

/// Like [`verify`], for the files of the journal and of its index, if there are any.
fn verify_journal(disk: &FileDisk, dir_name: &str, out: &mut impl Write) -> Result<bool, InspectError> {
    let unreadable = |source| StorageError::Io { file: "journal-*".into(), doing: "read", source };
    let journal::JournalSurvey { inventory, index_files, faults } =
        journal::JournalSurvey::of(disk).map_err(unreadable)?;
    for fault in &faults {
        writeln!(out, "{dir_name}/{fault}")?;
    }
    for name in &inventory.rejected {
        writeln!(out, "{dir_name}/{name} (set aside by the server, because its events were changed)")?;
    }
    if !inventory.files.is_empty() || index_files > 0 {
        let bytes: u64 = inventory.files.iter().map(|file| file.bytes).sum();
        let files = count(inventory.files.len() as u64, "file");
        let index = count(index_files, "file");
        writeln!(
            out,
            "{dir_name}: a journal of {bytes} bytes in {files}, an index in {index}: {}",
            verdict(faults.len())
        )?;
    }
    Ok(faults.is_empty())
}

/// Checks that all decided entries on the disk can be read and listed.
fn check_history(disk: &FileDisk) -> Result<(), StorageError> {
    let (mut reader, _) = DecidedReader::open(disk)?;
    while let Some(entries) = reader.advance(disk)? {
        Listing::default().extend(entries)?;
    }
    Ok(())
}

/// Prints the records whose slots are in the inclusive range `slots`, or all records. Returns
/// `true` if the log has no faults.
fn dump(
    disk: &FileDisk,
    dir_name: &str,
    slots: Option<(u64, u64)>,
    json: bool,
    out: &mut impl Write,
) -> Result<bool, InspectError> {
    let mut written = Ok(());
    let survey = survey(disk, |seen| {
        if written.is_ok() && slots.is_none_or(|(from, to)| (from..=to).contains(&seen.slot.0)) {
            written = print(&seen, json, out);
        }
    })?;
    written?;
    // Faults go to standard error after the complete records on standard output.
    out.flush()?;
    for fault in survey.faults.iter().chain(&survey.torn) {
        print::note(format_args!("{dir_name}/{fault}"));
    }
    Ok(survey.faults.is_empty())
}

fn print(seen: &SurveyedRecord<'_>, json: bool, out: &mut impl Write) -> io::Result<()> {
    let has_value = matches!(seen.kind, "accept" | "learn");
    let blocks: Vec<String> = if has_value { blocks(seen.payload, Letters::default()) } else { Vec::new() };
    if json {
        let record = json!({
            "file": seen.segment,
            "offset": seen.offset,
            "kind": seen.kind,
            "group": seen.group,
            "last": seen.last,
            "slot": seen.slot.0,
            "ballot": seen.ballot.to_string(),
            "promised": seen.promised.to_string(),
            "decided": seen.decided.map(|slot| slot.0),
            "bytes": seen.payload.len(),
            "blocks": blocks,
        });
        return print::json_line(out, &record);
    }
    write!(out, "{}:{} group {} {}", seen.segment, seen.offset, seen.group, seen.kind)?;
    match seen.kind {
        "promise" => write!(out, " {}", seen.ballot)?,
        "history" => write!(out, " slots {} to {}", seen.ballot.round, seen.slot)?,
        "accept" | "learn" => write!(out, " slot {} ballot {}", seen.slot, seen.ballot)?,
        "decided" => write!(out, " slot {}", seen.slot)?,
        _ => {}
    }
    if !seen.payload.is_empty() {
        write!(out, " {}", count(seen.payload.len() as u64, "byte"))?;
    }
    for block in &blocks {
        write!(out, "; {}", print::escape_hidden(block))?;
    }
    writeln!(out)
}

/// The options for listing transactions.
#[derive(Clone, Copy)]
struct ListOptions {
    json: bool,
    /// Whether to print the server's name, because the output covers several servers.
    shows_server: bool,
    /// If set, only the transfers from or to this account are listed.
    account: Option<AccountId>,
}

/// The JSON line for one committed transfer.
#[derive(Serialize)]
struct TransferLine {
    #[serde(skip_serializing_if = "Option::is_none")]
    server: Option<String>,
    slot: u64,
    id: String,
    from: u64,
    to: u64,
    amount: i64,
    scope: String,
    /// The idempotency key: verbatim if it is UTF-8, and otherwise in its printable form.
    #[serde(skip_serializing_if = "Option::is_none")]
    key: Option<String>,
    /// The key in hexadecimal, if it is not UTF-8.
    #[serde(skip_serializing_if = "Option::is_none")]
    key_hex: Option<String>,
}

/// The JSON line for an inclusive range of slots that the log does not contain.
#[derive(Serialize)]
struct MissingSlotsLine {
    #[serde(skip_serializing_if = "Option::is_none")]
    server: Option<String>,
    missing_from: u64,
    missing_to: u64,
}

/// Prints the committed transactions that the server would list if it were started, without
/// changing its directory. Returns `false` if damage has made the list incomplete.
fn log(
    disk: &FileDisk,
    dir_name: &str,
    options: ListOptions,
    out: &mut impl Write,
) -> Result<bool, InspectError> {
    let (mut reader, identity) = DecidedReader::open(disk)?;
    let DirectoryIdentity { cluster_id, topology, server, .. } = identity;
    if options.shows_server && !options.json {
        writeln!(out, "{server}:")?;
    }
    let expected = ExpectedIdentity { cluster_id: Some(cluster_id), topology, server };
    let started = Wal::open(Overlay::new(disk.clone()), expected).and_then(|(mut wal, recovered)| {
        for damaged in &recovered.damaged {
            print::note(format_args!("{dir_name}/{damaged}"));
        }
        let config = ServerConfig::of_directory(&identity);
        let loss = recovered.loss.clone();
        let is_damaged = !recovered.damaged.is_empty();
        let shard = drive::restore(config, Time::default(), 0, &mut wal, recovered)?;
        Ok((wal, shard, loss, is_damaged))
    });
    let mut keys = BTreeMap::new();
    match started {
        Ok((wal, shard, loss, is_damaged)) => {
            let applied = shard.bank().applied();
            let mut lister = CommitLister::new(&wal, applied);
            let mut missing = Listing::default();
            let mut is_last = false;
            while !is_last {
                let part;
                (part, is_last) = lister.advance(&wal, &shard)?;
                missing.append(Listing { gaps: part.gaps.clone(), ..Listing::default() });
                list(part, &mut keys, &identity, shard.bank().account_map(), options, out)?;
            }
            let lost =
                loss.as_ref().filter(|loss| loss.known > applied).map(|loss| (applied.next(), loss.known));
            let lost = Listing { gaps: lost.into_iter().collect(), ..Listing::default() };
            list(lost, &mut keys, &identity, shard.bank().account_map(), options, out)?;
            out.flush()?;
            if !is_damaged && let Some(damage) = lister.damage() {
                print::note(format_args!("{dir_name}/{damage}"));
            }
            if shard.bank().ledger().opened_accounts() > 0 {
                let what = "the list covers only numbered accounts; `bank wal dump` shows the requests of named ones";
                print::note(format_args!("{dir_name}: {what}"));
            }
            if has_undecided_transactions(shard.replica(), applied) {
                print::note(format_args!(
                    "{dir_name}: the list ends with slot {applied}; later slots have transactions that may be committed, \
                     which the server learns while it runs with its cluster"
                ));
            }
            Ok(explain_gaps(dir_name, &missing.gaps, lister.damage().is_some(), loss.as_ref(), applied))
        }
        // The server could not start from this log, but the intact part of its history can still be
        // listed. Without its state, the scopes follow the ranges.
        Err(e) => {
            while let Ok(Some(entries)) = reader.advance(disk) {
                let mut part = Listing::default();
                part.extend(entries)?;
                list(part, &mut keys, &identity, &topology.unmoved(), options, out)?;
            }
            out.flush()?;
            print::note(format_args!("{dir_name}: the list ends with slot {}, because:", reader.covered()));
            Err(e.into())
        }
    }
}

/// Whether the server has voted for transactions after the slot `last`. It records only later that
/// a slot is decided, so after a crash they may include acknowledged ones.
fn has_undecided_transactions(replica: &Replica, last: Slot) -> bool {
    let mut votes = (last.0 + 1..).map_while(|slot| replica.entry(Slot(slot)));
    votes.any(|(_, value)| command::blocks(&value.0).flatten().any(|block| block.range().is_some()))
}

/// Explains on standard error why a list that ends with the slot `last` is incomplete. Returns
/// `false` if damage is one of the causes.
fn explain_gaps(
    dir_name: &str,
    gaps: &[(Slot, Slot)],
    met_damage: bool,
    loss: Option<&Loss>,
    last: Slot,
) -> bool {
    let say = |what: String| print::note(format_args!("{dir_name}: {what}"));
    let others = "the other servers of the cluster may list";
    for (from, to) in gaps {
        let lacks = format!("the list lacks {}", slots(*from, *to));
        say(match (met_damage, from.0) {
            (true, _) => format!("{lacks}, and the log is damaged; {others} more"),
            (false, 1) => format!(
                "the list reaches back only to slot {}: the older log was removed, or the directory began with a \
                 snapshot because it replaces a lost one or was restored",
                to.next()
            ),
            (false, _) => format!("{lacks}, which the server got as a snapshot; {others} more"),
        });
    }
    if let Some(loss) = loss {
        let lacks = match loss.known > last {
            true => {
                format!("for the later slots up to {}, use the directories of the other servers", loss.known)
            }
            false => format!("later slots may have been decided, which {others}"),
        };
        say(format!("the list ends with slot {last}, because the log is damaged; {lacks}"));
    }
    loss.is_none() && (gaps.is_empty() || !met_damage)
}

/// Prints one part of the list. `keys` carries over the idempotency keys of transactions that began
/// in earlier parts.
fn list(
    mut part: Listing,
    keys: &mut BTreeMap<TxnId, Vec<u8>>,
    identity: &DirectoryIdentity,
    map: &AccountMap,
    options: ListOptions,
    out: &mut impl Write,
) -> io::Result<()> {
    let ListOptions { json, shows_server, account } = options;
    keys.append(&mut part.keys);
    let server = || shows_server.then(|| identity.server.to_string());
    for (from, to) in &part.gaps {
        if json {
            let missing = MissingSlotsLine { server: server(), missing_from: from.0, missing_to: to.0 };
            print::json_line(out, &missing)?;
        } else {
            writeln!(out, "slots {from} to {to} are not in this log any more")?;
        }
    }
    let concerns = |t: &Transfer| account.is_none_or(|account| [t.from, t.to].contains(&account));
    for Committed { slot, id, transfer: t } in part.committed.iter().filter(|c| concerns(&c.transfer)) {
        let scope = map.scope_of(t).map(|scope| scope.to_string()).unwrap_or_default();
        let key = keys.get(id);
        if json {
            let slot = slot.0;
            let id = id.to_string();
            let from = t.from.0;
            let to = t.to.0;
            let (key, key_hex) = match key.map(|key| (key, std::str::from_utf8(key))) {
                None => (None, None),
                Some((_, Ok(text))) => (Some(text.to_string()), None),
                Some((key, Err(_))) => (Some(key_text(key)), Some(HEXLOWER.encode(key))),
            };
            let line =
                TransferLine { server: server(), slot, id, from, to, amount: t.amount, scope, key, key_hex };
            print::json_line(out, &line)?;
        } else {
            let key = key.map_or(String::new(), |key| format!("  KEY {}", key_text(key)));
            writeln!(out, "slot {slot}  {id}  {t}  {scope}{key}")?;
        }
    }
    for committed in &part.committed {
        keys.remove(&committed.id);
    }
    Ok(())
}
