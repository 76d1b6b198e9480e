//! HTTP connections, on hyper and on the broker's own TLS.

use std::io;
use std::path::PathBuf;
use std::pin::Pin;
use std::sync::{Arc, OnceLock};
use std::task::{Context, Poll};
use std::time::Duration;

use http_body_util::BodyExt;
use hyper::Uri;
use hyper::header::{HeaderValue, USER_AGENT};
use hyper::rt::{Read, ReadBufCursor, Write};
use hyper_util::client::legacy::Client;
use hyper_util::client::legacy::connect::{Connected, Connection};
use hyper_util::rt::{TokioExecutor, TokioIo, TokioTimer};
use object_store::client::{
    HttpError, HttpErrorKind, HttpRequest, HttpRequestBody, HttpResponse, HttpResponseBody,
};
use tidelog_tls::ClientTls;
use tokio::io::{AsyncRead, AsyncWrite};
use tokio::net::TcpStream;
use tokio::time::timeout;
use tower::util::BoxCloneSyncService;

use super::proxy::Proxy;

pub(super) const AGENT: &str = concat!("tidelog/", env!("CARGO_PKG_VERSION"));
const CONNECT_TIMEOUT: Duration = Duration::from_secs(5);
/// S3 closes a connection after 20 s without a request.
const IDLE_TIMEOUT: Duration = Duration::from_secs(15);

/// A pool of HTTP/1 connections.
#[derive(Clone, Debug)]
pub(super) struct Pool {
    client: Client<BoxCloneSyncService<Uri, Stream, io::Error>, HttpRequestBody>,
    proxy: Option<Proxy>,
}

struct Dialer {
    roots: Roots,
    fallback: Option<Roots>,
    /// The operating system's CAs, if `roots` has others. Only a proxy may use them then.
    system: Option<Roots>,
    proxy: Option<Proxy>,
}

/// The CAs in a file, or those of the operating system.
struct Roots {
    ca: Option<PathBuf>,
    /// Loaded with the first `https` address, so that plain HTTP needs no certificates.
    tls: OnceLock<ClientTls>,
}

/// A TCP connection, with any layers of TLS.
pub(super) type Socket = Box<dyn Duplex>;

pub(super) trait Duplex: AsyncRead + AsyncWrite + Send + Unpin {}

impl<T: AsyncRead + AsyncWrite + Send + Unpin> Duplex for T {}

trait Io: Read + Write + Send {}

impl<T: Read + Write + Send> Io for T {}

struct Stream {
    io: Pin<Box<dyn Io>>,
    /// Whether a proxy reads the requests, which must then have absolute URLs.
    is_forwarded: bool,
}

impl Pool {
    /// Trusts `ca`, or else the operating system. A failed handshake is repeated with `fallback_ca`.
    pub(super) fn new(
        ca: Option<PathBuf>,
        fallback_ca: Option<PathBuf>,
        proxy: Option<Proxy>,
    ) -> Self {
        let dialer = Arc::new(Dialer {
            system: ca.is_some().then(|| Roots { ca: None, tls: OnceLock::new() }),
            roots: Roots { ca, tls: OnceLock::new() },
            fallback: fallback_ca.map(|ca| Roots { ca: Some(ca), tls: OnceLock::new() }),
            proxy: proxy.clone(),
        });
        let dial = tower::service_fn(move |uri| Arc::clone(&dialer).dial(uri));
        let client = Client::builder(TokioExecutor::new())
            .pool_timer(TokioTimer::new())
            .pool_idle_timeout(IDLE_TIMEOUT)
            .build(BoxCloneSyncService::new(dial));
        Self { client, proxy }
    }

    pub(super) const fn proxy(&self) -> Option<&Proxy> {
        self.proxy.as_ref()
    }

    pub(super) async fn send(&self, mut request: HttpRequest) -> Result<HttpResponse, HttpError> {
        request.headers_mut().insert(USER_AGENT, HeaderValue::from_static(AGENT));
        // Inside a tunnel, the proxy's password would reach the server.
        if let Some(proxy) = &self.proxy
            && !is_secure(request.uri())
        {
            proxy.authorize(request.headers_mut());
        }
        // Every request is safe to repeat.
        let response = self
            .client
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
        let connected = timeout(CONNECT_TIMEOUT, self.connect(&uri)).await;
        connected.unwrap_or_else(|elapsed| Err(elapsed.into())).map_err(|err| {
            let (host, port) = address(&uri);
            let route = self.proxy.as_ref().map(|proxy| format!(" through the proxy {proxy}"));
            let route = route.unwrap_or_default();
            io::Error::other(format!("cannot connect to {host}:{port}{route}: {err}"))
        })
    }

    async fn connect(&self, uri: &Uri) -> io::Result<Stream> {
        let mut socket = self.open(uri).await?;
        if is_secure(uri) {
            let host = address(uri).0;
            socket = match (self.roots.handshake(host, socket).await, &self.fallback) {
                (Err(err), Some(fallback)) => {
                    fallback.handshake(host, self.open(uri).await?).await.map_err(|_| err)?
                }
                (result, _) => result?,
            };
        }
        let is_forwarded = self.proxy.is_some() && !is_secure(uri);
        Ok(Stream { io: Box::pin(TokioIo::new(socket)), is_forwarded })
    }

    async fn open(&self, uri: &Uri) -> io::Result<Socket> {
        let Some(proxy) = &self.proxy else {
            return unbuffered(TcpStream::connect(address(uri)).await?);
        };
        let socket = self.open_proxy(proxy).await?;
        if is_secure(uri) { proxy.tunnel(socket, uri.clone()).await } else { Ok(socket) }
    }

    async fn open_proxy(&self, proxy: &Proxy) -> io::Result<Socket> {
        let socket = unbuffered(proxy.connect().await?)?;
        let Some(host) = proxy.tls_host() else { return Ok(socket) };
        let other = self.fallback.as_ref().or(self.system.as_ref());
        match (self.roots.handshake(host, socket).await, other) {
            (Err(err), Some(other)) => {
                let socket = unbuffered(proxy.connect().await?)?;
                other.handshake(host, socket).await.map_err(|_| err)
            }
            (result, _) => result,
        }
    }
}

impl Roots {
    async fn handshake(&self, host: &str, socket: Socket) -> io::Result<Socket> {
        Ok(Box::new(self.tls()?.connect(host, socket).await?))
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
        Connected::new().proxy(self.is_forwarded)
    }
}

impl Read for Stream {
    fn poll_read(
        mut self: Pin<&mut Self>,
        cx: &mut Context<'_>,
        buffer: ReadBufCursor<'_>,
    ) -> Poll<io::Result<()>> {
        self.io.as_mut().poll_read(cx, buffer)
    }
}

impl Write for Stream {
    fn poll_write(
        mut self: Pin<&mut Self>,
        cx: &mut Context<'_>,
        bytes: &[u8],
    ) -> Poll<io::Result<usize>> {
        self.io.as_mut().poll_write(cx, bytes)
    }

    fn poll_flush(mut self: Pin<&mut Self>, cx: &mut Context<'_>) -> Poll<io::Result<()>> {
        self.io.as_mut().poll_flush(cx)
    }

    fn poll_shutdown(mut self: Pin<&mut Self>, cx: &mut Context<'_>) -> Poll<io::Result<()>> {
        self.io.as_mut().poll_shutdown(cx)
    }
}

fn unbuffered(tcp: TcpStream) -> io::Result<Socket> {
    tcp.set_nodelay(true)?;
    Ok(Box::new(tcp))
}

fn is_secure(uri: &Uri) -> bool {
    uri.scheme_str() != Some("http")
}

fn address(uri: &Uri) -> (&str, u16) {
    let default_port = if is_secure(uri) { 443 } else { 80 };
    let host = uri.host().unwrap_or_default().trim_matches(['[', ']']);
    (host, uri.port_u16().unwrap_or(default_port))
}
