//! Compares a declared topic with the cluster's, and finds the changes that `apply` cannot make.

use std::collections::{BTreeMap, BTreeSet};

use serde::Serialize;
use tidelog_terminal::{Column, Failure, or_dash, plural};
use tidelog_types::CollectTree;

use super::reset::{Inherited, Reset};
use crate::apply::declarations::Declared;

/// A topic's current state in the cluster.
#[derive(Clone, Debug, PartialEq, Eq)]
pub(super) struct Existing {
    pub(super) partitions: u32,
    pub(super) replication_factor: u32,
    /// The configs that are set on the topic itself, rather than inherited from the defaults.
    pub(super) configs: BTreeMap<String, String>,
    /// The default of each config, which applies if the topic doesn't set that config.
    pub(super) inherited: BTreeMap<String, Inherited>,
}

/// A topic as declared in the file, and its current state in the cluster.
#[derive(Clone, Debug, PartialEq, Eq)]
pub(super) struct Pair {
    pub(super) declared: Declared,
    /// `None` if the topic does not exist.
    pub(super) existing: Option<Existing>,
}

/// One setting that differs between the file and the cluster.
#[derive(Clone, Debug, PartialEq, Eq, Serialize)]
pub(super) struct Difference {
    pub(super) kind: &'static str,
    name: String,
    /// The name again, if the resource is a topic.
    #[serde(skip_serializing_if = "Option::is_none")]
    topic: Option<String>,
    /// The name of the setting: `partitions`, `replication_factor`, or a config name. It is the
    /// word `topic` if the whole topic is missing from the cluster.
    setting: String,
    /// The cluster's value, or `None` if it is not set.
    cluster: Option<String>,
    /// The file's value, or `None` if the config is to be reset.
    file: Option<String>,
    /// The default value that the config is reset to, if the file omits the config.
    #[serde(skip_serializing_if = "Option::is_none")]
    effective: Option<Inherited>,
    /// Whether the change was applied. `diff` omits this field.
    #[serde(skip_serializing_if = "Option::is_none")]
    applied: Option<bool>,
}

/// The table's columns. The first shows a topic by its name, and any other resource as `KIND/NAME`.
pub(super) fn columns(differences: &[Difference]) -> &'static [Column] {
    const fn after(first: &'static str) -> [Column; 4] {
        [
            Column::text(first),
            Column::text("SETTING"),
            Column::text("CLUSTER"),
            Column::text("FILE"),
        ]
    }
    if differences.iter().all(|difference| difference.topic.is_some()) {
        &const { after("TOPIC") }
    } else {
        &const { after("RESOURCE") }
    }
}

impl Pair {
    /// Returns all settings of this topic that differ between the file and the cluster.
    pub(super) fn differences(&self) -> Vec<Difference> {
        if self.existing.is_none() {
            return self.creation();
        }
        let partitions = self.partitions().filter(|(current, wanted)| current != wanted);
        let mut all =
            Vec::from_iter(partitions.map(|(from, to)| self.partitions_difference(from, to)));
        if let Some((from, to)) = self.other_replication_factor() {
            all.push(self.difference("replication_factor", Some(from), Some(to)));
        }
        all.extend(self.config_differences());
        all
    }

    /// Returns the settings that creating the topic would apply, or nothing if the topic exists.
    pub(super) fn creation(&self) -> Vec<Difference> {
        if self.existing.is_some() {
            return Vec::new();
        }
        let mut all = vec![self.difference("topic", Some("absent"), Some("present"))];
        let Declared { partitions, replication_factor, .. } = &self.declared;
        for (setting, number) in
            [("partitions", partitions), ("replication_factor", replication_factor)]
        {
            all.extend(number.iter().map(|n| self.difference(setting, None::<u32>, Some(n))));
        }
        all.extend(self.config_differences());
        all
    }

    /// Returns the current and the declared partition count, if partitions must be added.
    pub(super) fn more_partitions(&self) -> Option<(u32, u32)> {
        self.partitions().filter(|(current, wanted)| wanted > current)
    }

    fn fewer_partitions(&self) -> Option<(u32, u32)> {
        self.partitions().filter(|(current, wanted)| wanted < current)
    }

    fn partitions(&self) -> Option<(u32, u32)> {
        Some((self.existing.as_ref()?.partitions, self.declared.partitions?))
    }

    fn other_replication_factor(&self) -> Option<(u32, u32)> {
        let current = self.existing.as_ref()?.replication_factor;
        self.declared.replication_factor.map(|wanted| (current, wanted)).filter(|(a, b)| a != b)
    }

    /// Returns each config that must change, with its new value, or with `None` if it must be reset
    /// to its default.
    pub(super) fn config_changes(&self) -> Vec<(String, Option<String>)> {
        let current =
            self.existing.as_ref().map(|existing| existing.configs.clone()).unwrap_or_default();
        let wanted = &self.declared.configs;
        let keys: BTreeSet<&String> = current.keys().chain(wanted.keys()).collect_tree();
        let differs = |key: &&String| current.get(*key) != wanted.get(*key);
        keys.into_iter()
            .filter(differs)
            .map(|key| (key.clone(), wanted.get(key).cloned()))
            .collect()
    }

    /// Returns the topic configs that differ between the file and the cluster.
    pub(super) fn config_differences(&self) -> Vec<Difference> {
        let current =
            |key: &str| self.existing.as_ref().and_then(|existing| existing.configs.get(key));
        let one = |(key, wanted): (String, Option<String>)| {
            let effective = self.inherited(&key).filter(|_| wanted.is_none()).cloned();
            Difference { effective, ..self.difference(&key, current(&key), wanted) }
        };
        self.config_changes().into_iter().map(one).collect()
    }

    /// Returns the configs whose value will change because the file omits them: `apply` resets such
    /// configs to their defaults.
    pub(super) fn resets(&self) -> Vec<Reset<'_>> {
        let own = self.existing.iter().flat_map(|existing| &existing.configs);
        own.filter(|(key, _)| !self.declared.configs.contains_key(*key))
            .map(|(key, from)| Reset { key, from, to: self.inherited(key), is_at_risk: false })
            .filter(|reset| reset.to.is_none_or(|to| to.value != reset.from))
            .collect()
    }

    fn inherited(&self, key: &str) -> Option<&Inherited> {
        self.existing.as_ref()?.inherited.get(key)
    }

    /// Describes a difference in the partition count: `from` in the cluster, and `to` in the file.
    pub(super) fn partitions_difference(&self, from: u32, to: u32) -> Difference {
        self.difference("partitions", Some(from), Some(to))
    }

    fn difference(
        &self,
        setting: &str,
        cluster: Option<impl ToString>,
        file: Option<impl ToString>,
    ) -> Difference {
        Difference::new(
            "topic",
            self.declared.name.as_str(),
            setting,
            cluster.map(|value| value.to_string()),
            file.map(|value| value.to_string()),
        )
    }

    /// Returns an error with one line for each difference that `apply` cannot resolve: fewer
    /// partitions, or another replication factor.
    pub(super) fn rejection(&self) -> Option<Failure> {
        let at = |reason: String| {
            Failure::new(format!(
                "{}: topic {} {reason}",
                self.declared.location, self.declared.name
            ))
        };
        let fewer = self.fewer_partitions().map(|(current, wanted)| {
            at(format!(
                "has {}, but the file says {wanted}, and partitions cannot be removed",
                plural(current, "partition")
            ))
            .next_step(format!("nothing was changed: set partitions = {current}, or omit it"))
        });
        let other = self.other_replication_factor().map(|(current, wanted)| {
            at(format!("has {current} replicas of each partition, but the file says {wanted}"))
                .next_step(format!(
                    "nothing was changed: set replication_factor = {current}, or first run: \
                     tidelog topic set-replication-factor {} {wanted}",
                    self.declared.name
                ))
        });
        fewer.into_iter().chain(other).reduce(Failure::and)
    }
}

impl Difference {
    pub(super) fn new(
        kind: &'static str,
        name: &str,
        setting: &str,
        cluster: Option<String>,
        file: Option<String>,
    ) -> Self {
        Self {
            kind,
            name: name.to_owned(),
            topic: (kind == "topic").then(|| name.to_owned()),
            setting: setting.to_owned(),
            cluster,
            file,
            effective: None,
            applied: None,
        }
    }

    /// Records whether the change was applied.
    pub(super) fn applied(mut self, applied: bool) -> Self {
        self.applied = Some(applied);
        self
    }

    /// Returns the table row.
    pub(super) fn cells(&self) -> Vec<String> {
        let Self { kind, name, topic, setting, cluster, file, effective, .. } = self;
        let file = file.clone().or_else(|| effective.as_ref().map(ToString::to_string));
        vec![
            topic.clone().unwrap_or_else(|| format!("{kind}/{name}")),
            setting.clone(),
            or_dash(cluster.as_ref()),
            or_dash(file),
        ]
    }
}

#[cfg(test)]
pub(super) mod tests {
    use tidelog_client::admin::ConfigSource;

    use super::*;
    use crate::apply::file::parse;

    pub(crate) type Current<'a> = (u32, u32, &'a [(&'a str, &'a str)]);

    pub(crate) fn pair(file: &str, existing: Option<Current>) -> Pair {
        let text = format!("[[topic]]\nname = \"a\"\n{file}");
        let declared = parse("f", &text).unwrap().remove(0);
        let existing = existing.map(|(partitions, replication_factor, configs)| Existing {
            partitions,
            replication_factor,
            configs: configs.iter().map(|(k, v)| (k.to_string(), v.to_string())).collect(),
            inherited: BTreeMap::new(),
        });
        Pair { declared, existing }
    }

    /// Formats each difference as `SETTING CLUSTER-VALUE FILE-VALUE`, with a dash for an absent
    /// value.
    fn rows(pair: &Pair) -> Vec<String> {
        pair.differences().iter().map(|difference| difference.cells()[1..].join(" ")).collect()
    }

    #[test]
    fn equal_or_omitted_settings_do_not_differ() {
        let current = Some((3, 3, &[("x", "1")][..]));
        assert!(rows(&pair("partitions = 3\nconfigs = { x = 1 }", current)).is_empty());
        assert!(rows(&pair("configs = { x = \"1\" }", current)).is_empty());
        assert!(rows(&pair("", Some((9, 1, &[])))).is_empty());
    }

    #[test]
    fn a_missing_topic_differs_in_every_declared_setting() {
        let new = pair("partitions = 2\nconfigs = { x = 1 }", None);
        assert_eq!(rows(&new), ["topic absent present", "partitions - 2", "x - 1"]);
        assert_eq!(new.rejection().map(|failure| failure.to_string()), None);
        assert_eq!(new.more_partitions(), None, "the partitions are created with the topic");
    }

    #[test]
    fn configs_are_set_changed_and_reset() {
        let current = Some((1, 1, &[("a", "1"), ("b", "2"), ("c", "3")][..]));
        let pair = pair("configs = { b = 5, c = 3, d = 4 }", current);
        assert_eq!(rows(&pair), ["a 1 -", "b 2 5", "d - 4"]);
        let set = |key: &str, value: Option<&str>| (key.to_owned(), value.map(str::to_owned));
        let expected = [set("a", None), set("b", Some("5")), set("d", Some("4"))];
        assert_eq!(pair.config_changes(), expected);
    }

    #[test]
    fn an_omitted_config_shows_its_effective_value_and_is_a_reset_if_that_differs() {
        let mut pair = pair("", Some((1, 1, &[("retention.ms", "-1"), ("segment.ms", "9")])));
        let inherited = |value: &str, source| Inherited { value: value.to_owned(), source };
        pair.existing.as_mut().unwrap().inherited = BTreeMap::from([
            ("retention.ms".to_owned(), inherited("1000", ConfigSource::Cluster)),
            ("segment.ms".to_owned(), inherited("9", ConfigSource::Default)),
        ]);
        assert_eq!(
            rows(&pair),
            ["retention.ms -1 1000 (cluster default)", "segment.ms 9 9 (default)"]
        );
        let [reset] = &pair.resets()[..] else { panic!("{:?}", pair.resets()) };
        let warning = Reset { is_at_risk: true, ..*reset }.to_string();
        assert!(
            warning.contains("from -1 to 1000 (cluster default), which can delete"),
            "{warning}"
        );
    }

    #[test]
    fn partitions_grow_and_never_shrink() {
        let grown = pair("partitions = 5", Some((3, 3, &[])));
        assert_eq!(
            (rows(&grown), grown.more_partitions()),
            (vec!["partitions 3 5".into()], Some((3, 5)))
        );
        assert!(grown.rejection().is_none());
        let shrunk = pair("partitions = 2\nreplication_factor = 1", Some((3, 3, &[])));
        assert_eq!(rows(&shrunk), ["partitions 3 2", "replication_factor 3 1"]);
        assert_eq!(shrunk.more_partitions(), None);
        let lines = shrunk.rejection().unwrap().lines();
        assert_eq!(lines.len(), 2, "{lines:?}");
        assert!(lines[0].starts_with("f line 2: topic a has 3 partitions"), "{lines:?}");
        assert!(lines[1].contains("has 3 replicas") && lines[1].contains("nothing was changed"));
        assert!(lines[1].ends_with("tidelog topic set-replication-factor a 1"), "{lines:?}");
    }
}
