//! The bytes that classic consumers exchange through the coordinator.
//!
//! In a classic group, the coordinator reads them only to show subscriptions and assignments and to
//! protect the offsets of subscribed topics. In a mixed group, it takes the place of the group's
//! leader, so the state machine reads and writes them. Every release must then read them alike.
//!
//! ```text
//! subscription  version i16 | count i32 | topic ... | user data | since version 1: partitions
//! assignment    version i16 | partitions | user data
//! partitions    count i32 | (topic | count i32 | partition i32 ...) ...
//! user data     length i32, or -1 | bytes
//! topic         length i16 | UTF-8
//! ```
//!
//! Later versions only append fields, which are ignored.

use std::collections::BTreeSet;

use bytes::{Buf, BufMut, Bytes};

use tidelog_types::{PartitionId, TopicId};

use super::{ClassicGroup, ClassicMember};
use crate::group::Group;

/// The protocol type of consumers, as opposed to Connect workers, for example.
pub const PROTOCOL_TYPE: &str = "consumer";

/// The topics that a member subscribes to. `None` unless it is a consumer with valid metadata.
#[must_use]
pub fn subscription<'a>(classic: &ClassicGroup, member: &'a ClassicMember) -> Option<Vec<&'a str>> {
    let elected = classic.protocol().and_then(|protocol| member.settings.metadata(protocol));
    let metadata = elected.or(member.settings.protocols.first().map(|(_, metadata)| metadata))?;
    read_subscription(metadata).filter(|_| classic.protocol_type() == PROTOCOL_TYPE)
}

/// A member's partitions by topic. `None` unless it is a consumer with a valid assignment.
#[must_use]
pub fn assignment<'a>(
    classic: &ClassicGroup,
    member: &'a ClassicMember,
) -> Option<Vec<(&'a str, Vec<u32>)>> {
    read_assignment(&member.assignment).filter(|_| classic.protocol_type() == PROTOCOL_TYPE)
}

/// Encodes a subscription in version 0.
#[must_use]
pub fn write_subscription(topics: &[String]) -> Bytes {
    write(topics, |bytes, topic| write_topic(bytes, topic))
}

/// Encodes an assignment in version 0.
#[must_use]
pub fn write_assignment(topics: &[(&str, &[i32])]) -> Bytes {
    write(topics, |bytes, (topic, partitions)| {
        write_topic(bytes, topic);
        bytes.put_i32(partitions.len() as i32);
        partitions.iter().for_each(|partition| bytes.put_i32(*partition));
    })
}

/// Encodes an assignment of the group's partitions. Leaves out topics that have been deleted.
#[must_use]
pub fn encode_assignment(group: &Group, partitions: &BTreeSet<(TopicId, PartitionId)>) -> Bytes {
    let partitions = Vec::from_iter(partitions);
    let topics = partitions.chunk_by(|a, b| a.0 == b.0).filter_map(|topic| {
        let numbers = topic.iter().map(|(_, partition)| partition.0 as i32);
        Some((group.topic_name(topic[0].0)?.as_str(), Vec::from_iter(numbers)))
    });
    let topics: Vec<_> = topics.collect();
    write_assignment(&Vec::from_iter(topics.iter().map(|(name, numbers)| (*name, &**numbers))))
}

pub(super) fn read_subscription(bytes: &[u8]) -> Option<Vec<&str>> {
    read_list(&mut bytes.get(2..)?, read_topic)
}

/// Reads the partitions that a subscription lists as owned.
pub(super) fn read_owned(mut subscription: &[u8]) -> Option<Vec<(&str, Vec<u32>)>> {
    let rest = &mut subscription;
    if rest.try_get_i16().ok()? < 1 {
        return Some(Vec::new());
    }
    read_list(rest, read_topic)?;
    let user_data = usize::try_from(rest.try_get_i32().ok()?).unwrap_or(0);
    *rest = rest.get(user_data..)?;
    read_partitions(rest)
}

/// The partitions in an assignment, by topic. `None` if the bytes are not an assignment.
#[must_use]
pub fn read_assignment(bytes: &[u8]) -> Option<Vec<(&str, Vec<u32>)>> {
    read_partitions(&mut bytes.get(2..)?)
}

/// Whether the assignor has attached data of its own to an assignment.
pub(super) fn has_user_data(assignment: &[u8]) -> bool {
    let rest = &mut assignment.get(2..).unwrap_or_default();
    read_partitions(rest).is_some() && rest.try_get_i32().is_ok_and(|length| length > 0)
}

fn read_partitions<'a>(rest: &mut &'a [u8]) -> Option<Vec<(&'a str, Vec<u32>)>> {
    read_list(rest, |rest| {
        Some((read_topic(rest)?, read_list(rest, |rest| rest.try_get_u32().ok())?))
    })
}

/// Reads a list. It does not preallocate, because the count comes from a client.
fn read_list<'a, T>(
    rest: &mut &'a [u8],
    read: impl Fn(&mut &'a [u8]) -> Option<T>,
) -> Option<Vec<T>> {
    let count = rest.try_get_i32().ok()?;
    (0..count).map(|_| read(rest)).collect()
}

fn read_topic<'a>(rest: &mut &'a [u8]) -> Option<&'a str> {
    let length = rest.try_get_u16().ok()?;
    let (topic, after) = rest.split_at_checked(length.into())?;
    *rest = after;
    // Reject control characters: admin tools print the topic name, and an escape sequence in it
    // could control the operator's terminal.
    std::str::from_utf8(topic).ok().filter(|it| !it.is_empty() && !it.contains(char::is_control))
}

fn write<T>(items: &[T], write_item: impl Fn(&mut Vec<u8>, &T)) -> Bytes {
    let mut bytes = Vec::new();
    bytes.put_i16(0);
    bytes.put_i32(items.len() as i32);
    items.iter().for_each(|item| write_item(&mut bytes, item));
    // Empty user data. Some clients cannot read a null here.
    bytes.put_i32(0);
    bytes.into()
}

fn write_topic(bytes: &mut Vec<u8>, topic: &str) {
    bytes.put_i16(topic.len() as i16);
    bytes.put_slice(topic.as_bytes());
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn fields_of_later_versions_are_ignored() {
        let version_1 = b"\0\x01\0\0\0\x02\0\x01a\0\x02bc\xff\xff\xff\xff\0\0\0\0";
        assert_eq!(read_subscription(version_1), Some(vec!["a", "bc"]));
        assert_eq!(read_subscription(&write_subscription(&["a".to_owned()])), Some(vec!["a"]));
    }

    #[test]
    fn malformed_consumer_bytes_never_panic() {
        let bytes = write_assignment(&[("orders", &[0, 2]), ("stock", &[])]);
        assert_eq!(read_assignment(&bytes), Some(vec![("orders", vec![0, 2]), ("stock", vec![])]));
        for end in 0..bytes.len() - 4 {
            assert_eq!(read_assignment(&bytes[..end]), None);
        }
        for bit in 0..bytes.len() * 8 {
            let mut flipped = bytes.to_vec();
            flipped[bit / 8] ^= 1 << (bit % 8);
            let _either = (read_assignment(&flipped), read_subscription(&flipped));
            let _either = (read_owned(&flipped), has_user_data(&flipped));
        }
    }
}
