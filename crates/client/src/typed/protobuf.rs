//! Protobuf, with prost.

use bytes::Bytes;
use prost::Message;
use prost::encoding::{decode_varint, encode_varint};
use tidelog_types::TopicName;

use super::registry::unframe;
use super::{CodecError, Decode, Encode, Registry, payload};
use crate::ReadRecord;
use crate::schemas::{SchemaFormat, SchemaId};

/// Encodes any message of prost 0.14.
#[derive(Clone, Copy, Debug, Default)]
pub struct Protobuf;

impl<T: Message> Encode<T> for Protobuf {
    async fn encode(&self, _: &TopicName, value: &T) -> Result<Bytes, CodecError> {
        Ok(value.encode_to_vec().into())
    }
}

impl<T: Message + Default> Decode<T> for Protobuf {
    async fn decode(&self, record: &ReadRecord) -> Result<T, CodecError> {
        let bytes = payload(record)?;
        // No field has the number 0, so a plain message never starts like this.
        if SchemaId::split_prefix(bytes).is_some() {
            return Err(CodecError::invalid(
                "the value starts with a schema id: wrap the codec in a Registry",
            ));
        }
        T::decode(bytes.clone()).map_err(CodecError::invalid)
    }
}

impl Registry<Protobuf> {
    /// Says which message of the schema the values are. The default is `[0]`, the file's first message.
    /// `[1, 0]` is the first message that is nested in its second one. If you set it, decoding
    /// refuses other messages.
    pub fn message_indexes(mut self, indexes: impl Into<Vec<u32>>) -> Self {
        self.message_indexes = Some(indexes.into());
        self
    }
}

impl<T: Message> Encode<T> for Registry<Protobuf> {
    async fn encode(&self, topic: &TopicName, value: &T) -> Result<Bytes, CodecError> {
        // The count and the indexes are zigzag varints. An empty list stands for `[0]`.
        let indexes = self.message_indexes.as_deref().filter(|it| *it != [0]).unwrap_or_default();
        let mut payload = Vec::with_capacity(value.encoded_len() + 1 + indexes.len());
        encode_varint(indexes.len() as u64 * 2, &mut payload);
        indexes.iter().for_each(|index| encode_varint(u64::from(*index) * 2, &mut payload));
        value.encode(&mut payload).map_err(CodecError::invalid)?;
        self.frame(topic, SchemaFormat::Protobuf, None, &payload).await
    }
}

impl<T: Message + Default> Decode<T> for Registry<Protobuf> {
    async fn decode(&self, record: &ReadRecord) -> Result<T, CodecError> {
        let (_, mut rest) = unframe(record)?;
        let mut varint = || {
            decode_varint(&mut rest)
                .map_err(|_| CodecError::invalid("the message indexes are truncated"))
        };
        let indexes = (0..varint()? / 2).map(|_| Ok(varint()? / 2));
        let mut indexes = indexes.collect::<Result<Vec<u64>, CodecError>>()?;
        if indexes.is_empty() {
            indexes.push(0);
        }
        let differs =
            |own: &&Vec<u32>| own.iter().map(|it| u64::from(*it)).ne(indexes.iter().copied());
        if let Some(own) = self.message_indexes.as_ref().filter(differs) {
            return Err(CodecError::invalid(format!(
                "the value is message {indexes:?}, not {own:?}"
            )));
        }
        T::decode(rest).map_err(CodecError::invalid)
    }
}
