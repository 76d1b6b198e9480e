//! Handles brokers that are too old for a request.

use std::sync::Arc;
use std::sync::atomic::{AtomicUsize, Ordering};

use tidelog_proto::v1;
use tidelog_types::ErrorCode;
use tonic::{Code, Status};

/// Counts how many brokers were too old to serve one request, and so responded with
/// `UNIMPLEMENTED`.
///
/// During a rolling upgrade, only some brokers support the request, so the client tries the next
/// broker. When the count reaches the number of known brokers, the request fails with `UNSUPPORTED`
/// instead of being retried until it times out.
pub(crate) struct OldBrokers {
    seen: Arc<AtomicUsize>,
    brokers: usize,
}

impl OldBrokers {
    pub(crate) fn among(brokers: usize) -> Self {
        Self { seen: Arc::default(), brokers }
    }

    /// Returns a function that converts the gRPC error of one attempt. It makes `UNIMPLEMENTED`
    /// retriable, so that the client tries another broker. After as many `UNIMPLEMENTED` responses
    /// as there are brokers, it returns the permanent error `UNSUPPORTED` instead.
    pub(crate) fn observer(&self) -> impl FnOnce(Status) -> Status + use<> {
        let (seen, brokers) = (Arc::clone(&self.seen), self.brokers);
        move |status| {
            // A broker that knows the method explains its own `UNSUPPORTED`, for example that the
            // feature level is too low.
            if status.code() != Code::Unimplemented || v1::Error::from_status(&status).is_some() {
                return status;
            }
            if seen.fetch_add(1, Ordering::Relaxed) + 1 < brokers {
                return Status::unavailable("the broker's version does not support this request");
            }
            let message = "the brokers are too old to support this request: upgrade them first";
            v1::Error::new(ErrorCode::Unsupported, message).into()
        }
    }
}

#[cfg(test)]
mod tests {
    use super::*;
    use crate::Error;

    #[test]
    fn a_request_is_unsupported_only_after_every_broker_said_so() {
        let old_brokers = OldBrokers { seen: Arc::default(), brokers: 2 };
        let error = |status| Error::from_status("broker", &old_brokers.observer()(status));
        assert!(error(Status::unavailable("connection refused")).is_retriable());
        assert!(error(Status::unimplemented("")).is_retriable());
        assert_eq!(error(Status::unimplemented("")).code(), Some(ErrorCode::Unsupported));
    }
}
