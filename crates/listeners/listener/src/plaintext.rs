//! Tells a plaintext client, in its own protocol, that the listener requires TLS.

use std::convert::Infallible;
use std::future::ready;
use std::time::Duration;

use futures_util::future::BoxFuture;
use hyper::server::conn::http2;
use hyper::service::service_fn;
use hyper_util::rt::{TokioExecutor, TokioIo};
use tidelog_core::{BoxedIo, Endpoint};
use tokio::io::{AsyncWriteExt, copy, sink};
use tokio::time::timeout;
use tonic::Status;
use tonic::body::Body;

/// How long the client has to send a request and read the error.
const TIMEOUT: Duration = Duration::from_secs(2);

const MESSAGE: &str = "this listener requires TLS, but the client connected in plaintext";

/// Tells a client why its connection is refused, in a protocol that only its listener's crate knows.
pub type Reject = fn(BoxedIo, &'static str) -> BoxFuture<'static, ()>;

/// Responds to every request with an error, and closes the connection. No request reaches a
/// service of the broker.
pub(crate) async fn reject(listener: Endpoint, io: BoxedIo, custom: Option<Reject>) {
    if let Some(reject) = custom {
        return drop(timeout(TIMEOUT, reject(io, MESSAGE)).await);
    }
    let _ = match listener {
        Endpoint::Client | Endpoint::Internal => timeout(TIMEOUT, reject_grpc(io)).await,
        Endpoint::Http | Endpoint::Console | Endpoint::Registry => {
            timeout(TIMEOUT, reject_http(io)).await
        }
        // In Kafka's protocol and in AMQP, the first response has no field for a message.
        _ => Ok(()),
    };
}

async fn reject_grpc(io: BoxedIo) {
    let respond =
        |_| ready(Ok::<_, Infallible>(Status::unauthenticated(MESSAGE).into_http::<Body>()));
    let server = http2::Builder::new(TokioExecutor::new());
    let _ = server.serve_connection(TokioIo::new(io), service_fn(respond)).await;
}

async fn reject_http(mut io: BoxedIo) {
    let length = MESSAGE.len() + 1;
    let head = format!("HTTP/1.1 400 Bad Request\r\ncontent-length: {length}\r\nconnection: close");
    if io.write_all(format!("{head}\r\n\r\n{MESSAGE}\n").as_bytes()).await.is_ok() {
        // Read the request. Closing a socket with unread data resets the connection, and the client
        // could lose the response.
        let _ = io.shutdown().await;
        let _ = copy(&mut io, &mut sink()).await;
    }
}
