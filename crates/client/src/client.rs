//! The [`Client`] and its builder.

use std::sync::Arc;
use std::time::Duration;

use crate::cluster::{Cluster, ClusterConfig};
use crate::queue::{self, Queue, QueueSummary};
use crate::settings::{FOREVER, invalid, millis};
#[cfg(feature = "tls")]
use crate::tls::{Tls, TlsSettings};
use crate::{
    Admin, BatchHandler, ConsumerBuilder, Credentials, Environment, Error, Handler, IntoTopicName,
    ProducerBuilder, ReaderBuilder, RunnerBuilder, Security, Transform,
};

/// The shortest interval between periodic metadata refreshes that a user can set. It keeps
/// refreshes from running in a tight loop.
const METADATA_AGE_MIN: Duration = Duration::from_millis(100);

/// A handle to a cluster. Clones are cheap, and share the connections and the metadata cache.
#[derive(Clone, Debug)]
pub struct Client {
    cluster: Arc<Cluster>,
}

impl Client {
    /// Returns a builder for a client with the given bootstrap addresses, each in `host:port` form.
    pub fn builder<A: ToString>(bootstrap: impl IntoIterator<Item = A>) -> ClientBuilder {
        let bootstrap = bootstrap.into_iter().map(|address| address.to_string()).collect();
        ClientBuilder {
            config: ClusterConfig::new(bootstrap),
            environment: Environment::default(),
            #[cfg(feature = "tls")]
            tls: TlsSettings::default(),
            credentials: None,
            setting_error: None,
        }
    }

    /// Returns the id of the connected cluster.
    #[must_use]
    pub fn cluster_id(&self) -> String {
        self.cluster.metadata().cluster_id()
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

/// Configures and connects a [`Client`].
#[derive(Debug)]
#[must_use]
pub struct ClientBuilder {
    config: ClusterConfig,
    environment: Environment,
    #[cfg(feature = "tls")]
    tls: TlsSettings,
    credentials: Option<Credentials>,
    setting_error: Option<Error>,
}

impl ClientBuilder {
    /// Sets the name that identifies this client in broker logs. The default is `tidelog-client`.
    pub fn client_id(mut self, id: impl Into<String>) -> Self {
        self.config.client_id = id.into();
        self
    }

    /// Sets the client's rack (`client.rack`). Consumers and readers then read from a replica in that
    /// rack, if one is up to date.
    pub fn rack(mut self, rack: impl Into<String>) -> Self {
        self.config.rack = rack.into();
        self
    }

    /// Makes `connect` fail unless the cluster has this id, see [`Client::cluster_id`]. By default,
    /// any cluster is accepted.
    pub fn cluster(mut self, id: impl Into<String>) -> Self {
        self.config.cluster_id = Some(id.into());
        self
    }

    /// Sets the timeout of [`ClientBuilder::connect`]. The default is 4 s. A shorter timeout may
    /// expire while brokers are busy, and a longer one delays the error for a wrong address.
    pub fn connect_timeout(mut self, within: Duration) -> Self {
        self.config.connect_timeout = within;
        self
    }

    /// Sets the timeout of admin requests, metadata lookups and offset commits, including retries.
    /// The default is 15 s. Keep it long enough to cover a leader election.
    pub fn request_timeout(mut self, within: Duration) -> Self {
        self.config.request_timeout = within.min(FOREVER);
        self
    }

    /// Sets how often cached metadata is refreshed, and thus how soon a client discovers new
    /// partitions and brokers. The default is 60 s and the minimum is 100 ms. A shorter age adds
    /// load on the brokers.
    pub fn metadata_age(mut self, age: Duration) -> Self {
        self.config.metadata_age = age.max(METADATA_AGE_MIN);
        self
    }

    /// Connects to the brokers with TLS. By default, the client uses plaintext.
    #[cfg(feature = "tls")]
    pub fn tls(mut self, tls: Tls) -> Self {
        self.tls = tls.into();
        self
    }

    /// Authenticates with a token or password, which takes precedence over a client certificate.
    /// Without TLS, the client then connects only to `localhost` and loopback IP addresses.
    pub fn credentials(mut self, credentials: Credentials) -> Self {
        self.credentials = Some(credentials);
        self
    }

    /// Replaces the network, the wall clock and the source of randomness, for example in a
    /// simulation.
    pub fn environment(mut self, environment: Environment) -> Self {
        self.environment = environment;
        self
    }

    /// Sets an option by its Kafka name: `client.id`, `metadata.max.age.ms`, `request.timeout.ms`
    /// or `socket.connection.setup.timeout.ms`. For TLS, use librdkafka's `security.protocol`,
    /// `ssl.ca.location`, `ssl.certificate.location` and `ssl.key.location`.
    /// [`ClientBuilder::connect`] reports an unknown key or an invalid value.
    pub fn set(mut self, key: &str, value: &str) -> Self {
        if let Err(error) = self.try_set(key, value) {
            self.setting_error.get_or_insert(error);
        }
        self
    }

    fn try_set(&mut self, key: &str, value: &str) -> Result<(), Error> {
        #[cfg(feature = "tls")]
        if self.tls.set(key, value)? {
            return Ok(());
        }
        match key {
            "client.id" => self.config.client_id = value.to_owned(),
            "client.rack" => self.config.rack = value.to_owned(),
            "metadata.max.age.ms" => {
                self.config.metadata_age = millis(key, value)?.max(METADATA_AGE_MIN);
            }
            "request.timeout.ms" => self.config.request_timeout = millis(key, value)?,
            "socket.connection.setup.timeout.ms" => {
                self.config.connect_timeout = millis(key, value)?;
            }
            _ => return Err(invalid(key, value, "is not a client setting")),
        }
        Ok(())
    }

    /// Connects to the cluster through the first bootstrap broker that responds.
    ///
    /// This method is cancel safe.
    ///
    /// # Errors
    /// - [`Error::Unreachable`] if no broker responds. It lists the error for each address.
    /// - [`Error::Certificate`] if a TLS file cannot be used.
    /// - [`Error::Credentials`] or [`Error::CredentialsNeedTls`] if the client cannot send its
    ///   credentials, and [`Error::Refused`] with `UNAUTHENTICATED` if a broker rejects them.
    /// - [`Error::NotFormed`] if the cluster is still waiting for its initial brokers.
    /// - [`Error::Refused`] with `BROKER_NOT_AVAILABLE` if the brokers that responded were still
    ///   starting when the connect timeout expired.
    ///
    /// [`Error::connect_failure`] returns the cause of a failure of TLS or authentication.
    pub async fn connect(self) -> Result<Client, Error> {
        if let Some(error) = self.setting_error {
            return Err(error);
        }
        if self.config.bootstrap.is_empty() {
            return Err(invalid("bootstrap.servers", "", "must list at least one broker"));
        }
        let (config, environment) = (self.config, self.environment);
        #[cfg(feature = "tls")]
        let config = ClusterConfig { uses_tls: self.tls.is_on(), ..config };
        #[cfg(feature = "tls")]
        let environment =
            Environment { connector: self.tls.wrap(environment.connector)?, ..environment };
        let mut cluster = Cluster::new(config, environment)?;
        if let Some(credentials) = self.credentials {
            cluster.authenticate(credentials.load().await?)?;
        }
        cluster.connect().await?;
        Ok(Client { cluster: Arc::new(cluster) })
    }
}
