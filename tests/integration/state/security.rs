//! Users, tokens, ACLs and quotas in the metadata.

use tidelog_metadata::{
    BrokerSpec, Command, Machine, Reply, Requester, SecurityChange as Change, SecurityTables,
    Software, Token, USERS_MAX,
};
use tidelog_state::ClusterId;
use tidelog_types::acl::{Acl, AclOperation, PatternType, Permission, ResourceType};
use tidelog_types::user::{QuotaKey, ScramMechanism, ScramVerifier};
use tidelog_types::{
    BrokerId, ErrorCode, FeatureLevel, FeatureLevels, Incarnation, LogPosition, Timestamp,
};

use crate::bytes::survives_corruption;
use crate::dice::{Dice, seeds};
use crate::golden::{check, hex};

fn apply(machine: &mut Machine, command: &Command) -> Reply {
    let last = machine.applied().unwrap_or_default();
    machine.apply(LogPosition { index: last.index.next(), ..last }, command, Timestamp(0)).reply
}

fn cluster(level: FeatureLevel) -> Machine {
    let levels = FeatureLevels { min: FeatureLevel::FIRST, max: FeatureLevel::SECURITY };
    let brokers = vec![BrokerSpec {
        id: BrokerId(1),
        incarnation: Incarnation(1),
        rack: None,
        addresses: Vec::new(),
        software: Some(Software::new("0.1.0", "4f2a", levels)),
    }];
    let mut machine = Machine::new();
    apply(&mut machine, &Command::FormCluster { cluster: ClusterId(1), level, brokers }).unwrap();
    machine
}

fn topic(principal: &str, operation: AclOperation, name: &str) -> Acl {
    Acl::allow(principal, operation, ResourceType::Topic, name)
}

fn token(id: u64, user: &str) -> Token {
    Token::new(id, user.into(), [7; 32], Timestamp(5))
}

fn verifier(iterations: u32) -> ScramVerifier {
    ScramVerifier::new(ScramMechanism::Sha256, iterations, vec![1, 2], [vec![3; 32], vec![4; 32]])
}

fn additions() -> Vec<Change> {
    vec![
        Change::AddUser("a".into()),
        Change::SetVerifier("a".into(), verifier(4_096)),
        Change::AddToken(token(9, "a")),
        Change::AddAcl(topic("User:a", AclOperation::Read, "t").with_host("::1")),
        Change::SetQuota(String::new(), QuotaKey::ProduceRate, Some(1_000)),
    ]
}

fn deletions() -> Vec<Change> {
    vec![
        Change::DeleteToken(8),
        Change::DeleteVerifier("a".into(), ScramMechanism::Sha256),
        Change::DeleteAcl(topic("User:a", AclOperation::Write, "t")),
        Change::DeleteAclsOf("User:a".into()),
        Change::DeleteUser("a".into()),
        Change::SetQuota(String::new(), QuotaKey::ProduceRate, None),
    ]
}

fn tables(acls: impl IntoIterator<Item = Acl>) -> SecurityTables {
    let changes: Vec<_> = acls.into_iter().map(Change::AddAcl).collect();
    SecurityTables::default().changed(&changes, Timestamp(0)).unwrap()
}

#[test]
fn commands_and_snapshots_keep_their_format() {
    let command = Command::ChangeSecurity { changes: [additions(), deletions()].concat() };
    assert_eq!(Command::decode(&command.encode()).as_ref(), Ok(&command));
    check("bytes/metadata_command_security.hex", &hex(&command.encode()));
    survives_corruption(&command.encode(), Command::decode);

    let mut machine = cluster(FeatureLevel::SECURITY);
    apply(&mut machine, &Command::ChangeSecurity { changes: additions() }).unwrap();
    let bytes = machine.encode();
    assert_eq!(Machine::decode(&bytes), Ok(machine));
    check("bytes/metadata_snapshot_v7.hex", &hex(&bytes));
    survives_corruption(&bytes, Machine::decode);
}

#[test]
fn changes_can_be_repeated_and_deleting_everything_restores_the_older_format() {
    let mut machine = cluster(FeatureLevel::SECURITY);
    for changes in [additions(), deletions()] {
        let command = Command::ChangeSecurity { changes };
        apply(&mut machine, &command).unwrap();
        let once = machine.security().clone();
        apply(&mut machine, &command).unwrap();
        assert_eq!(machine.security(), &once);
    }
    assert_eq!(**machine.security(), SecurityTables::default());
    assert_eq!(machine.encode()[0], 4);
}

#[test]
fn a_rejected_command_changes_nothing() {
    let too_many = (0..USERS_MAX).map(|n| Change::AddUser(n.to_string())).collect();
    for (invalid, code) in [
        (vec![Change::AddUser("admin".into())], ErrorCode::UnacceptableCredential),
        (vec![Change::SetVerifier("a".into(), verifier(1))], ErrorCode::UnacceptableCredential),
        (vec![Change::AddToken(token(1, "b"))], ErrorCode::ResourceNotFound),
        (vec![Change::AddAcl(topic("b", AclOperation::All, "t"))], ErrorCode::InvalidRequest),
        (
            vec![Change::SetQuota("a".into(), QuotaKey::FetchRate, Some(0))],
            ErrorCode::InvalidRequest,
        ),
        (too_many, ErrorCode::InvalidRequest),
    ] {
        let mut machine = cluster(FeatureLevel::SECURITY);
        let command = Command::ChangeSecurity { changes: [additions(), invalid].concat() };
        assert_eq!(apply(&mut machine, &command).unwrap_err().code, code);
        assert_eq!(**machine.security(), SecurityTables::default());
    }
    let command = Command::ChangeSecurity { changes: additions() };
    let rejection = apply(&mut cluster(FeatureLevel::TLS), &command).unwrap_err();
    assert_eq!(rejection.code, ErrorCode::Unsupported);
}

#[test]
fn a_denial_wins_and_implies_nothing() {
    use AclOperation::{All, Describe, Read, Write};
    let deny = |acl: Acl| acl.with_permission(Permission::Deny);
    let tables = tables([
        topic("User:*", All, "*"),
        deny(topic("Group:g", Read, "se").with_pattern_type(PatternType::Prefixed)),
        deny(topic("User:a", Write, "*").with_host("10.0.0.1")),
    ]);
    let groups = ["Group:g".to_owned()];
    let allows = |host: &str, operation, name| {
        let requester = Requester::new("User:a", &groups, host.parse().ok());
        let acl = tables.acls().decide(requester, operation, ResourceType::Topic, name);
        acl.unwrap().permission == Permission::Allow
    };
    assert!(!allows("", Read, "secret") && allows("", Describe, "secret") && allows("", Read, "s"));
    assert!(!allows("::ffff:10.0.0.1", Write, "t") && allows("10.0.0.2", Write, "t"));
    let requester = Requester::new("User:a", &[], None);
    assert_eq!(tables.acls().decide(requester, Read, ResourceType::Group, "t"), None);
}

#[test]
fn the_index_decides_like_a_scan_of_all_acls() {
    let name = |dice: &mut Dice| -> String {
        (0..=dice.below(3)).map(|_| ["a", "b", "é", "*"][dice.below(4)]).collect()
    };
    let requester = Requester::new("User:a", &[], None);
    for seed in seeds(300) {
        let dice = &mut Dice(seed);
        let mut random = |_| {
            topic("User:a", AclOperation::Write, &name(dice))
                .with_pattern_type(PatternType::ALL[dice.below(2)])
                .with_permission(if dice.one_in(3) { Permission::Deny } else { Permission::Allow })
        };
        let acls: Vec<_> = (0..seed % 12).map(&mut random).collect();
        let tables = tables(acls.clone());
        let any = tables.acls().allows_any(requester, AclOperation::Write, ResourceType::Topic);
        for name in (0..50).map(|_| name(dice)) {
            let expected = acls.iter().filter(|it| it.covers(&name)).map(|it| it.permission).min();
            let found =
                tables.acls().decide(requester, AclOperation::Write, ResourceType::Topic, &name);
            assert_eq!(found.map(|it| it.permission), expected, "seed {seed}: {name}");
            assert!(any.is_some() || expected != Some(Permission::Allow), "seed {seed}: {name}");
        }
    }
}
