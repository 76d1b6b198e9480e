//! Queues: the leader's backlog, the tables that a partition replicates, and the definitions in the
//! metadata.

mod defaults;
mod lanes;
mod metadata;
mod model;
mod partition;
mod scripts;

use std::sync::Arc;

use tidelog_state::partition::{Event, Machine, Outcome};
use tidelog_state::queue::{
    Backlog, Command, QualifiedName, Queue, QueueId, QueueSettings, RecordInfo,
};
use tidelog_types::{LogPosition, Offset, ProducerEpoch, ProducerId, Timestamp, TopicId};

use crate::model::batch_info;

const TOPIC: TopicId = TopicId(0x1234_5678_9abc_4def_8123_4567_89ab_cdef);

/// A replica of a partition, which gets each command through its encoding.
struct Replica(Machine);

impl Replica {
    fn with_records(count: u32) -> Self {
        let mut replica = Self(Machine::new());
        replica.0.apply(LogPosition::default(), Event::Blank);
        let records = Event::Records {
            ordinal: 0,
            base_offset: Offset::ZERO,
            void: false,
            append_time: Timestamp(0),
            batches: &[batch_info(ProducerId::NONE, ProducerEpoch::NONE, -1, count)],
        };
        replica.0.apply(replica.next_position(), records);
        replica
    }

    fn next_position(&self) -> LogPosition {
        let last = self.0.applied().unwrap();
        LogPosition { index: last.index.next(), ..last }
    }

    fn apply(&mut self, command: &Command) -> Outcome {
        let command = Command::decode(&command.encode()).unwrap();
        self.0.apply_queue_command(self.next_position(), &command, Timestamp(0))
    }

    /// Replicates the backlog's changes, and checks that the replica then has the same table.
    fn commit(&mut self, backlog: &mut Backlog) {
        let changes = [
            backlog.take_change(),
            backlog.take_lanes_change(),
            backlog.take_history_change(false),
        ];
        let changes = Vec::from_iter(changes.into_iter().flatten());
        if !changes.is_empty() {
            let revision = self.0.queues().revision();
            let outcome = self.apply(&Command::Change { revision, changes });
            assert_eq!(outcome, Outcome::None);
        }
        assert_eq!(&self.0.queues().all()[&backlog.queue().id], backlog.table());
    }

    /// The backlog of a new leader that has started from a snapshot.
    fn fail_over(&mut self, queue: &Arc<Queue>, now: Timestamp) -> Backlog {
        let restored = Machine::decode(&self.0.encode()).unwrap();
        assert_eq!(restored, self.0);
        self.0 = restored;
        Backlog::resume(Arc::clone(queue), self.0.queues().all()[&queue.id].clone(), now)
    }
}

fn queue(name: &str, settings: QueueSettings) -> Queue {
    let group = format!("queue.{name}").parse().unwrap();
    let mut queue = Queue::new(QualifiedName::new("", name), TOPIC, group);
    (queue.id, queue.settings) = (QueueId::new(1), settings);
    queue
}

fn record(offset: u64, timestamp: Timestamp) -> RecordInfo {
    let mut record = RecordInfo::default();
    (record.offset, record.timestamp) = (Offset(offset), timestamp);
    record
}
