//! Parses one TOML file, and validates its topics. The other tables have their own modules.
//!
//! ```toml
//! [[topic]]
//! name = "orders"
//! partitions = 6
//! replication_factor = 3
//! configs = { "retention.ms" = 1000 }
//! ```
//!
//! Only `name` is required. If `partitions` or `replication_factor` is omitted, a new topic gets
//! the default and an existing topic keeps its value. `configs` must list all of the topic's
//! overrides, because an omitted config is reset to its default.

use std::collections::BTreeMap;

use serde::Deserialize;
use tidelog_terminal::Failure;
use tidelog_types::TopicName;
use toml::{Spanned, Value};

use super::configs::flatten;
use super::location::Location;
use crate::apply::declarations::{
    AclSpec, Declarations, Declared, DefaultsSpec, QueueSpec, QuotaSpec, SubjectSpec, Tables,
    UserSpec,
};
use crate::exchange::spec::ExchangeSpec;

#[derive(Default, Deserialize)]
#[serde(default, deny_unknown_fields)]
struct Parsed {
    defaults: Option<DefaultsSpec>,
    topic: Vec<ParsedTopic>,
    queue: Vec<Spanned<QueueSpec>>,
    exchange: Vec<Spanned<ExchangeSpec>>,
    schema: Vec<Spanned<SubjectSpec>>,
    user: Vec<Spanned<UserSpec>>,
    acl: Vec<Spanned<AclSpec>>,
    quota: Vec<Spanned<QuotaSpec>>,
}

#[derive(Deserialize)]
#[serde(deny_unknown_fields)]
struct ParsedTopic {
    name: Spanned<String>,
    partitions: Option<Spanned<Value>>,
    replication_factor: Option<Spanned<Value>>,
    #[serde(default)]
    configs: BTreeMap<String, Spanned<Value>>,
}

/// Adds the tables of a file to `all`. An error names the line.
pub(super) fn parse_into(all: &mut Declarations, file: &str, text: &str) -> Result<(), Failure> {
    let source =
        Source { file, text, line_ends: text.match_indices('\n').map(|(at, _)| at).collect() };
    let parsed: Parsed = toml::from_str(text).map_err(|error| source.invalid_toml(&error))?;
    for topic in parsed.topic {
        all.topics.push(source.declared(topic)?);
    }
    all.defaults.extend(
        parsed.defaults.map(|table| (source.location(text.find("[defaults").unwrap_or(0)), table)),
    );
    all.queues.extend(source.located(parsed.queue));
    all.exchanges.extend(source.located(parsed.exchange));
    all.subjects.extend(source.located(parsed.schema));
    all.users.extend(source.located(parsed.user));
    all.acls.extend(source.located(parsed.acl));
    all.quotas.extend(source.located(parsed.quota));
    Ok(())
}

/// The topics of an input that is one file.
#[cfg(test)]
pub(super) fn parse(file: &str, text: &str) -> Result<Vec<Declared>, Failure> {
    let mut all = Declarations::default();
    parse_into(&mut all, file, text)?;
    all.check(file).map(|()| all.topics)
}

/// The file's name and text, used to add line numbers to errors.
struct Source<'a> {
    file: &'a str,
    text: &'a str,
    line_ends: Vec<usize>,
}

impl Source<'_> {
    fn location(&self, at: usize) -> Location {
        let line = self.line_ends.partition_point(|end| *end < at) + 1;
        Location { file: self.file.to_owned(), line }
    }

    fn located<T>(&self, tables: Vec<Spanned<T>>) -> Tables<T> {
        tables
            .into_iter()
            .map(|table| (self.location(table.span().start), table.into_inner()))
            .collect()
    }

    fn invalid(&self, at: usize, problem: &str) -> Failure {
        Failure::usage(format!("{}: {problem}", self.location(at)))
    }

    fn invalid_toml(&self, error: &toml::de::Error) -> Failure {
        let at = error.span().map_or(0, |span| span.start);
        let failure = self.invalid(at, &error.message().trim().replace('\n', ", "));
        // Point out non-breaking spaces, which are invalid TOML but look like ordinary spaces. Text
        // copied from a web page often has them.
        match self.text.lines().nth(self.location(at).line - 1) {
            Some(line) if line.contains('\u{a0}') => {
                failure.next_step("replace the non-breaking spaces (U+00A0) on that line")
            }
            Some(line) if line.starts_with("---") || line.contains(':') && !line.contains('=') => {
                failure
                    .next_step("the file must be TOML, not YAML or JSON: see tidelog apply --help")
            }
            _ => failure,
        }
    }

    fn declared(&self, topic: ParsedTopic) -> Result<Declared, Failure> {
        let at = topic.name.span().start;
        let name = TopicName::new(topic.name.get_ref())
            .map_err(|error| self.invalid(at, &error.to_string()))?;
        let count = |what: &str, value: Option<Spanned<Value>>| {
            value.map(|value| self.count(&name, what, &value)).transpose()
        };
        let partitions = count("partitions", topic.partitions)?;
        let replication_factor = count("replication_factor", topic.replication_factor)?;
        let configs = self.configs(&name, &topic.configs)?;
        let location = self.location(at);
        Ok(Declared { name, location, partitions, replication_factor, configs })
    }

    /// Reads a positive integer. A quoted number is accepted too, because templating tools often
    /// quote every value.
    fn count(&self, topic: &TopicName, what: &str, value: &Spanned<Value>) -> Result<u32, Failure> {
        let number = match value.get_ref() {
            Value::Integer(number) => u32::try_from(*number).ok(),
            Value::String(text) => text.trim().parse().ok(),
            _ => None,
        };
        let problem = match number {
            Some(0) => format!("topic {topic}: {what} must be at least 1"),
            Some(number) => return Ok(number),
            None => {
                format!("invalid value for {what} of topic {topic}: expected a positive integer")
            }
        };
        Err(self.invalid(value.span().start, &problem))
    }

    fn configs(
        &self,
        topic: &TopicName,
        table: &BTreeMap<String, Spanned<Value>>,
    ) -> Result<BTreeMap<String, String>, Failure> {
        let mut configs = BTreeMap::new();
        for (key, value) in table {
            let invalid = |problem: String| {
                self.invalid(value.span().start, &format!("topic {topic}: {problem}"))
            };
            for (key, value) in flatten(key, value.get_ref()).map_err(invalid)? {
                // The TOML parser does not catch this duplicate, because it treats `retention.ms`
                // and `"retention.ms"` as different keys.
                if configs.insert(key.clone(), value).is_some() {
                    return Err(invalid(format!("{key:?} is set twice")));
                }
            }
        }
        Ok(configs)
    }
}

#[cfg(test)]
mod tests {
    use std::process::ExitCode;

    use super::*;

    #[test]
    fn topics_are_read_with_their_lines() {
        let text = "[[topic]]\nname = \"orders\"\npartitions = 6\nreplication_factor = '3'\n\
                    configs = { \"retention.ms\" = 86_400_000, \"retention.bytes\" = \"007\", \
                    \"segment.bytes\" = \"64MiB\" }\n\n\
                    [[topic]]\nname = \"bills\"\n[topic.configs]\n\"cleanup.policy\" \
                    = \"delete,compact\"\n";
        let topics = parse("topics.toml", text).unwrap();
        let [orders, bills] = &topics[..] else { panic!("{topics:?}") };
        assert_eq!((orders.partitions, orders.replication_factor), (Some(6), Some(3)));
        assert_eq!(orders.configs["retention.ms"], "86400000");
        assert_eq!(orders.configs["retention.bytes"], "7");
        assert_eq!(orders.configs["segment.bytes"], "67108864");
        assert_eq!(
            (bills.partitions, bills.location.to_string().as_str()),
            (None, "topics.toml line 8")
        );
        assert_eq!(bills.configs["cleanup.policy"], "compact,delete");
    }

    #[test]
    fn every_toml_spelling_of_a_config_gives_the_same_value() {
        for (configs, key, value) in [
            ("[topic.configs]\nretention.ms = \"7d\"", "retention.ms", "604800000"),
            ("[topic.configs.retention]\nms = -1", "retention.ms", "-1"),
            ("configs.retention.ms = 8.64e7", "retention.ms", "86400000"),
            ("configs = { min.cleanable.dirty.ratio = 0.50 }", "min.cleanable.dirty.ratio", "0.5"),
            ("configs.cleanup.policy = ['delete', 'compact']", "cleanup.policy", "compact,delete"),
            ("configs.preallocate = true", "preallocate", "true"),
        ] {
            let topics = parse("f", &format!("[[topic]]\nname = \"a\"\n{configs}")).unwrap();
            assert_eq!(
                topics[0].configs,
                BTreeMap::from([(key.into(), value.into())]),
                "{configs}"
            );
        }
    }

    #[test]
    fn an_invalid_file_gives_one_error_with_its_line() {
        for (text, words) in [
            ("", "f declares no topic or other resource; see"),
            ("[[topics]]\nname = \"a\"\n", "f line 1: unknown field `topics`"),
            ("[[topic]]\npartitions = 1\n", "f line 1: missing field `name`"),
            ("[[topic]]\nname = \"a\"\nreplicas = 3\n", "f line 3: unknown field `replicas`"),
            ("[[topic]]\nname = \"a/b\"\n", "f line 2: "),
            (
                "[[topic]]\nname = \"a\"\npartitions = 0\n",
                "f line 3: topic a: partitions must be at least 1",
            ),
            ("[[topic]]\nname = \"a\"\npartitions = -1\n", "f line 3: invalid value"),
            (
                "[[topic]]\nname = \"a\"\nconfigs = { x = [] }\n",
                "f line 3: topic a: the value of \"x\"",
            ),
            (
                "[[topic]]\nname = \"a\"\n[[topic]]\nname = \"a\"\n",
                "f line 4: topic a is already declared on line 2",
            ),
            ("[[topic]]\nname = \"a\n", "f line 2: "),
            ("[[topic]]\nname =\u{a0}'a'", "non-breaking spaces"),
            ("[[topic]]\nname = 'a'\nconfigs = { x.y = 1, 'x.y' = 1 }", "\"x.y\" is set twice"),
            (
                "[[topic]]\nname = 'a'\nconfigs.x.ms = 600.000",
                "line 3: topic a: the value of \"x.ms\" is ambiguous",
            ),
        ] {
            let failure = parse("f", text).unwrap_err();
            let shown = failure.to_string();
            assert!(shown.contains(words) && !shown.contains('\n'), "{text:?}: {shown}");
            assert_eq!(failure.exit_code(), ExitCode::from(2), "{shown}");
        }
    }
}
