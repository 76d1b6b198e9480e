//! Tiered topics in the metadata, and restores.

use tidelog_metadata::{Command, Machine, RestorePlan, SecurityChange, TierMode, TieringChange};
use tidelog_state::archive::ObjectId;
use tidelog_state::partition::WriteMode;
use tidelog_types::{ErrorCode, FeatureLevel, Offset, Term, TopicId};

use crate::bytes::survives_corruption;
use crate::events::{Cluster, TOPIC};
use crate::golden::{check, hex};

const NEW_ID: TopicId = TopicId(0xabc << 100);

fn command(change: TieringChange) -> Command {
    Command::ChangeTiering { change }
}

fn tiered(level: FeatureLevel) -> Cluster {
    let mut cluster = Cluster::at(level);
    cluster.create_topic(&[("remote.storage.enable", "true")]).unwrap();
    cluster
}

fn add_user(cluster: &mut Cluster, name: &str) {
    cluster
        .apply(&Command::ChangeSecurity { changes: vec![SecurityChange::AddUser(name.into())] })
        .unwrap();
}

/// The commands that restore `lost`, with its snapshot in two parts.
fn restore_cluster(lost: &Machine, token: u64) -> Vec<Command> {
    let bytes = lost.encode();
    let parts = bytes
        .chunks(bytes.len() / 2 + 1)
        .zip(0..)
        .map(|(part, position)| TieringChange::Stage { token, position, part: part.into() });
    parts
        .chain([TieringChange::RestoreCluster { token, gap: 9, unreachable: Vec::new() }])
        .map(command)
        .collect()
}

fn restore_topic() -> Command {
    command(TieringChange::RestoreTopic {
        deleted: TOPIC,
        topic: NEW_ID,
        name: "back".into(),
        gap: 9,
        unreachable: Vec::new(),
    })
}

#[test]
fn stored_configs_have_no_effect_below_the_feature_level() {
    let mut cluster = tiered(FeatureLevel::MIRRORING);
    assert_eq!(cluster.0.tier_policy(TOPIC).mode, TierMode::Off);
    cluster.apply(&Command::DeleteTopic { topic: TOPIC }).unwrap();
    assert_eq!(cluster.apply(&restore_topic()), Err(ErrorCode::Unsupported));
    assert!(cluster.0.encode()[0] < 13, "an older broker must be able to read the snapshot");
}

#[test]
fn a_restore_can_repeat_each_command_and_keeps_the_new_administrator() {
    let mut lost = tiered(FeatureLevel::TIERING);
    add_user(&mut lost, "shop");
    let mut cluster = Cluster::at(FeatureLevel::TIERING);
    add_user(&mut cluster, "operator");
    for command in restore_cluster(&lost.0, 1) {
        cluster.apply(&command).unwrap();
        cluster.apply(&command).unwrap();
    }
    assert_eq!(cluster.0.security().users().len(), 2);
    assert_eq!(cluster.0.origins(TOPIC), lost.0.origins(TOPIC));
    assert!(
        cluster.0.refuse_restoring(TOPIC).is_err() && cluster.0.tiering().is_restoring_cluster()
    );
    cluster.apply(&command(TieringChange::Finish(vec![TOPIC]))).unwrap();
    assert!(
        cluster.0.refuse_restoring(TOPIC).is_ok() && !cluster.0.tiering().is_restoring_cluster()
    );
}

#[test]
fn a_restore_is_refused_after_another_has_started_or_a_topic_was_created() {
    let lost = tiered(FeatureLevel::TIERING).0;
    let mut cluster = Cluster::at(FeatureLevel::TIERING);
    let [first, second] = [1, 2].map(|token| restore_cluster(&lost, token));
    for command in [&first[0], &second[0], &second[1]] {
        cluster.apply(command).unwrap();
    }
    assert_eq!(cluster.apply(&first[2]), Err(ErrorCode::ConditionFailed));
    cluster.create_topic(&[]).unwrap();
    assert_eq!(cluster.apply(&second[2]), Err(ErrorCode::ConditionFailed));
}

#[test]
fn an_expired_topic_cannot_be_restored() {
    let mut cluster = tiered(FeatureLevel::TIERING);
    cluster.apply(&Command::DeleteTopic { topic: TOPIC }).unwrap();
    cluster.apply(&command(TieringChange::Expire(TOPIC))).unwrap();
    assert_eq!(cluster.apply(&restore_topic()), Err(ErrorCode::ResourceNotFound));
}

#[test]
fn the_commands_and_the_snapshot_keep_their_bytes() {
    use TieringChange::{Expire, Finish, Forget, TakeOver};
    let mut commands = restore_cluster(&tiered(FeatureLevel::TIERING).0, 1);
    commands.extend([Finish(vec![TOPIC]), TakeOver, Expire(NEW_ID), Forget(NEW_ID)].map(command));
    commands.extend([
        Command::DeleteTopic { topic: TOPIC },
        restore_topic(),
        Command::DeleteTopic { topic: NEW_ID },
    ]);
    let mut cluster = Cluster::at(FeatureLevel::TIERING);
    let mut text = String::new();
    for (number, command) in commands.into_iter().enumerate() {
        cluster.apply(&command).unwrap();
        assert_eq!(Machine::decode(&cluster.0.encode()).as_ref(), Ok(&cluster.0));
        text += &format!("command {number}\n{}\n", hex(&command.encode()));
        assert_eq!(Command::decode(&command.encode()), Ok(command));
    }
    check("bytes/metadata_commands_of_tiering_v1.hex", &text);
    check("bytes/metadata_snapshot_v13.hex", &hex(&cluster.0.encode()));
    survives_corruption(&cluster.0.encode(), Machine::decode);
}

#[test]
fn claims_plans_and_read_only_modes_need_their_level_and_keep_their_bytes() {
    let [first, next] = [0, 1].map(|number| ObjectId::new(number, Term(0), 7));
    let mut plan = RestorePlan::default();
    plan.ends.insert(NEW_ID, vec![Some(Offset(5))]);
    let Command::ChangeTiering { change } = restore_topic() else { unreachable!() };
    let commands = [
        command(TieringChange::Claim { stored: None, next: first }),
        command(TieringChange::Claim { stored: Some(first), next }),
        Command::SetReadOnly { topics: vec![TOPIC], is_read_only: true },
        Command::DeleteTopic { topic: TOPIC },
        command(TieringChange::Planned(Box::new(plan.clone()), Box::new(change))),
    ];
    let mut older = tiered(FeatureLevel::ROUTES);
    assert_eq!(
        commands.each_ref().map(|command| older.apply(command).is_ok()),
        [false, false, true, true, false]
    );
    assert!(older.0.encode()[0] < 15, "an older broker must be able to read the snapshot");

    let mut cluster = tiered(FeatureLevel::BACKUPS);
    let mut text = String::new();
    for (number, command) in commands.into_iter().enumerate() {
        cluster.apply(&command).unwrap();
        assert_eq!(Machine::decode(&cluster.0.encode()).as_ref(), Ok(&cluster.0));
        text += &format!("command {number}\n{}\n", hex(&command.encode()));
        assert_eq!(Command::decode(&command.encode()), Ok(command));
    }
    assert_eq!(cluster.0.tiering().plan(), &plan);
    assert_eq!(cluster.0.mirrors().mode(NEW_ID).unwrap().mode, WriteMode::ReadOnly);
    check("bytes/metadata_commands_of_backups_v1.hex", &text);
    check("bytes/metadata_snapshot_v15.hex", &hex(&cluster.0.encode()));
    survives_corruption(&cluster.0.encode(), Machine::decode);
}

#[test]
fn a_plan_that_accepts_loss_and_has_a_report_keeps_its_bytes() {
    let mut plan = RestorePlan::default();
    plan.accepts_loss.insert(TOPIC);
    plan.report = Some(Default::default());
    let planned =
        command(TieringChange::Planned(Box::new(plan), Box::new(TieringChange::TakeOver)));
    assert!(Cluster::at(FeatureLevel::FAILOVERS).apply(&planned).is_err());
    let mut cluster = Cluster::at(FeatureLevel::REPORTS);
    cluster.apply(&planned).unwrap();
    assert_eq!(cluster.0.move_reports().len(), 1);
    check("bytes/metadata_command_of_a_plan_v26.hex", &hex(&planned.encode()));
    assert_eq!(Command::decode(&planned.encode()), Ok(planned));
}
