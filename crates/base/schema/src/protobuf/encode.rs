//! Encodes a message from the proto3 JSON mapping.

use prost::Message;
use prost_reflect::{DynamicMessage, FileDescriptor, MessageDescriptor};

use crate::encoder::put_zigzag;
use crate::error::quote;
use crate::{InvalidPayload, InvalidSchema};

/// A message that a schema defines.
#[derive(Debug)]
pub(crate) struct MessageType(MessageDescriptor);

impl MessageType {
    /// Finds a message by its name, with or without the package, or else takes the first one.
    pub(crate) fn find(file: &FileDescriptor, name: Option<&str>) -> Result<Self, InvalidSchema> {
        let first = file.file_descriptor_proto().message_type.first().map(|message| message.name());
        let name =
            name.or(first).ok_or_else(|| InvalidSchema::new("the schema defines no message"))?;
        let own = |name: &str| {
            file.parent_pool()
                .get_message_by_name(name)
                .filter(|message| message.parent_file() == *file)
        };
        let found = own(&format!("{}.{name}", file.package_name())).or_else(|| own(name));
        found
            .map(Self)
            .ok_or_else(|| InvalidSchema::new(format!("the schema has no message {}", quote(name))))
    }

    /// Returns the message indexes, followed by the message.
    pub(crate) fn encode(&self, json: &str) -> Result<Vec<u8>, InvalidPayload> {
        let message = DynamicMessage::deserialize(
            self.0.clone(),
            &mut serde_json::Deserializer::from_str(json),
        )
        .map_err(InvalidPayload::new)?;
        // A descriptor's path alternates between field numbers and indexes.
        let mut indexes = Vec::from_iter(self.0.path().iter().copied().skip(1).step_by(2));
        if indexes == [0] {
            indexes.clear();
        }
        let mut payload = Vec::new();
        put_zigzag(&mut payload, indexes.len() as i64);
        indexes.into_iter().for_each(|index| put_zigzag(&mut payload, index.into()));
        payload.extend(message.encode_to_vec());
        Ok(payload)
    }
}
