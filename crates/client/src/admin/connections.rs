//! Lists and closes the connections of clients.

use std::time::Duration;

use tidelog_proto::v1;
use tidelog_proto::v1::connection_service_client::ConnectionServiceClient as Stub;
use tidelog_types::{BrokerId, Timestamp};

use super::Admin;
use crate::Error;
use crate::cluster::{PreferredBroker, Timeouts, call};

/// Longer than a broker waits for the others.
const BROKER_TIMEOUT: Duration = Duration::from_secs(5);

/// The result of [`Admin::list_connections`].
#[derive(Clone, Debug, PartialEq, Eq)]
#[non_exhaustive]
pub struct ConnectionList {
    /// The connections, by broker and age.
    pub connections: Vec<ClientConnection>,
    /// How many more match, but did not fit in the response.
    pub omitted: u64,
    /// The brokers that did not respond.
    pub missing_brokers: Vec<BrokerId>,
}

/// An open connection, in any protocol.
#[derive(Clone, Debug, PartialEq, Eq)]
#[non_exhaustive]
pub struct ClientConnection {
    /// The id for [`Admin::close_connection`].
    pub id: String,
    /// The broker that has it.
    pub broker: BrokerId,
    /// The listener, such as `kafka`.
    pub listener: String,
    /// The client's IP address and port.
    pub address: String,
    /// The principal of the last login. Empty before the first.
    pub principal: String,
    /// The name that the client gave itself. It is not verified.
    pub client_id: String,
    /// Whether the connection uses TLS.
    pub tls: bool,
    /// When it was opened.
    pub opened: Timestamp,
    /// The bytes from the client.
    pub received_bytes: u64,
    /// The bytes to the client.
    pub sent_bytes: u64,
    /// The rate of bytes from the client, over the last interval of five seconds.
    pub received_bytes_per_second: u64,
    /// The same for the bytes to the client.
    pub sent_bytes_per_second: u64,
    /// The broker's memory that the connection holds.
    pub held_bytes: u64,
    /// Its running gRPC and HTTP calls, including streams, or its AMQP consumers.
    pub open_calls: u32,
    /// Up to 32 groups and queues that it has consumed from in the last 75 seconds.
    pub consumers: Vec<ConnectionConsumer>,
}

/// A member of a consumer group, or a worker of a queue.
#[derive(Clone, Debug, PartialEq, Eq)]
#[non_exhaustive]
pub struct ConnectionConsumer {
    /// `group` or `queue`.
    pub kind: String,
    /// The name of the group or the queue.
    pub name: String,
    /// The queue's namespace.
    pub namespace: String,
    /// The member's id in the group.
    pub member_id: String,
}

impl Admin {
    /// Lists the connections of all brokers that have `search` in their id, listener, address, principal
    /// or client id, or in a consumer's name.
    ///
    /// # Errors
    /// If the client may not describe the cluster.
    pub async fn list_connections(&self, search: &str) -> Result<ConnectionList, Error> {
        self.connections(v1::ListConnectionsRequest {
            search: search.to_owned(),
            consumers_only: false,
        })
        .await
    }

    /// Like [`Admin::list_connections`], for the connections that have a consumer.
    ///
    /// # Errors
    /// If the client may not describe the cluster.
    pub async fn list_consumers(&self, search: &str) -> Result<ConnectionList, Error> {
        self.connections(v1::ListConnectionsRequest {
            search: search.to_owned(),
            consumers_only: true,
        })
        .await
    }

    /// Closes a connection, as a network failure would. Its client may connect again.
    ///
    /// # Errors
    /// `RESOURCE_NOT_FOUND` if the connection has ended.
    pub async fn close_connection(&self, id: &str) -> Result<(), Error> {
        let preferred = PreferredBroker::default();
        let request = v1::CloseConnectionRequest { id: id.to_owned() };
        call!(self.cluster, &preferred, self.connection_timeouts(), Stub::close_connection, request)
            .await
            .map(drop)
    }

    async fn connections(
        &self,
        request: v1::ListConnectionsRequest,
    ) -> Result<ConnectionList, Error> {
        let preferred = PreferredBroker::default();
        let list = call!(
            self.cluster,
            &preferred,
            self.connection_timeouts(),
            Stub::list_connections,
            request
        )
        .await?;
        Ok(ConnectionList {
            connections: list.connections.into_iter().map(connection).collect(),
            omitted: list.omitted,
            missing_brokers: list.missing_broker_ids.into_iter().map(BrokerId).collect(),
        })
    }

    fn connection_timeouts(&self) -> Timeouts {
        Timeouts { per_broker: BROKER_TIMEOUT, total: self.cluster.request_timeout() }
    }
}

fn connection(wire: v1::ClientConnection) -> ClientConnection {
    let consumer = |v1::ConnectionConsumer { kind, name, namespace, member_id }| {
        ConnectionConsumer { kind, name, namespace, member_id }
    };
    ClientConnection {
        id: wire.id,
        broker: BrokerId(wire.broker_id),
        listener: wire.listener,
        address: wire.address,
        principal: wire.principal,
        client_id: wire.client_id,
        tls: wire.tls,
        opened: Timestamp(wire.opened_time_ms),
        received_bytes: wire.received_bytes,
        sent_bytes: wire.sent_bytes,
        received_bytes_per_second: wire.received_bytes_per_second,
        sent_bytes_per_second: wire.sent_bytes_per_second,
        held_bytes: wire.held_bytes,
        open_calls: wire.open_calls,
        consumers: wire.consumers.into_iter().map(consumer).collect(),
    }
}
