//! Routes the requests on one multiplexed stream to their Raft groups.
//!
//! The demultiplexer never waits for a Raft group, so a slow one cannot block the others. Each
//! append stream has its own task, which responds in request order. An append stream is closed if
//! the caller exceeds its window.

use std::collections::HashMap;
use std::sync::Arc;

use futures_util::stream::BoxStream;
use openraft::EntryPayload;
use openraft::errors::Fatal;
use openraft::raft::{AppendEntriesRequest, StreamAppendResult, TransferLeaderRequest};
use tidelog_proto::v1::raft_request::Body as Ask;
use tidelog_proto::v1::raft_response::Body as Answer;
use tidelog_proto::v1::{self, RaftRequest, RaftResponse};
use tidelog_types::{GroupId, LogIndex, NodeId, Term};
use tokio::sync::mpsc;
use tokio::task::JoinSet;
use tokio_stream::StreamExt;
use tokio_stream::wrappers::ReceiverStream;

use super::server::{Groups, Port, not_here};
use super::{STREAM_WINDOW, wire};
use crate::config::{Entry, Proposal, TypeConfig};

/// The minimum number of Raft groups in `pending` before idle ones are pruned.
const PENDING_MIN: usize = 1024;

/// The maximum number of outstanding calls per Raft group and caller while the disk is full.
const CALLS_PER_GROUP_MAX: usize = 8;

/// Demultiplexes one peer's stream. Dropping it cancels the appends and calls that it started.
pub(super) struct Demux {
    run: u64,
    /// The calling node.
    from: NodeId,
    groups: Arc<dyn Groups>,
    answers: mpsc::UnboundedSender<RaftResponse>,
    streams: HashMap<u64, mpsc::Sender<AppendEntriesRequest<TypeConfig>>>,
    calls: JoinSet<()>,
    /// Counts each Raft group's outstanding calls: every call holds a clone.
    pending: HashMap<GroupId, Pending>,
    /// The size at which `pending` is next pruned.
    pending_max: usize,
}

/// A token that a call holds until it completes.
type Pending = Arc<()>;

impl Demux {
    pub(super) fn new(
        run: u64,
        from: NodeId,
        groups: Arc<dyn Groups>,
        answers: mpsc::UnboundedSender<RaftResponse>,
    ) -> Self {
        let (streams, calls, pending) = (HashMap::new(), JoinSet::new(), HashMap::new());
        Self { run, from, groups, answers, streams, calls, pending, pending_max: PENDING_MIN }
    }

    /// Routes one request. An error means that the caller violated the protocol, and closes the
    /// whole stream.
    pub(super) fn take(&mut self, request: RaftRequest) -> Result<(), String> {
        while self.calls.try_join_next().is_some() {}
        let stream = request.stream;
        let Some(ask) = request.body else {
            return Err("request without a body".to_owned());
        };
        match ask {
            Ask::Probe(probe) => {
                let reachability = self.groups.reachability();
                reachability.record(self.from, probe.reachability.as_ref());
                let reply = v1::ProbeReply {
                    run: self.run,
                    low_on_space: self.groups.is_low_on_space(),
                    clock_ms: self.groups.clock().0,
                    clock_in_doubt: self.groups.is_clock_in_doubt(),
                    beats: true,
                    reachability: Some(reachability.own_report()),
                };
                self.answer(stream, Answer::Probe(reply));
                return Ok(());
            }
            Ask::Beat(beat) => {
                self.answer(stream, Answer::Beat(self.beat(beat)));
                return Ok(());
            }
            Ask::End(_) => {
                self.streams.remove(&stream);
                return Ok(());
            }
            _ => {}
        }
        let group = wire::group(&request.group).map_err(|err| err.to_string())?;
        let Some(port) = self.groups.port(group) else {
            self.answer(stream, Answer::Unavailable(not_here(group)));
            return Ok(());
        };
        if self.pending.len() >= self.pending_max {
            // A connection outlives many Raft groups, so drop the entries of idle ones.
            self.pending.retain(|_, calls| Arc::strong_count(calls) > 1);
            self.pending_max = (self.pending.len() * 2).max(PENDING_MIN);
        }
        let pending = Arc::clone(self.pending.entry(group).or_default());
        // While openraft waits for free space it queues every request, and callers keep timing out
        // and retrying, so the queue would grow without bound. Don't limit a disk that is merely
        // slow: there each request renews the leader's lease.
        let many = Arc::strong_count(&pending) > CALLS_PER_GROUP_MAX + 1;
        if many && self.groups.is_full() && !self.streams.contains_key(&stream) {
            self.answer(
                stream,
                Answer::Unavailable(format!(
                    "the replica of {group} is blocked by a full or hanging disk"
                )),
            );
            return Ok(());
        }
        self.dispatch(port, stream, ask, pending).map_err(|err| err.to_string())
    }

    fn dispatch(
        &mut self,
        port: Arc<dyn Port>,
        stream: u64,
        ask: Ask,
        pending: Pending,
    ) -> Result<(), wire::Malformed> {
        if let Ask::Append(v1::AppendRequest { vote, acked: Some(acked), .. }) = &ask
            && let Ok(vote) = wire::vote_in(*vote)
        {
            port.must_hold(vote, wire::position_in(*acked));
        }
        match ask {
            Ask::Append(append) => match wire::append_in(append) {
                // When the disk is nearly full, act as if this follower were down. Still accept
                // small entries, such as a new leader's no-op or a trim, while there is any space.
                // Also accept entries that we already have, which the leader uses to find where our
                // log ends.
                Ok(append) if self.lacks_room_for(&append, &port) => {
                    self.streams.remove(&stream);
                    let reason = "the follower's disk is nearly full".to_owned();
                    self.answer(stream, Answer::Unavailable(reason));
                }
                Ok(append) => self.append(&port, stream, append, pending),
                // A corrupt message closes only this Raft group's append stream.
                Err(err) => {
                    self.streams.remove(&stream);
                    self.answer(stream, Answer::Unavailable(err.to_string()));
                }
            },
            Ask::Vote(vote) => {
                let reply = port.vote(wire::vote_request_in(vote)?);
                self.call(stream, pending, async {
                    reply.await.map(|reply| Answer::Vote(wire::vote_reply_out(&reply)))
                });
            }
            Ask::PreVote(vote) => {
                let reply = port.pre_vote(wire::vote_request_in(vote)?);
                self.call(stream, pending, async {
                    reply.await.map(|reply| Answer::Vote(wire::vote_reply_out(&reply)))
                });
            }
            Ask::Transfer(transfer) => {
                let from = wire::vote_in(transfer.from)?;
                let to = NodeId::from_u64(transfer.to);
                let last = transfer.last.map(wire::log_id_in);
                let reply = port.transfer(TransferLeaderRequest::new(from, to, last));
                self.call(stream, pending, async {
                    Ok(Answer::Transfer(transfer_reply(reply.await)))
                });
            }
            Ask::Campaign(_) => {
                let reply = port.campaign();
                self.call(stream, pending, async {
                    Ok(Answer::Transfer(transfer_reply(reply.await)))
                });
            }
            Ask::End(_) | Ask::Probe(_) | Ask::Beat(_) => {}
        }
        Ok(())
    }

    /// Handles a coalesced heartbeat. The response lists the caller's quiesced Raft groups that are
    /// awake on this node.
    fn beat(&self, beat: v1::Beat) -> v1::BeatReply {
        let (pulse, list) = (self.groups.pulse(), beat.list);
        if beat.groups.is_empty() {
            return v1::BeatReply { awake: vec![], holds: pulse.repeated(self.from, list) };
        }
        let stirs = pulse.stirs();
        let sleeps = |asked: &v1::SleepingGroup| {
            let port = wire::group(&asked.group).ok().and_then(|group| self.groups.port(group));
            let (term, last) = (Term(asked.term), LogIndex(asked.last));
            port.is_some_and(|port| port.sleep_under(self.from, term, last, list))
        };
        let awake = (0..).zip(&beat.groups).filter(|(_, asked)| !sleeps(asked));
        let awake: Vec<u32> = awake.map(|(place, _)| place).collect();
        pulse.named(self.from, list, awake.is_empty(), stirs);
        v1::BeatReply { awake, holds: false }
    }

    /// Whether the request has new entries that the disk has no space for. Records are rejected
    /// when the disk is nearly full, and all entries when the log is already waiting for space.
    fn lacks_room_for(
        &self,
        append: &AppendEntriesRequest<TypeConfig>,
        port: &Arc<dyn Port>,
    ) -> bool {
        let (log, takes_records) = (port.log(), self.groups.takes_records());
        let waits = log.waits_for_room();
        if takes_records && !waits {
            return false;
        }
        let last = log.frontier().last.map_or(0, |last| last.index.0);
        let is_refused = |entry: &Entry| {
            let is_records = matches!(entry.payload, EntryPayload::Normal(Proposal::Records(_)));
            (waits || is_records) && entry.position().index.0 > last
        };
        append.entries.iter().any(is_refused)
    }

    fn answer(&self, stream: u64, body: Answer) {
        // This fails only if the caller has disconnected.
        let _ = self.answers.send(RaftResponse { stream, body: Some(body) });
    }

    fn call(
        &mut self,
        stream: u64,
        pending: Pending,
        reply: impl Future<Output = Result<Answer, String>> + Send + 'static,
    ) {
        let answers = self.answers.clone();
        self.calls.spawn(async move {
            let body = reply.await.unwrap_or_else(Answer::Unavailable);
            drop(pending);
            // This fails only if the caller has disconnected.
            let _ = answers.send(RaftResponse { stream, body: Some(body) });
        });
    }

    fn append(
        &mut self,
        port: &Arc<dyn Port>,
        stream: u64,
        request: AppendEntriesRequest<TypeConfig>,
        pending: Pending,
    ) {
        let sender = self.streams.entry(stream).or_insert_with(|| {
            let (sender, requests) = mpsc::channel(STREAM_WINDOW * 2);
            let results = port.append(Box::pin(ReceiverStream::new(requests)));
            let answered = answer_appends(stream, results, self.answers.clone());
            self.calls.spawn(async move {
                answered.await;
                drop(pending);
            });
            sender
        });
        // If the queue is full, the caller exceeded its window. If it is closed, the caller has not
        // yet seen the error that ended the stream. Either way, tell it that the stream is closed.
        if sender.try_send(request).is_err() {
            self.streams.remove(&stream);
            self.answer(stream, Answer::Unavailable("the append stream is closed".to_owned()));
        }
    }
}

async fn answer_appends(
    stream: u64,
    mut results: BoxStream<'static, Result<StreamAppendResult<TypeConfig>, Fatal<TypeConfig>>>,
    answers: mpsc::UnboundedSender<RaftResponse>,
) {
    while let Some(result) = results.next().await {
        let body = match result {
            Ok(result) => wire::append_answer_out(result),
            Err(fatal) => Answer::Unavailable(fatal.to_string()),
        };
        if answers.send(RaftResponse { stream, body: Some(body) }).is_err() {
            return;
        }
    }
}

fn transfer_reply(result: Result<(), String>) -> v1::TransferReply {
    v1::TransferReply { refusal: result.err().unwrap_or_default() }
}
