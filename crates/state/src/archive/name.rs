//! The parts of an object's name.

use tidelog_types::{Term, TopicId};

use super::Row;
use crate::ClusterId;

/// The topic that uploaded an object. A restored topic also uses the objects of its predecessors.
#[derive(Clone, Copy, Debug, PartialEq, Eq, PartialOrd, Ord)]
pub struct Origin {
    /// The cluster.
    pub cluster: ClusterId,
    /// The topic's id in that cluster.
    pub topic: TopicId,
}

/// The last part of an object's name. No id is used twice, so no object is ever overwritten.
#[derive(Clone, Copy, Debug, PartialEq, Eq, PartialOrd, Ord, derive_more::Display)]
#[display("{number:020}-{}-{nonce:016x}", self.term.0)]
pub struct ObjectId {
    /// The end offset of a data object or a page, or the serial number of any other object.
    pub number: u64,
    /// The term of the leader that uploaded it.
    pub term: Term,
    nonce: u64,
}

stored! {
    struct Origin { cluster, topic };
    struct ObjectId { number, term, nonce };
}

impl Origin {
    /// Names a topic of a cluster.
    #[must_use]
    pub const fn new(cluster: ClusterId, topic: TopicId) -> Self {
        Self { cluster, topic }
    }
}

impl ObjectId {
    /// Builds an id. `nonce` must be random.
    #[must_use]
    pub const fn new(number: u64, term: Term, nonce: u64) -> Self {
        Self { number, term, nonce }
    }

    /// Half of the nonce. It is random for a data object. For a manifest or a page, it is the wrapping
    /// sum over the listed objects, unless a release without the feature level `backups` wrote it.
    #[must_use]
    pub const fn checksum(self) -> u32 {
        self.nonce as u32
    }

    /// Turns this into the id of a manifest or a page that lists `rows`.
    #[must_use]
    pub fn listing(self, rows: &[Row]) -> Self {
        let sum = rows.iter().map(|row| row.id.checksum()).fold(0, u32::wrapping_add);
        Self { nonce: self.nonce << 32 | u64::from(sum), ..self }
    }

    /// The inverse of `to_string`. Returns `None` for the name of any other file.
    #[must_use]
    pub fn parse(text: &str) -> Option<Self> {
        let (number, rest) = text.split_once('-')?;
        let (term, nonce) = rest.split_once('-')?;
        let id = Self::new(
            number.parse().ok()?,
            Term(term.parse().ok()?),
            u64::from_str_radix(nonce, 16).ok()?,
        );
        (i64::try_from(id.number).is_ok() && id.to_string() == text).then_some(id)
    }
}
