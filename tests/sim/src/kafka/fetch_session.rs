//! The client's side of a fetch session with one broker (KIP-227).

use tidelog_kafka_wire::messages::fetch::{FetchPartition, ForgottenTopic};
use tidelog_kafka_wire::messages::{FetchRequest, FetchResponse};

/// The default value asks the broker for a new session.
#[derive(Debug, Default)]
pub(super) struct FetchSession {
    id: i32,
    epoch: i32,
    /// The partitions as the broker knows them.
    sent: Vec<FetchPartition>,
}

impl FetchSession {
    /// Reduces a full request for one topic to what has changed since the last one.
    pub(super) fn reduce(&mut self, request: &mut FetchRequest) {
        (request.session_id, request.session_epoch) = (self.id, self.epoch);
        let topic = &mut request.topics[0];
        let before = std::mem::replace(&mut self.sent, topic.partitions.clone());
        topic.partitions.retain(|partition| !before.contains(partition));
        let is_gone = |index: &i32| self.sent.iter().all(|kept| kept.partition != *index);
        let partitions = Vec::from_iter(before.iter().map(|old| old.partition).filter(is_gone));
        if !partitions.is_empty() {
            let (topic, topic_id) = (topic.topic.clone(), topic.topic_id);
            request.forgotten_topics_data.push(ForgottenTopic { topic, topic_id, partitions });
        }
        request.topics.retain(|topic| !topic.partitions.is_empty());
    }

    /// The session for the next request, if the broker has one.
    pub(super) fn after(self, response: &FetchResponse) -> Option<Self> {
        let id = response.session_id;
        (id != 0).then(|| Self { id, epoch: self.epoch + 1, ..self })
    }
}
