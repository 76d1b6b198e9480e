//! The fields of an X.509 certificate that Tidelog reads.

use std::fmt;
use std::net::IpAddr;
use std::path::Path;
use std::time::{Duration, SystemTime};

use rustls::pki_types::{CertificateDer, ServerName};
use rustls::server::ParsedCertificate;
use tidelog_types::BrokerId;
use time::OffsetDateTime;
use time::format_description::well_known::Rfc3339;
use x509_parser::prelude::{ASN1Time, GeneralName, ParsedExtension, X509Certificate, X509Version};

use crate::advice;
use crate::pem::{Pem, Seen, read_certificates};
use crate::{Error, Problem, subject};

/// A certificate is due for renewal in this last part of its lifetime. Tools that renew certificates
/// act earlier: cert-manager, for example, when a third is left.
const RENEWAL_DIVISOR: u32 = 5;

/// The longest time for which a certificate is due for renewal before it expires.
const RENEWAL_PERIOD_MAX: Duration = Duration::from_secs(30 * 24 * 60 * 60);

/// A parsed certificate.
#[derive(Clone, Debug)]
#[non_exhaustive]
pub struct Certificate {
    /// The subject's distinguished name. The certificate's owner chose this text.
    pub subject: String,
    /// The subject in the form of RFC 2253, in which different subjects never look the same.
    pub distinguished_name: String,
    /// The subject's common name, if it has exactly one.
    pub common_name: Option<String>,
    /// The start of the validity period.
    pub not_before: SystemTime,
    /// The end of the validity period.
    pub not_after: SystemTime,
    /// The DNS names and IP addresses among the subject alternative names.
    pub hosts: Vec<String>,
    /// The broker that the certificate names, if it names exactly one.
    pub broker: Option<BrokerName>,
    pub(crate) is_version_1: bool,
    is_ca: bool,
    owner: Party,
    issuer: Party,
    der: CertificateDer<'static>,
}

/// The subject or the issuer of a certificate.
#[derive(Clone, Debug)]
struct Party {
    /// The distinguished name, in DER.
    name: Vec<u8>,
    key_id: Option<Vec<u8>>,
}

impl Certificate {
    /// Reads the first certificate in a PEM file, whether or not it is valid now.
    ///
    /// # Errors
    /// If the file cannot be read or has no certificate.
    pub fn read(path: &Path) -> Result<Self, Error> {
        let chain = read_certificates(&Pem::file(path), &mut Seen::new())?;
        Self::parse(&chain[0]).map_err(|problem| problem.in_file(path))
    }

    pub(crate) fn parse(der: &CertificateDer<'_>) -> Result<Self, Problem> {
        let invalid = |err: &dyn fmt::Display| {
            Problem::Malformed(format!("the certificate is not valid X.509: {err}"))
        };
        let (_, parsed) = x509_parser::parse_x509_certificate(der).map_err(|err| invalid(&err))?;
        let names = parsed.subject_alternative_name().map_err(|err| invalid(&err))?;
        let names = names.map(|names| &names.value.general_names[..]).unwrap_or_default();
        let mut brokers = names.iter().filter_map(|name| match name {
            GeneralName::URI(uri) => BrokerName::parse(uri),
            _ => None,
        });
        let (owner, issuer) = parties(&parsed);
        Ok(Self {
            subject: parsed.subject().to_string(),
            distinguished_name: subject::distinguished_name(parsed.subject()),
            common_name: subject::common_name(parsed.subject()),
            not_before: system_time(parsed.validity().not_before),
            not_after: system_time(parsed.validity().not_after),
            hosts: names.iter().filter_map(host).collect(),
            broker: brokers.next().filter(|_| brokers.next().is_none()),
            is_version_1: parsed.version() == X509Version::V1,
            is_ca: parsed.is_ca(),
            owner,
            issuer,
            der: der.clone().into_owned(),
        })
    }

    /// Whether a client that connects to `host`, a DNS name or IP address, accepts this name.
    #[must_use]
    pub fn is_valid_for(&self, host: &str) -> bool {
        let (Ok(parsed), Ok(name)) =
            (ParsedCertificate::try_from(&self.der), ServerName::try_from(host))
        else {
            return false;
        };
        rustls::client::verify_server_name(&parsed, &name).is_ok()
    }

    /// When the certificate is due for renewal: with a fifth of its lifetime left, but at most 30
    /// days.
    #[must_use]
    pub fn renew_by(&self) -> SystemTime {
        let lifetime = self.not_after.duration_since(self.not_before).unwrap_or_default();
        self.not_after - (lifetime / RENEWAL_DIVISOR).min(RENEWAL_PERIOD_MAX)
    }

    /// Whether the certificate names itself as its issuer.
    #[must_use]
    pub fn is_self_signed(&self) -> bool {
        self.is_issued_by(self)
    }

    /// Why Tidelog's own clients reject this certificate from a server even if they trust it, and
    /// how to fix that. The text completes the sentence "The certificate …".
    #[must_use]
    pub fn defect_as_server(&self) -> Option<&'static str> {
        self.is_ca.then_some(advice::MARKED_AS_CA)
    }

    /// Compares the names, and the key identifiers if both certificates have them.
    pub(crate) fn is_issued_by(&self, ca: &Self) -> bool {
        let key_ids = self.issuer.key_id.as_ref().zip(ca.owner.key_id.as_ref());
        self.issuer.name == ca.owner.name && key_ids.is_none_or(|(named, actual)| named == actual)
    }

    pub(crate) fn check_valid_now(&self) -> Result<(), Problem> {
        match SystemTime::now() {
            now if now > self.not_after => Err(Problem::Expired(self.not_after)),
            now if now < self.not_before => Err(Problem::NotYetValid(self.not_before)),
            _ => Ok(()),
        }
    }
}

/// A broker's name in its certificate: the URI `tidelog://CLUSTER/broker/ID`.
///
/// Unlike a host name, it survives a change of address. Unlike the cluster id, it is known before
/// the cluster has formed.
#[derive(Clone, Debug, PartialEq, Eq, derive_more::Display)]
#[display("tidelog://{cluster}/broker/{id}")]
pub struct BrokerName {
    cluster: String,
    id: BrokerId,
}

impl BrokerName {
    /// Returns `None` unless `cluster` is 1 to 63 ASCII letters, digits, dots and hyphens, and `id`
    /// is a valid broker id.
    #[must_use]
    pub fn new(cluster: &str, id: BrokerId) -> Option<Self> {
        let is_allowed = |byte: u8| byte.is_ascii_alphanumeric() || matches!(byte, b'.' | b'-');
        let is_valid = (1..=63).contains(&cluster.len()) && cluster.bytes().all(is_allowed);
        let is_id = i32::try_from(id.0).is_ok_and(|id| id > 0);
        (is_valid && is_id).then(|| Self { cluster: cluster.to_owned(), id })
    }

    /// The name that the operator gave the cluster.
    #[must_use]
    pub fn cluster(&self) -> &str {
        &self.cluster
    }

    /// The broker's id.
    #[must_use]
    pub const fn id(&self) -> BrokerId {
        self.id
    }

    fn parse(uri: &str) -> Option<Self> {
        let (cluster, id) = uri.strip_prefix("tidelog://")?.split_once("/broker/")?;
        Self::new(cluster, BrokerId(id.parse().ok()?))
    }
}

/// Formats a time for messages, in UTC and whole seconds: `2026-01-31T12:00:00Z`.
#[must_use]
pub fn format_time(time: SystemTime) -> String {
    let seconds = time.duration_since(SystemTime::UNIX_EPOCH).unwrap_or_default().as_secs();
    let time =
        i64::try_from(seconds).ok().and_then(|it| OffsetDateTime::from_unix_timestamp(it).ok());
    time.and_then(|time| time.format(&Rfc3339).ok()).unwrap_or_else(|| format!("@{seconds}"))
}

/// Returns the subject and the issuer.
fn parties(certificate: &X509Certificate<'_>) -> (Party, Party) {
    let mut owner = Party { name: certificate.subject().as_raw().to_vec(), key_id: None };
    let mut issuer = Party { name: certificate.issuer().as_raw().to_vec(), key_id: None };
    for extension in certificate.extensions() {
        match extension.parsed_extension() {
            ParsedExtension::SubjectKeyIdentifier(id) => owner.key_id = Some(id.0.to_vec()),
            ParsedExtension::AuthorityKeyIdentifier(authority) => {
                issuer.key_id = authority.key_identifier.as_ref().map(|id| id.0.to_vec());
            }
            _ => {}
        }
    }
    (owner, issuer)
}

fn system_time(time: ASN1Time) -> SystemTime {
    SystemTime::UNIX_EPOCH + Duration::from_secs(time.timestamp().try_into().unwrap_or(0))
}

fn host(name: &GeneralName<'_>) -> Option<String> {
    match name {
        GeneralName::DNSName(name) => Some(name.escape_debug().to_string()),
        GeneralName::IPAddress(bytes) => {
            let v4 = <[u8; 4]>::try_from(*bytes).map(IpAddr::from);
            let address = v4.or_else(|_| <[u8; 16]>::try_from(*bytes).map(IpAddr::from));
            address.ok().map(|address| address.to_string())
        }
        _ => None,
    }
}
