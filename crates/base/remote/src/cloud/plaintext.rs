//! Keeps passwords and tokens off the network, unless TLS protects them.
//!
//! A signature is no such secret: it is valid for one request. So S3's keys and Azure's shared key also
//! work with an `http://` endpoint.

use std::net::{IpAddr, Ipv6Addr};

use http::header::AUTHORIZATION;
use http::{Method, Request};

use super::proxy::Proxy;

/// The address at which the agent of EKS Pod Identity serves the pods of its machine.
const POD_IDENTITY: Ipv6Addr = Ipv6Addr::new(0xfd00, 0xec2, 0, 0, 0, 0, 0, 0x23);

/// Fails if a request to the store would expose a bearer token or an Azure SAS token.
pub(super) fn check_store<B>(request: &Request<B>, proxy: Option<&Proxy>) -> Result<(), String> {
    let authorization = request.headers().get(AUTHORIZATION);
    let has_token = authorization.is_some_and(|value| value.as_bytes().starts_with(b"Bearer "))
        || request
            .uri()
            .query()
            .unwrap_or_default()
            .split('&')
            .any(|pair| pair.starts_with("sig="));
    let stays_local = is_loopback(host(request)) && proxy.is_none_or(Proxy::is_local);
    check(request, has_token && !stays_local, "use https:// in remote.endpoint")
}

/// Fails if a request for credentials would expose the secret that it presents. Token services take that in a
/// POST. Metadata services have no TLS, but their link-local addresses don't leave the machine.
pub(super) fn check_identity<B>(request: &Request<B>) -> Result<(), String> {
    let has_secret =
        request.method() == Method::POST || request.headers().contains_key(AUTHORIZATION);
    let is_metadata = ip(host(request)).is_some_and(|ip| match ip {
        IpAddr::V4(ip) => ip.is_link_local(),
        IpAddr::V6(ip) => ip == POD_IDENTITY,
    });
    let stays_local = is_loopback(host(request)) || is_metadata;
    check(request, has_secret && !stays_local, "give the token service an https:// address")
}

/// Other names than `localhost` don't count, because their next lookup may return another address.
pub(super) fn is_loopback(host: &str) -> bool {
    host.eq_ignore_ascii_case("localhost") || ip(host).is_some_and(|ip| ip.is_loopback())
}

fn check<B>(request: &Request<B>, needs_tls: bool, remedy: &str) -> Result<(), String> {
    if needs_tls && request.uri().scheme_str() == Some("http") {
        let host = host(request);
        return Err(format!(
            "refusing to send a token or password to {host} in plaintext: {remedy}"
        ));
    }
    Ok(())
}

fn host<B>(request: &Request<B>) -> &str {
    request.uri().host().unwrap_or_default()
}

fn ip(host: &str) -> Option<IpAddr> {
    host.trim_matches(['[', ']']).parse().ok()
}

#[cfg(test)]
mod tests {
    use super::*;

    fn request(method: Method, url: &str, authorization: Option<&str>) -> Request<()> {
        let builder = Request::builder().method(method).uri(url);
        let builder =
            authorization.into_iter().fold(builder, |to, value| to.header(AUTHORIZATION, value));
        builder.body(()).unwrap()
    }

    #[test]
    fn the_store_gets_a_token_only_over_tls_or_loopback() {
        for (url, authorization, proxy, is_allowed) in [
            ("http://store/a", Some("Bearer t"), None, false),
            ("http://store/a?sv=1&sig=t", None, None, false),
            ("http://localhost.example/a", Some("Bearer t"), None, false),
            ("http://localhost/a", Some("Bearer t"), Some("http://proxy:1"), false),
            ("http://store/a", Some("Bearer t"), Some("http://localhost:1"), false),
            ("http://[::1]/a", Some("Bearer t"), Some("http://localhost:1"), true),
            ("https://store/a?sig=t", Some("Bearer t"), Some("http://proxy:1"), true),
            ("http://store/a", Some("AWS4-HMAC-SHA256 Signature=s"), None, true),
            ("http://store/a?prefix=sig=", Some("SharedKey a:s"), None, true),
        ] {
            let proxy = proxy.and_then(Proxy::parse);
            let checked = check_store(&request(Method::GET, url, authorization), proxy.as_ref());
            assert_eq!(checked.is_ok(), is_allowed, "{url} through {proxy:?}");
        }
    }

    #[test]
    fn a_token_service_needs_tls_but_a_metadata_service_does_not() {
        for (method, url, authorization, is_allowed) in [
            (Method::POST, "http://sts/", None, false),
            (Method::GET, "http://agent/", Some("t"), false),
            (Method::POST, "https://sts/", None, true),
            (Method::POST, "http://127.0.0.1/", None, true),
            (Method::GET, "http://metadata/", None, true),
            (Method::GET, "http://169.254.170.23/", Some("t"), true),
            (Method::GET, "http://[fd00:ec2::23]/", Some("t"), true),
        ] {
            let checked = check_identity(&request(method, url, authorization));
            assert_eq!(checked.is_ok(), is_allowed, "{url}");
        }
    }
}
