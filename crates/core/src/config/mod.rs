//! A broker's configuration: one TOML file, in which every key also has an environment variable.
//!
//! The table in `keys` drives parsing, printing and the reference in `docs/config.md`. The
//! environment overrides the file, which overrides the defaults. Unknown keys are rejected. Each
//! value is checked against its bounds, and then against the other values. An error is one line
//! that names the source, the key and the allowed values.

mod check;
mod front_ends;
mod keys;
mod load;
mod memory_fit;
mod networks;
pub mod ports;
mod print;
mod proxies;
mod reference;
mod remote;
mod sections;
mod security;
mod tls;
mod values;
mod variables;

use std::path::{Path, PathBuf};
use std::time::Duration;

pub use tidelog_auth::token::TokenHash;
use tidelog_raft::BackgroundLimits;
pub use tidelog_text::HostPort;
use tidelog_text::{Endpoint, ListenerId};
use tidelog_types::BrokerId;

pub use front_ends::{AmqpListener, ConsoleListener, OptionalListener};
pub use keys::variable_of;
pub use load::ConfigError;
pub use memory_fit::MemoryFit;
pub use networks::NetworkListener;
pub use proxies::{Proxies, ProxyConfig};
pub use reference::reference;
pub use remote::RemoteConfig;
pub use sections::{
    GroupsConfig, JournalConfig, KafkaConfig, LimitsConfig, ListenerConfig, Listeners, LogConfig,
    MirrorConfig, RaftConfig, ReplicasConfig, StorageConfig, TransactionsConfig,
};
pub(crate) use security::is_loopback;
pub use security::{AuthorizationMode, CertificatePrincipal, OidcConfig, SecurityConfig};
pub use tls::{ClientAuth, ListenerTls, TlsConfig, TlsMode};
pub use values::{ByteSize, InitialBroker, LogFormat, LogLevel, Span};
pub use variables::{UnknownVariable, is_broker_variable, unknown_variables};

/// A broker's configuration. `docs/config.md` describes each key in detail.
#[derive(Clone, Debug, PartialEq, Eq)]
pub struct Config {
    /// The broker's id, unique in the cluster. If a joining broker has none, the cluster assigns
    /// one.
    pub broker_id: Option<u32>,
    /// The directory for all of this broker's data, relative to the working directory.
    pub data_dir: PathBuf,
    /// The broker's rack. A partition's replicas are spread across racks.
    pub rack: Option<String>,
    /// The brokers that form a new cluster, sorted by id. A broker that is not one of them joins
    /// through them.
    pub initial_brokers: Vec<InitialBroker>,
    /// Internal addresses of brokers in the cluster to join.
    pub seeds: Vec<HostPort>,
    /// The three listeners.
    pub listener: Listeners,
    /// Limits on the resources that clients can use.
    pub limits: LimitsConfig,
    /// Raft and failure detection timeouts.
    pub raft: RaftConfig,
    /// Storage threads, caches and background work.
    pub storage: StorageConfig,
    /// Replica moves and rebuilds.
    pub replicas: ReplicasConfig,
    /// Consumer groups.
    pub groups: GroupsConfig,
    /// Logging.
    pub log: LogConfig,
    /// The keys in `listener.kafka` and `kafka`.
    pub kafka: KafkaConfig,
    /// The keys in the `tls` section of each listener.
    pub tls: TlsConfig,
    /// The keys in `security`.
    pub security: SecurityConfig,
    /// The keys in `journal`.
    pub journal: JournalConfig,
    /// The keys in `transactions`.
    pub transactions: TransactionsConfig,
    /// The keys in `listener.amqp`.
    pub amqp: AmqpListener,
    /// The keys in `listener.sqs`.
    pub sqs: OptionalListener,
    /// The keys in `listener.console`.
    pub console: ConsoleListener,
    /// The keys in `listener.registry`.
    pub registry: OptionalListener,
    /// The listeners in `network`, sorted by section.
    pub networks: Vec<NetworkListener>,
    /// The keys in `mirror`.
    pub mirror: MirrorConfig,
    /// The keys in `remote`.
    pub remote: RemoteConfig,
    /// The key `proxy_from` of each listener.
    pub proxies: ProxyConfig,
}

impl Default for Config {
    /// The defaults. The caller must still set `data_dir` and either `initial_brokers` or `seeds`.
    fn default() -> Self {
        let listener = |port| ListenerConfig {
            bind: HostPort { host: "127.0.0.1".to_owned(), port },
            advertised: None,
        };
        let bulk = BackgroundLimits::default();
        Self {
            broker_id: None,
            data_dir: PathBuf::new(),
            rack: None,
            initial_brokers: Vec::new(),
            seeds: Vec::new(),
            listener: Listeners {
                client: listener(7071),
                internal: listener(7171),
                http: listener(8071),
            },
            limits: LimitsConfig {
                in_flight_bytes: ByteSize::mib(64),
                in_flight_bytes_per_partition: ByteSize::mib(16),
                partition_rate_max: ByteSize(0),
                bulk_write_bytes: ByteSize(bulk.write_bytes as u64),
                fetch_bytes: ByteSize::mib(64),
                receive_bytes: ByteSize::mib(64),
                calls: 150_000,
                connections: 10_000,
                fetch_streams: 100_000,
                client_bytes: None,
                producers_per_partition: 100_000,
            },
            raft: RaftConfig {
                heartbeat: Span::ms(500),
                election_min: Span::ms(3_000),
                election_max: Span::ms(4_500),
                probe: Span::ms(200),
                probe_missed: Span::ms(900),
                sleep_after: Span::ms(3_000),
                bootstrap_wait: None,
            },
            storage: StorageConfig {
                flush_threads: 8,
                read_threads: 4,
                read_rate_max: ByteSize(0),
                read_percent: bulk.read_percent,
                tail_cache: ByteSize::mib(320),
                commands_segment: ByteSize::mib(4),
                free_min: ByteSize::mib(512),
                clean_every: Span::ms(10_000),
                spares_max: 16,
                scrub_every: Span::ms(7 * 24 * 60 * 60 * 1_000),
                scrub_rate_max: ByteSize::mib(10),
                compact_rate_max: ByteSize::mib(50),
                compact_keys: ByteSize::mib(64),
                encrypted_disks: false,
            },
            replicas: ReplicasConfig {
                move_rate_max: ByteSize::mib(100),
                rebuild_after: Span::ms(0),
                respread_after: Span::ms(600_000),
                auto_replace: false,
            },
            groups: GroupsConfig { coordinators: 16 },
            log: LogConfig { level: LogLevel::Info, format: LogFormat::Text },
            kafka: KafkaConfig::default(),
            tls: TlsConfig::default(),
            security: SecurityConfig::default(),
            journal: JournalConfig::default(),
            transactions: TransactionsConfig::default(),
            amqp: AmqpListener::default(),
            sqs: OptionalListener::default(),
            console: ConsoleListener::default(),
            registry: OptionalListener::default(),
            networks: Vec::new(),
            mirror: MirrorConfig::default(),
            remote: RemoteConfig::default(),
            proxies: ProxyConfig::default(),
        }
    }
}

impl Config {
    /// Reads `path` and the `TIDELOG_*` variables in `environment`, and validates the result.
    ///
    /// # Errors
    /// When the file cannot be read, or a key or value is invalid.
    pub fn load(
        path: Option<&Path>,
        environment: impl Iterator<Item = (String, String)>,
    ) -> Result<Self, ConfigError> {
        Ok(load::load(path, environment, None)?.0)
    }

    /// Like [`Config::load`], but lowers the default memory budgets to fit `memory_limit`, in bytes.
    pub fn load_within(
        path: Option<&Path>,
        environment: impl Iterator<Item = (String, String)>,
        memory_limit: Option<u64>,
    ) -> Result<(Self, Option<MemoryFit>), ConfigError> {
        load::load(path, environment, memory_limit)
    }

    /// Checks that the values are consistent with each other. [`Config::load`] already does this.
    ///
    /// # Errors
    /// The first inconsistency found.
    pub fn check(&self) -> Result<(), ConfigError> {
        check::check(self)
    }

    /// Formats the effective configuration as a file that [`Config::load`] accepts. Optional sections
    /// are left out if none of their keys is set. A secret is printed as `***`.
    #[must_use]
    pub fn print(&self) -> String {
        print::print(self)
    }

    /// How long an empty initial broker waits before it forms a cluster. A survivor redials every
    /// 200 ms. Across a network, one attempt may first take its whole timeout of 3 s.
    pub(crate) fn bootstrap_wait(&self) -> Duration {
        let default_ms = if is_loopback(self.internal_address()) { 400 } else { 4_000 };
        self.raft.bootstrap_wait.unwrap_or(Span::ms(default_ms)).0
    }

    /// The TLS settings of each listener that is turned on.
    pub(crate) fn tls_of_listeners(&self) -> impl Iterator<Item = (ListenerId, &ListenerTls)> {
        self.all_tls().filter(|(id, _)| self.addresses_of(id).is_some())
    }

    /// The broker's id, or the invalid id 0 until the cluster has assigned one.
    #[must_use]
    pub fn broker(&self) -> BrokerId {
        BrokerId(self.broker_id.unwrap_or_default())
    }

    /// The configured advertised address of a listener. The internal listener falls back to this
    /// broker's entry in `initial_brokers`. `None` means that the bound address is advertised.
    #[must_use]
    pub fn advertised(&self, name: Endpoint) -> Option<&HostPort> {
        let configured = match name {
            Endpoint::Client => &self.listener.client.advertised,
            Endpoint::Internal => &self.listener.internal.advertised,
            Endpoint::Http => &self.listener.http.advertised,
            Endpoint::Kafka => &self.kafka.advertised,
            Endpoint::Amqp | Endpoint::Sqs | Endpoint::Console | Endpoint::Registry => &None,
        };
        configured.as_ref().or_else(|| {
            let mine = self.initial_brokers.iter().find(|one| one.id == self.broker());
            mine.filter(|_| name == Endpoint::Internal).map(|one| &one.address)
        })
    }

    /// The address at which the other brokers reach this one, unless its port is chosen at startup.
    pub(crate) fn internal_address(&self) -> &HostPort {
        self.advertised(Endpoint::Internal).unwrap_or(&self.listener.internal.bind)
    }

    /// Whether `initial_brokers` lists this broker. Any other broker joins an existing cluster.
    #[must_use]
    pub fn is_initial_broker(&self) -> bool {
        self.initial_brokers.iter().any(|one| Some(one.id.0) == self.broker_id)
    }

    /// The initial brokers as `id@host:port`, the form in which the handshake compares them.
    #[must_use]
    pub fn initial_list(&self) -> Vec<String> {
        self.initial_brokers.iter().map(ToString::to_string).collect()
    }
}
