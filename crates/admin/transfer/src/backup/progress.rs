//! The progress bar of an export or import, shown if stderr is a terminal.

use indicatif::ProgressBar;
use tidelog_terminal::progress::bar;

/// The number of records between updates of the bar.
const STEP: u64 = 256;

/// A progress bar that counts records. It is cleared on drop.
#[derive(Debug)]
pub(super) struct Progress {
    bar: ProgressBar,
    done: u64,
}

impl Progress {
    /// Creates a progress bar for `total` records, with the label `what`.
    pub(super) fn new(what: &'static str, total: u64) -> Self {
        Self { bar: bar(what, total), done: 0 }
    }

    /// Counts one record, and returns whether the bar was updated.
    pub(super) fn step(&mut self) -> bool {
        self.done += 1;
        let moves = self.done.is_multiple_of(STEP);
        if moves {
            self.bar.set_position(self.done);
        }
        moves
    }
}
