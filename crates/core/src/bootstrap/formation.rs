//! Cluster bootstrap: how a broker learns which cluster it belongs to, and how a new cluster forms.
//!
//! A broker with an identity file already knows its cluster. A broker with an empty data directory
//! repeats a round of handshakes until it can form a cluster or join one. An initial broker follows
//! the rules in `decision`, and any other broker those in `join`. Either turns to `replacement` if
//! the cluster already knows its id.
//!
//! Two cases are not handled:
//! - A broker that joins, votes and loses its disk before it registers would join a second time. No
//!   record can be lost, because it hosts no partition that early.
//! - If the forming broker loses its disk before a majority has joined, and the brokers that did
//!   join restart, all brokers wait forever. The operator must empty their directories, which hold
//!   no records yet.

use std::collections::{BTreeMap, BTreeSet};
use std::time::Duration;

use tidelog_raft::PeerIdentity;
use tidelog_state::ClusterId;
use tidelog_types::{CollectTree, NodeId};
use tokio::time::{Instant, sleep};
use tracing::{info, warn};

use super::contacts::Responses;
use super::decision::{Decision, check_same_cluster, decide};
use super::handshake::Handshake;
use super::levels::check_feature_level;
use super::{join, replacement};
use crate::config::{Config, InitialBroker, Span};
use crate::environment::Environment;
use crate::identity::{self, FIRST_INCARNATION, Identity, IdentityError};
use crate::startup_error::FormationError;

/// The interval between rounds of handshakes.
const HANDSHAKE_INTERVAL: Duration = Duration::from_millis(200);

/// The same interval while the broker waits to be replaced. Each round may make the controller check
/// all of the broker's Raft groups.
const REPLACEMENT_INTERVAL: Duration = Duration::from_secs(1);

/// How often a waiting broker logs what it is waiting for.
const LOG_INTERVAL: Duration = Duration::from_secs(10);

/// The result of bootstrap: this broker's persisted identity.
#[derive(Debug)]
pub(crate) struct Bootstrapped {
    pub(crate) identity: Identity,
    /// The initial voters of the metadata Raft group, if this broker must initialize it.
    pub(crate) initialize: Option<BTreeSet<NodeId>>,
    /// The addresses of the brokers to connect to until the metadata is loaded.
    pub(crate) peers: BTreeMap<NodeId, String>,
}

impl Bootstrapped {
    fn new(config: &Config, identity: Identity, responses: &Responses) -> Self {
        let first = |one: &InitialBroker| NodeId { broker: one.id, incarnation: FIRST_INCARNATION };
        let initial = config.initial_brokers.iter();
        let initialize = identity.forming.then(|| initial.clone().map(first).collect_tree());
        let mut peers = responses.nodes(config);
        if is_founder(config, &identity) {
            peers.extend(initial.map(|one| (first(one), one.address.to_string())));
        }
        Self { identity, initialize, peers }
    }
}

/// Whether this is one of the Raft nodes that the cluster was formed with. The controller has
/// admitted every other node.
pub(super) fn is_founder(config: &Config, identity: &Identity) -> bool {
    config.is_initial_broker() && identity.node().incarnation == FIRST_INCARNATION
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
        return resume(config, env, identity, handshake).await;
    }
    let may_form_at = Instant::now() + config.bootstrap_wait();
    let token = token(env, config).await?;
    let mut log = WaitLog::default();
    loop {
        let responses = Responses::collect(config, env, handshake).await;
        check_feature_level(config, handshake, responses.identities())?;
        let decision = match handshake.wiped_from() {
            Some(cluster) => replacement::request(config, env, &responses, &cluster, token).await,
            None if config.is_initial_broker() => decide(config, &responses),
            None => join::join(config, env, handshake, &responses, token).await,
        };
        let node = NodeId { broker: config.broker(), incarnation: FIRST_INCARNATION };
        let identity = match decision {
            Decision::Refuse(reason) => return Err(FormationError::Refused(reason)),
            Decision::Admitted(identity) => identity,
            Decision::Join(cluster) => Identity::new(cluster, node, false),
            // Surviving brokers keep dialing this address. Give them time to arrive, and then ask
            // the ones that have.
            Decision::Form if Instant::now() < may_form_at || has_new(handshake, &responses) => {
                waiting(&format!(
                    "its first-start delay of {} to end, and will then create the cluster",
                    Span(config.bootstrap_wait())
                ));
                sleep(HANDSHAKE_INTERVAL.min(may_form_at - Instant::now())).await;
                continue;
            }
            Decision::Form => {
                Identity::new(ClusterId(env.random_uuid().as_u128()).to_string(), node, true)
            }
            Decision::Wiped(cluster) => {
                handshake.mark_wiped(cluster);
                continue;
            }
            Decision::Wait(reason) => {
                let is_wiped = handshake.wiped_from().is_some();
                waiting(&reason);
                log.note(reason, is_wiped);
                sleep(if is_wiped { REPLACEMENT_INTERVAL } else { HANDSHAKE_INTERVAL }).await;
                continue;
            }
        };
        // Write the identity before any peer hears of it, so that it survives a crash.
        write(env, config, identity.clone()).await?;
        let (cluster, forming) = (&identity.cluster_id, identity.forming);
        info!(cluster, node = %identity.node(), forming, "joined a cluster");
        handshake.join(&identity, is_founder(config, &identity));
        return Ok(Bootstrapped::new(config, identity, &responses));
    }
}

/// Checks that a broker with data still belongs to the cluster of its contacts.
async fn resume(
    config: &Config,
    env: &Environment,
    identity: Identity,
    handshake: &Handshake,
) -> Result<Bootstrapped, FormationError> {
    let responses = Responses::collect(config, env, handshake).await;
    check_same_cluster(&identity, &responses)?;
    check_not_removed(&responses)?;
    let same = |other: &&PeerIdentity| other.cluster_id.as_ref() == Some(&identity.cluster_id);
    check_feature_level(config, handshake, responses.identities().filter(same))?;
    Ok(Bootstrapped::new(config, identity, &responses))
}

/// Whether a survivor has called since the round of `responses` began.
fn has_new(handshake: &Handshake, responses: &Responses) -> bool {
    let was_asked = |address: &String| responses.others.iter().any(|(asked, _)| asked == address);
    !handshake.survivors().iter().all(was_asked)
}

/// Logs what a broker waits for when that changes, and then every [`LOG_INTERVAL`].
#[derive(Default)]
struct WaitLog(Option<(String, Instant)>);

impl WaitLog {
    fn note(&mut self, reason: String, is_wiped: bool) {
        if self.0.as_ref().is_some_and(|(last, at)| *last == reason && at.elapsed() <= LOG_INTERVAL)
        {
            return;
        }
        match is_wiped {
            true => warn!(waiting_for = reason, "this broker has lost its data"),
            false => info!(waiting_for = reason, "waiting for the cluster to form"),
        }
        self.0 = Some((reason, Instant::now()));
    }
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

/// Fails if a peer reports that this broker was removed or replaced. If this broker was down at
/// that time, it has no other way to find out.
pub(super) fn check_not_removed(responses: &Responses) -> Result<(), FormationError> {
    match responses.identities().find(|other| other.removed) {
        None => Ok(()),
        Some(other) => Err(FormationError::Refused(format!(
            "broker {} reports that this broker was removed from the cluster, or replaced after \
             losing this data directory; to rejoin after a removal, empty the data directory and \
             set seeds",
            other.broker
        ))),
    }
}
