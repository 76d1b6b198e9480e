//! Requests to the Kafka listener, and the responses of a mirror's source.

mod request;
mod response;

use crate::engine::Target;

pub(super) const REQUEST: Target = Target {
    name: "kafka-request",
    samples: request::samples,
    run: request::run,
    fix_up: None,
    allocates: request::ALLOCATES,
};

pub(super) const RESPONSE: Target =
    Target { name: "kafka-response", samples: response::samples, run: response::run, ..REQUEST };
