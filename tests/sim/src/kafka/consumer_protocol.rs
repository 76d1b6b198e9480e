//! A member that uses the consumer group protocol of KIP-848, where the coordinator assigns.

use tidelog_kafka_wire::messages::ConsumerGroupHeartbeatRequest;
use tidelog_kafka_wire::messages::consumer_group_heartbeat::TopicPartitions;
use tidelog_kafka_wire::{ApiKey, Uuid, code};

use super::client::{Client, REQUEST_TIMEOUT};
use super::coordinator::Coordinator;
use super::member::Membership;
use crate::dice::Dice;
use crate::workload::TOPIC;

const API: ApiKey = ApiKey::ConsumerGroupHeartbeat;

/// The member epochs that ask to join and to leave.
const JOIN: i32 = 0;
const LEAVE: i32 = -1;

const REBALANCE_TIMEOUT_MS: i32 = 5_000;

/// The errors after which a member gives up its partitions and joins again.
const FENCED: [i16; 2] = [code::UNKNOWN_MEMBER_ID, code::FENCED_MEMBER_EPOCH];

#[derive(Debug)]
pub(super) struct ConsumerProtocol {
    id: String,
    epoch: i32,
    topic_id: Uuid,
    owned: Vec<i32>,
    /// The owned partitions that the coordinator has been told of. After a failed heartbeat it is
    /// `None`, and the next one has all fields.
    reported: Option<Vec<i32>>,
}

impl ConsumerProtocol {
    pub(super) fn new(client: &Client, dice: &mut Dice) -> Self {
        // From version 1 on, the member chooses its own id (KIP-1082).
        let id =
            if client.version(API) == 0 { String::new() } else { format!("{:x}", dice.roll()) };
        Self { id, epoch: JOIN, topic_id: Uuid::default(), owned: Vec::new(), reported: None }
    }

    /// A heartbeat that leaves out the fields that have not changed.
    fn request(&self, group: &str) -> ConsumerGroupHeartbeatRequest {
        let is_full = self.reported.is_none();
        let owned = TopicPartitions { topic_id: self.topic_id, partitions: self.owned.clone() };
        let owned = if self.owned.is_empty() { Vec::new() } else { vec![owned] };
        ConsumerGroupHeartbeatRequest {
            group_id: group.to_owned(),
            member_id: self.id.clone(),
            member_epoch: self.epoch,
            rebalance_timeout_ms: if is_full { REBALANCE_TIMEOUT_MS } else { -1 },
            subscribed_topic_names: is_full.then(|| vec![TOPIC.to_owned()]),
            topic_partitions: (self.reported.as_ref() != Some(&self.owned)).then_some(owned),
            ..Default::default()
        }
    }
}

impl Membership for ConsumerProtocol {
    async fn heartbeat(&mut self, coordinator: &mut Coordinator<'_>) {
        let request = self.request(coordinator.group);
        self.reported = None;
        let Some(response) = coordinator.call(&request, REQUEST_TIMEOUT).await else { return };
        if FENCED.contains(&response.error_code) {
            (self.epoch, self.owned) = (JOIN, Vec::new());
        }
        if !coordinator.succeeded(API, response.error_code, &FENCED) {
            return;
        }
        self.reported = Some(self.owned.clone());
        self.epoch = response.member_epoch;
        if let Some(id) = response.member_id {
            self.id = id;
        }
        if let Some(mut assignment) = response.assignment {
            let topic = assignment.topic_partitions.pop().unwrap_or_default();
            (self.topic_id, self.owned) = (topic.topic_id, topic.partitions);
            coordinator.client.log(format_args!("is {self:?}"));
        }
    }

    async fn leave(&self, coordinator: &mut Coordinator<'_>) {
        if self.epoch == JOIN {
            return;
        }
        let request = ConsumerGroupHeartbeatRequest {
            group_id: coordinator.group.to_owned(),
            member_id: self.id.clone(),
            member_epoch: LEAVE,
            ..Default::default()
        };
        if let Some(response) = coordinator.call(&request, REQUEST_TIMEOUT).await {
            coordinator.succeeded(API, response.error_code, &FENCED);
        }
    }

    fn owned(&self) -> &[i32] {
        &self.owned
    }

    fn identity(&self) -> (&str, i32) {
        (&self.id, self.epoch)
    }
}
