//! Reads schemas from files, from arguments and from the registry.

use std::io;
use std::path::Path;

use crate::Failure;
use tidelog_client::schemas::{Registered, SchemaFormat};
use tidelog_schema::{Dependency, InvalidSchema, Schema};
use tidelog_text::{read_text, read_text_from};
use tidelog_types::schema::SCHEMA_BYTES_MAX;

/// Each format with the extension of its files.
pub const EXTENSIONS: [(SchemaFormat, &str); 3] =
    [(SchemaFormat::Avro, "avsc"), (SchemaFormat::Json, "json"), (SchemaFormat::Protobuf, "proto")];

/// The format that a file's extension names.
pub fn format_of(path: &Path) -> Option<SchemaFormat> {
    let extension = path.extension()?;
    EXTENSIONS
        .into_iter()
        .find(|(_, known)| extension.eq_ignore_ascii_case(known))
        .map(|(format, _)| format)
}

/// Splits `SUBJECT[:VERSION]`.
pub fn split_version(text: &str) -> (&str, Option<u32>) {
    let versioned = text
        .rsplit_once(':')
        .and_then(|(subject, version)| Some((subject, Some(version.parse().ok()?))));
    versioned.unwrap_or((text, None))
}

/// Reads a schema from a file, or from stdin for `-`.
pub fn read(path: &Path) -> Result<String, Failure> {
    let unreadable = |why: String| Failure::usage(format!("cannot read {}: {why}", path.display()));
    let text = if path == Path::new("-") { read_text_from(io::stdin()) } else { read_text(path) };
    match text.map_err(|err| unreadable(err.to_string()))? {
        text if text.len() > SCHEMA_BYTES_MAX => {
            Err(unreadable(format!("a schema can have at most {SCHEMA_BYTES_MAX} bytes")))
        }
        text if text.contains('\0') => {
            Err(unreadable("it is not UTF-8: save it in that encoding".to_owned()))
        }
        text => Ok(text),
    }
}

/// Parses a schema from the registry.
pub fn parse_registered(registered: &Registered) -> Result<Schema, InvalidSchema> {
    let dependencies =
        registered.dependencies.iter().map(|(name, text)| Dependency::new(name, text));
    Schema::parse(registered.schema.format, &registered.schema.text, &Vec::from_iter(dependencies))
}
