//! `/metrics`, `/healthz` and `/readyz`, over HTTP/1.1.

use std::sync::{Arc, OnceLock};

use axum::Router;
use axum::extract::State;
use axum::http::header::{AUTHORIZATION, CONNECTION, CONTENT_TYPE, WWW_AUTHENTICATE};
use axum::http::{HeaderMap, StatusCode};
use axum::response::{IntoResponse, Response};
use axum::routing::get;
use hyper::server::conn::http1;
use hyper_util::rt::{TokioIo, TokioTimer};
use hyper_util::service::TowerToHyperService;
use tidelog_auth::Credentials;
use tidelog_core::{Authenticator, Core, Endpoint, Error, Transport, limits, metrics};
use tidelog_listener::{Accepted, Acceptor};
use tidelog_types::ErrorCode;
use tokio::sync::{OwnedSemaphorePermit, Semaphore};
use tokio::task::JoinSet;
use tokio::time::timeout;
use tracing::debug;

use crate::features;

/// Serves HTTP until the future is dropped. `core` is `None` while the broker waits for its id.
pub(crate) async fn serve(core: Option<Arc<Core>>, acceptor: &mut Acceptor) {
    let pages = Arc::new(Semaphore::new(limits::METRICS_PAGES_MAX));
    let mut connections = JoinSet::new();
    loop {
        while connections.try_join_next().is_some() {}
        let accepted = acceptor.next().await;
        let (transport, Accepted { io, permit, .. }) = (accepted.transport(), accepted);
        let (core, pages) = (core.clone(), Arc::clone(&pages));
        let state = Connection { core, transport, pages, page: OnceLock::new() };
        let connection = http1::Builder::new()
            .timer(TokioTimer::new())
            .header_read_timeout(limits::HTTP_HEAD_TIMEOUT)
            .serve_connection(TokioIo::new(io), TowerToHyperService::new(router(state)));
        connections.spawn(async move {
            // Limit the connection's lifetime. Otherwise a client that never reads its response
            // could forever hold one of the limited connections, and one of the limited `/metrics`
            // responses.
            match timeout(limits::HTTP_CONNECTION_TIMEOUT, connection).await {
                Ok(Ok(())) => {}
                Ok(Err(err)) => debug!(%err, "HTTP connection failed"),
                Err(_) => debug!("HTTP connection timed out"),
            }
            drop(permit);
        });
    }
}

fn router(connection: Connection) -> Router {
    Router::new()
        // Liveness checks only that the process responds. A restart would not fix other problems.
        .route("/healthz", get("ok\n"))
        .route("/readyz", get(readiness))
        .route("/metrics", get(metrics))
        .method_not_allowed_fallback((
            StatusCode::METHOD_NOT_ALLOWED,
            "only GET and HEAD are allowed\n",
        ))
        .fallback((StatusCode::NOT_FOUND, "not found: try /metrics, /healthz or /readyz\n"))
        .with_state(Arc::new(connection))
}

/// The state of one HTTP connection.
#[derive(Debug)]
struct Connection {
    core: Option<Arc<Core>>,
    transport: Transport,
    /// Limits how many `/metrics` responses (pages) are in memory at once, across all connections.
    pages: Arc<Semaphore>,
    /// This connection's permit to hold a `/metrics` response in memory. The permit is kept until
    /// the connection closes, because only then has the response certainly been freed.
    page: OnceLock<OwnedSemaphorePermit>,
}

type NotReady = (StatusCode, String);

impl Connection {
    fn core(&self) -> Result<&Arc<Core>, NotReady> {
        self.core
            .as_ref()
            .ok_or_else(|| not_ready("waiting for a seed to assign this broker an id"))
    }
}

async fn readiness(State(connection): State<Arc<Connection>>) -> Result<&'static str, NotReady> {
    connection.core()?.not_ready().map_or(Ok("ready\n"), |reason| Err(not_ready(&reason)))
}

async fn metrics(
    State(connection): State<Arc<Connection>>,
    headers: HeaderMap,
) -> Result<impl IntoResponse, Response> {
    let core = connection.core().map_err(IntoResponse::into_response)?;
    let authenticator =
        Authenticator::new(Arc::clone(core), Endpoint::Http, connection.transport.clone());
    let credentials =
        headers.get(AUTHORIZATION).map(|value| Credentials::from_header(value.as_bytes()));
    authenticator.authorize_metrics(credentials).await.map_err(|error| refusal(&error))?;
    if connection.page.get().is_none() {
        let page = Arc::clone(&connection.pages).acquire_owned().await;
        // A connection's requests are sequential, so no other request can have set the permit.
        let _ = connection.page.set(page.expect("the semaphore is never closed"));
    }
    Ok((
        [(CONTENT_TYPE, metrics::CONTENT_TYPE), (CONNECTION, "close")],
        features::metrics(core).await,
    ))
}

fn refusal(error: &Error) -> Response {
    let body = format!("{}\n", error.message);
    match error.error_code() {
        Ok(ErrorCode::Unauthenticated) => {
            let challenge = [(WWW_AUTHENTICATE, r#"Basic realm="tidelog", charset="UTF-8""#)];
            (StatusCode::UNAUTHORIZED, challenge, body).into_response()
        }
        Ok(ErrorCode::ClusterAuthorizationFailed) => (StatusCode::FORBIDDEN, body).into_response(),
        _ => (StatusCode::SERVICE_UNAVAILABLE, body).into_response(),
    }
}

fn not_ready(reason: &str) -> NotReady {
    (StatusCode::SERVICE_UNAVAILABLE, format!("not ready: {reason}\n"))
}
