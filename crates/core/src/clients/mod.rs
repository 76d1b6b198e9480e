//! The open connections of this broker's clients, so that an operator can list and close them.
//!
//! A front end registers each connection and gets its `socket` back, which counts the bytes and fails
//! once the connection is closed. Sessions add who has logged in, and what the client consumes.

mod socket;

use std::collections::BTreeMap;
use std::net::SocketAddr;
use std::sync::atomic::Ordering;
use std::sync::{Arc, Mutex};
use std::time::Duration;

use tidelog_proto::v1;
use tidelog_raft::BoxedIo;
use tidelog_types::sync::MutexExt;
use tokio::time::Instant;

use self::socket::{Socket, SocketState};
use crate::Core;
use crate::auth::{Caller, Principal};
use crate::endpoint::ListenerId;

/// How long a consumer is listed after its last request. It exceeds the longest poll.
const CONSUMER_TIMEOUT: Duration = Duration::from_secs(75);
/// The most consumers that are listed for one connection.
const CONSUMERS_MAX: usize = 32;

/// The open connections.
#[derive(Debug, Default)]
pub(crate) struct Clients(Mutex<Table>);

#[derive(Debug, Default)]
struct Table {
    open: BTreeMap<u64, Arc<Connection>>,
    last_number: u64,
}

/// One client's connection.
#[derive(Debug)]
pub(crate) struct Connection {
    number: u64,
    /// The fields that never change.
    opened: v1::ClientConnection,
    socket: SocketState,
    caller: Mutex<Option<Arc<Caller>>>,
    consumers: Mutex<Vec<(v1::ConnectionConsumer, Instant)>>,
}

/// A member of a consumer group, or a worker of a queue.
#[derive(Clone, Copy, Debug)]
pub(crate) enum Consumer<'a> {
    Member { group: &'a str, id: &'a str },
    Worker { queue: &'a str, namespace: &'a str },
}

impl Clients {
    /// Lists a connection until the returned socket is dropped.
    pub(crate) fn register(
        core: &Core,
        listener: &ListenerId,
        peer: Option<SocketAddr>,
        tls: bool,
        io: BoxedIo,
    ) -> (Arc<Connection>, BoxedIo) {
        let opened_time_ms = core.now().0;
        let mut table = core.clients.0.locked();
        // Numbers follow the clock, so that a restarted broker does not reuse them.
        let number = (table.last_number + 1).max(opened_time_ms.unsigned_abs() << 4);
        let broker_id = core.config.broker().0;
        let opened = v1::ClientConnection {
            id: format!("{broker_id}-{number:x}"),
            broker_id,
            listener: listener.to_string(),
            address: peer.map(|peer| peer.to_string()).unwrap_or_default(),
            tls,
            opened_time_ms,
            ..Default::default()
        };
        let connection = Arc::new(Connection {
            number,
            opened,
            socket: SocketState::default(),
            caller: Mutex::default(),
            consumers: Mutex::default(),
        });
        table.last_number = number;
        table.open.insert(number, Arc::clone(&connection));
        (
            Arc::clone(&connection),
            Box::new(Socket { io, connection, clients: Arc::clone(&core.clients) }),
        )
    }

    /// The connections, oldest first.
    pub(crate) fn all(&self) -> Vec<Arc<Connection>> {
        self.0.locked().open.values().cloned().collect()
    }

    /// Closes a connection, and returns it if it was open.
    pub(crate) fn close(&self, number: u64) -> Option<Arc<Connection>> {
        self.0.locked().open.remove(&number).inspect(|connection| connection.socket.close())
    }
}

/// Splits a connection's id into its broker and its number.
pub(crate) fn split_id(id: &str) -> Option<(u32, u64)> {
    let (broker, number) = id.split_once('-')?;
    Some((broker.parse().ok()?, u64::from_str_radix(number, 16).ok()?))
}

impl Connection {
    pub(crate) fn set_caller(&self, caller: &Arc<Caller>) {
        *self.caller.locked() = Some(Arc::clone(caller));
    }

    /// Records a request of a consumer.
    pub(crate) fn touch(&self, consumer: Consumer<'_>) {
        let now = Instant::now();
        let mut consumers = self.consumers.locked();
        consumers.retain(|(_, seen)| now < *seen + CONSUMER_TIMEOUT);
        if let Some((_, seen)) = consumers.iter_mut().find(|(known, _)| consumer.is(known)) {
            *seen = now;
        } else if consumers.len() < CONSUMERS_MAX {
            let [kind, name, namespace, member_id] = consumer.fields().map(str::to_owned);
            consumers.push((v1::ConnectionConsumer { kind, name, namespace, member_id }, now));
        }
    }

    /// Removes a consumer that has ended.
    pub(crate) fn forget(&self, consumer: Consumer<'_>) {
        self.consumers.locked().retain(|(known, _)| !consumer.is(known));
    }

    pub(crate) fn describe(&self) -> v1::ClientConnection {
        let caller = self.caller.locked().clone();
        let consumers = self.consumers.locked().clone().into_iter();
        v1::ClientConnection {
            principal: match caller.as_ref().map(|caller| &caller.principal) {
                Some(Principal::User(name)) => format!("User:{name}"),
                Some(_) => "User:ANONYMOUS".to_owned(),
                None => String::new(),
            },
            client_id: caller
                .map(|caller| format!("{:.255}", caller.client_id))
                .unwrap_or_default(),
            received_bytes: self.socket.received.load(Ordering::Relaxed),
            sent_bytes: self.socket.sent.load(Ordering::Relaxed),
            consumers: consumers
                .filter(|(_, seen)| seen.elapsed() < CONSUMER_TIMEOUT)
                .map(|(consumer, _)| consumer)
                .collect(),
            ..self.opened.clone()
        }
    }
}

impl<'a> Consumer<'a> {
    const fn fields(self) -> [&'a str; 4] {
        match self {
            Self::Member { group, id } => ["group", group, "", id],
            Self::Worker { queue, namespace } => ["queue", queue, namespace, ""],
        }
    }

    fn is(self, listed: &v1::ConnectionConsumer) -> bool {
        self.fields() == [&listed.kind, &listed.name, &listed.namespace, &listed.member_id]
    }
}
