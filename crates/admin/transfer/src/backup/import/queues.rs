//! Creates the queues of an imported topic, with their progress.

use tidelog_client::Client;
use tidelog_client::queue::QueueSummary;
use tidelog_terminal::names::label;
use tidelog_terminal::{Failure, plural, warn};
use tidelog_types::{PartitionId, TopicName};

use crate::backup::format::SavedQueue;
use crate::backup::import::Import;
use crate::backup::imported::RestoredQueue;
use crate::backup::positions::Positions;

impl<'a> Import<'a> {
    /// The queues to restore. A queue's name is unique, so a renamed copy of a topic gets none.
    pub(super) fn queues(&self) -> &'a [SavedQueue] {
        match self.args.no_queues || *self.topic != self.contents.topic {
            true => &[],
            false => &self.contents.head.queues,
        }
    }

    /// Fails if the name of a queue is taken.
    pub(super) async fn check_queues(&self) -> Result<(), Failure> {
        let saved = &self.contents.head.queues;
        if self.queues().is_empty() {
            if !saved.is_empty() && !self.args.no_queues {
                let queues = plural(saved.len() as u64, "queue");
                warn(self.globals.color(), &format!("--into does not restore the file's {queues}"));
            }
            return Ok(());
        }
        let is_in_the_way = |queue: &QueueSummary| {
            queue.topic != *self.topic
                && saved.iter().any(|it| it.name == queue.name && it.namespace == queue.namespace)
        };
        let Some(taken) = self.client.list_queues().await?.into_iter().find(is_in_the_way) else {
            return Ok(());
        };
        let name = label(&taken.name, &taken.namespace);
        Err(Failure::new(format!("queue {name} already exists, on topic {}", taken.topic))
            .next_step("nothing was written: delete that queue, or pass --no-queues"))
    }

    /// Restores the queues, and returns them.
    pub(super) async fn restore_queues(&self) -> Result<Vec<RestoredQueue>, Failure> {
        let mut restored = Vec::new();
        for saved in self.queues() {
            let name = label(&saved.name, &saved.namespace);
            match restore(self.client, self.topic, saved, &self.contents.positions).await {
                Ok(()) => restored.push(RestoredQueue {
                    name: saved.name.clone(),
                    namespace: saved.namespace.clone(),
                }),
                Err(failure) if failure.is_denied() => {
                    let failure = failure.at(|why| format!("queue {name}: {why}"));
                    return Err(failure.next_step("get that permission, or add --no-queues"));
                }
                Err(failure) => return Err(failure.at(|why| format!("queue {name}: {why}"))),
            }
        }
        Ok(restored)
    }
}

pub(crate) async fn restore(
    client: &Client,
    topic: &TopicName,
    saved: &SavedQueue,
    positions: &Positions,
) -> Result<(), Failure> {
    let queue = client.queue(&saved.name).in_namespace(&saved.namespace);
    for (partition, progress) in (0..).zip(&saved.partitions) {
        let checkpoint = progress.translate(|offset| positions.translate(partition, offset));
        queue.import(topic, &saved.definition, PartitionId(partition), &checkpoint).await?;
    }
    Ok(())
}
