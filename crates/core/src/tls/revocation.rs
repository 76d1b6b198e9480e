//! Rejects the certificates of removed brokers.
//!
//! The metadata records when each broker was removed. A certificate for that id that became valid
//! earlier is revoked. So reusing the id takes a new certificate, and the old one stays revoked.

use std::sync::Arc;
use std::time::UNIX_EPOCH;

use tidelog_metadata::Machine;
use tidelog_tls::Certificate;
use tokio::sync::watch;

/// Checks certificates against this broker's copy of the metadata.
#[derive(Debug, Default)]
pub(crate) struct Revocations(watch::Sender<Option<watch::Receiver<Arc<Machine>>>>);

impl Revocations {
    /// Supplies the metadata. Until then, no certificate counts as revoked.
    pub(crate) fn follow(&self, metadata: watch::Receiver<Arc<Machine>>) {
        self.0.send_replace(Some(metadata));
    }

    /// Fails, with the reason, if the certificate is revoked.
    pub(crate) fn check(&self, certificate: &Certificate) -> Result<(), String> {
        let revoked =
            self.0.borrow().as_ref().is_some_and(|it| is_revoked(&it.borrow(), certificate));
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
        // A starting broker accepts connections before it has opened its metadata.
        let metadata = self.0.subscribe().wait_for(Option::is_some).await.map(|it| it.clone()).ok();
        if let Some(mut metadata) = metadata.flatten()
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
