//! The snapshot format of a partition.
//!
//! ```text
//! version u8 = 6, or 5 without lanes, 4 without histories, 3 without queues, 2 without transactions either, or 1
//!              without compaction
//! applied      option (term u64, index u64)
//! log_start u64 | high_watermark u64 | append_time i64 | ordinal_next u64
//! producers_max u32 | expiry_ms i64
//! epochs       list of (term u64, first offset u64), ascending
//! producers    list of (id i64, epoch i16, batches), ids ascending
//!   batches    list of 1 to 5 (base_sequence i32, count u32, base_offset u64, append_time i64)
//! since version 2:
//! compact_to u64 | tombstones_to u64 | mature option (offset u64, since i64)
//! since version 3:
//! open         list of (producer i64, epoch i16, first u64, end u64, since i64), by producer
//! aborted      list of (producer i64, first u64, marker u64), by marker
//! dropped_to u64 | dropped_span u64 | trimmed_to u64 | records_end option u64
//! ended        list of (producer i64, epoch i16, number u32, order u64), by producer
//! since version 4:
//! queues       see `queue/table.rs`
//! since version 5:
//! histories    see `queue/table.rs`
//! stable_times list of (start u64, end u64, time i64), ascending
//! since version 6:
//! all lanes    see `queue/table.rs`
//! ```
//!
//! A partition whose write mode was ever set has version 7: a snapshot of an earlier version with its
//! length in front, followed by the state of `write_mode.rs`. If it ever had an archive, the version is
//! 8, and the state of `archive/replicated.rs` follows too.
//!
//! Writing the lowest possible version lets older builds read the snapshots during an upgrade.

use std::sync::Arc;

use tidelog_types::{Offset, ProducerEpoch, ProducerId, Term, Timestamp, canary};

use super::epochs::Epochs;
use super::producers::{BATCHES_REMEMBERED, BatchMetadata, Limits, Producer, ProducerTable};
use super::stable_times::StableTimes;
use super::{Compaction, Machine, Mature, Transactions, WriteState};
use crate::DecodeError;
use crate::archive::Archive;
use crate::codec::{Reader, Writer};
use crate::queue::Tables;
use crate::transaction::Ended;

/// The newest snapshot version that this build reads and writes.
pub const VERSION: u8 = 8;
/// The version written for a partition that never had an archive.
const VERSION_WITHOUT_ARCHIVE: u8 = 7;
/// The version written for a partition whose write mode was never set.
const VERSION_WITHOUT_MODE: u8 = 6;

/// The version written for a partition that has never had a queue with priorities or a byte limit.
const VERSION_WITHOUT_LANES: u8 = 5;

/// The version written for a partition whose queues were last changed below the feature level
/// `protection`.
const VERSION_WITHOUT_HISTORIES: u8 = 4;

/// The version written for a partition that has had a transaction, but never a queue.
const VERSION_WITHOUT_QUEUES: u8 = 3;

/// The version written for a compacted partition that has never had a transaction.
const VERSION_WITHOUT_TRANSACTIONS: u8 = 2;

/// The version written for a partition that has never been told to compact.
const VERSION_WITHOUT_COMPACTION: u8 = 1;

pub(super) fn encode(machine: &Machine) -> Vec<u8> {
    let base = encode_without_mode(machine);
    let has_archive = machine.archive != Archive::default();
    if !has_archive && *machine.writes == WriteState::default() {
        return base;
    }
    let mut writer = Writer::new(if has_archive { VERSION } else { VERSION_WITHOUT_ARCHIVE });
    writer.blob(&base);
    machine.writes.write(&mut writer);
    if has_archive {
        machine.archive.write(&mut writer);
    }
    writer.finish()
}

pub(super) fn decode(bytes: &[u8]) -> Result<Machine, DecodeError> {
    let reader = Reader::new("partition snapshot", VERSION, bytes)?;
    if reader.version() <= VERSION_WITHOUT_MODE {
        return decode_without_mode(bytes);
    }
    reader.read_all(|reader| {
        let base = decode_without_mode(reader.blob()?)?;
        let writes = Arc::new(WriteState::read(reader)?);
        let archive = if reader.version() > VERSION_WITHOUT_ARCHIVE {
            Archive::read(reader)?
        } else {
            Archive::default()
        };
        Ok(Machine { writes, archive, ..base })
    })
}

fn encode_without_mode(machine: &Machine) -> Vec<u8> {
    let version = if machine.queues.has_lanes() {
        VERSION_WITHOUT_MODE
    } else if machine.queues.has_histories() {
        VERSION_WITHOUT_LANES
    } else if *machine.queues != Tables::default() {
        VERSION_WITHOUT_HISTORIES
    } else if !machine.ended.is_empty() || *machine.transactions != Transactions::default() {
        VERSION_WITHOUT_QUEUES
    } else if machine.compaction != Compaction::default() {
        VERSION_WITHOUT_TRANSACTIONS
    } else {
        VERSION_WITHOUT_COMPACTION
    };
    let mut writer = Writer::new(version);
    writer.option(machine.applied, Writer::position);
    writer.u64(machine.log_start.0);
    writer.u64(machine.high_watermark.0);
    writer.i64(machine.append_time.0);
    writer.u64(machine.ordinal_next);
    let limits = machine.producers.limits();
    // The format has no table above its limit, so a larger one states its size as the limit.
    writer.u32(limits.producers_max.max(machine.producers.len() as u32));
    writer.i64(limits.expiry_ms);
    writer.list(machine.epochs.starts().iter(), |writer, (term, first)| {
        writer.u64(term.0);
        writer.u64(first.0);
    });
    let forgotten = if canary!(ProducersForgotten) { usize::MAX } else { 0 };
    writer.list(machine.producers.iter().skip(forgotten), write_producer);
    if version > VERSION_WITHOUT_COMPACTION {
        let Compaction { to, tombstones_to, mature } = machine.compaction;
        writer.u64(to.0);
        writer.u64(tombstones_to.0);
        writer.option(mature, |writer, mature| {
            writer.u64(mature.offset.0);
            writer.i64(mature.since.0);
        });
    }
    if version > VERSION_WITHOUT_TRANSACTIONS {
        machine.transactions.write(&mut writer);
        machine.ended.write(&mut writer);
    }
    if version > VERSION_WITHOUT_QUEUES {
        machine.queues.write(&mut writer);
    }
    if version > VERSION_WITHOUT_HISTORIES {
        machine.queues.write_histories(&mut writer);
        machine.transactions.stable_times.write(&mut writer);
    }
    if version > VERSION_WITHOUT_LANES {
        machine.queues.write_lanes(&mut writer);
    }
    writer.finish()
}

fn decode_without_mode(bytes: &[u8]) -> Result<Machine, DecodeError> {
    let mut reader = Reader::new("partition snapshot", VERSION_WITHOUT_MODE, bytes)?;
    let applied = reader.option(Reader::position)?;
    let log_start = Offset(reader.u64()?);
    let high_watermark = Offset(reader.u64()?);
    let append_time = Timestamp(reader.i64()?);
    let ordinal_next = reader.u64()?;
    let mut limits = Limits { producers_max: reader.u32()?, expiry_ms: reader.i64()? };
    let starts = reader.list(|reader| Ok((Term(reader.u64()?), Offset(reader.u64()?))))?;
    let producers = reader.ascending_by_key(read_producer)?;
    let has_compaction = reader.version() > VERSION_WITHOUT_COMPACTION;
    let compaction =
        if has_compaction { read_compaction(&mut reader)? } else { Compaction::default() };
    let (mut transactions, ended) = if reader.version() > VERSION_WITHOUT_TRANSACTIONS {
        (Transactions::read(&mut reader, high_watermark)?, Ended::read(&mut reader)?)
    } else {
        Default::default()
    };
    let has_queues = reader.version() > VERSION_WITHOUT_QUEUES;
    let mut queues = if has_queues { Tables::read(&mut reader)? } else { Tables::default() };
    if reader.version() > VERSION_WITHOUT_HISTORIES {
        queues.read_histories(&mut reader)?;
        transactions.stable_times = Arc::new(StableTimes::read(&mut reader)?);
    }
    if reader.version() > VERSION_WITHOUT_LANES {
        queues.read_lanes(&mut reader)?;
    }
    let malformed = reader.malformed();
    reader.finish()?;

    let bounded = producers.len() <= limits.producers_max as usize;
    let is_ordered = log_start <= high_watermark && compaction.is_consistent(high_watermark);
    if !is_ordered || !bounded {
        return Err(malformed);
    }
    let epochs = Epochs::from_starts(starts).ok_or(malformed)?;
    if producers.len() == limits.producers_max as usize {
        limits.producers_max = limits.producers_max.min(super::PRODUCERS_MAX);
    }
    let mut table = ProducerTable::new(limits);
    producers.into_iter().for_each(|(id, producer)| table.insert(id, producer));
    let producers = table;
    Ok(Machine {
        applied,
        log_start,
        high_watermark,
        append_time,
        ordinal_next,
        epochs,
        producers,
        compaction,
        transactions: Arc::new(transactions),
        ended,
        queues: Arc::new(queues),
        writes: Arc::default(),
        archive: Archive::default(),
    })
}

fn read_compaction(reader: &mut Reader<'_>) -> Result<Compaction, DecodeError> {
    Ok(Compaction {
        to: Offset(reader.u64()?),
        tombstones_to: Offset(reader.u64()?),
        mature: reader.option(|reader| {
            Ok(Mature { offset: Offset(reader.u64()?), since: Timestamp(reader.i64()?) })
        })?,
    })
}

fn write_producer(writer: &mut Writer, (id, producer): (ProducerId, &Producer)) {
    writer.i64(id.0);
    writer.i16(producer.epoch.0);
    writer.list(producer.batches.iter(), |writer, batch| {
        writer.i32(batch.base_sequence);
        writer.u32(batch.count);
        writer.u64(batch.base_offset.0);
        writer.i64(batch.append_time.0);
    });
}

fn read_producer(reader: &mut Reader<'_>) -> Result<(ProducerId, Producer), DecodeError> {
    let id = ProducerId(reader.i64()?);
    let epoch = ProducerEpoch(reader.i16()?);
    let batches = reader.list(|reader| {
        Ok(BatchMetadata {
            base_sequence: reader.i32()?,
            count: reader.u32()?,
            base_offset: Offset(reader.u64()?),
            append_time: Timestamp(reader.i64()?),
        })
    })?;
    if !(1..=BATCHES_REMEMBERED).contains(&batches.len()) {
        return Err(reader.malformed());
    }
    Ok((id, Producer { epoch, batches: batches.into() }))
}
