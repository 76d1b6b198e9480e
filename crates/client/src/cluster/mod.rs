//! The client's connections to brokers, and its cache of cluster metadata.
//!
//! There are three ways to send a request. [`Cluster::request`] calls one broker.
//! [`Cluster::request_any`] is for reads: if one broker is slow, it also asks the next, and uses
//! the first response. [`Cluster::request_in_turn`] fails over from one broker to the next, for
//! requests that must not run concurrently.
//!
//! Every connection follows one policy. `peer` dials with a backoff per broker, `traffic` stretches
//! timeouts on long and slow links, and `binding` keeps calls within the client's own cluster.

mod authenticated;
mod binding;
mod broker_list;
mod channel;
mod connect;
mod erased;
mod failover;
mod metadata;
mod old_brokers;
mod peer;
mod peers;
mod refresh;
mod request;
mod traffic;

use std::collections::HashMap;
use std::sync::{Arc, Mutex};
use std::time::Duration;

use futures_util::future::BoxFuture;
use tidelog_proto::v1::metadata_service_client::MetadataServiceClient;
use tidelog_proto::v1::{self, DescribeClusterRequest, DescribeClusterResponse};
use tidelog_types::ErrorCode;
use tidelog_types::sync::MutexExt;
use tonic::{Response, Status};

pub(crate) use authenticated::Channel;
pub(crate) use channel::{BATCH_MESSAGE_BYTES_MAX, RESPONSE_BYTES_MAX};
pub(crate) use erased::{AnyMessage, PendingResponse};
pub(crate) use failover::{PreferredBroker, Timeouts, call};
pub(crate) use metadata::{Leader, TopicMetadata};
pub(crate) use old_brokers::OldBrokers;
pub use peers::ConnectionStats;

use crate::credentials::{Authorization, Secret};
use crate::error::Attempt;
use crate::monitor::Reporter;
use crate::{Environment, Error};
use binding::Binding;
use metadata::Metadata;
use peers::Peers;
use refresh::Refreshes;
use traffic::Traffic;

/// The address shown in errors when the request was not for a particular broker.
pub(crate) const ANY_BROKER: &str = "any";

/// The broker setting that holds the address which clients connect to.
pub(crate) const ADVERTISED_KEY: &str = "listener.client.advertised";

/// The settings of a [`crate::ClientBuilder`].
#[derive(Clone, Debug)]
pub(crate) struct ClusterConfig {
    pub(crate) bootstrap: Vec<String>,
    pub(crate) client_id: String,
    /// The client's rack, or an empty string.
    pub(crate) rack: String,
    pub(crate) cluster_id: Option<String>,
    pub(crate) follows_bootstrap: bool,
    pub(crate) connect_timeout: Duration,
    pub(crate) retries_connect: bool,
    pub(crate) renewal_timeout: Duration,
    pub(crate) request_timeout: Duration,
    pub(crate) metadata_age: Duration,
    pub(crate) uses_tls: bool,
}

impl ClusterConfig {
    pub(crate) fn new(bootstrap: Vec<String>) -> Self {
        Self {
            bootstrap,
            client_id: "tidelog-client".to_owned(),
            rack: String::new(),
            cluster_id: None,
            follows_bootstrap: true,
            connect_timeout: Duration::from_secs(4),
            retries_connect: true,
            renewal_timeout: Duration::from_secs(60),
            request_timeout: Duration::from_secs(15),
            metadata_age: Duration::from_secs(60),
            uses_tls: false,
        }
    }

    /// Returns whether the client may follow its bootstrap addresses to another cluster.
    const fn follows(&self) -> bool {
        self.follows_bootstrap && self.cluster_id.is_none()
    }
}

/// The connections and metadata shared by a client and all components built from it.
///
/// Unary requests share one connection per broker, kept in `control`. Produce and fetch streams use
/// separate connections, so that a metadata response never queues behind record data.
#[derive(derive_more::Debug)]
#[debug("Cluster {{ config: {config:?}, .. }}")]
pub(crate) struct Cluster {
    config: ClusterConfig,
    environment: Environment,
    authorization: Option<Arc<Authorization>>,
    binding: Arc<Binding>,
    peers: Peers,
    reporter: Arc<Reporter>,
    control: Mutex<HashMap<String, Channel>>,
    metadata: Metadata,
    refreshes: Refreshes,
}

pub(crate) fn metadata_client(channel: Channel) -> MetadataServiceClient<Channel> {
    MetadataServiceClient::new(channel).max_decoding_message_size(RESPONSE_BYTES_MAX)
}

/// Sends `DescribeCluster` to one broker. If that broker has not joined a cluster yet, this returns
/// a retriable error so that the caller tries another broker.
async fn describe(channel: Channel) -> Result<Response<DescribeClusterResponse>, Status> {
    let described = metadata_client(channel).describe_cluster(DescribeClusterRequest {}).await?;
    if described.get_ref().cluster_id.is_empty() {
        let waiting_for = described.into_inner().waiting_for;
        return Err(v1::Error::new(ErrorCode::ClusterNotFormed, waiting_for).into());
    }
    Ok(described)
}

impl Cluster {
    /// Creates a client's state. It sends `credentials` with every call.
    pub(crate) fn new(
        config: ClusterConfig,
        environment: Environment,
        credentials: Option<Secret>,
    ) -> Result<Arc<Self>, Error> {
        let reporter = Reporter::for_client();
        let authorize =
            |secret| Authorization::new(secret, config.renewal_timeout, Arc::clone(&reporter));
        let cluster = Arc::new_cyclic(|cluster| Self {
            authorization: credentials.map(authorize).map(Arc::new),
            binding: Arc::new(Binding::new(
                cluster.clone(),
                config.cluster_id.clone().unwrap_or_default(),
            )),
            peers: Peers::new(environment.clone(), Arc::clone(&reporter)),
            control: Mutex::default(),
            metadata: Metadata::default(),
            refreshes: Refreshes::default(),
            reporter: Arc::clone(&reporter),
            config: config.clone(),
            environment,
        });
        for address in &config.bootstrap {
            channel::endpoint(address, &config.client_id)?;
            cluster.authorization.iter().try_for_each(|_| cluster.check_private(address))?;
        }
        Ok(cluster)
    }

    /// Fails unless a secret that is sent to `address` is encrypted or stays on this machine.
    pub(crate) fn check_private(&self, address: &str) -> Result<(), Error> {
        if self.config.uses_tls || authenticated::is_loopback(address) {
            return Ok(());
        }
        Err(Error::CredentialsNeedTls { address: address.to_owned() })
    }

    pub(crate) fn environment(&self) -> &Environment {
        &self.environment
    }

    pub(crate) fn metadata(&self) -> &Metadata {
        &self.metadata
    }

    pub(crate) fn client_id(&self) -> &str {
        &self.config.client_id
    }

    pub(crate) fn rack(&self) -> &str {
        &self.config.rack
    }

    pub(crate) fn request_timeout(&self) -> Duration {
        self.config.request_timeout
    }

    /// Returns the interval between periodic metadata refreshes.
    pub(crate) fn metadata_age(&self) -> Duration {
        self.config.metadata_age
    }

    /// Returns the id of the cluster that the client belongs to.
    pub(crate) fn id(&self) -> String {
        self.binding.id()
    }

    pub(crate) const fn reporter(&self) -> &Arc<Reporter> {
        &self.reporter
    }

    pub(crate) fn connection_stats(&self) -> ConnectionStats {
        self.peers.shared.stats()
    }

    /// Returns the time that a short timeout must add for the network.
    pub(crate) fn slack(&self) -> Duration {
        self.peers.shared.slack()
    }

    fn is_bootstrap(&self, address: &str) -> bool {
        self.config.bootstrap.iter().any(|bootstrap| bootstrap == address)
    }

    /// Formats a failure to reach a broker. If the address has never worked, and the client knows it
    /// only from the metadata, the text names the setting that it comes from.
    pub(crate) fn explain(&self, error: &Error) -> String {
        match error {
            Error::Unavailable { address, .. } | Error::TimedOut { address, .. }
                if self.metadata.broker_addresses().contains(address)
                    && !self.is_bootstrap(address)
                    && !self.peers.get(address).has_responded() =>
            {
                format!("{error}; the broker advertises this address: check its {ADVERTISED_KEY}")
            }
            _ => error.to_string(),
        }
    }

    /// Returns a new, unshared channel to `address`. It connects lazily and reconnects after a
    /// failure.
    pub(crate) fn dial(&self, address: &str) -> Result<Channel, Error> {
        if self.authorization.is_some() {
            // A broker on loopback may advertise addresses that are not.
            self.check_private(address)?;
        }
        let traffic = Arc::new(Traffic::new(self.peers.get(address)));
        let transport = channel::open(&traffic, &self.config.client_id)?;
        let (authorization, binding) =
            (self.authorization.clone(), Some(Arc::clone(&self.binding)));
        Ok(Channel { transport, traffic, authorization, binding })
    }

    /// Lists the addresses to try, without duplicates: the known brokers, then the bootstrap
    /// addresses. The list starts at a random broker to spread the load. Addresses that
    /// are failing come later, and `avoid` comes last.
    pub(crate) fn addresses(&self, avoid: Option<&str>) -> Vec<String> {
        let mut addresses = self.metadata.broker_addresses();
        if !addresses.is_empty() {
            let start = self.environment.entropy.next() % addresses.len() as u64;
            addresses.rotate_left(start as usize);
        }
        let unnamed = self.config.bootstrap.iter().filter(|address| !addresses.contains(address));
        let unnamed = unnamed.cloned().collect::<Vec<_>>();
        addresses.extend(unnamed);
        let rank =
            |address: &String| (Some(address.as_str()) == avoid, self.peers.is_failing(address));
        addresses.sort_by_cached_key(rank);
        addresses
    }

    fn control(&self, address: &str) -> Result<Channel, Error> {
        if let Some(channel) = self.control.locked().get(address) {
            return Ok(channel.clone());
        }
        let channel = self.dial(address)?;
        Ok(self.control.locked().entry(address.to_owned()).or_insert(channel).clone())
    }
}

impl Drop for Cluster {
    fn drop(&mut self) {
        self.reporter.stop();
    }
}

/// Picks the error to report after every broker failed. A broker's rejection is more informative
/// than a connection failure.
pub(crate) fn best_error(failed: Vec<(String, Error)>) -> Error {
    let rejection = failed.iter().find(|(_, error)| matches!(error, Error::Refused(_)));
    rejection.map_or_else(|| unreachable(&failed), |(_, error)| error.clone())
}

fn unreachable(failed: &[(String, Error)]) -> Error {
    let tried = failed.iter().map(|(address, error)| Attempt::new(address, error)).collect();
    Error::Unreachable { tried }
}

/// Awaits the future, or never resolves if there is none.
pub(crate) async fn maybe<T>(future: &mut Option<BoxFuture<'static, T>>) -> T {
    match future {
        Some(future) => future.await,
        None => std::future::pending().await,
    }
}

/// Exponential backoff between retries.
#[derive(Clone, Copy, Debug)]
pub(crate) struct Backoff {
    next: Duration,
    max: Duration,
}

impl Backoff {
    const MIN: Duration = Duration::from_millis(20);

    /// Returns the backoff to use while looking for a partition's leader. It stays short, because
    /// an election takes only a few hundred milliseconds and metadata requests are cheap.
    pub(crate) const fn short() -> Self {
        Self { next: Self::MIN, max: Duration::from_millis(100) }
    }

    /// Returns the backoff for all retries other than the search for a partition's leader.
    pub(crate) const fn long() -> Self {
        Self { next: Self::MIN, max: Duration::from_millis(200) }
    }

    pub(crate) fn next(&mut self) -> Duration {
        let pause = self.next;
        self.next = (pause * 2).min(self.max);
        pause
    }
}
