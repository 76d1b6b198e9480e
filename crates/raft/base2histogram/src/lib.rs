//! A no-op replacement for the `base2histogram` crate, which openraft uses for its statistics.
//! Tidelog never reads those statistics, and does not enable the openraft feature that exposes
//! them.
//!
//! The real crate computes 26 MiB of tables in each process, and each Raft group fills 15
//! histograms. This replacement discards every value.

use std::fmt;
use std::marker::PhantomData;

/// A histogram that stores nothing.
#[derive(Clone, Debug, Default, PartialEq, Eq)]
pub struct Histogram<T = ()>(PhantomData<T>);

impl<T> Histogram<T> {
    /// Creates a histogram, which always stays empty.
    #[must_use]
    pub const fn new() -> Self {
        Self(PhantomData)
    }

    /// Discards a value.
    pub const fn record(&mut self, _: u64) {}

    /// Discards a value and the number of times that it occurred.
    pub const fn record_n(&mut self, _: u64, _: u64) {}

    /// Returns all zeros, because no value is stored.
    #[must_use]
    pub fn percentile_stats(&self) -> PercentileStats {
        PercentileStats::default()
    }
}

/// The percentiles of a histogram, which are always zero.
#[derive(Clone, Copy, Debug, Default, PartialEq, Eq)]
#[expect(missing_docs, reason = "the field names are self-explanatory")]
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

/// A chart that prints nothing.
#[derive(Clone, Debug, Default)]
pub struct AsciiChart;

impl AsciiChart {
    /// Creates an empty chart.
    #[must_use]
    pub const fn new() -> Self {
        Self
    }

    /// Returns the chart unchanged.
    #[must_use]
    pub fn add(self, _: &str, _: Histogram) -> Self {
        self
    }

    /// Returns the chart unchanged.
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
