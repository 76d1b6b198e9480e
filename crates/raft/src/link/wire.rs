//! Conversions between openraft's messages and their protobuf form.

use openraft::EntryPayload;
use openraft::raft::{AppendEntriesRequest, AppendError, AppendResult, VoteRequest, VoteResponse};
use smallvec::SmallVec;
use tidelog_log::{self as log, Kind};
use tidelog_proto::v1;
use tidelog_proto::v1::raft_response::Body;
use tidelog_types::batch::{self, Info};
use tidelog_types::{LogIndex, LogPosition, NodeId, Offset, RaftGroupId, Term, Timestamp};

use crate::config::{Entry, LogId, Payload, Proposal, Records, TypeConfig, Vote, log_id, position};
use crate::store::log_start::Bounds;
use crate::store::membership_codec;

/// The value of the protobuf `kind` field for an entry whose record batches have been compacted.
pub(super) const COMPACTED: u32 = 4;

/// A candidate's request for a vote or a pre-vote.
#[derive(Clone, Debug)]
pub(crate) struct Candidacy {
    /// The candidate's term and node id.
    pub(crate) vote: Vote,
    /// The candidate's last entry.
    pub(crate) last: Option<LogPosition>,
    /// Whether the voter should ignore its leader's lease, as in a leadership transfer or a
    /// failover. openraft names the leader whose lease ends, but our protocol has only this flag.
    pub(crate) overrides_lease: bool,
}

impl Candidacy {
    /// Converts the request for openraft. `lease_holder` is the leader whose lease it overrides.
    pub(crate) fn into_request(self, lease_holder: Option<Vote>) -> VoteRequest<TypeConfig> {
        let mut request = VoteRequest::new(self.vote, self.last.map(log_id));
        request.leadership_transfer_from = lease_holder;
        request
    }
}

impl From<VoteRequest<TypeConfig>> for Candidacy {
    fn from(request: VoteRequest<TypeConfig>) -> Self {
        Self {
            vote: request.vote,
            last: request.last_log_id.as_ref().map(position),
            overrides_lease: request.leadership_transfer_from.is_some(),
        }
    }
}

/// A message that violates the protocol.
#[derive(Debug, thiserror::Error)]
#[error("malformed Raft message from another broker: {0}")]
pub(crate) struct Malformed(&'static str);

pub(crate) fn group(bytes: &[u8]) -> Result<RaftGroupId, Malformed> {
    bytes.try_into().map(RaftGroupId::from_bytes).map_err(|_| Malformed("Raft group id"))
}

pub(crate) fn vote_out(vote: &Vote) -> v1::RaftVote {
    v1::RaftVote {
        term: vote.leader_id.term,
        node: vote.leader_id.voted_for.to_u64(),
        committed: vote.committed,
    }
}

pub(crate) fn vote_in(vote: Option<v1::RaftVote>) -> Result<Vote, Malformed> {
    let vote = vote.ok_or(Malformed("vote is missing"))?;
    let node = NodeId::from_u64(vote.node);
    Ok(if vote.committed {
        Vote::new_committed(vote.term, node)
    } else {
        Vote::new(vote.term, node)
    })
}

pub(crate) const fn position_out(at: LogPosition) -> v1::RaftLogId {
    v1::RaftLogId { term: at.term.0, index: at.index.0 }
}

pub(crate) const fn position_in(at: v1::RaftLogId) -> LogPosition {
    LogPosition { term: Term(at.term), index: LogIndex(at.index) }
}

pub(crate) fn log_id_out(id: &LogId) -> v1::RaftLogId {
    position_out(position(id))
}

pub(crate) fn log_id_in(id: v1::RaftLogId) -> LogId {
    log_id(position_in(id))
}

/// Converts an append request to protobuf, and also returns its payload size.
pub(crate) fn append_out(request: AppendEntriesRequest<TypeConfig>) -> (v1::AppendRequest, usize) {
    let entries: Vec<v1::RaftEntry> = request.entries.into_iter().map(entry_out).collect();
    let bytes = entries.iter().flat_map(|entry| &entry.parts).map(bytes::Bytes::len).sum();
    let message = v1::AppendRequest {
        vote: Some(vote_out(&request.vote)),
        prev: request.prev_log_id.as_ref().map(log_id_out),
        commit: request.leader_commit.as_ref().map(log_id_out),
        entries,
        ..v1::AppendRequest::default()
    };
    (message, bytes)
}

pub(crate) const fn start_out(bounds: Bounds) -> v1::LogStart {
    v1::LogStart { offset: bounds.offset.0, required: bounds.required.0 }
}

pub(crate) const fn start_in(start: v1::LogStart) -> Bounds {
    Bounds { offset: Offset(start.offset), required: Offset(start.required) }
}

pub(crate) fn append_in(
    request: v1::AppendRequest,
) -> Result<AppendEntriesRequest<TypeConfig>, Malformed> {
    Ok(AppendEntriesRequest {
        vote: vote_in(request.vote)?,
        prev_log_id: request.prev.map(log_id_in),
        leader_commit: request.commit.map(log_id_in),
        entries: request.entries.into_iter().map(entry_in).collect::<Result<_, _>>()?,
    })
}

fn entry_out(entry: Entry) -> v1::RaftEntry {
    let at = entry.position();
    let chain = entry.header.as_ref().map(|header| header.chain);
    let mut original = None;
    let (kind, append_time, ordinal, parts) = match entry.payload {
        EntryPayload::Blank => (Kind::Blank, Timestamp(0), 0, Vec::new()),
        EntryPayload::Membership(members) => {
            (Kind::Membership, Timestamp(0), 0, vec![membership_codec::encode(&members)])
        }
        EntryPayload::Normal(Proposal::Command { append_time, body }) => {
            (Kind::Command, append_time, 0, vec![body])
        }
        EntryPayload::Normal(Proposal::Records(records)) => {
            let parts = match records.body {
                log::Body::Memory(parts) => parts.into_vec(),
                log::Body::Slice(_) => unreachable!("replication reads whole entries"),
            };
            original = records.original;
            (Kind::Records, records.append_time, records.ordinal, parts)
        }
    };
    v1::RaftEntry {
        term: at.term.0,
        index: at.index.0,
        kind: if original.is_some() { COMPACTED } else { u32::from(kind as u8) },
        append_time: append_time.0,
        ordinal,
        chain,
        parts,
        original: original.iter().flatten().map(part_out).collect(),
    }
}

/// Converts the size and checksum that a batch had before compaction to protobuf.
pub(super) const fn part_out(part: &log::Part) -> v1::RaftPart {
    v1::RaftPart { bytes: part.bytes, crc: part.crc }
}

/// Returns the original size and checksum of each batch, if the entry was compacted.
pub(super) fn original_in(entry: &v1::RaftEntry) -> Option<SmallVec<log::Part, 1>> {
    let part = |part: &v1::RaftPart| log::Part { bytes: part.bytes, crc: part.crc };
    (entry.kind == COMPACTED).then(|| entry.original.iter().map(part).collect())
}

fn entry_in(entry: v1::RaftEntry) -> Result<Entry, Malformed> {
    let original = original_in(&entry);
    let at = LogPosition { term: Term(entry.term), index: LogIndex(entry.index) };
    let append_time = Timestamp(entry.append_time);
    let mut parts: SmallVec<bytes::Bytes, 1> = entry.parts.into();
    let payload: Payload = match entry.kind {
        0 => EntryPayload::Blank,
        1 => {
            let body = parts.pop().ok_or(Malformed("membership is missing"))?;
            let members = membership_codec::decode(&body).map_err(|_| Malformed("membership"))?;
            EntryPayload::Membership(members)
        }
        2 | COMPACTED => EntryPayload::Normal(Proposal::Records(Records {
            append_time,
            ordinal: entry.ordinal,
            batches: parts.iter().map(checked).collect::<Result<_, _>>()?,
            body: log::Body::Memory(parts),
            original,
        })),
        3 => {
            let body = parts.pop().ok_or(Malformed("command is missing"))?;
            EntryPayload::Normal(Proposal::Command { append_time, body })
        }
        _ => return Err(Malformed("unknown kind of entry")),
    };
    let mut received = Entry::at(at, payload);
    received.expect_chain = entry.chain;
    Ok(received)
}

/// Verifies a batch's checksum and returns its header. A follower verifies every batch that it
/// receives.
pub(super) fn checked(part: &bytes::Bytes) -> Result<Info, Malformed> {
    batch::verify_crc(part).map_err(|_| Malformed("record batch fails its checksum"))?;
    Info::read(part).map_err(|_| Malformed("record batch"))
}

pub(crate) fn vote_request_out(candidacy: &Candidacy) -> v1::VoteRequest {
    v1::VoteRequest {
        vote: Some(vote_out(&candidacy.vote)),
        last: candidacy.last.map(position_out),
        leadership_transfer: candidacy.overrides_lease,
    }
}

pub(crate) fn vote_request_in(request: v1::VoteRequest) -> Result<Candidacy, Malformed> {
    Ok(Candidacy {
        vote: vote_in(request.vote)?,
        last: request.last.map(position_in),
        overrides_lease: request.leadership_transfer,
    })
}

pub(crate) fn vote_reply_out(reply: VoteResponse<TypeConfig>) -> Body {
    let (vote, last) = (Some(vote_out(&reply.vote)), reply.last_log_id.as_ref().map(log_id_out));
    Body::Vote(v1::VoteReply { vote, granted: reply.vote_granted, last })
}

pub(crate) fn vote_reply_in(reply: v1::VoteReply) -> Result<VoteResponse<TypeConfig>, Malformed> {
    Ok(VoteResponse::new(vote_in(reply.vote)?, reply.last.map(log_id_in), reply.granted))
}

/// Converts the result of one append request to protobuf.
pub(crate) fn append_response_out(response: AppendResult<TypeConfig>) -> Body {
    match response {
        Ok(last) => Body::Append(v1::AppendSuccess {
            last: last.as_ref().map(log_id_out),
            has_readers: false,
        }),
        Err(AppendError::Conflict { log_id, .. }) => Body::Conflict(log_id_out(&log_id)),
        Err(AppendError::HigherVote(vote)) => Body::HigherVote(vote_out(&vote)),
    }
}
