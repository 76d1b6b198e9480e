//! An HTTP client for a broker's health and metrics endpoints.

use std::io;
use std::net::SocketAddr;
use std::time::Duration;

use reqwest::header::AUTHORIZATION;
use reqwest::{Client, redirect};
use tidelog_text::HostPort;
use tidelog_tls::ClientTls;

/// The maximum response size. The metrics of a small cluster are far smaller.
const RESPONSE_BYTES_MAX: usize = 16 * 1024 * 1024;

/// Sends a GET request for `path` to `at`, and returns the status code and body.
///
/// # Errors
/// Fails if the connection fails, the request times out, or the response is not HTTP.
pub async fn http_get(at: SocketAddr, path: &str, within: Duration) -> io::Result<(u16, String)> {
    http_get_with(at, None, None, path, within).await
}

/// Like [`http_get`], with TLS to the named host, and with an `Authorization` header. That is only
/// sent over TLS or to a loopback address.
pub async fn http_get_with(
    at: SocketAddr,
    tls: Option<(&ClientTls, &str)>,
    authorization: Option<&str>,
    path: &str,
    within: Duration,
) -> io::Result<(u16, String)> {
    let client = Client::builder().no_proxy().redirect(redirect::Policy::none()).timeout(within);
    let (client, url) = match tls {
        Some((tls, host)) => {
            let config = tls.config().await.as_ref().clone();
            let server = HostPort { host: host.to_owned(), port: at.port() };
            let client = client.tls_backend_preconfigured(config).resolve(host, at);
            (client, format!("https://{server}{path}"))
        }
        None => (
            client.tls_backend_preconfigured(ClientTls::trusting_none()),
            format!("http://{at}{path}"),
        ),
    };
    let mut request = client.build().map_err(io::Error::other)?.get(url);
    if let Some(value) = authorization.filter(|_| tls.is_some() || at.ip().is_loopback()) {
        request = request.header(AUTHORIZATION, value);
    }
    let mut response = request.send().await.map_err(io::Error::other)?;
    let mut body = Vec::new();
    while let Some(chunk) = response.chunk().await.map_err(io::Error::other)? {
        body.extend_from_slice(&chunk);
        if body.len() > RESPONSE_BYTES_MAX {
            return Err(io::Error::other("the response is larger than 16 MiB"));
        }
    }
    Ok((response.status().as_u16(), String::from_utf8_lossy(&body).into_owned()))
}
