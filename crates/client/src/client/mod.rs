//! The [`Client`], which builds all other components.

mod builder;
mod variables;

use std::sync::Arc;

pub use self::builder::ClientBuilder;
use crate::cluster::{Cluster, ConnectionStats};
use crate::monitor::Monitor;
use crate::queue::{self, Queue, QueueSummary};
use crate::{
    Admin, BatchHandler, ConsumerBuilder, Environment, Error, Handler, IntoTopicName,
    ProducerBuilder, ReaderBuilder, RunnerBuilder, Security, Transform,
};

/// A handle to a cluster. Clones are cheap, and share the connections and the metadata cache.
#[derive(Clone, Debug)]
pub struct Client {
    cluster: Arc<Cluster>,
}

impl Client {
    /// Connects with the default settings to bootstrap addresses that are separated by commas.
    ///
    /// ```no_run
    /// # async fn example() -> Result<(), tidelog_client::Error> {
    /// let client = tidelog_client::Client::connect("broker-1:7071,broker-2:7071").await?;
    /// # Ok(()) }
    /// ```
    ///
    /// # Errors
    /// See [`ClientBuilder::connect`].
    pub async fn connect(bootstrap: &str) -> Result<Self, Error> {
        Self::builder([bootstrap]).connect().await
    }

    /// Returns a builder for a client with the given bootstrap addresses, each in `host:port` form.
    /// An item may also hold several addresses, separated by commas.
    ///
    /// ```no_run
    /// # async fn example() -> Result<(), tidelog_client::Error> {
    /// let builder = tidelog_client::Client::builder(["broker-1:7071", "broker-2:7071"]);
    /// let client = builder.client_id("billing").connect().await?;
    /// # Ok(()) }
    /// ```
    pub fn builder<A: ToString>(bootstrap: impl IntoIterator<Item = A>) -> ClientBuilder {
        ClientBuilder::new(bootstrap.into_iter().map(|address| address.to_string()).collect())
    }

    /// Returns a builder with the settings of the command line's environment variables:
    /// `TIDELOG_BOOTSTRAP` (by default `127.0.0.1:7071`), `TIDELOG_TLS`, `TIDELOG_TLS_CA`,
    /// `TIDELOG_TLS_CERT`, `TIDELOG_TLS_KEY`, `TIDELOG_TOKEN`, `TIDELOG_TOKEN_FILE`, `TIDELOG_USER`,
    /// `TIDELOG_PASSWORD` and `TIDELOG_PASSWORD_FILE`. [`ClientBuilder::connect`] reports an invalid
    /// value.
    ///
    /// ```no_run
    /// # async fn example() -> Result<(), tidelog_client::Error> {
    /// let client = tidelog_client::Client::from_env().client_id("billing").connect().await?;
    /// # Ok(()) }
    /// ```
    pub fn from_env() -> ClientBuilder {
        ClientBuilder::from_variables(&|name| std::env::var_os(name))
    }

    /// Returns the id of the connected cluster.
    #[must_use]
    pub fn cluster_id(&self) -> String {
        self.cluster.id()
    }

    /// Returns the health of the connections, and the events of this client and all its components.
    ///
    /// ```no_run
    /// # fn example(client: tidelog_client::Client) {
    /// let mut events = client.monitor().events();
    /// tokio::spawn(async move {
    ///     while let Some(event) = events.recv().await {
    ///         eprintln!("{}: {event}", event.component);
    ///     }
    /// });
    /// # }
    /// ```
    #[must_use]
    pub fn monitor(&self) -> Monitor {
        Monitor(Arc::clone(self.cluster.reporter()))
    }

    /// Returns the counters of the connections.
    #[must_use]
    pub fn connection_stats(&self) -> ConnectionStats {
        self.cluster.connection_stats()
    }

    /// Returns a builder for a producer.
    pub fn producer(&self) -> ProducerBuilder {
        ProducerBuilder::new(Arc::clone(&self.cluster))
    }

    /// Returns a builder for a consumer that joins `group`.
    pub fn consumer(&self, group: impl Into<String>) -> ConsumerBuilder {
        ConsumerBuilder::new(Arc::clone(&self.cluster), group.into())
    }

    /// Returns a builder for a runner. A runner joins the consumer group `group`, calls `handler`
    /// for each record in `topics`, and retries the calls that fail.
    pub fn run<T: IntoTopicName>(
        &self,
        group: impl Into<String>,
        topics: impl IntoIterator<Item = T>,
        handler: impl Handler,
    ) -> RunnerBuilder {
        RunnerBuilder::records(self, group.into(), topics, handler)
    }

    /// Like [`Client::run`], but passes `handler` a batch of records from one partition at a time.
    pub fn run_batches<T: IntoTopicName>(
        &self,
        group: impl Into<String>,
        topics: impl IntoIterator<Item = T>,
        handler: impl BatchHandler,
    ) -> RunnerBuilder {
        RunnerBuilder::batches(self, group.into(), topics, handler)
    }

    /// Like [`Client::run`], but writes the records that `handler` returns in the same transaction as
    /// the offsets of their input. Read-committed consumers see the output of each input record
    /// exactly once, although the handler may be called for it more than once.
    ///
    /// Each running instance needs its own `transactional_id`, which should stay the same when that
    /// instance restarts.
    ///
    /// ```no_run
    /// # async fn example(client: tidelog_client::Client) -> Result<(), Box<dyn std::error::Error>> {
    /// use tidelog_client::{HandlerError, ReadRecord, Record, StartPolicy};
    ///
    /// async fn bill(order: ReadRecord) -> Result<Vec<Record>, HandlerError> {
    ///     Ok(vec![Record::to("invoices").value(order.value.unwrap_or_default())])
    /// }
    ///
    /// let runner = client.run_exactly_once("billing", ["orders"], "billing-1", bill);
    /// runner.start(StartPolicy::Earliest).build().await?.wait().await?;
    /// # Ok(())
    /// # }
    /// ```
    pub fn run_exactly_once<T: IntoTopicName>(
        &self,
        group: impl Into<String>,
        topics: impl IntoIterator<Item = T>,
        transactional_id: impl Into<String>,
        handler: impl Transform,
    ) -> RunnerBuilder {
        RunnerBuilder::exactly_once(self, group.into(), topics, transactional_id.into(), handler)
    }

    pub(crate) const fn cluster(&self) -> &Arc<Cluster> {
        &self.cluster
    }

    pub(crate) fn environment(&self) -> &Environment {
        self.cluster.environment()
    }

    /// Returns a builder for a reader, which reads without a consumer group.
    pub fn reader(&self) -> ReaderBuilder {
        ReaderBuilder::new(Arc::clone(&self.cluster))
    }

    /// Returns a handle on a queue, which need not exist yet. See the [`queue`] module.
    #[must_use]
    pub fn queue(&self, name: impl Into<String>) -> Queue {
        Queue::new(Arc::clone(&self.cluster), name.into())
    }

    /// Lists the queues that the client may describe, sorted by namespace and name.
    ///
    /// # Errors
    /// If no broker responds in time.
    pub async fn list_queues(&self) -> Result<Vec<QueueSummary>, Error> {
        queue::list(&self.cluster).await
    }

    /// Returns the admin client.
    #[must_use]
    pub fn admin(&self) -> Admin {
        Admin::new(Arc::clone(&self.cluster))
    }

    /// Returns the client that manages users, API tokens, ACLs and quotas.
    #[must_use]
    pub fn security(&self) -> Security {
        Security::new(Arc::clone(&self.cluster))
    }
}
