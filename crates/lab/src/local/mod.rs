//! A cluster of real broker processes on this machine, for `dev`, `demo`, `bench` and the end-to-end tests.
//!
//! Each broker runs the current binary as `tidelog server -c FILE`, with its own data directory,
//! configuration file and log file under a common directory. Brokers are stopped, killed and frozen
//! with real signals, so they fail the way they would in production.
//!
//! The Kafka listener is off unless the cluster comes from [`LocalCluster::create_with_kafka`].

mod broker;
mod dev;
mod error;
mod front_ends;
mod http;
mod metrics;
mod parent;
mod sample_data;
mod secure;
#[cfg(test)]
mod tests;
mod welcome;
mod work_dir;

use std::ffi::OsString;
use std::net::Ipv4Addr;
use std::path::{Path, PathBuf};
use std::time::Duration;

pub use tidelog_core::config::ports::free_ports;

pub use broker::{Broker, BrokerPorts};
pub use dev::DevArgs;
pub use error::Error;
pub use http::{http_get, http_get_with};
pub use metrics::Scraper;
pub use parent::parent_watch;
pub use work_dir::WorkDir;

/// The configuration of a local cluster.
#[derive(Clone, Debug)]
pub struct Setup {
    /// The `tidelog` binary.
    pub binary: PathBuf,
    /// The directory for each broker's `node<id>.toml`, `node<id>.log` and `node<id>/`.
    pub dir: PathBuf,
    /// An optional command prefix for starting each broker, beginning with broker 1.
    pub launchers: Vec<Vec<OsString>>,
    /// The ports of each broker, beginning with broker 1.
    pub ports: Vec<BrokerPorts>,
    /// Extra configuration keys for every broker, in addition to its identity and listeners.
    pub settings: toml::Table,
}

impl Setup {
    /// Configures `nodes` brokers under `dir` that run the current binary on free ports.
    ///
    /// # Errors
    /// Fails if there are too few free ports or the current binary cannot be found.
    pub fn new(dir: &Path, nodes: u32) -> Result<Self, Error> {
        let binary =
            std::env::current_exe().map_err(Error::at("find", Path::new("this binary")))?;
        let ports = free_broker_ports(nodes)?;
        Ok(Self {
            binary,
            dir: dir.to_owned(),
            launchers: Vec::new(),
            ports,
            settings: toml::Table::new(),
        })
    }
}

/// A cluster of broker processes. Dropping it kills them, and they exit on their own if this
/// process dies (see [`parent_watch`]).
#[derive(Debug)]
pub struct LocalCluster {
    setup: Setup,
    brokers: Vec<Broker>,
}

impl LocalCluster {
    /// Writes the configuration files without starting the brokers.
    ///
    /// # Errors
    /// Fails if a file cannot be written.
    pub fn create(setup: &Setup) -> Result<Self, Error> {
        Self::write(setup, &[])
    }

    /// Like [`LocalCluster::create`], and gives each broker a Kafka listener. `kafka_ports` begins
    /// with broker 1.
    ///
    /// # Errors
    /// Fails if a file cannot be written.
    ///
    /// # Panics
    /// Panics unless there is one port for each broker.
    pub fn create_with_kafka(setup: &Setup, kafka_ports: &[u16]) -> Result<Self, Error> {
        assert_eq!(kafka_ports.len(), setup.ports.len(), "each broker needs a Kafka port");
        Self::write(setup, kafka_ports)
    }

    fn write(setup: &Setup, kafka_ports: &[u16]) -> Result<Self, Error> {
        std::fs::create_dir_all(&setup.dir).map_err(Error::at("create", &setup.dir))?;
        let create = |id| Broker::create(id, setup, kafka_ports.get(index(id)).copied());
        let brokers = (1..=setup.ports.len() as u32).map(create);
        Ok(Self { brokers: brokers.collect::<Result<_, _>>()?, setup: setup.clone() })
    }

    /// Configures a new broker to join the cluster and returns its id, without starting it. It has
    /// a Kafka listener if the other brokers do.
    ///
    /// # Errors
    /// Fails if there are too few free ports or a file cannot be written.
    pub fn join(&mut self) -> Result<u32, Error> {
        let seeds = self.setup.ports.clone();
        let kafka_port =
            if self.kafka_bootstrap().is_empty() { None } else { find_ports(1)?.pop() };
        self.setup.ports.extend(free_broker_ports(1)?);
        let id = self.setup.ports.len() as u32;
        self.brokers.push(Broker::join(id, &self.setup, kafka_port, &seeds)?);
        Ok(id)
    }

    /// Starts every broker that is not running.
    ///
    /// # Errors
    /// Fails at the first broker that cannot be started.
    pub fn start_all(&mut self) -> Result<(), Error> {
        for broker in &mut self.brokers {
            if !broker.is_running() {
                broker.start()?;
            }
        }
        Ok(())
    }

    /// Waits until every running broker is ready.
    ///
    /// # Errors
    /// Fails if a broker exits or is not ready in time.
    pub async fn ready(&mut self, within: Duration) -> Result<(), Error> {
        let deadline = tokio::time::Instant::now() + within;
        for broker in self.brokers.iter_mut().filter(|b| b.was_started()) {
            broker.ready(deadline.duration_since(tokio::time::Instant::now())).await?;
        }
        Ok(())
    }

    /// Kills all brokers at once, sending every SIGKILL before waiting for any process to exit.
    ///
    /// # Errors
    /// Fails if a signal cannot be sent.
    pub fn kill_all(&mut self) -> Result<(), Error> {
        self.kill_many(&(1..=self.brokers.len() as u32).collect::<Vec<_>>())
    }

    /// Kills the given brokers at once with SIGKILL, skipping those that are not running.
    ///
    /// # Errors
    /// Fails if a signal cannot be sent.
    ///
    /// # Panics
    /// Panics if an id is unknown.
    pub fn kill_many(&mut self, ids: &[u32]) -> Result<(), Error> {
        for id in ids {
            self.broker_mut(*id).send_kill()?;
        }
        ids.iter().try_for_each(|id| self.broker_mut(*id).reap())
    }

    /// Gracefully stops the running brokers one at a time, waiting up to `within` for each.
    ///
    /// # Errors
    /// Fails if a broker does not stop in time or exits with an error.
    pub async fn stop_all(&mut self, within: Duration) -> Result<(), Error> {
        for broker in self.brokers.iter_mut().filter(|b| b.was_started()) {
            broker.stop(within).await?;
        }
        Ok(())
    }

    /// All brokers, in the order of their ids.
    #[must_use]
    pub fn brokers(&self) -> &[Broker] {
        &self.brokers
    }

    /// Returns the broker with this id.
    ///
    /// # Panics
    /// Panics if the id is unknown.
    #[must_use]
    pub fn broker(&self, id: u32) -> &Broker {
        &self.brokers[index(id)]
    }

    /// Returns the broker with this id, mutably.
    ///
    /// # Panics
    /// Panics if the id is unknown.
    #[must_use]
    pub fn broker_mut(&mut self, id: u32) -> &mut Broker {
        &mut self.brokers[index(id)]
    }

    /// The client addresses of all brokers, including those that are not running.
    #[must_use]
    pub fn bootstrap(&self) -> Vec<String> {
        self.brokers.iter().map(|b| b.ports().client_address()).collect()
    }

    /// The Kafka addresses of all brokers, including those that are not running. It is empty if the
    /// Kafka listener is off.
    #[must_use]
    pub fn kafka_bootstrap(&self) -> Vec<String> {
        self.brokers.iter().filter_map(Broker::kafka_address).collect()
    }
}

fn find_ports(count: usize) -> Result<Vec<u16>, Error> {
    free_ports(count).map_err(Error::NoPorts)
}

/// Finds three free ports for each of `brokers` brokers.
fn free_broker_ports(brokers: u32) -> Result<Vec<BrokerPorts>, Error> {
    let host = Ipv4Addr::LOCALHOST;
    let of_broker =
        |&[client, internal, http]: &[u16; 3]| BrokerPorts { host, client, internal, http };
    let ports = find_ports(3 * brokers as usize)?;
    Ok(ports.as_chunks().0.iter().map(of_broker).collect())
}

fn index(id: u32) -> usize {
    id.checked_sub(1).expect("broker ids start at 1") as usize
}
