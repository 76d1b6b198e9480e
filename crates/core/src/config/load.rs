//! Reads the file and the environment into a [`Config`].

use std::collections::BTreeSet;
use std::path::Path;

use tidelog_text::read_text;

use super::Config;
use super::keys::{self, KEYS, Key, NETWORK_KEYS};
use super::memory_fit::{self, MemoryFit};
use super::variables::is_service_link;

/// An invalid configuration. It displays as one line.
#[derive(Clone, Debug, PartialEq, Eq, thiserror::Error)]
#[error("{place}: {problem}")]
pub struct ConfigError {
    /// The file or environment variable that contains the error.
    pub place: String,
    /// What is wrong, and which values are allowed.
    pub problem: String,
}

pub(super) fn load(
    path: Option<&Path>,
    environment: impl Iterator<Item = (String, String)>,
    memory_limit: Option<u64>,
) -> Result<(Config, Option<MemoryFit>), ConfigError> {
    let mut loading = Loading { config: Config::default(), given: BTreeSet::new() };
    let mut place = "environment".to_owned();
    if let Some(path) = path {
        place = path.display().to_string();
        let text = read_text(path).map_err(|err| ConfigError {
            place: place.clone(),
            problem: format!("cannot be read: {err}"),
        })?;
        loading.read_file(&place, &text)?;
    }
    for (name, value) in environment {
        loading.read_variable(&name, &value)?;
    }
    if let Some(missing) = KEYS.iter().find(|key| key.required && !loading.given.contains(key.name))
    {
        let problem = format!(
            "{} is missing: {} (or set {})",
            missing.name,
            missing.allowed(),
            missing.variable()
        );
        return Err(ConfigError { place, problem });
    }
    if let Some(problem) = loading.tls_without_mode() {
        return Err(ConfigError { place, problem });
    }
    loading.apply_tls_defaults();
    loading.config.check().map_err(|error| ConfigError { place, ..error })?;
    let Loading { mut config, given } = loading;
    let fit = memory_limit.and_then(|limit| memory_fit::fit(&mut config, &given, limit));
    Ok((config, fit))
}

struct Loading {
    config: Config,
    /// The names of the keys that are set.
    given: BTreeSet<String>,
}

impl Loading {
    /// Describes a `tls` section that has keys but no `mode`. The default mode is `off`, so the
    /// listener would serve plaintext to an operator who expects TLS.
    fn tls_without_mode(&self) -> Option<String> {
        let is_given = |key: &str| self.given.contains(key);
        let sections = self.given.iter().filter_map(|key| key.rsplit_once('.'));
        let sections = sections.map(|(section, _)| section).filter(|it| it.ends_with("tls"));
        let inherits = |section: &str| is_given("tls.mode") && section != "listener.internal.tls";
        let mut modes =
            sections.filter(|it| !inherits(it)).map(|section| format!("{section}.mode"));
        let missing = modes.find(|mode| !is_given(mode))?;
        Some(format!("{missing} is missing: set it to require, or to off for plaintext"))
    }

    fn apply_tls_defaults(&mut self) {
        let defaults = std::mem::take(&mut self.config.tls.defaults);
        for (id, tls) in self.config.client_tls_mut() {
            let is_set = |key: &str| self.given.contains(&format!("{}.tls.{key}", id.section()));
            tls.inherit(&defaults, is_set);
        }
    }

    fn read_file(&mut self, place: &str, text: &str) -> Result<(), ConfigError> {
        let wrong = |problem| ConfigError { place: place.to_owned(), problem };
        let table: toml::Table = text.parse().map_err(|err: toml::de::Error| {
            let line = err.span().map_or(1, |span| text[..span.start].matches('\n').count() + 1);
            let hint = text.lines().nth(line - 1).and_then(pasted_character).unwrap_or_default();
            wrong(format!("line {line}: {}{hint}", err.message().trim().replace('\n', ", ")))
        })?;
        self.read_table(place, "", &table)
    }

    fn read_table(
        &mut self,
        place: &str,
        prefix: &str,
        table: &toml::Table,
    ) -> Result<(), ConfigError> {
        for (name, value) in table {
            let name = format!("{prefix}{name}");
            let wrong = |problem| ConfigError { place: place.to_owned(), problem };
            match value {
                toml::Value::Table(section) if is_section(&name) => {
                    self.read_table(place, &format!("{name}."), section)?;
                }
                toml::Value::Array(list) if list.len() > 1 && takes_one_value(&name) => {
                    return Err(wrong(format!("{name} takes one value, not a list")));
                }
                _ => {
                    let text = as_text(value).unwrap_or_default();
                    self.put(&name, &text, &value.to_string()).map_err(wrong)?;
                }
            }
        }
        Ok(())
    }

    fn read_variable(&mut self, name: &str, value: &str) -> Result<(), ConfigError> {
        let wrong =
            |problem| ConfigError { place: format!("environment variable {name}"), problem };
        if let Some(key) = keys::name_of_variable(name) {
            // An env file that was saved with CRLF leaves a carriage return in every value.
            let value = value.trim_end_matches(['\r', '\n']);
            // Kubernetes sets an empty variable if the pod lacks the label of its zone.
            if key == "rack" && value.is_empty() {
                return Ok(());
            }
            return self.put(&key, value, &format!("{value:?}")).map_err(wrong);
        }
        // Reject an unknown variable whose name starts with that of a config section, such as
        // `TIDELOG_RAFT_`: it must be a typo. Other `TIDELOG_*` variables may be meant for the CLI.
        let of_a_section = KEYS
            .iter()
            .filter_map(|key| key.name.split_once('.').filter(|(section, _)| *section != "tls"))
            .chain([("network", "")])
            .any(|(section, _)| name.starts_with(&format!("TIDELOG_{}_", section.to_uppercase())));
        if of_a_section && !is_service_link(name) {
            return Err(wrong(
                "unknown config key; see docs/config.md for the valid keys".to_owned(),
            ));
        }
        Ok(())
    }

    /// Sets a key. `quoted` is the value as an error shows it.
    fn put(&mut self, name: &str, text: &str, quoted: &str) -> Result<(), String> {
        if let Some(key) = keys::find(name) {
            store(key, &mut self.config, name, text, quoted)?;
        } else {
            let (id, key) = keys::find_in_network(name).ok_or_else(|| unknown(name))?;
            store(key, self.config.network_listener_mut(&id), name, text, quoted)?;
        }
        self.given.insert(name.to_owned());
        Ok(())
    }
}

/// Looks in `line` for a character that web pages and word processors insert and that is hard to
/// spot, such as a no-break space. Returns a hint to append to the parse error.
fn pasted_character(line: &str) -> Option<&'static str> {
    line.chars().find_map(|c| match c {
        '\u{a0}' => Some("; the line contains a no-break space"),
        '\u{2018}'..='\u{201f}' => Some("; the line contains typographic quotes"),
        _ => None,
    })
}

fn is_section(name: &str) -> bool {
    let is_in_network = name.split('.').next() == Some("network");
    (is_in_network && keys::find_in_network(name).is_none())
        || KEYS
            .iter()
            .any(|key| key.name.strip_prefix(name).is_some_and(|rest| rest.starts_with('.')))
}

fn takes_one_value(name: &str) -> bool {
    let in_network = || keys::find_in_network(name).map(|(_, key)| key.kind);
    let kind = keys::find(name).map(|key| key.kind).or_else(in_network);
    kind.is_some_and(|kind| !kind.starts_with("list of"))
}

/// Converts a TOML value to the text form that its environment variable would have.
pub(super) fn as_text(value: &toml::Value) -> Option<String> {
    match value {
        toml::Value::String(text) => Some(text.clone()),
        toml::Value::Integer(number) => Some(number.to_string()),
        toml::Value::Boolean(flag) => Some(flag.to_string()),
        toml::Value::Array(list) => {
            let list: Option<Vec<_>> = list.iter().map(toml::Value::as_str).collect();
            list.map(|list| list.join(","))
        }
        _ => None,
    }
}

fn store<T>(
    key: &Key<T>,
    owner: &mut T,
    name: &str,
    text: &str,
    quoted: &str,
) -> Result<(), String> {
    if (key.put)(owner, text) {
        return Ok(());
    }
    let hint = key.hint.map(|hint| format!("; use {hint}")).unwrap_or_default();
    let value = if key.is_sensitive { "***" } else { quoted };
    Err(format!("{name} = {value} is not allowed: expected {}{hint}", key.allowed()))
}

fn unknown(name: &str) -> String {
    if name.starts_with("network.") {
        let keys = Vec::from_iter(NETWORK_KEYS.iter().map(|key| key.name)).join(", ");
        return format!(
            "unknown key {name:?}, expected network.NAME.client or network.NAME.kafka with one of {keys}"
        );
    }
    let section = name.rsplit_once('.').map_or("", |(section, _)| section);
    let near: Vec<_> = KEYS
        .iter()
        .map(|key| key.name)
        .filter(|known| known.rsplit_once('.').map_or("", |(of, _)| of) == section)
        .collect();
    if near.is_empty() {
        return format!("unknown section or key {name:?}; see docs/config.md for the valid keys");
    }
    format!("unknown key {name:?}, expected one of {}", near.join(", "))
}

#[cfg(test)]
mod tests {
    use super::super::{ByteSize, LogLevel, Span};
    use super::*;

    const MINIMAL: &str = "broker_id = 1\ndata_dir = \"d\"\n\
                           initial_brokers = [\"1@127.0.0.1:7171\"]\n";

    fn read(text: &str, variables: &[(&str, &str)]) -> Result<Config, String> {
        let dir = tempfile::tempdir().unwrap();
        let path = dir.path().join("node.toml");
        std::fs::write(&path, text).unwrap();
        let variables = variables.iter().map(|(k, v)| ((*k).to_owned(), (*v).to_owned()));
        Config::load(Some(&path), variables)
            .map_err(|err| err.to_string().replace(&path.display().to_string(), "node.toml"))
    }

    #[test]
    fn file_and_environment_are_laid_over_the_defaults() {
        let text = format!("{MINIMAL}[raft]\nheartbeat = \"150ms\"\n[limits]\nconnections = 99\n");
        let variables = [
            ("TIDELOG_RAFT_HEARTBEAT", "120ms"),
            ("TIDELOG_LOG_LEVEL", "warn"),
            ("TIDELOG_BOOTSTRAP", "not ours"),
        ];
        let config = read(&text, &variables).unwrap();
        assert_eq!(config.raft.heartbeat, Span::ms(120));
        assert_eq!(config.limits.connections, 99);
        assert_eq!(config.limits.in_flight_bytes, ByteSize::mib(64));
        assert_eq!(config.log.level, LogLevel::Warn);
    }

    #[test]
    fn every_key_can_come_from_its_variable_alone() {
        let reference = read(MINIMAL, &[]).unwrap();
        let shown: Vec<_> = KEYS
            .iter()
            .map(|key| (key.variable(), (key.show)(&reference)))
            .filter(|(_, value)| !value.is_empty())
            .collect();
        assert_eq!(Config::load(None, shown.into_iter()), Ok(reference));
    }

    #[test]
    fn values_are_read_as_people_write_them() {
        let text = "\u{feff}broker_id = 1\r\ndata_dir = \"~/tidelog\"\r\n\
                    initial_brokers = [\"1@127.0.0.1:7171\"]\r\n\
                    [storage]\r\nfree_min = \"1TiB\"\r\nclean_every = \"1m30s\"\r\n";
        let variables = [
            ("TIDELOG_STORAGE_SCRUB_EVERY", "1w"),
            ("TIDELOG_STORAGE_TAIL_CACHE", "1GB"),
            ("TIDELOG_LOG_LEVEL", "WARN\r"),
            ("TIDELOG_RAFT_SERVICE_HOST", "10.0.0.1"),
        ];
        let config = read(text, &variables).unwrap();
        assert_eq!(config.data_dir, std::env::home_dir().unwrap().join("tidelog"));
        assert_eq!(config.storage.free_min, ByteSize(1 << 40));
        assert_eq!(config.storage.clean_every, Span::ms(90_000));
        assert_eq!(config.storage.scrub_every, Span::ms(604_800_000));
        assert_eq!(config.storage.tail_cache, ByteSize(1_000_000_000));
        assert_eq!(config.log.level, LogLevel::Warn);
        assert_eq!(read(&config.print(), &[]), Ok(config));
        let error = read(MINIMAL, &[("TIDELOG_DATA_DIR", "$HOME/data")]).unwrap_err();
        assert!(error.contains("$VARIABLE are not expanded"), "{error}");
    }

    #[test]
    fn kafka_listener_is_off_unless_it_is_named() {
        assert_eq!(read(MINIMAL, &[]).unwrap().kafka.listener(), None);
        let kafka =
            "[listener.kafka]\nbind = \"127.0.0.1:9092\"\n[kafka]\nauto_create_topics = false\n";
        let settings = read(&format!("{MINIMAL}{kafka}"), &[]).unwrap();
        assert_eq!(settings.kafka.listener().unwrap().bind.port, 9092);
        assert!(!settings.kafka.auto_create_topics);
        assert_eq!(read(&settings.print(), &[]), Ok(settings));
    }

    #[test]
    fn kafka_listener_is_checked_like_the_others() {
        for (key, value, problem) in [
            ("BIND", "127.0.0.1:7071", "listener.client.bind and listener.kafka.bind are both"),
            ("BIND", "0.0.0.0:9092", "listener.kafka.advertised is missing"),
            ("ADVERTISED", "broker:9092", "listener.kafka.bind is missing"),
        ] {
            let error =
                read(MINIMAL, &[(&format!("TIDELOG_LISTENER_KAFKA_{key}"), value)]).unwrap_err();
            assert!(error.contains(problem), "{error}");
        }
    }

    #[test]
    fn a_list_is_refused_where_a_key_takes_one_value() {
        for key in ["data_dir", "rack", "log.level", "network.outside.kafka.bind"] {
            let problem = read(&format!("{key} = ['a', 'b']"), &[]).unwrap_err();
            assert!(problem.ends_with(&format!("{key} takes one value, not a list")), "{problem}");
        }
    }

    #[test]
    fn an_empty_rack_variable_sets_no_rack() {
        assert_eq!(read(MINIMAL, &[("TIDELOG_RACK", "")]).unwrap().rack, None);
    }

    #[test]
    fn what_is_printed_reads_back() {
        let variables = [
            ("TIDELOG_RACK", "r1"),
            ("TIDELOG_REPLICAS_RESPREAD_AFTER", "1h"),
            ("TIDELOG_LISTENER_CLIENT_PROXY_FROM", "10.0.0.0/8,::1"),
        ];
        let mut config = read(MINIMAL, &variables).unwrap();
        config.limits.in_flight_bytes = ByteSize::mib(48);
        assert_eq!(read(&config.print(), &[]), Ok(config));
    }

    #[test]
    fn errors_are_one_line_with_place_key_and_what_is_allowed() {
        let check = |text: &str, variables: &[(&str, &str)], expected: &str| {
            assert_eq!(read(text, variables).unwrap_err(), expected);
        };
        check("", &[], "node.toml: data_dir is missing: a path (or set TIDELOG_DATA_DIR)");
        check(
            "broker_id = \"x\"",
            &[],
            "node.toml: broker_id = \"x\" is not allowed: expected a number from 1 to 2147483647",
        );
        check(
            &format!("{MINIMAL}[raft]\nheartbeat = 5\n"),
            &[],
            "node.toml: raft.heartbeat = 5 is not allowed: expected a duration from 10ms to 1s; \
             use ms, s, m, h, d or w, as in 250ms, 1m30s, 1.5h or 1d12h",
        );
        check(
            &format!("{MINIMAL}[log]\nlevel = \"loud\"\n"),
            &[],
            "node.toml: log.level = \"loud\" is not allowed: expected `error`, `warn`, `info`, `debug` or `trace`",
        );
        check(
            &format!("{MINIMAL}[log]\nlevle = \"info\"\n"),
            &[],
            "node.toml: unknown key \"log.levle\", expected one of log.level, log.format",
        );
        check(
            &format!("{MINIMAL}[lgo]\nlevel = \"info\"\n"),
            &[],
            "node.toml: unknown key \"lgo\", expected one of broker_id, data_dir, rack, initial_brokers, seeds",
        );
        check(
            MINIMAL,
            &[("TIDELOG_LIMITS_CONECTIONS", "1")],
            "environment variable TIDELOG_LIMITS_CONECTIONS: unknown config key; see docs/config.md for the valid keys",
        );
        check(
            MINIMAL,
            &[("TIDELOG_LIMITS_CONNECTIONS", "1")],
            "environment variable TIDELOG_LIMITS_CONNECTIONS: limits.connections = \"1\" is not allowed: expected a number from 16 to 100000",
        );
        let error = read("broker_id = = 1", &[]).unwrap_err();
        assert!(error.starts_with("node.toml: line 1: ") && !error.contains('\n'), "{error}");
        let error = read("broker_id = 1\nrack =\u{a0}\"a\"", &[]).unwrap_err();
        assert!(error.contains("line 2: ") && error.ends_with("no-break space"), "{error}");
        let missing = Config::load(Some(Path::new("/nowhere/x.toml")), std::iter::empty());
        let error = missing.unwrap_err().to_string();
        assert!(error.starts_with("/nowhere/x.toml: cannot be read: "), "{error}");
    }
}
