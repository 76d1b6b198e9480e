//! The tables of the schema registry: schemas by id, and the versions of each subject.
//!
//! The state machine treats a schema as opaque text. The proposer parses it and checks its
//! compatibility, because replicas with other library versions could disagree on those. A change
//! names the revision of the subject that was checked, and is rejected if the subject has changed
//! since. `change` has the commands, and `encoding` has the formats.

pub(crate) mod change;
mod encoding;

use std::collections::BTreeMap;
use std::ops::Bound;
use std::sync::Arc;

use imbl::{OrdMap, OrdSet};
use tidelog_types::schema::{Compatibility, RegistryMode, SchemaFormat, SchemaId};

pub use self::change::{SchemaChange, Setting};

/// The most bytes of all schemas in a cluster.
pub const SCHEMAS_BYTES_MAX: usize = 64 << 20;

/// The most subjects in a cluster.
pub const SUBJECTS_MAX: usize = 20_000;

/// The most versions of a subject, including those that are not permanently deleted.
pub const VERSIONS_MAX: usize = 1_000;

/// The highest schema id or version. Clients hold both in a signed 32-bit integer.
pub const SCHEMA_NUMBER_MAX: u32 = i32::MAX as u32;

/// What a version or a reference counts towards [`SCHEMAS_BYTES_MAX`], apart from its texts.
const ENTRY_BYTES: usize = 256;

/// A registered schema.
#[derive(Clone, Debug, PartialEq, Eq)]
pub struct StoredSchema {
    /// A hash of the format, the normalized text and the references. Equivalent schemas share it.
    pub guid: u128,
    /// The language of the text.
    pub format: SchemaFormat,
    /// The text.
    pub text: String,
    /// The schemas that the text refers to.
    pub references: Vec<StoredReference>,
}

inventory!(StoredSchema {
    Schemas: guid, format, text, references;
});

impl StoredSchema {
    /// Creates a schema.
    #[must_use]
    pub const fn new(
        guid: u128,
        format: SchemaFormat,
        text: String,
        references: Vec<StoredReference>,
    ) -> Self {
        Self { guid, format, text, references }
    }

    fn bytes(&self) -> usize {
        let references = self.references.iter();
        self.text.len() + references.map(|it| ENTRY_BYTES + it.name.len()).sum::<usize>()
    }
}

/// A reference from one schema to a version of a subject.
#[derive(Clone, Debug, PartialEq, Eq)]
pub struct StoredReference {
    /// The name by which the text refers to it.
    pub name: String,
    /// The subject.
    pub subject: String,
    /// The version.
    pub version: u32,
    /// The version's schema.
    pub id: SchemaId,
}

impl StoredReference {
    /// Creates a reference.
    #[must_use]
    pub const fn new(name: String, subject: String, version: u32, id: SchemaId) -> Self {
        Self { name, subject, version, id }
    }
}

/// One version of a subject.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub struct SubjectVersion {
    /// The schema.
    pub id: SchemaId,
    /// Whether the version is soft-deleted. Its schema can then still be read by id.
    pub is_deleted: bool,
}

inventory!(SubjectVersion {
    Schemas: id;
    SchemaHistory: is_deleted;
});

/// The settings of a subject, or the defaults for all subjects.
#[derive(Clone, Copy, Debug, Default, PartialEq, Eq)]
pub struct SubjectSettings {
    /// The compatibility level, if it is set.
    pub compatibility: Option<Compatibility>,
    /// The mode, if it is set.
    pub mode: Option<RegistryMode>,
}

inventory!(SubjectSettings {
    Schemas: compatibility, mode;
});

/// A subject that has versions or settings.
#[derive(Clone, Debug, Default, PartialEq, Eq)]
pub struct Subject {
    /// The versions, by number.
    pub versions: BTreeMap<u32, SubjectVersion>,
    /// The subject's own settings.
    pub settings: SubjectSettings,
    /// The revision of the tables when the subject last changed.
    pub revision: u64,
}

inventory!(Subject {
    Schemas: revision;
} nested: versions, settings);

impl Subject {
    /// The versions that are not deleted, oldest first.
    pub fn live(&self) -> impl DoubleEndedIterator<Item = (u32, SchemaId)> + '_ {
        let live = self.versions.iter().filter(|(_, version)| !version.is_deleted);
        live.map(|(number, version)| (*number, version.id))
    }
}

/// All schemas and subjects.
///
/// Invariants:
/// - `schemas` has exactly the schemas of all versions, and `uses` indexes those versions.
/// - `by_guid` indexes `schemas`, and `schema_bytes` is the sum of their sizes.
/// - Each reference names a version that exists.
/// - `last_id` never decreases, and no schema has a higher id.
#[derive(Clone, Debug, Default, PartialEq, Eq)]
pub struct SchemaTables {
    schemas: OrdMap<SchemaId, Arc<StoredSchema>>,
    subjects: OrdMap<Arc<str>, Arc<Subject>>,
    uses: OrdSet<(SchemaId, Arc<str>, u32)>,
    by_guid: OrdSet<(u128, SchemaId)>,
    schema_bytes: usize,
    defaults: SubjectSettings,
    last_id: u32,
    /// The number of changes so far.
    pub(crate) revision: u64,
}

inventory!(SchemaTables {
    Schemas: uses, by_guid, schema_bytes, last_id, revision;
} nested: schemas, subjects, defaults);

impl SchemaTables {
    /// Whether the registry has never been changed.
    #[must_use]
    pub const fn is_unused(&self) -> bool {
        self.revision == 0
    }

    /// The highest id that was used or skipped.
    #[must_use]
    pub const fn last_id(&self) -> u32 {
        self.last_id
    }

    /// Looks up a schema by id.
    #[must_use]
    pub fn schema(&self, id: SchemaId) -> Option<&Arc<StoredSchema>> {
        self.schemas.get(&id)
    }

    /// The lowest id of a schema with this GUID.
    #[must_use]
    pub fn id_of(&self, guid: u128) -> Option<SchemaId> {
        self.by_guid
            .range((guid, SchemaId(0))..=(guid, SchemaId(u32::MAX)))
            .next()
            .map(|(_, id)| *id)
    }

    /// All schemas, by id.
    pub fn schemas(&self) -> impl Iterator<Item = (SchemaId, &Arc<StoredSchema>)> {
        self.schemas.iter().map(|(id, schema)| (*id, schema))
    }

    /// Looks up a subject.
    #[must_use]
    pub fn subject(&self, name: &str) -> Option<&Subject> {
        self.subjects.get(name).map(|subject| &**subject)
    }

    /// The subjects whose names sort after `after`.
    pub fn subjects_after(&self, after: &str) -> impl Iterator<Item = (&str, &Subject)> + use<'_> {
        let subjects = self.subjects.range::<_, str>((Bound::Excluded(after), Bound::Unbounded));
        subjects.map(|(name, subject)| (&**name, &**subject))
    }

    /// The subjects and versions that have a schema, including the soft-deleted ones.
    pub fn uses(&self, id: SchemaId) -> impl Iterator<Item = (&str, u32, SubjectVersion)> {
        let uses = self.uses.range((id, Arc::from(""), 0)..).take_while(move |it| it.0 == id);
        uses.map(|(_, name, number)| (&**name, *number, self.subjects[name].versions[number]))
    }

    /// The schemas that refer to a version.
    pub fn referring_to<'a>(
        &'a self,
        subject: &'a str,
        version: u32,
    ) -> impl Iterator<Item = SchemaId> + 'a {
        let refers = move |it: &StoredReference| it.subject == subject && it.version == version;
        self.schemas().filter(move |(_, it)| it.references.iter().any(refers)).map(|(id, _)| id)
    }

    /// The settings that are set for a subject, or the defaults for `None`.
    #[must_use]
    pub fn settings(&self, subject: Option<&str>) -> SubjectSettings {
        let own = |name| self.subject(name).map(|it| it.settings).unwrap_or_default();
        subject.map_or(self.defaults, own)
    }

    /// The effective compatibility level of a subject, or the default for `None`.
    #[must_use]
    pub fn compatibility(&self, subject: Option<&str>) -> Compatibility {
        self.settings(subject).compatibility.or(self.defaults.compatibility).unwrap_or_default()
    }

    /// The effective mode of a subject, or the default for `None`.
    #[must_use]
    pub fn mode(&self, subject: Option<&str>) -> RegistryMode {
        self.settings(subject).mode.or(self.defaults.mode).unwrap_or_default()
    }

    /// The revision of a subject, or 0 if it does not exist.
    #[must_use]
    pub fn revision(&self, subject: &str) -> u64 {
        self.subject(subject).map_or(0, |subject| subject.revision)
    }

    fn bytes(&self) -> usize {
        self.uses.len() * ENTRY_BYTES + self.schema_bytes
    }

    fn insert_schema(&mut self, id: SchemaId, schema: Arc<StoredSchema>) {
        self.schema_bytes += schema.bytes();
        self.by_guid.insert((schema.guid, id));
        let replaced = self.schemas.insert(id, schema);
        assert!(replaced.is_none(), "a new schema has an unused id");
    }

    fn remove_schema(&mut self, id: SchemaId) {
        let Some(schema) = self.schemas.remove(&id) else { return };
        self.schema_bytes -= schema.bytes();
        self.by_guid.remove(&(schema.guid, id));
    }

    /// Leaves the next `count` ids unused.
    pub(crate) fn skip_ids(&mut self, count: u32) {
        self.last_id = self.last_id.saturating_add(count).min(SCHEMA_NUMBER_MAX);
        self.revision += 1;
    }
}
