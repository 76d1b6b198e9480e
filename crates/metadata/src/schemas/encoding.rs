//! The format of the changes to schemas, and of their tables in a snapshot.

use std::collections::BTreeSet;
use std::sync::Arc;

use tidelog_state::codec::{DecodeError, Reader, Writer};
use tidelog_types::Tree;

use super::change::is_valid_number;
use super::{
    SCHEMA_NUMBER_MAX, SchemaChange, SchemaTables, Setting, StoredReference, StoredSchema, Subject,
    SubjectSettings, SubjectVersion,
};

stored! {
    enum SchemaChange {
        1 => Register { subject, revision, schema, id, version },
        2 => Delete { subject, revision, versions, is_permanent },
        3 => Configure(subject, setting),
    } was TagPerSetting;
    enum Setting { 0 => Compatibility(level), 1 => Mode(mode) };
    struct SchemaTables { revision, last_id, defaults, schemas, subjects }
        derived { uses, by_guid, schema_bytes } check SchemaTables::rebuild;
    struct StoredSchema { guid, format, text, references };
    struct StoredReference { name, subject, version, id };
    struct Subject { revision, settings, versions };
    struct SubjectSettings { compatibility, mode };
    struct SubjectVersion { id, is_deleted };
}

impl SchemaTables {
    /// Rebuilds the indexes, and returns whether the tables are consistent.
    fn rebuild(&mut self) -> bool {
        for (id, schema) in std::mem::take(&mut self.schemas) {
            self.insert_schema(id, schema);
        }
        for (name, subject) in &self.subjects {
            for (number, version) in &subject.versions {
                self.uses.insert((version.id, Arc::clone(name), *number));
            }
        }
        let used = BTreeSet::from_items(self.uses.iter().map(|(id, ..)| *id));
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

/// The legacy layout of `Configure`: `tag | subject | value`. The tag is 3 for the compatibility
/// level, and 4 for the mode.
struct TagPerSetting;

impl TagPerSetting {
    fn write(writer: &mut Writer, change: &SchemaChange) -> bool {
        let SchemaChange::Configure(subject, setting) = change else { return false };
        match setting {
            Setting::Compatibility(level) => writer.tag(3).write(subject).write(level),
            Setting::Mode(mode) => writer.tag(4).write(subject).write(mode),
        };
        true
    }

    fn read(reader: &mut Reader<'_>) -> Result<Option<SchemaChange>, DecodeError> {
        Ok(if reader.skip_tag(3) {
            Some(SchemaChange::Configure(reader.read()?, Setting::Compatibility(reader.read()?)))
        } else if reader.skip_tag(4) {
            Some(SchemaChange::Configure(reader.read()?, Setting::Mode(reader.read()?)))
        } else {
            None
        })
    }
}
