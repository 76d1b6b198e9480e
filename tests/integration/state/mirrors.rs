//! Mirrors and write modes in the metadata.

use tidelog_metadata::{
    Command, Ledger, Machine, MirrorChange, MirrorSettings, MoveReport, SchemaChange, Section,
    SecurityChange, StoredSchema,
};
use tidelog_state::ClusterId;
use tidelog_state::partition::WriteMode;
use tidelog_state::queue::QueueId;
use tidelog_types::schema::{SchemaFormat, SchemaId};
use tidelog_types::{ErrorCode, FeatureLevel, Timestamp};

use crate::bytes::survives_corruption;
use crate::events::{Cluster, TOPIC};
use crate::golden::{check, hex};

fn command(change: MirrorChange) -> Command {
    Command::ChangeMirror { name: "old".into(), change }
}

fn put() -> Command {
    let settings = MirrorSettings {
        source_cluster: "east".into(),
        topics: "se.*".into(),
        copies_users: true,
        ..MirrorSettings::default()
    };
    command(MirrorChange::Put(settings))
}

fn create_topic() -> Command {
    command(MirrorChange::CreateTopic {
        topic: TOPIC,
        source_id: 7,
        name: "seats".into(),
        partitions: 2,
        configs: vec![("retention.ms".into(), "-1".into())],
        unreachable: Vec::new(),
    })
}

fn promote(gap: u64) -> Command {
    command(MirrorChange::Promote { topics: vec![TOPIC], gap })
}

fn copy_user() -> Command {
    command(MirrorChange::CopySecurity(vec![SecurityChange::AddUser("shop".into())]))
}

fn read_only(is_read_only: bool) -> Command {
    Command::SetReadOnly { topics: vec![TOPIC], is_read_only }
}

fn mirroring() -> Cluster {
    let mut cluster = Cluster::at(FeatureLevel::MIRRORING);
    cluster.apply(&put()).unwrap();
    cluster.apply(&create_topic()).unwrap();
    cluster
}

#[test]
fn mirrors_modes_and_leader_racks_need_their_feature_levels() {
    let racks = [("leader.racks", "a")];
    assert!(Cluster::at(FeatureLevel::SCHEMAS).create_topic(&racks).is_err());
    let mut cluster = Cluster::at(FeatureLevel::ZONES);
    cluster.create_topic(&racks).unwrap();
    assert!(cluster.apply(&put()).is_err());
    assert!(cluster.apply(&read_only(true)).is_err());
    assert!(cluster.0.encode()[0] < 12, "an older broker must be able to read the snapshot");
}

#[test]
fn only_a_promotion_makes_a_copy_writable() {
    let mut cluster = mirroring();
    assert_eq!(cluster.apply(&read_only(false)), Err(ErrorCode::PolicyViolation));
    cluster.apply(&command(MirrorChange::Delete)).unwrap();
    assert_eq!(cluster.0.mirrors().mode(TOPIC).unwrap().mode, WriteMode::ReadOnly);
}

#[test]
fn late_commands_change_nothing_after_a_failover() {
    let mut cluster = mirroring();
    cluster.apply(&promote(100)).unwrap();
    let promoted = cluster.0.mirrors().mode(TOPIC).unwrap().clone();
    assert_eq!((promoted.mode, promoted.gap(1), promoted.gap(2)), (WriteMode::Writable, 100, 0));
    for refused in [copy_user(), command(MirrorChange::Adopt(vec![(TOPIC, 8)]))] {
        assert_eq!(cluster.apply(&refused), Err(ErrorCode::ConditionFailed));
    }
    for ignored in [promote(0), create_topic(), command(MirrorChange::Resume), put()] {
        cluster.apply(&ignored).unwrap();
        assert_eq!(cluster.0.mirrors().mode(TOPIC), Some(&promoted));
    }
}

#[test]
fn the_commands_and_the_snapshot_keep_their_bytes() {
    let mut cluster = Cluster::at(FeatureLevel::MIRRORING);
    let mut text = String::new();
    for (name, command) in [
        ("delete", command(MirrorChange::Delete)),
        ("put", put()),
        ("create topic", create_topic()),
        ("copy security", copy_user()),
        ("pause", command(MirrorChange::Pause)),
        ("resume", command(MirrorChange::Resume)),
        ("promote", promote(0)),
        ("read-only", read_only(true)),
        ("adopt", command(MirrorChange::Adopt(vec![(TOPIC, 8)]))),
        ("fail over", promote(100)),
    ] {
        cluster.apply(&command).unwrap();
        let bytes = command.encode();
        assert_eq!(Command::decode(&bytes), Ok(command));
        survives_corruption(&bytes, Command::decode);
        text += &format!("{name}\n{}\n", hex(&bytes));
    }
    check("bytes/metadata_commands_of_mirrors_v1.hex", &text);
    check("bytes/metadata_snapshot_v12.hex", &hex(&cluster.0.encode()));
    survives_corruption(&cluster.0.encode(), Machine::decode);
}

fn record(section: Section, key: &str) -> Command {
    command(MirrorChange::Record(section, vec![(key.into(), Some(String::new()))]))
}

#[test]
fn a_mirror_that_is_created_again_keeps_its_copies_but_no_consent() {
    let mut cluster = Cluster::at(FeatureLevel::FAILOVERS);
    for command in [
        put(),
        copy_user(),
        record(Section::Groups, "billing"),
        record(Section::Accepted, "group:jobs"),
        command(MirrorChange::Delete),
        put(),
    ] {
        cluster.apply(&command).unwrap();
    }
    assert!(cluster.0.mirrors().all()["old"].copied.user("shop").is_some());
    assert!(cluster.0.ledger("old").has(Section::Groups, "billing"));
    assert!(!cluster.0.ledger("old").has(Section::Accepted, "group:jobs"));
}

#[test]
fn a_standby_leaves_the_next_schema_ids_to_its_source_before_and_after_any_promotion() {
    for promotion in [None, Some(promote(100)), Some(promote(0))] {
        let mut cluster = Cluster::at(FeatureLevel::FAILOVERS);
        let settings = MirrorSettings { copies_schemas: true, ..MirrorSettings::default() };
        let setup = [
            command(MirrorChange::Put(settings)),
            create_topic(),
            command(MirrorChange::ReserveSchemaIds(7)),
        ];
        setup.iter().chain(&promotion).for_each(|command| cluster.apply(command).unwrap());
        let schema = StoredSchema::new(1, SchemaFormat::default(), "\"int\"".into(), Vec::new());
        let change = SchemaChange::Register {
            subject: "own".into(),
            revision: 0,
            schema,
            id: None,
            version: None,
        };
        cluster.apply(&Command::ChangeSchemas { change }).unwrap();
        assert_eq!(cluster.0.schemas().id_of(1), Some(SchemaId(100_008)));
    }
}

#[test]
fn ledgers_need_their_feature_level_and_keep_their_bytes() {
    let mut cluster = Cluster::at(FeatureLevel::FAILOVERS);
    cluster.apply(&put()).unwrap();
    let inherit = MirrorChange::Inherit {
        source_cluster: "west".into(),
        is_first: true,
        changes: vec![SecurityChange::AddUser("shop".into())],
    };
    let others = [
        MirrorChange::ReserveSchemaIds(7),
        MirrorChange::DropQueue(QueueId::new(3)),
        MirrorChange::MarkUsed(TOPIC),
        inherit,
    ];
    let mut text = String::new();
    for command in Section::ALL
        .iter()
        .filter(|section| !matches!(section, Section::ReadOnly | Section::Seeds))
        .map(|section| record(*section, &format!("{section:?}")))
        .chain(others.map(command))
    {
        assert!(mirroring().0.permits(&command).is_err());
        cluster.apply(&command).unwrap();
        let bytes = command.encode();
        assert_eq!(Command::decode(&bytes), Ok(command));
        survives_corruption(&bytes, Command::decode);
        text += &format!("{}\n", hex(&bytes));
    }
    check("bytes/metadata_commands_of_ledgers_v1.hex", &text);
    check("bytes/metadata_snapshot_v16.hex", &hex(&cluster.0.encode()));
    assert_eq!(Machine::decode(&cluster.0.encode()).as_ref(), Ok(&cluster.0));
    survives_corruption(&cluster.0.encode(), Machine::decode);
    survives_corruption(&cluster.0.ledger("old").encode(), Ledger::decode);
}

#[test]
fn clusters_that_mirror_each_other_take_different_schema_ids() {
    // The own id is 1.
    for (peer, expected) in [(0, [100_008, 100_010]), (2, [100_009, 100_011])] {
        let mut cluster = Cluster::at(FeatureLevel::REPORTS);
        let settings = MirrorSettings {
            copies_schemas: true,
            source_cluster: ClusterId(peer).to_string(),
            ..MirrorSettings::default()
        };
        cluster.apply(&command(MirrorChange::Put(settings))).unwrap();
        cluster.apply(&command(MirrorChange::ReserveSchemaIds(7))).unwrap();
        let ids = [1, 2].map(|guid| {
            let schema =
                StoredSchema::new(guid, SchemaFormat::default(), "\"int\"".into(), Vec::new());
            let subject = format!("own{guid}");
            let change =
                SchemaChange::Register { subject, revision: 0, schema, id: None, version: None };
            cluster.apply(&Command::ChangeSchemas { change }).unwrap();
            cluster.0.schemas().id_of(guid).unwrap().0
        });
        assert_eq!(ids, expected);
    }
}

#[test]
fn reports_seeds_and_exclusions_need_their_level_and_keep_their_bytes() {
    let settings =
        MirrorSettings { excluded_topics: "scratch".into(), ..MirrorSettings::default() };
    let mut report = MoveReport {
        source: "old".into(),
        complete_to: Some(Timestamp(5)),
        ..MoveReport::default()
    };
    report.groups_ahead.insert("billing".into());
    let id = TOPIC.to_string();
    let commands = [
        command(MirrorChange::Put(settings)),
        record(Section::ReadOnly, &id),
        record(Section::Seeds, &id),
        command(MirrorChange::Release(vec![TOPIC])),
        Command::FreezeForPromotion { topics: vec![TOPIC], cluster: "west".into() },
        Command::ReportMove { report: Box::new(report) },
    ];
    let [mut older, mut cluster] =
        [FeatureLevel::FAILOVERS, FeatureLevel::REPORTS].map(Cluster::at);
    for cluster in [&mut older, &mut cluster] {
        cluster.apply(&put()).unwrap();
        cluster.apply(&create_topic()).unwrap();
    }
    let mut text = String::new();
    for command in commands {
        assert_eq!(older.apply(&command), Err(ErrorCode::Unsupported), "{command:?}");
        if matches!(command, Command::FreezeForPromotion { .. }) {
            cluster.apply(&read_only(false)).unwrap();
        }
        cluster.apply(&command).unwrap();
        let bytes = command.encode();
        assert_eq!(Command::decode(&bytes), Ok(command));
        survives_corruption(&bytes, Command::decode);
        text += &format!("{}\n", hex(&bytes));
    }
    check("bytes/metadata_commands_of_reports_v26.hex", &text);
    check("bytes/metadata_snapshot_with_reports_v26.hex", &hex(&cluster.0.encode()));
    assert_eq!(cluster.0.mirrors().mode(TOPIC).unwrap().promoted_by, "west");
    cluster.apply(&read_only(false)).unwrap();
    assert_eq!(cluster.0.mirrors().mode(TOPIC).unwrap().promoted_by, "");
}
