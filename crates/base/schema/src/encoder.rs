//! Turns JSON into a schema's encoding.

use tidelog_types::schema::SchemaFormat;

use crate::protobuf::MessageType;
use crate::schema::Model;
use crate::{DEPTH_MAX, Dependency, InvalidPayload, InvalidSchema, Schema, avro, json, protobuf};

/// Encodes values that are written as [`Schema::decode`] shows them.
#[derive(Debug)]
pub struct Encoder {
    schema: Schema,
    message: Option<MessageType>,
}

impl Encoder {
    /// Parses a schema as [`Schema::parse`] does. `message` names a Protobuf message other than the first.
    pub fn new(
        format: SchemaFormat,
        text: &str,
        dependencies: &[Dependency],
        message: Option<&str>,
    ) -> Result<Self, InvalidSchema> {
        let schema = Schema::parse(format, text, dependencies)?;
        let message = match format {
            // A `Schema` does not keep the descriptors, because brokers cache many schemas.
            SchemaFormat::Protobuf => {
                Some(MessageType::find(&protobuf::parse(text, dependencies)?.file, message)?)
            }
            _ if message.is_some() => {
                return Err(InvalidSchema::new("only a Protobuf schema has message types"));
            }
            _ => None,
        };
        Ok(Self { schema, message })
    }

    /// Returns the bytes that follow a record's 5-byte prefix. A field that the schema lacks is an error.
    pub fn encode(&self, json: &[u8]) -> Result<Vec<u8>, InvalidPayload> {
        let text = crate::reader::utf8(json)?;
        let value = json::parse(text, DEPTH_MAX).map_err(InvalidPayload::new)?;
        let payload = match (&self.schema.model, &self.message) {
            (Model::Avro(model), _) => avro::write(model, &value, json)?,
            (_, Some(message)) => message.encode(text)?,
            _ => json::compact(text).into_bytes(),
        };
        self.schema.validate(&payload).map(|()| payload)
    }
}

/// Appends a zigzag varint.
pub(crate) fn put_zigzag(out: &mut Vec<u8>, value: i64) {
    prost::encoding::encode_varint(((value << 1) ^ (value >> 63)).cast_unsigned(), out);
}
