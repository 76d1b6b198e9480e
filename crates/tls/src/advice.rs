//! Recognizes the files that are often given in place of usable PEM files, and says which command
//! fixes each.
//!
//! No command overwrites its input: the output's name is the input's with a suffix.

use std::path::Path;

use crate::KeyFiles;
use crate::der::{self, INTEGER, OCTET_STRING, OID, SEQUENCE};

/// The first bytes of Java's JKS and JCEKS keystores.
const JAVA_KEYSTORES: [[u8; 4]; 2] = [[0xfe, 0xed, 0xfe, 0xed], [0xce; 4]];

/// The OID of PKCS #7's `signedData`.
const SIGNED_DATA: &[u8] = b"\x2a\x86\x48\x86\xf7\x0d\x01\x07\x02";

/// What a file should hold.
#[derive(Clone, Copy, PartialEq, Eq)]
pub(crate) enum Content {
    /// A certificate with its chain, or its private key.
    Identity,
    /// Trusted CAs.
    Roots,
}

/// Names the format of a file that lacks the expected PEM section, and the command that converts
/// it. `text` is the normalized form of `bytes`.
pub(crate) fn convert(path: &Path, bytes: &[u8], text: &str, content: Content) -> Option<String> {
    let (file, pem) = (word(path, ""), word(path, ".pem"));
    let openssl =
        |command: &str| format!("convert it with `openssl {command} -in {file} -out {pem}`");
    let from_pkcs12 = if content == Content::Roots { "pkcs12 -nokeys" } else { "pkcs12 -nodes" };
    if JAVA_KEYSTORES.iter().any(|magic| bytes.starts_with(magic)) {
        let pkcs12 = word(path, ".p12");
        return Some(format!(
            "the file is a Java keystore, not PEM: convert it with `keytool -importkeystore \
             -srckeystore {file} -destkeystore {pkcs12} -deststoretype PKCS12 && openssl \
             {from_pkcs12} -in {pkcs12} -out {pem}`"
        ));
    }
    if text.contains("-----BEGIN PKCS7-----") {
        return Some(format!("the file is a PKCS#7 bundle: {}", openssl("pkcs7 -print_certs")));
    }
    // Some tools write PKCS #12 with indefinite lengths, which DER does not allow.
    let elements = match bytes {
        [SEQUENCE, 0x80, INTEGER, 1, 3, ..] => vec![(INTEGER, &[3][..])],
        _ => der::sequence(bytes)?,
    };
    let (format, command) = match elements[..] {
        [(INTEGER, [3]), ..] => ("a PKCS#12 keystore", from_pkcs12),
        [(OID, SIGNED_DATA), ..] => ("a PKCS#7 bundle in DER", "pkcs7 -inform DER -print_certs"),
        [(INTEGER, [0 | 1]), _, ..] | [(SEQUENCE, _), (OCTET_STRING, _)] => {
            ("a private key in DER", "pkey -inform DER")
        }
        _ if x509_parser::parse_x509_certificate(bytes).is_ok() => {
            ("a certificate in DER", "x509 -inform DER")
        }
        _ => return None,
    };
    Some(format!("the file is {format}, not PEM: {}", openssl(command)))
}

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
    let text = format!("{}{suffix}", path.display());
    match text.chars().all(|c| c.is_alphanumeric() || "/._-".contains(c)) {
        true => text,
        false => format!("'{}'", text.replace('\'', r"'\''")),
    }
}
