//! Splits and builds the elements of DER, the binary encoding of certificates and keys.

use x509_parser::asn1_rs::{Any, FromDer};

pub(crate) const INTEGER: u8 = 0x02;
pub(crate) const OCTET_STRING: u8 = 0x04;
pub(crate) const SEQUENCE: u8 = 0x30;
/// The explicit tags `[0]` and `[1]`.
pub(crate) const FIELD_0: u8 = 0xa0;
pub(crate) const FIELD_1: u8 = 0xa1;

/// A tag and its content.
pub(crate) type Element<'a> = (u8, &'a [u8]);

/// Returns the elements of the sequence at the start of `bytes`, if that is one.
pub(crate) fn sequence(bytes: &[u8]) -> Option<Vec<Element<'_>>> {
    let ((SEQUENCE, mut content), _) = split_first(bytes)? else { return None };
    let mut elements = Vec::new();
    while !content.is_empty() {
        let (element, rest) = split_first(content)?;
        elements.push(element);
        content = rest;
    }
    Some(elements)
}

fn split_first(bytes: &[u8]) -> Option<(Element<'_>, &[u8])> {
    let (rest, element) = Any::from_der(bytes).ok()?;
    Some(((*bytes.first()?, element.data), rest))
}

/// Encodes a series of elements. Returns `None` if one has more than 255 bytes.
pub(crate) fn encode(elements: &[Element<'_>]) -> Option<Vec<u8>> {
    let mut bytes = Vec::new();
    for (tag, content) in elements {
        match u8::try_from(content.len()).ok()? {
            length @ ..0x80 => bytes.extend([*tag, length]),
            length => bytes.extend([*tag, 0x81, length]),
        }
        bytes.extend(*content);
    }
    Some(bytes)
}

/// Encodes a sequence of elements. Returns `None` if it has more than 255 bytes.
pub(crate) fn encode_sequence(elements: &[Element<'_>]) -> Option<Vec<u8>> {
    encode(&[(SEQUENCE, &encode(elements)?)])
}
