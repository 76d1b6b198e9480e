//! Appends a mirror's batches at their own offsets, with gap batches between them.

use std::collections::VecDeque;
use std::ops::Range;
use std::sync::Arc;
use std::time::Duration;

use tidelog_types::batch::{Batch, gap_batches};
use tidelog_types::{ErrorCode, Offset, RaftGroupId};
use tokio::time::Instant;

use super::{QueuedBatch, Reserved, Writer};
use crate::cluster::Cluster;
use crate::limits::Backoff;
use crate::{Core, Error};

const TIMEOUT: Duration = Duration::from_secs(5);

/// Fills `offsets` of a partition that this broker leads. `batches` are validated, ascend, and lie
/// in that range. After an error, the log has a prefix of them.
pub async fn append_mirrored(
    core: &Core,
    cluster: &Arc<Cluster>,
    group: RaftGroupId,
    revision: u64,
    offsets: Range<Offset>,
    batches: Vec<Batch>,
) -> Result<(), Error> {
    let mut queued = VecDeque::new();
    for batch in with_gaps(offsets, batches) {
        let deadline = Instant::now() + TIMEOUT;
        let mut backoff = Backoff::default();
        loop {
            let bytes = batch.as_bytes().clone();
            let reserved = Reserved::new(
                core,
                core.client_memory().account(),
                Arc::clone(cluster),
                group,
                bytes,
                Writer::Mirror(revision),
                deadline,
            );
            match reserved
                .and_then(|reserved| QueuedBatch::enqueue(core, reserved, batch.clone(), None))
            {
                Ok(next) => break queued.push_back(next),
                Err(error) if error.error_code() == Ok(ErrorCode::ResourceExhausted) => {
                    if queued.is_empty() && !backoff.wait(deadline).await {
                        return Err(error);
                    }
                    finish(core, &mut queued).await?;
                }
                Err(error) => return Err(error),
            }
        }
    }
    finish(core, &mut queued).await
}

async fn finish(core: &Core, queued: &mut VecDeque<QueuedBatch>) -> Result<(), Error> {
    while let Some(batch) = queued.pop_front() {
        batch.outcome(core).await?;
    }
    Ok(())
}

fn with_gaps(offsets: Range<Offset>, batches: Vec<Batch>) -> Vec<Batch> {
    let mut all = Vec::with_capacity(batches.len());
    let mut next = offsets.start;
    for batch in batches {
        assert!(batch.info().base_offset >= next, "mirrored batches ascend");
        all.extend(gap_batches(next..batch.info().base_offset));
        next = batch.info().next_offset();
        all.push(batch);
    }
    all.extend(gap_batches(next..offsets.end));
    all
}
