//! Progress: the partitions regain their replicas and take writes in bounded time.

use std::time::Duration;

use tidelog_client::{BoxError, Client, Offset, PartitionId, TopicPartition};
use tidelog_types::sync::MutexExt;
use tokio::time::sleep;

use super::scenario::Limit;
use super::truth::STABLE_FOR;
use super::{CAPPED, CAPPED_BYTES, World};
use crate::workload::now;

/// The name of the counter of progress checks.
pub(super) const CHECKS: &str = "checks of the real state";

/// The time limit from the last fault or remedy. It allows for `replicas.rebuild_after` on two
/// brokers, a stalled copy, and two throttled ones.
const HEALS_WITHIN: Duration = Duration::from_secs(300);

/// A healed cluster must stay so for this long, which also lets its reports be compared.
const STAYS_FOR: Duration = Duration::from_secs(STABLE_FOR.as_secs() + 8);

const CHECK_EVERY: Duration = Duration::from_secs(1);

/// The controller logs this with each rebuild.
const REBUILD: &str = "reason=\"rebuild\"";

impl World {
    pub(super) async fn check_progress(&self, client: &Client) -> Result<(), BoxError> {
        let capped = TopicPartition { topic: CAPPED.parse()?, partition: PartitionId(0) };
        let needs_operator = matches!(self.scenario.limit, Some(Limit::Trimmed | Limit::Raised));
        self.wait_until_healed(needs_operator).await;
        match self.scenario.limit {
            // That is less than a segment.
            Some(Limit::Trimmed) => {
                for (_, trimmed) in
                    client.admin().trim_partitions([(capped, Some(Offset(6)))]).await
                {
                    trimmed?;
                }
                self.wait_for_an_ack().await;
            }
            Some(Limit::Raised) => {
                let raised =
                    ("partition.max.bytes".to_owned(), Some((CAPPED_BYTES * 8).to_string()));
                client.admin().alter_configs(&capped.topic, [raised]).await?;
                self.wait_until_healed(false).await;
            }
            _ => {}
        }
        if self.scenario.host.is_none() && self.trace.look(|text| text.contains(REBUILD)) {
            let what = "a replica was rebuilt, although every broker works".to_owned();
            self.history.violated("healthy_brokers_keep_replicas", what);
        }
        Ok(())
    }

    /// Waits until no partition is offline or under-replicated. With `is_full`, the size-limited
    /// partition must be full, and otherwise none may be.
    pub(super) async fn wait_until_healed(&self, is_full: bool) {
        let (deadline, mut healed_at) = (now() + HEALS_WITHIN, now());
        while now() < healed_at + STAYS_FOR {
            sleep(CHECK_EVERY).await;
            self.figures.locked().count(CHECKS, 1);
            let real = self.real_problems();
            let is_whole = real.offline.is_empty() && real.under_replicated.is_empty();
            if is_whole && real.full.len() == usize::from(is_full) {
                continue;
            }
            healed_at = now();
            if now() >= deadline {
                return self
                    .history
                    .violated("healing_finishes", format!("{real:?} at {:?}", now()));
            }
        }
    }

    async fn wait_for_an_ack(&self) {
        let acks = || self.reality.locked().writes[&format!("{CAPPED}/0")].acks.len();
        let before = acks();
        sleep(Duration::from_secs(10)).await;
        if acks() == before {
            self.history.violated("healing_finishes", "a trim has freed no space".to_owned());
        }
    }
}
