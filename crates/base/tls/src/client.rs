//! TLS for a client of the gRPC listener.

use std::io;
use std::path::{Path, PathBuf};
use std::sync::{Arc, Mutex};

use rustls::client::{Resumption, WantsClientCert};
use rustls::pki_types::ServerName;
use rustls::{ClientConfig, ConfigBuilder, RootCertStore, WantsVerifier};
use tidelog_types::sync::MutexExt;
use tokio::io::{AsyncRead, AsyncWrite};
use tokio::time::Instant;
use tracing::{info, warn};

use crate::identity::Identity;
use crate::pem::{Pem, Seen, read_roots};
use crate::reload::Reloading;
use crate::{
    ALPN_GRPC, ClientStream, Error, KeyFiles, Problem, RELOAD_INTERVAL, handshake, provider,
};

/// Opens TLS connections to brokers.
#[derive(Debug)]
pub struct ClientTls {
    config: Arc<Reloading<Arc<ClientConfig>>>,
    read_at: Mutex<Instant>,
}

impl ClientTls {
    /// Reads the trusted CAs and the client's own certificate, which blocks. Without `ca`, the
    /// client trusts the operating system's CAs.
    ///
    /// # Errors
    /// If a file is unusable, the key does not match, or the certificate is not valid now.
    pub fn load(ca: Option<PathBuf>, files: Option<KeyFiles>) -> Result<Self, Error> {
        Self::with_protocols(ca, files, &[ALPN_GRPC])
    }

    /// Like [`ClientTls::load`], for a client of an HTTP/1.1 server.
    ///
    /// # Errors
    /// If the CAs cannot be read.
    pub fn for_https(ca: Option<PathBuf>) -> Result<Self, Error> {
        Self::with_protocols(ca, None, &[])
    }

    /// Like [`ClientTls::for_https`], but trusts the operating system's CAs in addition to `ca`.
    ///
    /// # Errors
    /// If the CAs cannot be read.
    pub fn for_https_beside_system(ca: PathBuf) -> Result<Self, Error> {
        let ca = Pem::file(ca);
        let config = Reloading::new(move |seen: &mut Seen| {
            let mut roots = Arc::unwrap_or_clone(read_roots(&ca, seen)?);
            // A container may have no CAs of its own.
            roots.extend(system_roots(seen).iter().flat_map(|system| system.roots.clone()));
            Ok(Arc::new(builder().with_root_certificates(roots).with_no_client_auth()))
        })?;
        Ok(Self { config: Arc::new(config), read_at: Mutex::new(Instant::now()) })
    }

    /// Settings that trust no server, for an HTTP client that only sends plaintext requests.
    #[must_use]
    pub fn trusting_none() -> ClientConfig {
        builder().with_root_certificates(RootCertStore::empty()).with_no_client_auth()
    }

    /// The current settings, for a library that runs the handshake itself. First reads the files
    /// again if that was last done more than [`RELOAD_INTERVAL`] ago.
    pub async fn config(&self) -> Arc<ClientConfig> {
        self.reload_if_due().await;
        Arc::clone(&self.config.current())
    }

    /// Like [`ClientTls::load`], but offers `protocols` in the handshake (ALPN) instead of gRPC.
    ///
    /// # Errors
    /// As for [`ClientTls::load`].
    pub fn with_protocols(
        ca: Option<PathBuf>,
        files: Option<KeyFiles>,
        protocols: &'static [&[u8]],
    ) -> Result<Self, Error> {
        Self::from_pem(ca.map(Pem::file), files, protocols)
    }

    /// Uses the caller's own settings, and offers gRPC in the handshake.
    #[must_use]
    pub fn from_config(mut config: Arc<ClientConfig>) -> Self {
        Arc::make_mut(&mut config).alpn_protocols = vec![ALPN_GRPC.to_vec()];
        let config = Reloading::new(move |_: &mut Seen| Ok(Arc::clone(&config)));
        let config = Arc::new(config.expect("the load reads no file"));
        Self { config, read_at: Mutex::new(Instant::now()) }
    }

    /// Like [`ClientTls::with_protocols`], for files or texts.
    ///
    /// # Errors
    /// As for [`ClientTls::load`].
    pub fn from_pem(
        ca: Option<Pem>,
        files: Option<KeyFiles>,
        protocols: &'static [&[u8]],
    ) -> Result<Self, Error> {
        let load = move |seen: &mut Seen| {
            let roots = roots(ca.as_ref(), seen)?;
            let identity = files.as_ref().map(|files| files.read(seen)).transpose()?;
            let mut config =
                client_config(builder().with_root_certificates(roots), identity.as_ref());
            Arc::make_mut(&mut config).alpn_protocols =
                protocols.iter().map(|name| name.to_vec()).collect();
            Ok(config)
        };
        Ok(Self { config: Arc::new(Reloading::new(load)?), read_at: Mutex::new(Instant::now()) })
    }

    /// Runs the handshake with the broker at `host`, a DNS name or an IP address. First reads the
    /// files again if that was last done more than [`RELOAD_INTERVAL`] ago.
    ///
    /// # Errors
    /// If the handshake fails. The message names the cause.
    pub async fn connect<IO: AsyncRead + AsyncWrite + Unpin>(
        &self,
        host: &str,
        io: IO,
    ) -> io::Result<ClientStream<IO>> {
        let name = ServerName::try_from(host.trim_matches(['[', ']']).to_owned());
        let name = name.map_err(|_| handshake::failure(format!("{host:?} is not a host name")))?;
        handshake::connect(&self.config().await, name, io).await
    }

    async fn reload_if_due(&self) {
        if self.read_at.locked().elapsed() < RELOAD_INTERVAL {
            return;
        }
        let config = Arc::clone(&self.config);
        match tokio::task::spawn_blocking(move || config.reload()).await {
            Ok(Ok(true)) => info!("reloaded the TLS certificates"),
            Ok(Err(err)) => warn!(%err, "cannot reload the TLS certificates, keeping the old ones"),
            // A join error means that the runtime is shutting down.
            Ok(Ok(false)) | Err(_) => {}
        }
        // Set the time last, so that a concurrent connection does not use the old files.
        *self.read_at.locked() = Instant::now();
    }
}

fn roots(ca: Option<&Pem>, seen: &mut Seen) -> Result<Arc<RootCertStore>, Error> {
    match ca {
        Some(ca) => read_roots(ca, seen),
        None => system_roots(seen),
    }
}

fn system_roots(seen: &mut Seen) -> Result<Arc<RootCertStore>, Error> {
    let mut roots = RootCertStore::empty();
    let certificates = rustls_native_certs::load_native_certs().certs;
    seen.extend(certificates.iter().cloned());
    roots.add_parsable_certificates(certificates);
    if roots.is_empty() {
        let problem = Problem::Malformed("it has no certificates: specify a CA file".to_owned());
        return Err(problem.in_file(Path::new("the operating system's CA store")));
    }
    Ok(Arc::new(roots))
}

pub(crate) fn builder() -> ConfigBuilder<ClientConfig, WantsVerifier> {
    ClientConfig::builder_with_provider(provider())
        .with_safe_default_protocol_versions()
        .expect("the provider supports TLS 1.2 and 1.3")
}

pub(crate) fn client_config(
    builder: ConfigBuilder<ClientConfig, WantsClientCert>,
    identity: Option<&Identity>,
) -> Arc<ClientConfig> {
    let mut config = match identity {
        Some(identity) => builder.with_client_cert_resolver(identity.resolver()),
        None => builder.with_no_client_auth(),
    };
    config.alpn_protocols = vec![ALPN_GRPC.to_vec()];
    config.resumption = Resumption::disabled();
    Arc::new(config)
}
