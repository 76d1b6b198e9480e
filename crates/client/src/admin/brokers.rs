//! Drains and removes brokers, and rebalances replicas across the cluster.

use futures_util::FutureExt;
use tidelog_proto::v1;
use tidelog_types::{BrokerId, PartitionId, TopicPartition};

use super::Admin;
use super::decode::{brokers, topic_name};
use crate::Error;
use crate::cluster::ANY_BROKER;

/// A plan that rebalances replicas across brokers.
#[derive(Clone, Debug, PartialEq, Eq)]
#[non_exhaustive]
pub struct Rebalance {
    /// The partitions whose replicas or preferred leader change. At most 1,000 are listed.
    pub moves: Vec<PlannedMove>,
    /// The load of each live broker that is not draining, ordered by broker id.
    pub loads: Vec<PlannedLoad>,
    /// One line for each goal that the plan does not meet.
    pub warnings: Vec<String>,
}

/// The planned reassignment of one partition.
#[derive(Clone, Debug, PartialEq, Eq)]
#[non_exhaustive]
pub struct PlannedMove {
    /// The partition, which may belong to an internal topic.
    pub partition: TopicPartition,
    /// The replicas before the move. The first is the preferred leader.
    pub before: Vec<BrokerId>,
    /// The replicas after the move.
    pub replicas: Vec<BrokerId>,
    /// The size of the partition's log in bytes, if a broker reported it.
    pub log_bytes: u64,
}

/// A broker's load before and after a rebalance.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
#[non_exhaustive]
pub struct PlannedLoad {
    /// The broker.
    pub broker: BrokerId,
    /// The number of replicas on the broker, before and after the rebalance.
    pub replicas: (u64, u64),
    /// The total size in bytes of the broker's logs, before and after the rebalance.
    pub log_bytes: (u64, u64),
    /// The number of partitions that have this broker as their preferred leader, before and after
    /// the rebalance.
    pub leaders: (u64, u64),
}

impl Admin {
    /// Starts moving all replicas off `broker`, and stops placing new ones on it. Returns the
    /// number of replicas to move. The drain continues in the background even if this client exits,
    /// and [`BrokerDescription::replicas`] shows its progress.
    ///
    /// [`BrokerDescription::replicas`]: super::BrokerDescription::replicas
    ///
    /// # Errors
    /// If the broker does not exist, too few brokers would remain for a partition's replication
    /// factor, the others lack room for a live broker's replicas, or no broker can serve the request.
    pub async fn drain_broker(&self, broker: BrokerId) -> Result<u32, Error> {
        self.drain(broker, false).await
    }

    /// Cancels a drain and returns the broker's replica count. The broker keeps its remaining
    /// replicas and can receive new ones. Moves that have already started continue.
    ///
    /// # Errors
    /// If the broker does not exist, or no broker can serve the request.
    pub async fn cancel_drain(&self, broker: BrokerId) -> Result<u32, Error> {
        self.drain(broker, true).await
    }

    async fn drain(&self, broker: BrokerId, cancel: bool) -> Result<u32, Error> {
        let response = self.change(|mut client, timeout_ms| {
            let request = v1::DrainBrokerRequest { broker_id: broker.0, cancel, timeout_ms };
            async move { client.drain_broker(request).await }.boxed()
        });
        Ok(response.await?.replicas)
    }

    /// Permanently removes a drained broker from the cluster. Its process then exits. A broker that
    /// later reuses the id must start with an empty data directory.
    ///
    /// # Errors
    /// If the broker does not exist or is not drained, or no broker can serve the request.
    pub async fn remove_broker(&self, broker: BrokerId) -> Result<(), Error> {
        let response = self.change(|mut client, timeout_ms| {
            let request = v1::RemoveBrokerRequest { broker_id: broker.0, timeout_ms };
            async move { client.remove_broker(request).await }.boxed()
        });
        response.await.map(|_| ())
    }

    /// Rebalances replicas across the live brokers that are not draining, and returns the plan. The
    /// plan first relieves full disks and spreads each partition over the racks. It then evens out
    /// each topic's replicas, the disk usage and the preferred leaders. The moves run in the
    /// background, as with [`Admin::move_partitions`].
    ///
    /// # Errors
    /// If no broker can serve the request.
    pub async fn rebalance(&self) -> Result<Rebalance, Error> {
        self.request_rebalance(false).await
    }

    /// Returns the plan of [`Admin::rebalance`] without applying it.
    ///
    /// # Errors
    /// If no broker can serve the request.
    pub async fn plan_rebalance(&self) -> Result<Rebalance, Error> {
        self.request_rebalance(true).await
    }

    async fn request_rebalance(&self, validate_only: bool) -> Result<Rebalance, Error> {
        let response = self.change(|mut client, timeout_ms| {
            let request = v1::RebalancePartitionsRequest { validate_only, timeout_ms };
            async move { client.rebalance_partitions(request).await }.boxed()
        });
        let response = response.await?;
        let moves = response.moves.into_iter().map(planned_move);
        let loads = response.loads.into_iter().map(|load| PlannedLoad {
            broker: BrokerId(load.broker_id),
            replicas: (load.replicas_before, load.replicas),
            log_bytes: (load.log_bytes_before, load.log_bytes),
            leaders: (load.leaders_before, load.leaders),
        });
        Ok(Rebalance {
            moves: moves.collect::<Result<_, _>>()?,
            loads: loads.collect(),
            warnings: response.warnings,
        })
    }
}

pub(super) fn planned_move(planned: v1::PlannedMove) -> Result<PlannedMove, Error> {
    let topic = topic_name(ANY_BROKER, &planned.topic)?;
    Ok(PlannedMove {
        partition: TopicPartition { topic, partition: PartitionId(planned.partition) },
        before: brokers(planned.before),
        replicas: brokers(planned.replicas),
        log_bytes: planned.log_bytes,
    })
}
