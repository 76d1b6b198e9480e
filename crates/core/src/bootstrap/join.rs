//! How a broker joins an existing cluster through its seeds: the brokers in `seeds`, and those in
//! `initial_brokers` if that list does not name it.
//!
//! 1. The broker asks the seeds for their cluster id. If the cluster already knows this broker, its
//!    disk was wiped: see `replacement`.
//! 2. The broker requests an incarnation (a number that tells it from earlier brokers with the same
//!    id), and an id if it has none. It persists its identity before it participates in any Raft
//!    group.
//! 3. The broker registers its addresses. The controller connects to it and adds it to the metadata
//!    Raft group as a learner.
//!
//! A broker that crashes after step 2 resumes with step 3. A broker that crashes during step 2
//! repeats it, which is safe because it has not voted yet.

use std::collections::BTreeMap;
use std::sync::Arc;
use std::time::Duration;

use tidelog_metadata::{Command, Outcome, decode_reply};
use tidelog_proto::v1::CommandRequest;
use tidelog_types::{BrokerId, ErrorCode, NodeId};
use tokio::time::sleep;
use tracing::{debug, info};

use super::contacts::{self, Response, Responses};
use super::decision::{Decision, wiped_from};
use super::handshake::Handshake;
use super::registry::Advertised;
use crate::cluster::Cluster;
use crate::cluster::connections::Peers;
use crate::cluster::forward::ForwardError;
use crate::config::Config;
use crate::environment::Environment;
use crate::identity::Identity;

/// The timeout for a metadata command that a joining broker sends to the controller through one of
/// the brokers in `seeds`.
const COMMAND_TIMEOUT: Duration = Duration::from_secs(6);

/// The delay between attempts to register this broker with the cluster.
const RETRY_DELAY: Duration = Duration::from_millis(500);

/// Makes one attempt to join. Retries must pass the same `token`, by which the cluster recognizes a
/// request that it has already granted but whose response was lost.
pub(super) async fn join(
    config: &Config,
    env: &Environment,
    handshake: &Handshake,
    responses: &Responses,
    token: u128,
) -> Decision {
    let cluster_id = match decide(config, &responses.others) {
        Decision::Join(cluster_id) => cluster_id,
        other => return other,
    };
    let command = match config.broker_id.map(BrokerId) {
        Some(broker) => Command::RenewBroker { broker, token },
        None => Command::JoinBroker { token },
    };
    let node = match send_command(config, env, handshake, &command).await {
        Ok(Outcome::Incarnation { incarnation }) => NodeId { broker: config.broker(), incarnation },
        Ok(Outcome::Joined { node }) => node,
        Ok(other) => {
            return Decision::Wait(format!("a valid response from a seed (got {other:?})"));
        }
        Err(CommandFailure::Refused(reason)) => return Decision::Refuse(reason),
        Err(CommandFailure::Retriable(reason)) => {
            return Decision::Wait(format!("cluster {cluster_id} to admit it: {reason}"));
        }
    };
    info!(%node, cluster = cluster_id, "joining a cluster");
    Decision::Admitted(Identity::new(cluster_id, node, false))
}

/// Registers this broker through the seeds, retrying until it appears in the local metadata.
///
/// # Errors
/// When the cluster rejects this broker.
pub(crate) async fn announce(
    cluster: Arc<Cluster>,
    config: Config,
    env: Environment,
    advertised: Advertised,
    handshake: Arc<Handshake>,
) -> Result<(), String> {
    let broker = advertised.spec(&config, cluster.me.incarnation);
    let command = Command::RegisterBroker { broker };
    // Stop once this broker appears in its own copy of the metadata. From then on, the `registry`
    // module keeps its registration up to date.
    while cluster.machine().broker(config.broker()).is_none() {
        match send_command(&config, &env, &handshake, &command).await {
            Ok(_) => debug!("registered this broker through a seed broker"),
            Err(CommandFailure::Retriable(err)) => {
                debug!(err, "failed to register this broker through a seed broker, retrying")
            }
            Err(CommandFailure::Refused(reason)) => {
                return Err(format!("the cluster rejected this broker: {reason}"));
            }
        }
        sleep(RETRY_DELAY).await;
    }
    Ok(())
}

/// Returns [`Decision::Join`] once a seed reports both its cluster's id and the feature level. This
/// broker must check that it supports the level before it joins.
fn decide(config: &Config, answers: &[(String, Response)]) -> Decision {
    let me: BrokerId = config.broker();
    let answered = || answers.iter().filter_map(|(at, answer)| Some((at, answer.as_ref().ok()?)));
    // A seed's name may also resolve to this broker, which has no incarnation yet.
    let twin = answered().find(|(_, answer)| answer.broker == me && answer.incarnation.is_some());
    if let Some((address, _)) = twin {
        return Decision::Refuse(format!(
            "broker {me} is already running at {address}: choose another broker_id"
        ));
    }
    let mut clusters = BTreeMap::new();
    for (address, answer) in answered() {
        if let Some(cluster) = &answer.cluster_id {
            clusters.entry(cluster.clone()).or_insert(address);
        }
    }
    if clusters.len() > 1 {
        let each = clusters.iter().map(|(cluster, seed)| format!("{seed} to {cluster}"));
        let each = each.collect::<Vec<_>>().join(", ");
        return Decision::Refuse(format!("the seeds belong to different clusters: {each}"));
    }
    if let Some(cluster) = wiped_from(config, answered().map(|(_, answer)| answer)) {
        return Decision::Wiped(cluster);
    }
    let mut named = answered().filter(|(_, answer)| answer.cluster_id.is_some());
    let is_known = named.any(|(_, answer)| answer.feature_level.is_some());
    let cluster = clusters.into_keys().next().filter(|_| is_known);
    cluster.map_or_else(|| Decision::Wait(awaited_seeds(config, answers)), Decision::Join)
}

fn awaited_seeds(config: &Config, answers: &[(String, Response)]) -> String {
    let seeds = answers.iter().map(|(address, _)| address.as_str()).collect::<Vec<_>>().join(", ");
    match config.initial_brokers.is_empty() {
        true => format!("one of its seeds, {seeds}"),
        false => format!(
            "a cluster to join at {seeds}, because initial_brokers does not list broker {}",
            config.broker()
        ),
    }
}

/// Why a command failed.
enum CommandFailure {
    /// The command can be retried.
    Retriable(String),
    /// The cluster rejected the command permanently.
    Refused(String),
}

/// Sends a command to the controller through the first seed that can forward it.
async fn send_command(
    config: &Config,
    env: &Environment,
    handshake: &Handshake,
    command: &Command,
) -> Result<Outcome, CommandFailure> {
    let peers = Peers::new(Arc::clone(&env.node.connector));
    let mut problem = "no seeds are configured".to_owned();
    for seed in contacts::addresses(config, env, handshake).await {
        let request = CommandRequest { command: command.encode().into(), forward: true };
        let response = match peers.call(&seed, None, &request, COMMAND_TIMEOUT).await {
            Ok(response) => response,
            Err(ForwardError::Rejected(error))
                if error.error_code() == Ok(ErrorCode::ClusterAuthorizationFailed) =>
            {
                return Err(CommandFailure::Refused(error.message));
            }
            Err(err) => {
                problem = format!("{seed}: {err}");
                continue;
            }
        };
        return match decode_reply(&response.reply) {
            Ok(Ok(outcome)) => Ok(outcome),
            Ok(Err(refusal)) if refusal.code == ErrorCode::ClusterNotFormed => {
                Err(CommandFailure::Retriable(refusal.message))
            }
            Ok(Err(refusal)) => Err(CommandFailure::Refused(refusal.message)),
            Err(err) => Err(CommandFailure::Retriable(format!("{seed}: {err}"))),
        };
    }
    Err(CommandFailure::Retriable(problem))
}

#[cfg(test)]
mod tests {
    use tidelog_raft::PeerIdentity;
    use tidelog_types::{FeatureLevels, Incarnation};

    use super::*;

    fn config() -> Config {
        let seeds = ["h1:7171", "h2:7171"].map(|seed| seed.parse().unwrap());
        Config {
            broker_id: Some(4),
            data_dir: "d".into(),
            seeds: seeds.to_vec(),
            ..Config::default()
        }
    }

    fn member(id: u32, cluster: Option<&str>, known: &[u32]) -> Result<PeerIdentity, String> {
        Ok(PeerIdentity {
            broker: BrokerId(id),
            incarnation: Some(Incarnation(1)),
            cluster_id: cluster.map(str::to_owned),
            initial_brokers: Vec::new(),
            known_brokers: known.iter().map(|id| BrokerId(*id)).collect(),
            removed: false,
            levels: FeatureLevels::SUPPORTED,
            feature_level: cluster.map(|_| FeatureLevels::SUPPORTED.min),
        })
    }

    fn not_caught_up(id: u32) -> Result<PeerIdentity, String> {
        Ok(PeerIdentity { feature_level: None, ..member(id, Some("c"), &[1, 2, 3])? })
    }

    fn decided(answers: [Response; 2]) -> Decision {
        let addresses = ["h1:7171", "h2:7171"].map(str::to_owned);
        decide(&config(), &Vec::from_iter(addresses.into_iter().zip(answers)))
    }

    fn waits() -> Decision {
        Decision::Wait("one of its seeds, h1:7171, h2:7171".to_owned())
    }

    fn joins() -> Decision {
        Decision::Join("c".to_owned())
    }

    #[test]
    fn one_seed_that_names_its_cluster_is_enough() {
        let down = || Err("refused".to_owned());
        assert_eq!(decided([down(), down()]), waits());
        assert_eq!(decided([down(), member(2, None, &[])]), waits());
        assert_eq!(decided([down(), member(2, Some("c"), &[1, 2, 3])]), joins());
    }

    #[test]
    fn a_cluster_is_joined_only_at_a_level_that_is_known() {
        assert_eq!(decided([not_caught_up(1), not_caught_up(2)]), waits());
        assert_eq!(decided([not_caught_up(1), member(2, Some("c"), &[1, 2, 3])]), joins());
    }

    #[test]
    fn a_seed_that_resolves_to_this_broker_is_ignored() {
        let me = member(4, None, &[]).map(|me| PeerIdentity { incarnation: None, ..me });
        assert_eq!(decided([me, member(2, Some("c"), &[1, 2, 3])]), joins());
    }

    #[test]
    fn a_known_id_means_that_the_disk_was_wiped() {
        let answers = [member(1, Some("c"), &[1, 2, 3]), member(2, Some("c"), &[1, 2, 3, 4])];
        assert_eq!(decided(answers), Decision::Wiped("c".to_owned()));
    }

    #[test]
    fn rejects_duplicate_ids_and_mixed_clusters() {
        let check = |answers, expected: &str| match decided(answers) {
            Decision::Refuse(reason) => assert!(reason.contains(expected), "{reason}"),
            other => panic!("{other:?}"),
        };
        let there = || member(1, Some("c"), &[1, 2, 3]);
        check([there(), member(4, Some("c"), &[1, 2, 3])], "is already running at h2:7171");
        check([there(), member(2, Some("e"), &[2])], "h1:7171 to c, h2:7171 to e");
    }
}
