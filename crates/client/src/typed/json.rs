//! JSON, with serde.

use bytes::Bytes;
use serde::Serialize;
use serde::de::DeserializeOwned;
use tidelog_types::TopicName;

use super::registry::unframe;
use super::{CodecError, Decode, Encode, Registry, payload};
use crate::ReadRecord;
use crate::schemas::{SchemaFormat, SchemaId};

/// Encodes any serde type as JSON.
#[derive(Clone, Copy, Debug, Default)]
pub struct Json;

impl<T: Serialize + ?Sized> Encode<T> for Json {
    fn encode(
        &self,
        _: &TopicName,
        value: &T,
    ) -> impl Future<Output = Result<Bytes, CodecError>> + Send {
        std::future::ready(serde_json::to_vec(value).map(Bytes::from).map_err(CodecError::invalid))
    }
}

impl<T: DeserializeOwned> Decode<T> for Json {
    async fn decode(&self, record: &ReadRecord) -> Result<T, CodecError> {
        let bytes = payload(record)?;
        if SchemaId::split_prefix(bytes).is_some() {
            return Err(CodecError::invalid(
                "the value starts with a schema id: wrap the codec in a Registry",
            ));
        }
        serde_json::from_slice(bytes).map_err(CodecError::invalid)
    }
}

impl<T: Serialize + ?Sized> Encode<T> for Registry<Json> {
    fn encode(
        &self,
        topic: &TopicName,
        value: &T,
    ) -> impl Future<Output = Result<Bytes, CodecError>> + Send {
        let payload = self.format.encode(topic, value);
        async move { self.frame(topic, SchemaFormat::Json, None, &payload.await?).await }
    }
}

impl<T: DeserializeOwned> Decode<T> for Registry<Json> {
    async fn decode(&self, record: &ReadRecord) -> Result<T, CodecError> {
        serde_json::from_slice(&unframe(record)?.1).map_err(CodecError::invalid)
    }
}
