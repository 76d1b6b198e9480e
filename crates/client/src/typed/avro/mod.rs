//! Avro's binary encoding, with serde and the Avro project's crate.

mod resolution;

use std::sync::Arc;

use apache_avro::Schema;
use apache_avro::reader::datum::GenericDatumReader;
use apache_avro::schema::{Names, ResolvedSchema};
use apache_avro::writer::datum::GenericDatumWriter;
use bytes::Bytes;
use serde::Serialize;
use serde::de::DeserializeOwned;
use tidelog_types::sync::MutexExt;
use tidelog_types::{ErrorCode, TopicName};

use super::registry::unframe;
use super::{CodecError, Decode, Encode, Registry, payload};
use crate::ReadRecord;
use crate::schemas::{SchemaFormat, SchemaId};

/// Encodes any serde type that matches an Avro schema. A type must have the name of its record or enum in
/// the schema, if necessary through `#[serde(rename)]`. Clones are cheap.
///
/// An `int` is an `i32`, and a `long` is an `i64`. A field of the type `bytes` needs
/// `#[serde(with = "serde_bytes")]`. A union is an `Option` or an enum.
///
/// By itself, it reads only values that were written with the same schema. In a [`Registry`], it
/// resolves each writer's schema to its own, so fields can be added and removed.
///
/// ```
/// let schema = r#"{"type": "record", "name": "Order", "fields": [{"name": "cents", "type": "long"}]}"#;
/// let codec = tidelog_client::typed::Avro::new(schema)?;
/// # Ok::<(), tidelog_client::typed::CodecError>(())
/// ```
#[derive(Clone, derive_more::Debug)]
#[debug("Avro({:?})", self.0.text)]
pub struct Avro(Arc<Parsed>);

struct Parsed {
    text: String,
    schema: Schema,
    /// The schemas that `schema` refers to.
    dependencies: Vec<Schema>,
    names: Names,
}

impl Parsed {
    fn all(&self) -> Vec<&Schema> {
        self.dependencies.iter().chain([&self.schema]).collect()
    }
}

impl Avro {
    /// Parses a schema.
    ///
    /// # Errors
    /// If the schema is invalid.
    pub fn new(schema: impl Into<String>) -> Result<Self, CodecError> {
        Self::with_dependencies(schema, [""; 0])
    }

    /// Parses a schema that refers to the named types of other schemas, each of which follows those that
    /// it needs. To register it, also name them with [`Registry::reference`].
    ///
    /// # Errors
    /// If a schema is invalid.
    pub fn with_dependencies(
        schema: impl Into<String>,
        dependencies: impl IntoIterator<Item = impl AsRef<str>>,
    ) -> Result<Self, CodecError> {
        let text = schema.into();
        let (schema, dependencies) =
            Schema::parse_str_with_list(&text, dependencies).map_err(CodecError::invalid)?;
        let parsed = Parsed { text, schema, dependencies, names: Names::new() };
        let resolved =
            ResolvedSchema::new_with_schemata(parsed.all()).map_err(CodecError::invalid)?;
        let names = resolved.get_names().iter().map(|(name, it)| (name.clone(), (*it).clone()));
        Ok(Self(Arc::new(Parsed { names: names.collect(), ..parsed })))
    }

    fn write<T: Serialize + ?Sized>(&self, value: &T) -> Result<Vec<u8>, CodecError> {
        let writer = GenericDatumWriter::builder(&self.0.schema).schemata(self.0.all());
        writer.and_then(|writer| writer.build()?.write_ser_to_vec(&value)).map_err(mismatch)
    }

    /// Reads bytes that `writer` has written.
    fn read<T: DeserializeOwned>(&self, writer: &Self, bytes: &[u8]) -> Result<T, CodecError> {
        let own = resolution::resolve(&writer.0, &self.0, bytes).map_err(CodecError::Invalid)?;
        let reader = GenericDatumReader::builder(&self.0.schema).writer_schemata(self.0.all());
        reader.and_then(|reader| reader.build()?.read_deser(&mut &own[..])).map_err(mismatch)
    }
}

fn mismatch(error: apache_avro::Error) -> CodecError {
    let rule = "its name and the types of its fields must be those of the Avro schema";
    CodecError::invalid(format!("the Rust type does not fit, {rule}: {error}"))
}

impl<T: Serialize + ?Sized> Encode<T> for Avro {
    fn encode(
        &self,
        _: &TopicName,
        value: &T,
    ) -> impl Future<Output = Result<Bytes, CodecError>> + Send {
        std::future::ready(self.write(value).map(Bytes::from))
    }
}

impl<T: DeserializeOwned> Decode<T> for Avro {
    async fn decode(&self, record: &ReadRecord) -> Result<T, CodecError> {
        self.read(self, payload(record)?)
    }
}

impl<T: Serialize + ?Sized> Encode<T> for Registry<Avro> {
    fn encode(
        &self,
        topic: &TopicName,
        value: &T,
    ) -> impl Future<Output = Result<Bytes, CodecError>> + Send {
        let payload = self.format.write(value);
        async move { self.frame(topic, SchemaFormat::Avro, Some(&self.format.0.text), &payload?).await }
    }
}

impl<T: DeserializeOwned> Decode<T> for Registry<Avro> {
    async fn decode(&self, record: &ReadRecord) -> Result<T, CodecError> {
        let (id, payload) = unframe(record)?;
        let writer = self.writer(id).await?;
        self.format.read(&writer, &payload)
    }
}

impl Registry<Avro> {
    /// Returns the codec for the schema with this id.
    async fn writer(&self, id: SchemaId) -> Result<Avro, CodecError> {
        if let Some(writer) = self.writers.locked().get(&id) {
            return Ok(writer.clone());
        }
        let registered = self.schemas.by_id(id).await.map_err(|error| match error.code() {
            Some(ErrorCode::ResourceNotFound | ErrorCode::InvalidRequest) => {
                CodecError::UnknownSchema(id)
            }
            _ => CodecError::Registry(error),
        })?;
        let format = registered.schema.format;
        if format != SchemaFormat::Avro {
            return Err(CodecError::invalid(format!("schema {id} is {format}, not Avro")));
        }
        let dependencies = registered.dependencies.iter().map(|(_, text)| text);
        let writer = Avro::with_dependencies(registered.schema.text, dependencies)?;
        self.writers.locked().insert(id, writer.clone());
        Ok(writer)
    }
}
