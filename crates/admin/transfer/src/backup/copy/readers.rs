//! The groups and queues of a topic that is copied. Offsets change, so only a group that has read
//! everything has an exact position in the copy.

use std::collections::BTreeMap;

use serde::Serialize;
use tidelog_client::admin::OffsetAt;
use tidelog_client::queue::NewQueue;
use tidelog_client::{Client, Position};
use tidelog_terminal::connection::readers::groups_of;
use tidelog_terminal::connection::{describe_current, offsets, select_partitions};
use tidelog_terminal::names::label;
use tidelog_terminal::{Failure, Page};
use tidelog_types::queue::{PROTECTION_CONFIG, placeholder_name};
use tidelog_types::{Offset, TopicName};

use crate::backup::{CopyArgs, stored};

/// Where a group starts in the copy.
#[derive(Clone, Copy, Debug, PartialEq, Eq, Serialize)]
#[serde(rename_all = "lowercase")]
pub(super) enum Start {
    Beginning,
    End,
}

#[derive(Debug, Default)]
pub(super) struct Readers {
    pub(super) starts: BTreeMap<String, Start>,
    pub(super) warnings: Vec<String>,
    has_queues: bool,
}

impl Readers {
    /// Fails if a reader would lose its place, unless the copy is forced.
    pub(super) async fn check(client: &Client, args: &CopyArgs) -> Result<Self, Failure> {
        let CopyArgs { source, target, .. } = args;
        let mut readers = Self::default();
        let mut obstacles = readers.add_groups(client, source).await?;
        for queue in client.list_queues().await?.iter().filter(|queue| queue.topic == *source) {
            readers.has_queues = true;
            let name = label(&queue.name, &queue.namespace);
            readers.warnings.push(format!(
                "queue {name} stays on {source}: create its successor at the end of {target}"
            ));
            if client
                .queue(&queue.name)
                .in_namespace(&queue.namespace)
                .describe()
                .await?
                .unfinished()
                > 0
            {
                obstacles.push(format!("queue {name} has unfinished records"));
            }
        }
        if obstacles.is_empty() || args.force {
            return Ok(readers);
        }
        Err(Failure::new(format!("cannot copy {source}: {}", obstacles.join(", "))).next_step(
            "stop the producers, let the consumers finish and stop them, or pass --force",
        ))
    }

    async fn add_groups(
        &mut self,
        client: &Client,
        topic: &TopicName,
    ) -> Result<Vec<String>, Failure> {
        let partitions = select_partitions(client, topic, &[]).await?;
        let firsts = offsets::list(client, &partitions, OffsetAt::Earliest).await?;
        let ends = offsets::look_up(client, &partitions, OffsetAt::Latest).await?;
        let mut obstacles = Vec::new();
        for group in groups_of(client, topic).await? {
            let name = group.group.to_string();
            let mut positions = firsts.clone();
            for at in &group.partitions {
                if let Some((position, committed)) =
                    positions.get_mut(at.partition.partition.0 as usize).zip(at.committed.as_ref())
                {
                    *position = committed.offset.max(*position);
                }
            }
            if !group.members.is_empty() {
                obstacles.push(format!("group {name} is running"));
                self.warnings.push(format!("group {name} is running, so it gets no offsets: set them with `tidelog group seek`"));
            } else if positions
                .iter()
                .zip(&ends)
                .all(|(position, end)| end.records_from(*position) == 0)
            {
                self.starts.insert(name, Start::End);
            } else {
                obstacles.push(format!("group {name} has unread records"));
                self.starts.insert(name, Start::Beginning);
            }
        }
        Ok(obstacles)
    }

    /// Commits the groups' offsets for a copy whose partitions end at `ends`.
    pub(super) async fn commit(
        &self,
        client: &Client,
        target: &TopicName,
        ends: &[u64],
    ) -> Result<(), Failure> {
        for (group, start) in &self.starts {
            let offsets = ends
                .iter()
                .map(|end| if *start == Start::End { Offset(*end) } else { Offset::ZERO });
            let offsets = stored::partitions(target, ends.len()).into_iter().zip(offsets);
            for (_, committed) in client.admin().commit_group_offsets(group, offsets).await? {
                committed?;
            }
        }
        Ok(())
    }

    /// Marks where the copied records end, with a placeholder whose progress the first queue takes over. That
    /// queue would otherwise get all records of a topic with `queue.protection`, or none of the new ones.
    pub(super) async fn finish_queues(
        &self,
        client: &Client,
        target: &TopicName,
    ) -> Result<(), Failure> {
        if self.has_queues {
            // A stale description would still have the config from during the copy.
            let topic = describe_current(client, target).await?;
            let queue = client.queue(placeholder_name(topic.id));
            queue
                .create(
                    NewQueue::new()
                        .topic(target.as_str())
                        .start(Position::Latest)
                        .discard_dead_letters(),
                )
                .await?;
            let is_protected = topic
                .configs
                .iter()
                .any(|config| config.name == PROTECTION_CONFIG && config.value == "true");
            if !is_protected {
                queue.delete().await?;
            }
        }
        Ok(())
    }

    pub(super) fn describe(&self, page: Page) -> Page {
        self.starts.iter().fold(page, |page, (group, start)| {
            page.sentence(format!(
                "group {group} starts at the {} of the copy",
                if *start == Start::End { "end" } else { "beginning" }
            ))
        })
    }
}
