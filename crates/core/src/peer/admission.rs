//! Checks the certificate of a broker that calls the internal listener.

use std::sync::Arc;
use std::time::Duration;

use futures_util::future::BoxFuture;
use tidelog_types::{BrokerId, ErrorCode};
use tokio::time::sleep;
use tonic::Status;
use tonic::codegen::http::Extensions;

use crate::tls::PeerCertificate;
use crate::{Core, Error};

/// The only method that a removed broker may call. The response tells it that it was removed.
const HANDSHAKE_PATH: &str = "/tidelog.v1.RaftService/Introduce";

/// How long a removed broker's connections stay open, so that it gets the response if it forwarded
/// its own removal.
const REVOCATION_GRACE: Duration = Duration::from_secs(1);

impl Core {
    /// Decides whether a call on the internal listener may proceed.
    ///
    /// # Errors
    /// If the caller's certificate is revoked.
    pub fn admit_peer(&self, path: &str, extensions: &Extensions) -> Result<(), Status> {
        let certificate = extensions.get::<PeerCertificate>().and_then(|it| it.0.as_ref());
        match certificate.filter(|_| path != HANDSHAKE_PATH) {
            Some(certificate) => self.tls.revocations.check(certificate).map_err(denied),
            None => Ok(()),
        }
    }

    /// Completes when a connection on the internal listener must be closed, because the broker at
    /// its other end was removed. This ends the streams that were admitted before the removal.
    pub fn peer_revoked(&self, certificate: &PeerCertificate) -> BoxFuture<'static, ()> {
        let (revocations, certificate) = (Arc::clone(&self.tls.revocations), certificate.0.clone());
        Box::pin(async move {
            match certificate {
                Some(certificate) => revocations.revoked(&certificate).await,
                None => std::future::pending().await,
            }
            sleep(REVOCATION_GRACE).await;
        })
    }
}

/// The error for a broker whose certificate does not allow its call.
pub(super) fn denied(reason: String) -> Status {
    Error::new(ErrorCode::ClusterAuthorizationFailed, reason).into()
}

/// The broker that the caller's certificate names, or `None` on a plaintext connection.
pub(super) fn caller(extensions: &Extensions) -> Option<BrokerId> {
    extensions.get::<PeerCertificate>()?.broker()
}
