//! Lets a key be deleted in a partition that stores it, although `key.hash` puts it elsewhere. Otherwise
//! its value would stay there for ever.
//!
//! Other misplaced tombstones are refused like any record, because they would delete nothing.

use std::sync::Arc;

use bytes::Bytes;
use tidelog_types::RaftGroupId;
use tidelog_types::batch::{self, Batch, BatchError};
use tidelog_types::partitioner::KeyPlacement;

use super::survey::findings;
use crate::cluster::Cluster;
use crate::partition::{AppendError, Reserved, decompress_large, invalid_batch};
use crate::{Core, Error, limits};

/// Validates a batch again that was refused only for its misplaced tombstones. Returns `refusal` unless
/// the partition stores all their keys.
pub(crate) async fn validate_tombstones(
    core: &Arc<Core>,
    reserved: &Reserved,
    refusal: AppendError,
) -> Result<Batch, AppendError> {
    let Some(placement) = reserved.placement() else { return Err(refusal) };
    let batch = reserved.validate_without_placement(core).await?;
    let bytes = batch.as_bytes().clone();
    let keys = decompress_large(core, move || misplaced_tombstones(&bytes, placement)).await?;
    let Some(keys) = keys.map_err(invalid_batch)? else { return Err(refusal) };
    match first_unstored(core, &reserved.cluster, reserved.replica.group, placement, keys).await? {
        None => Ok(batch),
        Some(_) => Err(refusal),
    }
}

/// The first of the misplaced `keys` that a partition, which this broker leads, does not store. A deleted
/// key counts as stored, so that a producer can retry its tombstone.
pub async fn first_unstored(
    core: &Arc<Core>,
    cluster: &Arc<Cluster>,
    group: RaftGroupId,
    placement: KeyPlacement,
    keys: Vec<Bytes>,
) -> Result<Option<Bytes>, Error> {
    if placement.is_confirmed {
        return Ok(keys.into_iter().next());
    }
    let findings = findings(core, cluster, group, placement.partitions).await?;
    Ok(keys.into_iter().find(|key| !findings.may_store(placement.hash, key)))
}

/// The misplaced keys of a batch, or `None` if one of them has a value.
fn misplaced_tombstones(
    batch: &Bytes,
    placement: KeyPlacement,
) -> Result<Option<Vec<Bytes>>, BatchError> {
    let mut keys = Vec::new();
    for record in batch::records(batch, limits::DECOMPRESSED_BYTES_MAX)? {
        let record = record?;
        match record.key.filter(|key| placement.other_partition(key).is_some()) {
            Some(_) if record.value.is_some() => return Ok(None),
            misplaced => keys.extend(misplaced),
        }
    }
    Ok(Some(keys))
}
