//! Exchanges and bindings, with the routing rules of AMQP 0-9-1 (section 3.1.3) and RabbitMQ's
//! extensions: bindings between exchanges, and alternate exchanges.

use std::collections::{BTreeMap, BTreeSet};
use std::sync::Arc;

use tidelog_state::queue::{Delegator, QualifiedName, QueueId};

/// The exchanges that every namespace has. One is stored only while it has bindings.
const BUILT_IN: [(&str, ExchangeKind); 5] = [
    ("amq.direct", ExchangeKind::Direct),
    ("amq.fanout", ExchangeKind::Fanout),
    ("amq.headers", ExchangeKind::Headers),
    ("amq.match", ExchangeKind::Headers),
    ("amq.topic", ExchangeKind::Topic),
];

/// A header of a record that is being routed.
pub type RoutedHeader<'a> = (&'a str, Option<&'a [u8]>);

/// How a record reaches a queue.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub enum Hop {
    /// Through a binding, which a user with access to the queue has made.
    Binding,
    /// Through the default exchange, because the routing key names the queue.
    Name,
}

/// Routes records to queues.
#[derive(Clone, Debug, Default, PartialEq, Eq)]
pub struct Exchange {
    /// How bindings are matched.
    pub kind: ExchangeKind,
    /// AMQP's flag. It has no effect, but a later declaration must repeat it.
    pub durable: bool,
    /// Whether the exchange is deleted when its last binding is removed.
    pub auto_delete: bool,
    /// Whether only other exchanges may route to it.
    pub internal: bool,
    /// The exchange that gets the records that match no binding.
    pub alternate: Option<String>,
    /// The bindings, sorted by routing key.
    pub bindings: BTreeSet<Binding>,
    /// The user who chose the alternate exchange, if one is known.
    pub alternate_user: Option<Delegator>,
    /// The users of those `bindings` that have one. Each change copies the map, so it holds pointers.
    pub(super) binding_users: BTreeMap<Arc<Binding>, Arc<Delegator>>,
}

inventory!(Exchange {
    Exchanges: kind, durable, auto_delete, internal, alternate, alternate_user, binding_users;
} nested: bindings);

/// How an exchange matches its bindings.
#[derive(Clone, Copy, Debug, Default, PartialEq, Eq)]
pub enum ExchangeKind {
    /// The routing keys are equal.
    #[default]
    Direct,
    /// Every binding matches.
    Fanout,
    /// The binding's key is a pattern of words: `*` stands for one word, and `#` for any number.
    Topic,
    /// The record has the binding's headers.
    Headers,
}

impl ExchangeKind {
    /// All kinds.
    pub const ALL: [Self; 4] = [Self::Direct, Self::Fanout, Self::Topic, Self::Headers];

    /// The exchange type in AMQP.
    #[must_use]
    pub const fn name(self) -> &'static str {
        match self {
            Self::Direct => "direct",
            Self::Fanout => "fanout",
            Self::Topic => "topic",
            Self::Headers => "headers",
        }
    }

    /// The kind with this name.
    #[must_use]
    pub fn from_name(name: &str) -> Option<Self> {
        Self::ALL.into_iter().find(|kind| kind.name() == name)
    }
}

/// A rule that sends matching records to a queue or another exchange.
#[derive(Clone, Debug, PartialEq, Eq, PartialOrd, Ord)]
pub struct Binding {
    /// The routing key or pattern.
    pub routing_key: String,
    /// Where matching records go.
    pub destination: Destination,
    /// How many of the headers must match.
    pub header_match: HeaderMatch,
    /// The headers that a headers exchange compares. `None` matches any value.
    pub headers: BTreeMap<String, Option<Vec<u8>>>,
}

inventory!(Binding {
    Exchanges: routing_key, destination, header_match, headers;
});

/// How many of a binding's headers a record must have.
#[derive(Clone, Copy, Debug, PartialEq, Eq, PartialOrd, Ord)]
pub enum HeaderMatch {
    /// All of them.
    All,
    /// At least one.
    Any,
}

/// The destination of a binding.
#[derive(Clone, Debug, PartialEq, Eq, PartialOrd, Ord)]
pub enum Destination {
    /// A queue.
    Queue(QueueId),
    /// An exchange in the same namespace.
    Exchange(String),
}

impl Binding {
    /// A binding without headers.
    #[must_use]
    pub fn new(destination: Destination, routing_key: &str) -> Self {
        let (routing_key, headers) = (routing_key.to_owned(), BTreeMap::new());
        Self { routing_key, destination, header_match: HeaderMatch::All, headers }
    }

    fn matches_headers(&self, present: &[RoutedHeader<'_>]) -> bool {
        let is_present = |(name, wanted): (&String, &Option<Vec<u8>>)| {
            let mut values = present.iter().filter(|(it, _)| it == name).map(|(_, value)| *value);
            values.any(|value| wanted.is_none() || wanted.as_deref() == value)
        };
        match self.header_match {
            HeaderMatch::All => self.headers.iter().all(is_present),
            HeaderMatch::Any => self.headers.iter().any(is_present),
        }
    }
}

impl Exchange {
    pub(crate) fn matching(&self, keys: &[&str], headers: &[RoutedHeader<'_>]) -> Vec<&Binding> {
        let all = self.bindings.iter();
        match self.kind {
            ExchangeKind::Direct => {
                let mut bindings = Vec::new();
                for key in keys {
                    let from = Binding::new(Destination::Queue(QueueId(0)), key);
                    bindings.extend(
                        self.bindings.range(from..).take_while(|it| it.routing_key == *key),
                    );
                }
                bindings
            }
            ExchangeKind::Fanout => all.collect(),
            ExchangeKind::Topic => {
                let keys = Vec::from_iter(keys.iter().map(|key| words(key)));
                let matches = |binding: &&Binding| {
                    let pattern = words(&binding.routing_key);
                    keys.iter().any(|key| matches_pattern(&pattern, key))
                };
                all.filter(matches).collect()
            }
            ExchangeKind::Headers => all.filter(|it| it.matches_headers(headers)).collect(),
        }
    }
}

/// Whether an exchange that has just lost a binding stays in the tables.
pub(super) fn is_worth_storing(name: &QualifiedName, exchange: &Exchange) -> bool {
    !exchange.bindings.is_empty() || !(exchange.auto_delete || built_in(&name.name).is_some())
}

pub(crate) fn built_in(name: &str) -> Option<ExchangeKind> {
    BUILT_IN.iter().find(|(it, _)| *it == name).map(|(_, kind)| *kind)
}

fn words(key: &str) -> Vec<&str> {
    if key.is_empty() { Vec::new() } else { key.split('.').collect() }
}

/// Backtracks only to the last `#`, so a pattern with many of them takes quadratic time at worst.
fn matches_pattern(pattern: &[&str], key: &[&str]) -> bool {
    let (mut p, mut k, mut last_hash) = (0, 0, None);
    while k < key.len() {
        match (pattern.get(p), last_hash) {
            (Some(&"#"), _) => (p, last_hash) = (p + 1, Some((p + 1, k))),
            (Some(word), _) if *word == "*" || *word == key[k] => (p, k) = (p + 1, k + 1),
            (_, Some((resume, taken))) => {
                (p, k, last_hash) = (resume, taken + 1, Some((resume, taken + 1)));
            }
            (_, None) => return false,
        }
    }
    pattern[p..].iter().all(|word| *word == "#")
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn topic_patterns_match_whole_words() {
        for (pattern, key, expected) in [
            ("a.*", "a.b", true),
            ("a.*", "a", false),
            ("a.*", "a.b.c", false),
            ("a.#", "a", true),
            ("#", "", true),
            ("*", "", false),
            ("#.b.#.d", "a.b.b.c.d", true),
            ("#.b.#.d", "a.b.d.c", false),
            ("a.*.c", "a..c", true),
            ("a", "ab", false),
        ] {
            assert_eq!(matches_pattern(&words(pattern), &words(key)), expected, "{pattern} {key}");
        }
    }
}
