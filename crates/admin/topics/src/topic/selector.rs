//! Selects topics by name, or by a pattern in which `*` stands for any text.

use std::collections::BTreeSet;
use std::str::FromStr;

use tidelog_client::Client;
use tidelog_terminal::{Failure, plural};
use tidelog_types::TopicName;

/// How many topics a prompt names.
const NAMES_MAX: usize = 20;

/// An argument that selects topics.
#[derive(Clone, Debug)]
pub(crate) enum Selector {
    Name(TopicName),
    Pattern(String),
}

impl FromStr for Selector {
    type Err = <TopicName as FromStr>::Err;

    fn from_str(text: &str) -> Result<Self, Self::Err> {
        match text.contains('*') {
            true => Ok(Self::Pattern(text.to_owned())),
            false => text.parse().map(Self::Name),
        }
    }
}

impl Selector {
    /// A pattern selects an internal topic only if it starts with `__` too.
    pub(super) fn selects(&self, name: &str) -> bool {
        match self {
            Self::Name(own) => own.as_str() == name,
            Self::Pattern(pattern) => {
                (!name.starts_with("__") || pattern.starts_with("__")) && matches(pattern, name)
            }
        }
    }
}

fn matches(pattern: &str, name: &str) -> bool {
    let mut parts = pattern.split('*');
    let (first, last) = (parts.next().unwrap_or_default(), parts.next_back().unwrap_or_default());
    let middle = name.strip_prefix(first).and_then(|rest| rest.strip_suffix(last));
    middle
        .and_then(|rest| parts.try_fold(rest, |rest, part| Some(rest.split_once(part)?.1)))
        .is_some()
}

/// The only argument, if that is a name.
pub(super) fn single(selectors: &[Selector]) -> Option<&TopicName> {
    if let [Selector::Name(name)] = selectors { Some(name) } else { None }
}

/// Returns each selected topic once. A pattern must match a topic, unless `may_miss` is set.
pub(super) async fn resolve(
    client: &Client,
    selectors: &[Selector],
    may_miss: bool,
) -> Result<Vec<TopicName>, Failure> {
    let has_pattern = selectors.iter().any(|selector| matches!(selector, Selector::Pattern(_)));
    let all = if has_pattern { client.admin().list_topics().await? } else { Vec::new() };
    let mut names = Vec::new();
    for selector in selectors {
        let mut matching =
            all.iter().filter(|topic| selector.selects(topic.name.as_str())).peekable();
        match selector {
            Selector::Name(name) => names.push(name.clone()),
            Selector::Pattern(pattern) if matching.peek().is_none() && !may_miss => {
                let failure = Failure::new(format!("no topic matches {pattern:?}"));
                return Err(failure.next_step("see the topics: tidelog topic list"));
            }
            Selector::Pattern(_) => names.extend(matching.map(|topic| topic.name.clone())),
        }
    }
    let mut seen = BTreeSet::new();
    names.retain(|name| seen.insert(name.clone()));
    Ok(names)
}

/// Names the topics for a prompt.
pub(super) fn summarize(names: &[TopicName]) -> String {
    let listed = Vec::from_iter(names.iter().take(NAMES_MAX).map(TopicName::as_str)).join(", ");
    match names.len() {
        1 => listed,
        count @ ..=NAMES_MAX => format!("{} ({listed})", plural(count as u64, "topic")),
        count => format!("{count} topics ({listed} and {} more)", count - NAMES_MAX),
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn a_star_stands_for_any_text_and_skips_internal_topics() {
        for (pattern, name, expected) in [
            ("shop.*", "shop.orders", true),
            ("shop.*", "shopping", false),
            ("*.dlq", "jobs.dlq", true),
            ("a*a", "a", false),
            ("a*b*c", "a-c-b-c", true),
            ("a*b*b", "ab", false),
            ("**", "orders", true),
            ("*", "__audit", false),
            ("__*", "__audit", true),
            ("orders", "orders2", false),
        ] {
            assert_eq!(
                pattern.parse::<Selector>().unwrap().selects(name),
                expected,
                "{pattern} {name}"
            );
        }
    }
}
