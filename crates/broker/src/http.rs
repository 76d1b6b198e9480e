//! `/metrics`, `/healthz` and `/readyz`, over HTTP/1.1.

use std::convert::Infallible;
use std::sync::{Arc, OnceLock};

use http_body_util::Full;
use hyper::body::{Bytes, Incoming};
use hyper::header::{CONNECTION, CONTENT_TYPE, HeaderValue};
use hyper::server::conn::http1;
use hyper::service::service_fn;
use hyper::{Method, Request, Response, StatusCode};
use hyper_util::rt::{TokioIo, TokioTimer};
use tokio::sync::{OwnedSemaphorePermit, Semaphore};
use tokio::task::JoinSet;
use tokio::time::timeout;
use tracing::{debug, warn};

use crate::core::Core;
use crate::environment::Listener;
use crate::{limits, metrics};

/// The broker that the endpoints report on.
#[derive(Clone, Debug)]
pub(crate) enum Subject {
    /// A started broker.
    Broker(Arc<Core>),
    /// A broker that is still waiting for its id.
    AwaitingId,
}

/// Serves HTTP until the future is dropped.
pub(crate) async fn serve(subject: Subject, listener: &mut dyn Listener) {
    let permits = Arc::new(Semaphore::new(limits::HTTP_CONNECTIONS_MAX));
    let pages = Arc::new(Semaphore::new(limits::METRICS_PAGES_MAX));
    let mut connections = JoinSet::new();
    loop {
        while connections.try_join_next().is_some() {}
        let Ok(permit) = Arc::clone(&permits).acquire_owned().await else { return };
        let io = match listener.accept().await {
            Ok(io) => io,
            Err(err) => {
                warn!(%err, listener = "http", "failed to accept a connection");
                crate::server::pause_after_failed_accept().await;
                continue;
            }
        };
        let (subject, pages) = (subject.clone(), Arc::clone(&pages));
        let state = Arc::new(Connection { subject, pages, page: OnceLock::new() });
        connections.spawn(async move {
            let answer = service_fn(move |request| {
                let state = Arc::clone(&state);
                async move { Ok::<_, Infallible>(state.answer(&request).await) }
            });
            let connection = http1::Builder::new()
                .timer(TokioTimer::new())
                .header_read_timeout(limits::HTTP_HEAD_TIMEOUT)
                .serve_connection(TokioIo::new(io), answer);
            // Limit the connection's lifetime, or a client that never reads would hold its permits
            // forever.
            match timeout(limits::HTTP_CONNECTION_TIMEOUT, connection).await {
                Ok(Ok(())) => {}
                Ok(Err(err)) => debug!(%err, "HTTP connection failed"),
                Err(_) => debug!("HTTP connection timed out"),
            }
            drop(permit);
        });
    }
}

/// The state of one HTTP connection.
#[derive(Debug)]
struct Connection {
    subject: Subject,
    /// Limits how many metrics pages are in memory at once.
    pages: Arc<Semaphore>,
    /// This connection's permit. It is held until the connection closes, because only then is the
    /// page certain to be freed.
    page: OnceLock<OwnedSemaphorePermit>,
}

impl Connection {
    async fn answer(&self, request: &Request<Incoming>) -> Response<Full<Bytes>> {
        if !matches!(*request.method(), Method::GET | Method::HEAD) {
            return text(
                StatusCode::METHOD_NOT_ALLOWED,
                "only GET and HEAD are allowed\n".to_owned(),
            );
        }
        match (request.uri().path(), &self.subject) {
            // Liveness checks only that the process responds. A restart would not fix other
            // problems.
            ("/healthz", _) => text(StatusCode::OK, "ok\n".to_owned()),
            ("/readyz", Subject::Broker(core)) => match core.not_ready() {
                None => text(StatusCode::OK, "ready\n".to_owned()),
                Some(reason) => not_ready(&reason),
            },
            ("/metrics", Subject::Broker(core)) => self.metrics(core).await,
            ("/readyz" | "/metrics", Subject::AwaitingId) => {
                not_ready("waiting for a seed to assign this broker an id")
            }
            _ => text(
                StatusCode::NOT_FOUND,
                "not found: try /metrics, /healthz or /readyz\n".to_owned(),
            ),
        }
    }

    async fn metrics(&self, core: &Core) -> Response<Full<Bytes>> {
        if self.page.get().is_none() {
            let page = Arc::clone(&self.pages).acquire_owned().await;
            // A connection's requests are sequential, so no other request can have set the permit.
            let _ = self.page.set(page.expect("the semaphore is never closed"));
        }
        let mut response = text(StatusCode::OK, metrics::page(core).await);
        response.headers_mut().insert(CONNECTION, HeaderValue::from_static("close"));
        response
    }
}

fn not_ready(reason: &str) -> Response<Full<Bytes>> {
    text(StatusCode::SERVICE_UNAVAILABLE, format!("not ready: {reason}\n"))
}

fn text(status: StatusCode, text: String) -> Response<Full<Bytes>> {
    let mut response = Response::new(Full::new(Bytes::from(text)));
    *response.status_mut() = status;
    let plain = HeaderValue::from_static(metrics::CONTENT_TYPE);
    response.headers_mut().insert(CONTENT_TYPE, plain);
    response
}
