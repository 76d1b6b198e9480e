//! A parsed schema of any format.

use tidelog_types::schema::{Compatibility, SCHEMA_BYTES_MAX, SchemaFormat};

use crate::comparison::{Comparison, Direction};
use crate::limits::{DEPENDENCIES_MAX, DEPENDENCY_BYTES_MAX, INCOMPATIBILITIES_MAX};
use crate::{Incompatibility, InvalidPayload, InvalidSchema, avro, json, json_schema, protobuf};

/// A schema that another one refers to.
#[derive(Clone, Debug, PartialEq, Eq)]
pub struct Dependency {
    /// The Avro full name, the JSON `$ref` URL or the .proto import path.
    pub name: String,
    /// The result of [`Schema::text`].
    pub text: String,
}

impl Dependency {
    /// Returns the dependency that is referred to as `name`.
    pub fn new(name: impl Into<String>, text: impl Into<String>) -> Self {
        Self { name: name.into(), text: text.into() }
    }
}

/// A schema, compiled together with its dependencies.
#[derive(Debug)]
pub struct Schema {
    text: String,
    normalized: String,
    pub(crate) model: Model,
    /// Why the schema may not be registered as a new version.
    flaw: Option<InvalidSchema>,
}

#[derive(Debug)]
pub(crate) enum Model {
    Avro(avro::Model),
    Json(json_schema::Model),
    Protobuf(protobuf::Model),
}

impl Schema {
    /// Parses a schema. Protobuf is either .proto source or a base64 `FileDescriptorProto`.
    ///
    /// `dependencies` is the transitive closure, each after those that it needs.
    pub fn parse(
        format: SchemaFormat,
        text: &str,
        dependencies: &[Dependency],
    ) -> Result<Self, InvalidSchema> {
        check_sizes(text, dependencies)?;
        match format {
            SchemaFormat::Avro => {
                let avro::Parsed { model, normalized, flaw } = avro::parse(text, dependencies)?;
                Ok(Self { text: json::compact(text), normalized, model: Model::Avro(model), flaw })
            }
            SchemaFormat::Json => {
                let json_schema::Parsed { model, normalized, flaw } =
                    json_schema::parse(text, dependencies)?;
                Ok(Self { text: json::compact(text), normalized, model: Model::Json(model), flaw })
            }
            SchemaFormat::Protobuf => {
                let protobuf::Parsed { model, text, normalized, .. } =
                    protobuf::parse(text, dependencies)?;
                // Only a line feed ends a comment, so the first one would hide the rest of the file.
                let has_cr_line_ends = text.contains('\r') && !text.trim_end().contains('\n');
                let flaw = has_cr_line_ends.then(|| {
                    InvalidSchema::new("the schema has CR line endings: convert them to LF")
                });
                Ok(Self { text, normalized, model: Model::Protobuf(model), flaw })
            }
            _ => Err(InvalidSchema::new(format!("schema type {format} is not supported"))),
        }
    }

    /// Checks what only a new registration must satisfy, such as valid Avro defaults. A schema that
    /// fails can still validate and decode records, so it may stay registered or be imported.
    pub fn check_new(&self) -> Result<(), InvalidSchema> {
        self.flaw.clone().map_or(Ok(()), Err)
    }

    /// The most memory that the schema's compiled regular expressions and dynamic references take.
    /// Unlike its other parts, they can be far larger than its text.
    #[must_use]
    pub const fn pattern_bytes(&self) -> usize {
        match &self.model {
            Model::Json(model) => model.expanded_bytes,
            Model::Avro(_) | Model::Protobuf(_) => 0,
        }
    }

    /// The language that the schema is written in.
    #[must_use]
    pub fn format(&self) -> SchemaFormat {
        match self.model {
            Model::Avro(_) => SchemaFormat::Avro,
            Model::Json(_) => SchemaFormat::Json,
            Model::Protobuf(_) => SchemaFormat::Protobuf,
        }
    }

    /// What the registry stores and serves: compact JSON in the author's key order, or .proto
    /// source. Parsing it gives an equal schema.
    #[must_use]
    pub fn text(&self) -> &str {
        &self.text
    }

    /// A text that is equal for schemas that differ only in spelling, such as white space, key
    /// order and comments. It does not include the dependencies.
    #[must_use]
    pub fn normalized(&self) -> &str {
        &self.normalized
    }

    /// The base64 `FileDescriptorProto` of a Protobuf schema, and otherwise the text.
    #[must_use]
    pub fn serialized(&self) -> String {
        match &self.model {
            Model::Protobuf(model) => model.serialized(),
            _ => self.text.clone(),
        }
    }

    /// The schema with one field or property per line, for display and line diffs.
    #[must_use]
    pub fn pretty(&self) -> String {
        match self.model {
            Model::Protobuf(_) => self.normalized.trim_end().to_owned(),
            _ => json::pretty(&self.text),
        }
    }

    /// Returns up to 20 reasons why this new version is not compatible with `earlier`. For a
    /// transitive level, the caller checks each earlier version.
    #[must_use]
    pub fn check(&self, earlier: &Self, level: Compatibility) -> Vec<Incompatibility> {
        let mut found = Vec::new();
        if level.is_backward() {
            found.extend(self.check_reads(earlier, Direction::Backward));
        }
        if level.is_forward() {
            found.extend(earlier.check_reads(self, Direction::Forward));
        }
        found.truncate(INCOMPATIBILITIES_MAX);
        found
    }

    /// Checks the bytes that follow a record's 5-byte prefix. For Protobuf, they start with the
    /// message indexes.
    pub fn validate(&self, payload: &[u8]) -> Result<(), InvalidPayload> {
        match &self.model {
            Model::Avro(model) => avro::read(model, payload, None),
            Model::Json(model) => json_schema::validate(model, payload),
            Model::Protobuf(model) => protobuf::validate(model, payload),
        }
    }

    /// Returns a valid payload as compact JSON for people. Avro unions are unwrapped, logical types
    /// are strings, bytes are base64, and Protobuf follows the proto3 JSON mapping with the
    /// original field names.
    pub fn decode(&self, payload: &[u8]) -> Result<String, InvalidPayload> {
        self.validate(payload)?;
        let mut text = String::new();
        match &self.model {
            Model::Avro(model) => avro::read(model, payload, Some(&mut text))?,
            Model::Json(_) => text = json::compact(crate::reader::utf8(payload)?),
            Model::Protobuf(model) => protobuf::decode(model, payload, &mut text)?,
        }
        Ok(text)
    }

    fn check_reads(&self, writer: &Self, direction: Direction) -> Vec<Incompatibility> {
        let mut comparison = Comparison::new(direction);
        match (&self.model, &writer.model) {
            (Model::Avro(r), Model::Avro(w)) => avro::compare(&mut comparison, r, w),
            (Model::Json(r), Model::Json(w)) => json_schema::compare(&mut comparison, r, w),
            (Model::Protobuf(r), Model::Protobuf(w)) => protobuf::compare(&mut comparison, r, w),
            _ => comparison.fail("SCHEMA_TYPE_CHANGED", |r, w| {
                let (ours, theirs) = (self.format(), writer.format());
                format!("{r} is {ours}, but {w} is {theirs}; use a new subject")
            }),
        }
        comparison.finish()
    }
}

fn check_sizes(text: &str, dependencies: &[Dependency]) -> Result<(), InvalidSchema> {
    let sizes = dependencies.iter().map(|it| it.text.len());
    let limits = [
        ("the schema's size in bytes", text.len(), SCHEMA_BYTES_MAX),
        ("the number of references", dependencies.len(), DEPENDENCIES_MAX),
        ("a reference's size in bytes", sizes.clone().max().unwrap_or(0), SCHEMA_BYTES_MAX),
        ("the references' total size in bytes", sizes.sum(), DEPENDENCY_BYTES_MAX),
    ];
    match limits.into_iter().find(|(_, value, limit)| value > limit) {
        Some((what, value, limit)) => {
            Err(InvalidSchema::new(format!("{what} is {value}, but the limit is {limit}")))
        }
        None => Ok(()),
    }
}
