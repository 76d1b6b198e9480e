//! The tables that the files of `apply` can have.

use std::collections::BTreeMap;
use std::num::NonZeroU32;
use std::path::PathBuf;

use serde::{Deserialize, Deserializer, Serialize};
use tidelog_terminal::principal::user_name;
use tidelog_types::TopicName;

use super::location::Location;
use crate::exchange::spec::ExchangeSpec;
use crate::route::spec::RouteUserSpec;

/// The tables of one kind, each with its line.
pub(super) type Tables<T> = Vec<(Location, T)>;

/// Everything that the files declare, in their order.
#[derive(Debug, Default)]
pub(super) struct Declarations {
    pub(super) defaults: Tables<DefaultsSpec>,
    pub(super) topics: Vec<Declared>,
    pub(super) queues: Tables<QueueSpec>,
    pub(super) exchanges: Tables<ExchangeSpec>,
    pub(super) subjects: Tables<SubjectSpec>,
    pub(super) users: Tables<UserSpec>,
    pub(super) acls: Tables<AclSpec>,
    pub(super) quotas: Tables<QuotaSpec>,
}

/// A topic as declared in the file.
#[derive(Clone, Debug, PartialEq, Eq)]
pub(super) struct Declared {
    pub(super) name: TopicName,
    /// The line of the topic's name, for error messages.
    pub(super) location: Location,
    pub(super) partitions: Option<u32>,
    pub(super) replication_factor: Option<u32>,
    /// The topic's config overrides. Values such as `7d` are converted to the form that brokers
    /// report, so that they can be compared with the cluster's.
    pub(super) configs: BTreeMap<String, String>,
}

#[derive(Debug, Deserialize, Serialize)]
#[serde(deny_unknown_fields)]
pub(super) struct DefaultsSpec {
    pub(super) schema_compatibility: Option<String>,
    #[serde(default)]
    pub(super) topic_configs: toml::Table,
    #[serde(default, skip_serializing_if = "toml::Table::is_empty")]
    pub(super) cluster_settings: toml::Table,
}

#[derive(Debug, Deserialize, Serialize)]
#[serde(deny_unknown_fields)]
pub(super) struct QueueSpec {
    pub(super) name: String,
    #[serde(default, skip_serializing_if = "String::is_empty")]
    pub(super) namespace: String,
    pub(super) topic: Option<String>,
    pub(super) partitions: Option<NonZeroU32>,
    pub(super) owns_topic: Option<bool>,
    pub(super) dead_letter_user: Option<RouteUserSpec>,
    #[serde(default)]
    pub(super) settings: toml::Table,
}

#[derive(Debug, Deserialize, Serialize)]
#[serde(deny_unknown_fields)]
pub(super) struct SubjectSpec {
    pub(super) subject: String,
    pub(super) compatibility: Option<String>,
    pub(super) versions: Vec<VersionSpec>,
}

#[derive(Debug, Deserialize, Serialize)]
#[serde(deny_unknown_fields)]
pub(super) struct UserSpec {
    #[serde(deserialize_with = "name_of_user")]
    pub(super) name: String,
    /// Read only to create the user, unless `--update-passwords` is set.
    pub(super) password_file: Option<PathBuf>,
}

#[derive(Debug, Deserialize, Serialize)]
#[serde(deny_unknown_fields)]
pub(super) struct AclSpec {
    pub(super) principal: String,
    pub(super) permission: Option<String>,
    pub(super) operations: Vec<String>,
    pub(super) resource: String,
    pub(super) name: Option<String>,
    pub(super) pattern: Option<String>,
    pub(super) host: Option<String>,
}

#[derive(Debug, Deserialize, Serialize)]
pub(super) struct QuotaSpec {
    #[serde(default, deserialize_with = "owner_of_quota")]
    pub(super) user: Option<String>,
    #[serde(flatten)]
    pub(super) limits: toml::Table,
}

#[derive(Debug, Deserialize, Serialize)]
#[serde(deny_unknown_fields)]
pub(crate) struct VersionSpec {
    /// The number that references use. The default follows that of the previous entry.
    pub(super) version: Option<u32>,
    pub(super) file: PathBuf,
    #[serde(default, skip_serializing_if = "Vec::is_empty")]
    pub(super) references: Vec<ReferenceSpec>,
}

/// Accepts `User:alice` for `alice`, as the command line does.
fn name_of_user<'de, D: Deserializer<'de>>(deserializer: D) -> Result<String, D::Error> {
    // An invalid name gets its error later, with the table's line.
    String::deserialize(deserializer).map(|text| user_name(&text).unwrap_or(text))
}

fn owner_of_quota<'de, D: Deserializer<'de>>(deserializer: D) -> Result<Option<String>, D::Error> {
    name_of_user(deserializer).map(Some)
}

#[derive(Debug, Deserialize, Serialize)]
#[serde(deny_unknown_fields)]
pub(crate) struct ReferenceSpec {
    pub(super) name: String,
    pub(super) subject: String,
    pub(super) version: u32,
}
