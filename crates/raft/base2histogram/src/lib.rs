//! Stands in for the crate of this name, by which openraft counts what nobody here reads: its
//! statistics can be asked for only with a feature that is not enabled.
//!
//! The real one computes 26 MiB of tables in each process, and each Raft group fills 15 histograms.
//! What is counted here is forgotten.

use std::fmt;
use std::marker::PhantomData;

/// A histogram without memory.
#[derive(Clone, Debug, Default, PartialEq, Eq)]
pub struct Histogram<T = ()>(PhantomData<T>);

impl<T> Histogram<T> {
    /// An empty one, as all are.
    #[must_use]
    pub const fn new() -> Self {
        Self(PhantomData)
    }

    /// Forgets a value.
    pub const fn record(&mut self, _: u64) {}

    /// Forgets a value that came several times.
    pub const fn record_n(&mut self, _: u64, _: u64) {}

    /// What was recorded: nothing.
    #[must_use]
    pub fn percentile_stats(&self) -> PercentileStats {
        PercentileStats::default()
    }
}

/// Percentiles of nothing.
#[derive(Clone, Copy, Debug, Default, PartialEq, Eq)]
#[expect(missing_docs, reason = "they are what they are called")]
pub struct PercentileStats {
    pub samples: u64,
    pub p0_1: u64,
    pub p1: u64,
    pub p5: u64,
    pub p10: u64,
    pub p50: u64,
    pub p90: u64,
    pub p99: u64,
    pub p99_9: u64,
}

impl fmt::Display for PercentileStats {
    fn fmt(&self, _: &mut fmt::Formatter<'_>) -> fmt::Result {
        Ok(())
    }
}

/// A chart of nothing.
#[derive(Clone, Debug, Default)]
pub struct AsciiChart;

impl AsciiChart {
    /// An empty one.
    #[must_use]
    pub const fn new() -> Self {
        Self
    }

    /// The same chart.
    #[must_use]
    pub fn add(self, _: &str, _: Histogram) -> Self {
        self
    }

    /// The same chart.
    #[must_use]
    pub const fn detailed(&self) -> &Self {
        self
    }
}

impl fmt::Display for AsciiChart {
    fn fmt(&self, _: &mut fmt::Formatter<'_>) -> fmt::Result {
        Ok(())
    }
}
