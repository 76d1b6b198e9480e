//! The client's side of a fetch session (KIP-227). Requests and responses name only the partitions that have
//! changed, so idle partitions cost no traffic between the sites.

use std::collections::BTreeMap;

use tidelog_kafka_wire::messages::fetch::{
    FetchPartition, FetchTopic, ForgottenTopic, PartitionData,
};
use tidelog_kafka_wire::messages::{FetchRequest, FetchResponse};
use tidelog_kafka_wire::{Uuid, code};

/// A partition as a request names it: by its topic's name, its topic's id and its number.
type Key = (String, u128, i32);

/// What the source's broker remembers of the last fetch on one connection.
#[derive(Debug, Default)]
pub(crate) struct FetchSession {
    /// 0 unless the broker has opened the session.
    id: i32,
    /// The epoch of the next request. With 0, it asks for a new session.
    epoch: i32,
    version: i16,
    requested: BTreeMap<Key, FetchPartition>,
    /// The last response for each partition, without its records.
    reported: BTreeMap<Key, PartitionData>,
}

impl FetchSession {
    /// Reduces a full `request` to what has changed since the last one.
    pub(super) fn shorten(&mut self, version: i16, request: &mut FetchRequest) {
        if std::mem::replace(&mut self.version, version) != version {
            self.epoch = 0;
        }
        let mut earlier = std::mem::take(&mut self.requested);
        if self.epoch == 0 {
            earlier.clear();
            self.reported.clear();
        }
        for FetchTopic { topic, topic_id, partitions } in &mut request.topics {
            partitions.retain(|wanted| {
                let key = (topic.clone(), topic_id.0, wanted.partition);
                let is_changed = earlier.remove(&key).as_ref() != Some(wanted);
                self.requested.insert(key, wanted.clone());
                is_changed
            });
        }
        request.topics.retain(|topic| !topic.partitions.is_empty());
        self.reported.retain(|key, _| !earlier.contains_key(key));
        let forgotten = Vec::from_iter(earlier.into_keys());
        let of_topic = |run: &[Key]| ForgottenTopic {
            topic: run[0].0.clone(),
            topic_id: Uuid(run[0].1),
            partitions: run.iter().map(|(_, _, partition)| *partition).collect(),
        };
        let runs = forgotten.chunk_by(|a, b| (&a.0, a.1) == (&b.0, b.1));
        request.forgotten_topics_data = runs.map(of_topic).collect();
        (request.session_id, request.session_epoch) = (self.id, self.epoch);
    }

    /// Follows a response. Returns false if the broker has lost the session, so that the request must
    /// be sent again in full.
    pub(super) fn advance(&mut self, response: &FetchResponse) -> bool {
        let is_lost = self.epoch != 0
            && [
                code::FETCH_SESSION_ID_NOT_FOUND,
                code::INVALID_FETCH_SESSION_EPOCH,
                code::FETCH_SESSION_TOPIC_ID_ERROR,
            ]
            .contains(&response.error_code);
        let continues = response.error_code == code::NONE && response.session_id != 0;
        self.id = if continues { response.session_id } else { 0 };
        self.epoch = if continues { self.epoch.checked_add(1).unwrap_or(1) } else { 0 };
        !is_lost
    }

    /// Returns the `data` of a partition or, if the response has left it out, its unchanged watermarks.
    pub(super) fn complete(
        &mut self,
        key: Key,
        data: Option<PartitionData>,
    ) -> Option<PartitionData> {
        match data {
            None => return self.reported.get(&key).filter(|_| self.id != 0).cloned(),
            Some(PartitionData {
                error_code: code::NONE,
                high_watermark,
                last_stable_offset,
                log_start_offset,
                ..
            }) => {
                let watermarks = PartitionData {
                    high_watermark,
                    last_stable_offset,
                    log_start_offset,
                    ..Default::default()
                };
                self.reported.insert(key, watermarks);
            }
            Some(_) => _ = self.reported.remove(&key),
        }
        data
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    fn key(partition: i32) -> Key {
        ("orders".to_owned(), 0, partition)
    }

    /// Returns the epoch, the partitions and the forgotten partitions of a request for these offsets.
    fn send(session: &mut FetchSession, offsets: &[i64]) -> (i32, Vec<i32>, Vec<i32>) {
        let partitions = (0..).zip(offsets).map(|(partition, offset)| FetchPartition {
            partition,
            fetch_offset: *offset,
            ..Default::default()
        });
        let topic = FetchTopic {
            topic: "orders".into(),
            partitions: partitions.collect(),
            ..Default::default()
        };
        let mut request = FetchRequest { topics: vec![topic], ..Default::default() };
        session.shorten(12, &mut request);
        let named = request.topics.iter().flat_map(|topic| &topic.partitions);
        let forgotten = request.forgotten_topics_data.iter().flat_map(|topic| &topic.partitions);
        (
            request.session_epoch,
            named.map(|it| it.partition).collect(),
            forgotten.copied().collect(),
        )
    }

    fn respond(session: &mut FetchSession, session_id: i32, error_code: i16) -> bool {
        session.advance(&FetchResponse { session_id, error_code, ..Default::default() })
    }

    #[test]
    fn a_request_names_only_changes_while_the_broker_keeps_the_session() {
        let mut session = FetchSession::default();
        assert_eq!(send(&mut session, &[0, 0, 0]), (0, vec![0, 1, 2], vec![]));
        assert!(respond(&mut session, 7, code::NONE));
        assert_eq!(send(&mut session, &[0, 5]), (1, vec![1], vec![2]));
        assert!(!respond(&mut session, 0, code::FETCH_SESSION_ID_NOT_FOUND));
        assert_eq!(send(&mut session, &[0, 5]), (0, vec![0, 1], vec![]));
        // A broker without room for a session serves full fetches.
        assert!(respond(&mut session, 0, code::NONE));
        assert_eq!(send(&mut session, &[0, 5]), (0, vec![0, 1], vec![]));
    }

    #[test]
    fn an_omitted_partition_keeps_its_watermarks_unless_it_last_had_an_error() {
        let mut session = FetchSession::default();
        send(&mut session, &[0]);
        respond(&mut session, 7, code::NONE);
        assert!(session.complete(key(0), None).is_none());
        session.complete(key(0), Some(PartitionData { high_watermark: 9, ..Default::default() }));
        assert_eq!(session.complete(key(0), None).map(|data| data.high_watermark), Some(9));
        let error_code = code::NOT_LEADER_OR_FOLLOWER;
        session.complete(key(0), Some(PartitionData { error_code, ..Default::default() }));
        assert!(session.complete(key(0), None).is_none());
    }
}
