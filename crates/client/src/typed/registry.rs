//! Confluent's wire format: each value starts with the id of its schema in the registry.
//!
//! ```text
//! 0x00 | schema id: u32, big endian | Protobuf only: message indexes | payload
//! ```
#![cfg_attr(
    not(any(feature = "avro", feature = "json", feature = "protobuf")),
    expect(dead_code, reason = "only the formats use the registry")
)]

use std::collections::HashMap;
use std::sync::{Arc, Mutex};

use bytes::Bytes;
use tidelog_types::TopicName;
use tidelog_types::sync::MutexExt;

use super::CodecError;
use crate::schemas::{Schema, SchemaFormat, SchemaId, Schemas};
use crate::{Client, ReadRecord};

/// Wraps `Json`, `Protobuf` or `Avro`, so that values carry the id of their schema, as with Confluent's
/// serializers. Clones share their caches.
///
/// Encoding needs a schema, and registers it with the first value of each topic. The subject is
/// `<topic>-value`. Decoding fetches the writer's schema only for Avro. The codec does not check JSON
/// against its schema, but a topic with `value.schema.validation` does.
///
/// ```no_run
/// # #[cfg(feature = "json")]
/// # async fn example(client: tidelog_client::Client) -> Result<(), tidelog_client::BoxError> {
/// use tidelog_client::typed::{Json, Registry};
///
/// let codec = Registry::new(&client, Json).schema(r#"{"type": "integer"}"#);
/// client.producer().build().await?.typed("prices", codec)?.send("tea", &250).await?;
/// # Ok(()) }
/// ```
#[derive(Clone, Debug)]
#[must_use]
pub struct Registry<F> {
    #[cfg_attr(
        all(feature = "protobuf", not(any(feature = "avro", feature = "json"))),
        expect(dead_code, reason = "`Protobuf` has no settings")
    )]
    pub(super) format: F,
    pub(super) schemas: Schemas,
    text: Option<String>,
    references: Vec<(String, String, u32)>,
    subject: Option<String>,
    registers: bool,
    /// The path to the message in a Protobuf schema.
    #[cfg(feature = "protobuf")]
    pub(super) message_indexes: Option<Vec<u32>>,
    /// The id of the own schema, by topic.
    ids: Arc<Mutex<HashMap<TopicName, SchemaId>>>,
    #[cfg(feature = "avro")]
    pub(super) writers: Arc<Mutex<HashMap<SchemaId, super::Avro>>>,
}

impl<F> Registry<F> {
    /// Uses the registry of the client's cluster.
    pub fn new(client: &Client, format: F) -> Self {
        Self {
            format,
            schemas: client.schemas(),
            text: None,
            references: Vec::new(),
            subject: None,
            registers: true,
            #[cfg(feature = "protobuf")]
            message_indexes: None,
            ids: Arc::default(),
            #[cfg(feature = "avro")]
            writers: Arc::default(),
        }
    }

    /// Sets the schema of the values to encode: a JSON Schema, or the text of a `.proto` file. `Avro` has
    /// its own schema.
    pub fn schema(self, text: impl Into<String>) -> Self {
        Self { text: Some(text.into()), ids: Arc::default(), ..self }
    }

    /// Names a registered schema that this one refers to, see [`Schema::reference`].
    pub fn reference(
        mut self,
        name: impl Into<String>,
        subject: impl Into<String>,
        version: u32,
    ) -> Self {
        self.references.push((name.into(), subject.into(), version));
        Self { ids: Arc::default(), ..self }
    }

    /// Uses this subject for every topic.
    pub fn subject(self, subject: impl Into<String>) -> Self {
        Self { subject: Some(subject.into()), ids: Arc::default(), ..self }
    }

    /// Sets whether a schema that the subject lacks is registered (`auto.register.schemas`). It is by
    /// default. Otherwise, encoding fails.
    pub fn auto_register(self, registers: bool) -> Self {
        Self { registers, ..self }
    }

    /// Puts the id of the own schema before `payload`. `text` is the schema that the format has by itself.
    pub(super) async fn frame(
        &self,
        topic: &TopicName,
        format: SchemaFormat,
        text: Option<&str>,
        payload: &[u8],
    ) -> Result<Bytes, CodecError> {
        let known = self.ids.locked().get(topic).copied();
        let id = match known {
            Some(id) => id,
            None => {
                let text = text.or(self.text.as_deref());
                let text = text.ok_or_else(|| {
                    CodecError::invalid("encoding needs a schema: call Registry::schema")
                })?;
                let schema =
                    Schema { references: self.references.clone(), ..Schema::new(format, text) };
                let id = self.look_up(topic, &schema).await?;
                self.ids.locked().insert(topic.clone(), id);
                id
            }
        };
        Ok(id.prefix(payload).into())
    }

    async fn look_up(&self, topic: &TopicName, schema: &Schema) -> Result<SchemaId, CodecError> {
        let subject = self.subject.clone().unwrap_or_else(|| format!("{topic}-value"));
        if self.registers {
            return Ok(self
                .schemas
                .register(&subject, schema)
                .await
                .map_err(CodecError::Registry)?
                .0);
        }
        let version = self.schemas.find(&subject, schema).await.map_err(CodecError::Registry)?;
        let missing = || {
            CodecError::invalid(format!("the schema is not registered under the subject {subject}"))
        };
        let registered = self.schemas.version(&subject, Some(version.ok_or_else(missing)?)).await;
        Ok(registered.map_err(CodecError::Registry)?.id)
    }
}

/// Splits a record's value into its schema id and the rest.
pub(super) fn unframe(record: &ReadRecord) -> Result<(SchemaId, Bytes), CodecError> {
    let value = record.value.as_ref().ok_or(CodecError::Tombstone)?;
    let split = SchemaId::split_prefix(value);
    let (id, rest) =
        split.ok_or_else(|| CodecError::invalid("the value does not start with a schema id"))?;
    Ok((id, value.slice(value.len() - rest.len()..)))
}
