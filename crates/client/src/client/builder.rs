//! Configures and connects a [`Client`].

use std::time::Duration;

use super::Client;
use crate::cluster::{Cluster, ClusterConfig};
use crate::settings::{FOREVER, invalid, millis};
#[cfg(feature = "tls")]
use crate::tls::{Tls, TlsSettings};
use crate::{Credentials, Environment, Error};

/// The shortest interval between periodic metadata refreshes that a user can set. It keeps
/// refreshes from running in a tight loop.
const METADATA_AGE_MIN: Duration = Duration::from_millis(100);

/// Configures and connects a [`Client`].
#[derive(Debug)]
#[must_use]
pub struct ClientBuilder {
    config: ClusterConfig,
    environment: Environment,
    #[cfg(feature = "tls")]
    tls: TlsSettings,
    credentials: Option<Credentials>,
    pub(super) setting_error: Option<Error>,
}

impl ClientBuilder {
    pub(super) fn new(bootstrap: Vec<String>) -> Self {
        Self {
            config: ClusterConfig::new(split_addresses(&bootstrap)),
            environment: Environment::default(),
            #[cfg(feature = "tls")]
            tls: TlsSettings::default(),
            credentials: None,
            setting_error: None,
        }
    }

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

    /// Pins the client to the cluster with this id, see [`Client::cluster_id`]. Brokers of any other
    /// cluster refuse its calls. By default, the client accepts the cluster at its bootstrap address.
    pub fn cluster(mut self, id: impl Into<String>) -> Self {
        self.config.cluster_id = Some(id.into());
        self
    }

    /// Sets whether the client switches to another cluster that its bootstrap addresses lead to, once
    /// no broker of its own has responded for 3 s. That suits a restore or a failover behind one name.
    /// It does by default, unless it is [pinned](Self::cluster), and reports
    /// [`EventKind::ClusterChanged`](crate::monitor::EventKind::ClusterChanged).
    pub fn follow_bootstrap(mut self, follows: bool) -> Self {
        self.config.follows_bootstrap = follows;
        self
    }

    /// Sets how long [`ClientBuilder::connect`] keeps trying. The default is 4 s. A service that may
    /// start before its brokers can wait for them:
    ///
    /// ```no_run
    /// # async fn example() -> Result<(), tidelog_client::Error> {
    /// use std::time::Duration;
    ///
    /// let client = tidelog_client::Client::from_env().connect_timeout(Duration::MAX).connect().await?;
    /// # Ok(()) }
    /// ```
    pub fn connect_timeout(mut self, within: Duration) -> Self {
        self.config.connect_timeout = within.min(FOREVER);
        self
    }

    /// Sets whether [`ClientBuilder::connect`] tries again after every address has been unreachable.
    /// It does by default. An interactive tool may prefer to report a wrong address at once.
    pub fn retry_connect(mut self, retries: bool) -> Self {
        self.config.retries_connect = retries;
        self
    }

    /// Sets how long calls are retried after brokers begin to reject a token that can be renewed:
    /// one from a file, a provider or a source. The default is 60 s. After that, calls fail with
    /// `UNAUTHENTICATED`, which stops consumers, runners and workers.
    pub fn token_renewal_timeout(mut self, within: Duration) -> Self {
        self.config.renewal_timeout = within;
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

    /// Sets an option by its Kafka name: `bootstrap.servers`, `client.id`, `client.rack`,
    /// `metadata.max.age.ms`, `request.timeout.ms`
    /// or `socket.connection.setup.timeout.ms`. For TLS, use librdkafka's `security.protocol`,
    /// `ssl.ca.location`, `ssl.certificate.location` and `ssl.key.location`, or the same with
    /// `pem` instead of `location`.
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
            "bootstrap.servers" => self.config.bootstrap = split_addresses(&[value.to_owned()]),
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
        let secret = match self.credentials {
            Some(credentials) => Some(credentials.load().await?),
            None => None,
        };
        let cluster = Cluster::new(config, environment, secret)?;
        cluster.connect().await?;
        Ok(Client { cluster })
    }
}

/// Splits each item at its commas. An empty item stays, so that `connect` reports it.
fn split_addresses(items: &[String]) -> Vec<String> {
    let addresses = items.iter().flat_map(|item| item.trim().trim_end_matches(',').split(','));
    addresses.map(|address| address.trim().to_owned()).collect()
}
