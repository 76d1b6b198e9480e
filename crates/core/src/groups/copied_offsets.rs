//! Stores the offsets that a mirror has copied from another cluster.
//!
//! Consumers may move here before their producers do. So a copy never changes a group that has
//! members, and never lowers an offset that was committed in this cluster.

use tidelog_proto::v1::{CopyOffsetsRequest, CopyOffsetsResponse, Error};

use tidelog_state::group::{Command, KafkaCommand, OffsetChange, Outcome};
use tidelog_types::{GroupName, Offset};

use super::command_error;
use super::offset_checks::Found;
use super::route::Call;
use crate::Session;
use crate::auth::Operation;
use crate::cluster::rejected;
use crate::coordinator::LocalCoordinator;

/// The leader epoch of a copied offset. Clients read it as "none", and no client can store it. The
/// source's own epoch would make Java's consumer ignore this cluster's metadata.
const COPIED: Option<i32> = Some(-1);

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
        let group = led.coordinator.group(name.as_str());
        if group.as_ref().is_some_and(|group| group.member_count() > 0) {
            return Ok(CopyOffsetsResponse { skipped: "it has members here".to_owned() });
        }
        let machine = led.cluster.machine();
        let mut response = CopyOffsetsResponse::default();
        let mut offsets = Vec::new();
        for copied in &self.offsets {
            let found = Found::find(&led.cluster, &copied.topic, copied.partition, "")?;
            let change = found.change(Offset(copied.offset), None, &copied.metadata)?;
            match group.as_ref().and_then(|group| group.committed(change.topic, change.partition)) {
                _ if machine.mirrors().copying(change.topic).is_none() => {}
                Some(stored)
                    if stored.offset == change.offset
                        && (stored.metadata == change.metadata
                            || stored.leader_epoch != COPIED) => {}
                Some(stored) if stored.offset > change.offset && stored.leader_epoch != COPIED => {
                    "it has read further here than at the source".clone_into(&mut response.skipped);
                }
                _ => offsets.push(OffsetChange { leader_epoch: COPIED, ..change }),
            }
        }
        drop(group);
        if !offsets.is_empty() {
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
