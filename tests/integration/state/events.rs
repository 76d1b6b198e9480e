//! The topic configs for keys, and the tables of the schema registry.

use tidelog_metadata::{
    BrokerSpec, Command, ConfigChange, ConfigScope, Machine, SchemaChange, Setting, Software,
    StoredReference, StoredSchema, VERSIONS_MAX,
};
use tidelog_state::ClusterId;
use tidelog_types::schema::{Compatibility, RegistryMode, SchemaFormat, SchemaId};
use tidelog_types::{
    BrokerId, ErrorCode, FeatureLevel, FeatureLevels, Incarnation, LogPosition, Timestamp, TopicId,
};

use crate::bytes::survives_corruption;
use crate::golden::{check, hex};

pub(crate) const TOPIC: TopicId = TopicId(300);

pub(crate) struct Cluster(pub(crate) Machine);

impl Cluster {
    pub(crate) fn at(level: FeatureLevel) -> Self {
        let levels =
            FeatureLevels { min: FeatureLevel::FIRST, max: level.max(FeatureLevel::SCHEMAS) };
        let brokers = vec![BrokerSpec {
            id: BrokerId(1),
            incarnation: Incarnation(1),
            rack: None,
            addresses: Vec::new(),
            software: Some(Software::new("0.1.0", "4f2a", levels)),
        }];
        let mut cluster = Self(Machine::new());
        cluster.apply(&Command::FormCluster { cluster: ClusterId(1), level, brokers }).unwrap();
        cluster
    }

    /// Also checks that the resulting state survives a snapshot.
    pub(crate) fn apply(&mut self, command: &Command) -> Result<(), ErrorCode> {
        let last = self.0.applied().unwrap_or_default();
        let position = LogPosition { index: last.index.next(), ..last };
        let applied = self.0.apply(position, command, Timestamp(0));
        assert_eq!(Machine::decode(&self.0.encode()).as_ref(), Ok(&self.0));
        applied.reply.map(drop).map_err(|rejection| rejection.code)
    }

    pub(crate) fn create_topic(&mut self, configs: &[(&str, &str)]) -> Result<(), ErrorCode> {
        self.apply(&Command::CreateTopic {
            topic: TOPIC,
            name: "seats".to_owned(),
            partitions: None,
            replication_factor: Some(1),
            configs: configs.iter().map(|(key, value)| ((*key).into(), (*value).into())).collect(),
            rotation: 0,
            unreachable: Vec::new(),
        })
    }

    fn set(&mut self, scope: ConfigScope, key: &str, value: Option<&str>) -> Result<(), ErrorCode> {
        let changes = vec![ConfigChange { key: key.to_owned(), value: value.map(str::to_owned) }];
        self.apply(&Command::SetConfigs { scope, changes })
    }

    fn change(&mut self, change: SchemaChange) -> Result<(), ErrorCode> {
        self.apply(&Command::ChangeSchemas { change })
    }

    /// Registers a schema, and returns its version and id.
    fn register(&mut self, subject: &str, schema: StoredSchema) -> Result<(u32, u32), ErrorCode> {
        self.change(register(subject, self.0.schemas().revision(subject), schema))?;
        let (version, id) = self.0.schemas().subject(subject).unwrap().live().next_back().unwrap();
        Ok((version, id.0))
    }

    fn delete(&mut self, subject: &str, version: u32, is_permanent: bool) -> Result<(), ErrorCode> {
        self.change(delete(subject, self.0.schemas().revision(subject), version, is_permanent))
    }
}

fn schema(guid: u128) -> StoredSchema {
    StoredSchema::new(guid, SchemaFormat::Avro, format!("schema {guid}"), Vec::new())
}

/// A schema that refers to version 1 of the subject `base`, which has the id 1.
fn referring_schema() -> StoredSchema {
    let reference = StoredReference::new("base.proto".into(), "base".into(), 1, SchemaId(1));
    StoredSchema::new(u128::MAX, SchemaFormat::Protobuf, "import".into(), vec![reference])
}

fn register(subject: &str, revision: u64, schema: StoredSchema) -> SchemaChange {
    SchemaChange::Register { subject: subject.into(), revision, schema, id: None, version: None }
}

fn import(subject: &str, schema: StoredSchema, id: u32) -> SchemaChange {
    let (subject, id) = (subject.to_owned(), Some(SchemaId(id)));
    SchemaChange::Register { subject, revision: 0, schema, id, version: Some(7) }
}

fn delete(subject: &str, revision: u64, version: u32, is_permanent: bool) -> SchemaChange {
    let (subject, versions) = (subject.to_owned(), [version].into());
    SchemaChange::Delete { subject, revision, versions, is_permanent }
}

#[test]
fn each_addition_needs_its_feature_level() {
    assert!(Cluster::at(FeatureLevel::QUEUES).create_topic(&[("key.index", "true")]).is_err());
    let mut cluster = Cluster::at(FeatureLevel::KEYS);
    assert!(cluster.create_topic(&[("value.schema.validation", "id")]).is_err());
    assert!(cluster.register("a", schema(1)).is_err());
    cluster.create_topic(&[("key.index", "true")]).unwrap();
}

#[test]
fn no_config_lets_a_version_start_again() {
    let (mut cluster, topic) = (Cluster::at(FeatureLevel::KEYS), ConfigScope::Topic(TOPIC));
    cluster.set(ConfigScope::Cluster, "retention.ms", Some("60000")).unwrap();
    cluster.create_topic(&[("key.versions", "true"), ("key.partition.delimiter", "/")]).unwrap();
    let configs = cluster.0.scoped_configs(topic).unwrap();
    assert_eq!(configs.iter().find(|it| it.spec.name() == "retention.ms").unwrap().value(), "-1");
    for (key, value) in [
        ("key.versions", None),
        ("key.index", Some("false")),
        ("key.partition.delimiter", Some(":")),
        ("retention.ms", Some("60000")),
        ("retention.bytes", Some("1000000")),
    ] {
        assert_eq!(cluster.set(topic, key, value), Err(ErrorCode::InvalidConfig), "{key}");
    }
    assert!(cluster.set(ConfigScope::Cluster, "key.versions", Some("true")).is_err());
}

#[test]
fn only_a_topic_that_was_created_for_an_import_can_get_versions_later() {
    for (configs, is_allowed) in [(&[][..], false), (&[("key.versions", "false")], true)] {
        let mut cluster = Cluster::at(FeatureLevel::KEYS);
        cluster.create_topic(configs).unwrap();
        let changed = cluster.set(ConfigScope::Topic(TOPIC), "key.versions", Some("true"));
        assert_eq!(changed.is_ok(), is_allowed);
    }
}

#[test]
fn equivalent_schemas_share_an_id_and_no_id_is_used_twice() {
    let mut cluster = Cluster::at(FeatureLevel::SCHEMAS);
    assert_eq!(cluster.register("a", schema(1)), Ok((1, 1)));
    assert_eq!(cluster.register("b", schema(1)), Ok((1, 1)));
    assert_eq!(cluster.register("a", schema(2)), Ok((2, 2)));
    cluster.delete("a", 2, true).unwrap();
    assert_eq!(cluster.0.schemas().schema(SchemaId(2)), None);
    assert_eq!(cluster.register("b", schema(3)), Ok((2, 3)));

    assert_eq!(cluster.change(import("c", schema(4), 3)), Err(ErrorCode::DuplicateResource));
    cluster.change(import("c", schema(4), 50)).unwrap();
    assert_eq!(cluster.register("c", schema(5)), Ok((8, 51)));
}

#[test]
fn a_schema_that_was_checked_against_an_older_revision_is_rejected() {
    let mut cluster = Cluster::at(FeatureLevel::SCHEMAS);
    cluster.change(register("a", 0, schema(1))).unwrap();
    assert_eq!(cluster.change(register("a", 0, schema(2))), Err(ErrorCode::ConditionFailed));
    assert_eq!(cluster.0.schemas().schemas().count(), 1);
}

#[test]
fn a_version_stays_while_a_schema_refers_to_it() {
    let mut cluster = Cluster::at(FeatureLevel::SCHEMAS);
    assert_eq!(cluster.register("user", referring_schema()), Err(ErrorCode::ConditionFailed));
    cluster.register("base", schema(1)).unwrap();
    cluster.register("user", referring_schema()).unwrap();
    assert_eq!(cluster.delete("base", 1, false), Err(ErrorCode::InvalidRequest));
    cluster.delete("user", 1, false).unwrap();
    cluster.delete("base", 1, false).unwrap();
    assert_eq!(cluster.delete("base", 1, true), Err(ErrorCode::InvalidRequest));
    cluster.delete("user", 1, true).unwrap();
    cluster.delete("base", 1, true).unwrap();
    assert_eq!(cluster.0.schemas().subjects_after("").count(), 0);
}

#[test]
fn a_subject_has_a_limited_number_of_versions() {
    let mut cluster = Cluster::at(FeatureLevel::SCHEMAS);
    for _ in 0..VERSIONS_MAX {
        cluster.register("a", schema(1)).unwrap();
    }
    assert_eq!(cluster.register("a", schema(2)), Err(ErrorCode::InvalidSchema));
}

#[test]
fn the_formats_are_stable() {
    let (mut cluster, mut text) = (Cluster::at(FeatureLevel::SCHEMAS), String::new());
    cluster.create_topic(&[("key.versions", "true"), ("value.schema.validation", "full")]).unwrap();
    for (name, change) in [
        ("Register", register("base", 0, schema(1))),
        ("Register with a reference", register("user", 0, referring_schema())),
        ("Import", import("imported", schema(2), 50)),
        ("Delete", delete("imported", 3, 7, false)),
        ("Level", SchemaChange::Configure(None, Setting::Compatibility(Some(Compatibility::Full)))),
        (
            "Mode",
            SchemaChange::Configure(
                Some("base".into()),
                Setting::Mode(Some(RegistryMode::ReadOnly)),
            ),
        ),
    ] {
        let command = Command::ChangeSchemas { change };
        cluster.apply(&command).unwrap();
        let bytes = command.encode();
        assert_eq!(Command::decode(&bytes), Ok(command));
        survives_corruption(&bytes, Command::decode);
        text += &format!("{name}\n{}\n", hex(&bytes));
    }
    check("bytes/metadata_commands_of_schemas_v1.hex", &text);

    let bytes = cluster.0.encode();
    assert_eq!(bytes[0], 9);
    check("bytes/metadata_snapshot_v9.hex", &hex(&bytes));
    survives_corruption(&bytes, Machine::decode);
}
