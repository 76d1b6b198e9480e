//! The result of checking a history.

use std::fmt;

use crate::history::{History, Place};
use crate::summary::Summary;

/// How many violations of each rule are described. Further ones are only counted.
pub const EXAMPLES_MAX: usize = 20;

/// The rules. Each is checked in the file of the same name in `rules/`.
#[derive(Clone, Copy, Debug, PartialEq, Eq, Hash)]
pub enum Rule {
    /// P2: an offset has one value.
    OffsetIdentity,
    /// P6: an assignment delivers records in order, without gaps or duplicates.
    PollOrder,
    /// P8: the committed offset is a register that decreases only through a seek.
    CommittedOffset,
    /// P8: no commit is accepted from a fenced member.
    FencedCommit,
    /// P9: every record below a committed offset was delivered first.
    AtLeastOnce,
    /// A partition has one owner per epoch, and its assignment epochs increase.
    OneOwner,
    /// P16: every record of a committed transaction is in the final read.
    LostWrite,
    /// P16: no record of an aborted transaction is ever read.
    AbortedRead,
    /// P16: if any record of a transaction is read, all are in the final read.
    TornTransaction,
    /// P16: a record of a transaction has one position.
    DuplicateWrite,
}

impl Rule {
    /// All rules, in reporting order.
    pub const ALL: [Self; 10] = [
        Self::OffsetIdentity,
        Self::PollOrder,
        Self::CommittedOffset,
        Self::FencedCommit,
        Self::AtLeastOnce,
        Self::OneOwner,
        Self::LostWrite,
        Self::AbortedRead,
        Self::TornTransaction,
        Self::DuplicateWrite,
    ];

    /// The rule's name, which is also its directory under `histories`.
    #[must_use]
    pub fn name(self) -> &'static str {
        match self {
            Self::OffsetIdentity => "offset_identity",
            Self::PollOrder => "poll_order",
            Self::CommittedOffset => "committed_offset",
            Self::FencedCommit => "fenced_commit",
            Self::AtLeastOnce => "at_least_once",
            Self::OneOwner => "one_owner",
            Self::LostWrite => "lost_write",
            Self::AbortedRead => "aborted_read",
            Self::TornTransaction => "torn_transaction",
            Self::DuplicateWrite => "duplicate_write",
        }
    }
}

impl fmt::Display for Rule {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        f.write_str(self.name())
    }
}

/// A violation of a rule.
#[derive(Clone, Debug, PartialEq, Eq)]
pub struct Violation {
    /// The violated rule.
    pub rule: Rule,
    /// The file and line of the event that shows it.
    pub place: String,
    /// A one-sentence description.
    pub sentence: String,
}

/// The result of checking a history.
#[derive(Clone, Debug, PartialEq, Eq)]
pub struct Verdict {
    /// Statistics of the history.
    pub summary: Summary,
    /// Violations per rule, in the order of [`Rule::ALL`].
    counts: [u64; Rule::ALL.len()],
    /// The first violations of each rule, at most [`EXAMPLES_MAX`].
    pub examples: Vec<Violation>,
}

impl Verdict {
    /// Whether no rule was broken.
    #[must_use]
    pub fn holds(&self) -> bool {
        self.violations() == 0
    }

    /// The number of violations of all rules.
    #[must_use]
    pub fn violations(&self) -> u64 {
        self.counts.iter().sum()
    }

    /// The number of violations of one rule.
    #[must_use]
    pub fn count(&self, rule: Rule) -> u64 {
        self.counts[rule as usize]
    }
}

impl fmt::Display for Verdict {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        write!(f, "{}", self.summary)?;
        for rule in Rule::ALL {
            write!(f, "\n{:<32}{:>12}", format!("violations: {rule}"), self.count(rule))?;
        }
        for violation in &self.examples {
            write!(f, "\n{}: {}: {}", violation.place, violation.rule, violation.sentence)?;
        }
        Ok(())
    }
}

/// Collects violations during a check.
#[derive(Debug)]
pub(crate) struct Docket<'a> {
    history: &'a History,
    counts: [u64; Rule::ALL.len()],
    examples: Vec<Violation>,
}

impl<'a> Docket<'a> {
    pub(crate) fn new(history: &'a History) -> Self {
        Self { history, counts: [0; Rule::ALL.len()], examples: Vec::new() }
    }

    /// Records a violation at the event at `place`.
    pub(crate) fn blame(&mut self, rule: Rule, place: Place, sentence: impl FnOnce() -> String) {
        let count = &mut self.counts[rule as usize];
        *count += 1;
        if *count <= EXAMPLES_MAX as u64 {
            let place = self.history.place(place);
            self.examples.push(Violation { rule, place, sentence: sentence() });
        }
    }

    pub(crate) fn close(self, summary: Summary) -> Verdict {
        Verdict { summary, counts: self.counts, examples: self.examples }
    }
}
