//! Reads certificates, private keys and CA bundles from PEM files.

use std::fs::File;
use std::io::Read;
use std::path::{Path, PathBuf};
use std::sync::Arc;

use rustls::RootCertStore;
use rustls::pki_types::pem::PemObject;
use rustls::pki_types::{CertificateDer, PrivateKeyDer};

use crate::{Error, Problem, advice};

/// The size limit of a PEM file. An operating system's CA bundle has about 220 KiB.
const FILE_BYTES_MAX: u64 = 4 << 20;

/// All certificates that one load has read. A reload compares them to detect a change. It need not
/// compare the private key, which cannot change without its certificate.
pub(crate) type Seen = Vec<CertificateDer<'static>>;

/// A PEM file, or its text.
#[derive(Clone, PartialEq, Eq, derive_more::Debug)]
// Leaves out the text, which may be a private key.
#[derive(derive_more::Deref)]
#[debug("{path:?}")]
pub struct Pem {
    /// The file, or the name under which errors mention the text.
    #[deref(forward)]
    path: PathBuf,
    text: Option<Vec<u8>>,
}

impl Pem {
    /// A file, which is read at each load.
    pub fn file(path: impl Into<PathBuf>) -> Self {
        Self { path: path.into(), text: None }
    }

    /// A text that errors call `name`.
    #[must_use]
    pub fn text(name: &str, text: Vec<u8>) -> Self {
        Self { path: name.into(), text: Some(text) }
    }

    fn bytes(&self) -> Result<Vec<u8>, Error> {
        self.text.clone().map_or_else(|| read_bytes(&self.path), Ok)
    }
}

/// Reads a bundle of one or more trusted CAs.
pub(crate) fn read_roots(path: &Pem, seen: &mut Seen) -> Result<Arc<RootCertStore>, Error> {
    let mut roots = RootCertStore::empty();
    for (number, certificate) in (1..).zip(read_certificates(path, seen)?) {
        let added = roots.add(certificate);
        added.map_err(|err| malformed(path, format!("certificate {number} is invalid: {err}")))?;
    }
    Ok(Arc::new(roots))
}

/// Reads at least one certificate.
pub(crate) fn read_certificates(
    path: &Pem,
    seen: &mut Seen,
) -> Result<Vec<CertificateDer<'static>>, Error> {
    let text = normalize(&path.bytes()?);
    // Don't quote the parser's error. It can contain a line of the file, which may also hold a key.
    let certificates: Vec<_> = CertificateDer::pem_slice_iter(text.as_bytes())
        .collect::<Result<_, _>>()
        .map_err(|_| malformed(path, "the PEM text is truncated or corrupt"))?;
    if certificates.is_empty() {
        let missing = "no certificate in PEM format (BEGIN CERTIFICATE) was found";
        return Err(malformed(path, format!("{missing}: {}", advice::CONVERT)));
    }
    seen.extend(certificates.iter().cloned());
    Ok(certificates)
}

pub(crate) fn read_key(path: &Pem) -> Result<PrivateKeyDer<'static>, Error> {
    let text = normalize(&path.bytes()?);
    if text.contains("BEGIN ENCRYPTED PRIVATE KEY") || text.contains("Proc-Type: 4,ENCRYPTED") {
        return Err(malformed(path, advice::decrypt(path)));
    }
    PrivateKeyDer::from_pem_slice(text.as_bytes()).map_err(|_| {
        let missing = "no complete private key in PEM format (BEGIN PRIVATE KEY) was found";
        malformed(path, format!("{missing}: {}", advice::CONVERT))
    })
}

fn read_bytes(path: &Path) -> Result<Vec<u8>, Error> {
    let mut bytes = Vec::new();
    File::open(path)
        .and_then(|file| file.take(FILE_BYTES_MAX + 1).read_to_end(&mut bytes))
        .map_err(|err| Problem::Unreadable(err).in_file(path))?;
    if bytes.len() as u64 > FILE_BYTES_MAX {
        return Err(malformed(path, "the file is larger than 4 MiB"));
    }
    Ok(bytes)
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

pub(crate) fn malformed(path: &Path, problem: impl Into<String>) -> Error {
    Problem::Malformed(problem.into()).in_file(path)
}
