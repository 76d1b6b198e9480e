//! `ReadLog` by offset, which copies the records that have left the Raft log of a compacted partition.
//!
//! The committed records at an offset are the same on every replica, except for those that compaction
//! has removed. So any replica can serve any range, however its own segments are merged.

use std::ops::Range;
use std::sync::Arc;
use std::time::Duration;

use tidelog_log::{Log, RecordCopy};
use tidelog_proto::v1;
use tidelog_types::batch::SharedBatch;
use tidelog_types::{NodeId, Offset, RaftGroupId, Timestamp};
use tokio::sync::mpsc;
use tokio::time::{Instant, sleep};
use tonic::Status;
use tracing::info;

use super::peer::{Peer, PeerStatus};
use super::peers::Peers;
use super::read_log::{self, MESSAGE_BYTES, MESSAGE_TIMEOUT};
use super::server::RequestHandler;
use super::wire;
use crate::RepairError;
use crate::config::SnapshotData;
use crate::environment::executor::{self, Executor};
use crate::store::space_budget::{NoSpace, Reservation};

/// The longest pause that a throttled caller is asked for.
const PAUSE_MS_MAX: u64 = 30_000;

/// The first batches of the requested offsets. There is at least one.
pub(crate) struct Fetched {
    pub(crate) batches: Vec<SharedBatch>,
    /// The offset up to which the source is compacted.
    pub(crate) compacted_to: Offset,
    /// The size of the source's segments with the requested offsets, or 0 if it was not reported.
    pub(crate) segment_bytes: u64,
}

impl Fetched {
    pub(crate) fn bytes(&self) -> u64 {
        self.batches.iter().map(|batch| batch.size() as u64).sum()
    }
}

pub(super) async fn serve(
    handler: &dyn RequestHandler,
    peers: &Peers,
    request: &v1::ReadLogRequest,
) -> Result<mpsc::Receiver<Result<v1::ReadLogResponse, Status>>, Status> {
    let log = handler.log();
    // Count released segments as compacted, even after a repair has reset the log's progress: a
    // repair never restores a value whose tombstone has expired.
    let compacted_to = log.compacted().to.max(log.released_to()).0;
    let offsets = Offset(request.from)..Offset(request.until.unwrap_or(u64::MAX));
    let log_bytes = log.bytes_of(offsets.clone());
    let batches = handler.read_records(offsets, MESSAGE_BYTES).await?;

    let caller = NodeId::from_u64(request.hello.as_ref().map_or(0, |hello| hello.from));
    let bytes = batches.iter().map(SharedBatch::size).sum();
    let next_at = handler
        .saved_term()
        .and_then(|term| peers.learner_throttle.take(log.group(), term, caller, bytes));
    let pause_ms =
        next_at.map_or(0, |at| at.saturating_duration_since(Instant::now()).as_millis() as u64);
    // The caller sleeps through a change of the rate.
    let pause_ms = pause_ms.min(PAUSE_MS_MAX);

    let entry = |batch: SharedBatch| v1::RaftEntry {
        append_time: batch.append_time().unwrap_or_default().0,
        parts: vec![batch.into_bytes()],
        ..Default::default()
    };
    let header =
        Some(v1::ReadLogHeader { compacted_to, pause_ms, log_bytes, ..Default::default() });
    let response = v1::ReadLogResponse {
        header,
        entries: batches.into_iter().map(entry).collect(),
        ..Default::default()
    };
    let (sender, receiver) = mpsc::channel(1);
    sender.try_send(Ok(response)).expect("a new channel has room");
    Ok(receiver)
}

/// Reads the first batches of `offsets` from `peer`.
pub(crate) async fn fetch(
    peer: &Peer,
    group: RaftGroupId,
    offsets: Range<Offset>,
) -> Result<Fetched, Status> {
    let request = v1::ReadLogRequest {
        from: offsets.start.0,
        until: Some(offsets.end.0),
        by_offset: true,
        ..Default::default()
    };
    let mut status = peer.status();
    let dies = async { drop(status.wait_for(|now| *now == PeerStatus::Dead).await) };
    let read = async {
        let _turn = peer.record_reads.acquire().await;
        let (response, mut rest) = read_log::call(peer, group, request, MESSAGE_TIMEOUT).await?;
        // Dropping the stream would reset it, and HTTP/2 servers limit resets.
        read_log::within(MESSAGE_TIMEOUT, rest.message()).await?.map(|_| response)
    };
    let response = tokio::select! {
        biased;
        response = read => response?,
        () = dies => return Err(Status::unavailable(format!("node {} is down", peer.node()))),
    };
    let batch = |mut entry: v1::RaftEntry| {
        let bytes = entry.parts.pop().unwrap_or_default();
        wire::checked(&bytes)
            .map(|_| SharedBatch::stamped(bytes).appended_at(Timestamp(entry.append_time)))
    };
    let batches: Result<Vec<_>, _> = response.entries.into_iter().map(batch).collect();
    let batches = batches.map_err(|err| Status::data_loss(err.to_string()))?;
    if batches.is_empty() {
        return Err(Status::unavailable(format!(
            "node {} has not applied offset {}",
            peer.node(),
            offsets.start
        )));
    }
    let header = response.header.unwrap_or_default();
    sleep(Duration::from_millis(header.pause_ms)).await;
    Ok(Fetched {
        batches,
        compacted_to: Offset(header.compacted_to),
        segment_bytes: header.log_bytes,
    })
}

/// Returns a copy of the records of `snapshot`, with the same segments as on `peer`. It continues the
/// `partial` copy if that fits, and leaves its progress there if the peer fails. If `space` is
/// refused, the partial copy is deleted.
pub(crate) async fn copy_snapshot(
    peer: &Peer,
    executor: &dyn Executor,
    log: &Arc<Log>,
    snapshot: &SnapshotData,
    partial: &mut Option<RecordCopy>,
    space: &mut Reservation,
) -> Result<RecordCopy, RepairError> {
    let end = snapshot.checkpoint.frontier.next_offset;
    let start = snapshot.first_offset();
    let fits =
        move |copy: &RecordCopy| [copy.offsets().start, start, copy.offsets().end, end].is_sorted();
    let copied = partial.as_ref().filter(|copy| fits(copy)).map(RecordCopy::bytes);
    if let Err(refusal) = space.resize(snapshot.segment_bytes.saturating_sub(copied.unwrap_or(0))) {
        return Err(abandon(executor, partial.take(), refusal).await);
    }
    if copied.is_none() {
        info!(group = %log.group(), node = %peer.node(), offset = %end, "copying the records of a snapshot");
    }
    let (earlier, owner) = (partial.take(), Arc::clone(log));
    let resume = move || earlier.filter(fits).map_or_else(|| owner.begin_copy(start), Ok);
    let mut copy = executor::run(executor, resume).await??;
    while copy.offsets().end < end {
        let next = copy.offsets().end;
        let (begun, later) =
            snapshot.segments.split_at(snapshot.segments.partition_point(|start| *start <= next));
        let starts_segment = begun.last() == Some(&next);
        // The caller keeps the copy if the fetch fails or is cancelled.
        *partial = Some(copy);
        let fetched = fetch(peer, log.group(), next..later.first().copied().unwrap_or(end)).await;
        let fetched = fetched.map_err(|status| RepairError::NoHelp(status.message().to_owned()))?;
        let bytes = fetched.bytes();
        if let Err(refusal) = space.cover(bytes) {
            return Err(abandon(executor, partial.take(), refusal).await);
        }
        copy = partial.take().expect("the copy was just stored");
        let write = move || {
            if starts_segment {
                copy.roll()?;
            }
            copy.push(fetched.batches).map(|()| copy)
        };
        copy = executor::run(executor, write).await??;
        space.spend(bytes);
    }
    Ok(copy)
}

async fn abandon(
    executor: &dyn Executor,
    copy: Option<RecordCopy>,
    refusal: NoSpace,
) -> RepairError {
    // If the node is stopping, recovery deletes the copy.
    let _ = executor::run(executor, move || drop(copy)).await;
    refusal.into()
}
