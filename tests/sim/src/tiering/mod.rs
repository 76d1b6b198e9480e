//! Every topic of the run is tiered, on a faulty object store. So all other invariants also cover
//! uploads, eviction and remote reads.
//!
//! | Invariant | What must hold |
//! |---|---|
//! | `objects_never_change` | No object is overwritten with other bytes. |
//! | `needed_objects_stay` | No object is deleted while the newest manifest in the store names it. |
//! | `offsets_are_local_or_remote` | A leader's log starts no later than its archive ends, unless a fault took its file and the status says so. |
//! | `archives_catch_up` | After the healing, everything is uploaded and intact, no garbage is left, and no guard has tripped. |
//! | `restores_are_exact` | A new cluster, itself under faults, has the same records at the same offsets. |
//! | `mistakes_are_refused` | An older copy of the disks, a leftover rehearsal and a broker with another store change no upload. |

mod disaster;
mod mistakes;
mod store;

use std::time::Duration;

use tidelog_client::admin::NewTopic;
use tidelog_client::remote::{CheckOptions, Remote, RemotePartition};
use tidelog_client::{Offset, TopicPartition};
use tokio::time::{sleep, timeout};

pub(crate) use self::disaster::{lose_cluster, loses_cluster};
pub(crate) use self::store::SimStore;
use crate::dice::Dice;
use crate::plan::Plan;
use crate::torn_tail_wait::Needs;
use crate::transactions::ACCOUNTS;
use crate::trimming::LEDGER;
use crate::viewing::VIEW;
use crate::workload::{Failure, Stage, TOPIC, now};

const INTERVAL: Duration = Duration::from_secs(1);
/// How long a step may take in a healthy cluster.
const STEP_WITHIN: Duration = Duration::from_secs(40);

/// Adds the configs of a tiered topic, if the plan has those.
pub(crate) fn configure(plan: &Plan, topic: NewTopic) -> NewTopic {
    if !plan.tiering {
        return topic;
    }
    let mut dice = Dice::new(plan.seed, "tiered configs");
    let (limit, value) = dice.pick(&[
        ("local.retention.bytes", "0"),
        ("local.retention.bytes", "16384"),
        ("local.retention.ms", "3000"),
    ]);
    topic
        .config("remote.storage.enable", "true")
        .config(limit, value)
        .config("remote.upload.interval.ms", dice.pick(&["500", "2000", "4000"]))
}

/// The topics that stop changing when the load ends.
fn settled_topics(plan: &Plan) -> Vec<&'static str> {
    let all =
        [(true, TOPIC), (plan.trims, LEDGER), (plan.transactions, ACCOUNTS), (plan.views, VIEW)];
    all.into_iter().filter_map(|(is_there, topic)| is_there.then_some(topic)).collect()
}

async fn check_backup(remote: &Remote) -> Result<(), Failure> {
    remote
        .check_backup()
        .await?
        .problems
        .into_iter()
        .next()
        .map_or(Ok(()), |problem| Err(problem.into()))
}

impl Stage {
    pub(crate) async fn watch_archives(self) -> Result<(), Failure> {
        self.opened().await;
        let remote = self.client("archivist").await.remote();
        while now() < self.plan.end {
            if let Ok(Ok(status)) = timeout(INTERVAL * 5, remote.status(&[])).await {
                for partition in status.topics.iter().flat_map(|topic| &topic.partitions) {
                    if partition.local.as_ref().map(|local| local.start)
                        > partition.remote.as_ref().map(|remote| remote.end)
                        && !self.reports_lost_file(partition)
                    {
                        self.history
                            .violated("offsets_are_local_or_remote", format!("{partition:?}"));
                    }
                }
            }
            sleep(INTERVAL).await;
        }
        self.wait_until_well(Needs::Everything).await;
        self.until_ok("archives_catch_up", async || self.check_archives(&remote).await).await;
        Ok(())
    }

    /// Whether a fault has taken a file from a partition with this number, and the status names the
    /// missing records. A replica may lead while it restores them.
    fn reports_lost_file(&self, partition: &RemotePartition) -> bool {
        let folder_end = format!("-{}/", partition.partition);
        let lost_file = self.history.lock().lost_file.clone();
        lost_file.is_some_and(|path| path.to_string_lossy().contains(&folder_end))
            && partition.problem.as_ref().is_some_and(|problem| problem.contains("are missing"))
    }

    /// Returns the partitions, each with the number of offsets that its leader has evicted.
    async fn check_uploaded(&self, remote: &Remote) -> Result<Vec<(TopicPartition, u64)>, Failure> {
        let topics: Result<Vec<_>, _> =
            settled_topics(&self.plan).into_iter().map(str::parse).collect();
        let mut all = Vec::new();
        for topic in remote.status(&topics?).await?.topics {
            for partition in topic.partitions {
                let name =
                    TopicPartition { topic: topic.name.clone(), partition: partition.partition };
                let uploaded = partition
                    .remote
                    .clone()
                    .zip(partition.local.clone())
                    .filter(|(remote, local)| remote.end == local.end);
                let (offsets, local) = uploaded.ok_or_else(|| format!("{name}: {partition:?}"))?;
                all.push((name, local.start.0 - offsets.start.0));
            }
        }
        Ok(all)
    }

    async fn check_archives(&self, remote: &Remote) -> Result<(), Failure> {
        let mut options = CheckOptions::default();
        options.read = true;
        let partitions = self.check_uploaded(remote).await?;
        for (name, _) in &partitions {
            let checked = remote.check(name, Offset::ZERO, options).await?;
            if !checked.problems.is_empty()
                || !checked.orphaned.is_empty()
                || checked.unreferenced > 0
            {
                return Err(format!("{name}: {checked:?}").into());
            }
        }
        check_backup(remote).await?;
        let evicted = partitions.iter().map(|(_, evicted)| evicted).sum();
        self.history.lock().tiering.count("records only in the store", evicted);
        Ok(())
    }

    /// Repeats a step until it succeeds, or has taken too long.
    async fn until_ok<T>(
        &self,
        invariant: &'static str,
        step: impl AsyncFn() -> Result<T, Failure>,
    ) -> Option<T> {
        let deadline = now() + STEP_WITHIN;
        loop {
            match timeout(STEP_WITHIN / 2, step())
                .await
                .unwrap_or_else(|elapsed| Err(elapsed.into()))
            {
                Ok(result) => return Some(result),
                Err(err) if now() >= deadline => {
                    self.history.violated(invariant, err.to_string());
                    return None;
                }
                Err(err) => self.trace.line(format_args!("archivist {err}")),
            }
            sleep(INTERVAL).await;
        }
    }
}
