//! Mutual TLS between brokers.
//!
//! A broker is identified by the [`BrokerName`] in its certificate, not by a host name. Both ends
//! check that the cluster's CA signed the peer's certificate, and that the certificate names a
//! broker of the same cluster. So a client's certificate is rejected even if the same CA signed it.

use std::io;
use std::path::{Path, PathBuf};
use std::sync::{Arc, OnceLock};

use rustls::client::danger::{HandshakeSignatureValid, ServerCertVerified, ServerCertVerifier};
use rustls::client::verify_server_cert_signed_by_trust_anchor;
use rustls::crypto::{WebPkiSupportedAlgorithms, verify_tls12_signature, verify_tls13_signature};
use rustls::pki_types::{CertificateDer, ServerName, UnixTime};
use rustls::server::ParsedCertificate;
use rustls::{
    CertificateError, ClientConfig, DigitallySignedStruct, RootCertStore, ServerConfig,
    SignatureScheme,
};
use tidelog_types::BrokerId;
use tokio::io::{AsyncRead, AsyncWrite};

use crate::client::{builder, client_config};
use crate::handshake::{self, defect, failure, peer_certificate};
use crate::pem::{Pem, Seen, read_roots};
use crate::reload::Reloading;
use crate::server::{client_verifier, server_config};
use crate::{
    ALPN_GRPC, BrokerName, Certificate, Chain, ClientStream, Error, KeyFiles, Problem,
    ServerStream, provider,
};

/// Completes the sentence "The certificate …".
const SELF_SIGNED: &str = "is self-signed: append it to the CA file of every broker, or create \
                           certificates that share a CA with `tidelog security init`";

/// Accepts and opens connections between the brokers of one cluster.
#[derive(Debug)]
pub struct BrokerTls(Reloading<Loaded>);

struct Loaded {
    name: BrokerName,
    chain: Chain,
    server: Arc<ServerConfig>,
    client: Arc<ClientConfig>,
}

impl BrokerTls {
    /// Reads this broker's certificate, and the CAs that sign the cluster's broker certificates.
    ///
    /// # Errors
    /// If a file is unusable, or if a broker with the same CA file would reject the certificate.
    pub fn load(files: KeyFiles, ca: PathBuf) -> Result<Self, Error> {
        let first_name = OnceLock::new();
        let load = move |seen: &mut Seen| {
            let loaded = Loaded::read(&files, &ca, seen)?;
            let (name, first) = (&loaded.name, first_name.get_or_init(|| loaded.name.clone()));
            if name != first {
                let problem = format!("the certificate names {name}, but this broker is {first}");
                return Err(Problem::Unsuitable(problem).in_file(&files.cert));
            }
            Ok(loaded)
        };
        Reloading::new(load).map(Self)
    }

    /// Reads the files again, which blocks. Returns whether they have changed.
    ///
    /// # Errors
    /// As for [`BrokerTls::load`], or if the new certificate names another broker. The previous
    /// certificates then stay in effect.
    pub fn reload(&self) -> Result<bool, Error> {
        self.0.reload()
    }

    /// This broker's name, which never changes.
    #[must_use]
    pub fn name(&self) -> BrokerName {
        self.0.current().name.clone()
    }

    /// The certificate that new connections get.
    #[must_use]
    pub fn certificate(&self) -> Certificate {
        self.0.current().chain.leaf().clone()
    }

    /// The broker's certificate with its CAs, from the certificate file and the brokers' CA file.
    #[must_use]
    pub fn chain(&self) -> Chain {
        self.0.current().chain.clone()
    }

    /// Runs the handshake with a broker that has connected. Returns its verified certificate, which
    /// names a broker of this cluster.
    ///
    /// # Errors
    /// If the handshake fails. The message names the cause.
    pub async fn accept<IO: AsyncRead + AsyncWrite + Unpin>(
        &self,
        io: IO,
    ) -> io::Result<(ServerStream<IO>, Certificate)> {
        let loaded = self.0.current();
        let (stream, certificate) = handshake::accept(&loaded.server, io).await?;
        Ok((stream, loaded.check_peer(certificate, None)?))
    }

    /// Runs the handshake with broker `expected`, or with any broker of this cluster for `None`.
    /// Returns that broker's verified certificate.
    ///
    /// # Errors
    /// If the handshake fails. The message names the cause.
    pub async fn connect<IO: AsyncRead + AsyncWrite + Unpin>(
        &self,
        expected: Option<BrokerId>,
        io: IO,
    ) -> io::Result<(ClientStream<IO>, Certificate)> {
        let loaded = self.0.current();
        let stream = handshake::connect(&loaded.client, unchecked_host(), io).await?;
        let certificate = loaded.check_peer(peer_certificate(stream.get_ref().1)?, expected)?;
        Ok((stream, certificate))
    }
}

impl Loaded {
    fn read(files: &KeyFiles, ca: &Path, seen: &mut Seen) -> Result<Self, Error> {
        let unsuitable = |problem: String| Problem::Unsuitable(problem).in_file(&files.cert);
        let (identity, roots) = (files.read(seen)?, read_roots(&Pem::file(ca), seen)?);
        let name = identity.chain.leaf().broker.clone().ok_or_else(|| {
            let needed = "it needs one subject alternative name URI:tidelog://CLUSTER/broker/ID";
            unsuitable(format!("the certificate names no broker: {needed}"))
        })?;
        let of_clients = client_verifier(Arc::clone(&roots), ca, false)?;
        let algorithms = provider().signature_verification_algorithms;
        let of_servers = Arc::new(ChainVerifier { roots, algorithms });

        // Check our own certificate as the peers will, in both roles. Many CAs issue server
        // certificates that a client may not use.
        let (leaf, rest) = identity.key.cert.split_first().expect("a chain is never empty");
        let as_server =
            of_servers.verify_server_cert(leaf, rest, &unchecked_host(), &[], UnixTime::now());
        as_server.and(of_clients.verify_client_cert(leaf, rest, UnixTime::now())).map_err(
            |err| {
                let defect = match &err {
                    rustls::Error::InvalidCertificate(CertificateError::UnknownIssuer)
                        if identity.chain.leaf().is_self_signed() =>
                    {
                        SELF_SIGNED.to_owned()
                    }
                    rustls::Error::InvalidCertificate(err) => defect(err),
                    other => format!("is invalid: {other}"),
                };
                unsuitable(format!("the certificate {defect} (checked against {})", ca.display()))
            },
        )?;

        let client = builder().dangerous().with_custom_certificate_verifier(of_servers);
        Ok(Self {
            name,
            server: server_config(&identity, of_clients, Some(ALPN_GRPC)),
            client: client_config(client, Some(&identity)),
            chain: identity.chain.extended(seen),
        })
    }

    /// Checks the broker name in a certificate whose chain has been verified.
    fn check_peer(
        &self,
        certificate: Option<Certificate>,
        expected: Option<BrokerId>,
    ) -> io::Result<Certificate> {
        let certificate = certificate.ok_or_else(|| failure("the peer sent no certificate"))?;
        let problem = match (&certificate.broker, expected) {
            (None, _) => "names no broker".to_owned(),
            (Some(name), _) if name.cluster() != self.name.cluster() => {
                format!("is for cluster {}, not {}", name.cluster(), self.name.cluster())
            }
            (Some(name), Some(expected)) if name.id() != expected => {
                format!("names broker {}, not broker {expected}", name.id())
            }
            _ => return Ok(certificate),
        };
        Err(failure(format!("the peer's certificate {problem}")))
    }
}

/// A placeholder for the host name that rustls requires. For an IP address it sends no SNI.
fn unchecked_host() -> ServerName<'static> {
    ServerName::from(std::net::Ipv4Addr::UNSPECIFIED)
}

/// Verifies a server's chain and signature, but not its host name. [`Loaded::check_peer`] checks
/// the broker name before the connection carries any data.
#[derive(Debug)]
struct ChainVerifier {
    roots: Arc<RootCertStore>,
    algorithms: WebPkiSupportedAlgorithms,
}

impl ServerCertVerifier for ChainVerifier {
    fn verify_server_cert(
        &self,
        leaf: &CertificateDer<'_>,
        intermediates: &[CertificateDer<'_>],
        _host: &ServerName<'_>,
        _ocsp_response: &[u8],
        now: UnixTime,
    ) -> Result<ServerCertVerified, rustls::Error> {
        let (leaf, all) = (ParsedCertificate::try_from(leaf)?, self.algorithms.all);
        verify_server_cert_signed_by_trust_anchor(&leaf, &self.roots, intermediates, now, all)?;
        Ok(ServerCertVerified::assertion())
    }

    fn verify_tls12_signature(
        &self,
        message: &[u8],
        certificate: &CertificateDer<'_>,
        signature: &DigitallySignedStruct,
    ) -> Result<HandshakeSignatureValid, rustls::Error> {
        verify_tls12_signature(message, certificate, signature, &self.algorithms)
    }

    fn verify_tls13_signature(
        &self,
        message: &[u8],
        certificate: &CertificateDer<'_>,
        signature: &DigitallySignedStruct,
    ) -> Result<HandshakeSignatureValid, rustls::Error> {
        verify_tls13_signature(message, certificate, signature, &self.algorithms)
    }

    fn supported_verify_schemes(&self) -> Vec<SignatureScheme> {
        self.algorithms.supported_schemes()
    }
}
