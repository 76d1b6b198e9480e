//! Resolves a consumer group's topic names and patterns against the metadata.

use std::collections::BTreeSet;

use regex_lite::{Regex, RegexBuilder};
use tidelog_metadata::{Machine, Topic};
use tidelog_proto::v1::Error;
use tidelog_state::group::Topics;
use tidelog_types::{ErrorCode, TopicName};

use crate::limits;

/// The memory that a compiled pattern may take.
const PATTERN_BYTES_MAX: usize = 256 << 10;

/// Finds the topics that match the names and patterns. An invalid pattern matches nothing, though
/// [`check_pattern`] rejects those earlier.
pub(crate) fn resolve<'a>(
    machine: &Machine,
    names: impl Iterator<Item = &'a TopicName>,
    patterns: impl Iterator<Item = &'a str>,
) -> Topics {
    let mut topics = Topics::default();
    let known = |topic: &Topic| (topic.id, topic.partitions.len() as u32);
    for name in names {
        let topic = machine.topic_by_name(name.as_str()).filter(|topic| !topic.id.is_internal());
        if let Some(topic) = topic {
            topics.known.insert(topic.name.clone(), known(topic));
        }
    }
    for pattern in patterns {
        let compiled = compile(pattern).ok();
        let matches = |topic: &&Topic| {
            let matches =
                compiled.as_ref().is_some_and(|regex| regex.is_match(topic.name.as_str()));
            matches && !topic.id.is_internal()
        };
        let mut matched = BTreeSet::new();
        for topic in machine.live_topics().filter(matches) {
            topics.known.insert(topic.name.clone(), known(topic));
            matched.insert(topic.name.clone());
        }
        topics.matched.insert(pattern.to_owned(), matched);
    }
    topics
}

/// Rejects a pattern that is too long or is not a valid regular expression.
pub(crate) fn check_pattern(pattern: &str) -> Result<(), Error> {
    let rejected = |message| Err(Error::new(ErrorCode::InvalidRegularExpression, message));
    if pattern.len() > limits::TOPIC_PATTERN_BYTES_MAX {
        let max = limits::TOPIC_PATTERN_BYTES_MAX;
        return rejected(format!(
            "the pattern has {} bytes, at most {max} are allowed",
            pattern.len()
        ));
    }
    match compile(pattern) {
        Ok(_) => Ok(()),
        Err(err) => rejected(format!("the pattern is not a valid regular expression: {err}")),
    }
}

/// Compiles a pattern that must match whole names.
pub fn compile(pattern: &str) -> Result<Regex, regex_lite::Error> {
    // Compile the bare pattern first: the invalid "a)|(b" would parse once wrapped in parentheses.
    RegexBuilder::new(pattern).size_limit(PATTERN_BYTES_MAX).build()?;
    RegexBuilder::new(&format!("^(?:{pattern})$")).size_limit(PATTERN_BYTES_MAX).build()
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn a_pattern_matches_whole_names() {
        let matches = |pattern: &str, name: &str| compile(pattern).unwrap().is_match(name);
        assert!(matches("orders|stock", "orders"));
        assert!(!matches("orders|stock", "orders-2"));
        assert!(matches("orders.*", "orders-2"));
        assert!(!matches("rders", "orders"));
    }

    #[test]
    fn invalid_and_oversized_patterns_are_rejected() {
        for pattern in ["(", "a)|(b", "[z-a]", &"x".repeat(limits::TOPIC_PATTERN_BYTES_MAX + 1)] {
            let rejected = check_pattern(pattern).unwrap_err();
            assert_eq!(
                rejected.error_code(),
                Ok(ErrorCode::InvalidRegularExpression),
                "{pattern:.9}"
            );
        }
        assert_eq!(check_pattern("orders-.*"), Ok(()));
    }
}
