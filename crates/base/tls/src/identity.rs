//! A certificate chain with its private key.

use std::path::PathBuf;
use std::sync::Arc;

use rustls::InconsistentKeys;
use rustls::pki_types::{CertificateDer, PrivateKeyDer};
use rustls::server::ParsedCertificate;
use rustls::sign::{CertifiedKey, SingleCertAndKey};

use crate::advice;
use crate::bare_key::BareKey;
use crate::pem::{Pem, Seen, malformed, read_certificates, read_key};
use crate::{Certificate, Chain, Error, Problem, chain, provider};

/// The files of a certificate and its private key. They may be the same file.
#[derive(Clone, Debug, PartialEq, Eq)]
pub struct KeyFiles {
    pub(crate) cert: Pem,
    pub(crate) key: Pem,
}

impl KeyFiles {
    /// `cert` holds the certificate, followed by any intermediate CAs. `key` holds an unencrypted
    /// PKCS #8, PKCS #1 or SEC 1 key.
    pub fn new(cert: impl Into<PathBuf>, key: impl Into<PathBuf>) -> Self {
        Self::from_pem(Pem::file(cert), Pem::file(key))
    }

    /// Like [`KeyFiles::new`], for files or texts.
    #[must_use]
    pub fn from_pem(cert: Pem, key: Pem) -> Self {
        Self { cert, key }
    }

    /// Reads both files, and checks that they match and that the chain is valid now.
    pub(crate) fn read(&self, seen: &mut Seen) -> Result<Identity, Error> {
        self.read_with_key(seen).map(|(identity, _)| identity)
    }

    /// Like [`KeyFiles::read`]. Also returns the private key, in a form that `ring` accepts.
    pub(crate) fn read_with_key(
        &self,
        seen: &mut Seen,
    ) -> Result<(Identity, PrivateKeyDer<'static>), Error> {
        let in_cert = |problem: Problem| problem.in_file(&self.cert);
        let certificates = read_certificates(&self.cert, seen)?;
        let leaf = Certificate::parse(&certificates[0]).map_err(in_cert)?;
        if leaf.is_version_1 {
            let defect = advice::version_1(Some(self));
            return Err(malformed(&self.cert, format!("the certificate {defect}")));
        }
        let chain = Chain::new(leaf, &certificates[1..]);
        chain.check_valid_now().map_err(in_cert)?;
        let key = read_key(&self.key)?;
        let (certified, key) = self
            .pair(&certificates, &key)
            .map_err(|err| self.wrong_order(&certificates, &key).unwrap_or(err))?;
        Ok((Identity { chain, key: Arc::new(certified) }, key))
    }

    /// Checks that `key` belongs to the first of the certificates.
    fn pair(
        &self,
        certificates: &[CertificateDer<'static>],
        key: &PrivateKeyDer<'static>,
    ) -> Result<(CertifiedKey, PrivateKeyDer<'static>), Error> {
        let mismatch = || Problem::KeyMismatch(self.cert.to_path_buf()).in_file(&self.key);
        let unsupported = |err| malformed(&self.cert, format!("unsupported certificate: {err}"));
        let leaf = ParsedCertificate::try_from(&certificates[0]).map_err(unsupported)?;
        let bare = BareKey::parse(key);
        let key = match &bare {
            Some(bare) => bare.complete(&leaf.subject_public_key_info()).ok_or_else(mismatch)?,
            None => key.clone_key(),
        };
        let signer = provider().key_provider.load_private_key(key.clone_key()).map_err(|_| {
            let problem = "the private key is invalid or unsupported: use RSA with 2048 to 4096 \
                           bits, ECDSA P-256 or P-384, or Ed25519";
            if bare.is_some() { mismatch() } else { malformed(&self.key, problem) }
        })?;
        let certified = CertifiedKey::new(certificates.to_vec(), signer);
        match certified.keys_match() {
            Ok(()) => Ok((certified, key)),
            Err(rustls::Error::InconsistentKeys(InconsistentKeys::KeyMismatch)) => Err(mismatch()),
            Err(err) => Err(unsupported(err)),
        }
    }

    /// Returns an error if `key` belongs to a certificate other than the first.
    fn wrong_order(
        &self,
        certificates: &[CertificateDer<'static>],
        key: &PrivateKeyDer<'static>,
    ) -> Option<Error> {
        let mut others = 1..certificates.len().min(chain::LENGTH_MAX);
        let number = 1 + others.find(|at| self.pair(&certificates[*at..], key).is_ok())?;
        let problem =
            format!("the private key belongs to certificate {number}: move that one to the top");
        Some(malformed(&self.cert, problem))
    }
}

/// A certificate chain with its private key.
#[derive(Debug)]
pub(crate) struct Identity {
    pub(crate) chain: Chain,
    pub(crate) key: Arc<CertifiedKey>,
}

impl Identity {
    pub(crate) fn resolver(&self) -> Arc<SingleCertAndKey> {
        Arc::new(SingleCertAndKey::from(Arc::clone(&self.key)))
    }
}
