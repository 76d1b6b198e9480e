//! The connection to one peer, and its failure detector.
//!
//! The node detects a failure sooner than an election timeout would. A crashed process closes its
//! connections and refuses new ones. A frozen or partitioned process stops responding to probes.

mod connecting;

use crate::store::disk_space::StorageFault;
use std::collections::BTreeSet;
use std::sync::atomic::{AtomicU64, Ordering};
use std::sync::{Arc, Mutex, RwLock};
use std::time::Duration;

use tidelog_proto::v1::raft_request::Body as RequestBody;
use tidelog_proto::v1::raft_response::Body as ResponseBody;
use tidelog_proto::v1::{Probe, RaftResponse, StreamHello};
use tidelog_types::sync::{MutexExt, RwLockExt};
use tidelog_types::{DiskUsage, NodeId, Timestamp};
use tokio::sync::{Semaphore, mpsc, watch};
use tokio::time::{Instant, timeout};
use tonic::transport::Channel;
use tracing::{debug, info};

use super::channel::LastRead;
use super::reachability::Reachability;
use super::round_trips::{EXTENSION_MAX, RoundTrips};
use super::session::Session;
use crate::environment::hooks::Hooks;
use crate::environment::ticker::Ticker;

/// The liveness of a peer.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub enum PeerStatus {
    /// This node has not contacted the peer since it started.
    Unknown,
    /// The peer responds to probes.
    Live,
    /// The peer refuses connections or has stopped responding to probes.
    Dead,
}

/// The Raft groups that a peer's version accepts in a coalesced heartbeat.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub(crate) enum Coalescing {
    Never,
    Idle,
    All,
}

/// How much a node stalls, and whether that makes it far slower than its peers.
#[derive(Clone, Copy, Debug, Default)]
pub(crate) struct Pace {
    pub(crate) stalled_percent: u32,
    pub(crate) is_slow: bool,
}

/// The threshold, in milliseconds, for detecting a jump of a peer's wall clock. Each time that the
/// peer reports is compared with its previous report plus the time elapsed since.
const CLOCK_JUMP_MS: i64 = 60 * 1000;

/// The timing of the failure detector.
#[derive(Clone, Copy, Debug)]
pub(crate) struct Probing {
    /// The interval between probes.
    pub(crate) every: Duration,
    /// A connected peer is considered dead after this much silence, unless it is busy.
    pub(crate) missed: Duration,
    /// Makes the probes to all peers fire at the same moment, so that the process wakes only once.
    pub(crate) ticker: Ticker,
}

/// How long messages from a dead process may keep arriving after its death was detected.
const DEATH_GRACE: Duration = Duration::from_millis(200);

/// How many reads of records may share the link from one peer. More would delay its other responses.
const RECORD_READS_MAX: usize = 2;

/// The two live connections to a peer, and their multiplexed streams.
#[derive(Clone, Debug)]
pub(crate) struct Connection {
    pub(crate) appends: Arc<Session>,
    pub(crate) control: Arc<Session>,
    /// The channel of `control`, for small calls.
    pub(crate) channel: Channel,
    /// The channel of `appends`, for snapshots and reads of the log.
    pub(crate) bulk: Channel,
    last_read: LastRead,
}

/// Another broker, as this node sees it.
#[derive(Debug)]
pub(crate) struct Peer {
    hello: StreamHello,
    node: NodeId,
    connection: watch::Sender<Option<Connection>>,
    status: watch::Sender<PeerStatus>,
    address: watch::Sender<Option<String>>,
    observed: Mutex<Observed>,
    sinks: Arc<Sinks>,
    pub(super) record_reads: Semaphore,
}

/// The channels and counters through which the connection tasks of all peers report events to the
/// node.
#[derive(Debug)]
pub(super) struct Sinks {
    /// Receives the id of each peer that fails. This is a queue, because a watch channel could miss
    /// a failure if the peer came back immediately.
    pub(super) deaths: mpsc::UnboundedSender<NodeId>,
    /// Receives a peer's error message when that peer refuses to talk to this node, which was
    /// declared permanently lost.
    pub(super) fenced_by_peer: watch::Sender<Option<String>>,
    /// Incremented when a peer's clock jumps or the set of brokers changes.
    pub(super) clock_changes: AtomicU64,
    pub(super) reachability: Arc<Reachability>,
    /// The peers that last reported less free space than their `free_min`.
    pub(super) below_free_min: RwLock<BTreeSet<NodeId>>,
    pub(super) hooks: Hooks,
}

/// What this node has learned about a peer.
#[derive(Debug, Default)]
struct Observed {
    /// The address that the peer advertised when it connected to this node.
    advertised: Option<String>,
    /// When the peer was last found dead or restarted.
    lost: Option<Instant>,
    /// The peer's last reported wall clock, and when it was received.
    clock: Option<(Timestamp, Instant)>,
    restarted: Option<Instant>,
    /// `None` until the peer reports it on the current connection.
    coalesces: Option<Coalescing>,
    is_restarting: bool,
    pace: Pace,
    round_trips: RoundTrips,
    disk: Option<DiskUsage>,
    storage_fault: Option<StorageFault>,
    rejects_records: bool,
    clock_in_doubt: bool,
    cannot_reach_us: bool,
}

impl Peer {
    /// Creates a peer that is not connected yet. [`Peer::run`] connects it.
    pub(super) fn new(hello: StreamHello, node: NodeId, sinks: Arc<Sinks>) -> Arc<Self> {
        let (connection, address, observed) = Default::default();
        let status = watch::Sender::new(PeerStatus::Unknown);
        let record_reads = Semaphore::new(RECORD_READS_MAX);
        Arc::new(Self { hello, node, connection, status, address, observed, sinks, record_reads })
    }

    /// The peer's node id.
    pub(crate) fn node(&self) -> NodeId {
        self.node
    }

    /// The identity that this node sends when it opens a stream to the peer.
    pub(crate) fn hello(&self) -> StreamHello {
        self.hello.clone()
    }

    /// Closes the connection. The caller must first stop the task in [`Peer::run`] or clear the
    /// peer's address, or that task will reconnect.
    pub(crate) fn close(&self) {
        if let Some(connection) = self.connection() {
            connection.control.close();
            connection.appends.close();
        }
        self.connection.send_replace(None);
    }

    /// Sets the peer's registered address. `None` stops connection attempts.
    pub(crate) fn set_address(&self, address: Option<String>) {
        self.address.send_if_modified(|known| std::mem::replace(known, address) != *known);
    }

    /// Marks a peer that was never reached as dead. Without an address it would stay unknown, and
    /// leaders would keep reading entries for it.
    pub(crate) fn presume_dead(&self) {
        let mark = |status: &mut PeerStatus| {
            let is_unknown = *status == PeerStatus::Unknown;
            if is_unknown {
                *status = PeerStatus::Dead;
            }
            is_unknown
        };
        if self.status.send_if_modified(mark) {
            self.report_death();
        }
    }

    /// Records the address that the peer advertised.
    pub(crate) fn set_advertised(&self, address: &str) {
        self.observed.locked().advertised = Some(address.to_owned());
    }

    /// Watches the peer's liveness.
    pub(crate) fn status(&self) -> watch::Receiver<PeerStatus> {
        self.status.subscribe()
    }

    /// The live connection, if there is one.
    pub(crate) fn connection(&self) -> Option<Connection> {
        self.connection.borrow().clone()
    }

    /// Waits until the connection with the replication stream `appends` is no longer the live one.
    pub(crate) async fn disconnected(&self, appends: &Arc<Session>) {
        let is_other = |now: &Option<Connection>| {
            now.as_ref().is_none_or(|now| !Arc::ptr_eq(&now.appends, appends))
        };
        // The channel cannot close, because `self` owns its sender.
        let _ = self.connection.subscribe().wait_for(is_other).await;
    }

    /// Waits for a live connection.
    pub(crate) async fn connected(&self) -> Option<Connection> {
        self.connection.subscribe().wait_for(Option::is_some).await.ok()?.clone()
    }

    /// Sends one request on the control stream. Returns `None` if there is no connection or the
    /// peer does not respond within `wait_max`.
    pub(crate) async fn call(
        &self,
        group: Vec<u8>,
        body: RequestBody,
        wait_max: Duration,
    ) -> Option<ResponseBody> {
        let control = self.connection()?.control;
        timeout(wait_max, control.call(group, body)).await.ok()?.ok()?.body
    }

    /// Whether the peer responds to a probe within `wait_max`.
    pub(super) async fn responds(&self, wait_max: Duration) -> bool {
        self.call(Vec::new(), self.probe(), wait_max).await.is_some()
    }

    fn probe(&self) -> RequestBody {
        RequestBody::Probe(Probe { reachability: Some(self.sinks.reachability.own_report()) })
    }

    /// The disk in the peer's last probe response.
    pub(super) fn disk(&self) -> Option<DiskUsage> {
        self.observed.locked().disk
    }

    /// The fault in the peer's last probe response.
    pub(crate) fn storage_fault(&self) -> Option<StorageFault> {
        self.observed.locked().storage_fault
    }

    /// Whether the peer's last probe response reported a disk that takes no replicated records.
    pub(crate) fn rejects_records(&self) -> bool {
        self.observed.locked().rejects_records
    }

    /// Whether the peer reported a storage fault or a possibly skewed clock, or that it is slow
    /// or restarting.
    pub(crate) fn is_unfit_to_lead(&self) -> bool {
        let observed = self.observed.locked();
        observed.storage_fault.is_some()
            || observed.clock_in_doubt
            || observed.is_restarting
            || observed.pace.is_slow
    }

    pub(super) fn is_restarting(&self) -> bool {
        self.observed.locked().is_restarting
    }

    /// Extends a timeout for the peer's response while the peer is busy.
    pub(crate) fn extend(&self, timeout: Duration) -> Duration {
        let observed = self.observed.locked();
        if observed.is_restarting {
            timeout * EXTENSION_MAX
        } else {
            observed.round_trips.extend(timeout)
        }
    }

    pub(crate) fn pace(&self) -> Pace {
        self.observed.locked().pace
    }

    /// When the peer was last found dead or restarted.
    pub(crate) fn lost(&self) -> Option<Instant> {
        self.observed.locked().lost
    }

    /// When this node last noticed that the peer had restarted.
    pub(crate) fn restarted(&self) -> Option<Instant> {
        self.observed.locked().restarted
    }

    /// The network's round trip to the peer, while it is connected.
    pub(super) fn round_trip(&self) -> Option<Duration> {
        self.observed.locked().round_trips.shortest()
    }

    /// Estimates the peer's wall clock from its last report, if any.
    pub(crate) fn clock(&self) -> Option<Timestamp> {
        let (reported, at) = self.observed.locked().clock?;
        Some(Timestamp(reported.0.saturating_add(at.elapsed().as_millis() as i64)))
    }

    /// Whether the peer supports coalesced heartbeats. `None` unless it is live and has reported
    /// that on the current connection.
    pub(crate) fn supports_coalescing(&self) -> Option<Coalescing> {
        let support = self.observed.locked().coalesces;
        support.filter(|_| *self.status.borrow() == PeerStatus::Live)
    }

    /// Processes a probe response. `run` remembers the random id that the peer's process chose at
    /// startup. If the response has a different id, the peer has restarted. That counts as a
    /// failure of the peer, however quick the restart was.
    fn record_probe(&self, response: &RaftResponse, run: &mut Option<u64>) {
        let Some(ResponseBody::Probe(reply)) = &response.body else { return };
        self.observed.locked().disk = reply.disk.map(|disk| DiskUsage {
            total: disk.total_bytes,
            free: disk.free_bytes,
            reserve: disk.reserve_bytes,
            file_system: disk.file_system,
        });
        self.observed.locked().storage_fault =
            reply.low_on_space.then(|| StorageFault::from_proto(reply.storage_fault()));
        self.observed.locked().rejects_records = reply.rejects_records;
        match reply.below_free_min.unwrap_or(reply.rejects_records) {
            true => self.sinks.below_free_min.write_locked().insert(self.node),
            false => self.sinks.below_free_min.write_locked().remove(&self.node),
        };
        self.observed.locked().clock_in_doubt = reply.clock_in_doubt;
        let before = self.clock();
        let clock = (reply.clock_ms > 0).then(|| (Timestamp(reply.clock_ms), Instant::now()));
        self.observed.locked().clock = clock;
        let is_steady = match (before, clock) {
            (Some(before), Some((now, _))) => (now.0 - before.0).abs() < CLOCK_JUMP_MS,
            (before, now) => before.is_none() && now.is_none(),
        };
        if !is_steady {
            self.sinks.clock_changes.fetch_add(1, Ordering::Relaxed);
        }
        self.observed.locked().coalesces = Some(match (reply.beats, reply.beats_for_all) {
            (false, _) => Coalescing::Never,
            (true, false) => Coalescing::Idle,
            (true, true) => Coalescing::All,
        });
        self.observed.locked().is_restarting = reply.is_restarting;
        self.observed.locked().pace =
            Pace { stalled_percent: reply.stalled_percent, is_slow: reply.is_slow };
        if run.replace(reply.run).is_some_and(|before| before != reply.run) {
            info!(node = %self.node, "peer restarted");
            self.observed.locked().restarted = Some(Instant::now());
            self.report_death();
        }
        self.sinks.reachability.record(self.node, reply.reachability.as_ref());
        let cannot_reach_us = self.sinks.reachability.reported_us_unreachable(self.node).is_some();
        // If the peer cannot connect to this node, it cannot replicate to this node either. Report
        // the peer as failed, so that the Raft groups that it leads can fail over.
        let could_reach_us =
            !std::mem::replace(&mut self.observed.locked().cannot_reach_us, cannot_reach_us);
        if could_reach_us && cannot_reach_us {
            debug!(node = %self.node, "peer cannot connect to this broker");
            self.report_death();
        }
    }

    /// Whether this peer, the leader of some Raft group, should be replaced. `heard` is when its
    /// last message for that Raft group arrived. Returns `true` if the peer has since died or
    /// become unable to connect to this node, or if it has sent nothing for `wait_max`.
    pub(crate) fn is_gone(&self, heard: Option<Instant>, wait_max: Duration) -> bool {
        let is_dead = *self.status.borrow() == PeerStatus::Dead;
        let lost = self.observed.locked().lost;
        // Messages that the peer sent before it died can arrive after we detect the death.
        let grace = if is_dead { DEATH_GRACE } else { Duration::ZERO };
        let has_died = lost.is_some_and(|lost| match heard {
            Some(heard) => lost + grace > heard,
            None => is_dead,
        });
        let is_cut_off = self.sinks.reachability.reported_us_unreachable(self.node) > heard;
        // A missing connection alone doesn't count as a failure: the reconnect in progress will
        // soon show whether the peer is dead.
        has_died || is_cut_off || self.silence().is_some_and(|silence| silence >= wait_max)
    }

    /// The time since the peer's last response, if there is a connection.
    pub(super) fn silence(&self) -> Option<Duration> {
        let connection = self.connection.borrow();
        let Connection { control, appends, .. } = connection.as_ref()?;
        Some(control.last_heard().max(appends.last_heard()).elapsed())
    }

    fn report_death(&self) {
        self.observed.locked().lost = Some(Instant::now());
        // This fails only while the node is stopping.
        let _ = self.sinks.deaths.send(self.node);
    }

    fn set_status(&self, status: PeerStatus) {
        self.sinks.reachability.set_status(self.node, status);
        if self.status.send_if_modified(|known| std::mem::replace(known, status) != status) {
            info!(node = %self.node, ?status, "peer status changed");
            if status == PeerStatus::Dead {
                self.report_death();
            }
        }
    }
}
