//! The legacy layouts of a partition's snapshot. They are frozen.
//!
//! A snapshot has the lowest version that can hold its state, so that older builds can read it.
//!
//! | Version | Adds |
//! |---|---|
//! | 2, 3, 4 | compaction, transactions and queues |
//! | 5 | at the end, the `histories` of `queue/legacy.rs`, and the stable times |
//! | 6 | the `lanes` of `queue/legacy.rs` |
//! | 7 | A snapshot of an earlier version is stored as bytes, and the write state follows. |
//! | 8 | the archive |

use std::sync::Arc;

use super::{Compaction, Machine, Transactions, WriteState};
use crate::archive::Archive;
use crate::codec::{DecodeError, Reader, Writer};
use crate::queue::Tables;

/// The last legacy version.
pub(super) const VERSION: u8 = 8;
/// The last version that does not wrap another snapshot.
const INNER_VERSION: u8 = 6;

pub(super) fn encode(machine: &Machine) -> Vec<u8> {
    let mut inner = Writer::new(inner_version(machine));
    inner.write(machine);
    if inner.version() >= 5 {
        machine.queues.write_histories(&mut inner);
        inner.write(&machine.transactions.stable_times);
    }
    if inner.version() >= 6 {
        machine.queues.write_lanes(&mut inner);
    }
    let has_archive = machine.archive != Archive::default();
    if !has_archive && *machine.writes == WriteState::default() {
        return inner.finish();
    }
    let mut writer = Writer::new(if has_archive { 8 } else { 7 });
    writer.blob(&inner.finish());
    writer.write(&machine.writes);
    if has_archive {
        writer.write(&machine.archive);
    }
    writer.finish()
}

pub(super) fn decode(bytes: &[u8]) -> Result<Machine, DecodeError> {
    let reader = Reader::legacy("partition snapshot", VERSION, bytes)?;
    if reader.version() <= INNER_VERSION {
        return decode_inner(bytes);
    }
    reader.read_all(|reader| {
        let mut machine = decode_inner(reader.blob()?)?;
        machine.writes = reader.read()?;
        if reader.version() >= 8 {
            machine.archive = reader.read()?;
        }
        Ok(machine)
    })
}

fn decode_inner(bytes: &[u8]) -> Result<Machine, DecodeError> {
    Reader::legacy("partition snapshot", INNER_VERSION, bytes)?.read_all(|reader| {
        let mut machine: Machine = reader.read()?;
        if reader.version() >= 5 {
            Arc::make_mut(&mut machine.queues).read_histories(reader)?;
            Arc::make_mut(&mut machine.transactions).stable_times = reader.read()?;
        }
        if reader.version() >= 6 {
            Arc::make_mut(&mut machine.queues).read_lanes(reader)?;
        }
        Ok(machine)
    })
}

fn inner_version(machine: &Machine) -> u8 {
    match () {
        () if machine.queues.has_lanes() => 6,
        () if machine.queues.has_histories() => 5,
        () if *machine.queues != Tables::default() => 4,
        () if !machine.ended.is_empty() || *machine.transactions != Transactions::default() => 3,
        () if machine.compaction != Compaction::default() => 2,
        () => 1,
    }
}
