//! Checks that the other brokers in the configuration accept connections.

use std::net::SocketAddr;
use std::time::Duration;

use futures_util::future::join_all;
use tidelog_broker::Config;
use tidelog_text::HostPort;
use tokio::net::{TcpStream, lookup_host};
use tokio::time::timeout;

use super::finding::Finding;

const CHECK: &str = "other brokers";
/// The timeout for lookups and connections. A firewall may drop packets without responding.
const TIMEOUT: Duration = Duration::from_secs(2);

/// Returns the internal addresses of the other brokers.
pub(super) fn addresses(config: &Config) -> Vec<HostPort> {
    let peers = config.initial_brokers.iter().filter(|one| one.id != config.broker());
    peers.map(|one| one.address.clone()).chain(config.seeds.iter().cloned()).collect()
}

/// Connects to all peers concurrently.
pub(super) async fn inspect(config: &Config) -> Finding {
    let tries = addresses(config).into_iter().map(|address| async move {
        reach(&address).await.map_err(|why| format!("{address} ({why})"))
    });
    judge(join_all(tries).await, !config.is_initial_broker())
}

async fn reach(address: &HostPort) -> Result<(), String> {
    let found = resolve(address).await?;
    let connected = timeout(TIMEOUT, TcpStream::connect(&found[..])).await;
    let connected =
        connected.map_err(|_| format!("connection timed out after {} s", TIMEOUT.as_secs()))?;
    connected.map(drop).map_err(|error| error.to_string())
}

/// Resolves an address on this machine. A successful result is never empty.
pub(super) async fn resolve(address: &HostPort) -> Result<Vec<SocketAddr>, String> {
    let found = timeout(TIMEOUT, lookup_host((address.host.as_str(), address.port))).await;
    let found = found.map_err(|_| format!("DNS lookup timed out after {} s", TIMEOUT.as_secs()))?;
    let found: Vec<SocketAddr> = found.map_err(|error| error.to_string())?.collect();
    if found.is_empty() {
        Err("the name did not resolve to any address".to_owned())
    } else {
        Ok(found)
    }
}

fn judge(tried: Vec<Result<(), String>>, joins: bool) -> Finding {
    let count = tried.len();
    let mut failures: Vec<String> = tried.into_iter().filter_map(Result::err).collect();
    failures.sort();
    let answered = count - failures.len();
    if failures.is_empty() {
        return match count {
            0 => Finding::ok(CHECK, "none configured: this is a single-broker cluster"),
            count => Finding::ok(CHECK, format!("{answered} of {count} reachable")),
        };
    }
    let seen = format!("{answered} of {count} reachable; cannot reach {}", failures.join(", "));
    match joins && answered == 0 {
        true => Finding::warn(
            CHECK,
            seen,
            "to join the cluster, this broker must reach one of the brokers in `seeds`: start one, \
             or check the network and firewall",
        ),
        false => Finding::note(
            CHECK,
            seen,
            "those brokers may not be running yet; if they are, check the network and firewall",
        ),
    }
}

#[cfg(test)]
mod tests {
    use super::super::finding::Level;
    use super::*;

    #[test]
    fn unreachable_peers_are_listed_without_failing() {
        let failures = |who: &str| Err(who.to_owned());
        assert_eq!(judge(vec![], false).level, Level::Ok);
        assert_eq!(judge(vec![Ok(()), Ok(())], false).seen, "2 of 2 reachable");
        let some = judge(vec![failures("b:1 (refused)"), Ok(()), failures("a:1 (refused)")], true);
        assert_eq!(some.seen, "1 of 3 reachable; cannot reach a:1 (refused), b:1 (refused)");
        assert_eq!(some.level, Level::Note);
        assert_eq!(judge(vec![failures("a:1")], false).level, Level::Note);
        assert_eq!(judge(vec![failures("a:1")], true).level, Level::Warn);
    }

    #[tokio::test]
    async fn a_port_that_listens_is_reached_and_a_closed_one_is_named() {
        let up = tokio::net::TcpListener::bind("127.0.0.1:0").await.unwrap();
        let down = tidelog_lab::local::free_ports(1).unwrap()[0];
        let mut config = Config { broker_id: Some(1), ..Config::default() };
        let up = up.local_addr().unwrap();
        config.initial_brokers = vec![
            "1@127.0.0.1:1".parse().unwrap(),
            format!("2@{up}").parse().unwrap(),
            format!("3@127.0.0.1:{down}").parse().unwrap(),
        ];
        let found = inspect(&config).await;
        assert!(found.seen.starts_with("1 of 2 reachable"), "{found:?}");
        assert!(found.seen.contains(&format!("cannot reach 127.0.0.1:{down} (")), "{found:?}");
    }
}
