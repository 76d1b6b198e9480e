//! The client and server of the `ReadLog` call, which copies log entries to a replica that is being
//! repaired.

use futures_util::future::BoxFuture;
use std::ops::Range;
use std::sync::Arc;
use std::time::Duration;

use bytes::BytesMut;
use futures_util::stream::StreamExt;
use tidelog_log::{self as log, Checkpoint, Kind, Log, NewEntry};
use tidelog_proto::v1;
use tidelog_proto::v1::raft_service_client::RaftServiceClient;
use tidelog_types::{LogIndex, LogPosition, NodeId, Offset, RaftGroupId, Term, Timestamp};
use tokio::sync::{OwnedSemaphorePermit, mpsc};
use tokio::time::timeout;
use tonic::{Status, Streaming};

use super::peer::Peer;
use super::server::{Host, RequestHandler, SNAPSHOT_BYTES_MAX};
use super::{MESSAGE_BYTES_MAX, wire};
use crate::config::{SnapshotData, Vote};
use crate::environment::executor::{self, Executor};

/// The maximum bytes of entries or checkpoint data in one message. A message always fits at least
/// one entry.
pub(super) const MESSAGE_BYTES: usize = 1024 * 1024;

/// The number of messages that the server reads ahead of the client.
const MESSAGES_AHEAD: usize = 2;

/// How long to wait for the other replica's first response, since its disk may hang. With a longer
/// timeout, a repair takes longer to move on to the next replica.
const OPEN_TIMEOUT: Duration = Duration::from_secs(10);

/// How long another replica may take to describe its log.
const HEADER_TIMEOUT: Duration = Duration::from_secs(1);

/// The timeout for each later message, which may be a 16 MiB entry on a slow link.
pub(super) const MESSAGE_TIMEOUT: Duration = Duration::from_secs(60);

pub(super) async fn within<T>(
    wait_max: Duration,
    message: impl Future<Output = T>,
) -> Result<T, Status> {
    let late = |_| Status::deadline_exceeded("timed out while reading the log of another replica");
    timeout(wait_max, message).await.map_err(late)
}

/// The sending end of a response stream.
type ResponseSender = mpsc::Sender<Result<v1::ReadLogResponse, Status>>;

/// Streams the requested entries of `log` to another replica.
///
/// A request without an end index needs a replica with every committed entry, which `handler`
/// confirms. `permit` limits the number of concurrent `ReadLog`
/// calls, and is held until the last entry is sent.
pub(super) fn serve(
    handler: Option<Arc<dyn RequestHandler>>,
    log: Arc<Log>,
    host: &dyn Host,
    permit: OwnedSemaphorePermit,
    request: &v1::ReadLogRequest,
) -> mpsc::Receiver<Result<v1::ReadLogResponse, Status>> {
    let (from, until) = (LogIndex(request.from), request.until.map(LogIndex));
    let (executor, is_complete) = (host.executor(), host.is_complete(log.group()));
    let caller = request.hello.as_ref().map(|hello| NodeId::from_u64(hello.from));
    let confirmation = handler
        .filter(|_| until.is_none())
        .map(|handler| handler.confirm(caller.filter(|_| request.for_repair)));
    let (sender, response) = mpsc::channel(MESSAGES_AHEAD);
    tokio::spawn(async move {
        let _permit = permit;
        let sent = send(confirmation, &log, &executor, (from, until), is_complete, &sender);
        if let Err(status) = sent.await {
            // The caller may have disconnected.
            let _ = sender.send(Err(status)).await;
        }
    });
    response
}

async fn send(
    confirmation: Option<BoxFuture<'static, Result<Vote, String>>>,
    log: &Arc<Log>,
    executor: &Arc<dyn Executor>,
    (from, until): (LogIndex, Option<LogIndex>),
    is_complete: bool,
    to: &ResponseSender,
) -> Result<(), Status> {
    let vote = match confirmation {
        Some(confirmation) => Some(confirmation.await.map_err(Status::failed_precondition)?),
        None => None,
    };
    // Read the log's end after confirming leadership, so that it covers every entry committed so
    // far.
    let (first, last) = (log.first_index(), log.log_tail().next_index());
    let end = until.map_or(last, |until| until.min(last));
    let mut start = None;
    if first > from && until.is_none() {
        let log = Arc::clone(log);
        let read = executor::run(&**executor, move || log.oldest_checkpoint()).await?;
        start = read.map_err(|err| Status::internal(err.to_string()))?;
    }
    let bytes = start.as_ref().map(Checkpoint::encode).unwrap_or_default();
    let header = v1::ReadLogHeader {
        vote: vote.as_ref().map(wire::vote_out),
        start_bytes: bytes.len() as u64,
        end: end.0,
        // Report no progress during a copy: it may hold old values, whose tombstones must not expire.
        compacted_to: if log.is_copying() { 0 } else { log.compacted().to.0 },
        first: first.0,
        keeps_records: log.keeps_records(),
        synced_end: log.synced_end().0,
        pause_ms: 0,
        log_bytes: log.bytes(),
        is_incomplete: !is_complete,
    };
    let segments = start.iter().flat_map(|start| log.snapshot_segments(start.frontier.next_offset));
    let segments = segments.map(|start| start.0).collect();
    let header =
        v1::ReadLogResponse { header: Some(header), segments, ..v1::ReadLogResponse::default() };
    let gone = |_| Status::cancelled("the caller disconnected");
    to.send(Ok(header)).await.map_err(gone)?;
    for part in bytes.chunks(MESSAGE_BYTES) {
        let start = bytes.slice_ref(part);
        let part = v1::ReadLogResponse { start, ..v1::ReadLogResponse::default() };
        to.send(Ok(part)).await.map_err(gone)?;
    }
    let mut next = start.map_or(from, |start| start.index);
    while next < end {
        let entries = load(log, executor, next..end).await?;
        let Some(last) = entries.last() else {
            return Err(Status::aborted("the source log was truncated while it was being copied"));
        };
        next = LogIndex(last.index + 1);
        let message = v1::ReadLogResponse { entries, ..v1::ReadLogResponse::default() };
        to.send(Ok(message)).await.map_err(gone)?;
    }
    Ok(())
}

async fn load(
    log: &Arc<Log>,
    executor: &Arc<dyn Executor>,
    range: Range<LogIndex>,
) -> Result<Vec<v1::RaftEntry>, Status> {
    let log = Arc::clone(log);
    let read = executor::run(&**executor, move || {
        let entries = log.load(range, MESSAGE_BYTES)?;
        entries.into_iter().map(entry_out).collect::<Result<_, log::Error>>()
    });
    read.await?.map_err(|err| match err {
        // Use a separate status code for deleted entries, so that the requesting replica can tell
        // them from other failures.
        log::Error::Purged { .. } => Status::out_of_range(err.to_string()),
        _ => Status::internal(err.to_string()),
    })
}

fn entry_out(entry: log::Entry) -> Result<v1::RaftEntry, log::Error> {
    let header = entry.header;
    Ok(v1::RaftEntry {
        term: header.position.term.0,
        index: header.position.index.0,
        kind: match entry.original {
            Some(_) => wire::COMPACTED,
            None => u32::from(header.kind as u8),
        },
        append_time: header.append_time.0,
        ordinal: header.ordinal,
        chain: Some(header.chain),
        parts: entry.body.load()?.into_vec(),
        original: entry.original.iter().flatten().map(wire::part_out).collect(),
    })
}

/// Converts a received entry. It is not verified here: the log checks it against the sender's
/// checksum when it is appended.
fn entry_in(entry: v1::RaftEntry) -> Result<NewEntry, Status> {
    let malformed = || Status::data_loss("the other replica sent a malformed log entry");
    let original = wire::original_in(&entry);
    let kind = match original {
        Some(_) => Some(Kind::Records),
        None => u8::try_from(entry.kind).ok().and_then(Kind::from_number),
    };
    let kind = kind.ok_or_else(malformed)?;
    Ok(NewEntry {
        position: LogPosition { term: Term(entry.term), index: LogIndex(entry.index) },
        kind,
        append_time: Timestamp(entry.append_time),
        ordinal: entry.ordinal,
        body: entry.parts.into_iter().collect(),
        expect_chain: Some(entry.chain.ok_or_else(malformed)?),
        original,
    })
}

/// A stream of log entries from another replica.
pub(crate) struct LogStream {
    /// The vote of the source replica, if it has just confirmed that it has every committed entry.
    /// Only a request without an end index needs that confirmation. For a bounded range, which any
    /// replica may serve, this is `None`.
    pub(crate) vote: Option<Vote>,
    /// The source replica's snapshot, which it sends if it has already deleted the first requested
    /// entries. The streamed entries then start after this snapshot.
    pub(crate) start: Option<SnapshotData>,
    /// The first index of the source log.
    pub(crate) first: LogIndex,
    /// Whether the source log may have records before that index.
    pub(crate) keeps_records: bool,
    /// The index after the last entry that the source log has synced.
    pub(crate) synced_end: LogIndex,
    /// The index after the last entry that the source replica will send.
    pub(crate) end: LogIndex,
    /// The offset up to which the source log is compacted.
    pub(crate) compacted_to: Offset,
    /// The size of the source log.
    pub(crate) log_bytes: u64,
    is_incomplete: bool,
    stream: Streaming<v1::ReadLogResponse>,
}

impl LogStream {
    /// Requests the entries `from..until` of `group` from `peer`. Without `until`, the peer must be
    /// the leader and sends the rest of its log.
    pub(crate) async fn open(
        peer: &Peer,
        group: RaftGroupId,
        from: LogIndex,
        until: Option<LogIndex>,
    ) -> Result<Self, Status> {
        let request = v1::ReadLogRequest {
            from: from.0,
            until: until.map(|until| until.0),
            ..Default::default()
        };
        Self::request(peer, group, request).await
    }

    /// Requests the rest of the log for a closed replica. The peer must be the leader, or the only
    /// other voter.
    pub(crate) async fn for_repair(
        peer: &Peer,
        group: RaftGroupId,
        from: LogIndex,
    ) -> Result<Self, Status> {
        let request = v1::ReadLogRequest { from: from.0, for_repair: true, ..Default::default() };
        Self::request(peer, group, request).await
    }

    async fn request(
        peer: &Peer,
        group: RaftGroupId,
        request: v1::ReadLogRequest,
    ) -> Result<Self, Status> {
        let (first, mut stream) = call(peer, group, request, OPEN_TIMEOUT).await?;
        let header = first
            .header
            .ok_or_else(|| Status::data_loss("the other replica sent its log without a header"))?;
        let vote = header.vote.map(|vote| wire::vote_in(Some(vote))).transpose();
        let start = read_start(&mut stream, header.start_bytes).await?;
        Ok(Self {
            vote: vote.map_err(|err| Status::data_loss(err.to_string()))?,
            start: start.map(|start| SnapshotData {
                segments: first.segments.into_iter().map(Offset).collect(),
                ..start.into()
            }),
            keeps_records: header.keeps_records,
            synced_end: LogIndex(header.synced_end),
            first: LogIndex(header.first),
            end: LogIndex(header.end),
            compacted_to: Offset(header.compacted_to),
            log_bytes: header.log_bytes,
            is_incomplete: header.is_incomplete,
            stream,
        })
    }

    /// Requests no entries, only the description of the log.
    pub(crate) async fn header(peer: &Peer, group: RaftGroupId) -> Option<Self> {
        let opened = Self::open(peer, group, LogIndex::ZERO, Some(LogIndex::ZERO));
        timeout(HEADER_TIMEOUT, opened).await.ok()?.ok()
    }

    /// Whether the replica on `peer` is known to be complete, and has synced the entries below `end`.
    pub(crate) async fn is_complete(peer: &Peer, group: RaftGroupId, end: LogIndex) -> bool {
        Self::header(peer, group)
            .await
            .is_some_and(|log| !log.is_incomplete && log.synced_end >= end)
    }

    /// Returns the next entries, or `None` at the end of the stream.
    pub(crate) async fn next(&mut self) -> Result<Option<Vec<NewEntry>>, Status> {
        let Some(message) = within(MESSAGE_TIMEOUT, self.stream.next()).await?.transpose()? else {
            return Ok(None);
        };
        message.entries.into_iter().map(entry_in).collect::<Result<_, _>>().map(Some)
    }
}

/// Makes a `ReadLog` call, and returns the first response and the stream of the others.
pub(super) async fn call(
    peer: &Peer,
    group: RaftGroupId,
    request: v1::ReadLogRequest,
    wait_max: Duration,
) -> Result<(v1::ReadLogResponse, Streaming<v1::ReadLogResponse>), Status> {
    let connection = peer
        .connection()
        .ok_or_else(|| Status::unavailable(format!("no connection to node {}", peer.node())))?;
    let is_empty = request.until == Some(request.from);
    let channel = if is_empty { connection.channel } else { connection.bulk };
    let mut client = RaftServiceClient::new(channel).max_decoding_message_size(MESSAGE_BYTES_MAX);
    let request = v1::ReadLogRequest {
        hello: Some(peer.hello()),
        group: group.to_bytes().to_vec().into(),
        ..request
    };
    let mut stream = within(wait_max, client.read_log(request)).await??.into_inner();
    let first = within(wait_max, stream.next()).await?.transpose()?;
    Ok((first.unwrap_or_default(), stream))
}

async fn read_start(
    stream: &mut Streaming<v1::ReadLogResponse>,
    bytes: u64,
) -> Result<Option<Checkpoint>, Status> {
    if bytes == 0 {
        return Ok(None);
    }
    if bytes > SNAPSHOT_BYTES_MAX {
        return Err(Status::data_loss("the other replica's snapshot is too large"));
    }
    let mut start = BytesMut::new();
    while (start.len() as u64) < bytes {
        let part = within(MESSAGE_TIMEOUT, stream.next()).await?.transpose()?;
        let part = part.filter(|part| !part.start.is_empty());
        let part = part
            .ok_or_else(|| Status::data_loss("the other replica sent only part of its snapshot"))?;
        start.extend_from_slice(&part.start);
    }
    let start = Checkpoint::decode(&start.freeze());
    start.map(Some).map_err(|err| Status::data_loss(err.to_string()))
}
