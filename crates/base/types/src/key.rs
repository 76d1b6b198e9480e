//! What clients and brokers share about keys: versions, limits and read-your-writes tokens.

use std::collections::BTreeMap;
use std::fmt;
use std::str::FromStr;

use crate::partitioner::partition_for_key;
use crate::{Offset, PartitionId, RaftGroupId, TopicId};

/// The header in which the leader of a versioned topic stores the key's version, as decimal text.
pub const VERSION: &str = "tidelog-version";

/// The highest version of a key.
pub const VERSION_MAX: u64 = i64::MAX as u64;

/// The most conditions of one append.
pub const CONDITIONS_MAX: usize = 100;

/// The longest prefix of a scan or a watch, in bytes.
pub const PREFIX_BYTES_MAX: usize = 480;

/// The most partitions in a [`Token`].
pub const TOKEN_PARTITIONS_MAX: usize = 10_000;

/// The version in the value of a [`VERSION`] header. Anything but a valid version counts as 0.
#[must_use]
pub fn version_in(header: &[u8]) -> u64 {
    let version = std::str::from_utf8(header).ok().and_then(|text| text.parse().ok());
    version.filter(|version| *version <= VERSION_MAX).unwrap_or(0)
}

/// The part of `key` before the first `delimiter`, if it has one. Only that part chooses the partition.
#[must_use]
pub fn before_delimiter<'a>(key: &'a [u8], delimiter: &str) -> Option<&'a [u8]> {
    let delimiter = Some(delimiter.as_bytes()).filter(|it| !it.is_empty())?;
    key.windows(delimiter.len()).position(|it| it == delimiter).map(|end| &key[..end])
}

/// The partition of `key` in a topic with this `key.partition.delimiter`, which may be empty.
/// `partitions` must not be 0.
#[must_use]
pub fn partition_of(key: &[u8], delimiter: &str, partitions: u32) -> PartitionId {
    PartitionId(partition_for_key(before_delimiter(key, delimiter).unwrap_or(key), partitions))
}

/// The positions of writes. A read that is given a token sees those writes.
///
/// As text, a token lists `TOPIC_ID/PARTITION@END_OFFSET` with commas. An entry without the id and
/// the slash is in the same topic as the entry before it. So two texts that are joined with a comma
/// are a token too.
#[derive(Clone, Debug, Default, PartialEq, Eq)]
pub struct Token(BTreeMap<RaftGroupId, Offset>);

impl Token {
    /// The token for the records of a partition below `end`.
    #[must_use]
    pub fn new(topic: TopicId, partition: PartitionId, end: Offset) -> Self {
        Self(BTreeMap::from([(RaftGroupId::new(topic, partition), end)]))
    }

    /// Adds the writes of another token.
    pub fn merge(&mut self, other: &Self) {
        other.ends().for_each(|(partition, end)| self.advance(partition, end));
    }

    /// Adds the records of a partition below `end`.
    pub fn advance(&mut self, partition: RaftGroupId, end: Offset) {
        let known = self.0.entry(partition).or_insert(end);
        *known = end.max(*known);
    }

    /// The offset after the token's last write to a partition.
    #[must_use]
    pub fn end(&self, partition: RaftGroupId) -> Option<Offset> {
        self.0.get(&partition).copied()
    }

    /// Each partition, with the offset after the token's last write to it.
    pub fn ends(&self) -> impl ExactSizeIterator<Item = (RaftGroupId, Offset)> + '_ {
        self.0.iter().map(|(partition, end)| (*partition, *end))
    }
}

impl fmt::Display for Token {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        let mut previous = None;
        for (RaftGroupId { topic, partition }, end) in self.ends() {
            match previous.replace(topic) {
                None => write!(f, "{topic}/")?,
                Some(previous) if previous == topic => f.write_str(",")?,
                Some(_) => write!(f, ",{topic}/")?,
            }
            write!(f, "{partition}@{end}")?;
        }
        Ok(())
    }
}

impl FromStr for Token {
    type Err = InvalidToken;

    fn from_str(text: &str) -> Result<Self, InvalidToken> {
        let (mut token, mut topic) = (Self::default(), None);
        for entry in text.split(',').map(str::trim).filter(|entry| !entry.is_empty()) {
            let (partition, end) = parse_entry(entry, &mut topic).ok_or_else(|| {
                InvalidToken(format!(
                    "{:?} is not TOPIC_ID/PARTITION@OFFSET",
                    format!("{entry:.80}")
                ))
            })?;
            token.advance(partition, end);
            if token.0.len() > TOKEN_PARTITIONS_MAX {
                return Err(InvalidToken(format!("it has over {TOKEN_PARTITIONS_MAX} partitions")));
            }
        }
        Ok(token)
    }
}

fn parse_entry(entry: &str, topic: &mut Option<TopicId>) -> Option<(RaftGroupId, Offset)> {
    let (mut partition, end) = entry.split_once('@')?;
    if let Some((id, number)) = partition.split_once('/') {
        (*topic, partition) = (Some(id.parse().ok()?), number);
    }
    let partition = RaftGroupId::new((*topic)?, PartitionId(partition.parse().ok()?));
    Some((partition, Offset::from_wire(end.parse().ok()?)?))
}

/// Why a text is not a [`Token`].
#[derive(Clone, Debug, PartialEq, Eq, thiserror::Error)]
#[error("invalid token: {0}")]
pub struct InvalidToken(String);

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn joined_texts_equal_the_merged_token() {
        let at =
            |topic, partition, end| Token::new(TopicId(topic), PartitionId(partition), Offset(end));
        let tokens = [at(900, 0, 5), at(700, 1, 2), at(900, 3, 1), at(900, 0, 4)];
        let mut merged = Token::default();
        tokens.iter().for_each(|token| merged.merge(token));
        assert_eq!(merged.to_string(), format!("{}/1@2,{}/0@5,3@1", TopicId(700), TopicId(900)));
        assert_eq!(merged.to_string().parse(), Ok(merged.clone()));
        assert_eq!(tokens.map(|token| token.to_string()).join(",").parse(), Ok(merged));
        assert_eq!("".parse(), Ok(Token::default()));
    }

    #[test]
    fn an_invalid_entry_is_quoted() {
        for text in ["0@1", "orders/0@1", "x", &format!("{}/0@-1", TopicId(700))] {
            let error = text.parse::<Token>().unwrap_err().to_string();
            assert!(error.contains(&format!("{text:?} is not")), "{error}");
        }
    }
}
