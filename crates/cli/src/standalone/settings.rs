//! Derives the broker's configuration. Flags override `TIDELOG_*` variables, which override the
//! defaults for tests. The result goes through the same checks as that of `tidelog server`.

use std::collections::BTreeMap;
use std::net::{Ipv4Addr, Ipv6Addr};

use tempfile::TempDir;
use tidelog_auth::token::ApiToken;
use tidelog_broker::Config;
use tidelog_broker::config::{AuthorizationMode, ConfigError, MemoryFit, variable_of};
use tidelog_client::{Client, Credentials};
use tidelog_lab::local::free_ports;
use tidelog_terminal::{Failure, Globals};
use tidelog_text::{Endpoint, HostPort};

use super::addresses::Addresses;
use super::advertise::{Advertised, LISTENERS};
use super::args::StandaloneArgs;
use super::data_dir;
use crate::cgroup;

/// The defaults that differ from those of `tidelog server`.
const DEFAULTS: [(&str, &str); 7] = [
    ("broker_id", "1"),
    // No earlier cluster can exist, and no other member needs time to join a test's group.
    ("raft.bootstrap_wait", "0ms"),
    ("kafka.group_initial_rebalance_delay", "0ms"),
    // The first consumer group waits until all coordinators are created.
    ("groups.coordinators", "1"),
    // Set-up scripts for SQS turn encryption on, and a test's records need no protection.
    ("storage.encrypted_disks", "true"),
    // Tests often keep their data on a small tmpfs.
    ("storage.free_min", "16MiB"),
    // A test that pipes stderr without reading it would block the broker once the pipe is full.
    ("log.level", "warn"),
];

/// The configuration of a standalone broker.
pub(super) struct Standalone {
    pub(super) settings: Config,
    pub(super) memory_fit: Option<MemoryFit>,
    pub(super) addresses: Addresses,
    /// Set if there are cluster files to apply.
    pub(super) setup: Option<Setup>,
}

/// The private listener through which the cluster files are applied.
pub(super) struct Setup {
    pub(super) address: HostPort,
    /// An administrator's token that never leaves this process, if the broker checks credentials.
    token: Option<ApiToken>,
}

impl Standalone {
    /// Also returns the temporary data directory, if there is one. Dropping it removes the data.
    pub(super) fn configure(
        args: &StandaloneArgs,
        advertised: &Advertised,
        environment: BTreeMap<String, String>,
    ) -> Result<(Self, Option<TempDir>), Failure> {
        let mut variables = Variables(environment);
        variables.reject_cluster()?;
        DEFAULTS.into_iter().for_each(|(key, value)| variables.set_default(key, value));
        let temporary = variables.set_data_dir(args)?;
        variables.set_membership(args)?;
        let advertised = variables.set_listeners(args, advertised)?;
        let setup = (!args.apply.is_empty()).then(|| variables.add_setup_listener()).transpose()?;
        if args.insecure {
            variables.set("security.insecure", true);
        }
        let (mut settings, memory_fit) = variables.load()?;
        data_dir::claim(&settings.data_dir)?;
        let setup = setup.map(|address| Setup::new(address, &mut settings));
        let addresses = Addresses::new(&settings, &advertised);
        Ok((Self { settings, memory_fit, addresses, setup }, temporary))
    }
}

impl Setup {
    fn new(address: HostPort, settings: &mut Config) -> Self {
        let is_secured = settings.security.authorization != AuthorizationMode::Off;
        let token = is_secured.then(|| ApiToken::generate(rand::random));
        settings.security.admin_token_sha256.extend(token.iter().map(ApiToken::hash));
        Self { address, token }
    }

    pub(super) async fn connect(&self, globals: &Globals) -> Result<Client, Failure> {
        let mut builder = Client::builder([self.address.to_string()])
            .client_id("tidelog-standalone")
            .request_timeout(globals.request_timeout());
        if let Some(token) = &self.token {
            builder = builder.credentials(Credentials::token(token.expose_secret()));
        }
        Ok(builder.connect().await?)
    }
}

/// The environment that the configuration is loaded from, addressed by config key.
#[derive(Clone)]
struct Variables(BTreeMap<String, String>);

impl Variables {
    fn reject_cluster(&self) -> Result<(), Failure> {
        let is_set =
            |key: &&str| self.0.get(&variable_of(key)).is_some_and(|value| !value.is_empty());
        let Some(key) = ["initial_brokers", "seeds"].into_iter().find(is_set) else {
            return Ok(());
        };
        let message =
            format!("{} is set, but a standalone broker joins no cluster", variable_of(key));
        Err(Failure::usage(message).next_step("unset the variable, or run `tidelog server`"))
    }

    fn set_data_dir(&mut self, args: &StandaloneArgs) -> Result<Option<TempDir>, Failure> {
        if let Some(dir) = &args.dir {
            self.set("data_dir", dir.display());
        }
        if self.0.contains_key(&variable_of("data_dir")) {
            return Ok(None);
        }
        let temporary = TempDir::with_prefix("tidelog-standalone-").map_err(|error| {
            Failure::because("cannot create a temporary directory", &error).next_step("pass --dir")
        })?;
        self.set("data_dir", temporary.path().display());
        Ok(Some(temporary))
    }

    /// Makes this broker the only member. No other broker connects to its internal listener.
    fn set_membership(&mut self, args: &StandaloneArgs) -> Result<(), Failure> {
        let given = self.address("listener.internal.bind")?;
        let port = choose_port(args, given.as_ref().map_or(0, |given| given.port))?;
        let bind = HostPort { host: Ipv4Addr::LOCALHOST.to_string(), port };
        let member = format!("{}@{bind}", self.0[&variable_of("broker_id")].trim());
        self.set("initial_brokers", member);
        self.set("listener.internal.bind", bind);
        Ok(())
    }

    /// Turns on every listener for clients, and returns their advertised addresses.
    fn set_listeners(
        &mut self,
        args: &StandaloneArgs,
        advertised: &Advertised,
    ) -> Result<BTreeMap<&'static str, HostPort>, Failure> {
        // The container image sets only this listener's address, and the others must follow it.
        let client = self.address("listener.client.bind")?;
        let default_host = client.map_or_else(|| Ipv4Addr::LOCALHOST.to_string(), |bind| bind.host);
        let mut addresses = BTreeMap::new();
        for (listener, port) in LISTENERS {
            let key = |name| format!("listener.{listener}.{name}");
            let default = || HostPort { host: default_host.clone(), port };
            let mut bind = self.address(&key("bind"))?.unwrap_or_else(default);
            bind.host = args.bind.map_or(bind.host, |ip| ip.to_string());
            bind.port = choose_port(args, bind.port)?;
            self.set(&key("bind"), &bind);

            let given = self.address(&key("advertised"))?;
            let address =
                advertised.address(listener, given.unwrap_or_else(|| local_address(bind)));
            match listener {
                Endpoint::Client | Endpoint::Kafka | Endpoint::Http => {
                    self.set(&key("advertised"), &address);
                }
                Endpoint::Console => self.set_default(&key("host"), &address.host),
                _ => {}
            }
            addresses.insert(listener.as_str(), address);
        }
        Ok(addresses)
    }

    fn add_setup_listener(&mut self) -> Result<HostPort, Failure> {
        let address = HostPort { host: Ipv4Addr::LOCALHOST.to_string(), port: free_port()? };
        self.set("network.setup.client.bind", &address);
        self.set("network.setup.client.tls.mode", "off");
        Ok(address)
    }

    fn load(&self) -> Result<(Config, Option<MemoryFit>), Failure> {
        let load = |variables: Self| {
            // An error about several keys names no variable, because a flag may have set the key.
            let describe = |error: ConfigError| match error.place.as_str() {
                "environment" => error.problem,
                _ => error.to_string(),
            };
            Config::load_within(None, variables.0.into_iter(), cgroup::memory_limit())
                .map_err(describe)
        };
        load(self.clone()).map_err(|problem| {
            let mut insecure = self.clone();
            insecure.set("security.insecure", true);
            match load(insecure) {
                Ok(_) => Failure::usage(problem).next_step("for a test, pass --insecure"),
                Err(_) => Failure::usage(problem),
            }
        })
    }

    fn address(&self, key: &str) -> Result<Option<HostPort>, Failure> {
        let name = variable_of(key);
        let parse = |value: &String| {
            value.trim_end().parse().map_err(|()| {
                Failure::usage(format!("environment variable {name}: {value:?} is not host:port"))
            })
        };
        self.0.get(&name).map(parse).transpose()
    }

    fn set(&mut self, key: &str, value: impl ToString) {
        self.0.insert(variable_of(key), value.to_string());
    }

    fn set_default(&mut self, key: &str, value: &str) {
        self.0.entry(variable_of(key)).or_insert_with(|| value.to_owned());
    }
}

/// The port must be known before the broker starts, because it is part of the advertised address.
fn choose_port(args: &StandaloneArgs, port: u16) -> Result<u16, Failure> {
    if args.free_ports || port == 0 { free_port() } else { Ok(port) }
}

fn free_port() -> Result<u16, Failure> {
    Ok(free_ports(1).map_err(|error| Failure::because("cannot choose a port", &error))?[0])
}

/// The address at which a client on this machine, or behind the same port of a container, reaches
/// `bind`.
fn local_address(bind: HostPort) -> HostPort {
    let host = match bind.host.as_str() {
        "0.0.0.0" => Ipv4Addr::LOCALHOST.to_string(),
        "::" => Ipv6Addr::LOCALHOST.to_string(),
        _ => bind.host,
    };
    HostPort { host, port: bind.port }
}

#[cfg(test)]
mod tests {
    use clap::Parser;

    use super::*;

    const IMAGE: [(&str, &str); 3] = [
        ("TIDELOG_LISTENER_CLIENT_BIND", "0.0.0.0:7071"),
        ("TIDELOG_LISTENER_INTERNAL_BIND", "0.0.0.0:7171"),
        ("TIDELOG_LISTENER_HTTP_BIND", "0.0.0.0:8071"),
    ];

    #[derive(Parser)]
    struct Line {
        #[command(flatten)]
        args: StandaloneArgs,
    }

    fn configure(words: &[&str], variables: &[(&str, &str)]) -> Result<Config, String> {
        let args = Line::parse_from(["standalone"].iter().chain(words)).args;
        let variables = variables.iter().map(|(name, value)| (name.to_string(), value.to_string()));
        Standalone::configure(&args, &Advertised::new(args.advertise.clone()), variables.collect())
            .map(|(standalone, _)| standalone.settings)
            .map_err(|failure| failure.to_string())
    }

    fn kafka(settings: &Config) -> [String; 2] {
        [&settings.kafka.bind, &settings.kafka.advertised].map(|at| at.clone().unwrap().to_string())
    }

    #[test]
    fn flags_override_variables_which_override_the_defaults() {
        let plain = configure(&[], &[]).unwrap();
        assert_eq!(kafka(&plain), ["127.0.0.1:9092", "127.0.0.1:9092"]);
        assert!(plain.optional_listeners().iter().all(|(_, listener)| listener.is_some()));
        assert!(plain.kafka.group_initial_rebalance_delay.0.is_zero());

        let variables = [
            ("TIDELOG_LISTENER_KAFKA_BIND", "127.0.0.2:19092"),
            ("TIDELOG_LISTENER_KAFKA_ADVERTISED", "outside:29092"),
            ("TIDELOG_KAFKA_GROUP_INITIAL_REBALANCE_DELAY", "1s"),
            ("TIDELOG_BROKER_ID", "7"),
        ];
        let configured = configure(&[], &variables).unwrap();
        assert_eq!(kafka(&configured), ["127.0.0.2:19092", "outside:29092"]);
        assert_eq!(configured.kafka.group_initial_rebalance_delay.0.as_secs(), 1);

        let flagged = configure(&["--bind", "::1", "--advertise", "tidelog"], &variables).unwrap();
        assert_eq!(kafka(&flagged), ["[::1]:19092", "tidelog:29092"]);
        assert_eq!(flagged.console.host.as_deref(), Some("tidelog"));
    }

    #[test]
    fn every_listener_beyond_loopback_needs_the_insecure_flag() {
        let only_client = [IMAGE[0], ("TIDELOG_LISTENER_KAFKA_BIND", "127.0.0.1:9092")];
        let cases = [(&["--bind", "0.0.0.0"][..], &[][..]), (&[], &IMAGE), (&[], &only_client)];
        for (words, variables) in cases {
            let refused = configure(words, variables).unwrap_err();
            assert!(refused.contains("open to the network"), "{refused}");
            assert!(refused.ends_with("pass --insecure"), "{refused}");
        }
        let in_image = configure(&["--insecure"], &IMAGE).unwrap();
        assert_eq!(kafka(&in_image), ["0.0.0.0:9092", "127.0.0.1:9092"]);
        assert_eq!(in_image.listener.internal.bind.to_string(), "127.0.0.1:7171");
    }

    #[test]
    fn a_bad_variable_is_named() {
        for (name, value) in [
            ("TIDELOG_SEEDS", "production:7171"),
            ("TIDELOG_INITIAL_BROKERS", "1@production:7171"),
            ("TIDELOG_LISTENER_SQS_BIND", "9324"),
            ("TIDELOG_KAFKA_DEFAULT_PARTITIONS", "many"),
        ] {
            let refused = configure(&[], &[(name, value)]).unwrap_err();
            assert!(refused.contains(name) && !refused.contains("--insecure"), "{refused}");
        }
    }
}
