//! The HTTP proxy that `remote.proxy` names.

use std::fmt;

use base64::Engine;
use base64::prelude::BASE64_STANDARD;
use http::HeaderValue;
use percent_encoding::percent_decode_str;

use super::plaintext::is_loopback;

/// An HTTP proxy. `Display` and `Debug` show `***` instead of its user name and password.
#[derive(Clone, PartialEq, Eq, derive_more::Debug)]
#[debug("{self}")]
pub struct Proxy {
    host: String,
    port: u16,
    has_tls: bool,
    authorization: Option<HeaderValue>,
}

impl Proxy {
    /// Parses `http[s]://[USER:PASSWORD@]HOST:PORT`, in which the login may be percent-encoded.
    #[must_use]
    pub fn parse(text: &str) -> Option<Self> {
        let (has_tls, rest) = match text.split_once("://")? {
            ("http", rest) => (false, rest),
            ("https", rest) => (true, rest),
            _ => return None,
        };
        let rest = rest.trim_end_matches('/');
        let (authorization, address) = match rest.rsplit_once('@') {
            Some((login, address)) => (Some(basic_authorization(login)?), address),
            None => (None, rest),
        };
        let address: http::uri::Authority = address.parse().ok()?;
        let host = address.host().to_owned();
        let port = address.port_u16()?;
        (!host.is_empty() && port != 0).then_some(Self { host, port, has_tls, authorization })
    }

    /// Whether the proxy runs on this machine.
    pub(super) fn is_local(&self) -> bool {
        is_loopback(&self.host)
    }

    /// Whether its password would cross the network in plaintext.
    pub(super) fn exposes_login(&self) -> bool {
        self.authorization.is_some() && !self.has_tls && !self.is_local()
    }

    pub(super) const fn has_tls(&self) -> bool {
        self.has_tls
    }

    pub(super) fn to_reqwest(&self) -> reqwest::Result<reqwest::Proxy> {
        let anonymous = Self { authorization: None, ..self.clone() };
        let proxy = reqwest::Proxy::all(anonymous.to_string())?;
        Ok(self.authorization.clone().into_iter().fold(proxy, reqwest::Proxy::custom_http_auth))
    }
}

impl fmt::Display for Proxy {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        let login = if self.authorization.is_some() { "***@" } else { "" };
        let scheme = if self.has_tls { "https" } else { "http" };
        write!(f, "{scheme}://{login}{}:{}", self.host, self.port)
    }
}

fn basic_authorization(login: &str) -> Option<HeaderValue> {
    let mut decoded = Vec::from_iter(percent_decode_str(login));
    if !login.contains(':') {
        decoded.push(b':');
    }
    let text = format!("Basic {}", BASE64_STANDARD.encode(decoded));
    let mut value = HeaderValue::from_str(&text).ok()?;
    value.set_sensitive(true);
    Some(value)
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn the_login_is_decoded_and_never_shown() {
        let proxy = Proxy::parse("http://ann:a%25b@c@[::1]:3128/").unwrap();
        assert_eq!(format!("{proxy:?}"), "http://***@[::1]:3128");
        assert!(Proxy::parse(&proxy.to_string()).is_some());
        let expected = format!("Basic {}", BASE64_STANDARD.encode("ann:a%b@c"));
        assert_eq!(proxy.authorization.unwrap().to_str().unwrap(), expected);
    }

    #[test]
    fn a_login_needs_tls_or_loopback() {
        for (text, is_exposed) in [
            ("http://ann:a@proxy:1", true),
            ("https://ann:a@proxy:1", false),
            ("http://ann:a@[::1]:1", false),
            ("http://proxy:1", false),
        ] {
            assert_eq!(Proxy::parse(text).unwrap().exposes_login(), is_exposed, "{text}");
        }
    }

    #[test]
    fn other_forms_are_refused() {
        for text in ["a:1", "socks://a:1", "http://a", "http://:1", "http://a:1/b"] {
            assert_eq!(Proxy::parse(text), None, "{text}");
        }
    }
}
