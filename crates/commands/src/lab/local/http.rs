//! An HTTP client for a broker's health and metrics endpoints.

use std::future::pending;
use std::io;
use std::net::SocketAddr;
use std::time::Duration;

use bytes::Bytes;
use futures_util::FutureExt;
use http_body_util::{BodyExt, Empty, Limited};
use hyper::Request;
use hyper::client::conn::http1;
use hyper::header::{AUTHORIZATION, HOST};
use hyper_util::rt::TokioIo;
use tidelog_tls::ClientTls;
use tokio::io::{AsyncRead, AsyncWrite};
use tokio::net::TcpStream;
use tokio::time::timeout;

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
pub(crate) async fn http_get_with(
    at: SocketAddr,
    tls: Option<(&ClientTls, &str)>,
    authorization: Option<&str>,
    path: &str,
    within: Duration,
) -> io::Result<(u16, String)> {
    let mut request = Request::get(path).header(HOST, at.to_string());
    if let Some(value) = authorization.filter(|_| tls.is_some() || at.ip().is_loopback()) {
        request = request.header(AUTHORIZATION, value);
    }
    let request = request.body(Empty::new()).map_err(io::Error::other)?;
    let response = async {
        let stream = TcpStream::connect(at).await?;
        match tls {
            Some((tls, host)) => exchange(tls.connect(host, stream).await?, request).await,
            None => exchange(stream, request).await,
        }
    };
    timeout(within, response).await.map_err(|_| io::Error::from(io::ErrorKind::TimedOut))?
}

async fn exchange(
    stream: impl AsyncRead + AsyncWrite + Unpin,
    request: Request<Empty<Bytes>>,
) -> io::Result<(u16, String)> {
    let invalid = |err| io::Error::new(io::ErrorKind::InvalidData, err);
    let (mut sender, connection) = http1::handshake(TokioIo::new(stream)).await.map_err(invalid)?;
    let response = async move {
        let (head, body) = sender.send_request(request).await.map_err(invalid)?.into_parts();
        let body =
            Limited::new(body, RESPONSE_BYTES_MAX).collect().await.map_err(io::Error::other)?;
        Ok((head.status.as_u16(), String::from_utf8_lossy(&body.to_bytes()).into_owned()))
    };
    // Polling the connection drives the exchange. If the connection fails, so does the exchange.
    tokio::select! {
        response = response => response,
        never = connection.then(|_| pending()) => never,
    }
}

#[cfg(test)]
mod tests {
    use tokio::io::{AsyncReadExt, AsyncWriteExt, duplex};

    use super::*;

    async fn get(response: &str) -> io::Result<(u16, String)> {
        let (client, mut server) = duplex(4096);
        let serve = async move {
            server.read_u8().await.unwrap();
            server.write_all(response.as_bytes()).await.unwrap();
        };
        tokio::join!(exchange(client, Request::new(Empty::new())), serve).0
    }

    #[tokio::test]
    async fn a_chunked_body_is_read_and_other_protocols_are_refused() {
        let chunked =
            "HTTP/1.1 503 Busy\r\nTransfer-Encoding: chunked\r\n\r\n4\r\nwait\r\n0\r\n\r\n";
        assert_eq!(get(chunked).await.unwrap(), (503, "wait".to_owned()));
        for bad in ["", "HTTP/1.1 200", "SSH-2.0\r\n\r\n"] {
            assert_eq!(get(bad).await.unwrap_err().kind(), io::ErrorKind::InvalidData, "{bad:?}");
        }
    }
}
