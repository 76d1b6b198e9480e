//! Checks whether a broker or a rack can be stopped safely.

use tidelog_proto::v1;
use tidelog_types::{BrokerId, TopicPartition};

use super::{Admin, admin};
use crate::Error;

/// Whether a broker can be stopped safely, and if not, why.
#[derive(Clone, Debug, PartialEq, Eq)]
#[non_exhaustive]
pub struct CanStop {
    /// Whether every Raft group keeps its quorum without the broker.
    pub can_stop: bool,
    /// A one-sentence summary for operators.
    pub summary: String,
    /// The first 1,000 Raft groups that would be at risk if the broker stopped.
    pub risks: Vec<StopRisk>,
    /// The total number of Raft groups that would be at risk if the broker stopped.
    pub risk_count: u32,
}

/// A Raft group that would be at risk if the broker stopped.
#[derive(Clone, Debug, PartialEq, Eq)]
#[non_exhaustive]
pub struct StopRisk {
    /// The partition, or `None` for the metadata Raft group.
    pub partition: Option<TopicPartition>,
    /// A one-line explanation of why this Raft group needs the broker to keep running.
    pub reason: String,
}

impl Admin {
    /// Checks whether every Raft group would keep a quorum of caught-up replicas if `broker`
    /// stopped. Waits up to 2 s for replicas that are close to catching up.
    ///
    /// The result is only a snapshot. In a rolling restart, check again before stopping each
    /// broker.
    ///
    /// This method is cancel safe.
    ///
    /// # Errors
    /// If the broker does not exist, or no broker responds.
    pub async fn can_stop(&self, broker: BrokerId) -> Result<CanStop, Error> {
        self.check_stop(v1::CanStopRequest { broker_id: broker.0, ..Default::default() }).await
    }

    /// Like [`Admin::can_stop`], but first reserves the stop: no other broker is told that it can
    /// stop, until this one has restarted or a minute has passed. The reservation also stands if the
    /// check then fails, so call this once [`Admin::can_stop`] has passed.
    ///
    /// # Errors
    /// If the broker does not exist, or a live broker does not respond.
    pub async fn reserve_stop(&self, broker: BrokerId) -> Result<CanStop, Error> {
        self.check_stop(v1::CanStopRequest {
            broker_id: broker.0,
            reserve: true,
            ..Default::default()
        })
        .await
    }

    /// Ends the reservation of `broker`, if it has one, because it will not stop after all.
    ///
    /// # Errors
    /// If the broker does not exist, or a live broker does not respond.
    pub async fn release_stop(&self, broker: BrokerId) -> Result<(), Error> {
        let request =
            v1::CanStopRequest { broker_id: broker.0, release: true, ..Default::default() };
        self.check_stop(request).await.map(drop)
    }

    /// Like [`Admin::can_stop`], for all brokers of `rack` at once.
    ///
    /// # Errors
    /// If no broker is in that rack, or no broker responds. A broker that is too old to check a rack
    /// reports that broker 0 does not exist.
    pub async fn can_stop_rack(&self, rack: &str) -> Result<CanStop, Error> {
        self.check_stop(v1::CanStopRequest { rack: rack.to_owned(), ..Default::default() }).await
    }

    async fn check_stop(&self, request: v1::CanStopRequest) -> Result<CanStop, Error> {
        let request = &request;
        let send = |channel| async move { admin(channel).can_stop(request.clone()).await };
        let response = self.cluster.request_any(self.cluster.request_timeout(), send).await?;
        let risk = |risk: v1::StopRisk| {
            let named = v1::TopicPartition { topic: risk.topic, partition: risk.partition };
            let partition = (!named.topic.is_empty()).then(|| TopicPartition::try_from(&named));
            Ok(StopRisk { partition: partition.transpose()?, reason: risk.reason })
        };
        Ok(CanStop {
            can_stop: response.can_stop,
            summary: response.summary,
            risks: response.risks.into_iter().map(risk).collect::<Result<_, Error>>()?,
            risk_count: response.risk_count,
        })
    }
}
