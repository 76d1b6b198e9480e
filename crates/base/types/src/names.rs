//! Topic names, validated as in Kafka.

use std::borrow::Borrow;
use std::str::FromStr;
use std::sync::Arc;

use crate::PartitionId;

/// The name of the internal topic whose partitions are the coordinators of consumer groups.
pub const CONSUMER_GROUPS_TOPIC: &str = "__consumer_groups";

/// The name of the topic to which brokers write audit events.
pub const AUDIT_TOPIC: &str = "__audit";

/// The longest topic name in bytes, as in Kafka.
pub const TOPIC_NAME_BYTES_MAX: usize = 249;

/// A topic name: 1 to 249 characters from `[a-zA-Z0-9._-]`, other than `.` and `..`. Cheap to
/// clone.
#[derive(Clone, PartialEq, Eq, PartialOrd, Ord, Hash, derive_more::Display, derive_more::Debug)]
#[debug("{_0:?}")]
pub struct TopicName(Arc<str>);

impl TopicName {
    /// Validates `name` as a topic name.
    ///
    /// # Errors
    /// [`InvalidTopicName`] says why the name is invalid.
    pub fn new(name: &str) -> Result<Self, InvalidTopicName> {
        if name.is_empty() {
            return Err(InvalidTopicName::Empty);
        }
        if name.len() > TOPIC_NAME_BYTES_MAX {
            return Err(InvalidTopicName::TooLong { bytes: name.len() });
        }
        if name == "." || name == ".." {
            return Err(InvalidTopicName::Dots);
        }
        if let Some(character) = name.chars().find(|c| !is_topic_character(*c)) {
            return Err(InvalidTopicName::Character { character });
        }
        Ok(Self(Arc::from(name)))
    }

    /// The name as text.
    #[must_use]
    pub fn as_str(&self) -> &str {
        &self.0
    }
}

pub(crate) const fn is_topic_character(character: char) -> bool {
    character.is_ascii_alphanumeric() || matches!(character, '.' | '_' | '-')
}

impl Borrow<str> for TopicName {
    fn borrow(&self) -> &str {
        &self.0
    }
}

impl FromStr for TopicName {
    type Err = InvalidTopicName;

    fn from_str(name: &str) -> Result<Self, InvalidTopicName> {
        Self::new(name)
    }
}

/// Why a topic name is invalid.
#[derive(Clone, Debug, PartialEq, Eq, thiserror::Error)]
pub enum InvalidTopicName {
    /// The name is empty.
    #[error("topic name is empty")]
    Empty,
    /// The name is longer than [`TOPIC_NAME_BYTES_MAX`].
    #[error("topic name has {bytes} bytes, at most {TOPIC_NAME_BYTES_MAX} are allowed")]
    TooLong {
        /// The length of the name.
        bytes: usize,
    },
    /// The name is `.` or `..`.
    #[error("topic name cannot be '.' or '..'")]
    Dots,
    /// The name contains a character outside `[a-zA-Z0-9._-]`.
    #[error("topic name contains {character:?}, only a-z A-Z 0-9 . _ - are allowed")]
    Character {
        /// The first such character.
        character: char,
    },
}

#[cfg(feature = "serde")]
impl serde::Serialize for TopicName {
    fn serialize<S: serde::Serializer>(&self, serializer: S) -> Result<S::Ok, S::Error> {
        serializer.serialize_str(self.as_str())
    }
}

#[cfg(feature = "serde")]
impl<'de> serde::Deserialize<'de> for TopicName {
    fn deserialize<D: serde::Deserializer<'de>>(deserializer: D) -> Result<Self, D::Error> {
        Self::new(&String::deserialize(deserializer)?).map_err(serde::de::Error::custom)
    }
}

/// One partition of a topic, by name.
#[derive(Clone, Debug, PartialEq, Eq, PartialOrd, Ord, Hash, derive_more::Display)]
#[cfg_attr(feature = "serde", derive(serde::Serialize, serde::Deserialize))]
#[display("{topic}/{partition}")]
pub struct TopicPartition {
    /// The topic.
    pub topic: TopicName,
    /// The partition.
    pub partition: PartitionId,
}

impl TopicPartition {
    /// Names a partition of `topic`.
    #[must_use]
    pub const fn new(topic: TopicName, partition: PartitionId) -> Self {
        Self { topic, partition }
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn topic_names_follow_kafkas_rule() {
        let long = "x".repeat(250);
        let rejected: [(&str, InvalidTopicName); 6] = [
            ("", InvalidTopicName::Empty),
            (".", InvalidTopicName::Dots),
            ("..", InvalidTopicName::Dots),
            ("a b", InvalidTopicName::Character { character: ' ' }),
            ("a/b", InvalidTopicName::Character { character: '/' }),
            (&long, InvalidTopicName::TooLong { bytes: 250 }),
        ];
        for (name, reason) in rejected {
            assert_eq!(TopicName::new(name), Err(reason));
        }
        for name in ["orders", "a.b_c-D9", "...", &long[..249]] {
            assert!(TopicName::new(name).is_ok(), "{name}");
        }
    }
}
