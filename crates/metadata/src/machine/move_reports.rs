//! Keeps the reports of the last restores, promotions and failovers.

use std::sync::Arc;

use crate::Machine;
use crate::move_reports::{MoveReport, REPORTS_MAX};

impl Machine {
    /// The reports of the last moves, oldest first.
    #[must_use]
    pub fn move_reports(&self) -> &[MoveReport] {
        &self.move_reports
    }

    pub(crate) fn report_move(&mut self, report: &MoveReport) {
        let reports = Arc::make_mut(&mut self.move_reports);
        if let Some(known) = reports.iter_mut().find(|known| known.is_same_move(report)) {
            return known.merge(report.clone());
        } else if reports.len() >= REPORTS_MAX {
            reports.remove(0);
        }
        let mut report = report.clone();
        report.normalize();
        reports.push(report);
    }
}
