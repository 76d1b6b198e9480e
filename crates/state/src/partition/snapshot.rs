//! The snapshot format of a partition.

use std::collections::BTreeMap;

use tidelog_types::{ProducerId, canary};

use super::epochs::Epochs;
use super::producers::{BATCHES_REMEMBERED, BatchMetadata, Limits, Producer, ProducerTable};
use super::{Compaction, Machine, Mature, PRODUCERS_MAX, legacy};
use crate::codec::{self, DecodeError, Reader, TAGGED, Writer};

/// The newest snapshot version that this build reads and writes.
pub const VERSION: u8 = TAGGED;

stored! {
    struct Machine {
        applied, log_start, high_watermark, append_time, ordinal_next,
        epochs & producers as EpochsAndProducers, compaction since 2, transactions since 3,
        ended since 3, queues since 4, writes since TAGGED, archive since TAGGED,
    } check |machine| {
        let end = machine.high_watermark;
        machine.log_start <= end
            && machine.compaction.is_consistent(end)
            && machine.transactions.open().values().all(|open| open.end <= end)
    };
    struct Limits { producers_max, expiry_ms };
    struct Producer { epoch, batches }
        check |producer| (1..=BATCHES_REMEMBERED).contains(&producer.batches.len());
    struct BatchMetadata { base_sequence, count, base_offset, append_time };
    struct Compaction { to, tombstones_to, mature };
    struct Mature { offset, since };
}

pub(super) fn encode(machine: &Machine) -> Vec<u8> {
    match codec::needed_level(machine) {
        Some(_) => codec::encode(TAGGED, machine),
        None => legacy::encode(machine),
    }
}

pub(super) fn decode(bytes: &[u8]) -> Result<Machine, DecodeError> {
    match bytes {
        [TAGGED, ..] => codec::decode("partition snapshot", legacy::VERSION, bytes),
        _ => legacy::decode(bytes),
    }
}

/// `limits | list of (term, first offset) | map of (producer id, producer)`.
struct EpochsAndProducers;

impl EpochsAndProducers {
    fn write(writer: &mut Writer, epochs: &Epochs, producers: &ProducerTable) {
        let mut limits = producers.limits();
        // The format has no table above its limit, so a larger one states its size as the limit.
        limits.producers_max = limits.producers_max.max(producers.len() as u32);
        writer.write(&limits).list(epochs.starts().iter());
        let count = if canary!(ProducersForgotten) { 0 } else { producers.len() };
        writer.length(count);
        for (id, producer) in producers.iter().take(count) {
            writer.write(&id).write(producer);
        }
    }

    fn read(reader: &mut Reader<'_>) -> Result<(Epochs, ProducerTable), DecodeError> {
        let mut limits: Limits = reader.read()?;
        let epochs = Epochs::from_starts(reader.read()?).ok_or(reader.malformed())?;
        let producers: BTreeMap<ProducerId, Producer> = reader.read()?;
        reader.require(producers.len() <= limits.producers_max as usize)?;
        if producers.len() == limits.producers_max as usize {
            limits.producers_max = limits.producers_max.min(PRODUCERS_MAX);
        }
        let mut table = ProducerTable::new(limits);
        producers.into_iter().for_each(|(id, producer)| table.insert(id, producer));
        Ok((epochs, table))
    }
}
