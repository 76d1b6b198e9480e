//! Lets a copy compact or expire records only under a policy that the source has confirmed after them.
//!
//! The controller copies configs every 30 s. Meanwhile, the source may have turned compaction off, and taken
//! records that must all stay.

use std::collections::{BTreeMap, BTreeSet};
use std::sync::Arc;
use std::time::Duration;

use tidelog_core::cluster::Cluster;
use tidelog_core::{Core, Error};
use tidelog_kafka_wire::code;
use tidelog_metadata::{ConfigScope, Machine};
use tidelog_types::sync::MutexExt;
use tidelog_types::{Offset, PartitionId, RaftGroupId};
use tokio::time::sleep;
use tracing::debug;

use crate::link::Link;
use crate::sync::configs::{self, Resource};

/// The pause between noting the ends of the copies and reading the policies. It also lets a change reach
/// the source's broker that is asked.
const INTERVAL: Duration = Duration::from_secs(5);

const POLICY: [&str; 3] = ["cleanup.policy", "min.compaction.lag.ms", "delete.retention.ms"];

/// The ends of partitions, by the name of their topic.
type Ends = BTreeMap<String, Vec<(RaftGroupId, Offset)>>;

/// Runs until the task is aborted.
pub(super) async fn keep_confirming(core: &Arc<Core>, cluster: &Cluster, name: &str) {
    loop {
        let ends = unconfirmed(cluster, &cluster.machine(), name);
        sleep(INTERVAL).await;
        if !ends.is_empty()
            && let Err(err) = Box::pin(confirm(core, name, ends)).await
        {
            debug!(mirror = name, %err, "cannot confirm the source's cleanup policies");
        }
    }
}

/// The partitions that this broker leads and cleans, and whose last records are not confirmed.
fn unconfirmed(cluster: &Cluster, machine: &Machine, name: &str) -> Ends {
    let mut ends = Ends::new();
    for topic in machine.mirrors().unpromoted(name).into_iter().filter_map(|id| machine.topic(id)) {
        let policy = machine.topic_config(topic.id).and_then(|config| config.compaction);
        if policy.is_none() && machine.follows_log_start(topic.id) {
            continue;
        }
        for group in (0..topic.partitions.len() as u32)
            .map(|number| RaftGroupId::new(topic.id, PartitionId(number)))
        {
            let led = cluster.hosted.find(group).filter(|replica| replica.leads());
            let end = led.and_then(|replica| {
                Some(replica.partition()?.watermarks().progress.high_watermark)
            });
            if let Some(end) =
                end.filter(|end| cluster.cleanable.locked().get(&group) != Some(&(*end, policy)))
            {
                ends.entry(topic.name.to_string()).or_default().push((group, end));
            }
        }
    }
    ends
}

async fn confirm(core: &Arc<Core>, name: &str, ends: Ends) -> Result<(), Error> {
    let link = Link::open(core, name).await?;
    let layout = link.layout(Some(Vec::new())).await?;
    let described =
        configs::describe(&link, &layout, Resource::Topic, ends.keys().cloned().collect()).await?;
    let machine = link.cluster.machine();
    for (partitions, result) in
        ends.iter().filter_map(|(topic, partitions)| Some((partitions, described.get(topic)?)))
    {
        let id = partitions[0].0.topic;
        let local = machine.scoped_configs(ConfigScope::Topic(id)).unwrap_or_default();
        let policy = machine.topic_config(id).and_then(|config| config.compaction);
        let differences = configs::differences(&result.configs, &local, &mut BTreeSet::new());
        let differs = |(name, value): &(String, String)| {
            POLICY.contains(&name.as_str())
                && local.iter().any(|config| config.spec.name() == name && config.value() != *value)
        };
        let is_confirmed = match result.error_code {
            code::NONE => !differences.iter().any(differs),
            // The source may have stopped compacting since it hid its configs. Own retention is the
            // operator's choice.
            code::TOPIC_AUTHORIZATION_FAILED => policy.is_none(),
            _ => false,
        };
        if is_confirmed {
            link.cluster
                .cleanable
                .locked()
                .extend(partitions.iter().map(|(group, end)| (*group, (*end, policy))));
        }
    }
    Ok(())
}
