//! The open connections of this broker's clients, so that an operator can list and close them.
//!
//! A front end registers each connection and gets its `socket` back, which counts the bytes and fails
//! once the connection is closed. Sessions add who has logged in, and what the client consumes.

pub(crate) mod arbiter;
mod socket;

use std::collections::BTreeMap;
use std::net::{IpAddr, SocketAddr};
use std::sync::atomic::Ordering;
use std::sync::{Arc, Mutex};
use std::time::Duration;

use tidelog_proto::v1;
use tidelog_raft::BoxedIo;
use tidelog_text::ListenerId;
use tidelog_types::sync::MutexExt;
use tokio::time::{Instant, sleep};

use self::socket::{Socket, SocketState};
use crate::auth::{Caller, Principal};
use crate::limits::fair::ClientName;
use crate::{Account, ClientMemory, Core, Limit};

/// How long a consumer is listed after its last request. It exceeds the longest poll.
const CONSUMER_TIMEOUT: Duration = Duration::from_secs(75);
/// The most consumers that are listed for one connection.
const CONSUMERS_MAX: usize = 32;
/// The interval over which a connection's rates are measured.
const RATE_INTERVAL: Duration = Duration::from_secs(5);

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
    host: Option<IpAddr>,
    opened_at: Instant,
    memory: Arc<ClientMemory>,
    socket: SocketState,
    /// The received and the sent bytes: their totals at the last sample, and their rates before it.
    rates: Mutex<[(u64, u64); 2]>,
    caller: Mutex<Option<Arc<Caller>>>,
    consumers: Mutex<Vec<(v1::ConnectionConsumer, Instant)>>,
}

/// A member of a consumer group, or a worker of a queue.
#[derive(Clone, Copy, Debug)]
pub enum Consumer<'a> {
    /// A member of a consumer group.
    Member {
        /// The group's id.
        group: &'a str,
        /// The member's id.
        id: &'a str,
    },
    /// A worker of a queue.
    Worker {
        /// The queue's name.
        queue: &'a str,
        /// The queue's namespace.
        namespace: &'a str,
    },
}

impl Clients {
    /// Lists a connection until the returned socket is dropped.
    pub(crate) fn register(
        core: &Core,
        listener: &ListenerId,
        peer: Option<SocketAddr>,
        tls: bool,
        memory: Arc<ClientMemory>,
        io: BoxedIo,
    ) -> (Arc<Connection>, BoxedIo) {
        let opened_time_ms = core.now().0;
        let opened = v1::ClientConnection {
            broker_id: core.config.broker().0,
            listener: listener.to_string(),
            address: peer.map(|peer| peer.to_string()).unwrap_or_default(),
            tls,
            opened_time_ms,
            ..Default::default()
        };
        // Numbers follow the clock, so that a restarted broker does not reuse them.
        let connection = core.clients.add(opened_time_ms.unsigned_abs() << 4, opened, memory);
        (
            Arc::clone(&connection),
            Box::new(Socket { io, connection, clients: Arc::clone(&core.clients) }),
        )
    }

    fn add(
        &self,
        number_min: u64,
        opened: v1::ClientConnection,
        memory: Arc<ClientMemory>,
    ) -> Arc<Connection> {
        let mut table = self.0.locked();
        let number = (table.last_number + 1).max(number_min);
        let connection = Arc::new(Connection {
            number,
            host: opened.address.parse().ok().map(|peer: SocketAddr| peer.ip().to_canonical()),
            opened: v1::ClientConnection {
                id: format!("{}-{number:x}", opened.broker_id),
                ..opened
            },
            opened_at: Instant::now(),
            memory,
            socket: SocketState::default(),
            rates: Mutex::default(),
            caller: Mutex::default(),
            consumers: Mutex::default(),
        });
        table.last_number = number;
        table.open.insert(number, Arc::clone(&connection));
        connection
    }

    /// The connections of each client.
    fn by_client(&self) -> BTreeMap<ClientName, Vec<Arc<Connection>>> {
        let mut clients: BTreeMap<_, Vec<_>> = BTreeMap::new();
        for connection in self.all() {
            clients.entry(connection.client_name()).or_default().push(connection);
        }
        ClientName::merge_families(clients)
    }

    /// Samples the connections' traffic until the broker stops.
    pub(crate) async fn measure_rates(self: Arc<Self>) {
        loop {
            sleep(RATE_INTERVAL).await;
            for connection in self.all() {
                let totals = [&connection.socket.received, &connection.socket.sent];
                for ((sampled, rate), total) in connection.rates.locked().iter_mut().zip(totals) {
                    let total = total.load(Ordering::Relaxed);
                    (*sampled, *rate) = (total, (total - *sampled) / RATE_INTERVAL.as_secs());
                }
            }
        }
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
        let before = self.caller.locked().replace(Arc::clone(caller));
        if before.is_none_or(|before| before.client_id != caller.client_id) {
            self.account().join(|| self.client_name());
        }
    }

    fn client_name(&self) -> ClientName {
        match self.caller.locked().as_deref() {
            Some(Caller { principal: Principal::User(name), .. }) => ClientName::User(name.clone()),
            Some(caller) => ClientName::anonymous(self.host, &caller.client_id),
            None => ClientName::Unknown { host: self.host },
        }
    }

    const fn number(&self) -> u64 {
        self.number
    }

    const fn opened_at(&self) -> Instant {
        self.opened_at
    }

    pub(crate) const fn memory(&self) -> &Arc<ClientMemory> {
        &self.memory
    }

    pub(crate) fn account(&self) -> &Arc<Account> {
        self.memory.account()
    }

    fn traffic_bytes(&self) -> u64 {
        self.socket.received.load(Ordering::Relaxed) + self.socket.sent.load(Ordering::Relaxed)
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
        let [(_, received_bytes_per_second), (_, sent_bytes_per_second)] = *self.rates.locked();
        v1::ClientConnection {
            received_bytes_per_second,
            sent_bytes_per_second,
            held_bytes: self.account().held_bytes() as u64,
            open_calls: self
                .account()
                .held(Limit::Calls)
                .max(self.account().held(Limit::QueueConsumers)) as u32,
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
