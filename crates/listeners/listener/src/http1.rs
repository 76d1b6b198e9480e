//! What the HTTP/1.1 front ends share: the life of a connection, request bodies and status codes.

use std::fmt::Display;
use std::pin::Pin;
use std::time::Duration;

use bytes::Bytes;
use http_body_util::BodyExt;
use hyper::StatusCode;
use hyper::body::{Body, Incoming};
use hyper::server::conn::http1::Builder;
use hyper_util::rt::TokioTimer;
use tidelog_core::{Core, Error, Limit, Reservation, invalid, limits};
use tidelog_types::ErrorCode;
use tokio::time::timeout;

/// How long a connection may wait for its next request.
const IDLE_TIMEOUT: Duration = Duration::from_secs(120);

/// How long the broker reads the rest of a request that it has refused.
const DISCARD_TIMEOUT: Duration = Duration::from_secs(5);

/// The settings of a connection from a client library.
pub fn builder() -> Builder {
    let mut builder = Builder::new();
    builder
        .timer(TokioTimer::new())
        .header_read_timeout(IDLE_TIMEOUT)
        .max_buf_size(limits::HTTP_BUFFER_BYTES_MAX);
    builder
}

/// Runs `connection` until it ends. When the broker stops, `shut_down` lets it finish its request.
pub async fn run<C: Future<Output = hyper::Result<()>>>(
    core: &Core,
    mut connection: Pin<&mut C>,
    shut_down: impl FnOnce(Pin<&mut C>),
) -> hyper::Result<()> {
    tokio::select! {
        biased;
        ended = &mut connection => return ended,
        () = core.stopped() => shut_down(connection.as_mut()),
    }
    tokio::select! {
        biased;
        ended = connection => ended,
        () = core.closed() => Ok(()),
    }
}

/// Reads a request's body, and grows `memory` by its size.
pub async fn read_body(
    core: &Core,
    body: &mut (impl Body<Data = Bytes, Error: Display> + Unpin),
    bytes_max: usize,
    mut memory: Reservation,
) -> Result<(Bytes, Reservation), Error> {
    let mut bytes = Vec::new();
    let read = async {
        while let Some(frame) = body.frame().await {
            let data =
                frame.map_err(|err| invalid(err.to_string()))?.into_data().unwrap_or_default();
            if bytes.len() + data.len() > bytes_max {
                let message = format!("the request has more than {bytes_max} bytes");
                return Err(Error::new(ErrorCode::MessageTooLarge, message));
            } else if !memory.grow(data.len()) {
                return Err(core.limits().refuse(Limit::ReceiveBytes));
            }
            bytes.extend_from_slice(&data);
        }
        Ok(())
    };
    let too_slow = |_| invalid("timed out waiting for the request body");
    timeout(limits::MESSAGE_TIMEOUT, read).await.map_err(too_slow)??;
    Ok((bytes.into(), memory))
}

/// Reads the rest of a refused request. If the broker closed the connection while the client is
/// still writing, the client could see a broken pipe instead of the error, and would retry.
pub async fn discard(body: &mut Incoming) {
    let read = async { while let Some(Ok(_)) = body.frame().await {} };
    let _ = timeout(DISCARD_TIMEOUT, read).await;
}

/// The status of the response to a failed call.
pub fn status(error: &Error) -> StatusCode {
    use ErrorCode as Code;
    match error.error_code() {
        Ok(Code::Unauthenticated | Code::ReauthenticationRequired) => StatusCode::UNAUTHORIZED,
        Ok(
            Code::TopicAuthorizationFailed
            | Code::GroupAuthorizationFailed
            | Code::ClusterAuthorizationFailed
            | Code::TransactionalIdAuthorizationFailed,
        ) => StatusCode::FORBIDDEN,
        Ok(Code::ResourceNotFound | Code::UnknownTopicOrPartition | Code::GroupIdNotFound) => {
            StatusCode::NOT_FOUND
        }
        Ok(Code::TopicAlreadyExists) => StatusCode::CONFLICT,
        Ok(Code::MessageTooLarge) => StatusCode::PAYLOAD_TOO_LARGE,
        Ok(Code::ResourceExhausted | Code::QuotaExceeded) => StatusCode::TOO_MANY_REQUESTS,
        Ok(Code::UnknownServerError | Code::StorageError) => StatusCode::INTERNAL_SERVER_ERROR,
        _ if error.retriable => StatusCode::SERVICE_UNAVAILABLE,
        _ => StatusCode::BAD_REQUEST,
    }
}

/// Drops the byte order mark that Windows tools put before JSON.
pub fn without_bom(body: &[u8]) -> &[u8] {
    body.strip_prefix("\u{feff}".as_bytes()).unwrap_or(body)
}
