//! Formats a certificate's subject as in RFC 2253. The text equals that of Java's `X500Principal`,
//! so ACLs that were written for Kafka name the same principals.

use data_encoding::HEXLOWER;
use x509_parser::prelude::{AttributeTypeAndValue, X509Name};

/// The attribute types that have a keyword. Any other is written as its OID.
const KEYWORDS: [(&str, &str); 9] = [
    ("2.5.4.3", "CN"),
    ("2.5.4.6", "C"),
    ("2.5.4.7", "L"),
    ("2.5.4.8", "ST"),
    ("2.5.4.9", "STREET"),
    ("2.5.4.10", "O"),
    ("2.5.4.11", "OU"),
    ("0.9.2342.19200300.100.1.1", "UID"),
    ("0.9.2342.19200300.100.1.25", "DC"),
];

pub(crate) fn distinguished_name(name: &X509Name<'_>) -> String {
    let parts = name.iter().map(|part| part.iter().map(attribute).collect::<Vec<_>>().join("+"));
    let mut parts: Vec<_> = parts.collect();
    parts.reverse();
    parts.join(",")
}

/// The common name, if there is exactly one.
pub(crate) fn common_name(name: &X509Name<'_>) -> Option<String> {
    let mut names = name.iter_common_name();
    let only = names.next().filter(|_| names.next().is_none())?;
    only.as_str().ok().map(str::to_owned)
}

fn attribute(attribute: &AttributeTypeAndValue<'_>) -> String {
    let oid = attribute.attr_type().to_id_string();
    let keyword = KEYWORDS.iter().find(|(known, _)| *known == oid).map(|(_, keyword)| *keyword);
    if let (Some(keyword), Ok(text)) = (keyword, attribute.as_str()) {
        return format!("{keyword}={}", escape(text));
    }
    // Any other value is written as its DER encoding: tag, length and contents.
    let value = attribute.attr_value();
    let mut length: Vec<u8> =
        value.data.len().to_be_bytes().into_iter().skip_while(|it| *it == 0).collect();
    if !(1..0x80).contains(&value.data.len()) {
        length.insert(0, if length.is_empty() { 0 } else { 0x80 | length.len() as u8 });
    }
    let (tag, rest) = (value.tag().0, HEXLOWER.encode(&[&length[..], value.data].concat()));
    format!("{}=#{tag:02x}{rest}", keyword.unwrap_or(&oid))
}

/// Escapes a value, so that it cannot pass for several attributes.
fn escape(value: &str) -> String {
    let inner =
        value.len() - value.trim_start_matches(' ').len()..value.trim_end_matches(' ').len();
    let mut escaped = String::new();
    for (at, character) in value.char_indices() {
        if r#",=+<>#;"\"#.contains(character) || !inner.contains(&at) {
            escaped.push('\\');
        }
        escaped.push(character);
    }
    escaped
}

#[cfg(all(test, feature = "authority"))]
mod tests {
    use rcgen::{CertificateParams, DistinguishedName, DnType, KeyPair};

    use crate::Certificate;

    #[test]
    fn the_subject_is_reversed_and_escaped() {
        let mut params = CertificateParams::default();
        params.distinguished_name = DistinguishedName::new();
        params.distinguished_name.push(DnType::OrganizationName, "Shop, Inc.");
        params.distinguished_name.push(DnType::CustomDnType(vec![2, 5, 4, 12]), "x");
        params.distinguished_name.push(DnType::CommonName, " a,O=b");
        let issued = params.self_signed(&KeyPair::generate().unwrap()).unwrap();
        let parsed = Certificate::parse(issued.der()).unwrap();
        assert_eq!(parsed.distinguished_name, r"CN=\ a\,O\=b,2.5.4.12=#0c0178,O=Shop\, Inc.");
        assert_eq!(parsed.common_name.as_deref(), Some(" a,O=b"));
    }
}
