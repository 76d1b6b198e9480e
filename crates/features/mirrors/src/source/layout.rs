//! A source's brokers, topics and leaders.

use std::collections::BTreeMap;

use tidelog_core::config::HostPort;
use tidelog_core::limits::MIRROR_SOURCE_BROKERS_MAX;
use tidelog_core::{Core, Error};
use tidelog_kafka_wire::Uuid;
use tidelog_kafka_wire::messages::metadata::{MetadataRequestTopic, MetadataResponseTopic};
use tidelog_kafka_wire::messages::{MetadataRequest, MetadataResponse};
use tidelog_types::CollectTree;
use tidelog_types::sync::MutexExt;

use super::{Source, check, failed, one_line};

/// How many of a source's brokers are tried besides the bootstrap addresses.
const CONTACTS_MAX: usize = 3;

/// How each reason of [`Layout::why_gone`] starts. Stopped partitions have it in their logs.
const DELETED: &str = "the topic was deleted at the source";

/// One metadata response.
#[derive(Debug)]
pub(crate) struct Layout {
    pub(crate) cluster_id: String,
    /// The address of the broker that has responded.
    pub(crate) contact: String,
    pub(crate) brokers: BTreeMap<i32, String>,
    /// The topics, each with its partitions in order.
    pub(crate) topics: BTreeMap<String, MetadataResponseTopic>,
}

/// A source partition and its leader.
#[derive(Clone, Debug, PartialEq, Eq)]
pub(crate) struct Located {
    pub(crate) address: String,
    pub(super) topic: String,
    pub(super) topic_id: Uuid,
    pub(super) partition: i32,
    pub(super) leader_epoch: i32,
}

impl Source {
    /// Asks one broker after the other until one responds.
    pub(crate) async fn layout(
        &self,
        core: &Core,
        topics: Option<Vec<String>>,
    ) -> Result<Layout, Error> {
        let by_name = |name| MetadataRequestTopic { name: Some(name), ..Default::default() };
        let request = MetadataRequest {
            topics: topics.map(|names| names.into_iter().map(by_name).collect()),
            allow_auto_topic_creation: false,
            ..Default::default()
        };
        let contacts = self.contacts.locked().clone();
        let bootstrap = self.file.bootstrap.iter().filter(|address| !contacts.contains(address));
        let mut first_error = None;
        for address in Vec::from_iter(contacts.iter().chain(bootstrap)) {
            match self.layout_at(core, address, &request).await {
                Ok(layout) => {
                    let others = layout.brokers.values().filter(|other| *other != address);
                    *self.contacts.locked() =
                        [address].into_iter().chain(others).take(CONTACTS_MAX).cloned().collect();
                    return Ok(layout);
                }
                Err(error) => _ = first_error.get_or_insert(error),
            }
        }
        Err(first_error.expect("a source has a bootstrap address"))
    }

    /// A bootstrap address may lead to any cluster, which the caller then reports. An advertised
    /// address must lead to the cluster that has advertised it.
    async fn layout_at(
        &self,
        core: &Core,
        address: &str,
        request: &MetadataRequest,
    ) -> Result<Layout, Error> {
        let mut connection = self.connect_to_any_cluster(core, address).await?;
        let layout = Layout::new(address, connection.call(request).await?)?;
        connection.cluster_id = Some(layout.cluster_id.clone());
        self.release(connection);
        if self.file.bootstrap.iter().any(|bootstrap| bootstrap == address) {
            self.cluster_id.locked().get_or_insert_with(|| layout.cluster_id.clone());
        } else {
            self.check_cluster(address, &layout.cluster_id)?;
        }
        Ok(layout)
    }

    /// Asks another broker for the next layout. This one may be cut off, and have stale metadata.
    pub(crate) fn rotate_contacts(&self) {
        let mut contacts = self.contacts.locked();
        let mut sorted = contacts.clone();
        sorted.sort();
        let after_first = sorted.partition_point(|address| Some(address) <= contacts.first());
        sorted.rotate_left(after_first);
        *contacts = sorted;
    }
}

impl Layout {
    fn new(contact: &str, response: MetadataResponse) -> Result<Self, Error> {
        check(response.error_code, "describe its cluster")?;
        let count = response.brokers.len();
        if !(1..=MIRROR_SOURCE_BROKERS_MAX).contains(&count) {
            return Err(failed(format!(
                "{contact} lists {count} brokers, not 1 to {MIRROR_SOURCE_BROKERS_MAX}"
            )));
        }
        let brokers = response.brokers.into_iter().filter_map(|broker| {
            let address =
                HostPort { host: one_line(broker.host), port: broker.port.try_into().ok()? };
            Some((broker.node_id, address.to_string()))
        });
        let topics = response.topics.into_iter().filter_map(|mut topic| {
            topic.partitions.sort_by_key(|partition| partition.partition_index);
            Some((topic.name.take()?, topic))
        });
        Ok(Self {
            cluster_id: one_line(response.cluster_id.unwrap_or_default()),
            contact: contact.to_owned(),
            brokers: brokers.collect_tree(),
            topics: topics.collect_tree(),
        })
    }

    /// Why the source no longer has the topic with this name and id, if so.
    pub(crate) fn why_gone(&self, name: &str, id: u128) -> Option<&'static str> {
        let topic = self.topics.get(name)?;
        if topic.error_code == tidelog_kafka_wire::code::UNKNOWN_TOPIC_OR_PARTITION {
            return Some(DELETED);
        }
        let is_other = id != 0 && topic.topic_id.0 != 0 && topic.topic_id.0 != id;
        is_other.then_some("the topic was deleted at the source, and created again with a new id")
    }

    /// Finds the leader of a partition of the topic with this name and id.
    pub(crate) fn locate(&self, name: &str, id: u128, partition: u32) -> Result<Located, Error> {
        if let Some(reason) = self.why_gone(name, id) {
            return Err(failed(reason));
        }
        let leaderless = || failed(format!("{name}/{partition} has no leader at the source"));
        let topic = self.topics.get(name).ok_or_else(leaderless)?;
        check(topic.error_code, format_args!("describe topic {name}"))?;
        let found = topic.partitions.get(partition as usize);
        let found = found
            .filter(|found| found.partition_index == partition.cast_signed())
            .ok_or_else(leaderless)?;
        Ok(Located {
            address: self.brokers.get(&found.leader_id).ok_or_else(leaderless)?.clone(),
            topic: name.to_owned(),
            topic_id: topic.topic_id,
            partition: found.partition_index,
            leader_epoch: found.leader_epoch,
        })
    }
}

/// Whether a partition's problem is that the source no longer has its topic.
pub(crate) fn says_gone(problem: &str) -> bool {
    problem.starts_with(DELETED)
}
