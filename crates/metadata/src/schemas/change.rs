//! The changes to schemas and subjects. Each is safe to propose again.

use std::collections::BTreeSet;
use std::sync::Arc;

use tidelog_state::Rejection;
use tidelog_types::ErrorCode;
use tidelog_types::schema::{Compatibility, RegistryMode, SchemaId};

use super::{
    SCHEMA_NUMBER_MAX, SCHEMAS_BYTES_MAX, SUBJECTS_MAX, SchemaTables, StoredSchema, Subject,
    SubjectVersion, VERSIONS_MAX,
};

/// A change to the schema registry. One that names a `revision` is rejected with
/// `CONDITION_FAILED` if the subject has another.
#[derive(Clone, Debug, PartialEq, Eq)]
pub enum SchemaChange {
    /// Adds a version to a subject.
    Register {
        /// The subject.
        subject: String,
        /// The revision that the schema was checked against.
        revision: u64,
        /// The schema.
        schema: StoredSchema,
        /// The id of an imported schema. Otherwise an equivalent schema's id is used, or a new one.
        id: Option<SchemaId>,
        /// The number of an imported version. Otherwise the next one is used.
        version: Option<u32>,
    },
    /// Deletes versions of a subject. It does nothing if they are deleted already.
    Delete {
        /// The subject.
        subject: String,
        /// The revision from which the versions were chosen.
        revision: u64,
        /// The versions.
        versions: BTreeSet<u32>,
        /// Whether to remove the versions, instead of marking them as deleted.
        is_permanent: bool,
    },
    /// Changes a setting of a subject, or its default for `None`.
    Configure(Option<String>, Setting),
}

/// A new value of a setting. `None` removes the setting.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub enum Setting {
    /// The compatibility level.
    Compatibility(Option<Compatibility>),
    /// The mode.
    Mode(Option<RegistryMode>),
}

impl SchemaTables {
    pub(crate) fn check_revision(&self, subject: &str, revision: u64) -> Result<(), Rejection> {
        if self.revision(subject) == revision { Ok(()) } else { Err(changed(subject)) }
    }

    pub(crate) fn register(
        &mut self,
        subject: &str,
        schema: &StoredSchema,
        id: Option<SchemaId>,
        version: Option<u32>,
    ) -> Result<(), Rejection> {
        for reference in &schema.references {
            let mut live = self.subject(&reference.subject).into_iter().flat_map(Subject::live);
            if !live.any(|it| it == (reference.version, reference.id)) {
                return Err(changed(&reference.subject));
            }
        }
        let id = self.store(schema, id)?;
        let (name, entry) = self.subject_mut(subject)?;
        let last = entry.versions.last_key_value().map_or(0, |(number, _)| *number);
        let number = version.unwrap_or(last + 1);
        if entry.versions.contains_key(&number) {
            return Err(taken(format!("subject {subject:?} already has a version {number}")));
        } else if entry.versions.len() >= VERSIONS_MAX || !is_valid_number(number) {
            return Err(at_limit(format!("{VERSIONS_MAX} versions in subject {subject:?}")));
        }
        entry.versions.insert(number, SubjectVersion { id, is_deleted: false });
        self.uses.insert((id, name, number));
        if self.bytes() > SCHEMAS_BYTES_MAX {
            return Err(at_limit(format!("{} MiB of schemas", SCHEMAS_BYTES_MAX >> 20)));
        }
        Ok(())
    }

    /// Returns the schema's id, and adds the schema unless it has one.
    fn store(&mut self, new: &StoredSchema, id: Option<SchemaId>) -> Result<SchemaId, Rejection> {
        let id = id.or_else(|| self.id_of(new.guid)).unwrap_or(SchemaId(self.last_id + 1));
        if !is_valid_number(id.0) {
            return Err(at_limit(format!("{SCHEMA_NUMBER_MAX} schema ids")));
        }
        match self.schema(id) {
            None => self.insert_schema(id, Arc::new(new.clone())),
            Some(known) if known.guid == new.guid => {}
            Some(_) => return Err(taken(format!("a different schema already has the id {id}"))),
        }
        self.last_id = self.last_id.max(id.0);
        Ok(id)
    }

    /// Whether any of the versions is still to be deleted.
    pub(crate) fn has_any(
        &self,
        subject: &str,
        versions: &BTreeSet<u32>,
        is_permanent: bool,
    ) -> bool {
        let find = |number| self.subject(subject)?.versions.get(number);
        versions.iter().filter_map(find).any(|version| is_permanent || !version.is_deleted)
    }

    pub(crate) fn delete(
        &mut self,
        subject: &str,
        versions: &BTreeSet<u32>,
        is_permanent: bool,
    ) -> Result<(), Rejection> {
        for number in versions {
            let (name, entry) = self.subject_mut(subject)?;
            let Some(version) = entry.versions.get_mut(number) else { continue };
            version.is_deleted = true;
            if is_permanent {
                let id = version.id;
                entry.versions.remove(number);
                self.uses.remove(&(id, name, *number));
                if self.uses(id).next().is_none() {
                    self.remove_schema(id);
                }
            }
        }
        self.check_unreferenced(subject, versions, is_permanent)?;
        self.remove_if_empty(subject);
        Ok(())
    }

    /// A soft-deleted schema may refer to soft-deleted versions, but never to removed ones.
    fn check_unreferenced(
        &self,
        subject: &str,
        versions: &BTreeSet<u32>,
        is_permanent: bool,
    ) -> Result<(), Rejection> {
        for (id, schema) in self.schemas() {
            let mut references = schema.references.iter().filter(|it| it.subject == subject);
            if let Some(reference) = references.find(|it| versions.contains(&it.version))
                && self.uses(id).any(|(_, _, it)| is_permanent || !it.is_deleted)
            {
                let message = format!(
                    "schema {id} refers to version {} of subject {subject:?}: first delete the versions that have that schema",
                    reference.version
                );
                return Err(Rejection::new(ErrorCode::InvalidRequest, message));
            }
        }
        Ok(())
    }

    pub(crate) fn configure(
        &mut self,
        subject: Option<&str>,
        setting: Setting,
    ) -> Result<(), Rejection> {
        let settings = match subject {
            Some(name) => &mut self.subject_mut(name)?.1.settings,
            None => &mut self.defaults,
        };
        match setting {
            Setting::Compatibility(level) => settings.compatibility = level,
            Setting::Mode(mode) => settings.mode = mode,
        }
        subject.into_iter().for_each(|name| self.remove_if_empty(name));
        Ok(())
    }

    /// Returns a subject for a change, and creates it if necessary.
    fn subject_mut(&mut self, name: &str) -> Result<(Arc<str>, &mut Subject), Rejection> {
        let name = match self.subjects.get_key_value(name) {
            Some((name, _)) => Arc::clone(name),
            None if self.subjects.len() < SUBJECTS_MAX => name.into(),
            None => return Err(at_limit(format!("{SUBJECTS_MAX} subjects"))),
        };
        let subject = Arc::make_mut(self.subjects.entry(Arc::clone(&name)).or_default());
        subject.revision = self.revision;
        Ok((name, subject))
    }

    fn remove_if_empty(&mut self, name: &str) {
        let is_empty = |it: &Subject| it.versions.is_empty() && it.settings == Default::default();
        if self.subject(name).is_some_and(is_empty) {
            self.subjects.remove(name);
        }
    }
}

pub(super) fn is_valid_number(number: u32) -> bool {
    (1..=SCHEMA_NUMBER_MAX).contains(&number)
}

fn changed(subject: &str) -> Rejection {
    Rejection::new(ErrorCode::ConditionFailed, format!("subject {subject:?} has just changed"))
}

fn taken(message: String) -> Rejection {
    Rejection::new(ErrorCode::DuplicateResource, message)
}

fn at_limit(limit: String) -> Rejection {
    let message = format!("the registry is at its limit of {limit}: delete schemas permanently");
    Rejection::new(ErrorCode::InvalidSchema, message)
}
