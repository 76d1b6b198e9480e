//! Stores the offsets that a mirror has copied from another cluster.
//!
//! Consumers may move here before their producers do. So a copy never changes a group that has
//! members, and never lowers or deletes an offset that a client has committed on the copy.

use tidelog_metadata::{Machine, Section};
use tidelog_proto::v1::{CopiedOffset, CopyOffsetsRequest, CopyOffsetsResponse, Error};
use tidelog_state::group::{Command, Committed, Group, KafkaCommand, OffsetChange, Outcome};
use tidelog_types::{GroupName, Offset, TopicId};

use super::command_error;
use super::offset_checks::Found;
use super::route::Call;
use crate::Session;
use crate::auth::Operation;
use crate::cluster::rejected;
use crate::coordinator::LocalCoordinator;

/// The leader epoch of a copied offset. Clients read it as "none", and no client can store it. The
/// source's own epoch would make Java's consumer ignore this cluster's metadata. A restored offset has
/// it too, because its time is also that of the copy.
pub const COPIED: Option<i32> = Some(-1);

/// Committing this offset, which is -1 on the wire, deletes the stored one.
const DELETED: Offset = Offset(u64::MAX);

impl Call for CopyOffsetsRequest {
    const OPERATION: Operation = Operation::Read;

    fn without_coordinators(&self) -> Option<Result<CopyOffsetsResponse, Error>> {
        None
    }

    fn group_id(&self) -> &str {
        &self.group_id
    }

    async fn handle(
        &self,
        _: &Session,
        led: &LocalCoordinator,
        name: &GroupName,
    ) -> Result<CopyOffsetsResponse, Error> {
        if self.rewinds {
            led.cluster.refresh().await?;
        }
        // The caller relies on `followed`, which a deposed leader would get wrong.
        if self.offsets.is_empty() || self.rewinds {
            led.coordinator.linearize().await.map_err(|err| command_error(led, name, err))?;
        }
        let (offsets, response) = plan(self, led, led.coordinator.group(name.as_str()).as_deref())?;
        if !offsets.is_empty() && !self.validate_only {
            let command =
                KafkaCommand::Commit { member: None, instance: None, generation: None, offsets };
            let outcome = led.propose(&Command::Kafka { group: name.clone(), command }).await;
            if let Outcome::Committed(results) =
                outcome.map_err(|err| command_error(led, name, err))?
            {
                results.into_iter().try_for_each(|result| result.map(drop)).map_err(rejected)?;
            }
        }
        Ok(response)
    }
}

/// Returns the offsets to commit, and the response.
fn plan(
    request: &CopyOffsetsRequest,
    led: &LocalCoordinator,
    group: Option<&Group>,
) -> Result<(Vec<OffsetChange>, CopyOffsetsResponse), Error> {
    let machine = led.cluster.machine();
    let followed = group
        .into_iter()
        .flat_map(Group::offsets)
        .filter(|((topic, _), stored)| is_followed(&machine, *topic, stored));
    let followed = followed.filter_map(|((topic, partition), stored)| {
        let topic = machine.mirrors().copying(*topic).and(machine.topic(*topic))?.name.to_string();
        Some(CopiedOffset {
            topic,
            partition: partition.0,
            offset: stored.offset.0,
            ..Default::default()
        })
    });
    let mut response = CopyOffsetsResponse { followed: followed.collect(), ..Default::default() };
    let mut changes = Vec::new();
    let copies = request.offsets.iter().map(|copied| (copied, Offset(copied.offset)));
    for (copied, offset) in copies.chain(request.deleted.iter().map(|copied| (copied, DELETED))) {
        let change = Found::find(&led.cluster, &copied.topic, copied.partition, "")?.change(
            offset,
            None,
            &copied.metadata,
        )?;
        let stored = group.and_then(|group| group.committed(change.topic, change.partition));
        let is_lower = stored.is_some_and(|stored| offset < stored.offset || offset == DELETED);
        let is_equal = stored.map_or(offset == DELETED, |stored| {
            stored.offset == offset && stored.metadata == change.metadata
        });
        let is_before_failover =
            |stored: &Committed| request.rewinds && stored.offset.0 <= copied.writable_from;
        let is_own = stored.is_some_and(|stored| {
            !is_followed(&machine, change.topic, stored) && !is_before_failover(stored)
        });
        let applies = if request.rewinds {
            is_lower
        } else {
            machine.mirrors().copying(change.topic).is_some()
        };
        if applies && is_own && is_lower {
            "it has read further here than at the source".clone_into(&mut response.skipped);
        } else if applies && (is_own || !is_equal) {
            // An equal offset becomes a copy, so that it follows the source's next rewind.
            response.changes += u32::from(!is_equal);
            changes.push(OffsetChange { leader_epoch: COPIED, ..change });
        }
    }
    if group.is_some_and(|group| group.member_count() > 0) {
        changes.clear();
        if response.changes > 0 {
            "it has members here".clone_into(&mut response.skipped);
        }
    }
    Ok((changes, response))
}

/// Whether an offset is a copy, or older than its topic's rejoin.
fn is_followed(machine: &Machine, topic: TopicId, stored: &Committed) -> bool {
    let rejoined = || {
        machine
            .ledger(&machine.mirrors().mode(topic)?.mirror)
            .get(Section::Rejoined, &topic.to_string())?
            .parse()
            .ok()
    };
    stored.leader_epoch == COPIED || Some(stored.time.0) <= rejoined()
}
