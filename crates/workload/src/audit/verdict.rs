//! The result of an audit.

use std::fmt;

use serde::{Deserialize, Serialize};

/// The maximum number of faults that a verdict describes. Further faults are only counted.
pub const EXAMPLES_MAX: usize = 20;

/// The ways in which a guarantee can be violated.
#[derive(Clone, Copy, Debug, PartialEq, Eq, Hash)]
pub enum Fault {
    /// An acked record is missing from the log.
    Lost,
    /// A record is in the log more than once.
    Duplicated,
    /// A record is stored after one that was sent later.
    OutOfOrder,
    /// A record's content differs from what was sent, or its offset differs from the ack.
    Changed,
    /// A reader skipped an offset or saw it twice.
    Gap,
    /// The log holds a record that was never sent.
    Invented,
    /// A reader saw a record that later disappeared or changed.
    Retracted,
}

/// The result of an audit: record counts, fault counts, and descriptions of the first faults.
#[derive(Clone, Debug, Default, PartialEq, Eq, Serialize, Deserialize)]
pub struct Verdict {
    /// Records passed to the producers.
    pub sent: u64,
    /// Records acknowledged.
    pub acked: u64,
    /// Records read back.
    pub read: u64,
    /// Records that were read back but never acked. This is allowed if each appears only once.
    pub unacked_stored: u64,
    /// Acked records that were not read back.
    pub lost: u64,
    /// Extra copies of records.
    pub duplicated: u64,
    /// Records stored after a record that was sent later.
    pub out_of_order: u64,
    /// Records whose content or offset differs from the ack.
    pub changed: u64,
    /// Offsets that a reader skipped or saw twice.
    pub gaps: u64,
    /// Records that were read or acked but never sent.
    pub invented: u64,
    /// Records that a reader saw and that later disappeared or changed.
    pub retracted: u64,
    /// Descriptions of the first [`EXAMPLES_MAX`] faults.
    pub examples: Vec<String>,
}

impl Verdict {
    /// Whether the audit passed, with no faults.
    #[must_use]
    pub fn holds(&self) -> bool {
        self.faults() == 0
    }

    /// The number of faults of all kinds.
    #[must_use]
    pub fn faults(&self) -> u64 {
        self.lost
            + self.duplicated
            + self.out_of_order
            + self.changed
            + self.gaps
            + self.invented
            + self.retracted
    }

    /// Adds `count` violations of the kind `fault`. `sentence` builds their description, and is
    /// called only while there is room for another example.
    pub(super) fn add_fault(
        &mut self,
        fault: Fault,
        count: u64,
        sentence: impl FnOnce() -> String,
    ) {
        *self.counter(fault) += count;
        if self.examples.len() < EXAMPLES_MAX {
            self.examples.push(sentence());
        }
    }

    fn counter(&mut self, fault: Fault) -> &mut u64 {
        match fault {
            Fault::Lost => &mut self.lost,
            Fault::Duplicated => &mut self.duplicated,
            Fault::OutOfOrder => &mut self.out_of_order,
            Fault::Changed => &mut self.changed,
            Fault::Gap => &mut self.gaps,
            Fault::Invented => &mut self.invented,
            Fault::Retracted => &mut self.retracted,
        }
    }
}

impl fmt::Display for Verdict {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        write!(
            f,
            "sent {} acked {} read {} lost {} duplicated {} out of order {} changed {} gaps {} \
             invented {} retracted {}",
            self.sent,
            self.acked,
            self.read,
            self.lost,
            self.duplicated,
            self.out_of_order,
            self.changed,
            self.gaps,
            self.invented,
            self.retracted,
        )?;
        self.examples.iter().try_for_each(|example| write!(f, "\n  {example}"))
    }
}
