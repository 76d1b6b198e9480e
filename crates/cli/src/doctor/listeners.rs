//! Checks that the listeners can bind their addresses.

use std::io;
use std::net::TcpListener;

use tidelog_broker::Config;
use tidelog_text::{Endpoint, HostPort, ListenerId};

use super::finding::Finding;

const KAFKA_BIND_CHECK: &str = "listener kafka";

/// An enabled listener. `doctor` checks that its address can be bound, and that its advertised
/// address is valid. The `_check` fields hold the names of those two checks in the report.
pub(super) struct Listener<'a> {
    pub(super) name: Endpoint,
    pub(super) bind: &'a HostPort,
    pub(super) advertised: &'a HostPort,
    bind_check: &'static str,
    pub(super) address_check: &'static str,
}

/// Lists the client, internal and HTTP listeners, which every broker has, and the Kafka listener if
/// it is enabled.
pub(super) fn enabled(config: &Config) -> Vec<Listener<'_>> {
    let required = [
        (Endpoint::Client, &config.listener.client.bind, "listener client", "address client"),
        (
            Endpoint::Internal,
            &config.listener.internal.bind,
            "listener internal",
            "address internal",
        ),
        (Endpoint::Http, &config.listener.http.bind, "listener http", "address http"),
    ];
    let required = required.map(|(name, bind, bind_check, address_check)| {
        let advertised = config.advertised(name).unwrap_or(bind);
        Listener { name, bind, advertised, bind_check, address_check }
    });
    let kafka = config.kafka.bind.as_ref().map(|bind| Listener {
        name: Endpoint::Kafka,
        bind,
        advertised: config.kafka.advertised.as_ref().unwrap_or(bind),
        bind_check: KAFKA_BIND_CHECK,
        address_check: "address kafka",
    });
    required.into_iter().chain(kafka).collect()
}

/// Binds each listener's address and releases it again. A broker that `is_running` holds its own.
pub(super) fn inspect(config: &Config, is_running: bool) -> Vec<Finding> {
    // Hold all sockets at once, to detect two listeners that are configured with the same port.
    let mut sockets = Vec::new();
    let mut findings = Vec::new();
    let advertised = enabled(config).into_iter().map(|it| (it.name, it.bind_check, it.bind));
    // The clients of these listeners are never redirected, so they advertise no address.
    let others = [
        (Endpoint::Amqp, "listener amqp", &config.amqp.bind),
        (Endpoint::Sqs, "listener sqs", &config.sqs.bind),
        (Endpoint::Console, "listener console", &config.console.bind),
        (Endpoint::Registry, "listener registry", &config.registry.bind),
    ];
    let others =
        others.into_iter().filter_map(|(name, check, bind)| Some((name, check, bind.as_ref()?)));
    let fixed =
        advertised.chain(others).map(|(name, check, bind)| (name.into(), check.to_owned(), bind));
    let networks = config.networks.iter().filter_map(|network| {
        let check = format!("listener {}", network.id.section());
        Some((network.id.clone(), check, network.bind.as_ref()?))
    });
    for (id, bind_check, bind) in fixed.chain(networks) {
        let bound = TcpListener::bind((bind.host.as_str(), bind.port));
        findings.push(match &bound {
            Err(error) if is_running && error.kind() == io::ErrorKind::AddrInUse => Finding::note(
                &bind_check,
                format!("{bind} is in use, probably by the running broker"),
                "if this listener is new, check with `ss -ltnp` that no other process has the port",
            ),
            bound => judge(&id, &bind_check, bind, bound.as_ref().map(drop)),
        });
        sockets.push(bound);
    }
    if config.kafka.bind.is_none() {
        let seen = "off; set listener.kafka.bind to serve Kafka clients";
        findings.push(Finding::ok(KAFKA_BIND_CHECK, seen.to_owned()));
    }
    findings
}

fn judge(id: &ListenerId, check: &str, bind: &HostPort, bound: Result<(), &io::Error>) -> Finding {
    let Err(error) = bound else { return Finding::ok(check, format!("{bind} can be bound")) };
    let advice = match error.kind() {
        io::ErrorKind::AddrInUse => {
            "stop the process that uses the port (see `ss -ltnp`), or change".to_owned()
        }
        io::ErrorKind::PermissionDenied => "use port 1024 or higher: change".to_owned(),
        _ => "use an address of this machine: change".to_owned(),
    };
    let seen = format!("cannot bind {bind}: {error}");
    Finding::fail(check, seen, format!("{advice} {}.bind", id.section()))
}

#[cfg(test)]
mod tests {
    use super::super::finding::Level;
    use super::*;

    fn config() -> Config {
        let mut config = Config::default();
        let all = &mut config.listener;
        for listener in [&mut all.client, &mut all.internal, &mut all.http] {
            listener.bind.port = 0;
        }
        config
    }

    #[test]
    fn free_addresses_are_bound_and_let_go() {
        let found = inspect(&config(), false);
        assert!(found.iter().all(|finding| finding.level == Level::Ok), "{found:?}");
    }

    #[test]
    fn the_kafka_listener_is_bound_only_if_it_is_on() {
        let mut config = config();
        assert!(inspect(&config, false)[3].seen.starts_with("off"));
        let taken = TcpListener::bind(("127.0.0.1", 0)).unwrap();
        config.kafka.bind = Some(taken.local_addr().unwrap().to_string().parse().unwrap());
        let found = inspect(&config, false);
        assert_eq!((found.len(), found[3].level), (4, Level::Fail), "{found:?}");
        assert!(found[3].advice.as_ref().unwrap().ends_with("change listener.kafka.bind"));
    }

    #[test]
    fn a_taken_port_and_a_foreign_address_are_named() {
        let taken = TcpListener::bind(("127.0.0.1", 0)).unwrap();
        let mut config = config();
        config.listener.http.bind.port = taken.local_addr().unwrap().port();
        // This address is reserved for documentation (RFC 5737), so no machine has it.
        config.listener.internal.bind.host = "192.0.2.1".to_owned();
        let found = inspect(&config, false);
        let levels: Vec<Level> = found.iter().map(|finding| finding.level).collect();
        assert_eq!(levels, [Level::Ok, Level::Fail, Level::Fail, Level::Ok], "{found:?}");
        assert!(found[1].advice.as_ref().unwrap().ends_with("change listener.internal.bind"));
        assert!(found[2].seen.contains(&taken.local_addr().unwrap().to_string()), "{found:?}");
        assert!(
            found[2].advice.as_ref().unwrap().starts_with("stop the process that uses the port")
        );
    }
}
