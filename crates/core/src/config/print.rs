//! Prints the effective configuration from the table of keys.

use std::fmt::Write as _;

use super::keys::{KEYS, Key, NETWORK_KEYS};
use super::{Config, NetworkListener};

/// The sections that are printed even if they have only defaults.
const ALWAYS: [&str; 10] = [
    "",
    "listener.client",
    "listener.internal",
    "listener.http",
    "limits",
    "raft",
    "storage",
    "replicas",
    "groups",
    "log",
];

/// The keys of each section, in the order of the table.
#[derive(Default)]
struct Sections(Vec<(String, String)>);

pub(super) fn print(settings: &Config) -> String {
    let mut sections = Sections::default();
    sections.add("", KEYS, settings, &Config::default());
    for listener in &settings.networks {
        let prefix = format!("{}.", listener.id.section());
        sections.add(&prefix, NETWORK_KEYS, listener, &NetworkListener::new(listener.id.clone()));
    }
    let print = |(name, keys): (String, String)| match name.as_str() {
        "" => keys,
        _ => format!("\n[{name}]\n{keys}"),
    };
    sections.0.into_iter().map(print).collect()
}

impl Sections {
    /// Adds the keys that every broker uses, the keys that differ from their defaults, and the other
    /// keys of the sections that those are in.
    fn add<T>(&mut self, prefix: &str, keys: &[Key<T>], values: &T, defaults: &T) {
        let is_set = |key: &&Key<T>| (key.show)(values) != (key.show)(defaults);
        let set =
            Vec::from_iter(keys.iter().filter(is_set).map(|key| format!("{prefix}{}", key.name)));
        for key in keys {
            let name = format!("{prefix}{}", key.name);
            let (section, short) = name.rsplit_once('.').unwrap_or(("", &name));
            let is_in_section = |other: &String| {
                other.starts_with(&format!("{section}."))
                    || section == "kafka" && other == "listener.kafka.bind"
            };
            let is_in_used_section = short != "client_auth" && set.iter().any(is_in_section);
            if (ALWAYS.contains(&section) || is_set(&key) || is_in_used_section)
                && !(key.show)(values).is_empty()
            {
                writeln!(self.of(section), "{short} = {}", (key.to_toml)(values))
                    .expect("writing to a string cannot fail");
            }
        }
    }

    fn of(&mut self, section: &str) -> &mut String {
        let index = self.0.iter().position(|(name, _)| name == section).unwrap_or_else(|| {
            self.0.push((section.to_owned(), String::new()));
            self.0.len() - 1
        });
        &mut self.0[index].1
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    /// For each key, at least one of these is valid and not the default.
    const SAMPLES: [&str; 18] = [
        "16",
        "17",
        "20000",
        "true",
        "false",
        "1s",
        "7s",
        "1GiB",
        "h:1",
        "1@h:1",
        "10.0.0.1",
        "User:CN=a,O=b",
        "http://h:1",
        "require",
        "required",
        "warn",
        "json",
        "common_name",
    ];

    fn lookup<'a>(printed: &'a toml::Value, key: &Key) -> Option<&'a toml::Value> {
        key.name.split('.').try_fold(printed, toml::Value::get)
    }

    fn parse(text: &str) -> toml::Value {
        toml::Value::Table(text.parse().unwrap())
    }

    #[test]
    fn the_kafka_section_is_printed_if_its_listener_is_on() {
        let mut settings = Config::default();
        settings.kafka.bind = "h:1".parse().ok();
        assert_eq!(parse(&print(&settings))["kafka"]["default_partitions"], 1.into());
    }

    #[test]
    fn every_key_is_printed_once_it_is_set_and_reads_back() {
        let hash = "ab".repeat(32);
        for key in KEYS {
            let mut settings = Config::default();
            let default = (key.show)(&settings);
            let mut samples = SAMPLES.into_iter().chain([hash.as_str()]);
            let is_set = samples
                .any(|text| (key.put)(&mut settings, text) && (key.show)(&settings) != default);
            assert!(is_set, "no sample suits {}", key.name);
            let printed = parse(&print(&settings));
            let text = lookup(&printed, key).and_then(super::super::load::as_text).expect(key.name);
            let mut again = Config::default();
            assert!((key.put)(&mut again, &text), "{} = {text}", key.name);
            assert_eq!(again, settings, "{}", key.name);
        }
    }

    #[test]
    fn an_optional_section_is_printed_whole_once_it_is_used() {
        let mut settings = Config::default();
        settings.kafka.default_partitions = 3;
        settings.replicas.auto_replace = true;
        let printed = parse(&print(&settings));
        assert_eq!(printed["kafka"]["default_partitions"].as_integer(), Some(3));
        assert_eq!(printed["kafka"]["auto_create_topics"].as_bool(), Some(true));
        assert_eq!(printed["replicas"]["auto_replace"].as_bool(), Some(true));
        assert_eq!(printed.get("remote"), None);
    }
}
