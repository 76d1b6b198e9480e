//! Bounds the lists of a request before it is parsed.
//!
//! An empty list element takes two bytes on the wire, and up to a hundred once it is parsed. The
//! handlers check their lists only after that, so one request could take a gigabyte.

use std::collections::BTreeMap;
use std::sync::LazyLock;

use prost::Message;
use prost::encoding::{WireType, decode_key, decode_varint};
use prost_types::field_descriptor_proto::Label;
use prost_types::{DescriptorProto, FileDescriptorSet};
use tidelog_listener::limits::GRPC_ELEMENTS_MAX;
use tidelog_listener::{Error, invalid};

/// The messages of the public protocol by their full names, and the request of each method by its path.
#[derive(Default)]
struct Protocol {
    messages: BTreeMap<String, DescriptorProto>,
    requests: BTreeMap<String, String>,
}

static PROTOCOL: LazyLock<Protocol> = LazyLock::new(|| {
    let files = FileDescriptorSet::decode(tidelog_proto::FILE_DESCRIPTOR_SET);
    let mut protocol = Protocol::default();
    for file in files.expect("the descriptors are generated").file {
        let package = file.package();
        for service in &file.service {
            for method in &service.method {
                let path = format!("/{package}.{}/{}", service.name(), method.name());
                protocol.requests.insert(path, method.input_type().to_owned());
            }
        }
        for message in &file.message_type {
            protocol.messages.insert(format!(".{package}.{}", message.name()), message.clone());
        }
    }
    protocol
});

/// Checks the request messages of one call.
pub(crate) struct ListGuard {
    /// `None` if the method's request has no list.
    request: Option<&'static DescriptorProto>,
    /// The received part of a message that is large enough to have too many elements. The receive
    /// budget counts these bytes once, and so bounds this copy too. Counting them twice would refuse
    /// a message above half of `limits.receive_bytes`.
    received: Vec<u8>,
}

impl ListGuard {
    pub(crate) fn new(path: &str) -> Self {
        let request = PROTOCOL.requests.get(path).and_then(|name| PROTOCOL.messages.get(name));
        let is_flat = |message: &DescriptorProto| {
            message.field.iter().all(|it| it.label() != Label::Repeated && it.type_name.is_none())
        };
        Self { request: request.filter(|request| !is_flat(request)), received: Vec::new() }
    }

    /// Takes the next part of a message of `length` bytes.
    pub(crate) fn add(&mut self, part: &[u8], length: usize) -> Result<(), Error> {
        let Some(request) = self.request.filter(|_| length / 2 > GRPC_ELEMENTS_MAX) else {
            return Ok(());
        };
        self.received.extend_from_slice(part);
        if self.received.len() < length
            || count(request, &std::mem::take(&mut self.received)) <= GRPC_ELEMENTS_MAX
        {
            return Ok(());
        }
        Err(invalid(format!("the request has more than {GRPC_ELEMENTS_MAX} list elements")))
    }
}

/// The elements of a message's lists, and of those of its fields. It stops at malformed bytes, as the
/// parser does. No message contains itself, so the recursion is shallow.
fn count(message: &DescriptorProto, mut bytes: &[u8]) -> usize {
    let mut elements = 0_usize;
    while let Ok((number, wire_type)) = decode_key(&mut bytes) {
        let length = match wire_type {
            WireType::Varint => decode_varint(&mut bytes).map(|_| 0),
            WireType::LengthDelimited => decode_varint(&mut bytes),
            WireType::ThirtyTwoBit => Ok(4),
            WireType::SixtyFourBit => Ok(8),
            // Proto3 has no groups. The parser would skip one, and go on with the lists behind it.
            WireType::StartGroup | WireType::EndGroup => return usize::MAX,
        };
        let value = length.ok().and_then(|length| bytes.split_off(..usize::try_from(length).ok()?));
        let Some(value) = value else { break };
        let field = message.field.iter().find(|field| field.number() == number.cast_signed());
        let Some(field) = field else { continue };
        let nested = PROTOCOL.messages.get(field.type_name()).map_or(0, |it| count(it, value));
        elements = elements
            .saturating_add(nested)
            .saturating_add((field.label() == Label::Repeated).into());
    }
    elements
}

#[cfg(test)]
mod tests {
    use tidelog_proto::v1::{Record, RecordHeader, SendRequest};

    use super::*;

    fn check(record: Record) -> Result<(), Error> {
        let bytes = SendRequest { records: vec![record], ..Default::default() }.encode_to_vec();
        let mut guard = ListGuard::new("/tidelog.v1.QueueService/Send");
        bytes.chunks(16 << 10).try_for_each(|part| guard.add(part, bytes.len()))
    }

    #[test]
    fn nested_lists_count_but_values_do_not() {
        let headers = vec![RecordHeader::default(); GRPC_ELEMENTS_MAX];
        let many = Record { headers, ..Record::default() };
        let looks_like_many =
            Record { value: Some(many.encode_to_vec().into()), ..Record::default() };
        assert!(check(many).unwrap_err().message.contains("list elements"));
        assert!(check(looks_like_many).is_ok());
    }
}
