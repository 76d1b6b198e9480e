//! Configures and starts a test cluster.

use std::io;

use tempfile::TempDir;
use tidelog_broker::Config;
use tidelog_broker::config::ports::free_ports;
use tidelog_broker::config::{ByteSize, HostPort, InitialBroker, KafkaConfig};
use tidelog_types::BrokerId;

use crate::running::Running;
use crate::secrets::Secrets;
use crate::{BrokerSlot, Cluster, Error};

/// The number of listeners per broker: client, internal, HTTP and Kafka.
const LISTENERS: usize = 4;

/// Configures and starts a [`Cluster`].
#[derive(Debug)]
#[must_use]
pub struct Builder {
    brokers: u32,
    configure: Vec<fn(&mut Config)>,
    kafka: bool,
    configure_kafka: Vec<fn(&mut KafkaConfig)>,
    secure: bool,
    configure_settings: Vec<fn(&mut Config)>,
}

impl Default for Builder {
    fn default() -> Self {
        Self {
            brokers: 3,
            configure: Vec::new(),
            kafka: false,
            configure_kafka: Vec::new(),
            secure: false,
            configure_settings: Vec::new(),
        }
    }
}

impl Builder {
    /// Sets the number of brokers: 1, 3 or 5. The default is 3.
    pub fn brokers(mut self, brokers: u32) -> Self {
        self.brokers = brokers;
        self
    }

    /// Changes the configuration of every broker before it starts. `change` must not modify broker
    /// ids, addresses or directories.
    pub fn configure(mut self, change: fn(&mut Config)) -> Self {
        self.configure.push(change);
        self
    }

    /// Turns on every broker's Kafka listener. [`Cluster::kafka_bootstrap`] returns the addresses.
    pub fn kafka(mut self) -> Self {
        self.kafka = true;
        self
    }

    /// Turns on every broker's Kafka listener and changes its configuration. `change` must not
    /// modify the addresses.
    pub fn configure_kafka(mut self, change: fn(&mut KafkaConfig)) -> Self {
        self.configure_kafka.push(change);
        self.kafka()
    }

    /// Requires TLS on every listener, with certificates from a new CA, and enforces ACLs. Clients
    /// need [`Cluster::ca_file`], and credentials such as [`Cluster::admin_token`].
    pub fn secure(mut self) -> Self {
        self.secure = true;
        self
    }

    /// Like [`Builder::configure`], but runs after all other changes.
    pub fn configure_settings(mut self, change: fn(&mut Config)) -> Self {
        self.configure_settings.push(change);
        self
    }

    /// Starts the brokers, and waits until they are ready to serve requests.
    ///
    /// # Errors
    /// See [`Error`].
    pub async fn start(self) -> Result<Cluster, Error> {
        let dir = tempfile::tempdir()?;
        let secrets = self.secure.then(|| Secrets::create(dir.path())).transpose()?;
        let mut slots = Vec::new();
        for mut config in configs(self.brokers, self.kafka, &dir)? {
            if let Some(secrets) = &secrets {
                secrets.secure(&mut config)?;
            }
            self.configure.iter().for_each(|change| change(&mut config));
            self.configure_kafka.iter().for_each(|change| change(&mut config.kafka));
            self.configure_settings.iter().for_each(|change| change(&mut config));
            let running = Some(Running::start(&config).await?);
            slots.push(BrokerSlot { config, running });
        }
        let cluster = Cluster { slots, secrets, _dir: dir };
        for slot in &cluster.slots {
            slot.ready().await?;
        }
        Ok(cluster)
    }
}

/// Returns the configuration of each broker. Thread pools and caches are small, because the brokers
/// share one process.
fn configs(brokers: u32, kafka: bool, dir: &TempDir) -> io::Result<Vec<Config>> {
    let ports = free_ports(brokers as usize * LISTENERS)?;
    let at = |id: u32, listener: usize| HostPort {
        host: "127.0.0.1".to_owned(),
        port: ports[(id as usize - 1) * LISTENERS + listener],
    };
    let initial = |id: u32| InitialBroker { id: BrokerId(id), address: at(id, 1) };
    let config = |id: u32| {
        let mut config = Config {
            broker_id: Some(id),
            data_dir: dir.path().join(format!("broker-{id}")),
            initial_brokers: (1..=brokers).map(initial).collect(),
            ..Config::default()
        };
        config.listener.client.bind = at(id, 0);
        config.listener.internal.bind = at(id, 1);
        config.listener.http.bind = at(id, 2);
        config.kafka.bind = kafka.then(|| at(id, 3));
        config.storage.flush_threads = 2;
        // Require no minimum of free disk space, so that tests also pass on a nearly full disk.
        config.storage.free_min = ByteSize(0);
        config.storage.read_threads = 1;
        config.storage.tail_cache = ByteSize::mib(8);
        config
    };
    Ok((1..=brokers).map(config).collect())
}
