//! The addresses at which clients reach the broker, from `--advertise` and `--advertise-file`.

use std::net::Ipv6Addr;
use std::path::Path;
use std::str::FromStr;
use std::time::{Duration, Instant};
use std::{io, thread};

use tidelog_broker::Config;
use tidelog_terminal::Failure;
use tidelog_terminal::certificates::is_loopback;
use tidelog_text::{Endpoint, HostPort, read_text};

/// The listeners for clients, with their default ports.
pub(super) const LISTENERS: [(Endpoint, u16); 7] = [
    (Endpoint::Client, 7071),
    (Endpoint::Kafka, 9092),
    (Endpoint::Amqp, 5672),
    (Endpoint::Sqs, 9324),
    (Endpoint::Registry, 8081),
    (Endpoint::Console, 8080),
    (Endpoint::Http, 8071),
];

const FILE_TIMEOUT: Duration = Duration::from_secs(60);
const FILE_POLL_INTERVAL: Duration = Duration::from_millis(20);

/// One value of `--advertise`.
#[derive(Clone, Debug, PartialEq, Eq)]
pub(super) enum Advertisement {
    /// The host of all listeners.
    Host(String),
    /// The host and port of one listener.
    Listener(Endpoint, HostPort),
}

impl FromStr for Advertisement {
    type Err = String;

    fn from_str(text: &str) -> Result<Self, String> {
        let Some((name, address)) = text.split_once('=') else {
            let is_bare_ipv6 = text.parse::<Ipv6Addr>().is_ok();
            let address = if is_bare_ipv6 { format!("[{text}]:1") } else { format!("{text}:1") };
            let expected = "expected a host without a port, or LISTENER=HOST:PORT";
            return Ok(Self::Host(dialable(address.parse().map_err(|()| expected)?)?.host));
        };
        let (name, address) = (name.trim(), address.trim());
        let names = LISTENERS.map(|(listener, _)| listener.as_str());
        let index = names.iter().position(|known| *known == name).ok_or_else(|| {
            format!("unknown listener {name:?}, expected one of {}", names.join(", "))
        })?;
        let address = address.parse().map_err(|()| format!("expected {name}=HOST:PORT"))?;
        Ok(Self::Listener(LISTENERS[index].0, dialable(address)?))
    }
}

fn dialable(address: HostPort) -> Result<HostPort, String> {
    if address.is_unspecified() || address.port == 0 {
        return Err("clients cannot connect to a wildcard address or to port 0".to_owned());
    }
    Ok(address)
}

/// All advertisements. A later one overrides an earlier one of the same kind.
#[derive(Debug, Default)]
pub(super) struct Advertised(Vec<Advertisement>);

impl Advertised {
    pub(super) const fn new(advertisements: Vec<Advertisement>) -> Self {
        Self(advertisements)
    }

    /// Adds the lines of a file, once another process has written it. Blocks.
    pub(super) fn wait_for_file(&mut self, path: &Path) -> Result<(), Failure> {
        let text = read_when_written(path, FILE_TIMEOUT)?;
        let lines = (1..).zip(text.lines().map(str::trim));
        for (number, line) in lines.filter(|(_, line)| !line.is_empty() && !line.starts_with('#')) {
            let invalid = |why| Failure::usage(format!("{}: line {number}: {why}", path.display()));
            self.0.push(line.parse().map_err(invalid)?);
        }
        Ok(())
    }

    /// Describes an advertised host that cannot reach the broker without a proxy.
    pub(super) fn unreachable_host(&self, settings: &Config) -> Option<String> {
        self.0.iter().find_map(|advertisement| {
            let (listener, host) = match advertisement {
                Advertisement::Host(host) => (Endpoint::Kafka, host),
                Advertisement::Listener(listener, address) => (*listener, &address.host),
            };
            let bind = settings.addresses_of(&listener.into())?.bind;
            (is_loopback(&bind.host) && !is_loopback(host)).then(|| {
                format!(
                    "{host} is advertised, but the broker listens only on {}: see --bind",
                    bind.host
                )
            })
        })
    }

    /// The address of `listener`. What no advertisement sets comes from `default`.
    pub(super) fn address(&self, listener: Endpoint, default: HostPort) -> HostPort {
        let (mut host, mut own) = (default.host, None);
        for advertisement in &self.0 {
            match advertisement {
                Advertisement::Host(of_all) => host.clone_from(of_all),
                Advertisement::Listener(named, address) if *named == listener => {
                    own = Some(address)
                }
                Advertisement::Listener(..) => {}
            }
        }
        own.cloned().unwrap_or(HostPort { host, port: default.port })
    }
}

/// A copy into a container is not atomic, so the file must have the same text in two reads.
fn read_when_written(path: &Path, within: Duration) -> Result<String, Failure> {
    let deadline = Instant::now() + within;
    let mut previous = String::new();
    while Instant::now() < deadline {
        let text = match read_text(path) {
            Err(error) if error.kind() == io::ErrorKind::NotFound => String::new(),
            text => text.map_err(|error| {
                Failure::because(format!("cannot read {}", path.display()), &error)
            })?,
        };
        if !text.trim().is_empty() && text == previous {
            return Ok(text);
        }
        previous = text;
        thread::sleep(FILE_POLL_INTERVAL);
    }
    let (path, seconds) = (path.display(), within.as_secs());
    Err(Failure::new(format!("{path} is still missing or empty after {seconds} s"))
        .next_step("write the advertised addresses to that file, or omit --advertise-file"))
}

#[cfg(test)]
mod tests {
    use super::*;

    fn kafka_address(advertised: &Advertised) -> String {
        advertised.address(Endpoint::Kafka, "127.0.0.1:9092".parse().unwrap()).to_string()
    }

    #[test]
    fn a_listeners_own_address_overrides_the_host_of_all() {
        for (values, expected) in [
            (&["amqp=a:1"][..], "127.0.0.1:9092"),
            (&["one", "two"], "two:9092"),
            (&["::1"], "[::1]:9092"),
            (&["[::1]"], "[::1]:9092"),
            (&["kafka=mapped:29092", "other"], "mapped:29092"),
        ] {
            let all = values.iter().map(|value| value.parse().unwrap()).collect();
            assert_eq!(kafka_address(&Advertised::new(all)), expected);
        }
    }

    #[test]
    fn an_unusable_address_is_rejected_with_its_cause() {
        for (value, cause) in [
            ("localhost:9092", "a host without a port"),
            ("", "a host without a port"),
            ("0.0.0.0", "wildcard"),
            ("kafka=host:0", "port 0"),
            ("kafka=host", "expected kafka=HOST:PORT"),
            ("kafka=PLAINTEXT://host:1", "expected kafka=HOST:PORT"),
            ("grpc=host:1", "expected one of client, kafka"),
        ] {
            let error = value.parse::<Advertisement>().unwrap_err();
            assert!(error.contains(cause), "{value}: {error}");
        }
    }

    #[test]
    fn the_file_is_read_as_people_write_it() {
        let file = tempfile::NamedTempFile::new().unwrap();
        let missing = read_when_written(file.path(), FILE_POLL_INTERVAL * 3).unwrap_err();
        assert!(missing.to_string().contains("still missing or empty"), "{missing}");

        let mut advertised = Advertised::default();
        std::fs::write(&file, "\u{feff}host\r\n\r\n# mapped\r\n kafka = mapped:1").unwrap();
        advertised.wait_for_file(file.path()).unwrap();
        assert_eq!(kafka_address(&advertised), "mapped:1");

        std::fs::write(&file, "host\nkafak=a:1").unwrap();
        let invalid = advertised.wait_for_file(file.path()).unwrap_err();
        assert!(invalid.to_string().contains("line 2: unknown listener"), "{invalid}");
    }
}
