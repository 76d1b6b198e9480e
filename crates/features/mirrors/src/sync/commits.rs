//! Sends copied offsets to their groups' coordinators.

use futures_util::FutureExt;
use tidelog_core::features::Internals;
use tidelog_core::{Error, groups};
use tidelog_proto::v1::{CopiedOffset, CopyOffsetsRequest, CopyOffsetsResponse};
use tidelog_types::inventory::Kind;

use super::{Pass, Run};

pub(super) const OFFSETS_PER_COMMAND: usize = 1_000;

/// Sends changes to the group's coordinator.
pub(super) async fn send(
    run: &Run<'_>,
    id: &str,
    offsets: &[CopiedOffset],
    deleted: &[CopiedOffset],
) -> Result<CopyOffsetsResponse, Error> {
    let validate_only = run.pass == Pass::Compare;
    let request = CopyOffsetsRequest {
        group_id: id.to_owned(),
        offsets: offsets.to_vec(),
        deleted: deleted.to_vec(),
        validate_only,
        rewinds: false,
    };
    let response = groups::to_coordinator(&run.link.core.own_session(), request).boxed().await?;
    let scope = run.about(Kind::GroupOffsets);
    if !response.skipped.is_empty() {
        scope.differ(format_args!("group {id} keeps its own offsets: {}", response.skipped));
    } else if validate_only && response.changes > 0 {
        scope.differ(format_args!("the clusters differ in the offsets of group {id}"));
    }
    Ok(response)
}
