//! Checks that the three listeners can bind their addresses.

use std::io;
use std::net::TcpListener;

use tidelog_broker::{Config, ListenerName};

use super::finding::Finding;

/// Each of the broker's listeners, with the names that the report shows for its two checks: binding
/// its address, and validating its advertised address.
pub(super) const ALL: [(ListenerName, &str, &str); 3] = [
    (ListenerName::Client, "listener client", "address client"),
    (ListenerName::Internal, "listener internal", "address internal"),
    (ListenerName::Http, "listener http", "address http"),
];

/// Binds each listener's address and releases it again.
pub(super) fn inspect(config: &Config) -> Vec<Finding> {
    // Hold all sockets at once, to detect two listeners that are configured with the same port.
    let bound = ALL.map(|(name, check, _)| {
        let bind = &config.listener(name).bind;
        (name, check, bind.to_string(), TcpListener::bind((bind.host.as_str(), bind.port)))
    });
    let each = bound.iter();
    each.map(|(name, check, bind, bound)| judge(*name, check, bind, bound.as_ref().map(drop)))
        .collect()
}

fn judge(
    name: ListenerName,
    check: &'static str,
    bind: &str,
    bound: Result<(), &io::Error>,
) -> Finding {
    let Err(error) = bound else { return Finding::ok(check, format!("{bind} can be bound")) };
    let advice = match error.kind() {
        io::ErrorKind::AddrInUse => {
            "stop the process that uses the port (see `ss -ltnp`), or change".to_owned()
        }
        io::ErrorKind::PermissionDenied => "use port 1024 or higher: change".to_owned(),
        _ => "use an address of this machine: change".to_owned(),
    };
    let seen = format!("cannot bind {bind}: {error}");
    Finding::fail(check, seen, format!("{advice} listener.{name}.bind"))
}

#[cfg(test)]
mod tests {
    use super::super::finding::Level;
    use super::*;

    fn config() -> Config {
        let mut config = Config::default();
        for listener in
            [&mut config.listener.client, &mut config.listener.internal, &mut config.listener.http]
        {
            listener.bind.port = 0;
        }
        config
    }

    #[test]
    fn free_addresses_are_bound_and_let_go() {
        let found = inspect(&config());
        assert!(found.iter().all(|finding| finding.level == Level::Ok), "{found:?}");
    }

    #[test]
    fn a_taken_port_and_a_foreign_address_are_named() {
        let taken = TcpListener::bind(("127.0.0.1", 0)).unwrap();
        let mut config = config();
        config.listener.http.bind.port = taken.local_addr().unwrap().port();
        // This address is reserved for documentation (RFC 5737), so no machine has it.
        config.listener.internal.bind.host = "192.0.2.1".to_owned();
        let found = inspect(&config);
        let levels: Vec<Level> = found.iter().map(|finding| finding.level).collect();
        assert_eq!(levels, [Level::Ok, Level::Fail, Level::Fail], "{found:?}");
        assert!(found[1].advice.as_ref().unwrap().ends_with("change listener.internal.bind"));
        assert!(found[2].seen.contains(&taken.local_addr().unwrap().to_string()), "{found:?}");
        assert!(
            found[2].advice.as_ref().unwrap().starts_with("stop the process that uses the port")
        );
    }
}
