//! The directory that `tidelog security` manages: a cluster's CAs, certificates and configurations.
//!
//! ```text
//! ca/cluster.toml            the manifest: the cluster's name, brokers and rotation step
//! ca/clients-ca-N.{pem,key}  signs the listeners and the clients; each rotation raises N
//! ca/brokers-ca-N.{pem,key}  signs only the certificates that brokers show to each other
//! broker-ID/                 server.{pem,key}, broker.{pem,key}, {clients,brokers}-ca.pem, tidelog.toml,
//!                            admin-token.sha256
//! clients/NAME/              client.{pem,key}, keystore.pem, ca.pem
//! clients/admin/token        authenticates as `User:admin`; brokers get only its hash
//! ```
//!
//! Invariants:
//! - The keys of the CAs never leave `ca/`.
//! - A command prepares all its files in memory, so invalid input changes nothing.
//! - The manifest is written last, so an interrupted renewal or rotation step can be repeated.

mod admin_token;
mod broker;
mod files;
mod issue;
mod kubernetes;
mod manifest;
mod own_files;
mod rotation;
#[cfg(test)]
mod tests;

use std::fs::File;
use std::ops::Range;
use std::path::{Path, PathBuf};
use std::time::{Duration, SystemTime};

use rustix::fs::{FlockOperation, flock};
use tidelog_auth::token::TokenHash;
use tidelog_tls::{Authority, IssueError, KeyFiles};

pub use self::admin_token::{create_admin_token, security_section};
pub use self::broker::{BrokerSpec, is_loopback};
use self::files::Files;
pub use self::issue::{client_name, principal};
pub use self::kubernetes::Namespace;
use self::manifest::{Manifest, Rotation};
pub use self::own_files::copy_own_files;
pub use self::rotation::Step;
use crate::{Failure, TlsOptions};

/// The client that `init` creates.
pub const ADMIN: &str = "admin";
/// The default name of a cluster.
pub const DEFAULT_NAME: &str = "tidelog";
/// The default lifetime of a certificate.
pub const DEFAULT_DAYS: u32 = 365;

/// The shortest lifetime of a CA.
const CA_DAYS: u32 = 3650;
/// How long before its creation a certificate becomes valid, for machines whose clocks are behind.
const BACKDATE: Duration = Duration::from_secs(5 * 60);
const MANIFEST: &str = "ca/cluster.toml";

/// A directory of certificates.
#[derive(Debug)]
pub struct Directory {
    root: PathBuf,
    manifest: Manifest,
    /// Keeps other commands from changing an existing directory at the same time.
    _lock: Option<File>,
}

/// One of the two CAs.
#[derive(Clone, Copy, Debug)]
enum Ca {
    Clients,
    Brokers,
}

impl Ca {
    const fn name(self) -> &'static str {
        match self {
            Self::Clients => "clients-ca",
            Self::Brokers => "brokers-ca",
        }
    }
}

/// Signs certificates for one command.
struct Signer {
    clients: Authority,
    brokers: Authority,
    /// The PEM text of the CAs that new brokers and clients must trust.
    clients_bundle: String,
    brokers_bundle: String,
    days: u32,
    /// How far to backdate the certificates that brokers show to each other.
    broker_backdate: Duration,
    /// The hash of the administrator's token, which new brokers accept.
    admin_token: Option<TokenHash>,
}

impl Directory {
    /// Creates the CAs, and the files of the brokers and the administrator. Overwrites nothing.
    pub fn init(
        root: &Path,
        name: &str,
        brokers: &[BrokerSpec],
        days: u32,
    ) -> Result<Self, Failure> {
        let manifest = Manifest::new(name, brokers, days)?;
        let directory = Self { root: absolute(root)?, manifest, _lock: None };
        let mut files = Files::default();
        let (clients, clients_bundle) = directory.create_ca(Ca::Clients, 1, &mut files)?;
        let (brokers, brokers_bundle) = directory.create_ca(Ca::Brokers, 1, &mut files)?;
        let admin_token = Some(admin_token::generate(directory.admin_token_file(), &mut files));
        let signer = Signer {
            clients,
            brokers,
            clients_bundle,
            brokers_bundle,
            days,
            broker_backdate: BACKDATE,
            admin_token,
        };
        for broker in &directory.manifest.brokers {
            directory.sign_broker(broker, &signer, &mut files)?;
        }
        directory.sign_client(ADMIN, &signer, &mut files)?;
        directory.add_manifest(&mut files)?;
        files.create()?;
        Ok(directory)
    }

    /// Whether `root` was created by [`Directory::init`].
    pub fn exists(root: &Path) -> bool {
        root.join(MANIFEST).exists()
    }

    /// Opens and locks an existing directory.
    pub fn open(root: &Path) -> Result<Self, Failure> {
        let root = absolute(root)?;
        let path = root.join(MANIFEST);
        let lock = File::open(root.join("ca")).map_err(|err| {
            Failure::because(format!("cannot read {}", path.display()), &err)
                .next_step("name the directory that `tidelog security init` created")
        })?;
        flock(&lock, FlockOperation::LockExclusive)
            .map_err(|err| Failure::because(format!("cannot lock {}", root.display()), &err))?;
        Ok(Self { manifest: Manifest::read(&path)?, root, _lock: Some(lock) })
    }

    /// The absolute path of the directory.
    pub fn root(&self) -> &Path {
        &self.root
    }

    /// The cluster's name.
    pub fn name(&self) -> &str {
        &self.manifest.name
    }

    /// The id and client address of each broker.
    pub fn brokers(&self) -> impl Iterator<Item = (u32, String)> {
        self.manifest.brokers.iter().map(|it| (it.id, it.address(it.ports.client)))
    }

    /// The directory of a broker's files.
    pub fn broker_dir(&self, id: u32) -> PathBuf {
        self.root.join(format!("broker-{id}"))
    }

    /// The directory of a client's files.
    pub fn client_dir(&self, name: &str) -> PathBuf {
        self.root.join("clients").join(name)
    }

    /// The options with which a client connects.
    pub fn client_options(&self, name: &str) -> TlsOptions {
        let file = |file| Some(self.client_dir(name).join(file));
        TlsOptions { ca: file("ca.pem"), cert: file("client.pem"), key: file("client.key") }
    }

    fn ca_file(&self, ca: Ca, generation: u32, extension: &str) -> PathBuf {
        self.root.join("ca").join(format!("{}-{generation}.{extension}", ca.name()))
    }

    /// Returns the new CA and its certificate.
    fn create_ca(
        &self,
        ca: Ca,
        generation: u32,
        files: &mut Files,
    ) -> Result<(Authority, String), Failure> {
        let name = format!("{} {}", ca.name(), self.name());
        let validity = validity(BACKDATE, CA_DAYS.max(self.manifest.days));
        let (authority, issued) = Authority::create(&name, validity)?;
        files.secret(self.ca_file(ca, generation, "key"), issued.key);
        files.public(self.ca_file(ca, generation, "pem"), issued.cert.clone());
        Ok((authority, issued.cert))
    }

    fn load_ca(&self, ca: Ca, generation: u32) -> Result<Authority, Failure> {
        let [cert, key] = ["pem", "key"].map(|extension| self.ca_file(ca, generation, extension));
        Authority::load(&KeyFiles::new(cert, key))
            .map_err(|err| Failure::new(format!("cannot use the CA: {err}")))
    }

    /// Loads the CAs that sign at the current step of a rotation.
    fn signer(&self, days: Option<u32>) -> Result<Signer, Failure> {
        let Manifest { generation, rotation, .. } = self.manifest;
        let signing = generation + u32::from(rotation == Rotation::Reissued);
        let newest = generation + u32::from(rotation != Rotation::None);
        let bundle = |ca| -> Result<String, Failure> {
            (generation..=newest).map(|it| files::read(&self.ca_file(ca, it, "pem"))).collect()
        };
        Ok(Signer {
            clients: self.load_ca(Ca::Clients, signing)?,
            brokers: self.load_ca(Ca::Brokers, signing)?,
            clients_bundle: bundle(Ca::Clients)?,
            brokers_bundle: bundle(Ca::Brokers)?,
            days: days.unwrap_or(self.manifest.days),
            // Removing a broker revokes the certificates that became valid before the removal. A
            // backdated certificate for a reused id would be revoked from the start.
            broker_backdate: Duration::ZERO,
            admin_token: self.admin_token_hash()?,
        })
    }

    fn add_manifest(&self, files: &mut Files) -> Result<(), Failure> {
        files.public(self.root.join(MANIFEST), self.manifest.to_text()?);
        Ok(())
    }
}

impl From<IssueError> for Failure {
    fn from(err: IssueError) -> Self {
        Self::usage(err.to_string())
    }
}

fn validity(backdate: Duration, days: u32) -> Range<SystemTime> {
    let now = SystemTime::now();
    now - backdate..now + Duration::from_secs(u64::from(days) * 24 * 60 * 60)
}

fn absolute(root: &Path) -> Result<PathBuf, Failure> {
    let path = std::path::absolute(root)
        .map_err(|err| Failure::because(format!("cannot find {}", root.display()), &err))?;
    match path.to_str() {
        Some(_) => Ok(path),
        None => Err(Failure::usage(format!("{path:?} is not UTF-8, as a configuration must be"))),
    }
}
