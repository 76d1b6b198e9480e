//! The legacy layouts of the queues' later fields. They are frozen.
//!
//! ```text
//! overflow   u8: 1 to reject, plus 2 if priority_max | length_bytes_max follow
//! rank       128 u8 | priority | value_bytes, or nothing if both are 0
//! histories  for each table: history | dead_lettered
//! lanes      for each table: lanes
//! ```

use super::{Overflow, Tables};
use crate::codec::{DecodeError, Reader, Writer};

/// The bits of the overflow byte.
const REJECTS: u8 = 1;
const HAS_LANES: u8 = 2;

/// The byte that starts an entry's rank. No state has this tag.
const RANK_TAG: u8 = 128;

pub(super) struct OverflowByte;

impl OverflowByte {
    pub(super) fn write(
        writer: &mut Writer,
        overflow: &Overflow,
        priority_max: &u8,
        length_bytes_max: &Option<u64>,
    ) {
        let rejects = if *overflow == Overflow::Reject { REJECTS } else { 0 };
        match (*priority_max, *length_bytes_max) {
            (0, None) => writer.tag(rejects),
            lanes => writer.tag(rejects | HAS_LANES).write(&lanes),
        };
    }

    pub(super) fn read(
        reader: &mut Reader<'_>,
    ) -> Result<(Overflow, u8, Option<u64>), DecodeError> {
        let bits = reader.read_if(|bits: &mut u8| *bits <= REJECTS | HAS_LANES)?;
        let overflow = if bits & REJECTS == 0 { Overflow::DropHead } else { Overflow::Reject };
        let (priority_max, length_bytes_max) = match bits & HAS_LANES {
            0 => (0, None),
            _ => reader.read_if(|lanes| *lanes != (0, None))?,
        };
        Ok((overflow, priority_max, length_bytes_max))
    }
}

pub(super) struct Rank;

impl Rank {
    pub(super) fn write(writer: &mut Writer, priority: &u8, value_bytes: &u32) {
        if (*priority, *value_bytes) != (0, 0) {
            writer.tag(RANK_TAG).write(priority).write(value_bytes);
        }
    }

    pub(super) fn read(reader: &mut Reader<'_>) -> Result<(u8, u32), DecodeError> {
        if reader.skip_tag(RANK_TAG) { reader.read_if(|rank| *rank != (0, 0)) } else { Ok((0, 0)) }
    }
}

impl Tables {
    pub(crate) fn write_histories(&self, writer: &mut Writer) {
        for table in self.tables.values() {
            writer.write(&table.history).write(&table.dead_lettered);
        }
    }

    pub(crate) fn read_histories(&mut self, reader: &mut Reader<'_>) -> Result<(), DecodeError> {
        self.has_histories = true;
        for table in self.tables.values_mut() {
            (table.history, table.dead_lettered) = reader.read()?;
        }
        Ok(())
    }

    pub(crate) fn write_lanes(&self, writer: &mut Writer) {
        for table in self.tables.values() {
            writer.write(&table.lanes);
        }
    }

    pub(crate) fn read_lanes(&mut self, reader: &mut Reader<'_>) -> Result<(), DecodeError> {
        self.has_lanes = true;
        for table in self.tables.values_mut() {
            table.lanes = reader.read()?;
            reader.require(table.is_below_cursor())?;
        }
        Ok(())
    }
}
