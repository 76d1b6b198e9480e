//! `ControllerService`: executes other brokers' metadata commands on the controller.

use std::sync::Arc;
use std::time::Duration;

use tidelog_metadata::Command;
use tidelog_proto::v1::controller_service_server::ControllerService;
use tidelog_proto::v1::{CommandRequest, CommandResponse, Error};
use tidelog_raft::CommandError;
use tidelog_types::{BrokerId, ErrorCode};
use tokio::time::Instant;
use tonic::{Request, Response, Status};

use super::admission;
use crate::cluster::propose::execute;
use crate::{Core, invalid};

/// The timeout for a request that is forwarded to the controller.
const FORWARD_TIMEOUT: Duration = Duration::from_secs(5);

/// The service on the internal listener.
#[derive(Debug)]
pub(super) struct Controller(pub(super) Arc<Core>);

#[tonic::async_trait]
impl ControllerService for Controller {
    async fn command(
        &self,
        request: Request<CommandRequest>,
    ) -> Result<Response<CommandResponse>, Status> {
        let caller = admission::caller(request.extensions());
        let (cluster, request) = (self.0.cluster_even_if_held()?, request.into_inner());
        if !request.command.is_empty() {
            let command =
                Command::decode(&request.command).map_err(|err| invalid(err.to_string()))?;
            // Only a joining broker asks for forwarding. The seed checks it, because the controller
            // sees only the seed's certificate.
            if let Some(caller) = caller.filter(|_| request.forward) {
                check_joins_as(caller, &command)?;
            }
        }
        if request.forward {
            let (request, deadline) =
                (CommandRequest { forward: false, ..request }, Instant::now() + FORWARD_TIMEOUT);
            return Ok(Response::new(cluster.ask_controller(&request, deadline).await?));
        }
        let response = execute(&cluster.metadata, &request).await.map_err(|err| match err {
            CommandError::NotLeader { .. } => Error::new(
                ErrorCode::NotController,
                format!("broker {} is not the metadata leader", cluster.me.broker),
            ),
            _ => Error::new(ErrorCode::RequestTimedOut, err.to_string()),
        })?;
        Ok(Response::new(response))
    }
}

/// Checks that a joining broker uses the id in its certificate.
fn check_joins_as(caller: BrokerId, command: &Command) -> Result<(), Status> {
    match command {
        Command::RenewBroker { broker, .. } if *broker == caller => Ok(()),
        Command::RegisterBroker { broker } if broker.id == caller => Ok(()),
        _ => Err(admission::denied(format!(
            "the caller's certificate names broker {caller}, so it can join only under that id"
        ))),
    }
}
