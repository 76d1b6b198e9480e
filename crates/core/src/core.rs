//! The state that all parts of a broker share.

use std::sync::atomic::{AtomicBool, Ordering};
use std::sync::{Arc, OnceLock};
use std::time::Duration;

use futures_util::future::BoxFuture;
use tidelog_proto::v1::Error;
use tidelog_raft::{Node, RaftServer};
use tidelog_types::opaque::Opaque;
use tidelog_types::{ErrorCode, Timestamp};
use tokio::sync::watch;
use tokio::time::Instant;

use crate::auth::Authorizer;
use crate::bootstrap::handshake::Handshake;
use crate::clients::Clients;
use crate::cluster::{Cluster, Phase};
use crate::config::Config;
use crate::controller::replacement::Replacements;
use crate::counters::Counters;
use crate::environment::Environment;
use crate::features::Features;
use crate::gate::Gates;
use crate::groups::coordinator::{Lags, Sessions};
use crate::identity::Identity;
use crate::index::{self, Index};
use crate::key_placement::PlacementChecks;
use crate::limits::budget::Budget;
use crate::limits::fair::Counts;
use crate::operations::raise;
use crate::operations::stop_reservation::StopReservation;
use crate::partition::DecompressionBudget;
use crate::queue_readers::Readers;
use crate::security::Security;
use crate::transactions::coordinator::Completions;
use crate::{
    ClientMemory, FetchSessions, KafkaCounters, Limit, LimitLog, Pool, RequestCounters, Tls,
    audit_writer, limits,
};

/// A broker's shared state. It exists from startup, before the broker has found its cluster.
///
/// The state of each part is [`Opaque`], which keeps the build short.
#[derive(Debug)]
pub struct Core {
    /// The effective configuration.
    pub config: Config,
    /// The network, the disk, the clock and the randomness.
    pub env: Environment,
    pub(crate) authorizer: Arc<dyn Authorizer>,
    pub(crate) features: Box<dyn Features>,
    pub(crate) security: Opaque<Security>,
    /// The certificates of the listeners.
    pub tls: Opaque<Tls>,
    pub(crate) handshake: Opaque<Arc<Handshake>>,
    /// The Raft service for other brokers. It serves only the handshake until this broker's Raft
    /// node has started, and all Raft traffic after that.
    pub(crate) raft: Opaque<watch::Sender<RaftServer>>,
    /// The Raft node. It starts before the broker reaches [`Phase::Running`], so it must be stopped
    /// even if startup never completes.
    pub(crate) node: OnceLock<Node>,
    /// The counts of produced and fetched records.
    pub counters: Counters,
    /// Reports the limits that the broker reaches.
    pub limits: Arc<LimitLog>,
    kafka_counters: KafkaCounters,
    amqp_counters: RequestCounters,
    sqs_counters: RequestCounters,
    fetch_sessions: FetchSessions,
    /// The controller's replacements of brokers that have lost their disks.
    pub(crate) replacements: Opaque<Replacements>,
    /// The sessions of consumer group members.
    pub(crate) sessions: Opaque<Sessions>,
    /// The measured lag of consumer groups.
    pub(crate) lags: Opaque<Lags>,
    pub(crate) stop_reservation: StopReservation,
    /// The tasks that finish decided transactions.
    pub(crate) completions: Opaque<Completions>,
    /// The index of records by key and id.
    pub(crate) index: Opaque<Index>,
    /// The tasks that decide conditional and deduplicated appends.
    pub(crate) gates: Opaque<Gates>,
    /// The tasks that look for misplaced keys.
    pub(crate) placement_checks: Opaque<PlacementChecks>,
    /// The connections that read the topics of queues.
    pub(crate) queue_readers: Opaque<Readers>,
    pub(crate) clients: Opaque<Arc<Clients>>,
    client_memory: Arc<ClientMemory>,
    /// The open calls, streams and consumers, each with its limit.
    pub counts: Counts,
    /// The memory budget for produced batches that are waiting for an ack.
    pub in_flight: Pool,
    /// The memory budget for batches that were read for consumers but not sent yet.
    pub fetched: Pool,
    /// The memory budget for records that subscriptions have read but HTTP/2 has not sent yet.
    pub(crate) subscribed: Pool,
    /// The memory budget for partially received requests and large unsent responses.
    pub(crate) received: Pool,
    /// The same budget for the calls that need no credentials.
    pub(crate) open_calls_received: Arc<Budget>,
    pub(crate) decompression: DecompressionBudget,
    pub(crate) phase: Opaque<watch::Sender<Phase>>,
    /// The identity in the data directory at startup, if it already belonged to a cluster.
    pub(crate) identity: Option<Identity>,
    /// True from the start of a graceful stop, while the broker still serves and transfers
    /// leadership.
    stop_requested: AtomicBool,
    /// True once the broker is stopping and client streams should end.
    pub(crate) stopping: watch::Sender<bool>,
    /// True once connections that are still open should be closed.
    closing: watch::Sender<bool>,
}

impl Core {
    pub(crate) fn new(
        config: Config,
        env: Environment,
        identity: Option<Identity>,
        authorizer: Arc<dyn Authorizer>,
        tls: Tls,
        features: Box<dyn Features>,
    ) -> Arc<Self> {
        let handshake = Arc::new(Handshake::new(&config, env.software.levels, identity.as_ref()));
        let (in_flight, fetched) = (config.limits.in_flight_bytes, config.limits.fetch_bytes);
        let received = config.limits.receive_bytes;
        let decompression = DecompressionBudget::new(&config);
        let client_bytes = limits::client_bytes(&config) as usize;
        let fetched = Pool::new(Limit::FetchBytes, fetched.bytes());
        let limits = Arc::<LimitLog>::default();
        let client_memory =
            ClientMemory::new(client_bytes, Arc::clone(fetched.budget()), Arc::clone(&limits));
        Arc::new(Self {
            counts: Counts::new(&config),
            config,
            env,
            authorizer,
            features,
            security: Opaque::new(Security::new(&limits)),
            tls: Opaque::new(tls),
            raft: Opaque::new(watch::Sender::new(
                RaftServer::unformed(Arc::clone(&handshake) as _),
            )),
            handshake: Opaque::new(handshake),
            node: OnceLock::new(),
            counters: Counters::default(),
            kafka_counters: KafkaCounters::default(),
            amqp_counters: RequestCounters::default(),
            sqs_counters: RequestCounters::default(),
            replacements: Opaque::default(),
            sessions: Opaque::default(),
            lags: Opaque::default(),
            stop_reservation: StopReservation::default(),
            completions: Opaque::default(),
            index: Opaque::default(),
            gates: Opaque::default(),
            placement_checks: Opaque::default(),
            queue_readers: Opaque::default(),
            clients: Opaque::default(),
            in_flight: Pool::new(Limit::InFlightBytes, in_flight.bytes()),
            fetch_sessions: FetchSessions::new(Arc::clone(&client_memory)),
            client_memory,
            limits,
            fetched,
            subscribed: Pool::new(Limit::SubscribeBytes, limits::SUBSCRIBE_BYTES_MAX),
            received: Pool::new(Limit::ReceiveBytes, received.bytes()),
            open_calls_received: Budget::new(limits::OPEN_CALLS_BYTES_MAX),
            decompression,
            phase: Opaque::new(watch::Sender::new(Phase::Waiting("the other brokers".into()))),
            identity,
            stop_requested: AtomicBool::new(false),
            stopping: watch::Sender::new(false),
            closing: watch::Sender::new(false),
        })
    }

    /// The cluster, once the broker is part of one that serves.
    pub(crate) fn cluster(&self) -> Result<Arc<Cluster>, Error> {
        let cluster = self.cluster_even_if_held()?;
        match raise::reason(self, &cluster) {
            Some(reason) => Err(self.unavailable(&format!("waiting for {reason}"))),
            None => Ok(cluster),
        }
    }

    /// The cluster, for the few calls that its [raise] needs.
    pub(crate) fn cluster_even_if_held(&self) -> Result<Arc<Cluster>, Error> {
        match &*self.phase.borrow() {
            Phase::Running(cluster) => Ok(Arc::clone(cluster)),
            Phase::Waiting(_) if self.identity.is_some() => Err(self.unavailable("starting")),
            Phase::Wiped(reason) => Err(self.unavailable(&format!("waiting for {reason}"))),
            Phase::Waiting(reason) => Err(Error::new(
                ErrorCode::ClusterNotFormed,
                format!("broker {} is waiting for {reason}", self.config.broker().0),
            )
            .with_retry_after(limits::RETRY_AFTER)),
        }
    }

    /// The cluster, if there is one.
    pub(crate) fn running(&self) -> Option<Arc<Cluster>> {
        self.cluster_even_if_held().ok()
    }

    /// The broker's id.
    pub fn broker_id(&self) -> tidelog_types::BrokerId {
        self.config.broker()
    }

    /// Checks that a caller has reached the cluster that it meant. A broker that has no cluster yet
    /// passes the check, because it serves no data.
    ///
    /// # Errors
    /// `INCONSISTENT_CLUSTER_ID`. The caller is not authenticated, so the message has no id.
    pub fn check_cluster_id(&self, expected: &[u8]) -> Result<(), Error> {
        let running = self.running();
        let stored = self.identity.as_ref().filter(|identity| !identity.forming);
        let own = running.as_ref().map(|cluster| &cluster.id);
        match own.or(stored.map(|identity| &identity.cluster_id)) {
            Some(own) if own.as_bytes() != expected => Err(Error::new(
                ErrorCode::InconsistentClusterId,
                "this broker belongs to another cluster",
            )),
            _ => Ok(()),
        }
    }

    /// The reason why the broker is not ready, or `None` if it is ready.
    pub fn not_ready(&self) -> Option<String> {
        if self.stop_requested.load(Ordering::Relaxed) || self.is_stopping() {
            return Some("stopping".to_owned());
        }
        match self.cluster() {
            Err(error) => Some(error.message),
            Ok(cluster) => cluster
                .not_ready()
                .or_else(|| Some(self.security_tables().err()?.message))
                .or_else(|| self.opening()),
        }
    }

    /// The broker's progress, while it opens its replicas after a start.
    pub(crate) fn opening(&self) -> Option<String> {
        let (open, expected) = self.running()?.hosted.opening()?;
        Some(format!("broker {} has opened {open} of {expected} replicas", self.config.broker().0))
    }

    /// Whether the broker belongs to a cluster but has not loaded that cluster's metadata yet.
    pub fn is_restarting(&self) -> bool {
        let running = self.running();
        running.as_ref().is_some_and(|cluster| cluster.precedes_own_admission())
            || self.identity.is_some()
                && running.is_none_or(|cluster| cluster.machine().cluster().is_none())
    }

    /// A `BROKER_NOT_AVAILABLE` error, which makes the client try another broker. `state` is the
    /// reason to show in the message, such as "starting" or "stopping".
    pub fn unavailable(&self, state: &str) -> Error {
        let message = format!("broker {} is {state}", self.config.broker().0);
        Error::new(ErrorCode::BrokerNotAvailable, message).with_retry_after(limits::RETRY_AFTER)
    }

    /// Completes once the broker is stopping and client streams should end.
    pub fn stopped(&self) -> impl Future<Output = ()> + Send + use<> {
        until_set(self.stopping.subscribe())
    }

    /// Completes once connections should be closed.
    pub fn closed(&self) -> impl Future<Output = ()> + Send + use<> {
        until_set(self.closing.subscribe())
    }

    /// Whether the broker is stopping and client streams should end.
    pub fn is_stopping(&self) -> bool {
        *self.stopping.borrow()
    }

    /// The wall-clock time that the brokers agree on. It is this broker's own time unless that is
    /// far from the majority's, or the broker has not found its cluster yet.
    #[expect(clippy::disallowed_methods, reason = "the only reading of the uncorrected clock")]
    pub fn now(&self) -> Timestamp {
        self.node.get().map_or_else(|| self.env.node.clock.now(), Node::now)
    }

    /// The effective configuration.
    pub const fn config(&self) -> &Config {
        &self.config
    }

    /// The counters of the Kafka listener.
    pub const fn kafka_counters(&self) -> &KafkaCounters {
        &self.kafka_counters
    }

    /// The counters of the AMQP listener.
    pub const fn amqp_counters(&self) -> &RequestCounters {
        &self.amqp_counters
    }

    /// The counters of the SQS listener.
    pub const fn sqs_counters(&self) -> &RequestCounters {
        &self.sqs_counters
    }

    /// Reports the limits that the broker reaches.
    pub const fn limits(&self) -> &Arc<LimitLog> {
        &self.limits
    }

    /// The ids and the memory of Kafka clients' fetch sessions.
    pub const fn fetch_sessions(&self) -> &FetchSessions {
        &self.fetch_sessions
    }

    /// The memory of the clients' connections, calls and buffers. This handle charges the broker's own
    /// account.
    pub const fn client_memory(&self) -> &Arc<ClientMemory> {
        &self.client_memory
    }

    /// Reports the broker as not ready, transfers leadership within `timeout`, and stops Raft.
    /// If the broker is still starting, Raft keeps running until [`Core::abandon`].
    #[inline(never)]
    pub fn shut_down(self: &Arc<Self>, timeout: Duration) -> BoxFuture<'static, ()> {
        self.stop_requested.store(true, Ordering::Relaxed);
        let (core, cluster) = (Arc::clone(self), self.running());
        Box::pin(async move {
            if let Some(cluster) = cluster {
                let began = Instant::now();
                audit_writer::flush(&core, timeout / 4).await;
                cluster.node.shutdown(timeout.saturating_sub(began.elapsed())).await;
            }
        })
    }

    /// Stops Raft without notifying the other brokers, like a crash. Does nothing if Raft has
    /// already stopped.
    #[inline(never)]
    pub fn abandon(&self) -> BoxFuture<'_, ()> {
        Box::pin(async {
            if let Some(node) = self.node.get() {
                node.abandon().await;
            }
            index::close(self).await;
        })
    }

    /// Ends all streams and long polls.
    pub fn end_streams(&self) {
        self.stopping.send_replace(true);
    }

    /// Closes the connections that are still open.
    pub fn close_connections(&self) {
        self.closing.send_replace(true);
    }
}

async fn until_set(mut flag: watch::Receiver<bool>) {
    // An error means that the broker was dropped. Treat that as if the flag were set.
    let _ = flag.wait_for(|is_set| *is_set).await;
}
