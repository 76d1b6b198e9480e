//! The front end for Confluent's schema registry clients: its REST API over HTTP/1.1.
//! `docs/schemas-reference.md` lists the differences.
//!
//! This module reads a request, authenticates its client and writes the response. `routes` finds the
//! handler, `request` has its parameters, and `subjects`, `schemas` and `settings` have the handlers.
//!
//! # Invariants
//!
//! - A handler only converts between JSON and the calls of `tidelog-registry`, which authorizes them.

mod request;
mod routes;
mod schemas;
mod settings;
mod subjects;

use std::convert::Infallible;
use std::pin::pin;
use std::sync::Arc;

use bytes::Bytes;
use futures_util::FutureExt;
use futures_util::future::BoxFuture;
use http_body_util::Full;
use hyper::body::Incoming;
use hyper::header::{
    AUTHORIZATION, CONTENT_TYPE, ORIGIN, USER_AGENT, WWW_AUTHENTICATE, X_CONTENT_TYPE_OPTIONS,
};
use hyper::http::request::Parts;
use hyper::{Response, StatusCode};
use hyper_util::rt::TokioIo;
use serde_json::{Value, json};
use tidelog_auth::Credentials;
use tidelog_listener::{Accepted, Acceptor, Authenticator, Core, Error, http1};
use tidelog_registry::RegistryError;
use tidelog_types::schema::SCHEMA_BYTES_MAX;
use tracing::debug;

use self::request::Request;
pub use self::routes::registry_routes;

/// The largest request. Escaping a schema as a JSON string can multiply its size.
const REQUEST_BYTES_MAX: usize = 3 * SCHEMA_BYTES_MAX;

/// A handler's response.
enum Reply {
    Json(Value),
    /// A schema's text.
    Text(String),
}

/// An error response.
#[derive(Debug)]
struct Failure {
    /// Confluent's code: an HTTP status, which two more digits may follow.
    code: u32,
    message: String,
}

type Outcome = Result<Reply, Failure>;

/// Serves the registry's listener until the broker stops.
pub fn serve(core: Arc<Core>, acceptor: Acceptor) -> BoxFuture<'static, ()> {
    acceptor.serve_each(core, serve_connection).boxed()
}

/// Serves a connection until the client or the broker ends it.
async fn serve_connection(core: Arc<Core>, accepted: Accepted) {
    let (authenticator, accepted) = accepted.register(&core);
    let Accepted { io, permit: _permit, .. } = accepted;
    let respond = |request| respond(&core, &authenticator, request).map(Ok::<_, Infallible>);
    let connection =
        http1::builder().serve_connection(TokioIo::new(io), hyper::service::service_fn(respond));
    if let Err(err) = http1::run(&core, pin!(connection), |it| it.graceful_shutdown()).await {
        debug!(%err, "a schema registry connection failed");
    }
}

async fn respond(
    core: &Core,
    authenticator: &Authenticator,
    request: hyper::Request<Incoming>,
) -> Response<Full<Bytes>> {
    let (head, mut body) = request.into_parts();
    let mut response = Response::builder().header(X_CONTENT_TYPE_OPTIONS, "nosniff");
    let text = match call(core, authenticator, &head, &mut body).await {
        Ok(Reply::Json(value)) => value.to_string(),
        Ok(Reply::Text(text)) => text,
        Err(Failure { code, message }) => {
            http1::discard(&mut body).await;
            let status = if code < 1_000 { code } else { code / 100 } as u16;
            if status == StatusCode::UNAUTHORIZED {
                response = response.header(WWW_AUTHENTICATE, "Basic realm=\"tidelog\"");
            }
            response = response.status(status);
            json!({"error_code": code, "message": message}).to_string()
        }
    };
    let response = response.header(CONTENT_TYPE, "application/vnd.schemaregistry.v1+json");
    response.body(text.into()).expect("the status and the headers are valid")
}

async fn call(
    core: &Core,
    authenticator: &Authenticator,
    head: &Parts,
    body: &mut Incoming,
) -> Outcome {
    // Otherwise any web page could make its visitor's browser change a registry on the local network.
    if head.headers.contains_key(ORIGIN) {
        return Err(Failure::new(403, "the registry refuses requests from web pages"));
    }
    let credentials =
        head.headers.get(AUTHORIZATION).map(|it| Credentials::from_header(it.as_bytes()));
    let client_id = head.headers.get(USER_AGENT).and_then(|it| it.to_str().ok());
    let session = authenticator.login(credentials, client_id.unwrap_or_default()).await?;
    let _call = core.count(session.account(), tidelog_listener::Limit::Calls)?;
    let (handler, params) = routes::find(&head.method, &head.uri)?;
    let (body, _memory) =
        http1::read_body(core, body, REQUEST_BYTES_MAX, core.receive_memory(session.account()))
            .await?;
    handler(&Request { session, params, body }).await
}

impl Failure {
    fn new(code: u32, message: impl Into<String>) -> Self {
        Self { code, message: message.into() }
    }
}

impl From<Error> for Failure {
    fn from(error: Error) -> Self {
        let code = match http1::status(&error) {
            StatusCode::UNAUTHORIZED => 40101,
            StatusCode::FORBIDDEN => 40301,
            status => status.as_u16().into(),
        };
        Self::new(code, error.message)
    }
}

impl From<RegistryError> for Failure {
    fn from(failure: RegistryError) -> Self {
        match failure.problem {
            Some(problem) => Self::new(problem as u32, failure.error.message),
            None => failure.error.into(),
        }
    }
}
