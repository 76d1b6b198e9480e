//! The encodings of the coordinator's commands and of its table.
//!
//! The commands share their log with the consumer group commands, whose tags are below 64.
//!
//! ```text
//! command      version u8 = 1 | tag u8 | id text | body, fields in the order of the enum
//!              64 init   65 add   66 end   67 abort   68 complete
//! identity     id i64 | epoch i16
//! result       0 abort, or 1 commit
//! marker       identity | number option u32 | result
//! protocol     option number u32: present for V1
//! participant  0 | topic u128 | partition u32, or 1 | group text
//!
//! table        list, by id, of (id text, producer identity, previous option identity, token u64,
//!              timeout_ms u32, number u32, phase, participants list, decision, started i64,
//!              updated i64)
//!   phase      0 empty, 1 ongoing, 2 prepare | marker, or 3 complete | result
//!   decision   option (by identity, result, next identity)
//! ```

use std::time::Duration;

use tidelog_types::transaction::{Marker, ProducerIdentity, TransactionNumber, TransactionResult};
use tidelog_types::{
    PartitionId, ProducerEpoch, ProducerId, RaftGroupId, Timestamp, TopicId, TransactionalId,
};

use super::entry::Decision;
use super::{Command, IDS_MAX, Participant, Phase, Protocol, Table, Transaction};
use crate::DecodeError;
use crate::codec::{Reader, Writer};

const VERSION: u8 = 1;
const INIT: u8 = 64;
const ADD: u8 = 65;
const END: u8 = 66;
const ABORT: u8 = 67;
const COMPLETE: u8 = 68;

impl Command {
    /// Whether an entry of a coordinator's log is a transaction command, as opposed to a consumer
    /// group command.
    #[must_use]
    pub fn is_encoded_in(bytes: &[u8]) -> bool {
        bytes.get(1).is_some_and(|tag| *tag >= INIT)
    }

    /// Encodes the command for the Raft log.
    #[must_use]
    pub fn encode(&self) -> Vec<u8> {
        let mut writer = Writer::new(VERSION);
        write_command(&mut writer, self);
        writer.finish()
    }

    /// The inverse of [`Command::encode`].
    ///
    /// # Errors
    /// If the bytes are malformed or have a newer format version.
    pub fn decode(bytes: &[u8]) -> Result<Self, DecodeError> {
        Reader::new("transaction command", VERSION, bytes)?.read_all(read_command)
    }
}

fn write_command(writer: &mut Writer, command: &Command) {
    match command {
        Command::Init { id, held, token, timeout, spare } => {
            writer.tag(INIT).text(id.as_str());
            writer.option(*held, write_identity);
            writer.u64(*token);
            write_timeout(writer, *timeout);
            write_spare(writer, *spare);
        }
        Command::Add { id, producer, participants } => {
            writer.tag(ADD).text(id.as_str());
            write_identity(writer, *producer);
            writer.list(participants.iter(), write_participant);
        }
        Command::End { id, producer, result, protocol, spare } => {
            writer.tag(END).text(id.as_str());
            write_identity(writer, *producer);
            writer.flag(result.is_commit());
            let number = match protocol {
                Protocol::V1 { number } => Some(number.get()),
                Protocol::V2 => None,
            };
            writer.option(number, Writer::u32);
            write_spare(writer, *spare);
        }
        Command::Abort { id, number, spare } => {
            writer.tag(ABORT).text(id.as_str());
            writer.u32(number.get());
            write_spare(writer, *spare);
        }
        Command::Complete { id, number } => {
            writer.tag(COMPLETE).text(id.as_str());
            writer.u32(number.get());
        }
    }
}

fn read_command(reader: &mut Reader<'_>) -> Result<Command, DecodeError> {
    let (tag, id) = (reader.u8()?, reader.parse()?);
    Ok(match tag {
        INIT => Command::Init {
            id,
            held: reader.option(read_identity)?,
            token: reader.u64()?,
            timeout: read_timeout(reader)?,
            spare: read_spare(reader)?,
        },
        ADD => Command::Add {
            id,
            producer: read_identity(reader)?,
            participants: reader.ascending(read_participant)?,
        },
        END => Command::End {
            id,
            producer: read_identity(reader)?,
            result: read_result(reader)?,
            protocol: reader
                .option(read_number)?
                .map_or(Protocol::V2, |number| Protocol::V1 { number }),
            spare: read_spare(reader)?,
        },
        ABORT => Command::Abort { id, number: read_number(reader)?, spare: read_spare(reader)? },
        COMPLETE => Command::Complete { id, number: read_number(reader)? },
        _ => return Err(reader.malformed()),
    })
}

impl Table {
    pub(crate) fn write(&self, writer: &mut Writer) {
        writer.list(self.ids.iter(), |writer, (id, transaction)| {
            writer.text(id.as_str());
            write_transaction(writer, transaction);
        });
    }

    pub(crate) fn read(reader: &mut Reader<'_>) -> Result<Self, DecodeError> {
        let ids = reader.ascending_by_key(|reader| {
            Ok((reader.parse::<TransactionalId>()?, read_transaction(reader)?))
        })?;
        if ids.len() > IDS_MAX {
            return Err(reader.malformed());
        }
        let mut table = Self::default();
        ids.into_iter().for_each(|(id, transaction)| table.insert(id, transaction));
        Ok(table)
    }
}

fn write_transaction(writer: &mut Writer, transaction: &Transaction) {
    write_identity(writer, transaction.producer);
    writer.option(transaction.previous, write_identity);
    writer.u64(transaction.token);
    write_timeout(writer, transaction.timeout);
    writer.u32(transaction.number.get());
    match &transaction.phase {
        Phase::Empty => writer.u8(0),
        Phase::Ongoing => writer.u8(1),
        Phase::Prepare(marker) => write_marker(writer.tag(2), marker),
        Phase::Complete(result) => writer.tag(3).flag(result.is_commit()),
    }
    writer.list(transaction.participants.iter(), write_participant);
    writer.option(transaction.decision, |writer, Decision { by, result, next }| {
        write_identity(writer, by);
        writer.flag(result.is_commit());
        write_identity(writer, next);
    });
    writer.i64(transaction.started.0);
    writer.i64(transaction.updated.0);
}

fn read_transaction(reader: &mut Reader<'_>) -> Result<Transaction, DecodeError> {
    Ok(Transaction {
        producer: read_identity(reader)?,
        previous: reader.option(read_identity)?,
        token: reader.u64()?,
        timeout: read_timeout(reader)?,
        number: read_number(reader)?,
        phase: match reader.u8()? {
            0 => Phase::Empty,
            1 => Phase::Ongoing,
            2 => Phase::Prepare(read_marker(reader)?),
            3 => Phase::Complete(read_result(reader)?),
            _ => return Err(reader.malformed()),
        },
        participants: reader.ascending(read_participant)?,
        decision: reader.option(|reader| {
            let (by, result) = (read_identity(reader)?, read_result(reader)?);
            Ok(Decision { by, result, next: read_identity(reader)? })
        })?,
        started: Timestamp(reader.i64()?),
        updated: Timestamp(reader.i64()?),
    })
}

pub(crate) fn write_identity(writer: &mut Writer, producer: ProducerIdentity) {
    writer.i64(producer.id.0);
    writer.i16(producer.epoch.0);
}

pub(crate) fn read_identity(reader: &mut Reader<'_>) -> Result<ProducerIdentity, DecodeError> {
    Ok(ProducerIdentity::new(ProducerId(reader.i64()?), ProducerEpoch(reader.i16()?)))
}

pub(crate) fn write_marker(writer: &mut Writer, marker: &Marker) {
    write_identity(writer, marker.producer);
    writer.option(marker.number.map(TransactionNumber::get), Writer::u32);
    writer.flag(marker.result.is_commit());
}

pub(crate) fn read_marker(reader: &mut Reader<'_>) -> Result<Marker, DecodeError> {
    Ok(Marker::new(read_identity(reader)?, reader.option(read_number)?, read_result(reader)?))
}

pub(crate) fn read_number(reader: &mut Reader<'_>) -> Result<TransactionNumber, DecodeError> {
    let number = u32::try_from(reader.i32()?).map_err(|_| reader.malformed())?;
    Ok(TransactionNumber::new(number))
}

fn read_result(reader: &mut Reader<'_>) -> Result<TransactionResult, DecodeError> {
    reader.flag().map(TransactionResult::from_committed)
}

fn write_spare(writer: &mut Writer, spare: Option<ProducerId>) {
    writer.option(spare.map(|id| id.0), Writer::i64);
}

fn read_spare(reader: &mut Reader<'_>) -> Result<Option<ProducerId>, DecodeError> {
    Ok(reader.option(Reader::i64)?.map(ProducerId))
}

fn write_timeout(writer: &mut Writer, timeout: Duration) {
    writer.u32(u32::try_from(timeout.as_millis()).unwrap_or(u32::MAX));
}

fn read_timeout(reader: &mut Reader<'_>) -> Result<Duration, DecodeError> {
    Ok(Duration::from_millis(reader.u32()?.into()))
}

fn write_participant(writer: &mut Writer, participant: &Participant) {
    match participant {
        Participant::Partition(partition) => {
            writer.tag(0).u128(partition.topic.0);
            writer.u32(partition.partition.0);
        }
        Participant::Group(group) => writer.tag(1).text(group.as_str()),
    }
}

fn read_participant(reader: &mut Reader<'_>) -> Result<Participant, DecodeError> {
    if reader.flag()? {
        return reader.parse().map(Participant::Group);
    }
    let (topic, partition) = (TopicId(reader.u128()?), PartitionId(reader.u32()?));
    Ok(Participant::Partition(RaftGroupId::new(topic, partition)))
}
