//! Copies which records each queue has finished.
//!
//! A record counts as finished only once its effects have arrived too: its dead letter, or its worker's output
//! in any topic. Otherwise a failover would lose them. A promotion waits only for the dead letters, because the
//! output still arrives from the running source.

use std::collections::{BTreeMap, BTreeSet};
use std::ops::Range;

use futures_util::{FutureExt, StreamExt, stream};
use tidelog_core::Error;
use tidelog_core::features::Internals;
use tidelog_proto::v1::{ExportQueueRequest, QueueCheckpoint};
use tidelog_queues::calls::native::name_to_proto;
use tidelog_queues::calls::{backup, mirrored};
use tidelog_queues::reach::dead_letter_topics;
use tidelog_queues::{DeadLetterTarget, QueueId};
use tidelog_types::inventory::Kind;
use tidelog_types::{CollectTree, Offset};

use super::horizon::{Horizon, Logs};
use super::{Pass, Run};
use crate::sync::source_queues::{CONCURRENCY, SourceQueue};

type Checkpoints = BTreeMap<u32, QueueCheckpoint>;

/// By a queue's id here and at the source.
pub(super) type Memory = BTreeMap<(QueueId, u64), Progress>;

#[derive(Debug, Default)]
pub(super) struct Progress {
    stored: Checkpoints,
    /// The oldest progress that waits for its effects.
    pending: Option<(Checkpoints, Horizon)>,
}

pub(super) async fn copy(
    run: &Run<'_>,
    queues: &BTreeMap<QueueId, &SourceQueue>,
    memory: &mut Memory,
) -> Result<(), Error> {
    memory.retain(|(id, source_id), _| {
        run.pass == Pass::Periodic && queues.get(id).is_some_and(|queue| queue.id == *source_id)
    });
    queues.iter().for_each(|(id, queue)| _ = memory.entry((*id, queue.id)).or_default());
    let machine = run.link.cluster.machine();
    let mut changed = Vec::new();
    for (queue, progress) in queues.values().zip(memory.values_mut()) {
        if progress.stored == queue.checkpoints {
            progress.pending = None;
        } else {
            changed.push((*queue, progress, dead_letter_topics(&machine, &queue.definition.queue)));
        }
    }
    if changed.is_empty() {
        return Ok(());
    }
    // A topic without a copy may be a new target.
    let is_among = |targets: &BTreeSet<_>, name: &str| {
        machine.topic_by_name(name).is_none_or(|topic| targets.contains(&topic.id))
    };
    let awaits_output = run.pass != Pass::Final;
    let all_targets = changed.iter().flat_map(|(.., targets)| targets).copied().collect_tree();
    let (horizon, logs) =
        Horizon::read(run.link, &|name| awaits_output || is_among(&all_targets, name))
            .boxed()
            .await?;
    let mut steps = Vec::new();
    for (queue, progress, targets) in changed {
        let has_target = queue.definition.queue.settings.dead_letter != DeadLetterTarget::Discard;
        steps.push(
            progress
                .advance(
                    run,
                    queue,
                    horizon.of(|name| awaits_output || has_target && is_among(&targets, name)),
                    &logs,
                )
                .boxed(),
        );
    }
    stream::iter(steps).buffered(CONCURRENCY).count().await;
    Ok(())
}

impl Progress {
    async fn advance(&mut self, run: &Run<'_>, queue: &SourceQueue, horizon: Horizon, logs: &Logs) {
        let Some(lagging) = horizon.lagging(logs).filter(|_| run.pass != Pass::Compare) else {
            self.pending = None;
            return self.store(run, queue, queue.checkpoints.clone(), logs).await;
        };
        let scope = run.about(Kind::QueueProgress).of_topic(&queue.topic);
        let text = format!(
            "the progress of queue {} waits for its dead letters or its output in topic {lagging}",
            queue.definition.queue.name
        );
        if run.pass == Pass::Final {
            scope.fail(text)
        } else {
            scope.note(text)
        }
        let reached = self.pending.take_if(|(_, pending)| {
            pending.repair(&horizon);
            pending.lagging(logs).is_none()
        });
        self.pending.get_or_insert_with(|| (queue.checkpoints.clone(), horizon));
        if let Some((checkpoints, _)) = reached {
            self.store(run, queue, checkpoints, logs).await;
        }
    }

    async fn store(
        &mut self,
        run: &Run<'_>,
        queue: &SourceQueue,
        checkpoints: Checkpoints,
        logs: &Logs,
    ) {
        let scope = run.about(Kind::QueueProgress).of_topic(&queue.topic);
        let name = &queue.definition.queue.name;
        let session = run.link.core.own_session();
        for (partition, checkpoint) in checkpoints {
            let Some(Some(log)) =
                logs.get(&queue.topic).and_then(|logs| logs.get(partition as usize))
            else {
                scope.fail(format_args!(
                    "queue {name}: partition {partition} has no leader in this cluster"
                ));
                continue;
            };
            let checkpoint = within(checkpoint, log);
            let is_equal = if run.pass == Pass::Compare {
                let request = ExportQueueRequest {
                    queue: Some(name_to_proto(name)),
                    partition,
                    ..ExportQueueRequest::default()
                };
                let local = scope
                    .check(backup::export(&session, request).boxed().await)
                    .and_then(|local| local.checkpoint);
                local.is_some_and(|local| outline(&within(local, log)) == outline(&checkpoint))
            } else {
                self.stored.get(&partition) == Some(&checkpoint)
            };
            if !is_equal {
                // A call that fails may still take effect.
                self.stored.remove(&partition);
                if scope
                    .apply(
                        format!("the progress of queue {name}"),
                        mirrored::set_progress(&session, name, partition, &checkpoint).boxed(),
                    )
                    .await
                {
                    self.stored.insert(partition, checkpoint);
                }
            }
        }
    }
}

/// Cuts a checkpoint to the records that the copy has.
fn within(mut checkpoint: QueueCheckpoint, log: &Range<Offset>) -> QueueCheckpoint {
    let start = log.start.to_wire();
    let next = checkpoint.next_offset.clamp(start, log.end.to_wire());
    checkpoint.next_offset = next;
    checkpoint.unfinished.retain(|record| (start..next).contains(&record.offset));
    checkpoint.lanes.iter_mut().for_each(|lane| lane.next_offset = lane.next_offset.max(start));
    checkpoint.lanes.retain(|lane| lane.next_offset < next);
    checkpoint
}

/// A checkpoint without its times and estimates.
fn outline(checkpoint: &QueueCheckpoint) -> impl PartialEq + use<> {
    let unfinished =
        Vec::from_iter(checkpoint.unfinished.iter().map(|record| (record.offset, record.failures)));
    let lanes =
        Vec::from_iter(checkpoint.lanes.iter().map(|lane| (lane.priority, lane.next_offset)));
    (checkpoint.next_offset, unfinished, lanes)
}

#[cfg(test)]
mod tests {
    use tidelog_proto::v1::{QueueLane, UnfinishedRecord};

    use super::*;

    /// The cursor, the unfinished records and the positions of the lanes.
    fn checkpoint(next_offset: i64, unfinished: &[i64], lanes: &[i64]) -> QueueCheckpoint {
        QueueCheckpoint {
            next_offset,
            unfinished: unfinished
                .iter()
                .map(|&offset| UnfinishedRecord { offset, ..Default::default() })
                .collect(),
            lanes: lanes
                .iter()
                .map(|&next_offset| QueueLane { next_offset, ..Default::default() })
                .collect(),
        }
    }

    #[test]
    fn a_checkpoint_names_only_records_that_the_copy_has() {
        for (why, source, expected) in [
            ("all are copied", checkpoint(15, &[10, 14], &[12]), checkpoint(15, &[10, 14], &[12])),
            (
                "ahead of the copy",
                checkpoint(30, &[19, 20], &[19, 20]),
                checkpoint(20, &[19], &[19]),
            ),
            ("some are deleted", checkpoint(15, &[9, 10], &[3]), checkpoint(15, &[10], &[10])),
            ("all are deleted", checkpoint(5, &[4], &[3]), checkpoint(10, &[], &[])),
        ] {
            assert_eq!(within(source, &(Offset(10)..Offset(20))), expected, "{why}");
        }
    }
}
