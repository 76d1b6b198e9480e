//! A minimal HTTP client for a broker's health and metrics endpoints.

use std::io;
use std::net::SocketAddr;
use std::time::Duration;

use tidelog_tls::ClientTls;
use tokio::io::{AsyncRead, AsyncReadExt, AsyncWrite, AsyncWriteExt};
use tokio::net::TcpStream;

/// The maximum response size. The metrics of a small cluster are far smaller.
const RESPONSE_BYTES_MAX: u64 = 16 * 1024 * 1024;

/// Sends a GET request for `path` to `at`, and returns the status code and body.
///
/// Uses HTTP/1.0, so that the body is never chunked and ends when the connection closes.
///
/// # Errors
/// Fails if the connection fails, the request times out, or the response is not HTTP.
pub async fn http_get(at: SocketAddr, path: &str, within: Duration) -> io::Result<(u16, String)> {
    http_get_with(at, None, None, path, within).await
}

/// Like [`http_get`], with TLS to the named host, and with an `Authorization` header. That is only
/// sent over TLS or to a loopback address.
pub(crate) async fn http_get_with(
    at: SocketAddr,
    tls: Option<(&ClientTls, &str)>,
    authorization: Option<&str>,
    path: &str,
    within: Duration,
) -> io::Result<(u16, String)> {
    let authorization = authorization.filter(|_| tls.is_some() || at.ip().is_loopback());
    let header = authorization.map(|it| format!("Authorization: {it}\r\n")).unwrap_or_default();
    let request = format!("GET {path} HTTP/1.0\r\nHost: {at}\r\n{header}\r\n");
    let response = async {
        let stream = TcpStream::connect(at).await?;
        match tls {
            Some((tls, host)) => exchange(tls.connect(host, stream).await?, &request).await,
            None => exchange(stream, &request).await,
        }
    };
    finish(within, response).await
}

async fn finish(
    within: Duration,
    response: impl Future<Output = io::Result<Vec<u8>>>,
) -> io::Result<(u16, String)> {
    let response = tokio::time::timeout(within, response);
    let response = response.await.map_err(|_| io::Error::from(io::ErrorKind::TimedOut))??;
    let response = String::from_utf8_lossy(&response);
    parse(&response)
        .ok_or_else(|| io::Error::new(io::ErrorKind::InvalidData, "invalid HTTP response"))
}

async fn exchange(
    mut stream: impl AsyncRead + AsyncWrite + Unpin,
    request: &str,
) -> io::Result<Vec<u8>> {
    stream.write_all(request.as_bytes()).await?;
    stream.flush().await?;
    let mut response = Vec::new();
    stream.take(RESPONSE_BYTES_MAX).read_to_end(&mut response).await?;
    Ok(response)
}

fn parse(response: &str) -> Option<(u16, String)> {
    let (head, body) = response.split_once("\r\n\r\n")?;
    let status = head.strip_prefix("HTTP/1.")?.split(' ').nth(1)?.parse().ok()?;
    Some((status, body.to_owned()))
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn status_and_body_are_taken_apart() {
        let response = "HTTP/1.1 503 Service Unavailable\r\nx: y\r\n\r\nwaiting for broker 2\n";
        assert_eq!(parse(response), Some((503, "waiting for broker 2\n".to_owned())));
        for bad in ["", "HTTP/1.1 200", "HTTP/2 200 OK\r\n\r\n", "SSH-2.0\r\n\r\n"] {
            assert_eq!(parse(bad), None, "{bad:?}");
        }
    }
}
