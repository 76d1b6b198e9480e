//! Derives the topic and the ACL resources of a queue or an exchange from its name.

use tidelog_types::partitioner::murmur2;
use tidelog_types::{GroupName, TopicName};

use crate::QualifiedName;

/// The longest name that is used as it is. The rest of a topic name is left for a prefix.
const PLAIN_BYTES_MAX: usize = 240;

/// The name of the topic that a new queue gets. A name that is not a valid topic name, or is in
/// another namespace, keeps a readable prefix for ACLs and gets a hash.
pub fn topic_name(name: &QualifiedName) -> String {
    let QualifiedName { namespace, name, .. } = name;
    let is_plain = name.len() <= PLAIN_BYTES_MAX && !name.starts_with("__");
    if namespace.is_empty() && is_plain && TopicName::new(name).is_ok() {
        return name.to_string();
    }
    let whole = format!("{namespace}\0{name}");
    let readable = whole.trim_start_matches(['\0', '_']).chars().take(200).map(|c| match c {
        '\0' => '.',
        c if c.is_ascii_alphanumeric() || matches!(c, '.' | '-') => c,
        _ => '_',
    });
    let readable: String = readable.collect();
    let (readable, bytes) = (readable.trim_start_matches('_'), whole.as_bytes());
    format!("{readable}-{:08x}{:08x}", crc32c::crc32c(bytes), murmur2(bytes))
}

/// The group that ACLs name for a queue.
pub fn group_name(name: &QualifiedName) -> GroupName {
    GroupName::new(&format!("queue.{}", topic_name(name))).expect("a topic name is a valid id")
}

/// The topic that ACLs name for an exchange. No such topic has to exist.
pub(crate) fn exchange_resource(name: &QualifiedName) -> String {
    format!("exchange.{}", topic_name(name))
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn every_name_gets_its_own_valid_topic() {
        let long = "é".repeat(127);
        let names = [("", "jobs"), ("vhost:a", "jobs"), ("", "a b"), ("", "a/b"), ("", "..")]
            .into_iter()
            .chain([("", "__audit"), ("", "  audit"), ("", long.as_str())]);
        let topics: Vec<_> =
            names.map(|(ns, name)| topic_name(&QualifiedName::new(ns, name))).collect();
        assert_eq!(topics[0], "jobs");
        assert!(topics[1].starts_with("vhost_a.jobs-"), "{}", topics[1]);
        for (index, topic) in topics.iter().enumerate() {
            assert!(TopicName::new(&format!("exchange.{topic}")).is_ok(), "{topic}");
            assert!(!topic.starts_with("__") && !topics[..index].contains(topic), "{topic}");
        }
    }
}
