//! The former names of public items, kept so that existing callers still compile.

#![expect(missing_docs, reason = "each deprecation note names the documented item")]

use std::collections::BTreeSet;
use std::io;
use std::time::Duration;

use tidelog_proto::v1;
use tidelog_proto::v1::raft_service_server::RaftService;
use tidelog_types::{LogIndex, NodeId, Offset, RaftGroupId};
use tokio::sync::{mpsc, watch};
use tokio_stream::Stream;
use tonic::Status;

use crate::{
    BackgroundLimits, Bootstrap, COMPACT_DECOMPRESS_BYTES_MAX, CompactionConfig, Connector, Error,
    LogStatus, Metadata, Node, Partition, PeerIdentity, QuarantineRequest, RaftServer, Read,
    ReadError, ReadPause, RecoverError, RecoveryLock, RepairError, RepairStats, ScrubConfig,
    Ticker, Watermarks, handshake,
};

#[deprecated(note = "renamed to `BackgroundLimits`")]
pub type BulkLimits = BackgroundLimits;

#[deprecated(note = "renamed to `Ticker`")]
pub type Cadence = Ticker;

#[deprecated(note = "renamed to `CompactionConfig`")]
pub type Compacting = CompactionConfig;

#[deprecated(note = "renamed to `Bootstrap`")]
pub type Founding = Bootstrap;

#[deprecated(note = "renamed to `PeerIdentity`")]
pub type Introduction = PeerIdentity;

#[deprecated(note = "renamed to `RepairStats`")]
pub type Refilled = RepairStats;

#[deprecated(note = "renamed to `ScrubConfig`")]
pub type Scrubbing = ScrubConfig;

#[deprecated(note = "renamed to `LogStatus`")]
pub type Standing = LogStatus;

#[deprecated(note = "renamed to `QuarantineRequest`")]
pub type SteppedOut = QuarantineRequest;

#[deprecated(note = "renamed to `RecoveryLock`")]
pub type Turn = RecoveryLock;

#[deprecated(note = "renamed to `Watermarks`")]
pub type View = Watermarks;

#[deprecated(note = "renamed to `COMPACT_DECOMPRESS_BYTES_MAX`")]
pub const COMPACT_INFLATE_BYTES_MAX: usize = COMPACT_DECOMPRESS_BYTES_MAX;

#[deprecated(note = "renamed to `handshake`")]
pub async fn introduce(
    connector: &dyn Connector,
    address: &str,
    me: &PeerIdentity,
) -> io::Result<PeerIdentity> {
    handshake(connector, address, me).await
}

impl Node {
    #[deprecated(note = "renamed to `ticker`")]
    #[must_use]
    pub fn cadence(&self) -> Ticker {
        self.ticker()
    }

    #[deprecated(note = "renamed to `skewed_clocks`")]
    #[must_use]
    pub fn clocks_off(&self) -> BTreeSet<NodeId> {
        self.skewed_clocks()
    }

    #[deprecated(note = "renamed to `quarantine_requests`")]
    #[must_use]
    pub fn stepping_out(&self) -> Option<mpsc::Receiver<QuarantineRequest>> {
        self.quarantine_requests()
    }

    #[deprecated(note = "renamed to `quarantine`")]
    pub async fn step_out(&self, group: RaftGroupId) -> Result<bool, Error> {
        self.quarantine(group).await
    }

    #[deprecated(note = "renamed to `delete_replica`")]
    pub async fn give_up(&self, group: RaftGroupId, released: LogIndex) -> Result<(), Error> {
        self.delete_replica(group, released).await
    }

    #[deprecated(note = "renamed to `repair`")]
    pub async fn refill(
        &self,
        group: RaftGroupId,
        voters: &[NodeId],
    ) -> Result<RepairStats, RepairError> {
        self.repair(group, voters).await
    }

    #[deprecated(note = "renamed to `connect_to_callers`")]
    pub fn call_back(&self) {
        self.connect_to_callers();
    }

    #[deprecated(note = "renamed to `log_status`")]
    #[must_use]
    pub fn standing(&self, group: RaftGroupId) -> Option<LogStatus> {
        self.log_status(group)
    }

    #[deprecated(note = "renamed to `fence_nodes`")]
    pub async fn shut_out(&self, lost: &BTreeSet<NodeId>) -> Result<(), RecoverError> {
        self.fence_nodes(lost).await
    }

    #[deprecated(note = "renamed to `lock_recovery`")]
    pub fn take_turn(&self, within: Duration) -> Result<RecoveryLock, RecoverError> {
        self.lock_recovery(within)
    }

    #[deprecated(note = "renamed to `fenced_by_peer`")]
    #[must_use]
    pub fn cast_out(&self) -> watch::Receiver<Option<String>> {
        self.fenced_by_peer()
    }
}

impl Partition {
    #[deprecated(note = "renamed to `watch_watermarks`")]
    #[must_use]
    pub fn view(&self) -> watch::Receiver<Watermarks> {
        self.watch_watermarks()
    }

    #[deprecated(note = "renamed to `watermarks`")]
    #[must_use]
    pub fn now(&self) -> Watermarks {
        self.watermarks()
    }

    #[deprecated(note = "renamed to `read_throttled`")]
    pub async fn read_giving_way(
        &self,
        pause: &mut ReadPause,
        from: Offset,
        bytes_max: usize,
    ) -> Result<Read, ReadError> {
        self.read_throttled(pause, from, bytes_max).await
    }
}

impl Metadata {
    #[deprecated(note = "renamed to `has_leader`")]
    #[must_use]
    pub fn is_led(&self) -> bool {
        self.has_leader()
    }
}

impl RaftServer {
    #[deprecated(note = "renamed to `serve_exchange`")]
    pub async fn converse(
        &self,
        incoming: impl Stream<Item = Result<v1::ExchangeRequest, Status>> + Send + Unpin + 'static,
    ) -> Result<<Self as RaftService>::ExchangeStream, Status> {
        self.serve_exchange(incoming).await
    }
}
