//! `StopWaiting`: an operator lets Raft groups elect leaders without a broker that may hold the only
//! copy of acked records. The metadata may be among them, so nothing here is replicated.

use std::time::Duration;

use tidelog_proto::v1::{EndWaitsRequest, Error, StopWaitingRequest, StopWaitingResponse};
use tidelog_types::{BrokerId, ErrorCode};

use crate::Session;
use crate::auth::{Operation, Resource};
use crate::replicas::availability::Availability;
use crate::request::unknown_broker;

/// How long another broker may take to end its waits.
const RESPONSE_TIMEOUT: Duration = Duration::from_secs(3);

impl Session {
    pub(crate) async fn handle_stop_waiting(
        &self,
        StopWaitingRequest { broker_id }: StopWaitingRequest,
    ) -> Result<StopWaitingResponse, Error> {
        self.authorize(Operation::Alter, Resource::Cluster)?;
        let (cluster, broker) = (self.core.cluster()?, BrokerId(broker_id));
        let availability = Availability::survey(&self.core, &cluster).await;
        let waiting = availability.waits().filter(|(_, absent)| absent.contains(&broker));
        let raft_groups = u32::try_from(waiting.count()).unwrap_or(u32::MAX);
        if raft_groups == 0 {
            // Don't give up records in advance.
            let machine = cluster.machine();
            machine.broker(broker).ok_or_else(|| unknown_broker(&machine, broker))?;
            return Ok(StopWaitingResponse { raft_groups });
        }
        cluster.node.stop_waiting_for(broker);
        let request = EndWaitsRequest { broker_id };
        let replies = cluster.ask_all(cluster.live_brokers(), &request, RESPONSE_TIMEOUT).await;
        if let Some((other, err)) = replies.silent.first_key_value() {
            let message =
                format!("broker {other} may still wait for broker {broker} ({err}): try again");
            return Err(Error::new(ErrorCode::RequestTimedOut, message));
        }
        Ok(StopWaitingResponse { raft_groups })
    }
}
