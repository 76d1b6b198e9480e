//! Raft messages between brokers, and the Raft state stored next to the logs.

use prost::Message;
use tidelog_proto::v1;
use tidelog_proto::v1::raft_request::Body;
use tidelog_raft::decoders;
use tidelog_types::NodeId;
use tidelog_types::batch::Codec;

use super::{batch, verdict};
use crate::engine::Target;

pub(super) const REQUEST: Target = Target {
    name: "raft-request",
    samples: || requests().iter().map(Message::encode_to_vec).collect(),
    run: |input| verdict(decoders::request(input), str::to_owned),
    fix_up: None,
    allocates: (16 * 1024, 512),
};

pub(super) const MEMBERSHIP: Target = Target {
    name: "membership",
    samples: || vec![membership()],
    run: |input| verdict(decoders::membership(input), |()| "ok".to_owned()),
    fix_up: None,
    allocates: (16 * 1024, 128),
};

pub(super) const RECOVERIES: Target = Target {
    name: "recoveries",
    samples: || {
        let lines = "tidelog recoveries 1\nlost 2.1 1764399999000\nlost 30.2 1764399999001\n\
                     recovered metadata 7-4711 1764399999012\n\
                     recovered 0000feed-0000-0000-0000-000000000000-3 7-4711 1764399999013\n";
        let mut text = format!("{lines}crc 00000000\n").into_bytes();
        super::fix_up_last_line(&mut text);
        vec![text]
    },
    run: |input| verdict(decoders::recoveries(input), |()| "ok".to_owned()),
    fix_up: Some(super::fix_up_last_line),
    allocates: (16 * 1024, 128),
};

/// An encoded joint membership with a learner.
fn membership() -> Vec<u8> {
    let nodes = |brokers: &[u32]| {
        let mut bytes = u16::to_be_bytes(brokers.len() as u16).to_vec();
        brokers.iter().for_each(|id| bytes.extend(NodeId::new(*id, 1).to_u64().to_be_bytes()));
        bytes
    };
    let (term, index) = (3_u64.to_be_bytes(), 17_u64.to_be_bytes());
    let configs = [nodes(&[1, 2, 3]), nodes(&[2, 3, 4])].concat();
    [&[1, 1][..], &term, &index, &[0, 2], &configs, &nodes(&[1, 2, 3, 4, 9])].concat()
}

/// An append request with one entry of each kind, and a vote request.
fn requests() -> [v1::RaftRequest; 2] {
    let vote = v1::RaftVote { term: 3, node: NodeId::new(2, 1).to_u64(), committed: true };
    let at = v1::RaftLogId { term: 3, index: 17 };
    let records = batch::sample(Codec::None, None);
    let parts = [vec![], vec![membership()], vec![records.clone()], vec![vec![1]], vec![records]];
    let original = |kind| if kind == 4 { vec![v1::RaftPart { bytes: 99, crc: 7 }] } else { vec![] };
    let entries = (0..).zip(parts).map(|(kind, parts)| v1::RaftEntry {
        term: 3,
        index: 18 + u64::from(kind),
        kind,
        chain: Some(7),
        parts: parts.into_iter().map(Into::into).collect(),
        original: original(kind),
        ..v1::RaftEntry::default()
    });
    let append = v1::AppendRequest {
        vote: Some(vote),
        prev: Some(at),
        commit: Some(at),
        entries: entries.collect(),
        ..v1::AppendRequest::default()
    };
    let asked = v1::VoteRequest { vote: Some(vote), last: Some(at), leadership_transfer: true };
    [Body::Append(append), Body::Vote(asked)]
        .map(|body| v1::RaftRequest { body: Some(body), ..v1::RaftRequest::default() })
}
