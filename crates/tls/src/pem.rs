//! Reads certificates, private keys and CA bundles from PEM files.

use std::fs::File;
use std::io::Read;
use std::path::{Path, PathBuf};
use std::sync::Arc;

use rustls::pki_types::pem::PemObject;
use rustls::pki_types::{CertificateDer, PrivateKeyDer};
use rustls::sign::{CertifiedKey, SingleCertAndKey};
use rustls::{InconsistentKeys, RootCertStore};

use crate::{Certificate, Error, Problem, provider};

/// The size limit of a PEM file. An operating system's CA bundle has about 220 KiB.
const FILE_BYTES_MAX: u64 = 4 << 20;

/// The files of a certificate and its private key. They may be the same file.
#[derive(Clone, Debug, PartialEq, Eq)]
pub struct KeyFiles {
    pub(crate) cert: PathBuf,
    pub(crate) key: PathBuf,
}

impl KeyFiles {
    /// `cert` holds the certificate, followed by any intermediate CAs. `key` holds an unencrypted
    /// PKCS #8, PKCS #1 or SEC 1 key.
    pub fn new(cert: impl Into<PathBuf>, key: impl Into<PathBuf>) -> Self {
        Self { cert: cert.into(), key: key.into() }
    }

    /// Reads both files, and checks that they match and that the certificate is valid now.
    pub(crate) fn read(&self, seen: &mut Seen) -> Result<Identity, Error> {
        let chain = read_certificates(&self.cert, seen)?;
        let certificate = Certificate::parse(&chain[0])
            .and_then(|parsed| parsed.check_valid_now().map(|()| parsed))
            .map_err(|problem| problem.in_file(&self.cert))?;
        let signer =
            provider().key_provider.load_private_key(read_key(&self.key)?).map_err(|_| {
                let supported = "use RSA with 2048 to 4096 bits, ECDSA P-256 or P-384, or Ed25519";
                malformed(
                    &self.key,
                    format!("the private key is invalid or unsupported: {supported}"),
                )
            })?;
        let key = CertifiedKey::new(chain, signer);
        match key.keys_match() {
            Ok(()) => Ok(Identity { certificate, key: Arc::new(key) }),
            Err(rustls::Error::InconsistentKeys(InconsistentKeys::KeyMismatch)) => {
                Err(Problem::KeyMismatch(self.cert.clone()).in_file(&self.key))
            }
            Err(err) => Err(malformed(&self.cert, format!("unsupported certificate: {err}"))),
        }
    }
}

/// A certificate chain with its private key.
#[derive(Debug)]
pub(crate) struct Identity {
    pub(crate) certificate: Certificate,
    pub(crate) key: Arc<CertifiedKey>,
}

impl Identity {
    pub(crate) fn resolver(&self) -> Arc<SingleCertAndKey> {
        Arc::new(SingleCertAndKey::from(Arc::clone(&self.key)))
    }
}

/// All certificates that one load has read. A reload compares them to detect a change. It need not
/// compare the private key, which cannot change without its certificate.
pub(crate) type Seen = Vec<CertificateDer<'static>>;

/// Reads a bundle of one or more trusted CAs.
pub(crate) fn read_roots(path: &Path, seen: &mut Seen) -> Result<Arc<RootCertStore>, Error> {
    let mut roots = RootCertStore::empty();
    for (number, certificate) in (1..).zip(read_certificates(path, seen)?) {
        let added = roots.add(certificate);
        added.map_err(|err| malformed(path, format!("certificate {number} is invalid: {err}")))?;
    }
    Ok(Arc::new(roots))
}

/// Reads at least one certificate.
pub(crate) fn read_certificates(
    path: &Path,
    seen: &mut Seen,
) -> Result<Vec<CertificateDer<'static>>, Error> {
    let text = read_text(path)?;
    // Don't quote the parser's error. It can contain a line of the file, which may also hold a key.
    let certificates: Vec<_> = CertificateDer::pem_slice_iter(text.as_bytes())
        .collect::<Result<_, _>>()
        .map_err(|_| malformed(path, "the PEM text is truncated or corrupt"))?;
    if certificates.is_empty() {
        return Err(malformed(path, "no certificate in PEM format (BEGIN CERTIFICATE) was found"));
    }
    seen.extend(certificates.iter().cloned());
    Ok(certificates)
}

pub(crate) fn read_key(path: &Path) -> Result<PrivateKeyDer<'static>, Error> {
    let text = read_text(path)?;
    if text.contains("BEGIN ENCRYPTED PRIVATE KEY") || text.contains("Proc-Type: 4,ENCRYPTED") {
        return Err(malformed(
            path,
            "the private key is encrypted: decrypt it with `openssl pkey`",
        ));
    }
    PrivateKeyDer::from_pem_slice(text.as_bytes()).map_err(|_| {
        malformed(path, "no complete private key in PEM format (BEGIN PRIVATE KEY) was found")
    })
}

fn read_text(path: &Path) -> Result<String, Error> {
    let mut bytes = Vec::new();
    File::open(path)
        .and_then(|file| file.take(FILE_BYTES_MAX + 1).read_to_end(&mut bytes))
        .map_err(|err| Problem::Unreadable(err).in_file(path))?;
    if bytes.len() as u64 > FILE_BYTES_MAX {
        return Err(malformed(path, "the file is larger than 4 MiB"));
    }
    Ok(normalize(&bytes))
}

/// Undoes what editors and shells do to PEM files: byte order marks, UTF-16, indentation, and
/// concatenation without a line break. PEM is ASCII, so dropping NUL and non-ASCII bytes handles
/// the first two.
fn normalize(bytes: &[u8]) -> String {
    let ascii = bytes.iter().filter(|byte| (1..0x80).contains(*byte));
    let text: String = ascii.map(|byte| char::from(*byte)).collect();
    let text = text.replace("----------BEGIN", "-----\n-----BEGIN");
    text.split(['\n', '\r']).flat_map(|line| [line.trim(), "\n"]).collect()
}

fn malformed(path: &Path, problem: impl Into<String>) -> Error {
    Problem::Malformed(problem.into()).in_file(path)
}
