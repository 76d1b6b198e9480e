//! Why a certificate or key file cannot be used.

use std::io;
use std::path::{Path, PathBuf};
use std::time::SystemTime;

use crate::certificate::format_time;

/// A file that cannot be used. The message is one line, and never contains key material.
#[derive(Debug, thiserror::Error)]
#[error("{}: {problem}", path.display())]
#[non_exhaustive]
pub struct Error {
    /// The file.
    pub path: PathBuf,
    /// What is wrong with it.
    pub problem: Problem,
}

/// What is wrong with a certificate or key file.
#[derive(Debug, thiserror::Error)]
#[non_exhaustive]
pub enum Problem {
    /// The file cannot be read.
    #[error("cannot read the file: {0}")]
    Unreadable(io::Error),
    /// The file does not hold what it should.
    #[error("{0}")]
    Malformed(String),
    /// The private key belongs to another certificate.
    #[error("the private key does not match the certificate in {}", .0.display())]
    KeyMismatch(PathBuf),
    /// The certificate has expired.
    #[error("the certificate expired at {}", format_time(*.0))]
    Expired(SystemTime),
    /// The certificate is not valid yet.
    #[error("the certificate is not valid until {}: check this machine's clock", format_time(*.0))]
    NotYetValid(SystemTime),
    /// The intermediate CA that signed the certificate is not valid now.
    #[error("intermediate CA {subject}: {problem}")]
    #[non_exhaustive]
    Intermediate {
        /// The CA's distinguished name.
        subject: String,
        /// What is wrong with the CA's certificate.
        problem: Box<Problem>,
    },
    /// The certificate is valid, but not for this purpose.
    #[error("{0}")]
    Unsuitable(String),
}

impl Problem {
    pub(crate) fn in_file(self, path: &Path) -> Error {
        Error { path: path.to_owned(), problem: self }
    }
}
