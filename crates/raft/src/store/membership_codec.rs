//! The encoding of a Raft group's membership in log entries and checkpoints.
//!
//! ```text
//! format u8 = 1 | applied u8 (0 none, 1 present) | term u64 | index u64
//! | configs u16 | each: voters u16, node u64 each | nodes u16 | node u64 each
//! ```
//!
//! Integers are big-endian. `nodes` lists both voters and learners. Only a checkpoint stores the
//! term and index: a membership entry already has its own.

use std::collections::{BTreeMap, BTreeSet};

use bytes::{Buf, BufMut, Bytes, BytesMut};
use tidelog_types::{CollectTree, LogIndex, LogPosition, NodeId, Term};

use crate::config::{Members, StoredMembership, log_id, position};

const FORMAT: u8 = 1;

/// The bytes are not a valid membership.
#[derive(Clone, Copy, Debug, PartialEq, Eq, thiserror::Error)]
#[error("malformed membership")]
pub(crate) struct Malformed;

/// Encodes a membership entry's members.
pub(crate) fn encode(members: &Members) -> Bytes {
    encode_stored(&StoredMembership::new(None, members.clone()))
}

/// Decodes a membership entry's members.
pub(crate) fn decode(bytes: &[u8]) -> Result<Members, Malformed> {
    let mut rest = bytes;
    let stored = decode_stored(&mut rest)?;
    if !rest.is_empty() {
        return Err(Malformed);
    }
    Ok(stored.membership().clone())
}

/// Encodes a membership together with the position of its entry.
pub(crate) fn encode_stored(stored: &StoredMembership) -> Bytes {
    let mut out = BytesMut::new();
    out.put_u8(FORMAT);
    let at = stored.log_id().as_ref().map(position);
    out.put_u8(u8::from(at.is_some()));
    let at = at.unwrap_or_default();
    out.put_u64(at.term.0);
    out.put_u64(at.index.0);
    let configs = stored.membership().get_joint_config();
    out.put_u16(configs.len() as u16);
    for config in configs {
        out.put_u16(config.len() as u16);
        config.iter().for_each(|node| out.put_u64(node.to_u64()));
    }
    let nodes: Vec<_> = stored.membership().nodes().map(|(node, ())| *node).collect();
    out.put_u16(nodes.len() as u16);
    nodes.iter().for_each(|node| out.put_u64(node.to_u64()));
    out.freeze()
}

/// Decodes the membership at the front of `bytes` and advances past it.
pub(crate) fn decode_stored(bytes: &mut &[u8]) -> Result<StoredMembership, Malformed> {
    if take(bytes, 1)?.get_u8() != FORMAT {
        return Err(Malformed);
    }
    let mut head = take(bytes, 17)?;
    let present = head.get_u8() == 1;
    let at = LogPosition { term: Term(head.get_u64()), index: LogIndex(head.get_u64()) };
    let configs = take(bytes, 2)?.get_u16();
    let configs = (0..configs).map(|_| nodes(bytes)).collect::<Result<Vec<_>, _>>()?;
    let all: BTreeMap<NodeId, ()> = nodes(bytes)?.into_iter().map(|node| (node, ())).collect_tree();
    let members = Members::new(configs, all).map_err(|_| Malformed)?;
    Ok(StoredMembership::new(present.then(|| log_id(at)), members))
}

fn nodes(bytes: &mut &[u8]) -> Result<BTreeSet<NodeId>, Malformed> {
    let count = take(bytes, 2)?.get_u16();
    let mut list = take(bytes, usize::from(count) * 8)?;
    Ok((0..count).map(|_| NodeId::from_u64(list.get_u64())).collect_tree())
}

fn take<'a>(bytes: &mut &'a [u8], count: usize) -> Result<&'a [u8], Malformed> {
    bytes.split_off(..count).ok_or(Malformed)
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn membership_round_trips_and_truncated_input_is_rejected() {
        let voters =
            |list: &[u32]| list.iter().map(|b| NodeId::new(*b, 1)).collect::<BTreeSet<_>>();
        let members =
            Members::new_with_defaults(vec![voters(&[1, 2, 3]), voters(&[2, 3, 4])], voters(&[9]));
        let at = LogPosition { term: Term(3), index: LogIndex(17) };
        let stored = StoredMembership::new(Some(log_id(at)), members.clone());

        let bytes = encode_stored(&stored);
        let mut rest = &bytes[..];
        assert_eq!(decode_stored(&mut rest), Ok(stored));
        assert!(rest.is_empty());
        assert_eq!(decode(&encode(&members)), Ok(members));
        for cut in 0..bytes.len() {
            assert_eq!(decode(&bytes[..cut]), Err(Malformed), "cut at {cut}");
        }
    }
}
