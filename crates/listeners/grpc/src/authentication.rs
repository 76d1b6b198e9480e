//! Authenticates each call on the client listener, and attaches its session to the request.
//!
//! This runs before admission control, so clients without valid credentials cannot use up the
//! limits on calls and memory.

use std::convert::Infallible;
use std::task::{Context, Poll};

use futures_util::future::BoxFuture;
use tidelog_auth::Credentials;
use tidelog_listener::Session;
use tonic::Status;
use tonic::body::Body;
use tonic::codegen::http::header::{AUTHORIZATION, USER_AGENT};
use tonic::codegen::http::{Request, Response};
use tower::{Service, ServiceExt};

use crate::connection::Remote;

/// The paths of the services that need no credentials. They reveal only whether the broker is
/// ready, and the published `.proto` files.
const OPEN_SERVICES: [&str; 2] = ["/grpc.health.", "/grpc.reflection."];

/// Middleware that rejects a call, or adds a [`Session`] to its extensions.
#[derive(Clone, Debug)]
pub(crate) struct Authentication<S>(pub(crate) S);

impl<S> Service<Request<Body>> for Authentication<S>
where
    S: Service<Request<Body>, Response = Response<Body>, Error = Infallible>
        + Clone
        + Send
        + 'static,
    S::Future: Send,
{
    type Response = Response<Body>;
    type Error = Infallible;
    type Future = BoxFuture<'static, Result<Response<Body>, Infallible>>;

    fn poll_ready(&mut self, _: &mut Context<'_>) -> Poll<Result<(), Infallible>> {
        Poll::Ready(Ok(()))
    }

    fn call(&mut self, request: Request<Body>) -> Self::Future {
        let (inner, (mut head, body)) = (self.0.clone(), request.into_parts());
        let Some(Remote::Client(client)) = head.extensions.get().cloned() else {
            unreachable!("the client listener accepts only clients");
        };
        let body = client.unread.count(body);
        Box::pin(async move {
            if !OPEN_SERVICES.iter().any(|open| head.uri.path().starts_with(open)) {
                // Remove the header, so that nothing further in can log it.
                let header = head.headers.remove(AUTHORIZATION);
                let credentials = header.map(|value| Credentials::from_header(value.as_bytes()));
                let client_id = head.headers.get(USER_AGENT).and_then(|value| value.to_str().ok());
                match client.authenticator.login(credentials, client_id.unwrap_or_default()).await {
                    Ok(session) => head.extensions.insert::<Session>(session),
                    Err(error) => return Ok(Status::from(error).into_http()),
                };
            }
            inner.oneshot(Request::from_parts(head, body)).await
        })
    }
}
