//! The HTTP proxy that `remote.proxy` names.

use std::error::Error as _;
use std::{fmt, io};

use base64::Engine;
use base64::prelude::BASE64_STANDARD;
use hyper::Uri;
use hyper::header::{HeaderMap, HeaderValue, PROXY_AUTHORIZATION, USER_AGENT};
use hyper_util::client::legacy::connect::proxy::Tunnel;
use hyper_util::rt::TokioIo;
use tokio::net::TcpStream;
use tower::Service;

use super::http::{AGENT, Socket};
use super::plaintext::is_loopback;

/// An HTTP proxy. `Display` and `Debug` show `***` instead of its user name and password.
#[derive(Clone, PartialEq, Eq)]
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
        let address: hyper::http::uri::Authority = address.parse().ok()?;
        let host = address.host().to_owned();
        let port = address.port_u16()?;
        (!host.is_empty() && port != 0).then_some(Self { host, port, has_tls, authorization })
    }

    /// Adds the login to a request that the proxy reads.
    pub(super) fn authorize(&self, headers: &mut HeaderMap) {
        if let Some(authorization) = &self.authorization {
            headers.insert(PROXY_AUTHORIZATION, authorization.clone());
        }
    }

    /// Whether the proxy runs on this machine.
    pub(super) fn is_local(&self) -> bool {
        is_loopback(&self.host)
    }

    /// Whether its password would cross the network in plaintext.
    pub(super) fn exposes_login(&self) -> bool {
        self.authorization.is_some() && !self.has_tls && !self.is_local()
    }

    /// The host name for the TLS handshake, if the proxy has TLS.
    pub(super) fn tls_host(&self) -> Option<&str> {
        self.has_tls.then_some(self.host.as_str())
    }

    /// Opens a TCP connection to the proxy.
    pub(super) async fn connect(&self) -> io::Result<TcpStream> {
        let host = self.host.trim_matches(['[', ']']);
        TcpStream::connect((host, self.port)).await
    }

    /// Turns a connection to the proxy into a tunnel to an HTTPS server, with `CONNECT`.
    pub(super) async fn tunnel(&self, socket: Socket, server: Uri) -> io::Result<Socket> {
        let mut headers = HeaderMap::new();
        headers.insert(USER_AGENT, HeaderValue::from_static(AGENT));
        self.authorize(&mut headers);
        let mut socket = Some(TokioIo::new(socket));
        let connected = tower::service_fn(move |_: Uri| {
            std::future::ready(socket.take().ok_or_else(|| io::Error::other("it is closed")))
        });
        let opening = Tunnel::new(Uri::default(), connected).with_headers(headers).call(server);
        opening.await.map(TokioIo::into_inner).map_err(|err| {
            let cause = std::iter::successors(err.source(), |err| (*err).source()).last();
            io::Error::other(cause.map_or_else(|| err.to_string(), ToString::to_string))
        })
    }
}

impl fmt::Display for Proxy {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        let login = if self.authorization.is_some() { "***@" } else { "" };
        let scheme = if self.has_tls { "https" } else { "http" };
        write!(f, "{scheme}://{login}{}:{}", self.host, self.port)
    }
}

impl fmt::Debug for Proxy {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        fmt::Display::fmt(self, f)
    }
}

fn basic_authorization(login: &str) -> Option<HeaderValue> {
    let mut parts = login.split('%');
    let mut decoded = parts.next()?.as_bytes().to_vec();
    for part in parts {
        let (digits, rest) = part.split_at_checked(2).filter(|_| !part.starts_with('+'))?;
        decoded.push(u8::from_str_radix(digits, 16).ok()?);
        decoded.extend_from_slice(rest.as_bytes());
    }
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
        for text in ["a:1", "socks://a:1", "http://a", "http://:1", "http://a:1/b", "http://%@a:1"]
        {
            assert_eq!(Proxy::parse(text), None, "{text}");
        }
    }
}
