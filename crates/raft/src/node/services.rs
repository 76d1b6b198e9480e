//! The services that a node provides to its gRPC server and to its replicas.

use std::collections::BTreeSet;
use std::sync::Arc;

use futures_util::future::BoxFuture;
use tidelog_log::Log;
use tidelog_proto::v1;
use tidelog_proto::v1::raft_request::Body as RequestBody;
use tidelog_proto::v1::raft_response::Body as ResponseBody;
use tidelog_types::{NodeId, RaftGroupId, Term, Timestamp};
use tokio::time::timeout;
use tonic::Status;

use super::{CAMPAIGN_TIMEOUT, Shared};
use crate::environment::executor::Executor;
use crate::link::heartbeat_tracker::HeartbeatTracker;
use crate::link::reachability::Reachability;
use crate::link::server::{Host, RequestHandler};
use crate::replica::NodeContext;
use crate::store::disk_space::DiskSpace;

impl Host for Shared {
    fn heartbeats(&self) -> &HeartbeatTracker {
        &self.heartbeats
    }

    fn reachability(&self) -> &Reachability {
        &self.peers.reachability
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

    fn is_fenced(&self, node: NodeId) -> bool {
        self.fence.is_fenced(node)
    }

    fn survey(
        &self,
        asked: v1::SurveyRequest,
    ) -> BoxFuture<'_, Result<v1::SurveyResponse, Status>> {
        self.serve_survey(asked)
    }

    fn record_caller(&self, node: NodeId, address: &str) {
        self.peers.record_caller(node, address);
    }

    fn is_low_on_space(&self) -> bool {
        let metadata = self.replica(RaftGroupId::METADATA);
        *self.space.borrow() != DiskSpace::Enough || metadata.is_some_and(|it| it.has_failed())
    }

    fn is_clock_suspect(&self) -> bool {
        self.clocks.is_suspect()
    }

    fn clock(&self) -> Timestamp {
        self.clocks.own()
    }

    fn takes_records(&self) -> bool {
        *self.space.borrow() < DiskSpace::VeryLow
    }

    fn is_full(&self) -> bool {
        *self.space.borrow() >= DiskSpace::Full
    }
}

impl NodeContext for Shared {
    fn hangs(&self) -> bool {
        *self.space.borrow() == DiskSpace::Hangs
    }

    fn campaign(&self, group: RaftGroupId, voter: NodeId) -> BoxFuture<'_, bool> {
        Box::pin(async move {
            let Some(connection) = self.peers.get(voter).connection() else { return false };
            let ask = RequestBody::Campaign(v1::Campaign {});
            let call = connection.control.call(group.to_bytes().to_vec(), ask);
            let response = timeout(CAMPAIGN_TIMEOUT, call).await;
            let body = response.ok().and_then(Result::ok).and_then(|response| response.body);
            matches!(body, Some(ResponseBody::Transfer(reply)) if reply.refusal.is_empty())
        })
    }

    fn is_live(&self, node: NodeId) -> bool {
        self.peers.live().contains(&node)
    }

    fn set_learners(&self, group: RaftGroupId, term: Term, nodes: BTreeSet<NodeId>) {
        self.peers.learner_throttle.set_learners(group, term, nodes);
    }
}
