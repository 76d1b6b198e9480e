//! Measures the resource usage of a cluster's brokers.

use std::io;
use std::time::Duration;

use tidelog_terminal::Failure;
use tokio::time::{Instant, sleep};

use super::Idle;
use crate::bench::process::{cpu_time, disk_bytes, open_files};
use crate::local::{Broker, LocalCluster};

const MIB: f64 = (1 << 20) as f64;

/// The total open files and disk usage of all brokers.
#[derive(Clone, Copy, Debug, Default)]
pub(super) struct Usage {
    pub(super) open_files: u64,
    pub(super) disk_bytes: u64,
}

impl Usage {
    pub(super) fn of(cluster: &LocalCluster) -> Result<Self, Failure> {
        let mut all = Self::default();
        for broker in cluster.brokers() {
            all.open_files += with_context(broker, open_files(pid(broker)?))?;
            all.disk_bytes += with_context(broker, disk_bytes(broker.data_dir()))?;
        }
        Ok(all)
    }

    /// Returns the growth in disk bytes and open files per replica since `before`. Usage can shrink
    /// for unrelated reasons, so the results are clamped at zero.
    pub(super) fn per_replica(&self, before: &Self, replicas: u64) -> (f64, f64) {
        let each = |now: u64, before: u64| now.saturating_sub(before) as f64 / replicas as f64;
        (each(self.disk_bytes, before.disk_bytes), each(self.open_files, before.open_files))
    }
}

/// Measures the resource usage of each broker over the period `within`.
pub(super) async fn idle(cluster: &LocalCluster, within: Duration) -> Result<Vec<Idle>, Failure> {
    let cpu =
        || cluster.brokers().iter().map(|broker| with_context(broker, cpu_time(pid(broker)?)));
    let (begun, before) = (Instant::now(), cpu().collect::<Result<Vec<_>, _>>()?);
    sleep(within).await;
    let (took, after) = (begun.elapsed(), cpu().collect::<Result<Vec<_>, _>>()?);
    let used = before.iter().zip(after).map(|(before, after)| after.saturating_sub(*before));
    let each = cluster.brokers().iter().zip(used).map(|(broker, used)| {
        Ok(Idle {
            broker: broker.id(),
            cpu_percent: used.as_secs_f64() / took.as_secs_f64() * 100.0,
            rss_mib: resident_mib(broker)?,
            open_files: with_context(broker, open_files(pid(broker)?))?,
            disk_bytes: with_context(broker, disk_bytes(broker.data_dir()))?,
        })
    });
    each.collect()
}

/// Returns a broker's resident memory in MiB.
pub(super) fn resident_mib(broker: &Broker) -> Result<f64, Failure> {
    let bytes = broker.resident_bytes();
    let bytes = bytes.ok_or_else(|| usage_error(broker, "the broker is not running"))?;
    Ok(bytes as f64 / MIB)
}

fn pid(broker: &Broker) -> Result<u32, Failure> {
    broker.pid().ok_or_else(|| usage_error(broker, "the broker is not running"))
}

fn with_context<T>(broker: &Broker, found: io::Result<T>) -> Result<T, Failure> {
    found.map_err(|err| usage_error(broker, err))
}

fn usage_error(broker: &Broker, why: impl std::fmt::Display) -> Failure {
    Failure::new(format!("cannot measure the resource usage of broker {}: {why}", broker.id()))
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn usage_per_replica_is_the_growth_since_the_baseline() {
        let before = Usage { open_files: 40, disk_bytes: 1_000 };
        let now = Usage { open_files: 64, disk_bytes: 25_000 };
        assert_eq!(now.per_replica(&before, 24), (1_000.0, 1.0));
        assert_eq!(before.per_replica(&now, 24), (0.0, 0.0));
    }
}
