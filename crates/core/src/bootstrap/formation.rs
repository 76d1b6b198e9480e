//! Cluster bootstrap: how a broker learns which cluster it belongs to, and how a new cluster forms.
//!
//! A broker with an identity file already knows its cluster. A broker with an empty data directory
//! sends a handshake to all other initial brokers, and neither forms nor joins a cluster until all
//! have responded:
//! - If they are all empty and have the same `initial_brokers`, the broker with the lowest id forms
//!   the cluster and the others wait for it.
//! - If they belong to a cluster in which this broker never registered, it joins.
//! - If they belong to a cluster in which this broker has registered, its disk was wiped. It stops,
//!   because it has forgotten its votes and could vote twice in a term.
//! - If one of them has just restarted and has not caught up with the metadata, this broker waits.
//!
//! A broker with `seeds` joins an existing cluster instead; see `join`.
//!
//! A broker is rejected if its `initial_brokers` differs from that of the forming broker or of the
//! cluster, or if it does not support the cluster's feature level.
//!
//! Two cases are not handled:
//! - A broker that joins, votes and loses its disk before it registers would join a second time. No
//!   record can be lost, because it hosts no partition that early.
//! - If the forming broker loses its disk before a majority has joined, and the brokers that did
//!   join restart, all brokers wait forever. The operator must empty their directories, which hold
//!   no records yet.

use std::collections::{BTreeMap, BTreeSet};
use std::time::Duration;

use futures_util::future::join_all;
use tidelog_raft::{PeerIdentity, handshake_with};
use tidelog_state::metadata::{ClusterId, check_levels};
use tidelog_types::{BrokerId, FeatureLevel, Incarnation, NodeId, canary};
use tokio::time::{Instant, sleep};
use tracing::info;

use super::handshake::Handshake;
use super::join;
use crate::config::{Config, InitialBroker};
use crate::environment::Environment;
use crate::identity::{self, Identity, IdentityError};
use crate::startup_error::FormationError;

/// The interval between rounds of handshakes.
const HANDSHAKE_INTERVAL: Duration = Duration::from_millis(200);

/// How often a waiting broker logs what it is waiting for.
const LOG_INTERVAL: Duration = Duration::from_secs(10);

/// The incarnation that initial brokers begin with. A broker's incarnation increases each time it
/// rejoins with an empty data directory.
const FIRST: Incarnation = Incarnation(1);

/// The result of bootstrap: this broker's persisted identity.
#[derive(Debug)]
pub(crate) struct Bootstrapped {
    pub(crate) identity: Identity,
    /// The initial voters of the metadata Raft group, if this broker must initialize it.
    pub(crate) initialize: Option<BTreeSet<NodeId>>,
}

/// The handshake response of each other initial broker.
type Responses = BTreeMap<BrokerId, Result<PeerIdentity, String>>;

/// What to do after a round of handshakes.
#[derive(Debug, PartialEq, Eq)]
pub(super) enum Decision {
    /// Retry. The text says what the broker is waiting for.
    Wait(String),
    /// Choose a cluster id and form the cluster.
    Form,
    /// Join the cluster with this id.
    Join(String),
    /// One of the brokers in `seeds` has admitted this broker to its cluster with this identity.
    Admitted(Identity),
    /// Stop, for this reason.
    Refuse(String),
}

/// The Raft node ids of the brokers in `initial_brokers`.
pub(crate) fn initial_nodes(config: &Config) -> BTreeSet<NodeId> {
    let node = |one: &InitialBroker| NodeId { broker: one.id, incarnation: FIRST };
    config.initial_brokers.iter().map(node).collect()
}

/// Determines this broker's identity, retrying forever. Calls `waiting` with what it is waiting
/// for.
pub(crate) async fn bootstrap(
    config: &Config,
    env: &Environment,
    identity: Option<Identity>,
    handshake: &Handshake,
    waiting: impl Fn(&str),
) -> Result<Bootstrapped, FormationError> {
    if let Some(identity) = identity {
        let answers = ask(config, env, handshake).await;
        check_same_cluster(&identity, &answers)?;
        let others: Vec<PeerIdentity> = match config.seeds.is_empty() {
            true => answers.into_values().flatten().collect(),
            false => others(config, env, handshake).await,
        };
        check_not_removed(&others)?;
        let same = |other: &&PeerIdentity| other.cluster_id.as_ref() == Some(&identity.cluster_id);
        check_feature_level(config, handshake, others.iter().filter(same))?;
        let initialize = identity.forming.then(|| initial_nodes(config));
        return Ok(Bootstrapped { identity, initialize });
    }
    let mut said: Option<(String, Instant)> = None;
    let token = token(env, config).await?;
    loop {
        let decision = if config.seeds.is_empty() {
            let answers = ask(config, env, handshake).await;
            check_feature_level(config, handshake, answers.values().flatten())?;
            decide(config, &answers)
        } else {
            join::join(config, env, handshake, token).await
        };
        let (cluster_id, forming) = match decision {
            Decision::Refuse(reason) => return Err(FormationError::Refused(reason)),
            Decision::Admitted(identity) => return join_as(config, env, handshake, identity).await,
            Decision::Form => (ClusterId(env.random_uuid().as_u128()).to_string(), true),
            Decision::Join(cluster_id) => (cluster_id, false),
            Decision::Wait(reason) => {
                let old =
                    |(text, at): &(String, Instant)| *text != reason || at.elapsed() > LOG_INTERVAL;
                if said.as_ref().is_none_or(old) {
                    info!(waiting_for = reason, "waiting for the cluster to form");
                    waiting(&reason);
                    said = Some((reason, Instant::now()));
                }
                sleep(HANDSHAKE_INTERVAL).await;
                continue;
            }
        };
        let node = NodeId { broker: config.broker(), incarnation: FIRST };
        let identity = Identity::new(cluster_id, node, forming);
        return join_as(config, env, handshake, identity).await;
    }
}

/// Makes this broker a member of a cluster under `identity`. The identity is written to disk first,
/// so that the broker still has it after a crash.
async fn join_as(
    config: &Config,
    env: &Environment,
    handshake: &Handshake,
    identity: Identity,
) -> Result<Bootstrapped, FormationError> {
    write(env, config, identity.clone()).await?;
    let forming = identity.forming;
    info!(cluster = identity.cluster_id, forming, "joined a cluster");
    handshake.join(&identity);
    let initialize = forming.then(|| initial_nodes(config));
    Ok(Bootstrapped { identity, initialize })
}

/// Writes the identity file on the blocking executor.
pub(crate) async fn write(
    env: &Environment,
    config: &Config,
    identity: Identity,
) -> Result<(), IdentityError> {
    let (disk, data) = (env.node.disk.clone(), config.data_dir.clone());
    let path = data.clone();
    let written = env.blocking(move || identity.write(&*disk, &data)).await;
    written.map_err(|source| IdentityError::Io { doing: "write the identity in", path, source })?
}

/// Returns the random token that identifies this broker's join request, so that the cluster
/// recognizes a retry and assigns the same id.
async fn token(env: &Environment, config: &Config) -> Result<u128, IdentityError> {
    let fresh = env.random_uuid().as_u128();
    if config.broker_id.is_some() {
        return Ok(fresh);
    }
    let (disk, data) = (env.node.disk.clone(), config.data_dir.clone());
    let path = data.clone();
    let read = env.blocking(move || identity::joining(&*disk, &data, fresh)).await;
    read.map_err(|source| IdentityError::Io {
        doing: "write the join request's token in",
        path,
        source,
    })?
}

async fn ask(config: &Config, env: &Environment, handshake: &Handshake) -> Responses {
    let me = &handshake.question();
    let others = config.initial_brokers.iter().filter(|one| one.id != config.broker());
    let requests = others.map(|one| async move {
        let address = one.address.to_string();
        let answer = handshake_with(&*env.node.connector, &address, Some(one.id), me).await;
        (one.id, answer.map_err(|err| err.to_string()))
    });
    let answers: Responses = join_all(requests).await.into_iter().collect();
    let expected =
        answers.iter().filter_map(|(id, it)| it.as_ref().ok().filter(|it| it.broker == *id));
    expected.for_each(|answer| handshake.hear(answer));
    answers
}

/// Collects handshake responses from the reachable initial brokers or seeds.
pub(crate) async fn others(
    config: &Config,
    env: &Environment,
    handshake: &Handshake,
) -> Vec<PeerIdentity> {
    if config.seeds.is_empty() {
        return ask(config, env, handshake).await.into_values().flatten().collect();
    }
    let answers = join::ask(config, env, handshake).await;
    answers.into_iter().filter_map(|(_, answer)| answer.ok()).collect()
}

/// Fails if a peer reports that this broker was removed from the cluster. If this broker was down
/// when it was removed, it has no other way to find out.
pub(crate) fn check_not_removed(others: &[PeerIdentity]) -> Result<(), FormationError> {
    match others.iter().find(|other| other.removed) {
        None => Ok(()),
        Some(other) => Err(FormationError::Refused(format!(
            "broker {} reports that this broker was removed from the cluster; to rejoin, empty \
             the data directory and set seeds",
            other.broker
        ))),
    }
}

/// Fails if this broker does not support the cluster's feature level. Such a broker could not read
/// what the other brokers write.
pub(crate) fn check_feature_level<'a>(
    config: &Config,
    handshake: &Handshake,
    others: impl IntoIterator<Item = &'a PeerIdentity>,
) -> Result<(), FormationError> {
    let mut levels = others.into_iter().filter_map(|other| other.feature_level);
    let check = |level| check_levels(level, handshake.levels(), config.broker());
    levels.try_for_each(check).map_err(FormationError::Refused)
}

/// The highest feature level that all initial brokers support, or `None` until all have responded.
///
/// # Errors
/// When they have no level in common.
pub(crate) fn initial_feature_level(
    config: &Config,
    handshake: &Handshake,
) -> Result<Option<FeatureLevel>, String> {
    let said = config.initial_brokers.iter().map(|one| handshake.heard(one.id));
    let Some(said) = said.collect::<Option<Vec<_>>>() else { return Ok(None) };
    let newest = said.iter().map(|levels| levels.max).min().unwrap_or_default();
    if said.iter().all(|levels| levels.contains(newest)) {
        return Ok(Some(newest));
    }
    let each = config.initial_brokers.iter().zip(said);
    let each: Vec<_> = each.map(|(one, levels)| format!("broker {} {levels}", one.id)).collect();
    Err(format!(
        "the initial brokers have no feature level in common: {}: run compatible versions on all of them",
        each.join(", ")
    ))
}

fn decide(config: &Config, answers: &Responses) -> Decision {
    let me = config.broker();
    let list = config.initial_list();
    let founder = config.initial_brokers.iter().map(|one| one.id).min().unwrap_or(me);
    let address = |id: &BrokerId| {
        let of = config.initial_brokers.iter().find(|one| one.id == *id);
        of.map(|one| one.address.to_string()).unwrap_or_default()
    };
    let mut missing = Vec::new();
    let mut clusters = BTreeMap::new();
    for (id, answer) in answers {
        let Ok(answer) = answer else {
            missing.push(format!("broker {id} at {}", address(id)));
            continue;
        };
        if answer.broker != *id {
            return Decision::Wait(format!(
                "broker {id} (found broker {} at {})",
                answer.broker,
                address(id)
            ));
        }
        let foreign = answer.initial_brokers != list;
        if foreign && (answer.cluster_id.is_some() || *id == founder) {
            return Decision::Refuse(format!(
                "initial_brokers is {}, but broker {id} at {} has {}: all must have the same list",
                list.join(","),
                address(id),
                answer.initial_brokers.join(",")
            ));
        }
        if foreign {
            return Decision::Wait(format!(
                "broker {id} at {}, whose initial_brokers is {} instead of {}",
                address(id),
                answer.initial_brokers.join(","),
                list.join(",")
            ));
        }
        let Some(cluster) = &answer.cluster_id else {
            if answer.incarnation.is_some() {
                missing.push(format!("broker {id} at {} to catch up", address(id)));
            }
            continue;
        };
        if answer.known_brokers.contains(&me) && !canary!(WipedNodeAccepted) {
            return Decision::Refuse(format!(
                "data directory {} is empty, but cluster {cluster} knows broker {me}: its disk was \
                 wiped or is not mounted. Restore the disk, or replace this broker: start it with \
                 a new broker_id and with seeds instead of initial_brokers",
                config.data_dir.display()
            ));
        }
        if answer.removed {
            return Decision::Refuse(format!(
                "broker {me} was removed from cluster {cluster}: to rejoin, set seeds instead of \
                 initial_brokers"
            ));
        }
        clusters.entry(cluster.clone()).or_insert(*id);
    }
    if clusters.len() > 1 {
        let each = clusters.iter().map(|(cluster, id)| format!("broker {id} to {cluster}"));
        let each: Vec<_> = each.collect();
        return Decision::Refuse(format!(
            "the initial brokers belong to different clusters: {}",
            each.join(", ")
        ));
    }
    if !missing.is_empty() {
        return Decision::Wait(missing.join(", "));
    }
    match clusters.into_keys().next() {
        Some(cluster) => Decision::Join(cluster),
        None if founder == me => Decision::Form,
        None => {
            Decision::Wait(format!("broker {founder} at {} to form the cluster", address(&founder)))
        }
    }
}

fn check_same_cluster(identity: &Identity, answers: &Responses) -> Result<(), FormationError> {
    for (id, answer) in answers {
        let Ok(PeerIdentity { cluster_id: Some(cluster), broker, .. }) = answer else { continue };
        if broker == id && *cluster != identity.cluster_id {
            return Err(FormationError::Refused(format!(
                "data directory belongs to cluster {}, but broker {id} belongs to cluster \
                 {cluster}: check data_dir and initial_brokers",
                identity.cluster_id
            )));
        }
    }
    Ok(())
}

#[cfg(test)]
mod tests {
    use tidelog_types::FeatureLevels;

    use super::*;

    fn config(me: u32) -> Config {
        let broker = |id: u32| format!("{id}@h{id}:7171").parse().unwrap();
        Config {
            broker_id: Some(me),
            initial_brokers: [1, 2, 3].map(broker).to_vec(),
            data_dir: "d".into(),
            ..Config::default()
        }
    }

    fn empty(id: u32) -> PeerIdentity {
        PeerIdentity {
            broker: BrokerId(id),
            incarnation: None,
            cluster_id: None,
            initial_brokers: config(id).initial_list(),
            known_brokers: Vec::new(),
            removed: false,
            levels: FeatureLevels::SUPPORTED,
            feature_level: None,
        }
    }

    fn member(id: u32, cluster: &str, known: &[u32]) -> PeerIdentity {
        let known_brokers = known.iter().map(|id| BrokerId(*id)).collect();
        PeerIdentity { cluster_id: Some(cluster.to_owned()), known_brokers, ..empty(id) }
    }

    fn decided(me: u32, answers: Vec<(u32, Option<PeerIdentity>)>) -> Decision {
        let answer = |(id, answer): (u32, Option<PeerIdentity>)| {
            (BrokerId(id), answer.ok_or_else(|| "refused".to_owned()))
        };
        decide(&config(me), &answers.into_iter().map(answer).collect())
    }

    fn wait(text: &str) -> Decision {
        Decision::Wait(text.to_owned())
    }

    #[test]
    fn lowest_id_forms_once_all_others_are_empty() {
        let both = |a, b| vec![(a, Some(empty(a))), (b, Some(empty(b)))];
        assert_eq!(decided(1, both(2, 3)), Decision::Form);
        assert_eq!(decided(2, both(1, 3)), wait("broker 1 at h1:7171 to form the cluster"));
        assert_eq!(
            decided(1, vec![(2, None), (3, None)]),
            wait("broker 2 at h2:7171, broker 3 at h3:7171")
        );
        assert_eq!(decided(1, vec![(2, Some(empty(2))), (3, None)]), wait("broker 3 at h3:7171"));
    }

    #[test]
    fn unregistered_broker_joins_once_all_have_responded() {
        let joined = Decision::Join("c".to_owned());
        let forming = vec![(1, Some(member(1, "c", &[]))), (3, Some(empty(3)))];
        assert_eq!(decided(2, forming), joined);
        let formed = vec![(1, Some(member(1, "c", &[1, 3]))), (3, Some(member(3, "c", &[1, 3])))];
        assert_eq!(decided(2, formed), joined);
        let one = vec![(1, Some(member(1, "c", &[1, 3]))), (3, None)];
        assert_eq!(decided(2, one), wait("broker 3 at h3:7171"));
        // The forming broker lost its disk before the cluster formed.
        let others = vec![(2, Some(member(2, "c", &[]))), (3, Some(empty(3)))];
        assert_eq!(decided(1, others), joined);
    }

    /// All brokers lose power, the one with the lowest id also loses its disk, and the others
    /// respond before they have loaded their metadata. It must not form a second cluster.
    #[test]
    fn waits_for_restarted_brokers_to_catch_up() {
        let back = |id| PeerIdentity { incarnation: Some(FIRST), ..empty(id) };
        let one = vec![(2, Some(back(2))), (3, Some(empty(3)))];
        assert_eq!(decided(1, one), wait("broker 2 at h2:7171 to catch up"));
        let both = vec![(1, Some(member(1, "c", &[1]))), (3, Some(back(3)))];
        assert_eq!(decided(2, both), wait("broker 3 at h3:7171 to catch up"));
    }

    #[test]
    fn rejects_wiped_disks_and_mismatched_clusters() {
        let check = |me, answers, expected: &str| match decided(me, answers) {
            Decision::Refuse(reason) => assert!(reason.contains(expected), "{reason}"),
            other => panic!("{other:?}"),
        };
        let known = vec![(1, Some(member(1, "c", &[1, 2, 3]))), (3, None)];
        check(2, known, "disk was wiped");
        let removed = PeerIdentity { removed: true, ..member(1, "c", &[1, 3]) };
        check(2, vec![(1, Some(removed)), (3, None)], "set seeds instead");
        let two = vec![(1, Some(member(1, "c", &[1]))), (3, Some(member(3, "e", &[3])))];
        check(2, two, "broker 1 to c, broker 3 to e");
        let mut other = empty(1);
        other.initial_brokers.pop();
        check(2, vec![(1, Some(other.clone())), (3, None)], "all must have the same list");
        // If another broker's list differs, that broker is misconfigured, so the forming broker
        // waits.
        other.broker = BrokerId(3);
        let reason = "broker 3 at h3:7171, whose initial_brokers is 1@h1:7171,2@h2:7171 instead of \
                      1@h1:7171,2@h2:7171,3@h3:7171";
        assert_eq!(decided(1, vec![(2, Some(empty(2))), (3, Some(other))]), wait(reason));
    }

    #[test]
    fn waits_if_another_broker_has_the_address() {
        let swapped = vec![(2, Some(empty(3))), (3, Some(empty(3)))];
        assert_eq!(decided(1, swapped), wait("broker 2 (found broker 3 at h2:7171)"));
    }

    #[test]
    fn a_directory_of_another_cluster_is_refused() {
        let identity = Identity::new("c".to_owned(), NodeId::new(2, 1), false);
        let answers = |cluster| {
            let answer: Result<_, String> = Ok(member(1, cluster, &[1, 2, 3]));
            BTreeMap::from([(BrokerId(1), answer), (BrokerId(3), Err("refused".to_owned()))])
        };
        assert!(check_same_cluster(&identity, &answers("c")).is_ok());
        let err = check_same_cluster(&identity, &answers("e")).unwrap_err().to_string();
        assert!(err.contains("belongs to cluster c, but broker 1 belongs to cluster e"), "{err}");
    }

    fn levels(min: u32, max: u32) -> FeatureLevels {
        FeatureLevels { min: FeatureLevel(min), max: FeatureLevel(max) }
    }

    #[test]
    fn a_cluster_begins_at_the_newest_level_that_all_founders_support() {
        let config = config(1);
        let founding = |mine, two: Option<FeatureLevels>, three: Option<FeatureLevels>| {
            let handshake = Handshake::new(&config, mine, None);
            for (id, said) in [(2, two), (3, three)] {
                let said = said.map(|levels| PeerIdentity { levels, ..empty(id) });
                said.iter().for_each(|said| handshake.hear(said));
            }
            initial_feature_level(&config, &handshake)
        };
        let newest = |level| Ok(Some(FeatureLevel(level)));
        assert_eq!(founding(levels(1, 2), Some(levels(1, 2)), Some(levels(1, 3))), newest(2));
        assert_eq!(
            founding(levels(1, 2), Some(FeatureLevels::UNREPORTED), Some(levels(1, 3))),
            newest(1)
        );
        assert_eq!(founding(levels(1, 2), Some(levels(1, 2)), None), Ok(None));
        let divided = founding(levels(3, 4), Some(levels(1, 2)), Some(levels(1, 4))).unwrap_err();
        assert!(divided.contains("broker 1 3 to 4, broker 2 1 to 2, broker 3 1 to 4"), "{divided}");
    }

    #[test]
    fn a_broker_that_does_not_support_the_level_of_its_cluster_is_refused() {
        let config = config(1);
        let refused = |mine, level: Option<u32>| {
            let handshake = Handshake::new(&config, mine, None);
            let other = PeerIdentity { feature_level: level.map(FeatureLevel), ..empty(2) };
            check_feature_level(&config, &handshake, [&empty(3), &other])
                .map_err(|err| err.to_string())
        };
        assert_eq!(refused(levels(1, 2), Some(2)), Ok(()));
        assert_eq!(refused(levels(3, 4), None), Ok(()));
        let too_old = refused(levels(1, 2), Some(3)).unwrap_err();
        assert_eq!(
            too_old,
            "the cluster is at feature level 3, but broker 1 supports 1 to 2: start it with a newer \
             version of tidelog"
        );
        let too_new = refused(levels(2, 3), Some(1)).unwrap_err();
        assert!(too_new.contains("at feature level 1, but broker 1 supports 2 to 3"), "{too_new}");
        assert!(too_new.contains("finalize-upgrade"), "{too_new}");
    }
}
