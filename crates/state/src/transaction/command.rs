//! The commands of the transaction coordinator. `encoding.rs` has their layout.

use std::collections::BTreeSet;
use std::time::Duration;

use tidelog_types::transaction::{ProducerIdentity, TransactionNumber, TransactionResult};
use tidelog_types::{GroupName, ProducerId, RaftGroupId, TransactionalId};

/// A partition or consumer group that a transaction writes to.
#[derive(Clone, Debug, PartialEq, Eq, PartialOrd, Ord)]
pub enum Participant {
    /// A partition that gets records.
    Partition(RaftGroupId),
    /// A consumer group that gets offsets.
    Group(GroupName),
}

/// The version of the transaction protocol with which a producer ends a transaction (KIP-890).
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub enum Protocol {
    /// The producer keeps its epoch, so the request does not identify its transaction.
    V1 {
        /// The current transaction when the request arrived. The command ends no other.
        number: TransactionNumber,
    },
    /// The producer gets a new epoch for its next transaction.
    V2,
}

/// A command to the transaction coordinator. The cluster must be at feature level `transactions`.
///
/// `spare` is an unused producer id. The proposer supplies one if the transactional id is new, or
/// if [`Transaction::needs_spare`](super::Transaction::needs_spare).
#[derive(Clone, Debug, PartialEq, Eq)]
pub enum Command {
    /// Fences the earlier producers of an id, and aborts their open transaction.
    Init {
        /// The transactional id.
        id: TransactionalId,
        /// The caller's identity, if it is recovering from an error and is not a new producer
        /// (KIP-360).
        held: Option<ProducerIdentity>,
        /// A random number that identifies retries of this request, or 0 for none.
        token: u64,
        /// How long a transaction may stay open.
        timeout: Duration,
        /// An unused producer id.
        spare: Option<ProducerId>,
    },
    /// Adds participants to the open transaction, or begins one with them.
    Add {
        /// The transactional id.
        id: TransactionalId,
        /// The caller.
        producer: ProducerIdentity,
        /// The partitions and consumer groups.
        participants: BTreeSet<Participant>,
    },
    /// Decides the result of the open transaction.
    End {
        /// The transactional id.
        id: TransactionalId,
        /// The caller.
        producer: ProducerIdentity,
        /// The decision.
        result: TransactionResult,
        /// Whether the producer expects a new epoch.
        protocol: Protocol,
        /// An unused producer id.
        spare: Option<ProducerId>,
    },
    /// Aborts a transaction after its timeout, or for an operator. It has no effect unless that
    /// transaction is still undecided.
    Abort {
        /// The transactional id.
        id: TransactionalId,
        /// The transaction.
        number: TransactionNumber,
        /// An unused producer id.
        spare: Option<ProducerId>,
    },
    /// Records that all participants of a transaction have its marker.
    Complete {
        /// The transactional id.
        id: TransactionalId,
        /// The transaction.
        number: TransactionNumber,
    },
}

impl Command {
    /// The transactional id that the command applies to.
    #[must_use]
    pub const fn id(&self) -> &TransactionalId {
        match self {
            Self::Init { id, .. }
            | Self::Add { id, .. }
            | Self::End { id, .. }
            | Self::Abort { id, .. }
            | Self::Complete { id, .. } => id,
        }
    }
}

/// The result of an accepted command.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub struct Outcome {
    /// The identity that the caller must use from now on.
    pub producer: ProducerIdentity,
    /// The id's latest transaction.
    pub number: TransactionNumber,
}
