//! Pipelines one Raft group's entries from the leader to one follower.
//!
//! The leader sends several `AppendEntries` requests without waiting for their responses (section 10.2.2
//! of the Raft thesis). One stream carries them in order, so each response answers the oldest request.
//! After a failure the stream ends, and openraft starts a new one at the follower's last known entry.

use std::collections::VecDeque;
use std::sync::Arc;
use std::time::Duration;

use futures_util::stream::{Stream, StreamExt};
use openraft::raft::{AppendEntriesRequest, AppendError, AppendResult};
use tidelog_proto::v1::RaftResponse;
use tidelog_proto::v1::raft_request::Body as RequestBody;
use tidelog_proto::v1::raft_response::Body as ResponseBody;
use tidelog_types::{LogPosition, RaftGroupId, Term};
use tokio::sync::OwnedMutexGuard;
use tokio::time::{Instant, sleep, sleep_until};

use super::network::{Link, RpcError, unreachable};
use super::session::AppendStream;
use super::window::{Position, Urgency, Window};
use super::{STREAM_WINDOW, wire};
use crate::config::{Entry, TypeConfig, log_id, position};

/// The minimum timeout for a follower's response to an append request, so that the follower has
/// time to write and sync the entries.
const TIMEOUT_MIN: Duration = Duration::from_secs(5);

/// How often an overdue request is checked for its receipt. On an idle link, the first check finds it.
const RECEIPT_CHECK: Duration = Duration::from_millis(1_500);

/// How long the leader delays an append request that only advances the commit index. If new entries
/// arrive in that time, their request carries the commit index instead.
///
/// On a busy broker, partitions take turns, and a partition's entries are several round trips
/// apart. The delay grows with the round trip, or each entry would cost a second request there.
const COMMIT_DELAY_MIN: Duration = Duration::from_millis(50);
const COMMIT_DELAY_MAX: Duration = Duration::from_millis(400);
const COMMIT_DELAY_ROUND_TRIPS: u32 = 16;

/// While small entries flow, their requests carry the commit index only this often, or after this
/// many bytes. The follower then applies several entries at once, which costs little more than one.
const APPLY_INTERVAL: Duration = Duration::from_millis(200);
const APPLY_BYTES: usize = 256 * 1024;

/// Sends one Raft group's append requests to one follower, up to `STREAM_WINDOW` at a time, and
/// yields the responses in order.
pub(super) struct Appends<'s, S> {
    link: &'s Link,
    /// The append requests that openraft wants to send, or `None` once openraft has no more. As
    /// openraft expects, the stream of responses then ends as soon as all sent requests have been
    /// answered.
    input: Option<S>,
    /// The stream to the follower. It is not opened until openraft supplies the first request,
    /// because openraft applies its retry backoff while it prepares a request. If we failed to
    /// connect any earlier, openraft would skip the backoff and retry in a tight loop.
    stream: Option<AppendStream>,
    /// The requests that await a response.
    outstanding: VecDeque<Position>,
    /// The rest of a request with committed entries, which waits for the link's window.
    backlog: Option<AppendEntriesRequest<TypeConfig>>,
    /// Whether the request of [`Self::check_replica`] awaits its response. No entries are sent until then.
    is_checking_replica: bool,
    /// The last entry of the stream's first request, if that request is sent in chunks.
    ///
    /// That request may be openraft's probe for the follower's position. openraft ends a probe at its
    /// first ack, and would resend the later chunks. So it sees no ack below this entry.
    first_request_end: Option<LogPosition>,
    /// The last ack that openraft has not seen. If the stream fails, openraft gets that ack first, and
    /// the failure waits here.
    withheld: Option<Result<AppendResult<TypeConfig>, RpcError>>,
    response_timeout: Duration,
    /// The position of the last entry that was sent. After a request without entries, this is that
    /// request's `prevLogIndex` and `prevLogTerm`.
    sent: Option<LogPosition>,
    /// When the last request was sent.
    sent_at: Instant,
    commit_delay: Duration,
    /// A delayed request that only advances the commit index, and when to send it.
    commit_only: Option<(AppendEntriesRequest<TypeConfig>, Instant)>,
    /// When the next request may be sent, if the follower is a straggler.
    next_burst: Option<Instant>,
    /// When the commit index was last sent, and the size of the entries that were sent since.
    commit_sent: Option<(Instant, usize)>,
    /// Whether consumers read from the follower, which then gets entries and commits at once.
    has_readers: bool,
    failed: bool,
}

impl<'s, S> Appends<'s, S>
where
    S: Stream<Item = AppendEntriesRequest<TypeConfig>> + Send + Unpin + 'static,
{
    /// Prepares to send the append requests from `input` to the follower behind `link`. The
    /// follower has `response_timeout` to respond, but at least `TIMEOUT_MIN`.
    pub(super) fn new(link: &'s Link, input: S, response_timeout: Duration) -> Self {
        Self {
            link,
            input: Some(input),
            stream: None,
            outstanding: VecDeque::new(),
            backlog: None,
            is_checking_replica: false,
            first_request_end: None,
            withheld: None,
            response_timeout: response_timeout.max(TIMEOUT_MIN),
            sent: None,
            sent_at: Instant::now(),
            commit_delay: COMMIT_DELAY_MIN,
            commit_only: None,
            next_burst: None,
            commit_sent: None,
            has_readers: false,
            failed: false,
        }
    }

    /// Returns the next response. Returns `None` after an error, or when the input has ended and no
    /// request is outstanding.
    pub(super) async fn next(&mut self) -> Option<Result<AppendResult<TypeConfig>, RpcError>> {
        if self.failed {
            return self.withheld.take();
        }
        let result = self.step().await.transpose()?;
        // Later requests build on a rejected one, so their responses are useless.
        self.failed = !matches!(result, Ok(Ok(_)));
        let ack = self.withheld.take();
        if self.failed {
            self.link.record_failure();
            if ack.is_some() {
                self.withheld = Some(result);
                return ack;
            }
        }
        Some(result)
    }

    async fn step(&mut self) -> Result<Option<AppendResult<TypeConfig>>, RpcError> {
        if self.stream.is_none() {
            self.link.wait_until_alive().await?;
        }
        loop {
            let has_room = self.outstanding.len() < STREAM_WINDOW && !self.is_checking_replica;
            let open = self.input.is_some() && has_room;
            let oldest = self.outstanding.front().copied();
            let waiting = oldest.is_some();
            if !open && !waiting {
                return Ok(None);
            }
            let response_timeout = self.response_timeout;
            let session = self.stream.as_ref().map(|stream| Arc::clone(stream.session()));
            let has_backlog = self.backlog.is_some();
            let stream = &mut self.stream;
            let response_arrives = async {
                let (Some(stream), Some(oldest), Some(session)) = (stream, oldest, &session) else {
                    return std::future::pending().await;
                };
                tokio::select! {
                    biased;
                    response = stream.next_response() => response.map_err(unreachable),
                    () = overdue(&session.window, oldest, response_timeout) => {
                        Err(unreachable("append request timed out"))
                    }
                }
            };
            let commit_due = self.commit_only.as_ref().map(|(_, due)| *due);
            let (input, link) = (self.input.as_mut(), self.link);
            let next_burst = self.next_burst;
            let next_request = async {
                match input {
                    Some(input) if open => {
                        link.wait_for_throttle().await;
                        if let Some(at) = next_burst {
                            sleep_until(at).await;
                        }
                        match session.as_ref().filter(|_| has_backlog) {
                            Some(session) => Next::Chunk(session.window.admit().await),
                            None => input.next().await.map_or(Next::End, Next::Request),
                        }
                    }
                    _ => std::future::pending().await,
                }
            };
            tokio::select! {
                biased;
                response = response_arrives => {
                    if let Some(response) = self.receive(response?) {
                        return result(response).map(Some);
                    }
                }
                request = next_request => match request {
                    Next::Request(request) => self.take(request).await?,
                    Next::Chunk(_turn) => self.send_chunk().await?,
                    Next::End => {
                        self.input = None;
                        self.send_commit().await?;
                    }
                },
                () = link.contact.restart_appends.notified(), if !waiting => {
                    return Err(unreachable("the entries have left the Raft log"));
                }
                () = sleep_until(commit_due.unwrap_or_else(Instant::now)), if commit_due.is_some() => {
                    self.send_commit().await?;
                }
            }
        }
    }

    /// Returns the response, unless it is hidden from openraft.
    fn receive(&mut self, response: RaftResponse) -> Option<RaftResponse> {
        self.record_response();
        let was_check = std::mem::take(&mut self.is_checking_replica);
        let Some(ResponseBody::Append(success)) = &response.body else { return Some(response) };
        // Hide the success of the empty request that checks for an open replica. openraft would reset
        // its retry backoff, although a follower with a full disk goes on to reject the entries.
        if was_check {
            return None;
        }
        let last = success.last.map(wire::position_in);
        if let Some(last) = last {
            self.has_readers = success.has_readers;
            self.link.record_ack(last);
        }
        if last < self.first_request_end {
            self.withheld = Some(result(response));
            return None;
        }
        Some(response)
    }

    fn record_response(&mut self) {
        self.outstanding.pop_front();
        if let Some(stragglers) = &self.link.stragglers {
            stragglers.record_response(self.link.peer.node());
        }
        if self.outstanding.is_empty() {
            let delay = self.sent_at.elapsed() * COMMIT_DELAY_ROUND_TRIPS;
            self.commit_delay = delay.clamp(COMMIT_DELAY_MIN, COMMIT_DELAY_MAX);
        }
    }

    /// Sends an append request, or delays it if it has no entries and only advances the commit
    /// index.
    ///
    /// When entries arrive one at a time, half of all requests only advance the commit index. If
    /// new entries arrive during the delay, their request carries the commit index, and the delayed
    /// request is dropped. openraft doesn't miss the response to a dropped request, because each
    /// response also acks all earlier requests.
    async fn take(&mut self, request: AppendEntriesRequest<TypeConfig>) -> Result<(), RpcError> {
        let before = request.prev_log_id.as_ref().map(position);
        let is_commit_only = request.entries.is_empty() && before.is_some() && before == self.sent;
        if is_commit_only && self.may_delay() {
            let due = self.commit_only.take().map(|(_, due)| due);
            self.commit_only =
                Some((request, due.unwrap_or_else(|| Instant::now() + self.commit_delay)));
            return Ok(());
        }
        self.commit_only = None;
        let last = request.entries.last().map(Entry::position);
        let bytes: usize = request.entries.iter().map(Entry::record_bytes).sum();
        // Producers wait for uncommitted entries, so those go out at once. A follower that lacks
        // committed ones is catching up, and waits for the link's window, so that it cannot delay others.
        let is_committed = request.leader_commit.as_ref().map(position) >= last;
        if bytes == 0 || !is_committed {
            return self.send(request, Urgency::Live).await;
        }
        // The window admits everything until the peer's first probe response has turned it on.
        let is_probed = self.link.peer.supports_coalescing().is_some();
        if is_probed && self.stream()?.session().window.admits_now(bytes) {
            return self.send(request, Urgency::CatchUp).await;
        }
        if self.sent.is_none() {
            self.first_request_end = last;
            self.check_replica(&request).await?;
        }
        self.backlog = Some(request);
        Ok(())
    }

    /// Checks that the follower has the replica open, by sending `request` without its entries.
    ///
    /// A broker that has just restarted may not know the topic yet, and rejects its entries. The
    /// leader's retries would fill a slow link, and delay the metadata that announces the topic.
    async fn check_replica(
        &mut self,
        request: &AppendEntriesRequest<TypeConfig>,
    ) -> Result<(), RpcError> {
        self.is_checking_replica = true;
        self.send(AppendEntriesRequest { entries: Vec::new(), ..*request }, Urgency::Live).await
    }

    /// Sends the first entries of the backlog.
    async fn send_chunk(&mut self) -> Result<(), RpcError> {
        let mut request = self.backlog.take().expect("only a backlog waits for the window");
        let mut room = self.stream()?.session().window.chunk_bytes();
        let fits = |entry: &&Entry| {
            room.checked_sub(entry.record_bytes()).map(|rest| room = rest).is_some()
        };
        let count = request.entries.iter().take_while(fits).count().max(1);
        let entries = request.entries.split_off(count);
        // The rest must name this chunk's last entry, or the follower's consistency check fails.
        let prev_log_id = request.entries.last().map(|last| log_id(last.position()));
        let rest = AppendEntriesRequest { prev_log_id, entries, ..request };
        self.backlog = Some(rest).filter(|rest| !rest.entries.is_empty());
        self.send(request, Urgency::CatchUp).await?;
        // A small chunk does not mean that the follower has caught up.
        self.next_burst = None;
        Ok(())
    }

    fn stream(&mut self) -> Result<&AppendStream, RpcError> {
        Ok(match &mut self.stream {
            Some(stream) => stream,
            none => none.insert(self.link.session()?.stream(self.link.group.to_bytes().to_vec())),
        })
    }

    /// Whether the follower may apply entries late. It may not if it has consumers, nor in the
    /// metadata Raft group, because every broker acts on its commits.
    fn may_delay(&self) -> bool {
        !self.has_readers && self.link.group != RaftGroupId::METADATA
    }

    async fn send_commit(&mut self) -> Result<(), RpcError> {
        match self.commit_only.take() {
            Some((commit_only, _)) => self.send(commit_only, Urgency::Live).await,
            None => Ok(()),
        }
    }

    async fn send(
        &mut self,
        request: AppendEntriesRequest<TypeConfig>,
        urgency: Urgency,
    ) -> Result<(), RpcError> {
        let is_first = self.sent.is_none();
        let term = Term(request.vote.leader_id.term);
        let before = request.prev_log_id.as_ref().map(position);
        self.sent = request.entries.last().map(Entry::position).or(before);
        let is_uncommitted = request.leader_commit.as_ref().map(position) < self.sent;
        let (mut message, bytes) = wire::append_out(request);
        let entries = message.entries.len();
        if self.withholds_commit(entries > 0 && is_uncommitted, bytes) {
            message.commit = None;
        }
        message.acked = self.link.acked(before, is_first).map(wire::position_out);
        self.link.describe_log(&mut message, term, is_uncommitted);
        let sent = self.stream()?.send(RequestBody::Append(message), bytes, urgency).await;
        let sent = sent.map_err(unreachable)?;
        debug_assert!(self.outstanding.len() < STREAM_WINDOW, "the append window was exceeded");
        self.link.count_request(entries);
        self.outstanding.push_back(sent);
        self.sent_at = Instant::now();
        let link = self.link;
        link.charge_throttle(term, bytes);
        let stragglers = link.stragglers.as_ref().filter(|_| self.may_delay());
        self.next_burst =
            stragglers.and_then(|all| all.next_burst(link.peer.node(), entries, bytes));
        Ok(())
    }

    /// Decides whether a request of `bytes` goes without the commit index. That is possible only if
    /// it `has_uncommitted` entries, because their commit then causes another request.
    fn withholds_commit(&mut self, has_uncommitted: bool, bytes: usize) -> bool {
        let may_wait = has_uncommitted && self.may_delay();
        if let Some((at, since)) = self.commit_sent.as_mut().filter(|_| may_wait) {
            *since += bytes;
            if at.elapsed() < APPLY_INTERVAL && *since < APPLY_BYTES {
                return true;
            }
        }
        self.commit_sent = Some((Instant::now(), 0));
        false
    }
}

/// What the stream sends next.
enum Next {
    Request(AppendEntriesRequest<TypeConfig>),
    /// The window has admitted a chunk of the backlog.
    Chunk(OwnedMutexGuard<()>),
    End,
}

/// Completes about `wait_max` after the peer has received the request that ends at `position`.
async fn overdue(window: &Window, position: Position, wait_max: Duration) {
    sleep(RECEIPT_CHECK).await;
    while !window.has_arrived(position) {
        sleep(RECEIPT_CHECK).await;
    }
    sleep(wait_max.saturating_sub(RECEIPT_CHECK)).await;
}

fn result(response: RaftResponse) -> Result<AppendResult<TypeConfig>, RpcError> {
    match response.body {
        Some(ResponseBody::Append(success)) => Ok(Ok(success.last.map(wire::log_id_in))),
        Some(ResponseBody::Conflict(at)) => {
            Ok(Err(AppendError::Conflict { log_id: wire::log_id_in(at), hint: None }))
        }
        Some(ResponseBody::HigherVote(vote)) => {
            let vote = wire::vote_in(Some(vote)).map_err(unreachable)?;
            Ok(Err(AppendError::HigherVote(vote)))
        }
        Some(ResponseBody::Unavailable(reason)) => Err(unreachable(reason)),
        other => Err(unreachable(format!("unexpected response {other:?}"))),
    }
}
