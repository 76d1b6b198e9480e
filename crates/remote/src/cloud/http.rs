//! The library's HTTP client, on hyper and on the broker's own TLS.

use std::io;
use std::path::PathBuf;
use std::pin::Pin;
use std::sync::{Arc, OnceLock};
use std::task::{Context, Poll};
use std::time::Duration;

use http_body_util::BodyExt;
use hyper::Uri;
use hyper::rt::{Read, ReadBufCursor, Write};
use hyper_util::client::legacy::Client;
use hyper_util::client::legacy::connect::{Connected, Connection};
use hyper_util::rt::{TokioExecutor, TokioIo, TokioTimer};
use object_store::ClientOptions;
use object_store::client::{
    HttpClient, HttpConnector, HttpError, HttpErrorKind, HttpRequest, HttpRequestBody,
    HttpResponse, HttpResponseBody, HttpService,
};
use tidelog_tls::ClientTls;
use tokio::net::TcpStream;
use tokio::time::timeout;
use tower::util::BoxCloneSyncService;

const CONNECT_TIMEOUT: Duration = Duration::from_secs(5);
/// S3 closes a connection after 20 s without a request.
const IDLE_TIMEOUT: Duration = Duration::from_secs(15);

/// A pool of HTTP/1 connections.
#[derive(Clone, Debug)]
pub(super) struct Connector(Client<BoxCloneSyncService<Uri, Stream, io::Error>, HttpRequestBody>);

struct Dialer {
    ca: Option<PathBuf>,
    /// Loaded with the first `https` address, so that plain HTTP needs no certificates.
    tls: OnceLock<ClientTls>,
}

trait Io: Read + Write + Send {}

impl<T: Read + Write + Send> Io for T {}

struct Stream(Pin<Box<dyn Io>>);

impl Connector {
    pub(super) fn new(ca: Option<PathBuf>) -> Self {
        let dialer = Arc::new(Dialer { ca, tls: OnceLock::new() });
        let dial = tower::service_fn(move |uri| Arc::clone(&dialer).dial(uri));
        Self(
            Client::builder(TokioExecutor::new())
                .pool_timer(TokioTimer::new())
                .pool_idle_timeout(IDLE_TIMEOUT)
                .build(BoxCloneSyncService::new(dial)),
        )
    }
}

impl HttpConnector for Connector {
    fn connect(&self, _: &ClientOptions) -> object_store::Result<HttpClient> {
        Ok(HttpClient::new(self.clone()))
    }
}

#[async_trait::async_trait]
impl HttpService for Connector {
    async fn call(&self, request: HttpRequest) -> Result<HttpResponse, HttpError> {
        // Every request is safe to repeat.
        let response = self
            .0
            .request(request)
            .await
            .map_err(|err| HttpError::new(HttpErrorKind::Request, err))?;
        Ok(response.map(|body| {
            HttpResponseBody::new(
                body.map_err(|err| HttpError::new(HttpErrorKind::Interrupted, err)),
            )
        }))
    }
}

impl Dialer {
    async fn dial(self: Arc<Self>, uri: Uri) -> io::Result<Stream> {
        let is_secure = uri.scheme_str() != Some("http");
        let host = uri.host().unwrap_or_default().trim_matches(['[', ']']);
        let port = uri.port_u16().unwrap_or(if is_secure { 443 } else { 80 });
        let connect = async {
            let tcp = TcpStream::connect((host, port)).await?;
            tcp.set_nodelay(true)?;
            Ok(if is_secure {
                Stream(Box::pin(TokioIo::new(self.tls()?.connect(host, tcp).await?)))
            } else {
                Stream(Box::pin(TokioIo::new(tcp)))
            })
        };
        let connected: io::Result<_> =
            timeout(CONNECT_TIMEOUT, connect).await.unwrap_or_else(|elapsed| Err(elapsed.into()));
        connected.map_err(|err| io::Error::other(format!("cannot connect to {host}:{port}: {err}")))
    }

    fn tls(&self) -> io::Result<&ClientTls> {
        if let Some(tls) = self.tls.get() {
            return Ok(tls);
        }
        let tls = ClientTls::for_https(self.ca.clone()).map_err(io::Error::other)?;
        Ok(self.tls.get_or_init(|| tls))
    }
}

impl Connection for Stream {
    fn connected(&self) -> Connected {
        Connected::new()
    }
}

impl Read for Stream {
    fn poll_read(
        mut self: Pin<&mut Self>,
        cx: &mut Context<'_>,
        buffer: ReadBufCursor<'_>,
    ) -> Poll<io::Result<()>> {
        self.0.as_mut().poll_read(cx, buffer)
    }
}

impl Write for Stream {
    fn poll_write(
        mut self: Pin<&mut Self>,
        cx: &mut Context<'_>,
        bytes: &[u8],
    ) -> Poll<io::Result<usize>> {
        self.0.as_mut().poll_write(cx, bytes)
    }

    fn poll_flush(mut self: Pin<&mut Self>, cx: &mut Context<'_>) -> Poll<io::Result<()>> {
        self.0.as_mut().poll_flush(cx)
    }

    fn poll_shutdown(mut self: Pin<&mut Self>, cx: &mut Context<'_>) -> Poll<io::Result<()>> {
        self.0.as_mut().poll_shutdown(cx)
    }
}
