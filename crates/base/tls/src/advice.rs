//! The commands that fix unusable certificates and keys.
//!
//! No command overwrites its input: the output's name is the input's with a suffix.

use std::path::Path;

use tidelog_types::shell_word;

use crate::KeyFiles;

/// Follows the report that a file has no PEM section.
pub(crate) const CONVERT: &str = "convert a keystore, DER or PKCS#7 file to PEM with `openssl`, \
    as docs/security.md shows";

pub(crate) fn decrypt(path: &Path) -> String {
    let (file, plain) = (word(path, ""), word(path, ".plain"));
    format!("the private key is encrypted: decrypt it with `openssl pkey -in {file} -out {plain}`")
}

/// Completes the sentence "The certificate …". `files` are unknown for a peer's certificate.
pub(crate) fn version_1(files: Option<&KeyFiles>) -> String {
    let placeholders = KeyFiles::new("CERT", "KEY");
    let KeyFiles { cert, key } = files.unwrap_or(&placeholders);
    let (file, key, renewed) = (word(cert, ""), word(key, ""), word(cert, ".v3"));
    format!(
        "has X.509 version 1, but version 3 is required: sign it again with extensions, as in \
         `openssl x509 -x509toreq -in {file} -key {key} | openssl req -x509 -in /dev/stdin -CA \
         CA.pem -CAkey CA.key -days 365 -addext basicConstraints=CA:FALSE -addext \
         subjectAltName=DNS:HOST -out {renewed}`"
    )
}

/// Completes the sentence "The certificate …".
pub(crate) const MARKED_AS_CA: &str = "is marked as a CA, like a self-signed certificate from \
    `openssl req -x509`: run that command again with `-addext basicConstraints=CA:FALSE`";

/// Quotes a path with a suffix for a shell.
fn word(path: &Path, suffix: &str) -> String {
    shell_word(&format!("{}{suffix}", path.display()))
}
