//! Rejects the certificates of removed brokers.
//!
//! The metadata records when each broker was removed. A certificate for that id that became valid
//! earlier is revoked. So reusing the id takes a new certificate, and the old one stays revoked.

use std::sync::{Arc, OnceLock};
use std::time::UNIX_EPOCH;

use tidelog_state::metadata::Machine;
use tidelog_tls::Certificate;
use tokio::sync::watch;

/// Checks certificates against this broker's copy of the metadata.
#[derive(Debug, Default)]
pub(crate) struct Revocations(OnceLock<watch::Receiver<Arc<Machine>>>);

impl Revocations {
    /// Supplies the metadata. Until then, no certificate counts as revoked.
    pub(crate) fn follow(&self, metadata: watch::Receiver<Arc<Machine>>) {
        self.0.get_or_init(|| metadata);
    }

    /// Fails, with the reason, if the certificate is revoked.
    pub(crate) fn check(&self, certificate: &Certificate) -> Result<(), String> {
        let revoked = self.0.get().is_some_and(|it| is_revoked(&it.borrow(), certificate));
        match &certificate.broker {
            Some(name) if revoked => Err(format!(
                "the certificate of broker {} was issued before that broker was removed from the \
                 cluster: issue a new one to reuse the id",
                name.id()
            )),
            _ => Ok(()),
        }
    }

    /// Completes once the certificate is revoked.
    pub(crate) async fn revoked(&self, certificate: &Certificate) {
        if let Some(mut metadata) = self.0.get().cloned()
            && metadata.wait_for(|machine| is_revoked(machine, certificate)).await.is_ok()
        {
            return;
        }
        std::future::pending().await
    }
}

fn is_revoked(machine: &Machine, certificate: &Certificate) -> bool {
    let removed = certificate.broker.as_ref().and_then(|name| machine.removed_at(name.id()));
    // Compare whole seconds, as certificates do. Otherwise a certificate that was issued right after
    // the removal would look older than it.
    let issued = certificate.not_before.duration_since(UNIX_EPOCH).unwrap_or_default().as_secs();
    removed.is_some_and(|removed| i128::from(issued) < i128::from(removed.0 / 1000))
}
