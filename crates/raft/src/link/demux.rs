//! Routes the requests on one multiplexed stream to their Raft groups.
//!
//! The demultiplexer never waits for a Raft group, so a slow one cannot block the others. Each
//! append stream has its own task, which responds in request order. An append stream is closed if
//! the leader sends more requests than it may have outstanding (`STREAM_WINDOW`).

use crate::store::disk_space::StorageFault;
use std::collections::HashMap;
use std::sync::Arc;

use futures_util::TryFutureExt;
use futures_util::stream::BoxStream;
use openraft::errors::Fatal;
use openraft::raft::{AppendEntriesRequest, AppendResult, TransferLeaderRequest};
use tidelog_log::Log;
use tidelog_proto::v1::raft_request::Body as RequestBody;
use tidelog_proto::v1::raft_response::Body as ResponseBody;
use tidelog_proto::v1::{self, RaftRequest, RaftResponse};
use tidelog_types::{NodeId, RaftGroupId, Term};
use tokio::task::JoinSet;
use tokio_stream::StreamExt;

use super::server::{Host, RequestHandler, not_here};
use super::{STREAM_WINDOW, beats, wire};
use crate::config::{Entry, TypeConfig};
use crate::follower_reads::FollowerReads;
use crate::runtime::mpsc;
use crate::store::disk_space::DiskSpace;
use crate::store::space_budget::{NoSpace, Reservation, Work};

/// The minimum size at which [`Demux`] prunes its map of outstanding calls per Raft group. Pruning
/// removes the Raft groups that have no outstanding calls.
const PENDING_MIN: usize = 1024;

/// The maximum number of requests that one peer may have outstanding for one Raft group while this
/// node's disk is full.
const CALLS_PER_GROUP_MAX: usize = 8;

/// Routes the requests on one peer's gRPC stream, which all Raft groups share, to the local
/// replicas. Dropping it cancels the requests that are still being handled.
pub(super) struct Demux {
    run: u64,
    /// The calling node.
    from: NodeId,
    groups: Arc<dyn Host>,
    responses: mpsc::Sender<RaftResponse>,
    streams: HashMap<u64, mpsc::Sender<AppendEntriesRequest<TypeConfig>>>,
    /// The disk space for the rest of each learner's log, by append stream.
    reservations: HashMap<u64, Reservation>,
    calls: JoinSet<()>,
    /// Counts each Raft group's outstanding calls. Every call holds a clone of its Raft group's
    /// token, so the reference count gives the number of calls.
    pending: HashMap<RaftGroupId, Pending>,
    /// When `pending` reaches this size, the Raft groups without outstanding calls are removed from
    /// it.
    pending_max: usize,
    /// Whether this is the peer's stream for control messages, which is the one with the probes.
    is_control: bool,
}

/// A reference-counted token that each call holds until it completes, so the count of references
/// tells how many calls are outstanding.
type Pending = Arc<()>;

impl Demux {
    pub(super) fn new(
        run: u64,
        from: NodeId,
        groups: Arc<dyn Host>,
        responses: mpsc::Sender<RaftResponse>,
    ) -> Self {
        let (streams, calls, pending) = (HashMap::new(), JoinSet::new(), HashMap::new());
        let (pending_max, is_control) = (PENDING_MIN, false);
        let reservations = HashMap::new();
        Self {
            run,
            from,
            groups,
            responses,
            streams,
            reservations,
            calls,
            pending,
            pending_max,
            is_control,
        }
    }

    /// Routes one request from the peer to its handler. An error means that the peer violated the
    /// protocol, and closes the gRPC stream for all Raft groups.
    pub(super) fn route(&mut self, request: RaftRequest) -> Result<(), String> {
        while self.calls.try_join_next().is_some() {}
        let stream = request.stream;
        let body = request.body.ok_or("the peer sent a Raft request without a body")?;
        match body {
            RequestBody::Probe(probe) => {
                self.is_control = true;
                let reachability = &self.groups.peers().reachability;
                reachability.record(self.from, probe.reachability.as_ref());
                let pace = self.groups.pace();
                let fault = self.groups.storage_fault();
                let reply = v1::ProbeReply {
                    run: self.run,
                    low_on_space: fault.is_some(),
                    storage_fault: fault.map(StorageFault::to_proto).unwrap_or_default().into(),
                    rejects_records: !self.takes_records(),
                    below_free_min: Some(
                        (DiskSpace::Low..DiskSpace::Hangs).contains(&self.groups.space()),
                    ),
                    clock_ms: self.groups.clock().0,
                    clock_in_doubt: self.groups.is_clock_suspect(),
                    beats: true,
                    beats_for_all: true,
                    is_restarting: self.groups.is_restarting(),
                    stalled_percent: pace.stalled_percent,
                    is_slow: pace.is_slow,
                    reachability: Some(reachability.own_report()),
                    disk: self.groups.disk_usage().map(|usage| v1::ProbedDisk {
                        total_bytes: usage.total,
                        free_bytes: usage.free,
                        reserve_bytes: usage.reserve,
                        file_system: usage.file_system,
                    }),
                };
                self.respond(stream, ResponseBody::Probe(reply));
                return Ok(());
            }
            RequestBody::Beat(beat) => {
                self.respond(
                    stream,
                    ResponseBody::Beat(beats::respond(&*self.groups, self.from, &beat)),
                );
                return Ok(());
            }
            RequestBody::End(_) => {
                self.streams.remove(&stream);
                self.reservations.remove(&stream);
                return Ok(());
            }
            _ => {}
        }
        let group = wire::group(&request.group).map_err(|err| err.to_string())?;
        let Some(handler) = self.groups.handler(group) else {
            self.respond(stream, ResponseBody::Unavailable(not_here(group)));
            return Ok(());
        };
        if self.pending.len() >= self.pending_max {
            // Raft groups come and go while a connection lasts, so forget those that have no
            // outstanding calls.
            self.pending.retain(|_, calls| Arc::strong_count(calls) > 1);
            self.pending_max = (self.pending.len() * 2).max(PENDING_MIN);
        }
        let pending = Arc::clone(self.pending.entry(group).or_default());
        // While openraft is blocked by a full or hanging disk, it queues every request, and the
        // callers keep timing out and sending more. Reject requests above the limit, or that queue
        // would grow without bound. If the disk is merely slow, accept them: the leader needs our
        // responses to stay in contact with its quorum.
        let many = Arc::strong_count(&pending) > CALLS_PER_GROUP_MAX + 1;
        if many && self.groups.space() >= DiskSpace::Full && !self.streams.contains_key(&stream) {
            let reason = format!("the replica of {group} is blocked by a full or hanging disk");
            self.respond(stream, ResponseBody::Unavailable(reason));
            return Ok(());
        }
        self.dispatch(handler, stream, body, pending).map_err(|err| err.to_string())
    }

    fn dispatch(
        &mut self,
        handler: Arc<dyn RequestHandler>,
        stream: u64,
        body: RequestBody,
        pending: Pending,
    ) -> Result<(), wire::Malformed> {
        if let RequestBody::Append(v1::AppendRequest { vote, acked: Some(acked), .. }) = &body
            && let Ok(vote) = wire::vote_in(*vote)
        {
            handler.check_acked(vote, wire::position_in(*acked));
        }
        if let RequestBody::Append(v1::AppendRequest { commit: Some(commit), .. }) = &body {
            handler.follower_reads().record_commit(wire::position_in(*commit).index);
        }
        match body {
            RequestBody::Append(append) => {
                // An error closes only this Raft group's append stream, and the leader retries.
                if let Err(reason) = self.receive(&handler, stream, append, pending) {
                    self.close_stream(stream, &reason);
                }
            }
            RequestBody::Vote(vote) => {
                let reply = handler.vote(wire::vote_request_in(vote)?);
                self.call(stream, pending, reply.map_ok(wire::vote_reply_out));
            }
            RequestBody::PreVote(vote) => {
                let reply = handler.pre_vote(wire::vote_request_in(vote)?);
                self.call(stream, pending, reply.map_ok(wire::vote_reply_out));
            }
            RequestBody::Transfer(transfer) => {
                let from = wire::vote_in(transfer.from)?;
                let to = NodeId::from_u64(transfer.to);
                let last = transfer.last.map(wire::log_id_in);
                let reply = handler.transfer(TransferLeaderRequest::new(from, to, last));
                self.call(stream, pending, async { Ok(transfer_response(reply.await)) });
            }
            RequestBody::Campaign(_) => {
                let reply = handler.campaign();
                self.call(stream, pending, async { Ok(transfer_response(reply.await)) });
            }
            RequestBody::End(_) | RequestBody::Probe(_) | RequestBody::Beat(_) => {}
        }
        Ok(())
    }

    fn takes_records(&self) -> bool {
        self.groups.space() < DiskSpace::VeryLow
    }

    fn receive(
        &mut self,
        handler: &Arc<dyn RequestHandler>,
        stream: u64,
        message: v1::AppendRequest,
        pending: Pending,
    ) -> Result<(), String> {
        let v1::AppendRequest { start, log_bytes, completes_quorum, .. } = message;
        let append = wire::append_in(message).map_err(|err| err.to_string())?;
        handler.start().learn(Term(append.vote.leader_id.term), start.map(wire::start_in));
        // No other request follows a heartbeat, so save the cost of an append stream.
        if self.is_control && append.entries.is_empty() {
            let reply = handler.heartbeat(append);
            self.call(stream, pending, reply.map_ok(wire::append_response_out));
            return Ok(());
        }
        let log = handler.log();
        if self.lacks_space_for(&append, &log, completes_quorum) {
            return Err("the follower's disk is nearly full".to_owned());
        }
        if !append.entries.is_empty() {
            self.reserve(stream, &append, &log, log_bytes).map_err(|err| err.to_string())?;
        }
        self.append(handler, stream, append, pending);
        Ok(())
    }

    /// Whether the request has new entries that the disk has no space for. A nearly full disk refuses
    /// only records, and takes those too if the leader cannot commit its trims without them. While a
    /// write waits for space, all new entries are refused.
    fn lacks_space_for(
        &self,
        append: &AppendEntriesRequest<TypeConfig>,
        log: &Log,
        completes_quorum: bool,
    ) -> bool {
        let waits = log.waits_for_space();
        let takes_tail = || completes_quorum && self.groups.space() == DiskSpace::VeryLow;
        if !waits && (self.takes_records() || takes_tail()) {
            return false;
        }
        new_entries(append, log).any(|entry| waits || entry.record_bytes() > 0)
    }

    /// Reserves the rest of a learner's log. `leader_bytes` is 0 for a voter, whose log is no copy.
    fn reserve(
        &mut self,
        stream: u64,
        append: &AppendEntriesRequest<TypeConfig>,
        log: &Log,
        leader_bytes: u64,
    ) -> Result<(), NoSpace> {
        if leader_bytes == 0 {
            self.reservations.remove(&stream);
            return Ok(());
        }
        let bytes = new_entries(append, log).map(Entry::record_bytes).sum::<usize>() as u64;
        let open = || self.groups.budget().open(log.group(), Work::Move);
        let rest = leader_bytes.saturating_sub(log.bytes());
        self.reservations.entry(stream).or_insert_with(open).resize(rest.max(bytes))
    }

    fn close_stream(&mut self, stream: u64, reason: &str) {
        self.streams.remove(&stream);
        self.reservations.remove(&stream);
        self.respond(stream, ResponseBody::Unavailable(reason.to_owned()));
    }

    fn respond(&self, stream: u64, body: ResponseBody) {
        // This fails only if the caller has disconnected.
        let _ = self.responses.try_send(RaftResponse { stream, body: Some(body) });
    }

    fn call(
        &mut self,
        stream: u64,
        pending: Pending,
        reply: impl Future<Output = Result<ResponseBody, String>> + Send + 'static,
    ) {
        let responses = self.responses.clone();
        self.calls.spawn(async move {
            let body = reply.await.unwrap_or_else(ResponseBody::Unavailable);
            drop(pending);
            // This fails only if the caller has disconnected.
            let _ = responses.try_send(RaftResponse { stream, body: Some(body) });
        });
    }

    fn append(
        &mut self,
        handler: &Arc<dyn RequestHandler>,
        stream: u64,
        request: AppendEntriesRequest<TypeConfig>,
        pending: Pending,
    ) {
        let sender = self.streams.entry(stream).or_insert_with(|| {
            let (sender, requests) = mpsc::channel(STREAM_WINDOW * 2);
            let results = handler.append(Box::pin(requests));
            let reads = Arc::clone(handler.follower_reads());
            let responding = respond_to_appends(stream, results, reads, self.responses.clone());
            self.calls.spawn(async move {
                responding.await;
                drop(pending);
            });
            sender
        });
        // Queuing the request fails in two cases. The queue is full if the leader has more requests
        // outstanding than allowed. The queue is closed if an error ended the stream and the leader
        // has not seen that error yet. In both cases, tell the leader that the stream is closed.
        if sender.try_send(request).is_err() {
            self.close_stream(stream, "the follower has closed this replication stream");
        }
    }
}

/// The entries after the end of `log`. A leader resends earlier ones to find where the logs match.
fn new_entries<'a>(
    append: &'a AppendEntriesRequest<TypeConfig>,
    log: &Log,
) -> impl Iterator<Item = &'a Entry> + use<'a> {
    let end = log.log_tail().next_index();
    append.entries.iter().filter(move |entry| entry.position().index >= end)
}

async fn respond_to_appends(
    stream: u64,
    mut results: BoxStream<'static, Result<AppendResult<TypeConfig>, Fatal<TypeConfig>>>,
    reads: Arc<FollowerReads>,
    responses: mpsc::Sender<RaftResponse>,
) {
    while let Some(result) = results.next().await {
        let mut body = match result {
            Ok(result) => wire::append_response_out(result),
            Err(fatal) => ResponseBody::Unavailable(fatal.to_string()),
        };
        if let ResponseBody::Append(success) = &mut body {
            success.has_readers = reads.has_readers();
        }
        if responses.try_send(RaftResponse { stream, body: Some(body) }).is_err() {
            return;
        }
    }
}

fn transfer_response(result: Result<(), String>) -> ResponseBody {
    ResponseBody::Transfer(v1::TransferReply { refusal: result.err().unwrap_or_default() })
}
