//! Checks that clients and peers could reach this broker at its advertised addresses.

use std::net::IpAddr;

use tidelog_broker::Config;
use tidelog_text::{Endpoint, HostPort};

use super::finding::Finding;
use super::listeners::{self, Listener};
use super::peers::{self, resolve};

/// A listener's advertised address, with the facts needed to judge whether it is reachable.
#[derive(Clone, Debug)]
struct Advertised {
    name: Endpoint,
    check: &'static str,
    address: HostPort,
    /// The listener's port, or `None` if the operating system chooses it.
    bound_port: Option<u16>,
    /// The result of resolving the host name on this machine.
    ips: Result<Vec<IpAddr>, String>,
    /// Whether any peer is on another machine.
    peers_are_remote: bool,
    /// Whether the listener accepts connections from other machines.
    is_bound_beyond_loopback: bool,
    /// Whether a listener in `network` serves the same protocol.
    has_other_network: bool,
}

/// Checks the advertised address of each listener that is on.
pub(super) async fn inspect(config: &Config) -> Vec<Finding> {
    let peers_are_remote = any_is_remote(&peers::addresses(config)).await;
    let mut findings = Vec::new();
    for Listener { name, bind, advertised, address_check: check, .. } in listeners::enabled(config)
    {
        let address = advertised.clone();
        let ips = resolve(&address).await.map(|found| found.iter().map(|at| at.ip()).collect());
        let bound_port = (bind.port != 0).then_some(bind.port);
        findings.push(judge(&Advertised {
            name,
            check,
            address,
            bound_port,
            ips,
            peers_are_remote,
            is_bound_beyond_loopback: any_is_remote(std::slice::from_ref(bind)).await,
            has_other_network: config.networks.iter().any(|network| network.id.endpoint == name),
        }));
    }
    findings
}

/// Whether any of the addresses resolves to one that is not a loopback address.
async fn any_is_remote(addresses: &[HostPort]) -> bool {
    for address in addresses {
        if let Ok(found) = resolve(address).await
            && found.iter().any(|at| !at.ip().is_loopback())
        {
            return true;
        }
    }
    false
}

fn judge(advertised: &Advertised) -> Finding {
    let (check, name, address) = (advertised.check, advertised.name, &advertised.address);
    let change = match name {
        Endpoint::Internal => {
            "set listener.internal.advertised, or this broker's address in initial_brokers, to \
             an address that other brokers can reach"
                .to_owned()
        }
        _ => format!("set listener.{name}.advertised to an address that clients can reach"),
    };
    let ips = match &advertised.ips {
        Ok(ips) => ips,
        Err(error) => {
            let seen =
                format!("advertised address {address} does not resolve on this machine: {error}");
            // Report a warning rather than a failure. In Kubernetes, for example, the broker's host
            // name resolves only once the broker is running.
            return Finding::warn(
                check,
                seen,
                format!("check that other machines can resolve it, or {change}"),
            );
        }
    };
    if ips.iter().any(IpAddr::is_unspecified) {
        return Finding::fail(
            check,
            format!(
                "advertised address {address} is a wildcard address, which cannot be connected to"
            ),
            change,
        );
    }
    if ips.iter().all(IpAddr::is_loopback) && advertised.peers_are_remote {
        return judge_loopback(advertised, change);
    }
    match advertised.bound_port {
        Some(bound) if bound != address.port && address.port != 0 => Finding::note(
            check,
            format!("advertised as {address}, but listening on port {bound}"),
            "check that a proxy or port mapping forwards the advertised port",
        ),
        _ => Finding::ok(check, format!("advertised as {address}")),
    }
}

/// Judges an address that is a loopback address here, in a cluster of several machines.
fn judge_loopback(advertised: &Advertised, change: String) -> Finding {
    let (check, address) = (advertised.check, &advertised.address);
    let is_name = address.host.parse::<IpAddr>().is_err() && address.host != "localhost";
    // Debian and Ubuntu map a machine's own name to 127.0.1.1 in /etc/hosts.
    if is_name && advertised.is_bound_beyond_loopback {
        return Finding::note(
            check,
            format!("advertised address {address} resolves to a loopback address on this machine"),
            "check that other machines resolve it to this machine's address",
        );
    }
    // Compose publishes this listener on the host's 127.0.0.1, and containers use another network.
    if advertised.has_other_network && advertised.is_bound_beyond_loopback {
        return Finding::note(
            check,
            format!("advertised address {address} is a loopback address"),
            "check that a port mapping forwards it, and that other clients use another network",
        );
    }
    let seen = format!(
        "advertised address {address} is a loopback address, but other brokers are on other machines"
    );
    match advertised.name {
        Endpoint::Http => Finding::warn(check, seen, change),
        _ => Finding::fail(check, seen, change),
    }
}

#[cfg(test)]
mod tests {
    use super::super::finding::Level;
    use super::*;

    fn advertised(address: &str, ips: &[&str], peers_are_remote: bool) -> Advertised {
        let address: HostPort = address.parse().unwrap();
        Advertised {
            name: Endpoint::Client,
            check: "address client",
            bound_port: Some(address.port),
            address,
            ips: Ok(ips.iter().map(|ip| ip.parse().unwrap()).collect()),
            peers_are_remote,
            is_bound_beyond_loopback: true,
            has_other_network: false,
        }
    }

    #[test]
    fn a_loopback_address_that_other_machines_do_not_get_is_no_failure() {
        let own_name = advertised("b1:7071", &["127.0.1.1"], true);
        let published = advertised("127.0.0.1:7071", &["127.0.0.1"], true);
        for reachable in [own_name, Advertised { has_other_network: true, ..published }] {
            assert_eq!(judge(&reachable).level, Level::Note);
            let closed = Advertised { is_bound_beyond_loopback: false, ..reachable };
            assert_eq!(judge(&closed).level, Level::Fail);
        }
    }

    #[test]
    fn addresses_that_peers_cannot_reach_fail() {
        let level =
            |address, ips: &[&str], elsewhere| judge(&advertised(address, ips, elsewhere)).level;
        assert_eq!(level("b1:7071", &["10.0.0.1"], true), Level::Ok);
        assert_eq!(level("127.0.0.1:7071", &["127.0.0.1"], false), Level::Ok);
        assert_eq!(level("127.0.0.1:7071", &["127.0.0.1"], true), Level::Fail);
        assert_eq!(level("localhost:7071", &["::1", "127.0.0.1"], true), Level::Fail);
        assert_eq!(level("b1:7071", &["127.0.1.1", "10.0.0.1"], true), Level::Ok);
        assert_eq!(level("0.0.0.0:7071", &["0.0.0.0"], false), Level::Fail);
        let http = Advertised { name: Endpoint::Http, ..advertised("localhost:1", &["::1"], true) };
        assert_eq!(judge(&http).level, Level::Warn);
    }

    #[test]
    fn unresolvable_names_and_mapped_ports_are_reported() {
        let unknown =
            Advertised { ips: Err("no such host".to_owned()), ..advertised("b1:7071", &[], true) };
        let found = judge(&unknown);
        assert_eq!(found.level, Level::Warn);
        assert!(
            found.seen.contains("b1:7071") && found.seen.ends_with("no such host"),
            "{found:?}"
        );
        let mapped =
            Advertised { bound_port: Some(9), ..advertised("b1:7071", &["10.0.0.1"], true) };
        assert_eq!(judge(&mapped).level, Level::Note);
        // The operating system chooses the port, so there is nothing to compare.
        let chosen = Advertised { bound_port: None, ..advertised("b1:7071", &["10.0.0.1"], true) };
        assert_eq!(judge(&chosen).level, Level::Ok);
    }

    #[tokio::test]
    async fn a_broker_alone_on_loopback_is_fine_and_one_of_several_machines_is_not() {
        let mut config = Config {
            broker_id: Some(1),
            initial_brokers: vec!["1@127.0.0.1:7171".parse().unwrap()],
            ..Config::default()
        };
        let found = inspect(&config).await;
        assert!(found.iter().all(|finding| finding.level == Level::Ok), "{found:?}");
        config.initial_brokers.push("2@192.0.2.1:7171".parse().unwrap());
        let levels: Vec<Level> =
            inspect(&config).await.iter().map(|finding| finding.level).collect();
        assert_eq!(levels, [Level::Fail, Level::Fail, Level::Warn]);
    }

    #[tokio::test]
    async fn the_kafka_listener_is_judged_by_its_advertised_address() {
        let mut config = Config::default();
        config.kafka.bind = Some("0.0.0.0:9092".parse().unwrap());
        config.kafka.advertised = Some("127.0.0.1:9092".parse().unwrap());
        let found = inspect(&config).await;
        assert_eq!((found[3].level, &*found[3].seen), (Level::Ok, "advertised as 127.0.0.1:9092"));
        config.seeds = vec!["192.0.2.1:7171".parse().unwrap()];
        let found = inspect(&config).await;
        assert_eq!(found[3].level, Level::Fail);
        assert!(found[3].advice.as_ref().unwrap().starts_with("set listener.kafka.advertised"));
    }
}
