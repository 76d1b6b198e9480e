//! Hands each group its messages of one stream, and answers in order per stream of a group.
//!
//! The demultiplexer never waits on a group: every stream of a group has a task of its own, and a
//! caller that sends more than its window is cut off.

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

/// Groups whose calls a connection counts before it forgets those that have none.
const PENDING_MIN: usize = 1024;

/// The most calls of one group that a caller has under way while the disk is full.
const CALLS_PER_GROUP_MAX: usize = 8;

/// Takes one caller's stream apart. Dropping it ends the appends and calls that it started.
pub(super) struct Demux {
    run: u64,
    /// Who calls.
    from: NodeId,
    groups: Arc<dyn Groups>,
    answers: mpsc::UnboundedSender<RaftResponse>,
    streams: HashMap<u64, mpsc::Sender<AppendEntriesRequest<TypeConfig>>>,
    calls: JoinSet<()>,
    /// Held by each call of a group that is not over.
    pending: HashMap<GroupId, Pending>,
    /// With so many, those that wait for nothing are forgotten.
    pending_max: usize,
}

/// One call of a group, for as long as it is held.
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

    /// Passes one request on; an error ends the whole stream, for the caller broke its contract.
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
            // Groups come and go for as long as the connection lives.
            self.pending.retain(|_, calls| Arc::strong_count(calls) > 1);
            self.pending_max = (self.pending.len() * 2).max(PENDING_MIN);
        }
        let pending = Arc::clone(self.pending.entry(group).or_default());
        // The caller gives up and asks again, while an engine that waits for room keeps each question, for
        // however long. A disk that is slow is another matter: there each question renews a lease.
        let many = Arc::strong_count(&pending) > CALLS_PER_GROUP_MAX + 1;
        if many && self.groups.is_full() && !self.streams.contains_key(&stream) {
            self.answer(stream, Answer::Unavailable(format!("group {group} answers nothing here")));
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
                // As if it were down. What is small goes on while there is room at all, a new leader's
                // first entry or a trim, and so does what is here already, by which that leader finds out
                // how far this log is.
                Ok(append) if self.lacks_room_for(&append, &port) => {
                    self.streams.remove(&stream);
                    let reason = "the disk of the follower is nearly full".to_owned();
                    self.answer(stream, Answer::Unavailable(reason));
                }
                Ok(append) => self.append(&port, stream, append, pending),
                // One damaged message ends one group's stream, not everybody's.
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

    /// Tells which of the caller's sleeping groups do not sleep here.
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

    /// Whether the request has entries that are not in the log yet, and there is no room for them: for
    /// records where the disk is nearly full, for any where the log waits for room.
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
        // The caller is gone when this fails, and so is its interest.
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
            // As in `answer`.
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
        // Full or closed: the caller overran its window or has not yet seen the error that ended
        // the stream. Either way the stream is over, and the caller learns by its answers.
        if sender.try_send(request).is_err() {
            self.streams.remove(&stream);
            self.answer(stream, Answer::Unavailable("append stream is over".to_owned()));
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
