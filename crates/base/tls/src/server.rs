//! TLS for a listener that serves clients.

use std::io;
use std::path::{Path, PathBuf};
use std::sync::Arc;

use rustls::server::danger::ClientCertVerifier;
use rustls::server::{NoServerSessionStorage, WebPkiClientVerifier};
use rustls::{RootCertStore, ServerConfig};
use tokio::io::{AsyncRead, AsyncWrite};

use crate::identity::Identity;
use crate::pem::{Pem, Seen, read_roots};
use crate::reload::Reloading;
use crate::{Certificate, Chain, Error, KeyFiles, Problem, ServerStream, handshake, provider};

/// Whether a listener asks for client certificates, and the file of the CAs that must sign them.
#[derive(Clone, Debug, PartialEq, Eq)]
#[non_exhaustive]
pub enum ClientCheck {
    /// The listener does not ask.
    None,
    /// A client may connect without a certificate, but not with an invalid one.
    Optional(PathBuf),
    /// Every client needs a valid certificate.
    Required(PathBuf),
}

/// Accepts TLS connections from clients.
#[derive(Debug)]
pub struct ServerTls(Reloading<(Chain, Arc<ServerConfig>)>);

impl ServerTls {
    /// Reads the listener's files. `alpn` is the protocol to negotiate, if the listener has one.
    ///
    /// # Errors
    /// If a file is unusable, the key does not match, or the certificate is not valid now.
    pub fn load(
        files: KeyFiles,
        clients: ClientCheck,
        alpn: Option<&'static [u8]>,
    ) -> Result<Self, Error> {
        let load = move |seen: &mut Seen| {
            let identity = files.read(seen)?;
            let verifier = match &clients {
                ClientCheck::None => WebPkiClientVerifier::no_client_auth(),
                ClientCheck::Optional(ca) => {
                    client_verifier(read_roots(&Pem::file(ca), seen)?, ca, true)?
                }
                ClientCheck::Required(ca) => {
                    client_verifier(read_roots(&Pem::file(ca), seen)?, ca, false)?
                }
            };
            let config = server_config(&identity, verifier, alpn);
            Ok((identity.chain.extended(seen), config))
        };
        Reloading::new(load).map(Self)
    }

    /// Reads the files again, which blocks. Returns whether they have changed.
    ///
    /// # Errors
    /// As for [`ServerTls::load`]. The previous certificates then stay in effect.
    pub fn reload(&self) -> Result<bool, Error> {
        self.0.reload()
    }

    /// The certificate that new connections get.
    #[must_use]
    pub fn certificate(&self) -> Certificate {
        self.0.current().0.leaf().clone()
    }

    /// The listener's certificate with its CAs, from the certificate file and the clients' CA file.
    #[must_use]
    pub fn chain(&self) -> Chain {
        self.0.current().0.clone()
    }

    /// Runs the handshake. Returns the client's verified certificate, if it sent one.
    ///
    /// # Errors
    /// If the handshake fails. The message names the cause.
    pub async fn accept<IO: AsyncRead + AsyncWrite + Unpin>(
        &self,
        io: IO,
    ) -> io::Result<(ServerStream<IO>, Option<Certificate>)> {
        handshake::accept(&self.0.current().1, io).await
    }
}

pub(crate) fn client_verifier(
    roots: Arc<RootCertStore>,
    path: &Path,
    allows_anonymous: bool,
) -> Result<Arc<dyn ClientCertVerifier>, Error> {
    let builder = WebPkiClientVerifier::builder_with_provider(roots, provider());
    let builder = if allows_anonymous { builder.allow_unauthenticated() } else { builder };
    builder.build().map_err(|err| Problem::Malformed(err.to_string()).in_file(path))
}

pub(crate) fn server_config(
    identity: &Identity,
    verifier: Arc<dyn ClientCertVerifier>,
    alpn: Option<&[u8]>,
) -> Arc<ServerConfig> {
    let mut config = ServerConfig::builder_with_provider(provider())
        .with_safe_default_protocol_versions()
        .expect("the provider supports TLS 1.2 and 1.3")
        .with_client_cert_verifier(verifier)
        .with_cert_resolver(identity.resolver());
    config.alpn_protocols = Vec::from_iter(alpn.map(<[u8]>::to_vec));
    config.session_storage = Arc::new(NoServerSessionStorage {});
    config.send_tls13_tickets = 0;
    // Use the server's order, which puts AES-GCM first. Servers have hardware support for it.
    config.ignore_client_order = true;
    Arc::new(config)
}
