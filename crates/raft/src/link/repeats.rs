//! Fault injection: sends late duplicates of requests. See [`tidelog_types::repeats`].

use std::time::Duration;

use tidelog_proto::v1::raft_request::Body as RequestBody;
use tidelog_proto::v1::{EndStream, RaftRequest};
use tidelog_types::repeats;
use tokio::time::sleep;

use super::session::Queued;
use crate::runtime::mpsc;

/// How long to wait before sending a duplicate request, in milliseconds. Successive duplicates
/// cycle through these values.
const DELAYS_MS: [u64; 7] = [1, 400, 5, 3_000, 30, 1_000, 100];

/// If fault injection calls for a duplicate, sends `request` again after a delay. The duplicate
/// uses the stream id `stream`, whose responses are ignored.
pub(super) fn repeat(queue: &mpsc::Sender<Queued>, request: &RaftRequest, stream: u64) {
    let is_asked =
        !matches!(request.body, Some(RequestBody::End(_) | RequestBody::Probe(_)) | None);
    let Some(number) = is_asked.then(repeats::is_due).flatten() else { return };
    let delay = DELAYS_MS[number as usize % DELAYS_MS.len()];
    let (queue, group) = (queue.clone(), request.group.clone());
    let request = RaftRequest { stream, ..request.clone() };
    tokio::spawn(async move {
        sleep(Duration::from_millis(delay)).await;
        let end = RaftRequest { group, stream, body: Some(RequestBody::End(EndStream {})) };
        for request in [request, end] {
            // The connection may have closed in the meantime.
            drop(queue.try_send(Queued::small(request)));
        }
    });
}
