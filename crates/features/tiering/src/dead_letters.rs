//! Whether a topic's queues write dead letters, and whether those are uploaded.

use tidelog_metadata::{Machine, TierMode};
use tidelog_queues::reach::dead_letter_topics;
use tidelog_state::queue::{DeadLetterTarget, Queue};
use tidelog_types::TopicId;

/// Whether a queue's dead letters may be in a topic that does not upload them.
pub(crate) fn has_unsaved_letters(machine: &Machine, queue: &Queue) -> bool {
    dead_letter_topics(machine, queue).into_iter().any(|topic| !is_uploading(machine, topic))
}

pub(crate) fn has_effects(machine: &Machine, topic: TopicId) -> bool {
    machine
        .queues()
        .on_topic(topic)
        .any(|queue| queue.settings.dead_letter != DeadLetterTarget::Discard)
}

pub(crate) fn is_uploading(machine: &Machine, topic: TopicId) -> bool {
    machine.tier_policy(topic).mode == TierMode::On
}
