//! Parses the bootstrap addresses that users type.

use std::net::Ipv6Addr;

use tidelog_text::HostPort;

use crate::Failure;

/// The client port of a broker with the default configuration.
const DEFAULT_PORT: u16 = 7071;

/// Normalizes addresses to `host:port`: drops spaces and empty entries, and adds the default port.
///
/// # Errors
/// If an entry is not an address, or the list is empty.
pub fn normalize(list: &[impl AsRef<str>]) -> Result<Vec<String>, Failure> {
    let entries = list.iter().flat_map(|entry| entry.as_ref().split(',')).map(str::trim);
    let normalized = entries.filter(|entry| !entry.is_empty()).map(|entry| {
        let invalid = || Failure::usage(format!("broker address {entry:?} is not host:port"));
        parse(entry).map(|address| address.to_string()).ok_or_else(invalid)
    });
    let addresses = normalized.collect::<Result<Vec<_>, _>>()?;
    if addresses.is_empty() {
        return Err(Failure::usage("the list of brokers is empty: expected host:port"));
    }
    Ok(addresses)
}

fn parse(text: &str) -> Option<HostPort> {
    if let Ok(address) = text.parse() {
        return Some(address);
    }
    let is_ipv6 = |text: &str| text.parse::<Ipv6Addr>().is_ok();
    if is_ipv6(text) {
        // Reject an address such as `::1:7071`, whose last component could be either a port or part
        // of the IPv6 address. The user must add brackets.
        let ambiguous = text.rsplit_once(':').is_some_and(|(host, _)| is_ipv6(host));
        return (!ambiguous).then(|| HostPort { host: text.to_owned(), port: DEFAULT_PORT });
    }
    // Reject a bare number such as `7071`. It is probably a port, but the resolver would read it as
    // an IPv4 address.
    if text.bytes().all(|byte| byte.is_ascii_digit()) {
        return None;
    }
    format!("{text}:{DEFAULT_PORT}").parse().ok()
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn a_host_without_a_port_gets_the_default() {
        let list = ["localhost", " a:1, b ,", "[::1]:9", "[::1]", "::1"];
        let expected = ["localhost:7071", "a:1", "b:7071", "[::1]:9", "[::1]:7071", "[::1]:7071"];
        assert_eq!(normalize(&list).unwrap(), expected);
    }

    #[test]
    fn invalid_addresses_are_rejected() {
        for text in ["", ",", "7071", ":7071", "a:", "a:70000", "a b", "http://a:1", "::1:7071"] {
            assert!(normalize(&[text]).unwrap_err().to_string().contains("host:port"), "{text}");
        }
    }
}
