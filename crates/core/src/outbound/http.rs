//! HTTP requests with limits on their time and size. Redirects are not followed.

use std::time::Duration;

use bytes::Bytes;
use http_body_util::{BodyExt, Full, Limited};
use hyper::client::conn::http1::{SendRequest, handshake};
use hyper::header::{HOST, USER_AGENT};
use hyper::http::uri::Authority;
use hyper::{HeaderMap, Method, Request, StatusCode};
use hyper_util::rt::TokioIo;
use tidelog_raft::Connector;
use tokio::time::timeout;

use super::Dialer;

const TIMEOUT: Duration = Duration::from_secs(10);

/// Why a request failed.
pub type Failure = Box<dyn std::error::Error + Send + Sync>;

/// A client with one connection to one server. It reconnects after a failure.
#[derive(Debug)]
pub struct HttpClient {
    dialer: Dialer,
    authority: Authority,
    body_bytes_max: usize,
    sender: Option<SendRequest<Full<Bytes>>>,
}

impl HttpClient {
    /// Creates a client that refuses responses of more than `body_bytes_max` bytes.
    pub const fn new(dialer: Dialer, authority: Authority, body_bytes_max: usize) -> Self {
        Self { dialer, authority, body_bytes_max, sender: None }
    }

    /// The server's host and port.
    pub fn address(&self) -> String {
        let default_port = if self.dialer.has_tls() { 443 } else { 80 };
        format!("{}:{}", self.authority.host(), self.authority.port_u16().unwrap_or(default_port))
    }

    /// Returns the status and the body of the response.
    pub async fn get(
        &mut self,
        path: &str,
        headers: HeaderMap,
    ) -> Result<(StatusCode, Bytes), Failure> {
        self.request(Method::GET, path, headers, Bytes::new()).await
    }

    /// Like [`HttpClient::get`], with any method and a body.
    pub async fn request(
        &mut self,
        method: Method,
        path: &str,
        headers: HeaderMap,
        body: Bytes,
    ) -> Result<(StatusCode, Bytes), Failure> {
        let mut request = Request::builder()
            .method(method)
            .uri(path)
            .header(HOST, self.authority.as_str())
            .header(USER_AGENT, "tidelog")
            .body(Full::new(body))?;
        request.headers_mut().extend(headers);
        timeout(TIMEOUT, Box::pin(self.send(request))).await.map_err(|_| "the request timed out")?
    }

    async fn send(
        &mut self,
        request: Request<Full<Bytes>>,
    ) -> Result<(StatusCode, Bytes), Failure> {
        let mut sender = self.connect().await?;
        let (head, body) = sender.send_request(request).await?.into_parts();
        let body = Limited::new(body, self.body_bytes_max).collect().await?.to_bytes();
        self.sender = Some(sender);
        Ok((head.status, body))
    }

    async fn connect(&mut self) -> Result<SendRequest<Full<Bytes>>, Failure> {
        if let Some(mut sender) = self.sender.take()
            && sender.ready().await.is_ok()
        {
            return Ok(sender);
        }
        let (sender, connection) =
            handshake(TokioIo::new(self.dialer.connect(self.address()).await?)).await?;
        // The task ends when the sender is dropped.
        tokio::spawn(connection);
        Ok(sender)
    }
}
