//! The formats of the coordinator's commands and of its transactions.

use tidelog_types::transaction::{Marker, ProducerIdentity, TransactionNumber, TransactionResult};

use super::entry::Decision;
use super::{Command, Participant, Phase, Protocol, Transaction};
use crate::codec::Timeout;

/// The tags below this one belong to [`crate::group::Command`], which shares the log.
const INIT: u8 = 64;

impl Command {
    /// Whether an entry of a coordinator's log is a transaction command, as opposed to a consumer
    /// group command.
    #[must_use]
    pub fn is_encoded_in(bytes: &[u8]) -> bool {
        bytes.get(1).is_some_and(|tag| *tag >= INIT)
    }
}

encode_and_decode!(Command, "transaction command");

stored! {
    enum Command {
        INIT => Init { id, held, token, timeout as Timeout, spare },
        65 => Add { id, producer, participants },
        66 => End { id, producer, result, protocol, spare },
        67 => Abort { id, number, spare },
        68 => Complete { id, number },
    };
    enum Protocol { 0 => V2, 1 => V1 { number } };
    enum Participant { 0 => Partition(partition), 1 => Group(group) };
    struct Transaction {
        producer, previous, token, timeout as Timeout, number, phase, participants, decision,
        started, updated,
    };
    enum Phase { 0 => Empty, 1 => Ongoing, 2 => Prepare(marker), 3 => Complete(result) };
    struct Decision { by, result, next };
    struct ProducerIdentity { id, epoch } = Self::new(id, epoch);
    struct Marker { producer, number, result } = Self::new(producer, number, result);
    type TransactionResult as bool =
        |result| result.is_commit(), |is_commit| Some(Self::from_committed(is_commit));
    type TransactionNumber as u32 =
        |number| number.get(), |number| i32::try_from(number).is_ok().then(|| Self::new(number));
}
