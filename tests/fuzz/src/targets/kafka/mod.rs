//! Requests to the Kafka listener.

mod request;

use crate::engine::Target;

pub(super) const REQUEST: Target = Target {
    name: "kafka-request",
    samples: request::samples,
    run: request::run,
    fix_up: None,
    allocates: request::ALLOCATES,
};
