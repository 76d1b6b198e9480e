//! The format of the changes to schemas, and of their tables in a snapshot. A format, a
//! compatibility level and a mode are each stored as their name.
//!
//! ```text
//! change    tag u8 | fields in the order of the enum
//!             1 register     2 delete     3 configure compatibility     4 configure mode
//! schema    guid u128 | format text | text
//!           | list of (name text, subject text, version u32, id u32)
//! settings  compatibility option text | mode option text
//! subject   revision u64 | settings | list of (version u32, id u32, deleted u8), by version
//! tables    revision u64 | last_id u32 | settings | list of (id u32, schema), by id
//!           | list of (name text, subject), by name
//! ```

use std::collections::BTreeSet;
use std::sync::Arc;

use tidelog_types::schema::{Compatibility, RegistryMode, SchemaId};

use super::change::is_valid_number;
use super::{
    SCHEMA_NUMBER_MAX, SchemaChange, SchemaTables, Setting, StoredReference, StoredSchema, Subject,
    SubjectSettings, SubjectVersion,
};
use crate::DecodeError;
use crate::codec::{Reader, Writer};

impl SchemaChange {
    pub(in crate::metadata) fn write(&self, writer: &mut Writer) {
        match self {
            Self::Register { subject, revision, schema, id, version } => {
                writer.tag(1).text(subject);
                writer.u64(*revision);
                write_schema(writer, schema);
                writer.option(id.map(|id| id.0), Writer::u32);
                writer.option(*version, Writer::u32);
            }
            Self::Delete { subject, revision, versions, is_permanent } => {
                writer.tag(2).text(subject);
                writer.u64(*revision);
                writer.list(versions.iter().copied(), Writer::u32);
                writer.flag(*is_permanent);
            }
            Self::Configure(subject, setting) => {
                let (tag, value) = match setting {
                    Setting::Compatibility(level) => (3, level.map(Compatibility::name)),
                    Setting::Mode(mode) => (4, mode.map(RegistryMode::name)),
                };
                writer.tag(tag).option(subject.as_deref(), Writer::text);
                writer.option(value, Writer::text);
            }
        }
    }

    pub(in crate::metadata) fn read(reader: &mut Reader<'_>) -> Result<Self, DecodeError> {
        Ok(match reader.u8()? {
            1 => Self::Register {
                subject: reader.text()?,
                revision: reader.u64()?,
                schema: read_schema(reader)?,
                id: reader.option(Reader::u32)?.map(SchemaId),
                version: reader.option(Reader::u32)?,
            },
            2 => Self::Delete {
                subject: reader.text()?,
                revision: reader.u64()?,
                versions: reader.ascending(Reader::u32)?,
                is_permanent: reader.flag()?,
            },
            3 => Self::Configure(
                reader.option(Reader::text)?,
                Setting::Compatibility(reader.option(Reader::parse)?),
            ),
            4 => Self::Configure(
                reader.option(Reader::text)?,
                Setting::Mode(reader.option(Reader::parse)?),
            ),
            _ => return Err(reader.malformed()),
        })
    }
}

impl SchemaTables {
    pub(in crate::metadata) fn write(&self, writer: &mut Writer) {
        writer.u64(self.revision);
        writer.u32(self.last_id);
        write_settings(writer, self.defaults);
        writer.list(self.schemas.iter(), |writer, (id, schema)| {
            writer.u32(id.0);
            write_schema(writer, schema);
        });
        writer.list(self.subjects.iter(), |writer, (name, subject)| {
            writer.text(name);
            writer.u64(subject.revision);
            write_settings(writer, subject.settings);
            writer.list(subject.versions.iter(), |writer, (number, version)| {
                writer.u32(*number);
                writer.u32(version.id.0);
                writer.flag(version.is_deleted);
            });
        });
    }

    pub(in crate::metadata) fn read(reader: &mut Reader<'_>) -> Result<Self, DecodeError> {
        let (revision, last_id, defaults) = (reader.u64()?, reader.u32()?, read_settings(reader)?);
        let schemas = reader.ascending_by_key(|reader| {
            Ok((SchemaId(reader.u32()?), Arc::new(read_schema(reader)?)))
        })?;
        let subjects = reader.ascending_by_key(|reader| {
            Ok((Arc::<str>::from(reader.text()?), Arc::new(read_subject(reader)?)))
        })?;
        let mut tables = Self { defaults, last_id, revision, ..Self::default() };
        schemas.into_iter().for_each(|(id, schema)| tables.insert_schema(id, schema));
        for (name, subject) in subjects {
            for (number, version) in &subject.versions {
                tables.uses.insert((version.id, Arc::clone(&name), *number));
            }
            tables.subjects.insert(name, subject);
        }
        if tables.is_consistent() { Ok(tables) } else { Err(reader.malformed()) }
    }

    fn is_consistent(&self) -> bool {
        let used = BTreeSet::from_iter(self.uses.iter().map(|(id, ..)| *id));
        let mut references = self.schemas.values().flat_map(|schema| &schema.references);
        (!self.is_unused() || *self == Self::default())
            && self.revision < u64::MAX / 2
            && self.last_id <= SCHEMA_NUMBER_MAX
            && used.iter().eq(self.schemas.keys())
            && self
                .uses
                .iter()
                .all(|(id, _, number)| id.0 <= self.last_id && is_valid_number(*number))
            && references.all(|it| used.contains(&it.id))
    }
}

fn write_schema(writer: &mut Writer, schema: &StoredSchema) {
    writer.u128(schema.guid);
    writer.text(schema.format.name());
    writer.text(&schema.text);
    writer.list(schema.references.iter(), |writer, reference| {
        writer.text(&reference.name);
        writer.text(&reference.subject);
        writer.u32(reference.version);
        writer.u32(reference.id.0);
    });
}

fn read_schema(reader: &mut Reader<'_>) -> Result<StoredSchema, DecodeError> {
    let read_reference = |reader: &mut Reader<'_>| {
        let (name, subject) = (reader.text()?, reader.text()?);
        Ok(StoredReference::new(name, subject, reader.u32()?, SchemaId(reader.u32()?)))
    };
    let (guid, format, text) = (reader.u128()?, reader.parse()?, reader.text()?);
    Ok(StoredSchema::new(guid, format, text, reader.list(read_reference)?))
}

fn write_settings(writer: &mut Writer, settings: SubjectSettings) {
    writer.option(settings.compatibility.map(Compatibility::name), Writer::text);
    writer.option(settings.mode.map(RegistryMode::name), Writer::text);
}

fn read_settings(reader: &mut Reader<'_>) -> Result<SubjectSettings, DecodeError> {
    let compatibility = reader.option(Reader::parse)?;
    Ok(SubjectSettings { compatibility, mode: reader.option(Reader::parse)? })
}

fn read_subject(reader: &mut Reader<'_>) -> Result<Subject, DecodeError> {
    let (revision, settings) = (reader.u64()?, read_settings(reader)?);
    let versions = reader.ascending_by_key(|reader| {
        let (number, id) = (reader.u32()?, SchemaId(reader.u32()?));
        Ok((number, SubjectVersion { id, is_deleted: reader.flag()? }))
    })?;
    Ok(Subject { versions, settings, revision })
}
