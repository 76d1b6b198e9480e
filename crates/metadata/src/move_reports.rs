//! The reports of the last restores, promotions and failovers. An operator needs them after the command
//! has ended, to send lost records again and to rewind groups.

use std::collections::BTreeSet;

use tidelog_types::Timestamp;

/// The most reports that a cluster keeps.
pub(crate) const REPORTS_MAX: usize = 32;
/// The most entries in each list of a report.
const ENTRIES_MAX: usize = 200;

/// What a move lacks.
///
/// Several brokers and repeated calls add to one report, so [`MoveReport::merge`] is idempotent.
#[derive(Clone, Debug, Default, PartialEq, Eq)]
#[expect(missing_docs, reason = "`common.proto` documents the fields")]
pub struct MoveReport {
    pub command: String,
    pub source: String,
    /// Tells the moves of one source apart.
    pub id: u128,
    pub time: Timestamp,
    pub complete_to: Option<Timestamp>,
    pub losses: BTreeSet<String>,
    pub topics_left_behind: BTreeSet<String>,
    pub groups_ahead: BTreeSet<String>,
    pub groups_rewound: BTreeSet<String>,
    pub is_truncated: bool,
}

stored! {
    struct MoveReport {
        command, source, id, time, complete_to, losses, topics_left_behind, groups_ahead,
        groups_rewound, is_truncated,
    };
}

impl MoveReport {
    /// Whether both describe the same move.
    #[must_use]
    pub fn is_same_move(&self, other: &Self) -> bool {
        (&self.source, self.id) == (&other.source, other.id)
    }

    /// Adds what a `later` report of the same move knows.
    pub fn merge(&mut self, later: Self) {
        // Both times are lower bounds.
        self.complete_to = self.complete_to.max(later.complete_to);
        self.losses.extend(later.losses);
        self.topics_left_behind.extend(later.topics_left_behind);
        self.groups_ahead.extend(later.groups_ahead);
        self.groups_rewound.extend(later.groups_rewound);
        self.is_truncated |= later.is_truncated;
        self.normalize();
    }

    /// Lists no group twice, and cuts the lists at their limit.
    pub fn normalize(&mut self) {
        self.groups_ahead.retain(|group| !self.groups_rewound.contains(group));
        let Self { losses, topics_left_behind, groups_ahead, groups_rewound, .. } = self;
        for list in [losses, topics_left_behind, groups_ahead, groups_rewound] {
            while list.len() > ENTRIES_MAX {
                list.pop_last();
                self.is_truncated = true;
            }
        }
    }
}

#[cfg(test)]
mod tests {
    use super::*;
    use crate::Machine;

    fn report(id: u128, complete_to: i64, ahead: &[&str], rewound: &[&str]) -> MoveReport {
        let names = |names: &[&str]| names.iter().map(|name| (*name).to_owned()).collect();
        MoveReport {
            id,
            complete_to: Some(Timestamp(complete_to)),
            groups_ahead: names(ahead),
            groups_rewound: names(rewound),
            ..Default::default()
        }
    }

    #[test]
    fn a_repeated_call_keeps_the_best_time_and_a_rewound_group_stays_rewound() {
        let mut machine = Machine::new();
        machine.report_move(&report(1, 20, &["a", "b"], &[]));
        machine.report_move(&report(1, 10, &[], &["a"]));
        machine.report_move(&report(1, 10, &["a"], &[]));
        assert_eq!(machine.move_reports(), [report(1, 20, &["b"], &["a"])]);
    }

    #[test]
    fn reports_are_bounded_in_number_and_size() {
        let mut machine = Machine::new();
        let losses = BTreeSet::from_iter((0..=ENTRIES_MAX).map(|number| number.to_string()));
        for id in 0..=REPORTS_MAX as u128 {
            machine.report_move(&MoveReport { id, losses: losses.clone(), ..Default::default() });
        }
        let oldest = &machine.move_reports()[0];
        assert_eq!(machine.move_reports().len(), REPORTS_MAX);
        assert_eq!((oldest.id, oldest.losses.len(), oldest.is_truncated), (1, ENTRIES_MAX, true));
    }
}
