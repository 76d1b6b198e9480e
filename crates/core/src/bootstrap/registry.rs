//! Proposes the command that forms the cluster, registers this broker, and tracks the other
//! brokers' addresses.

use std::sync::Arc;
use std::time::Duration;

use tidelog_metadata::{Address, Broker, BrokerSpec, Command, Machine, Software, check_levels};
use tidelog_state::ClusterId;
use tidelog_text::ListenerId;
use tidelog_types::{BrokerId, ErrorCode, FeatureLevels, Incarnation, TopicId};
use tokio::time::{Instant, timeout};
use tracing::{info, warn};

use super::contacts::Responses;
use super::handshake::Handshake;
use super::{formation, levels};
use crate::cluster::Cluster;
use crate::config::{Config, HostPort};
use crate::environment::Environment;
use crate::identity::{FIRST_INCARNATION, Identity};
use crate::operations::raise::SERVES_FROM;

/// The delay between attempts.
const RETRY_DELAY: Duration = Duration::from_millis(100);

/// How long to wait for all initial brokers to report the feature levels that they support. After
/// that, the cluster forms at the lowest level that serves, because a level can be raised later but
/// never lowered.
const FEATURE_LEVELS_TIMEOUT: Duration = Duration::from_secs(10);

/// The timeout of one attempt to register this broker or to form the cluster.
const ATTEMPT_TIMEOUT: Duration = Duration::from_secs(5);

/// The addresses and software version that a broker registers.
#[derive(Clone, Debug)]
pub(crate) struct Advertised {
    pub(crate) listeners: Vec<(ListenerId, HostPort)>,
    pub(crate) software: Software,
}

impl Advertised {
    /// Builds this broker's registration.
    pub(crate) fn spec(&self, config: &Config, incarnation: Incarnation) -> BrokerSpec {
        let (id, rack) = (config.broker(), config.rack.clone());
        let software = Some(self.software.clone());
        BrokerSpec { id, incarnation, rack, addresses: self.addresses(), software }
    }

    pub(super) fn addresses(&self) -> Vec<Address> {
        let address = |(name, at): &(ListenerId, HostPort)| Address {
            listener: name.to_string(),
            host: at.host.clone(),
            port: at.port,
        };
        let mut addresses: Vec<_> = self.listeners.iter().map(address).collect();
        // Sort as the metadata does, because `register` compares this list with the stored one.
        addresses.sort();
        addresses
    }
}

/// Keeps this broker's registration and its peers' addresses up to date until the broker stops.
///
/// # Errors
/// When the cluster rejects this broker. Either a broker with the same id has since joined with a
/// newer data directory, or this broker does not support the cluster's feature level.
pub(crate) async fn follow(
    cluster: Arc<Cluster>,
    config: Config,
    env: Environment,
    identity: Identity,
    advertised: Advertised,
    handshake: Arc<Handshake>,
) -> Result<(), String> {
    let begun = Instant::now();
    let mut changes = cluster.machine_changes();
    let mut forming = identity.forming;
    loop {
        let machine = Arc::clone(&changes.borrow_and_update());
        check_level_not_newer(&machine, handshake.levels(), cluster.me.broker)?;
        cluster.node.set_addresses(cluster.internal_addresses());
        let latest = Arc::clone(&machine);
        cluster.node.set_removed(Box::new(move |node| latest.has_removed(node)));
        let known = cluster.internal_addresses();
        cluster.peers.retain(|address| known.values().any(|one| one == address));
        if machine.cluster().is_some() && forming {
            let written = formation::write(&env, &config, identity.clone().formed()).await;
            written.map_err(|err| tidelog_types::with_sources(&err))?;
            forming = false;
            info!(cluster = cluster.id, "formed the cluster");
        }
        let is_done = if machine.cluster().is_none() {
            form(&cluster, &config, &env, &handshake, begun).await?;
            false
        } else {
            register(&cluster, &config, &advertised, &machine).await?
        };
        let retry_delay = if is_done { Duration::MAX } else { RETRY_DELAY };
        // Wait for the next metadata change. If forming the cluster or registering has just changed
        // the metadata, the wait ends immediately.
        if let Ok(Err(_)) = timeout(retry_delay, changes.changed()).await {
            return Ok(());
        }
    }
}

/// Fails if the metadata's feature level is newer than this broker supports. An older level is
/// accepted, because the broker may not have caught up yet.
///
/// # Errors
/// A one-line message with both levels.
pub(crate) fn check_level_not_newer(
    machine: &Machine,
    levels: FeatureLevels,
    me: BrokerId,
) -> Result<(), String> {
    let level = machine.feature_level();
    if level > levels.max { check_levels(level, levels, me) } else { Ok(()) }
}

/// Registers this broker if its registration is missing or outdated. Returns `true` if it was
/// already up to date.
async fn register(
    cluster: &Cluster,
    config: &Config,
    advertised: &Advertised,
    machine: &Machine,
) -> Result<bool, String> {
    let known = machine.broker(config.broker());
    let same = |broker: &Broker| {
        broker.node() == cluster.me
            && broker.rack == config.rack
            && broker.addresses == advertised.addresses()
            && broker.software.as_ref() == Some(&advertised.software)
    };
    if known.is_some_and(same) {
        return Ok(true);
    }
    let broker = advertised.spec(config, cluster.me.incarnation);
    let command = Command::RegisterBroker { broker };
    match cluster.propose(&command, Instant::now() + ATTEMPT_TIMEOUT).await {
        Ok(_) => {
            info!(node = %cluster.me, "registered with the controller");
            Ok(false)
        }
        Err(err) if err.error_code() == Ok(ErrorCode::InvalidRequest) => {
            Err(format!("the cluster rejected this broker: {}", err.message))
        }
        Err(err) => {
            warn!(%err, "failed to register this broker, retrying");
            Ok(false)
        }
    }
}

/// Proposes `FormCluster`, the first metadata command, if this broker is the controller.
async fn form(
    cluster: &Cluster,
    config: &Config,
    env: &Environment,
    handshake: &Handshake,
    begun: Instant,
) -> Result<(), String> {
    if cluster.controller() != Some(cluster.me) {
        return Ok(());
    }
    if levels::initial_feature_level(config, handshake)?.is_none() {
        // Some initial brokers have not reported their feature levels yet, so send the handshakes
        // again. This may not help, because those brokers may be down by now.
        Responses::collect(config, env, handshake).await;
    }
    let level = match levels::initial_feature_level(config, handshake)? {
        Some(level) => level,
        None if begun.elapsed() < FEATURE_LEVELS_TIMEOUT => return Ok(()),
        None => {
            let level = handshake.levels().min.max(SERVES_FROM);
            warn!(%level, "an initial broker did not report its feature levels, forming the cluster at the lowest level");
            level
        }
    };
    // The cluster id is a UUID, like a topic id, so reuse the parser of `TopicId`.
    let Ok(TopicId(id)) = cluster.id.parse() else { return Ok(()) };
    let spec = |one: &crate::config::InitialBroker| BrokerSpec {
        id: one.id,
        incarnation: FIRST_INCARNATION,
        rack: None,
        addresses: Vec::new(),
        software: None,
    };
    let brokers = config.initial_brokers.iter().map(spec).collect();
    let command = Command::FormCluster { cluster: ClusterId(id), level, brokers };
    if let Err(err) = cluster.propose(&command, Instant::now() + ATTEMPT_TIMEOUT).await {
        warn!(%err, "failed to form the cluster, retrying");
    }
    Ok(())
}
