//! Splits a batch that exceeds its topic's `max.message.bytes` in two.

use bytes::Bytes;
use tidelog_types::batch::{self, BatchError, BatchKind, Builder, Codec, Info, NewRecord, Record};

use super::window::sequence_after;

/// The decompression limit when splitting a batch. It equals the largest allowed producer buffer,
/// so no batch that this producer built can exceed it.
const DECOMPRESSED_BYTES_MAX: usize = 1 << 30;

/// Splits a batch of two or more records in half, keeping their sequence numbers. Also returns the
/// first half's record count.
pub(super) fn split(batch: &Bytes, codec: Codec) -> Result<([Bytes; 2], u32), BatchError> {
    let info = Info::read(batch)?;
    let middle = info.count / 2;
    let mut halves = [Builder::new(), Builder::new()];
    for (index, record) in (0..).zip(batch::records(batch, DECOMPRESSED_BYTES_MAX)?) {
        push(&mut halves[usize::from(index >= middle)], &record?)?;
    }
    let [first, second] = halves;
    let finish = |half: Builder, sequence| {
        let producer = (info.producer_id, info.producer_epoch, sequence);
        match BatchKind::of(batch) {
            BatchKind::Transactional => half.finish_transactional(codec, producer),
            _ => half.finish(codec, Some(producer)),
        }
    };
    let second_sequence = sequence_after(info.base_sequence, middle);
    Ok(([finish(first, info.base_sequence)?, finish(second, second_sequence)?], middle))
}

fn push(half: &mut Builder, record: &Record) -> Result<(), BatchError> {
    let headers = record.headers.iter();
    let headers: Vec<_> =
        headers.map(|header| (header.name.as_str(), header.value.as_deref())).collect();
    half.push(&NewRecord {
        key: record.key.as_deref(),
        value: record.value.as_deref(),
        headers: &headers,
        timestamp: record.timestamp,
    })
}
