//! A certificate and the CAs above it.

use std::time::SystemTime;

use rustls::pki_types::CertificateDer;

use crate::{Certificate, Problem};

/// The most certificates in a chain. rustls accepts six intermediate CAs.
pub(crate) const LENGTH_MAX: usize = 8;

/// A certificate, followed by the CA that signed it, that CA's issuer, and so on, as far as the
/// files that were read have them. Other certificates in those files are left out.
///
/// The certificates are linked by their names and key identifiers. Their signatures are not
/// verified, so a chain serves only to report problems.
#[derive(Clone, Debug)]
#[non_exhaustive]
pub struct Chain {
    leaf: Certificate,
    issuers: Vec<Certificate>,
}

impl Chain {
    pub(crate) fn new(leaf: Certificate, candidates: &[CertificateDer<'_>]) -> Self {
        Self { leaf, issuers: Vec::new() }.extended(candidates)
    }

    /// Adds the missing issuers that are among `candidates`. If a CA was renewed and both of its
    /// certificates are there, takes the one that a peer would accept for longer.
    pub(crate) fn extended(mut self, candidates: &[CertificateDer<'_>]) -> Self {
        let parsed = candidates.iter().filter_map(|der| Certificate::parse(der).ok());
        let mut candidates = Vec::from_iter(parsed);
        while self.issuers.len() + 1 < LENGTH_MAX {
            let last = self.issuers.last().unwrap_or(&self.leaf);
            let issuers = candidates.extract_if(.., |candidate| last.is_issued_by(candidate));
            match issuers.max_by_key(|ca| (ca.check_valid_now().is_ok(), ca.not_after)) {
                Some(issuer) if !last.is_self_signed() => self.issuers.push(issuer),
                _ => break,
            }
        }
        self
    }

    /// The certificate that belongs to the private key.
    #[must_use]
    pub const fn leaf(&self) -> &Certificate {
        &self.leaf
    }

    /// The CAs, starting with the one that signed the leaf.
    #[must_use]
    pub fn issuers(&self) -> &[Certificate] {
        &self.issuers
    }

    /// When the first of the certificates expires.
    #[must_use]
    pub fn not_after(&self) -> SystemTime {
        self.issuers.iter().map(|ca| ca.not_after).fold(self.leaf.not_after, SystemTime::min)
    }

    /// When the first of the certificates is [due for renewal](Certificate::renew_by).
    #[must_use]
    pub fn renew_by(&self) -> SystemTime {
        self.issuers.iter().map(Certificate::renew_by).fold(self.leaf.renew_by(), SystemTime::min)
    }

    /// Checks the leaf, and the intermediate CA that signed it.
    ///
    /// A CA further up may be expired without harm, so it only causes warnings. A peer uses its own
    /// copy of a root, and ignores a cross-signed root if it trusts that root itself.
    pub(crate) fn check_valid_now(&self) -> Result<(), Problem> {
        self.leaf.check_valid_now()?;
        let Some(ca) = self.issuers.first().filter(|ca| !ca.is_self_signed()) else {
            return Ok(());
        };
        ca.check_valid_now().map_err(|problem| Problem::Intermediate {
            subject: ca.distinguished_name.clone(),
            problem: Box::new(problem),
        })
    }
}
