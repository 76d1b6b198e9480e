//! The declaration of a metric.

/// The Prometheus type of a metric.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub enum Kind {
    /// Only increases. Starts at 0 when the process starts or the replica is opened.
    Counter,
    /// Goes up and down.
    Gauge,
    /// Durations in buckets, in seconds.
    Histogram,
}

impl Kind {
    /// The name in Prometheus' text format.
    #[must_use]
    pub const fn as_str(self) -> &'static str {
        match self {
            Self::Counter => "counter",
            Self::Gauge => "gauge",
            Self::Histogram => "histogram",
        }
    }
}

/// A metric.
#[derive(Debug, PartialEq, Eq)]
pub struct Family {
    /// The name, with its unit.
    pub name: &'static str,
    /// The type.
    pub kind: Kind,
    /// The names of the labels.
    pub labels: &'static [&'static str],
    /// The help text, on one line.
    pub help: &'static str,
}

/// Declares a constant for each metric, and lists all of them in `METRICS`.
#[macro_export]
macro_rules! families {
    ($($chapter:literal { $($ident:ident: $kind:ident $name:literal [$($label:literal),*], $help:literal;)* })*) => {
        $($(pub(crate) const $ident: $crate::metrics::Family = $crate::metrics::Family { name: $name, kind: $crate::metrics::Kind::$kind, labels: &[$($label),*], help: $help };)*)*

        /// The metrics, grouped by their section in `docs/metrics.md`.
        pub const METRICS: &[(&str, &[$crate::metrics::Family])] = &[$(($chapter, &[$($ident),*])),*];
    };
}
