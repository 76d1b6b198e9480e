//! Queues: any number of workers share a topic's records, and ack, retry or reject each one.
//!
//! ```no_run
//! # async fn example(client: tidelog_client::Client) -> Result<(), Box<dyn std::error::Error>> {
//! use tidelog_client::queue::{Message, NewQueue};
//! use tidelog_client::{HandlerError, ReadRecord};
//!
//! let emails = client.queue("emails");
//! emails.create(NewQueue::new().partitions(4)).await?;
//! emails.send(Message::new("welcome c42")).await?;
//!
//! let handler = |record: ReadRecord| async move {
//!     println!("{:?}", record.value);
//!     Ok::<(), HandlerError>(())
//! };
//! emails.worker(handler).concurrency(16).run_until(std::future::pending()).await?;
//! # Ok(())
//! # }
//! ```
//!
//! A worker holds a lease on each record that it has. If the lease ends without an ack, the queue
//! delivers the record again, so delivery is at least once. [`Queue::worker`] renews the leases for
//! you. [`Queue::receive`] and [`Queue::settle`] leave that to the caller.

mod admin;
mod backup;
mod definition;
mod delivery;
mod exchange;
mod message;
mod prefetch;
mod route;
mod run;
mod worker;

use std::sync::Arc;
use std::time::Duration;

use tidelog_proto::v1;
use tidelog_types::Offset;
use tokio::sync::OnceCell;

pub(crate) use self::admin::list;
pub use self::admin::{NewQueue, QueueDescription, QueueProgress, QueueSettings, QueueSummary};
pub use self::backup::{Checkpoint, ExportedQueue, Lane, Unfinished};
pub use self::definition::{ConfiguredQueue, QueueChange, QueueDefinition};
pub use self::delivery::{Action, Job, Outcome, Receipt};
pub use self::exchange::{Binding, Destination, Exchange, ExchangeDescription, ExchangeSettings};
pub use self::message::{Message, Sent};
pub use self::route::{Route, RouteKind, RouteUser};
pub use self::worker::{Worker, WorkerStats};
use crate::cluster::{ANY_BROKER, Cluster, PreferredBroker, Timeouts};
use crate::{Error, Handler};

/// How long the client waits for one broker before it tries the next. The broker itself waits for a
/// partition's failover.
const ATTEMPT_TIMEOUT: Duration = Duration::from_secs(6);

/// A handle on a queue, from [`Client::queue`](crate::Client::queue). It is cheap to clone.
#[derive(Clone, Debug)]
pub struct Queue {
    name: v1::QueueName,
    calls: Arc<Calls>,
    /// The queue's definition when this handle first needed it.
    summary: Arc<OnceCell<QueueSummary>>,
}

impl Queue {
    pub(crate) fn new(cluster: Arc<Cluster>, name: String) -> Self {
        let name = v1::QueueName { name, namespace: String::new() };
        Self { name, calls: Arc::new(Calls::new(cluster)), summary: Arc::default() }
    }

    /// Selects the queue of this name in a namespace: `vhost:NAME` for an AMQP virtual host other
    /// than `/`, or `share:GROUP` for a Kafka share group, whose queues are named after their topics.
    #[must_use]
    pub fn in_namespace(mut self, namespace: impl Into<String>) -> Self {
        self.name.namespace = namespace.into();
        Self { summary: Arc::default(), ..self }
    }

    /// Returns the queue's name.
    #[must_use]
    pub fn name(&self) -> &str {
        &self.name.name
    }

    /// Returns a worker that calls `handler` for each record.
    pub fn worker<H: Handler>(&self, handler: H) -> Worker<H> {
        Worker::new(self.clone(), handler)
    }

    pub(crate) fn wire_name(&self) -> Option<v1::QueueName> {
        Some(self.name.clone())
    }

    pub(crate) async fn summary(&self) -> Result<&QueueSummary, Error> {
        self.summary.get_or_try_init(async || Ok(self.describe().await?.summary)).await
    }
}

/// Sends requests to the queue service, with failover between brokers.
#[derive(Debug)]
struct Calls {
    cluster: Arc<Cluster>,
    preferred: PreferredBroker,
}

impl Calls {
    fn new(cluster: Arc<Cluster>) -> Self {
        Self { cluster, preferred: PreferredBroker::default() }
    }

    /// The timeouts of a request that the broker may hold for `wait`.
    fn timeouts(&self, wait: Duration) -> Timeouts {
        Timeouts {
            per_broker: ATTEMPT_TIMEOUT + wait,
            total: self.cluster.request_timeout() + wait,
        }
    }
}

/// Calls a method of a queue service. The request may be executed more than once.
macro_rules! call {
    ($calls:expr, $method:ident, $request:expr) => {
        $crate::queue::call!($calls, $method, $request, std::time::Duration::ZERO)
    };
    ($calls:expr, $method:ident, $request:expr, $wait:expr) => {{
        use tidelog_proto::v1::queue_service_client::QueueServiceClient;
        $crate::queue::call!($calls, QueueServiceClient::$method, $request, $wait)
    }};
    ($calls:expr, $client:ident::$method:ident, $request:expr, $wait:expr) => {{
        let timeouts = $calls.timeouts($wait);
        $crate::cluster::call!(
            $calls.cluster,
            &$calls.preferred,
            timeouts,
            $client::$method,
            $request
        )
    }};
}
use call;

/// Calls a method of the topology service.
macro_rules! topology {
    ($calls:expr, $method:ident, $request:expr) => {{
        use tidelog_proto::v1::topology_service_client::TopologyServiceClient as Stub;
        $crate::queue::call!($calls, Stub::$method, $request, std::time::Duration::ZERO)
    }};
}
use topology;

fn offset(wire: i64) -> Result<Offset, Error> {
    crate::admin::decode::offset(ANY_BROKER, wire)
}

fn millis(duration: Duration) -> u64 {
    u64::try_from(duration.as_millis()).unwrap_or(u64::MAX)
}
