//! The queues that were created below the feature level `safe-defaults`, and that keep their behaviour.

use tidelog_state::queue::{QualifiedName, Queue};

use crate::Machine;

impl Machine {
    /// The stored queues that would be treated differently if they were created at the feature level
    /// `safe-defaults`. Each comes with one line that gives the difference and its remedy.
    #[must_use]
    pub fn queues_with_earlier_defaults(&self) -> Vec<(QualifiedName, String)> {
        let stored = self.queues.all().filter(|queue| {
            !queue.has_safe_defaults && !queue.is_of_share_group() && !queue.is_placeholder()
        });
        stored.filter_map(|queue| Some((queue.name.clone(), self.difference(queue)?))).collect()
    }

    fn difference(&self, queue: &Queue) -> Option<String> {
        let topic = self.topic(queue.topic)?;
        let name = &topic.name;
        if self.refuses_new_queues(queue.topic) {
            return Some(format!(
                "compaction can delete its unfinished records, so topic {name} refuses new queues: \
                 run `tidelog topic config {name} --set cleanup.policy=delete --set \
                 queue.protection=true`, or accept that with queue.protection=false"
            ));
        }
        let new = Queue { has_safe_defaults: true, ..queue.clone() };
        (self.protects(&new) && !self.protects(queue)).then(|| {
            format!(
                "retention can delete its unfinished records, but spares those of a new queue: run \
                 `tidelog topic config {name} --set queue.protection=true`"
            )
        })
    }
}
