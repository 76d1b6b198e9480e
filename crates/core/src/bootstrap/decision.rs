//! What an initial broker with an empty data directory does after a round of handshakes.
//!
//! It neither forms nor joins a cluster until all other initial brokers have responded:
//! - If they are all empty and have the same `initial_brokers`, the broker with the lowest id forms
//!   the cluster and the others wait for it. Its seeds and any broker that has called it must be
//!   empty too, because the cluster may have grown before all initial brokers lost their disks.
//! - If they belong to a cluster in which this broker never registered, it joins.
//! - If one of them has just restarted and has not caught up with the metadata, this broker waits.
//!
//! If any broker belongs to a cluster in which this broker has registered, its disk was wiped. A
//! broker is rejected if its `initial_brokers` differs from that of the forming broker or of the
//! cluster.

use std::collections::BTreeMap;

use tidelog_raft::PeerIdentity;
use tidelog_types::{BrokerId, canary};

use super::contacts::{Response, Responses};
use crate::config::Config;
use crate::identity::Identity;
use crate::startup_error::FormationError;

/// What to do after a round of handshakes.
#[derive(Debug, PartialEq, Eq)]
pub(super) enum Decision {
    /// Retry. The text says what the broker is waiting for.
    Wait(String),
    /// Choose a cluster id and form the cluster.
    Form,
    /// Join the cluster with this id, as one of the nodes that it was formed with.
    Join(String),
    /// The cluster with this id knows this broker, which has therefore lost its disk.
    Wiped(String),
    /// The controller has admitted this broker to its cluster with this identity.
    Admitted(Identity),
    /// Stop, for this reason.
    Refuse(String),
}

pub(super) fn decide(config: &Config, responses: &Responses) -> Decision {
    let list = config.initial_list();
    let shares_list =
        |peer: &&PeerIdentity| peer.initial_brokers.is_empty() || peer.initial_brokers == list;
    if let Some(cluster) = wiped_from(config, responses.identities().filter(shares_list)) {
        return Decision::Wiped(cluster);
    }
    match decide_among_initial(config, &responses.initial) {
        Decision::Form => survivor(&responses.others).map_or(Decision::Form, Decision::Wait),
        other => other,
    }
}

/// The cluster in which this broker has registered before, according to `peers`.
pub(super) fn wiped_from<'a>(
    config: &Config,
    peers: impl Iterator<Item = &'a PeerIdentity>,
) -> Option<String> {
    let mut knowing = peers.filter(|peer| peer.known_brokers.contains(&config.broker()));
    knowing.find_map(|peer| peer.cluster_id.clone()).filter(|_| !canary!(WipedNodeAccepted))
}

/// Describes a broker outside `initial_brokers` that has data, or may have.
fn survivor(others: &[(String, Response)]) -> Option<String> {
    others.iter().find_map(|(address, response)| match response {
        Err(_) => {
            Some(format!("the broker at {address}, which may hold an earlier cluster's data"))
        }
        Ok(peer) => peer.incarnation.map(|_| {
            format!(
                "the cluster of broker {} at {address}, which still has its data: restore the \
                 disks of the initial brokers, or run `tidelog cluster health` against that broker",
                peer.broker
            )
        }),
    })
}

fn decide_among_initial(config: &Config, answers: &BTreeMap<BrokerId, Response>) -> Decision {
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
            if answer.known_brokers.contains(&me) {
                missing.push(format!(
                    "broker {id} at {} to regain a quorum: it knows this broker, whose disk was \
                     wiped or is not mounted",
                    address(id)
                ));
            } else if answer.incarnation.is_some() {
                missing.push(format!("broker {id} at {} to catch up", address(id)));
            }
            continue;
        };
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

/// Fails if another initial broker belongs to a different cluster than this broker's data.
pub(super) fn check_same_cluster(
    identity: &Identity,
    responses: &Responses,
) -> Result<(), FormationError> {
    for (id, answer) in &responses.initial {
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
pub(super) mod tests {
    use tidelog_types::{FeatureLevels, NodeId};

    use super::*;
    use crate::identity::FIRST_INCARNATION;

    pub(in crate::bootstrap) fn config(me: u32) -> Config {
        let broker = |id: u32| format!("{id}@h{id}:7171").parse().unwrap();
        Config {
            broker_id: Some(me),
            initial_brokers: [1, 2, 3].map(broker).to_vec(),
            data_dir: "d".into(),
            ..Config::default()
        }
    }

    pub(in crate::bootstrap) fn empty(id: u32) -> PeerIdentity {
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
        let initial = answers.into_iter().map(answer).collect();
        decide(&config(me), &Responses { initial, others: Vec::new() })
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
        let back = |id| PeerIdentity { incarnation: Some(FIRST_INCARNATION), ..empty(id) };
        let one = vec![(2, Some(back(2))), (3, Some(empty(3)))];
        assert_eq!(decided(1, one), wait("broker 2 at h2:7171 to catch up"));
        let survivor = PeerIdentity { known_brokers: vec![BrokerId(1)], ..back(3) };
        let decision = decided(1, vec![(2, Some(empty(2))), (3, Some(survivor))]);
        assert!(matches!(decision, Decision::Wait(reason) if reason.contains("disk was wiped")));
        let both = vec![(1, Some(member(1, "c", &[1]))), (3, Some(back(3)))];
        assert_eq!(decided(2, both), wait("broker 3 at h3:7171 to catch up"));
    }

    #[test]
    fn one_broker_that_knows_the_id_proves_that_the_disk_was_wiped() {
        let wiped = Decision::Wiped("c".to_owned());
        assert_eq!(decided(2, vec![(1, Some(member(1, "c", &[1, 2, 3]))), (3, None)]), wiped);
        let on_seeds = PeerIdentity { initial_brokers: Vec::new(), ..member(3, "c", &[1, 2, 3]) };
        assert_eq!(decided(2, vec![(1, Some(empty(1))), (3, Some(on_seeds))]), wiped);
    }

    #[test]
    fn empty_initial_brokers_form_no_cluster_beside_a_later_broker_with_data() {
        let beside = |fourth: Response| {
            let initial = [2, 3].map(|id| (BrokerId(id), Ok(empty(id)))).into();
            let others = vec![("h1:7171".to_owned(), Ok(empty(1))), ("h4:7171".to_owned(), fourth)];
            decide(&config(1), &Responses { initial, others })
        };
        assert_eq!(beside(Ok(empty(4))), Decision::Form);
        assert_eq!(beside(Ok(member(4, "c", &[1, 2, 3, 4]))), Decision::Wiped("c".to_owned()));
        let restarted = PeerIdentity { incarnation: Some(FIRST_INCARNATION), ..empty(4) };
        for fourth in [Ok(restarted), Err("refused".to_owned())] {
            assert!(matches!(beside(fourth), Decision::Wait(reason) if reason.contains("h4:7171")));
        }
    }

    #[test]
    fn rejects_removed_brokers_and_mismatched_clusters() {
        let check = |me, answers, expected: &str| match decided(me, answers) {
            Decision::Refuse(reason) => assert!(reason.contains(expected), "{reason}"),
            other => panic!("{other:?}"),
        };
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
            let initial = [(BrokerId(1), answer), (BrokerId(3), Err("refused".to_owned()))].into();
            Responses { initial, others: Vec::new() }
        };
        assert!(check_same_cluster(&identity, &answers("c")).is_ok());
        let err = check_same_cluster(&identity, &answers("e")).unwrap_err().to_string();
        assert!(err.contains("belongs to cluster c, but broker 1 belongs to cluster e"), "{err}");
    }
}
