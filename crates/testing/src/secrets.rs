//! The certificates and the administrator's token of a secure test cluster.

use std::ops::Range;
use std::path::{Path, PathBuf};
use std::time::{Duration, SystemTime};
use std::{fs, io};

use tidelog_auth::token::ApiToken;
use tidelog_broker::Config;
use tidelog_broker::config::{AuthorizationMode, ClientAuth, ListenerTls, TlsMode};
use tidelog_tls::{Authority, BrokerName, Subject};

/// How long the certificates are valid before and after they are issued.
const VALIDITY: Duration = Duration::from_secs(30 * 24 * 60 * 60);

/// The PEM files of a certificate. They are deleted with the cluster.
#[derive(Clone, Debug)]
#[non_exhaustive]
pub struct CertificateFiles {
    /// The certificate.
    pub cert: PathBuf,
    /// Its unencrypted private key.
    pub key: PathBuf,
}

#[derive(Debug)]
pub(crate) struct Secrets {
    /// Signs the certificates of clients, and of the listeners that they connect to.
    pub(crate) clients: Ca,
    /// Signs only the certificates that brokers show each other.
    brokers: Ca,
    pub(crate) admin_token: ApiToken,
}

impl Secrets {
    pub(crate) fn create(dir: &Path) -> io::Result<Self> {
        Ok(Self {
            clients: Ca::create(dir, "clients")?,
            brokers: Ca::create(dir, "brokers")?,
            admin_token: ApiToken::generate(rand::random),
        })
    }

    /// Makes a broker require TLS on all listeners, and enforce ACLs.
    pub(crate) fn secure(&self, settings: &mut Config) -> io::Result<()> {
        let name = BrokerName::new("test", settings.broker()).expect("broker ids start at 1");
        settings.tls.internal = listener(self.brokers.issue(Subject::Broker(&name))?);
        settings.tls.internal.client_ca = Some(self.brokers.file.clone());

        let mut tls = listener(self.clients.issue(Subject::Server(&["127.0.0.1".to_owned()]))?);
        (tls.client_auth, tls.client_ca) = (ClientAuth::Optional, Some(self.clients.file.clone()));
        if settings.kafka.bind.is_some() {
            settings.tls.kafka = tls.clone();
        }
        (settings.tls.http, settings.tls.client) = (tls.clone(), tls);

        settings.security.authorization = AuthorizationMode::Enforce;
        settings.security.admin_token_sha256 = vec![self.admin_token.hash()];
        Ok(())
    }
}

/// A certificate authority whose key exists only in memory.
#[derive(Debug)]
pub(crate) struct Ca {
    authority: Authority,
    /// The CA's certificate.
    pub(crate) file: PathBuf,
}

impl Ca {
    fn create(dir: &Path, name: &str) -> io::Result<Self> {
        let (authority, issued) = Authority::create(name, validity()).map_err(io::Error::other)?;
        let file = dir.join(format!("{name}-ca.pem"));
        fs::write(&file, issued.cert)?;
        Ok(Self { authority, file })
    }

    pub(crate) fn issue(&self, subject: Subject<'_>) -> io::Result<CertificateFiles> {
        let issued = self.authority.issue(subject, validity()).map_err(io::Error::other)?;
        // A client's name may not be a valid file name, and may be used twice.
        let cert = self.file.with_file_name(format!("{:016x}.pem", rand::random::<u64>()));
        let key = cert.with_extension("key");
        fs::write(&cert, issued.cert)?;
        fs::write(&key, issued.key)?;
        Ok(CertificateFiles { cert, key })
    }
}

fn listener(files: CertificateFiles) -> ListenerTls {
    let mut tls = ListenerTls::default();
    (tls.mode, tls.cert, tls.key) = (TlsMode::Require, Some(files.cert), Some(files.key));
    tls
}

fn validity() -> Range<SystemTime> {
    let now = SystemTime::now();
    now - VALIDITY..now + VALIDITY
}
