//! What happened, line by line: the proof that a seed repeats itself.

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

/// How much a trace holds. The run is the same either way.
#[derive(Clone, Copy, Debug, Default, PartialEq, Eq)]
pub(crate) enum Detail {
    /// Faults, calls of clients and what brokers log: all that invariants read.
    Events,
    /// Also every message, and every operation of a disk.
    #[default]
    Operations,
}

impl Trace {
    /// An empty one.
    pub(crate) fn new(detail: Detail) -> Self {
        Self { text: Arc::default(), detail }
    }

    /// How much it holds.
    pub(crate) const fn detail(&self) -> Detail {
        self.detail
    }

    fn text(&self) -> MutexGuard<'_, String> {
        // Lines are whole or absent: a panic between two of them spoils nothing.
        self.text.lock().unwrap_or_else(PoisonError::into_inner)
    }

    /// A copy of all lines, unless somebody adds one now.
    pub(crate) fn try_text(&self) -> Option<String> {
        self.text.try_lock().ok().map(|text| text.clone())
    }

    /// Adds a line, behind the simulated time.
    pub(crate) fn line(&self, what: fmt::Arguments<'_>) {
        self.at(turmoil::sim_elapsed().unwrap_or_default(), what);
    }

    /// Adds a line about a message or an operation of a disk, if it holds such.
    pub(crate) fn operation(&self, what: fmt::Arguments<'_>) {
        if self.detail == Detail::Operations {
            self.line(what);
        }
    }

    /// Adds a line of outside the simulation, behind its time.
    pub(crate) fn at(&self, time: Duration, what: fmt::Arguments<'_>) {
        writeln!(self.text(), "{:>10} {what}", time.as_micros()).expect("a string takes any text");
    }

    /// Looks at all lines so far.
    pub(crate) fn look<T>(&self, look: impl FnOnce(&str) -> T) -> T {
        look(&self.text())
    }
}

/// Bytes as a trace shows them: their length and CRC, which are worked out only then.
pub(crate) struct Digest<'a>(pub(crate) &'a [IoSlice<'a>]);

impl fmt::Display for Digest<'_> {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        let bytes: usize = self.0.iter().map(|slice| slice.len()).sum();
        let crc = self.0.iter().fold(0, |crc, slice| crc32c::crc32c_append(crc, slice));
        write!(f, "{bytes} {crc:08x}")
    }
}
