//! The fake security service, which returns scripted errors.

use std::convert::Infallible;
use std::future::{Ready, ready};
use std::task::{Context, Poll};

use tidelog_proto::v1::security_service_server::SERVICE_NAME;
use tonic::Status;
use tonic::body::Body;
use tonic::codegen::Service;
use tonic::codegen::http::{Request, Response};
use tonic::server::NamedService;

use super::Broker;

/// Responds with the next of `State::security_errors`, or like an old broker if there is none.
#[derive(Clone)]
pub(super) struct Scripted(pub(super) Broker);

impl NamedService for Scripted {
    const NAME: &'static str = SERVICE_NAME;
}

impl Service<Request<Body>> for Scripted {
    type Response = Response<Body>;
    type Error = Infallible;
    type Future = Ready<Result<Response<Body>, Infallible>>;

    fn poll_ready(&mut self, _: &mut Context<'_>) -> Poll<Result<(), Infallible>> {
        Poll::Ready(Ok(()))
    }

    fn call(&mut self, _: Request<Body>) -> Self::Future {
        let error = self.0.world.state().security_errors.pop_front();
        ready(Ok(error.map_or_else(|| Status::unimplemented(""), Status::from).into_http()))
    }
}
