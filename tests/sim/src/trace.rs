//! A line-by-line record of a run. Comparing traces verifies that a seed is deterministic.

use std::fmt::{self, Write as _};
use std::io::IoSlice;
use std::sync::{Arc, Mutex, MutexGuard, PoisonError};
use std::time::Duration;

/// The trace of one run. Clones write to the same one.
#[derive(Clone, Debug, Default)]
pub(crate) struct Trace {
    text: Arc<Mutex<String>>,
    detail: Detail,
}

/// The level of detail of a trace. It does not affect the run.
#[derive(Clone, Copy, Debug, Default, PartialEq, Eq)]
pub(crate) enum Detail {
    /// Faults, client calls and broker logs: everything that the invariants need.
    Events,
    /// Also every network message and disk operation.
    #[default]
    Operations,
}

impl Trace {
    pub(crate) fn new(detail: Detail) -> Self {
        Self { text: Arc::default(), detail }
    }

    pub(crate) const fn detail(&self) -> Detail {
        self.detail
    }

    fn text(&self) -> MutexGuard<'_, String> {
        // Ignore poisoning: a panic between two lines leaves the text valid.
        self.text.lock().unwrap_or_else(PoisonError::into_inner)
    }

    /// Returns a copy of the trace, or `None` if it is locked.
    pub(crate) fn try_text(&self) -> Option<String> {
        self.text.try_lock().ok().map(|text| text.clone())
    }

    /// Adds a line, prefixed with the simulated time.
    pub(crate) fn line(&self, what: fmt::Arguments<'_>) {
        self.at(turmoil::sim_elapsed().unwrap_or_default(), what);
    }

    /// Adds a line about a network or disk operation, if the level of detail includes those.
    pub(crate) fn operation(&self, what: fmt::Arguments<'_>) {
        if self.detail == Detail::Operations {
            self.line(what);
        }
    }

    /// Adds a line with an explicit time, for callers outside a simulated host.
    pub(crate) fn at(&self, time: Duration, what: fmt::Arguments<'_>) {
        writeln!(self.text(), "{:>10} {what}", time.as_micros()).expect("a string takes any text");
    }

    /// Calls `look` with the trace so far.
    pub(crate) fn look<T>(&self, look: impl FnOnce(&str) -> T) -> T {
        look(&self.text())
    }
}

/// Displays bytes as their length and CRC. The CRC is computed only when it is displayed.
pub(crate) struct Digest<'a>(pub(crate) &'a [IoSlice<'a>]);

impl fmt::Display for Digest<'_> {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        let bytes: usize = self.0.iter().map(|slice| slice.len()).sum();
        let crc = self.0.iter().fold(0, |crc, slice| crc32c::crc32c_append(crc, slice));
        write!(f, "{bytes} {crc:08x}")
    }
}
