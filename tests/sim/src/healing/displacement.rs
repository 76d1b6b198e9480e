//! With the default timers, a broker is lost while slow copies even out the load.

use std::time::Duration;

use futures_util::future::try_join_all;
use tidelog_client::admin::{NewTopic, PartitionMove};
use tidelog_client::{BoxError, BrokerId, Client, PartitionId, Record, TopicPartition};
use tidelog_types::sync::MutexExt;
use tokio::time::sleep;

use super::World;
use super::progress::CHECKS;
use super::scenario::Breakage;
use crate::workload::{TOPIC, now};

/// The partitions of the topic that is evened out. At `SLOW_RATE`, their copies keep gaining for
/// longer than `replicas.rebuild_after`.
const PARTITIONS: u32 = 4;
const RECORDS: usize = 96;
const RECORD_BYTES: usize = 64 << 10;
const SLOW_RATE: u64 = 4 << 10;

/// The spare broker that gets a replica by hand, and is then lost.
const LOST: u32 = 4;
const PINNED: &str = "pinned";

/// The default `replicas.rebuild_after`, and the time for the controller to act.
const REBUILD_AFTER: Duration = Duration::from_secs(15 * 60);
const ACTS_WITHIN: Duration = Duration::from_secs(10);

impl World {
    pub(super) async fn check_displacement(&self, client: &Client) -> Result<(), BoxError> {
        self.create(client, NewTopic::new(TOPIC.parse()?).partitions(PARTITIONS)).await?;
        self.create(client, NewTopic::new(PINNED.parse()?)).await?;
        let producer = client.producer().build().await?;
        let partitions = (0..PARTITIONS).map(|number| (TOPIC, number)).chain([(PINNED, 0)]);
        for (topic, number) in partitions {
            let record = Record::to(topic).partition(PartitionId(number));
            let records = std::iter::repeat_n(record.value(vec![b'.'; RECORD_BYTES]), RECORDS);
            try_join_all(records.map(|record| producer.send(record))).await?;
        }
        self.add_spares(client).await;
        let partition = TopicPartition { topic: PINNED.parse()?, partition: PartitionId(0) };
        let replicas = [1, 2, LOST].map(BrokerId).into();
        client.admin().move_partitions([PartitionMove { partition, replicas }]).await?;
        sleep(Duration::from_secs(30)).await;
        self.change_setting(client, "replicas.move_rate_max", SLOW_RATE.to_string()).await;
        while self.copies(client, "evenness", TOPIC).await? == 0 {
            sleep(ACTS_WITHIN).await;
        }
        self.break_broker(LOST, Breakage::Dead, "");
        sleep(REBUILD_AFTER - ACTS_WITHIN).await;
        if self.copies(client, "evenness", TOPIC).await? == 0 {
            return Err("no optional copy is left that a rebuild could displace".into());
        }
        sleep(2 * ACTS_WITHIN).await;
        for _ in 0..30 {
            let rebuilds = self.copies(client, "rebuild", PINNED).await?;
            let optional = self.copies(client, "evenness", TOPIC).await?;
            if (rebuilds, optional) != (1, 0) {
                let what =
                    format!("{rebuilds} rebuilds and {optional} optional copies at {:?}", now());
                self.history.violated("rebuilds_come_first", what);
            }
            sleep(Duration::from_secs(1)).await;
        }
        self.change_setting(client, "replicas.move_rate_max", "0".to_owned()).await;
        sleep(Duration::from_secs(300)).await;
        let health = client.admin().health().await?;
        if health.under_replicated_count > 0 || self.copies(client, "rebuild", PINNED).await? > 0 {
            self.history.violated("healing_finishes", health.summary);
        }
        Ok(())
    }

    /// Counts the running copies of `topic` that have this reason.
    async fn copies(&self, client: &Client, reason: &str, topic: &str) -> Result<usize, BoxError> {
        self.figures.locked().count(CHECKS, 1);
        let mut copies = client.admin().balancer_status().await?.copies;
        copies.retain(|copy| copy.reason.as_deref() == Some(reason));
        copies.retain(|copy| copy.partition.topic.as_str() == topic);
        Ok(copies.len())
    }
}
