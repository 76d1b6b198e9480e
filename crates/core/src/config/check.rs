//! Checks that config values are consistent with each other.

use tidelog_text::Endpoint;

use super::{Config, ConfigError};
use crate::limits;

pub(super) fn check(config: &Config) -> Result<(), ConfigError> {
    let problem = members(config)
        .or_else(|| config.networks_problem())
        .or_else(|| listeners(config))
        .or_else(|| config.all_tls().find_map(|(id, tls)| tls.problem(&id)))
        .or_else(|| config.security_problem())
        .or_else(|| config.remote.problem())
        .or_else(|| limits_of(config))
        .or_else(|| timings(config));
    problem
        .map_or(Ok(()), |problem| Err(ConfigError { place: "configuration".to_owned(), problem }))
}

/// At least one of `initial_brokers` and `seeds` must be set.
fn members(config: &Config) -> Option<String> {
    match (config.initial_brokers.is_empty(), config.seeds.is_empty()) {
        (true, true) => Some(
            "initial_brokers and seeds are both missing: set initial_brokers to form a new \
             cluster, or seeds to join an existing one"
                .to_owned(),
        ),
        (false, _) => initial_brokers(config).or_else(|| seeds(config)),
        (true, false) => seeds(config),
    }
}

fn seeds(config: &Config) -> Option<String> {
    let undialable = config.seeds.iter().any(|seed| seed.port == 0 || seed.is_unspecified());
    undialable.then(|| "seeds must not contain a wildcard address or port 0".to_owned())
}

fn initial_brokers(config: &Config) -> Option<String> {
    let brokers = &config.initial_brokers;
    if config.broker_id.is_none() {
        return Some(
            "broker_id is missing: set it to this broker's id in initial_brokers".to_owned(),
        );
    }
    if ![1, 3, 5].contains(&brokers.len()) {
        return Some(format!(
            "initial_brokers lists {} brokers, but must list 1, 3 or 5 to form the metadata quorum",
            brokers.len()
        ));
    }
    if let Some(pair) = brokers.windows(2).find(|pair| pair[0].id == pair[1].id) {
        return Some(format!("initial_brokers lists broker {} twice", pair[0].id));
    }
    let mut addresses: Vec<_> = brokers.iter().map(|broker| &broker.address).collect();
    addresses.sort_unstable();
    if let Some(pair) = addresses.windows(2).find(|pair| pair[0] == pair[1]) {
        return Some(format!("initial_brokers lists address {} twice", pair[0]));
    }
    if brokers.iter().any(|broker| broker.id.0 == 0 || broker.address.port == 0) {
        return Some("ids and ports in initial_brokers must be greater than 0".to_owned());
    }
    // A broker outside the list joins through it, unless its id is a mistake.
    let own = brokers.iter().find(|broker| broker.address == *config.internal_address());
    own.filter(|_| !config.is_initial_broker()).map(|own| {
        format!(
            "broker_id is {}, but initial_brokers gives this broker's address to broker {}: {own}",
            config.broker(),
            own.id
        )
    })
}

fn listeners(config: &Config) -> Option<String> {
    if config.kafka.bind.is_none() && config.kafka.advertised.is_some() {
        return Some(
            "listener.kafka.bind is missing: it is required with listener.kafka.advertised"
                .to_owned(),
        );
    }
    let all = config.all_tls().filter_map(|(id, _)| Some((config.addresses_of(&id)?, id)));
    let all = Vec::from_iter(all);
    for (n, (one, id)) in all.iter().enumerate() {
        let (section, bind) = (id.section(), &one.bind);
        if let Some((_, other)) = all[..n].iter().find(|it| it.0.bind == *bind && bind.port != 0) {
            return Some(format!("{}.bind and {section}.bind are both {bind}", other.section()));
        }
        let advertised = one.advertised.as_ref();
        if advertised.is_some_and(|to| to.port == 0 || to.is_unspecified()) {
            return Some(format!(
                "{section}.advertised must not be a wildcard address or have port 0"
            ));
        }
        let is_advertised = match id.endpoint {
            // Otherwise `initial_brokers` has the address.
            Endpoint::Internal => !config.is_initial_broker(),
            Endpoint::Client | Endpoint::Http | Endpoint::Kafka => true,
            Endpoint::Amqp | Endpoint::Sqs | Endpoint::Console | Endpoint::Registry => false,
        };
        if is_advertised && advertised.is_none() && bind.is_unspecified() {
            return Some(format!(
                "{section}.advertised is missing: it is required with the wildcard address {bind}"
            ));
        }
    }
    None
}

fn limits_of(config: &Config) -> Option<String> {
    let limits = &config.limits;
    if limits.in_flight_bytes_per_partition > limits.in_flight_bytes {
        return Some(format!(
            "limits.in_flight_bytes_per_partition = {} is larger than limits.in_flight_bytes = {}",
            limits.in_flight_bytes_per_partition, limits.in_flight_bytes
        ));
    }
    if limits.in_flight_bytes_per_partition.0 < limits::BATCH_BYTES_MAX as u64 {
        return Some(format!(
            "limits.in_flight_bytes_per_partition = {} is smaller than the largest batch of {}",
            limits.in_flight_bytes_per_partition,
            super::ByteSize(limits::BATCH_BYTES_MAX as u64)
        ));
    }
    if limits.receive_bytes.0 < limits::MESSAGE_BYTES_MAX as u64 {
        return Some(format!(
            "limits.receive_bytes = {} is smaller than the maximum gRPC message size of {}",
            limits.receive_bytes,
            super::ByteSize(limits::MESSAGE_BYTES_MAX as u64)
        ));
    }
    None
}

fn timings(config: &Config) -> Option<String> {
    let raft = &config.raft;
    if raft.election_min >= raft.election_max {
        return Some(format!(
            "raft.election_min = {} must be shorter than raft.election_max = {}",
            raft.election_min, raft.election_max
        ));
    }
    if raft.heartbeat.0 * 2 > raft.election_min.0 {
        return Some(format!(
            "raft.election_min = {} must be at least twice raft.heartbeat = {}",
            raft.election_min, raft.heartbeat
        ));
    }
    if raft.probe.0 * 2 > raft.probe_missed.0 {
        return Some(format!(
            "raft.probe_missed = {} must be at least twice raft.probe = {}",
            raft.probe_missed, raft.probe
        ));
    }
    None
}

#[cfg(test)]
mod tests {
    use super::*;
    use crate::config::{ByteSize, HostPort, InitialBroker, Span};
    use tidelog_types::BrokerId;

    fn broker(id: u32, port: u16) -> InitialBroker {
        let address = HostPort { host: "h".to_owned(), port };
        InitialBroker { id: BrokerId(id), address }
    }

    fn check(change: impl FnOnce(&mut Config), expected: &str) {
        let mut config = Config {
            broker_id: Some(1),
            initial_brokers: vec![broker(1, 1), broker(2, 2), broker(3, 3)],
            ..Config::default()
        };
        assert_eq!(config.check(), Ok(()));
        change(&mut config);
        let problem = config.check().unwrap_err().problem;
        assert!(problem.contains(expected), "{problem}");
    }

    #[test]
    fn values_that_contradict_each_other_are_refused() {
        check(|c| c.initial_brokers.truncate(2), "lists 2 brokers");
        check(|c| c.initial_brokers[1].id = BrokerId(1), "broker 1 twice");
        check(|c| c.initial_brokers[2].address.port = 1, "address h:1 twice");
        check(
            |c| (c.broker_id, c.listener.internal.bind.host) = (Some(7), "0.0.0.0".to_owned()),
            "listener.internal.advertised is missing",
        );
        check(|c| c.broker_id = None, "set it to this broker's id in initial_brokers");
        check(|c| c.initial_brokers.clear(), "are both missing");
        let seed = HostPort { host: "h".to_owned(), port: 0 };
        check(
            |c| c.seeds.push(seed.clone()),
            "seeds must not contain a wildcard address or port 0",
        );
        let joins = |seeds: &[&str]| {
            let seeds = seeds.iter().map(|seed| seed.parse().unwrap()).collect();
            move |c: &mut Config| (c.initial_brokers, c.seeds) = (Vec::new(), seeds)
        };
        check(joins(&["h:7171", "0.0.0.0:7171"]), "seeds must not contain a wildcard address");
        check(
            |c| {
                joins(&["h:7171"])(c);
                c.listener.internal.bind.host = "0.0.0.0".to_owned();
            },
            "listener.internal.advertised is missing",
        );
        check(|c| c.listener.http.bind.port = 7071, "are both 127.0.0.1:7071");
        check(
            |c| c.listener.client.bind.host = "0.0.0.0".to_owned(),
            "wildcard address 0.0.0.0:7071",
        );
        check(
            |c| c.limits.in_flight_bytes = ByteSize::mib(1),
            "larger than limits.in_flight_bytes",
        );
        check(|c| c.limits.in_flight_bytes_per_partition = ByteSize::mib(1), "the largest batch");
        check(|c| c.raft.election_max = Span::ms(900), "shorter than raft.election_max");
        check(|c| c.raft.heartbeat = Span::ms(2_000), "twice raft.heartbeat");
        check(|c| c.raft.probe = Span::ms(900), "twice raft.probe");
    }
}
