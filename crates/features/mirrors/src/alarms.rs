//! The one rule for alarms: *a switch now would lack something that the source has*.
//!
//! Health, the metrics, consent and the report of a promotion all follow it. [`of_partition`] applies it to
//! records, and `Omission::is_problem` to all other state. A deletion at the source is only a notice.

use tidelog_proto::v1::MirrorPartition;
use tidelog_types::Timestamp;

/// A problem that may pass by itself is an alarm after this time.
const GRACE_MS: u64 = 10_000;
/// The lag from which a copy is behind, as in the alert `TidelogMirrorBehind`.
const BEHIND_MS: u64 = 300_000;
/// How long lost records are an alarm. `mirror status` keeps showing them.
const LOSS_REPORTED_MS: i64 = 24 * 3_600_000;

/// Why a partition's copy lacks records.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub(crate) enum Lack {
    /// The source deleted them before they were copied.
    Lost,
    Stopped,
    Waiting,
    Behind,
}

/// The alarms of a partition.
pub(crate) fn of_partition(report: &MirrorPartition, now: Timestamp) -> impl Iterator<Item = Lack> {
    let is_lost = report.lost.is_some() && now.0 - report.lost_time_ms < LOSS_REPORTED_MS;
    let current = if report.is_stopped {
        Some(Lack::Stopped)
    } else if !report.problem.is_empty() && report.problem_ms >= GRACE_MS {
        Some(Lack::Waiting)
    } else {
        (report.lag_ms > Some(BEHIND_MS)).then_some(Lack::Behind)
    };
    let is_deleted = report.is_deleted;
    is_lost.then_some(Lack::Lost).into_iter().chain(current).filter(move |_| !is_deleted)
}

impl Lack {
    /// Describes the alarm of the partition in `report`.
    pub(crate) fn text(self, report: &MirrorPartition) -> String {
        let lost = report.lost.unwrap_or_default();
        match self {
            Self::Lost => format!(
                "lost offsets {} to {}, which the source deleted before they were copied",
                lost.start,
                lost.end - 1
            ),
            Self::Stopped => format!("stopped: {}", report.problem),
            Self::Waiting => format!("waiting: {}", report.problem),
            Self::Behind => format!("more than {} minutes behind", BEHIND_MS / 60_000),
        }
    }
}

#[cfg(test)]
mod tests {
    use super::*;
    use crate::samples::{partition, range};

    #[test]
    fn only_a_lasting_lack_is_an_alarm_and_each_ends() {
        let waiting = |problem_ms| MirrorPartition {
            problem: "unreachable".into(),
            problem_ms,
            ..partition(0..10)
        };
        let lost = |lost_time_ms| MirrorPartition {
            lost: Some(range(3..5)),
            lost_time_ms,
            ..partition(0..10)
        };
        let stopped = MirrorPartition { is_stopped: true, lag_ms: Some(u64::MAX), ..waiting(0) };
        let lagging = |ms| MirrorPartition { lag_ms: Some(ms), ..partition(0..10) };
        for (why, report, expected) in [
            ("a short lag", lagging(BEHIND_MS), None),
            ("a long lag", lagging(BEHIND_MS + 1), Some(Lack::Behind)),
            ("a new problem", waiting(GRACE_MS - 1), None),
            ("a lasting problem", waiting(GRACE_MS), Some(Lack::Waiting)),
            ("a stop", stopped.clone(), Some(Lack::Stopped)),
            ("a deleted topic", MirrorPartition { is_deleted: true, ..stopped }, None),
            ("a recent loss", lost(1), Some(Lack::Lost)),
            ("a loss of yesterday", lost(0), None),
        ] {
            let found = of_partition(&report, Timestamp(LOSS_REPORTED_MS));
            assert_eq!(Vec::from_iter(found), Vec::from_iter(expected), "{why}");
        }
    }
}
