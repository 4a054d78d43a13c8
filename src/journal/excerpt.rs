//! Reads an *excerpt*: confirmed bytes of the journal that the child shard of a split has requested
//! (G1).

use std::sync::atomic::Ordering::Relaxed;

use super::view::{EventSource, JournalView, ReadFailure};
use crate::bank::command::MAX_COPY_BYTES;
use crate::base::types::Value;
use crate::coordinator::message::ShardResponse;
use crate::shard::ExcerptRequest;
use crate::wal::Disk;

/// Reads as many bytes as the child can copy in one block of its log. Every event is checked, so
/// the child does not have to handle damage.
pub(super) fn read<D: Disk>(
    disk: &D,
    view: &JournalView<D::File>,
    excerpt: &ExcerptRequest,
) -> Result<ShardResponse, ReadFailure> {
    let mut source = EventSource::new(disk, view, &excerpt.tail);
    let mut bytes = Vec::new();
    // Q7: the last event that the child knows may be a whole window before the requested bytes.
    let bookmark = excerpt.bookmark.load(Relaxed);
    let mut next = if bookmark <= excerpt.position { bookmark.max(excerpt.event) } else { excerpt.event };
    while next < excerpt.end {
        let event = source.event(next)?.bytes;
        let rest = event.get(excerpt.position.saturating_sub(next) as usize..).unwrap_or_default();
        let space = MAX_COPY_BYTES - bytes.len();
        bytes.extend_from_slice(&rest[..rest.len().min(space)]);
        if rest.len() > space {
            break;
        }
        next += event.len() as u64;
    }
    if !bytes.is_empty() {
        excerpt.bookmark.store(next, Relaxed);
    }
    let ExcerptRequest { request, position, .. } = *excerpt;
    Ok(ShardResponse::Journal { request, position, bytes: Value::from_slice(&bytes), boundary: next })
}
