//! Runs a Tidelog cluster inside a test process, to test your services or Tidelog itself.
//!
//! A [`Cluster`] consists of real brokers, which elect leaders and replicate with Raft as in
//! production. They listen on free loopback ports, and store their data in a temporary directory
//! that is deleted with the cluster. Pass [`Cluster::bootstrap`] to a Tidelog client to connect.
//!
//! Each broker has its own Tokio runtime, so [`Cluster::kill`] can stop all of its tasks at once,
//! like a crash. [`Cluster::stop_broker`] shuts a broker down gracefully, and [`Cluster::restart`]
//! brings it back with the same data and ports. Broker ids start at 1.
//!
//! ```no_run
//! # async fn example() -> Result<(), Box<dyn std::error::Error>> {
//! use tidelog_testing::Cluster;
//!
//! let mut cluster = Cluster::start(3).await?;
//! // my_service::run(cluster.bootstrap()) …
//! cluster.kill(2);
//! cluster.restart(2).await?;
//! cluster.stop().await;
//! # Ok(())
//! # }
//! ```
//!
//! To test a service that uses a Kafka client, turn on the Kafka listener:
//!
//! ```no_run
//! # async fn example() -> Result<(), Box<dyn std::error::Error>> {
//! let cluster = tidelog_testing::Cluster::builder().kafka().start().await?;
//! let bootstrap_servers = cluster.kafka_bootstrap().join(",");
//! # Ok(())
//! # }
//! ```
//!
//! To test a service with its real permissions, start a secure cluster and create its user:
//!
//! ```no_run
//! # async fn example() -> Result<(), Box<dyn std::error::Error>> {
//! use tidelog_client::{Client, Credentials, Tls};
//!
//! let cluster = tidelog_testing::Cluster::builder().secure().start().await?;
//! let connect = |credentials| {
//!     let tls = Tls::new().ca(cluster.ca_file());
//!     Client::builder(cluster.bootstrap()).tls(tls).credentials(credentials).connect()
//! };
//! let admin = connect(Credentials::token(cluster.admin_token())).await?;
//! admin.security().create_user("shop", Some("correct horse")).await?;
//! let shop = connect(Credentials::password("shop", "correct horse")).await?;
//! # Ok(())
//! # }
//! ```
//!
//! These clusters cannot test durability against power loss: a killed broker's unsynced writes
//! survive in the operating system's page cache.

mod builder;
mod running;
mod secrets;

use std::path::Path;
use std::time::{Duration, Instant};

use tempfile::TempDir;
use tidelog_broker::Config;
use tidelog_tls::Subject;
use tokio::time::sleep;

pub use builder::Builder;
pub use secrets::CertificateFiles;

use running::Running;
use secrets::Secrets;

/// How long to wait for a started broker to become ready.
const READY_TIMEOUT: Duration = Duration::from_secs(30);

/// The interval between readiness checks.
const POLL_INTERVAL: Duration = Duration::from_millis(10);

/// The timeout of a broker's graceful shutdown.
const STOP_TIMEOUT: Duration = Duration::from_secs(5);

/// A failure to start a cluster or a broker.
#[derive(Debug, thiserror::Error)]
#[non_exhaustive]
pub enum Error {
    /// A broker failed to start.
    #[error("cannot start broker {broker}")]
    Start {
        /// The broker id.
        broker: u32,
        /// The cause.
        source: Box<tidelog_broker::StartError>,
    },
    /// A broker did not become ready in time.
    #[error("broker {broker} is not ready after {} s, still waiting for {reason}", READY_TIMEOUT.as_secs())]
    NotReady {
        /// The broker id.
        broker: u32,
        /// What the broker is still waiting for before it can serve requests.
        reason: String,
    },
    /// A port, a file, a certificate or a thread could not be created.
    #[error("cannot set up the test cluster")]
    Io(#[from] std::io::Error),
}

/// An in-process cluster. Dropping it kills the brokers and deletes their data.
#[derive(Debug)]
pub struct Cluster {
    slots: Vec<BrokerSlot>,
    secrets: Option<Secrets>,
    /// The temporary directory with all brokers' data. It is deleted when the cluster is dropped,
    /// after the brokers have stopped.
    _dir: TempDir,
}

/// A broker's configuration, and the broker itself while it is running.
#[derive(Debug)]
struct BrokerSlot {
    config: Config,
    running: Option<Running>,
}

impl Cluster {
    /// Starts a cluster of 1, 3 or 5 brokers, and waits until it is ready to serve requests.
    ///
    /// # Errors
    /// See [`Error`].
    pub async fn start(brokers: u32) -> Result<Self, Error> {
        Self::builder().brokers(brokers).start().await
    }

    /// Returns a builder for a cluster with custom settings.
    pub fn builder() -> Builder {
        Builder::default()
    }

    /// Returns the client addresses of all brokers, including stopped ones.
    #[must_use]
    pub fn bootstrap(&self) -> Vec<String> {
        self.slots.iter().map(|slot| slot.config.listener.client.bind.to_string()).collect()
    }

    /// Returns the Kafka addresses of all brokers, including stopped ones. Join them with commas for
    /// a client's `bootstrap.servers`.
    ///
    /// # Panics
    /// If the cluster was started without [`Builder::kafka`].
    #[must_use]
    pub fn kafka_bootstrap(&self) -> Vec<String> {
        let address = |slot: &BrokerSlot| {
            let bind = slot.config.kafka.bind.as_ref();
            bind.expect("the Kafka listener is off: call Builder::kafka").to_string()
        };
        self.slots.iter().map(address).collect()
    }

    /// Returns the PEM file of the CA that clients must trust. The brokers' certificates name only
    /// the host `127.0.0.1`.
    ///
    /// # Panics
    /// If the cluster was started without [`Builder::secure`].
    #[must_use]
    pub fn ca_file(&self) -> &Path {
        &self.secrets().clients.file
    }

    /// Returns the token of `User:admin`, to whom ACLs don't apply.
    ///
    /// # Panics
    /// If the cluster was started without [`Builder::secure`].
    #[must_use]
    pub fn admin_token(&self) -> &str {
        self.secrets().admin_token.expose_secret()
    }

    /// Issues a client certificate that authenticates as `User:CN=NAME`.
    ///
    /// # Errors
    /// If the files cannot be written.
    ///
    /// # Panics
    /// If the cluster was started without [`Builder::secure`].
    pub fn issue_certificate(&self, name: &str) -> Result<CertificateFiles, Error> {
        Ok(self.secrets().clients.issue(Subject::Client(name))?)
    }

    /// Returns the ids of the running brokers.
    #[must_use]
    pub fn running(&self) -> Vec<u32> {
        let running = self.slots.iter().filter(|slot| slot.running.is_some());
        running.map(|slot| slot.config.broker().0).collect()
    }

    /// Kills broker `id` like a crash, without transferring leadership or notifying its peers. Does
    /// nothing if it is not running.
    ///
    /// # Panics
    /// If the broker does not exist.
    pub fn kill(&mut self, id: u32) {
        if let Some(running) = self.slot(id).running.take() {
            running.kill();
        }
    }

    /// Stops broker `id` gracefully. It first transfers the leadership of its partitions.
    ///
    /// # Panics
    /// If the broker does not exist.
    pub async fn stop_broker(&mut self, id: u32) {
        if let Some(running) = self.slot(id).running.take() {
            running.stop(STOP_TIMEOUT).await;
        }
    }

    /// Starts broker `id` with its previous data and ports unless it is running, and waits until it
    /// is ready.
    ///
    /// # Errors
    /// See [`Error`].
    ///
    /// # Panics
    /// If the broker does not exist.
    pub async fn restart(&mut self, id: u32) -> Result<(), Error> {
        let slot = self.slot(id);
        if slot.running.is_none() {
            slot.running = Some(Running::start(&slot.config).await?);
        }
        slot.ready().await
    }

    /// Like [`Cluster::restart`] for every broker. Use it when a majority is down, because no broker
    /// is ready without one.
    ///
    /// # Errors
    /// See [`Error`].
    pub async fn restart_all(&mut self) -> Result<(), Error> {
        for slot in self.slots.iter_mut().filter(|slot| slot.running.is_none()) {
            slot.running = Some(Running::start(&slot.config).await?);
        }
        for slot in &mut self.slots {
            slot.ready().await?;
        }
        Ok(())
    }

    /// Returns the data directory of broker `id`.
    ///
    /// # Panics
    /// If the broker does not exist.
    #[must_use]
    pub fn data_dir(&self, id: u32) -> &Path {
        &self.slots[index(id, self.slots.len())].config.data_dir
    }

    /// Stops all brokers gracefully and deletes their data.
    pub async fn stop(mut self) {
        for slot in &mut self.slots {
            if let Some(running) = slot.running.take() {
                running.stop(STOP_TIMEOUT).await;
            }
        }
    }

    fn secrets(&self) -> &Secrets {
        self.secrets.as_ref().expect("the cluster is not secure: call Builder::secure")
    }

    fn slot(&mut self, id: u32) -> &mut BrokerSlot {
        let index = index(id, self.slots.len());
        &mut self.slots[index]
    }
}

impl Drop for Cluster {
    fn drop(&mut self) {
        for slot in &mut self.slots {
            if let Some(running) = slot.running.take() {
                running.kill();
            }
        }
    }
}

impl BrokerSlot {
    async fn ready(&self) -> Result<(), Error> {
        let Some(running) = &self.running else { return Ok(()) };
        let start_time = Instant::now();
        while let Some(reason) = running.not_ready() {
            if start_time.elapsed() > READY_TIMEOUT {
                return Err(Error::NotReady { broker: self.config.broker().0, reason });
            }
            sleep(POLL_INTERVAL).await;
        }
        Ok(())
    }
}

fn index(id: u32, brokers: usize) -> usize {
    assert!(
        (1..=brokers).contains(&(id as usize)),
        "broker {id} does not exist: valid ids are 1 to {brokers}"
    );
    id as usize - 1
}
