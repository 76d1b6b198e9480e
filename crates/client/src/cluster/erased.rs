//! Hides the type of a response from the code that sends a request.
//!
//! Timeouts, retries and failover are the same for every gRPC method. If that code were generic,
//! each crate that awaits a call would compile it again for each of about 80 methods.

use std::any::Any;

use futures_util::FutureExt;
use futures_util::future::BoxFuture;
use tonic::{Response, Status};

use super::Channel;

/// A response message of any type.
pub(crate) struct AnyMessage(Box<dyn Any + Send>);

impl AnyMessage {
    pub(crate) fn new<T: Send + 'static>(message: T) -> Self {
        Self(Box::new(message))
    }

    /// Returns the message. `T` must be the type that was passed to [`AnyMessage::new`].
    pub(crate) fn restore<T: 'static>(self) -> T {
        *self.0.downcast().expect("a call's response has the type that the call returns")
    }
}

/// A pending response of type `T`.
pub(crate) trait PendingResponse<T>:
    Future<Output = Result<Response<T>, Status>> + Send
{
}

impl<T, F: Future<Output = Result<Response<T>, Status>> + Send> PendingResponse<T> for F {}

/// A pending response of any type.
pub(super) type AnyResponse<'a> = BoxFuture<'a, Result<Response<AnyMessage>, Status>>;

/// Sends one attempt of a request on the given connection.
pub(super) type AnyCall<'a> = dyn Fn(Channel) -> AnyResponse<'a> + Sync + 'a;

pub(super) fn erase<'a, T: Send + 'static>(
    response: impl PendingResponse<T> + 'a,
) -> AnyResponse<'a> {
    response.map(|response| Ok(response?.map(AnyMessage::new))).boxed()
}
