//! The state that all parts of a broker share.

use std::sync::Arc;
use std::sync::atomic::{AtomicBool, Ordering};

use tidelog_proto::v1::Error;
use tidelog_types::ErrorCode;
use tokio::sync::{Semaphore, watch};

use crate::access::{Access, AllowAll};
use crate::budget::Budget;
use crate::cluster::Cluster;
use crate::config::Config;
use crate::counters::Counters;
use crate::environment::Environment;
use crate::groups::{Lags, Sessions};
use crate::limits;

/// A broker's shared state. It exists from startup, before the broker has found its cluster.
#[derive(Debug)]
pub(crate) struct Core {
    pub(crate) config: Config,
    pub(crate) env: Environment,
    pub(crate) access: Arc<dyn Access>,
    pub(crate) counters: Counters,
    /// The sessions of consumer group members.
    pub(crate) sessions: Sessions,
    /// The measured lag of consumer groups.
    pub(crate) lags: Lags,
    /// The budget for batches that are waiting for an ack.
    pub(crate) in_flight: Arc<Budget>,
    /// The budget for batches that were read for consumers.
    pub(crate) fetched: Arc<Budget>,
    /// The budget for partially received requests and large unsent responses.
    pub(crate) received: Arc<Budget>,
    /// Slots for decompressing large batches and batches for `FetchRecords`.
    pub(crate) inflating: Arc<Semaphore>,
    /// Slots for validating small compressed batches.
    pub(crate) searching: Arc<Semaphore>,
    pub(crate) phase: watch::Sender<Phase>,
    /// Whether the data directory already belonged to a cluster when the broker started.
    was_member: bool,
    /// True from the start of a graceful stop, while the broker still serves and transfers leadership.
    pub(crate) stop_requested: AtomicBool,
    /// True once streams should end.
    pub(crate) stopping: watch::Sender<bool>,
    /// True once connections that are still open should be closed.
    pub(crate) closing: watch::Sender<bool>,
}

/// Whether the broker has found its cluster.
#[derive(Clone, Debug)]
pub(crate) enum Phase {
    /// The broker has no cluster yet. The text says what it is waiting for.
    Waiting(Arc<str>),
    /// The broker is part of a cluster.
    Running(Arc<Cluster>),
}

impl Core {
    pub(crate) fn new(config: Config, env: Environment, was_member: bool) -> Arc<Self> {
        let (in_flight, fetched) = (config.limits.in_flight_bytes, config.limits.fetch_bytes);
        let received = config.limits.receive_bytes;
        let validations_max = limits::validations_max(&config);
        Arc::new(Self {
            config,
            env,
            access: Arc::new(AllowAll),
            counters: Counters::default(),
            sessions: Sessions::default(),
            lags: Lags::default(),
            in_flight: Budget::new(in_flight.bytes()),
            fetched: Budget::new(fetched.bytes()),
            received: Budget::new(received.bytes()),
            inflating: Arc::new(Semaphore::new(limits::INFLATING_MAX)),
            searching: Arc::new(Semaphore::new(validations_max)),
            phase: watch::Sender::new(Phase::Waiting("the other brokers".into())),
            was_member,
            stop_requested: AtomicBool::new(false),
            stopping: watch::Sender::new(false),
            closing: watch::Sender::new(false),
        })
    }

    /// The cluster, once the broker is part of one.
    pub(crate) fn cluster(&self) -> Result<Arc<Cluster>, Error> {
        match &*self.phase.borrow() {
            Phase::Running(cluster) => Ok(Arc::clone(cluster)),
            Phase::Waiting(_) if self.was_member => Err(self.unavailable("starting")),
            Phase::Waiting(reason) => Err(Error::new(
                ErrorCode::ClusterNotFormed,
                format!("broker {} is waiting for {reason}", self.config.broker().0),
            )
            .with_retry_after(limits::RETRY_AFTER)),
        }
    }

    /// The cluster, if there is one.
    pub(crate) fn running(&self) -> Option<Arc<Cluster>> {
        self.cluster().ok()
    }

    /// The reason why the broker is not ready, or `None` if it is ready.
    pub(crate) fn not_ready(&self) -> Option<String> {
        if self.stop_requested.load(Ordering::Relaxed) || *self.stopping.borrow() {
            return Some("stopping".to_owned());
        }
        match self.cluster() {
            Err(error) => Some(error.message),
            Ok(cluster) => cluster.not_ready(),
        }
    }

    /// Whether the broker belongs to a cluster but has not loaded that cluster's metadata yet.
    pub(crate) fn is_restarting(&self) -> bool {
        self.was_member
            && self.running().is_none_or(|cluster| cluster.machine().cluster().is_none())
    }

    /// The error that sends a client to another broker while this one is "starting" or "stopping".
    pub(crate) fn unavailable(&self, state: &str) -> Error {
        let message = format!("broker {} is {state}", self.config.broker().0);
        Error::new(ErrorCode::BrokerNotAvailable, message).with_retry_after(limits::RETRY_AFTER)
    }

    /// Completes once streams should end.
    pub(crate) fn stopped(&self) -> impl Future<Output = ()> + Send + use<> {
        until_set(self.stopping.subscribe())
    }

    /// Completes once connections should be closed.
    pub(crate) fn closed(&self) -> impl Future<Output = ()> + Send + use<> {
        until_set(self.closing.subscribe())
    }
}

async fn until_set(mut flag: watch::Receiver<bool>) {
    // An error means that the broker was dropped, which counts as well.
    let _ = flag.wait_for(|is_set| *is_set).await;
}
