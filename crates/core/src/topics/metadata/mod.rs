//! Describes the cluster and its topics from the metadata view, this broker's read-optimized copy
//! of the cluster metadata.

mod describe;
pub(crate) mod layout;

use std::collections::HashSet;

use tidelog_proto::v1::describe_topics_result::Result as Described;
use tidelog_proto::v1::{
    DescribeClusterRequest, DescribeClusterResponse, DescribeTopicsRequest, DescribeTopicsResponse,
    DescribeTopicsResult, Error, ListTopicsRequest, ListTopicsResponse, TopicListing,
};
use tidelog_types::ErrorCode;

use self::describe::{
    complete_brokers, complete_capacity, complete_software, complete_topic, count_replicas,
};
use crate::auth::{Operation, Resource};
use crate::cluster::{Phase, unknown_topic};
use crate::request::{at_most, invalid, size, view_failed};
use crate::{Session, limits};

impl Session {
    pub(crate) async fn handle_describe_cluster(
        &self,
        _: DescribeClusterRequest,
    ) -> Result<DescribeClusterResponse, Error> {
        let mut response = DescribeClusterResponse {
            broker_id: self.core.config.broker().0,
            version: self.core.env.software.version().to_owned(),
            ..DescribeClusterResponse::default()
        };
        let phase = self.core.phase.borrow().clone();
        let cluster = match phase {
            Phase::Running(cluster) => cluster,
            // Clients take `waiting_for` to mean that the cluster has not formed.
            Phase::Wiped(reason) => {
                let message = format!("broker {} is waiting for {reason}", response.broker_id);
                return Err(Error::new(ErrorCode::BrokerWiped, message));
            }
            Phase::Waiting(reason) => {
                response.waiting_for = reason.to_string();
                return Ok(response);
            }
        };
        let id = cluster.view.cluster().await.map_err(view_failed)?;
        let Some(id) = id else {
            response.waiting_for = "the initial brokers to elect a leader".to_owned();
            return Ok(response);
        };
        let mut brokers = cluster.view.brokers().await.map_err(view_failed)?;
        complete_brokers(self, &cluster, &cluster.running_brokers(), &mut brokers);
        let machine = cluster.machine();
        // Every client needs the brokers' addresses, so only the details need a permission.
        if self.may_describe(Resource::Cluster) {
            count_replicas(&machine, &mut brokers);
            complete_software(&machine, &mut brokers);
            complete_capacity(&cluster, &mut brokers);
        }
        response.feature_level = machine.feature_level().0;
        response.feature_level_common = machine.newest_common_level().0;
        response.cluster_id = id;
        response.controller_id = cluster.possible_controller().map(|broker| broker.0);
        response.brokers = brokers;
        Ok(response)
    }

    pub(crate) async fn handle_describe_topics(
        &self,
        request: DescribeTopicsRequest,
    ) -> Result<DescribeTopicsResponse, Error> {
        at_most(request.topics.len(), limits::DESCRIBE_TOPICS_MAX, "topics")?;
        let mut named = HashSet::new();
        if !request.topics.iter().all(|name| named.insert(name.as_str())) {
            // Reject repeated names. A topic's description can be large, so a small request that
            // repeats a name could produce a huge response.
            return Err(invalid("a topic is named twice in the request"));
        }
        let cluster = self.core.cluster()?;
        if request.catch_up {
            cluster.refresh().await?;
        }
        let live = cluster.running_brokers();
        let found =
            || async { cluster.view.topics(request.topics.clone()).await.map_err(view_failed) };
        let (mut topics, mut refresh_error) = (found().await?, None);
        if !request.catch_up && topics.iter().any(Option::is_none) {
            // Catch up with the controller before reporting that a topic does not exist.
            match cluster.refresh().await {
                Ok(()) => topics = found().await?,
                Err(error) => refresh_error = Some(error),
            }
        }
        let missing = |name: &str| refresh_error.clone().unwrap_or_else(|| unknown_topic(name));
        let describe = |(name, found): (&String, Option<_>)| -> Result<_, Error> {
            self.authorize(Operation::Describe, Resource::Topic(name))?;
            let mut topic = found.ok_or_else(|| missing(name))?;
            complete_topic(self, &cluster, &live, &mut topic);
            if !request.include_configs {
                topic.configs.clear();
            }
            Ok(topic)
        };
        let results = request.topics.iter().zip(topics).map(|pair| {
            let described = describe(pair).map_or_else(Described::Error, Described::Topic);
            DescribeTopicsResult { result: Some(described) }
        });
        let results = results.collect();
        let mut brokers = cluster.view.brokers().await.map_err(view_failed)?;
        complete_brokers(self, &cluster, &live, &mut brokers);
        Ok(DescribeTopicsResponse { results, brokers })
    }

    pub(crate) async fn handle_list_topics(
        &self,
        request: ListTopicsRequest,
    ) -> Result<ListTopicsResponse, Error> {
        let (default, max) = (limits::LIST_TOPICS_DEFAULT, limits::LIST_TOPICS_MAX);
        let count = size(request.max_topics, default, max, "max_topics")?;
        let cluster = self.core.cluster()?;
        // Collect one extra topic to find out whether there is another page.
        let (mut page, mut after) = (Vec::new(), Some(request.after));
        while let Some(from) = after.take().filter(|_| page.len() <= count) {
            let rows = cluster.view.page(from, count + 1).await.map_err(view_failed)?;
            after = rows.get(count).map(|last| last.name.clone());
            page.extend(rows.into_iter().filter(|it| self.may_describe(Resource::Topic(&it.name))));
        }
        let more = page.len() > count;
        page.truncate(count);
        let topics = page.into_iter().map(|topic| TopicListing {
            partitions: topic.partitions.len() as u32,
            replication_factor: topic.partitions.first().map_or(0, |p| p.replicas.len() as u32),
            name: topic.name,
            id: topic.id,
        });
        Ok(ListTopicsResponse { topics: topics.collect(), more })
    }
}
