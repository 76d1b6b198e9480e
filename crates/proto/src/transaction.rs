//! Conversions between protocol messages and the types of transactions.

use tidelog_types::transaction::{Isolation, ProducerIdentity};

use crate::v1;

impl From<ProducerIdentity> for v1::ProducerIdentity {
    fn from(producer: ProducerIdentity) -> Self {
        (producer.id, producer.epoch).into()
    }
}

impl v1::ProducerIdentity {
    /// The identity, or `None` if its id or epoch is out of range.
    #[must_use]
    pub fn checked(&self) -> Option<ProducerIdentity> {
        self.parts().map(|(id, epoch)| ProducerIdentity::new(id, epoch))
    }
}

impl From<Isolation> for v1::Isolation {
    fn from(isolation: Isolation) -> Self {
        match isolation {
            Isolation::ReadUncommitted => Self::ReadUncommitted,
            _ => Self::ReadCommitted,
        }
    }
}

impl From<v1::Isolation> for Isolation {
    fn from(isolation: v1::Isolation) -> Self {
        match isolation {
            v1::Isolation::ReadUncommitted => Self::ReadUncommitted,
            v1::Isolation::Unspecified | v1::Isolation::ReadCommitted => Self::ReadCommitted,
        }
    }
}
