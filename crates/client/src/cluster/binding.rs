//! Ties a client to the cluster that has responded at its bootstrap address.
//!
//! Every call carries that cluster's id, and brokers of other clusters refuse it. So an advertised
//! address never leads the client to another cluster. A bootstrap address may, after a restore or a
//! failover, but only when no broker of the old cluster responds any more.

use std::io;
use std::sync::{Arc, Mutex, Weak};
use std::time::Duration;

use futures_util::future::join_all;
use tidelog_proto::v1::DescribeClusterResponse;
use tidelog_types::sync::MutexExt;
use tokio::sync::watch;
use tokio::time::{Instant, sleep};
use tonic::codegen::http::HeaderValue;

use super::peer::Peer;
use super::{Channel, Cluster, describe};
use crate::Error;
use crate::monitor::EventKind;

/// How long the old cluster must be unreachable before the client follows its bootstrap address.
const SILENCE_MIN: Duration = Duration::from_secs(3);
const PROBE_TIMEOUT: Duration = Duration::from_secs(1);
const PROBE_INTERVAL: Duration = Duration::from_millis(250);

/// The cluster that a client belongs to.
#[derive(Debug)]
pub(super) struct Binding {
    cluster: Weak<Cluster>,
    id: Mutex<String>,
    /// Whether a task is finding out if the client must switch.
    is_checking: watch::Sender<bool>,
    checked_at: Mutex<Option<Instant>>,
}

impl Binding {
    pub(super) fn new(cluster: Weak<Cluster>, id: String) -> Self {
        Self {
            cluster,
            id: Mutex::new(id),
            is_checking: watch::Sender::new(false),
            checked_at: Mutex::default(),
        }
    }

    /// The cluster's id, which is empty until the client has connected or is pinned.
    pub(super) fn id(&self) -> String {
        self.id.locked().clone()
    }

    pub(super) fn bind(&self, id: &str) {
        id.clone_into(&mut self.id.locked());
    }

    pub(super) fn header(&self) -> Option<HeaderValue> {
        HeaderValue::from_str(&self.id.locked()).ok().filter(|id| !id.is_empty())
    }

    /// Handles a refusal by a broker of another cluster, and returns the call's error.
    pub(super) fn on_refusal(self: Arc<Self>, peer: &Peer) -> Error {
        let cluster = self.cluster.upgrade();
        let is_bootstrap = cluster.as_ref().is_some_and(|it| it.is_bootstrap(&peer.address));
        let error = Error::WrongAddress { address: peer.address.clone(), is_bootstrap };
        peer.fail(io::ErrorKind::AddrNotAvailable, error.to_string());
        if let Some(cluster) = cluster.filter(|cluster| is_bootstrap && cluster.config.follows())
            && self.checked_at.locked().is_none_or(|at| at.elapsed() >= SILENCE_MIN)
            && !self.is_checking.send_replace(true)
        {
            let check = Check(self);
            tokio::spawn(async move {
                cluster.follow_bootstrap().await;
                drop(check);
            });
        }
        error
    }

    /// Waits for the check in progress, if any. Returns whether the client has switched.
    pub(super) async fn has_switched_from(&self, id: &str) -> bool {
        // `wait_for` cannot fail, because `self` keeps the sender alive.
        let _ = self.is_checking.subscribe().wait_for(|is_checking| !is_checking).await;
        *self.id.locked() != id
    }
}

/// Ends a check, however its task ends.
struct Check(Arc<Binding>);

impl Drop for Check {
    fn drop(&mut self) {
        *self.0.checked_at.locked() = Some(Instant::now());
        self.0.is_checking.send_replace(false);
    }
}

impl Cluster {
    async fn follow_bootstrap(&self) {
        let deadline = Instant::now() + SILENCE_MIN;
        while Instant::now() < deadline {
            let probe = async |address: String| {
                let response = self.attempt(&address, PROBE_TIMEOUT, describe).await;
                // A broker that is starting, or denies the call, still belongs to the old cluster.
                response.is_ok() || response.is_err_and(|error| is_from_own_broker(&error))
            };
            if join_all(self.addresses(None).into_iter().map(probe)).await.contains(&true) {
                return;
            }
            sleep(PROBE_INTERVAL).await;
        }
        let Some(new) = self.describe_bootstrap().await else { return };
        let old = self.binding.id();
        if new.cluster_id != old {
            self.binding.bind(&new.cluster_id);
            self.metadata.reset(&new.brokers);
            let detail = format_args!("cluster {old} was replaced by {}", new.cluster_id);
            self.reporter.report(EventKind::ClusterChanged, detail);
        }
    }

    /// Describes the cluster that the bootstrap addresses lead to, whichever it is. Returns `None`
    /// if they lead to several.
    pub(super) async fn describe_bootstrap(&self) -> Option<DescribeClusterResponse> {
        let ask = async |address: &String| {
            let channel = Channel { binding: None, ..self.dial(address).ok()? };
            let described = channel.wait(PROBE_TIMEOUT * 2, describe(channel.clone())).await;
            Some(described.ok()?.ok()?.into_inner())
        };
        let mut responses =
            join_all(self.config.bootstrap.iter().map(ask)).await.into_iter().flatten();
        let first = responses.next()?;
        responses.all(|other| other.cluster_id == first.cluster_id).then_some(first)
    }
}

fn is_from_own_broker(error: &Error) -> bool {
    matches!(error, Error::Refused(_))
        && error.code() != Some(tidelog_types::ErrorCode::ClusterNotFormed)
}
