//! The services that a node provides to its gRPC server.

use std::sync::Arc;
use std::sync::atomic::Ordering;

use futures_util::future::BoxFuture;
use tidelog_log::Log;
use tidelog_log::disk::Measurement;
use tidelog_proto::v1;
use tidelog_types::sync::MutexExt;
use tidelog_types::{DiskUsage, RaftGroupId, Timestamp};
use tonic::Status;

use super::Shared;
use super::disk_monitor::lacks_inodes;
use crate::environment::executor::Executor;
use crate::link::heartbeat_tracker::HeartbeatTracker;
use crate::link::peer::Pace;
use crate::link::peers::Peers;
use crate::link::server::{Host, RequestHandler};
use crate::replica::completeness::Completeness;
use crate::store::disk_space::{DiskSpace, StorageFault};
use crate::store::space_budget::SpaceBudget;

impl Host for Shared {
    fn heartbeats(&self) -> &HeartbeatTracker {
        &self.heartbeats
    }

    fn peers(&self) -> &Peers {
        &self.peers
    }

    fn handler(&self, group: RaftGroupId) -> Option<Arc<dyn RequestHandler>> {
        self.replica(group).map(|replica| replica as _)
    }

    fn executor(&self) -> Arc<dyn Executor> {
        Arc::clone(&self.env.executor)
    }

    fn catch_up_log(&self, group: RaftGroupId) -> Option<Arc<Log>> {
        self.behind.find(group)
    }

    fn survey(
        &self,
        asked: v1::SurveyRequest,
    ) -> BoxFuture<'_, Result<v1::SurveyResponse, Status>> {
        Box::pin(self.serve_survey(asked))
    }

    fn storage_fault(&self) -> Option<StorageFault> {
        let measured = *self.measured.borrow();
        let metadata = self.replica(RaftGroupId::METADATA);
        match self.space() {
            DiskSpace::Hangs => Some(StorageFault::Hangs),
            _ if measured.is_some_and(|it| lacks_inodes(&it, self.config.free_min)) => {
                Some(StorageFault::NoInodes)
            }
            DiskSpace::Enough => metadata?.failure().map(|_| StorageFault::MetadataFailed),
            DiskSpace::Low | DiskSpace::VeryLow | DiskSpace::Full => Some(StorageFault::LowSpace),
        }
    }

    fn is_clock_suspect(&self) -> bool {
        self.clocks.is_suspect()
    }

    fn disk_usage(&self) -> Option<DiskUsage> {
        let Measurement { free, used, file_system, .. } = (*self.measured.borrow())?;
        let total = used?.saturating_add(free);
        Some(DiskUsage { total, free, reserve: self.config.free_min, file_system })
    }

    fn budget(&self) -> &Arc<SpaceBudget> {
        &self.budget
    }

    fn is_complete(&self, group: RaftGroupId) -> bool {
        let is_intact = self.scrubber.unrepaired().iter().all(|(other, _)| *other != group);
        self.replica(group).is_some_and(|replica| {
            is_intact
                && replica.failure().is_none()
                && replica.completeness() == Completeness::Complete
        })
    }

    fn is_restarting(&self) -> bool {
        self.is_closing.load(Ordering::SeqCst) || self.is_opening.load(Ordering::Relaxed)
    }

    fn pace(&self) -> Pace {
        *self.pace.locked()
    }

    fn clock(&self) -> Timestamp {
        self.clocks.own()
    }

    fn space(&self) -> DiskSpace {
        *self.space.borrow()
    }
}
