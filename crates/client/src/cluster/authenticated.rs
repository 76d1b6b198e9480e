//! Adds the client's credentials to every call on a connection.

use std::fmt;
use std::net::IpAddr;
use std::sync::Arc;
use std::task::{Context, Poll};

use futures_util::future::BoxFuture;
use futures_util::{FutureExt, TryFutureExt};
use tidelog_proto::v1;
use tidelog_types::ErrorCode;
use tonic::body::Body;
use tonic::codegen::http::header::AUTHORIZATION;
use tonic::codegen::http::{Request, Response};
use tonic::{Code, Status, transport};
use tower::{BoxError, Service, ServiceExt};

use crate::credentials::Authorization;

/// A connection to one broker. All calls and streams go through this type.
#[derive(Clone)]
pub(crate) struct Channel {
    pub(super) transport: transport::Channel,
    pub(super) authorization: Option<Arc<Authorization>>,
}

impl Service<Request<Body>> for Channel {
    type Response = Response<Body>;
    type Error = BoxError;
    type Future = BoxFuture<'static, Result<Response<Body>, BoxError>>;

    fn poll_ready(&mut self, _: &mut Context<'_>) -> Poll<Result<(), BoxError>> {
        // Each call waits until its own clone of the transport is ready.
        Poll::Ready(Ok(()))
    }

    fn call(&mut self, request: Request<Body>) -> Self::Future {
        let transport = self.transport.clone();
        match self.authorization.clone() {
            Some(authorization) => call_as(authorization, transport, request).boxed(),
            None => transport.oneshot(request).err_into().boxed(),
        }
    }
}

impl fmt::Debug for Channel {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        f.debug_struct("Channel").finish_non_exhaustive()
    }
}

async fn call_as(
    authorization: Arc<Authorization>,
    transport: transport::Channel,
    mut request: Request<Body>,
) -> Result<Response<Body>, BoxError> {
    let sent = authorization.header().await?;
    request.headers_mut().insert(AUTHORIZATION, sent.clone());
    let response = transport.oneshot(request).await?;
    let code = Status::from_header_map(response.headers()).map(|status| status.code());
    // The token may have been rotated and revoked while the request was on its way. Make the error
    // retriable, because the next attempt sends the new token.
    if code == Some(Code::Unauthenticated) && authorization.header().await? != sent {
        let error = v1::Error::new(ErrorCode::ReauthenticationRequired, "the token has changed");
        return Ok(Status::from(error).into_http());
    }
    Ok(response)
}

/// Returns whether the host in `address` is `localhost` or a loopback IP address. Other names don't
/// count, whatever they resolve to now: the next lookup may return another address.
pub(super) fn is_loopback(address: &str) -> bool {
    let host = address.rsplit_once(':').map_or(address, |(host, _)| host);
    let bare = host.strip_prefix('[').and_then(|host| host.strip_suffix(']')).unwrap_or(host);
    host.eq_ignore_ascii_case("localhost")
        || bare.parse::<IpAddr>().is_ok_and(|ip| ip.to_canonical().is_loopback())
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn only_localhost_and_loopback_literals_are_loopback() {
        for host in ["localhost", "LocalHost", "127.0.0.1", "127.8.9.1", "[::1]", "[::ffff:7f00:1]"]
        {
            assert!(is_loopback(&format!("{host}:7071")), "{host}");
        }
        for host in ["localhost.example", "127.0.0.1.example", "0.0.0.0", "[::]", "localhost:1@b"] {
            assert!(!is_loopback(&format!("{host}:7071")), "{host}");
        }
    }
}
