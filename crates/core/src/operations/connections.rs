//! The calls of `ConnectionService`, and the configuration of another broker.

use std::time::Duration;

use futures_util::future::{BoxFuture, join_all};
use prost::Message;
use tidelog_proto::v1::{self, ListConnectionsRequest, ListConnectionsResponse};
use tidelog_types::{BrokerId, ErrorCode};
use tracing::info;

use crate::auth::{Operation, Resource};
use crate::clients::split_id;
use crate::cluster::forward::Rpc;
use crate::request::{at_most, invalid, unknown_broker};
use crate::security::audit::changes::Change;
use crate::{Core, Error, Session};

const PEER_TIMEOUT: Duration = Duration::from_secs(2);
/// Below the 4 MiB that gRPC clients accept by default.
const LIST_BYTES_MAX: usize = 3 << 20;
const SEARCH_BYTES_MAX: usize = 1_024;

pub(crate) async fn list(
    session: &Session,
    request: ListConnectionsRequest,
) -> Result<ListConnectionsResponse, Error> {
    session.authorize(Operation::Describe, Resource::Cluster)?;
    at_most(request.search.len(), SEARCH_BYTES_MAX, "bytes of search text")?;
    let mut all = list_local(&session.core, &request).await;
    if !session.may_forward() {
        return Ok(all);
    }
    let cluster = session.core.cluster()?;
    let others = Vec::from_iter(
        cluster.machine().brokers().map(|broker| broker.id).filter(|id| *id != cluster.me.broker),
    );
    let lists = join_all(others.iter().map(|broker| ask(session, *broker, &request))).await;
    for (broker, list) in others.iter().zip(lists) {
        match list {
            Ok(list) => {
                all.connections.extend(list.connections);
                all.omitted += list.omitted;
            }
            Err(_) => all.missing_broker_ids.push(broker.0),
        }
    }
    all.connections.sort_by_key(|connection| connection.broker_id);
    let mut bytes = 0;
    for connection in std::mem::take(&mut all.connections) {
        add(&mut all, &mut bytes, connection);
    }
    Ok(all)
}

async fn list_local(core: &Core, request: &ListConnectionsRequest) -> ListConnectionsResponse {
    let mut list = ListConnectionsResponse::default();
    let mut bytes = 0;
    for connection in core.clients.all() {
        let connection = connection.describe();
        if matches(&connection, request) {
            add(&mut list, &mut bytes, connection);
        }
        tokio::task::consume_budget().await;
    }
    list
}

fn matches(connection: &v1::ClientConnection, request: &ListConnectionsRequest) -> bool {
    let v1::ClientConnection { id, listener, address, principal, client_id, consumers, .. } =
        connection;
    let mut texts = consumers
        .iter()
        .map(|consumer| &consumer.name)
        .chain([id, listener, address, principal, client_id]);
    !(request.consumers_only && consumers.is_empty())
        && texts.any(|text| text.contains(&request.search))
}

fn add(list: &mut ListConnectionsResponse, bytes: &mut usize, connection: v1::ClientConnection) {
    *bytes += connection.encoded_len();
    if *bytes <= LIST_BYTES_MAX {
        list.connections.push(connection);
    } else {
        list.omitted += 1;
    }
}

pub(crate) async fn close(
    session: &Session,
    request: v1::CloseConnectionRequest,
) -> Result<v1::CloseConnectionResponse, Error> {
    session.authorize(Operation::Alter, Resource::Cluster)?;
    let id = &request.id;
    let (broker, number) = split_id(id)
        .ok_or_else(|| invalid(format!("\"{id:.60}\" is not the id of a connection")))?;
    let close = async {
        if session.may_forward() && broker != session.core.config.broker().0 {
            return ask(session, BrokerId(broker), &request).await;
        }
        let ended =
            || Error::new(ErrorCode::ResourceNotFound, format!("connection {id:.60} is not open"));
        let v1::ClientConnection { address, principal, client_id, .. } =
            session.core.clients.close(number).ok_or_else(ended)?.describe();
        info!(peer = address, principal, client_id, "an operator closed a connection");
        Ok(v1::CloseConnectionResponse {})
    };
    session.audited([Change::new("CloseConnection", "Connection", id, "")], close).await
}

impl Session {
    /// Returns the configuration of any broker.
    #[inline(never)]
    pub fn configuration_of(
        &self,
        broker: BrokerId,
    ) -> BoxFuture<'_, Result<v1::DescribeConfigurationResponse, Error>> {
        Box::pin(async move {
            // This also authorizes the caller.
            let own = self.describe_configuration(v1::DescribeConfigurationRequest {}).await?;
            if own.broker_id == broker.0 {
                return Ok(own);
            }
            ask(self, broker, &v1::DescribeConfigurationRequest {}).await
        })
    }
}

async fn ask<R: Rpc>(
    session: &Session,
    broker: BrokerId,
    request: &R,
) -> Result<R::Response, Error> {
    let cluster = session.core.cluster()?;
    if cluster.machine().broker(broker).is_none() {
        return Err(unknown_broker(&cluster.machine(), broker));
    }
    let silent = |reason| {
        Error::new(ErrorCode::RequestTimedOut, format!("broker {broker} did not respond: {reason}"))
    };
    cluster.forward(broker, request, PEER_TIMEOUT).await.map_err(|error| error.or_else(silent))
}
