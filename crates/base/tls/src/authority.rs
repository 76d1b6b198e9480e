//! A small certificate authority, for clusters that have no other. All keys are ECDSA.

use std::ops::Range;
use std::time::SystemTime;

use rcgen::ExtendedKeyUsagePurpose::{ClientAuth, ServerAuth};
use rcgen::{
    BasicConstraints, CertificateParams, DistinguishedName, DnType, IsCa, Issuer, KeyPair,
    KeyUsagePurpose, SanType,
};
use rustls::pki_types::ServerName;

use crate::pem::Seen;
use crate::{BrokerName, Error, KeyFiles, Problem};

/// The owner of a certificate, which decides what the certificate may be used for.
#[derive(Clone, Copy, Debug)]
#[non_exhaustive]
pub enum Subject<'a> {
    /// A listener for clients, which they reach under these DNS names or IP addresses.
    Server(&'a [String]),
    /// A client with this common name.
    Client(&'a str),
    /// A broker, for both ends of the connections between brokers.
    Broker(&'a BrokerName),
}

/// A new certificate and its private key, as PEM text.
#[derive(derive_more::Debug)]
#[non_exhaustive]
#[debug("Issued {{ cert: {cert:?}, .. }}")]
pub struct Issued {
    /// The certificate.
    pub cert: String,
    /// The private key, in PKCS #8.
    pub key: String,
    /// When the certificate expires.
    pub not_after: SystemTime,
}

/// Why a certificate cannot be issued.
#[derive(Debug, thiserror::Error)]
#[error("cannot issue the certificate: {0}")]
pub struct IssueError(String);

impl From<rcgen::Error> for IssueError {
    fn from(err: rcgen::Error) -> Self {
        Self(err.to_string())
    }
}

/// A CA with its private key.
#[derive(derive_more::Debug)]
#[debug("Authority {{ not_after: {not_after:?}, .. }}")]
pub struct Authority {
    issuer: Issuer<'static, KeyPair>,
    not_after: SystemTime,
}

impl Authority {
    /// Creates a self-signed CA, and returns it with its certificate and key.
    ///
    /// Its common name is `name` with a random suffix. During a rotation, some TLS libraries try
    /// only the first of two CAs that have the same name.
    ///
    /// # Errors
    /// If the operating system has no randomness.
    pub fn create(name: &str, validity: Range<SystemTime>) -> Result<(Self, Issued), IssueError> {
        let (key, not_after) = (KeyPair::generate()?, validity.end);
        let suffix = data_encoding::HEXLOWER.encode(&key.public_key_raw()[1..5]);
        let mut params = params(&format!("{name:.55} {suffix}"), validity);
        params.is_ca = IsCa::Ca(BasicConstraints::Constrained(0));
        params.key_usages = vec![KeyUsagePurpose::KeyCertSign, KeyUsagePurpose::CrlSign];
        let cert = params.self_signed(&key)?.pem();
        let issued = Issued { cert, key: key.serialize_pem(), not_after };
        Ok((Self { issuer: Issuer::new(params, key), not_after }, issued))
    }

    /// Reads a CA. If the certificate file is a bundle, the key must belong to its first CA.
    ///
    /// # Errors
    /// If a file is unusable, the key does not match, or the CA is not valid now.
    pub fn load(files: &KeyFiles) -> Result<Self, Error> {
        let (identity, key) = files.read_with_key(&mut Seen::new())?;
        let unusable = |err: rcgen::Error| Problem::Malformed(format!("unusable as a CA: {err}"));
        let key = KeyPair::try_from(&key).map_err(|err| unusable(err).in_file(&files.key))?;
        let issuer = Issuer::from_ca_cert_der(&identity.key.cert[0], key);
        let issuer = issuer.map_err(|err| unusable(err).in_file(&files.cert))?;
        Ok(Self { issuer, not_after: identity.chain.not_after() })
    }

    /// Issues a certificate with a new key. It expires no later than the CA.
    ///
    /// # Errors
    /// If a name is not allowed in a certificate.
    pub fn issue(
        &self,
        subject: Subject<'_>,
        validity: Range<SystemTime>,
    ) -> Result<Issued, IssueError> {
        let (name, alternatives, usages) = match subject {
            Subject::Server(hosts) => {
                let names = hosts.iter().map(|host| host_name(host)).collect::<Result<_, _>>()?;
                ("Tidelog server".to_owned(), names, vec![ServerAuth])
            }
            Subject::Client(name) => (name.to_owned(), Vec::new(), vec![ClientAuth]),
            Subject::Broker(name) => {
                let uri = SanType::URI(name.to_string().try_into()?);
                (format!("Tidelog broker {}", name.id()), vec![uri], vec![ServerAuth, ClientAuth])
            }
        };
        let not_after = validity.end.min(self.not_after);
        let mut params = params(&name, validity.start..not_after);
        (params.subject_alt_names, params.extended_key_usages) = (alternatives, usages);
        params.is_ca = IsCa::ExplicitNoCa;
        params.key_usages = vec![KeyUsagePurpose::DigitalSignature];
        params.use_authority_key_identifier_extension = true;
        let key = KeyPair::generate()?;
        let cert = params.signed_by(&key, &self.issuer)?.pem();
        Ok(Issued { cert, key: key.serialize_pem(), not_after })
    }
}

fn params(common_name: &str, validity: Range<SystemTime>) -> CertificateParams {
    let mut params = CertificateParams::default();
    params.distinguished_name = DistinguishedName::new();
    params.distinguished_name.push(DnType::CommonName, common_name);
    (params.not_before, params.not_after) = (validity.start.into(), validity.end.into());
    params
}

fn host_name(host: &str) -> Result<SanType, IssueError> {
    if let Ok(address) = host.parse() {
        return Ok(SanType::IpAddress(address));
    }
    ServerName::try_from(host.strip_prefix("*.").unwrap_or(host))
        .map_err(|_| IssueError(format!("{host:?} is neither a DNS name nor an IP address")))?;
    Ok(SanType::DnsName(host.try_into()?))
}
