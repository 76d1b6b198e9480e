//! The demo's report, as text and as JSON.

use std::fmt;
use std::time::Duration;

use serde::Serialize;
use tidelog_terminal::thousands;

use super::LoadStats;
use crate::audit::Verdict;

/// The outcome of one run.
#[derive(Clone, Debug, Serialize)]
pub struct Report {
    /// The audit's result. Its fields are flattened into the JSON object.
    #[serde(flatten)]
    pub verdict: Verdict,
    /// Whether the audit passed.
    pub holds: bool,
    /// Sends that ended with an error.
    pub failed: u64,
    /// The messages of the first few send errors.
    pub failures: Vec<String>,
    /// The leader that was killed under load, flattened into the JSON object. `None` with
    /// `--existing`.
    #[serde(flatten)]
    pub kill: Option<Kill>,
    /// The longest time between two consecutive acks from the same partition, in milliseconds. If
    /// the demo killed a leader, only that leader's partition is measured, starting at its last ack
    /// before the kill. Otherwise all partitions are measured.
    pub gap_ms_max: f64,
    /// Acked records per second, including the failover pause.
    pub records_per_s: f64,
    /// Throughput of acked keys and values over the same period, in 10^6 bytes per second.
    pub mb_per_s: f64,
    /// The duration of the produce phase in seconds.
    pub produce_s: f64,
    /// Each broker's fsync statistics. Empty with `--existing`.
    #[serde(skip_serializing_if = "Vec::is_empty")]
    pub brokers: Vec<BrokerReport>,
    /// The seed used to generate the records.
    pub seed: u64,
    /// The run's parameters. All but the broker count appear as top-level fields in the JSON.
    #[serde(flatten)]
    pub shape: Shape,
}

/// A leader that was killed.
#[derive(Clone, Copy, Debug, Serialize)]
pub struct Kill {
    /// The partition.
    #[serde(rename = "killed_partition")]
    pub partition: u32,
    /// The broker that was killed.
    #[serde(rename = "killed_broker")]
    pub broker: u32,
    /// The partition's leader when the killed broker was restarted, if there was one.
    pub new_leader: Option<u32>,
    /// The partition's unacked records at the time of the kill.
    #[serde(rename = "in_flight_at_kill")]
    pub in_flight: u64,
}

/// The parameters of a run.
#[derive(Clone, Debug, Serialize)]
pub struct Shape {
    /// The number of brokers.
    #[serde(skip)]
    pub brokers: u32,
    /// The topic.
    pub topic: String,
    /// The number of partitions.
    pub partitions: u32,
    /// The replication factor.
    pub replicas: u32,
    /// The number of producers.
    pub producers: u32,
}

/// A broker's fsync statistics, summed across restarts during the produce phase.
#[derive(Clone, Debug, Serialize)]
pub struct BrokerReport {
    /// The broker.
    pub broker: u32,
    /// Calls of fdatasync or fsync.
    pub fdatasync_calls: u64,
    /// The bytes made durable by those calls.
    pub synced_bytes: u64,
}

impl Report {
    /// Creates a report without failover or fsync statistics.
    pub(super) fn new(
        verdict: Verdict,
        stats: &LoadStats,
        pause: Duration,
        seed: u64,
        shape: Shape,
    ) -> Self {
        let produce_s = stats.last_ack().as_secs_f64();
        Self {
            holds: verdict.holds() && stats.acked() == verdict.acked,
            verdict,
            failed: stats.failed(),
            failures: stats.failures(),
            kill: None,
            gap_ms_max: pause.as_secs_f64() * 1e3,
            records_per_s: stats.acked() as f64 / produce_s,
            mb_per_s: stats.acked_bytes() as f64 / 1e6 / produce_s,
            produce_s,
            brokers: Vec::new(),
            seed,
            shape,
        }
    }

    /// One JSON object on one line.
    #[must_use]
    pub fn to_json(&self) -> String {
        serde_json::to_string(self).expect("a report serializes to JSON")
    }
}

impl fmt::Display for Report {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        let Shape { brokers, topic, partitions, replicas, producers } = &self.shape;
        writeln!(f, "What happened")?;
        writeln!(
            f,
            "  {brokers} brokers, topic {topic} with {partitions} partitions of {replicas} replicas, \
             {producers} producers"
        )?;
        self.happened(f)?;
        writeln!(f, "\nAudit")?;
        let verdict = &self.verdict;
        let counts = [
            ("sent", verdict.sent),
            ("acked", verdict.acked),
            ("read", verdict.read),
            ("lost", verdict.lost),
            ("duplicated", verdict.duplicated),
            ("out of order", verdict.out_of_order),
        ];
        for (name, count) in counts {
            writeln!(f, "  {name:<14}{:>12}", thousands(count))?;
        }
        // Show the less common fault counts only if they are non-zero.
        let rare = [
            ("changed", verdict.changed),
            ("gaps", verdict.gaps),
            ("invented", verdict.invented),
            ("retracted", verdict.retracted),
            ("failed sends", self.failed),
        ];
        for (name, count) in rare.into_iter().filter(|(_, count)| *count > 0) {
            writeln!(f, "  {name:<14}{:>12}", thousands(count))?;
        }
        let sentences = verdict.examples.iter().chain(&self.failures);
        sentences.into_iter().try_for_each(|sentence| writeln!(f, "    {sentence}"))?;
        writeln!(f, "\nPerformance")?;
        let pause = match self.kill {
            Some(kill) => format!("longest pause of {topic}/{}", kill.partition),
            None => "longest pause of a partition".to_owned(),
        };
        writeln!(f, "  {pause:<28}{:>10.0} ms", self.gap_ms_max)?;
        writeln!(
            f,
            "  {:<28}{:>10} records/s   {:.1} MB/s",
            "produced and acked",
            thousands(self.records_per_s as u64),
            self.mb_per_s
        )?;
        for broker in &self.brokers {
            writeln!(
                f,
                "  {:<28}{:>10} fdatasync calls   {:.1} MB synced",
                format!("broker {}", broker.broker),
                thousands(broker.fdatasync_calls),
                broker.synced_bytes as f64 / 1e6
            )?;
        }
        let sentence = if self.holds {
            "Audit passed: every acked record was read back exactly once, in order."
        } else {
            "AUDIT FAILED."
        };
        write!(f, "\n{sentence}")
    }
}

impl Report {
    /// Writes the lines that describe which brokers were killed.
    fn happened(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        let Shape { brokers, topic, .. } = &self.shape;
        let Some(kill) = self.kill else {
            return writeln!(f, "  no broker was killed; a new process read the topic back");
        };
        write!(
            f,
            "  broker {}, leader of {topic}/{}, was killed with {} records in flight",
            kill.broker,
            kill.partition,
            thousands(kill.in_flight),
        )?;
        match kill.new_leader {
            Some(leader) => writeln!(f, "; broker {leader} took over")?,
            None => writeln!(f)?,
        }
        writeln!(
            f,
            "  all {brokers} brokers were then killed and restarted; a new process read the \
             topic back"
        )
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    fn report(lost: u64) -> Report {
        let verdict =
            Verdict { sent: 200_000, acked: 200_000, read: 200_000, lost, ..Verdict::default() };
        Report {
            holds: verdict.holds(),
            verdict,
            failed: 0,
            failures: Vec::new(),
            kill: Some(Kill { partition: 1, broker: 2, new_leader: Some(3), in_flight: 4_211 }),
            gap_ms_max: 412.5,
            records_per_s: 98_123.4,
            mb_per_s: 21.25,
            produce_s: 2.04,
            brokers: vec![BrokerReport {
                broker: 1,
                fdatasync_calls: 1_234,
                synced_bytes: 48_200_000,
            }],
            seed: 7,
            shape: Shape {
                brokers: 3,
                topic: "orders".to_owned(),
                partitions: 3,
                replicas: 3,
                producers: 4,
            },
        }
    }

    #[test]
    fn report_is_read_at_a_glance() {
        let text = report(0).to_string();
        for line in [
            "  sent               200,000\n",
            "  lost                     0\n",
            "killed with 4,211 records in flight; broker 3 took over\n",
            "longest pause of orders/1          412 ms\n",
            "Audit passed",
        ] {
            assert!(text.contains(line), "{line:?} is not in\n{text}");
        }
        assert!(!text.contains("gaps"), "{text}");
        assert!(report(1).to_string().ends_with("AUDIT FAILED."));
    }

    #[test]
    fn json_has_what_programs_look_for() {
        let json: serde_json::Value = serde_json::from_str(&report(0).to_json()).unwrap();
        for field in [
            "sent",
            "acked",
            "read",
            "lost",
            "duplicated",
            "out_of_order",
            "gap_ms_max",
            "records_per_s",
        ] {
            assert!(json[field].is_number(), "{field}");
        }
        assert_eq!(json["holds"], true);
        assert_eq!(json["brokers"][0]["fdatasync_calls"], 1_234);
        for (field, value) in [("killed_partition", 1), ("killed_broker", 2), ("new_leader", 3)] {
            assert_eq!(json[field], value, "{field}");
        }
        assert_eq!((&json["in_flight_at_kill"], &json["topic"]), (&4_211.into(), &"orders".into()));
    }

    #[test]
    fn report_omits_failover_if_no_broker_was_killed() {
        let report = Report { kill: None, brokers: Vec::new(), ..report(0) };
        let text = report.to_string();
        assert!(
            text.contains("\n  no broker was killed; a new process read the topic back\n"),
            "{text}"
        );
        assert!(text.contains("longest pause of a partition"), "{text}");
        assert!(!text.contains("fdatasync") && !text.contains("took over"), "{text}");
        let json: serde_json::Value = serde_json::from_str(&report.to_json()).unwrap();
        for field in ["killed_broker", "in_flight_at_kill", "brokers"] {
            assert!(json.get(field).is_none(), "{field}: {json}");
        }
    }
}
