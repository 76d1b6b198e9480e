//! The client's connections to brokers, and its cache of cluster metadata.
//!
//! There are three ways to send a request. [`Cluster::request`] calls one broker.
//! [`Cluster::request_any`] is for reads: if one broker is slow, it also asks the next, and uses
//! the first response. [`Cluster::request_in_turn`] fails over from one broker to the next, for
//! requests that must not run concurrently.

mod authenticated;
mod broker_list;
mod channel;
mod erased;
mod failover;
mod metadata;
mod old_brokers;
mod refresh;
mod request;

use std::collections::HashMap;
use std::fmt;
use std::sync::{Arc, Mutex};
use std::time::Duration;

use futures_util::future::BoxFuture;
use tidelog_proto::v1::metadata_service_client::MetadataServiceClient;
use tidelog_proto::v1::{self, DescribeClusterRequest, DescribeClusterResponse};
use tidelog_types::ErrorCode;
use tidelog_types::sync::MutexExt;
use tokio::time::{Instant, sleep};
use tonic::{Response, Status};

pub(crate) use authenticated::Channel;
pub(crate) use channel::{BATCH_MESSAGE_BYTES_MAX, RESPONSE_BYTES_MAX};
pub(crate) use erased::{AnyMessage, PendingResponse};
pub(crate) use failover::{PreferredBroker, Timeouts, call};
pub(crate) use metadata::{Leader, TopicMetadata};
pub(crate) use old_brokers::OldBrokers;

use crate::credentials::Authorization;
use crate::error::Attempt;
use crate::{Environment, Error};
use metadata::Metadata;
use refresh::Refreshes;

/// The address shown in errors when the request was not for a particular broker.
pub(crate) const ANY_BROKER: &str = "any";

/// The settings of a [`crate::ClientBuilder`].
#[derive(Clone, Debug)]
pub(crate) struct ClusterConfig {
    pub(crate) bootstrap: Vec<String>,
    pub(crate) client_id: String,
    /// The client's rack, or an empty string.
    pub(crate) rack: String,
    pub(crate) cluster_id: Option<String>,
    pub(crate) connect_timeout: Duration,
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
            connect_timeout: Duration::from_secs(4),
            request_timeout: Duration::from_secs(15),
            metadata_age: Duration::from_secs(60),
            uses_tls: false,
        }
    }
}

/// The connections and metadata shared by a client and all components built from it.
///
/// Unary requests share one connection per broker, kept in `control`. Produce and fetch streams use
/// separate connections, so that a metadata response never queues behind record data.
pub(crate) struct Cluster {
    config: ClusterConfig,
    environment: Environment,
    authorization: Option<Arc<Authorization>>,
    control: Mutex<HashMap<String, Channel>>,
    metadata: Metadata,
    refreshes: Refreshes,
}

/// The retry backoff while brokers are starting or the cluster is bootstrapping.
const CONNECT_PAUSE: Duration = Duration::from_millis(100);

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
    pub(crate) fn new(config: ClusterConfig, environment: Environment) -> Result<Self, Error> {
        for address in &config.bootstrap {
            channel::endpoint(address, &config.client_id)?;
        }
        Ok(Self {
            config,
            environment,
            authorization: None,
            control: Mutex::default(),
            metadata: Metadata::default(),
            refreshes: Refreshes::default(),
        })
    }

    /// Makes the client send `authorization` with every call.
    pub(crate) fn authenticate(&mut self, authorization: Authorization) -> Result<(), Error> {
        self.config.bootstrap.iter().try_for_each(|address| self.check_private(address))?;
        self.authorization = Some(Arc::new(authorization));
        Ok(())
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

    /// Fetches the initial metadata, and checks the cluster id if one is configured.
    pub(crate) async fn connect(&self) -> Result<(), Error> {
        let described = self.describe_formed(self.config.connect_timeout).await?;
        match &self.config.cluster_id {
            Some(expected) if *expected != described.cluster_id => {
                Err(Error::OtherCluster { expected: expected.clone(), found: described.cluster_id })
            }
            _ => Ok(()),
        }
    }

    /// Describes the cluster. If the brokers respond that they are still starting, or that the
    /// cluster has not formed yet, retries for up to `within`.
    async fn describe_formed(&self, within: Duration) -> Result<DescribeClusterResponse, Error> {
        let deadline = Instant::now() + within;
        let mut last_rejection = None;
        loop {
            let left = deadline.saturating_duration_since(Instant::now());
            match (self.describe(left).await, last_rejection) {
                (Err(rejection @ (Error::NotFormed { .. } | Error::Refused(_))), _)
                    if rejection.is_retriable() && Instant::now() + CONNECT_PAUSE < deadline =>
                {
                    last_rejection = Some(rejection);
                    sleep(CONNECT_PAUSE).await;
                }
                // The last attempt may have failed only because the deadline expired. Report the
                // error that a broker returned earlier, which says more about the cause.
                (Err(Error::Unreachable { .. }), Some(rejection)) => return Err(rejection),
                (described, _) => return described,
            }
        }
    }

    /// Describes the cluster through the first broker that responds, and caches the broker list.
    pub(crate) async fn describe(
        &self,
        within: Duration,
    ) -> Result<DescribeClusterResponse, Error> {
        let described = self.request_any(within, describe).await.map_err(not_formed)?;
        self.metadata.update_brokers(&described.cluster_id, &described.brokers);
        Ok(described)
    }

    /// Returns a new, unshared channel to `address`. It connects lazily and reconnects after a
    /// failure.
    pub(crate) fn dial(&self, address: &str) -> Result<Channel, Error> {
        if self.authorization.is_some() {
            // A broker on loopback may advertise addresses that are not.
            self.check_private(address)?;
        }
        let transport = channel::dial(&self.environment, address, &self.config.client_id)?;
        Ok(Channel { transport, authorization: self.authorization.clone() })
    }

    /// Lists the addresses to try, without duplicates: the known brokers, then the bootstrap
    /// addresses. The list starts at a random broker to spread the load, and `avoid` comes last.
    pub(crate) fn addresses(&self, avoid: Option<&str>) -> Vec<String> {
        let mut addresses = self.metadata.broker_addresses();
        if !addresses.is_empty() {
            let start = self.environment.entropy.next() % addresses.len() as u64;
            addresses.rotate_left(start as usize);
        }
        let unnamed = self.config.bootstrap.iter().filter(|address| !addresses.contains(address));
        let unnamed = unnamed.cloned().collect::<Vec<_>>();
        addresses.extend(unnamed);
        if let Some(at) = addresses.iter().position(|address| Some(address.as_str()) == avoid) {
            let avoided = addresses.remove(at);
            addresses.push(avoided);
        }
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

impl fmt::Debug for Cluster {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        f.debug_struct("Cluster").field("config", &self.config).finish_non_exhaustive()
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

/// Converts a `CLUSTER_NOT_FORMED` rejection to [`Error::NotFormed`].
fn not_formed(error: Error) -> Error {
    match error {
        Error::Refused(rejection) if rejection.code == Some(ErrorCode::ClusterNotFormed) => {
            Error::NotFormed { reason: rejection.message }
        }
        error => error,
    }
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
