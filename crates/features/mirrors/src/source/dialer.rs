//! Applies a source's TLS settings to its connections.

use std::sync::Arc;
use std::time::Duration;

use tidelog_core::outbound::Dialer;
use tidelog_raft::Connector;
use tidelog_tls::{ClientTls, KeyFiles};

use super::file::TlsFiles;

const CONNECT_TIMEOUT: Duration = Duration::from_secs(5);

/// Reads the certificates, which blocks. `protocols` are offered in the TLS handshake.
pub(super) fn load(
    plain: &Arc<dyn Connector>,
    files: Option<&TlsFiles>,
    protocols: &'static [&[u8]],
) -> Result<Dialer, String> {
    let load = |TlsFiles { ca, cert, key }| {
        let identity = Option::zip(cert, key).map(|(cert, key)| KeyFiles::new(cert, key));
        ClientTls::with_protocols(ca, identity, protocols)
    };
    let tls = files.cloned().map(load).transpose().map_err(|err| err.to_string())?;
    Ok(Dialer::new(Arc::clone(plain), tls, CONNECT_TIMEOUT))
}
