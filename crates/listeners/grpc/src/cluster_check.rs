//! Refuses calls that are meant for another cluster.
//!
//! A port mapping, a tunnel or a reused IP address can lead a caller to the wrong cluster. The check
//! precedes authentication, so that the caller tries another broker instead of giving up on its
//! credentials.

use std::convert::Infallible;
use std::future::ready;
use std::sync::Arc;

use futures_util::future::Either;
use tidelog_listener::Core;
use tidelog_proto::CLUSTER_ID_HEADER;
use tonic::Status;
use tonic::body::Body;
use tonic::codegen::http::{Request, Response};
use tower::ServiceExt;
use tower::util::BoxCloneService;

pub(crate) type AnyService = BoxCloneService<Request<Body>, Response<Body>, Infallible>;

/// Passes a call to `inner` unless it names another cluster.
pub(crate) fn wrap(core: Arc<Core>, inner: AnyService) -> AnyService {
    let check = move |request: Request<Body>| {
        let refusal = request.headers().get(CLUSTER_ID_HEADER).and_then(|expected| {
            let error = core.check_cluster_id(expected.as_bytes()).err()?;
            let mut response: Response<Body> = Status::from(error).into_http();
            response.headers_mut().insert(CLUSTER_ID_HEADER, expected.clone());
            Some(response)
        });
        match refusal {
            None => Either::Left(inner.clone().oneshot(request)),
            Some(response) => Either::Right(ready(Ok(response))),
        }
    };
    tower::service_fn(check).boxed_clone()
}
