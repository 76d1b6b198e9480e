//! Connections to servers outside the cluster: a mirror's source, its registry, and an OIDC provider.

mod dialer;
mod http;

pub use self::dialer::Dialer;
pub use self::http::{Failure, HttpClient};
