//! The web console and its JSON API, over HTTP/1.1. `docs/console.md` describes them for users.
//!
//! A request passes through these steps:
//!
//! 1. `guard` refuses unknown hosts and cross-site requests.
//! 2. `routes` finds the handler. `request` gets a session from the client's cookie (`logins`) or
//!    credentials, and only then reads the body.
//! 3. A handler in `pages` or `api` calls the session, so the caller's ACLs apply as in any other
//!    protocol. `records` reads and searches topics for both.
//! 4. `render` fills a template. After a change, the browser is redirected to a page that shows the
//!    result and the equivalent command (`notices`).
//!
//! # Invariants
//!
//! - A GET request changes nothing.
//! - Users' text reaches a page only through a template, which escapes it.
//! - No work outlives its connection: a search or a tail ends when its response is dropped.

mod api;
mod assets;
mod call;
mod chart;
mod command;
mod form;
mod format;
mod guard;
mod logins;
mod notices;
mod offsets;
mod pages;
mod params;
mod records;
mod render;
mod routes;
mod sorting;

use std::pin::pin;
use std::sync::Arc;
use std::time::Duration;

use axum::Router;
use futures_util::future::BoxFuture;
use hyper::Request;
use hyper::body::Incoming;
use hyper::server::conn::http1;
use hyper_util::rt::{TokioIo, TokioTimer};
use tidelog_listener::{Accepted, Acceptor, Authenticator, Core};
use tokio::sync::Semaphore;
use tower::ServiceExt;
use tracing::debug;

use self::logins::Logins;
use self::notices::Notices;
pub use self::routes::console_routes;

/// How long a connection may wait for its next request.
const IDLE_TIMEOUT: Duration = Duration::from_secs(60);

/// The largest request head. A link to the next page names an offset in each partition.
const HEAD_BYTES_MAX: usize = 64 << 10;

/// The most searches and live tails that a broker runs at once.
const SCANS_MAX: usize = 32;

/// The state of a broker's console.
struct Console {
    core: Arc<Core>,
    templates: minijinja::Environment<'static>,
    logins: Logins,
    notices: Notices,
    scans: Arc<Semaphore>,
}

/// The state of one connection.
struct Connection {
    console: Arc<Console>,
    authenticator: Authenticator,
    is_tls: bool,
}

/// Serves the console until the broker stops.
pub fn serve(core: Arc<Core>, acceptor: Acceptor) -> BoxFuture<'static, ()> {
    let console = Arc::new(Console {
        core: Arc::clone(&core),
        templates: render::templates(),
        logins: Logins::default(),
        notices: Notices::default(),
        scans: Arc::new(Semaphore::new(SCANS_MAX)),
    });
    let router = routes::router();
    let serve = move |_, accepted| serve_connection(Arc::clone(&console), router.clone(), accepted);
    Box::pin(acceptor.serve_each(core, serve))
}

async fn serve_connection(console: Arc<Console>, router: Router, accepted: Accepted) {
    let core = Arc::clone(&console.core);
    let (authenticator, accepted) = accepted.register(&core);
    let state = Arc::new(Connection { console, authenticator, is_tls: accepted.tls.is_some() });
    let Accepted { io, permit: _permit, .. } = accepted;
    let service = hyper::service::service_fn(|mut request: Request<Incoming>| {
        request.extensions_mut().insert(Arc::clone(&state));
        router.clone().oneshot(request)
    });
    let connection = pin!(
        http1::Builder::new()
            .timer(TokioTimer::new())
            .header_read_timeout(IDLE_TIMEOUT)
            .max_buf_size(HEAD_BYTES_MAX)
            .serve_connection(TokioIo::new(io), service)
    );
    if let Err(err) =
        tidelog_listener::http1::run(&core, connection, |it| it.graceful_shutdown()).await
    {
        debug!(%err, "a console connection failed");
    }
}

/// 256 random bits in hexadecimal.
fn random_id() -> String {
    let word =
        |_| format!("{:016x}", getrandom::u64().expect("the operating system has randomness"));
    (0..4).map(word).collect()
}
