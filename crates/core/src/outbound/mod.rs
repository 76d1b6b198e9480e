//! Connections to servers outside the cluster: a mirror's source, its registry, and an OIDC provider.

mod dialer;
mod http;

pub(crate) use self::dialer::Dialer;
pub(crate) use self::http::{Failure, HttpClient};
