//! Integration tests that run complete brokers in one process, over loopback.

#![allow(clippy::unwrap_used, reason = "helpers of tests fail as tests do")]

mod admission;
mod authorization;
mod cluster;
mod connections;
mod console;
mod groups;
mod grpc;
mod kafka;
mod life;
mod limits;
mod metrics;
mod panics;
mod produce_and_fetch;
mod queues;
mod rates;
mod raw;
mod records;
mod security;
mod structured;
mod subscribe;
mod tls;
mod topics;
mod transactions;
mod unanswered;
mod upgrades;
mod windows;

/// Builds a message from some of its fields.
macro_rules! with {
    ($($path:ident)::+ { $($field:ident: $value:expr),* }) => {{
        #[allow(clippy::field_reassign_with_default, clippy::useless_conversion, reason = "generic")]
        let message = {
            let mut message = <$($path)::+>::default();
            $(message.$field = $value.into();)*
            message
        };
        message
    }};
}
pub(crate) use with;
