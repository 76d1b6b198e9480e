//! Progress reports on stderr: a progress bar on a terminal, and plain lines otherwise.

use std::io::{IsTerminal, stderr};
use std::time::Instant;

use indicatif::{ProgressBar, ProgressDrawTarget, ProgressStyle};

use crate::thousands;

/// Limits redraws, since each one is a write to the terminal.
const REDRAWS_PER_SECOND: u8 = 10;

/// Creates a progress bar, which is hidden if stderr is not a terminal.
pub fn bar(what: &'static str, total: u64) -> ProgressBar {
    if !stderr().is_terminal() {
        return ProgressBar::hidden();
    }
    let target = ProgressDrawTarget::stderr_with_hz(REDRAWS_PER_SECOND);
    let style = "{prefix:<12} [{bar:40}] {human_pos}/{human_len} {elapsed}";
    let style = ProgressStyle::with_template(style).expect("the template is well-formed");
    let bar = ProgressBar::with_draw_target(Some(total), target);
    bar.with_style(style.progress_chars("=> ")).with_prefix(what)
}

/// A progress bar that also shows the current throughput. It is cleared on drop.
#[derive(Debug)]
pub struct ThroughputBar {
    bar: ProgressBar,
    seen: (Instant, u64, u64),
}

impl ThroughputBar {
    /// Creates a progress bar for `total` records with the label `what`, or returns `None` if
    /// stderr is not a terminal.
    pub fn new(what: &'static str, total: u64) -> Option<Self> {
        let bar = bar(what, total);
        if bar.is_hidden() {
            return None;
        }
        let style = "{prefix:<12} [{bar:30}] {human_pos}/{human_len}  {msg}";
        let style = ProgressStyle::with_template(style).expect("the template is well-formed");
        let bar = bar.with_style(style.progress_chars("=> "));
        Some(Self { bar, seen: (Instant::now(), 0, 0) })
    }

    /// Sets the total numbers of records and bytes processed so far, and shows the throughput since
    /// the previous call.
    pub fn reach(&mut self, records: u64, bytes: u64) {
        let (before, records_then, bytes_then) = self.seen;
        let seconds = before.elapsed().as_secs_f64();
        if seconds > 0.0 {
            let records_per_s = (records - records_then) as f64 / seconds;
            let mb_per_s = (bytes - bytes_then) as f64 / seconds / 1e6;
            let now = thousands(records_per_s as u64);
            self.bar.set_message(format!("{now} records/s  {mb_per_s:.1} MB/s"));
        }
        self.bar.set_position(records);
        self.seen = (Instant::now(), records, bytes);
    }
}

/// Reports the progress of one phase of a command, such as "producing".
#[derive(Debug)]
pub struct Step {
    bar: ProgressBar,
    plain: bool,
    what: &'static str,
    total: u64,
    /// How many of the 25%, 50% and 75% marks have been printed. Used only if stderr is not a
    /// terminal.
    reported: u64,
    began: Instant,
}

impl Step {
    /// Starts a step of `total` items. Nothing is shown before the first [`Step::reach`].
    pub fn new(what: &'static str, total: u64) -> Self {
        let plain = !stderr().is_terminal();
        Self { bar: bar(what, total), plain, what, total, reported: 0, began: Instant::now() }
    }

    /// Reports that `done` items are complete.
    pub fn reach(&mut self, done: u64) {
        self.bar.set_position(done);
        let quarter = done * 4 / self.total.max(1);
        // Print nothing at 100%, because `end` prints the final line.
        if self.plain && quarter > self.reported && done < self.total {
            self.reported = quarter;
            eprintln!("{}: {} of {}", self.what, thousands(done), thousands(self.total));
        }
    }

    /// Prints a status line above the progress bar.
    pub fn say(&self, line: &str) {
        if self.plain { eprintln!("{line}") } else { self.bar.suspend(|| eprintln!("{line}")) }
    }

    /// Ends the step with a line that says how long it took.
    pub fn end(self, done: u64) {
        self.bar.finish_and_clear();
        let seconds = self.began.elapsed().as_secs_f64();
        eprintln!("{}: {} in {seconds:.1} s", self.what, thousands(done));
    }
}
