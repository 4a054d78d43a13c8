//! Reads the newest records of a log, for inspection by an operator.

use serde::{Deserialize, Serialize};

use super::StorageError;
use super::disk::{Disk, DiskFile};
use super::format::{
    BLOCK, RecordHeader, RecordKind, first_nonzero, record_at, segment_name, segment_number,
};
use super::recover::damaged_file;
use super::writer::io_error;
use crate::base::config::limits::VALUE_BYTES;
use crate::base::types::{Ballot, Slot, Value};

/// The maximum number of records in one response.
const NEWEST_RECORDS: usize = 20;
/// The maximum total size of the payloads of the records, so that the response fits into a frame.
const MAX_BYTES: usize = 4 * VALUE_BYTES;

/// A record of the log. The fields are those of [`SurveyedRecord`](super::SurveyedRecord).
#[derive(Clone, PartialEq, Eq, Debug, Serialize, Deserialize)]
pub struct StoredRecord {
    pub group: u64,
    pub kind: String,
    pub slot: Slot,
    pub ballot: Ballot,
    pub payload: Value,
}

/// Returns the last records of a directory's log, oldest first.
///
/// # Errors
///
/// Fails if a segment cannot be read, or ends with anything but an intact record.
pub(crate) fn newest_records(disk: &impl Disk) -> Result<Vec<StoredRecord>, StorageError> {
    let names = disk.list().map_err(io_error(".", "list the directory"))?;
    let mut segments: Vec<u32> = names.iter().filter_map(|name| segment_number(name)).collect();
    segments.sort_unstable();
    let mut newest = Vec::new();
    let mut bytes = 0;
    'segments: for segment in segments.into_iter().rev() {
        for record in records_of(disk, segment)?.into_iter().rev() {
            bytes += record.payload.len();
            if bytes > MAX_BYTES {
                break 'segments;
            }
            newest.push(record);
            if newest.len() == NEWEST_RECORDS {
                break 'segments;
            }
        }
    }
    newest.reverse();
    Ok(newest)
}

/// Returns the records of one segment, without the record that only marks its end.
fn records_of(disk: &impl Disk, segment: u32) -> Result<Vec<StoredRecord>, StorageError> {
    let name = segment_name(segment);
    let file = disk.open(&name).map_err(io_error(&name, "open"))?;
    let mut image = vec![0; file.len().map_err(io_error(&name, "read"))? as usize];
    file.read_at(&mut image, 0).map_err(io_error(&name, "read"))?;
    let mut records = Vec::new();
    let mut offset = BLOCK;
    while let Some(rest) = image.get(offset as usize..) {
        let (header, kind) = match record_at(&image, offset) {
            Ok((_, RecordKind::End)) => break,
            Ok(record) => record,
            Err(_) if first_nonzero(rest).is_none() => break,
            Err(bad) => return Err(damaged_file(&name, offset, bad.text())),
        };
        let payload = &rest[size_of::<RecordHeader>()..][..header.payload_len.get() as usize];
        records.push(StoredRecord {
            group: header.group.get(),
            kind: kind.name().into(),
            slot: Slot(header.slot.get()),
            ballot: header.ballot(),
            payload: Value::from_slice(payload),
        });
        offset += header.record_bytes();
    }
    Ok(records)
}
