//! The results of the `produce`, `consume` and `e2e` benchmarks.

use std::time::Duration;

use serde::Serialize;
use tidelog_terminal::Page;

use super::latency::{Latencies, Percentiles};
use super::options::LoadArgs;
use super::progress::Counter;
use super::topic::Topic;

/// The throughput of a run.
#[derive(Clone, Copy, Debug, Serialize)]
pub(super) struct Rate {
    pub(super) records: u64,
    /// The total size of the record values.
    pub(super) bytes: u64,
    pub(super) seconds: f64,
    pub(super) records_per_s: f64,
    /// 10^6 bytes of values per second.
    pub(super) mb_per_s: f64,
}

impl Rate {
    pub(super) fn new(counter: &Counter, took: Duration) -> Self {
        let (records, bytes) = (counter.records(), counter.bytes());
        let seconds = took.as_secs_f64();
        Self {
            records,
            bytes,
            seconds,
            records_per_s: records as f64 / seconds,
            mb_per_s: bytes as f64 / seconds / 1e6,
        }
    }

    /// The labels and values for text output.
    pub(super) fn properties(&self) -> [(&'static str, String); 4] {
        [
            ("records", self.records.to_string()),
            ("seconds", format!("{:.2}", self.seconds)),
            ("records/s", format!("{:.0}", self.records_per_s)),
            ("MB/s", format!("{:.1}", self.mb_per_s)),
        ]
    }
}

/// The throughput and latency of a run.
#[derive(Debug, Serialize)]
pub(super) struct Measured {
    pub(super) topic: String,
    pub(super) partitions: u32,
    pub(super) clients: u32,
    /// The size of each value. Omitted if the benchmark wrote no records.
    #[serde(skip_serializing_if = "Option::is_none")]
    pub(super) value_bytes: Option<u32>,
    #[serde(flatten)]
    pub(super) rate: Rate,
    #[serde(flatten)]
    pub(super) latency: Percentiles,
    /// Whether the records read back matched those written. Omitted without `--verify`.
    #[serde(skip_serializing_if = "Option::is_none")]
    pub(super) verified: Option<bool>,
}

impl Measured {
    /// The results of a run that wrote the records itself and did not verify them.
    pub(super) fn new(topic: &Topic, load: &LoadArgs, rate: Rate, latencies: &Latencies) -> Self {
        Self {
            topic: topic.name.to_string(),
            partitions: topic.partitions,
            clients: load.clients,
            value_bytes: Some(load.size),
            rate,
            latency: latencies.percentiles(),
            verified: None,
        }
    }

    /// Formats the results as text.
    pub(super) fn page(&self) -> Page {
        let page = Page::new()
            .properties(self.rate.properties().into_iter().chain(self.latency.properties()));
        match self.verified {
            None => page,
            Some(true) => page.verdict(true, "verified: all records were read back unchanged"),
            Some(false) => page
                .verdict(false, "verification failed: the records read differ from those written"),
        }
    }
}
