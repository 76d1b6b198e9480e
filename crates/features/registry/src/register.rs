//! Looks up, checks and registers the schemas that clients submit.

use std::sync::Arc;

use tidelog_core::auth::{Operation, Resource};
use tidelog_core::cluster::rejected;
use tidelog_core::features::Internals;
use tidelog_core::limits;
use tidelog_core::security::audit::changes::Change;
use tidelog_core::security::call_limits::Class;
use tidelog_metadata::{
    SCHEMA_NUMBER_MAX, SchemaChange, SchemaTables, StoredReference, StoredSchema,
};
use tidelog_proto::v1;
use tidelog_schema::Schema;
use tidelog_types::FeatureLevel;
use tidelog_types::schema::{RegistryMode, SCHEMA_BYTES_MAX, SchemaFormat, SchemaId};

use crate::change::{Outcome, check_writable};
use crate::read::{existing_versions, version, versions};
use crate::{Deleted, Problem, Registry, RegistryError, Response, Version, parsed};

/// The most incompatibilities that are reported.
const REASONS_MAX: usize = 10;

const REFERENCE_NAME_BYTES_MAX: usize = 1_024;

/// The id and the version that a schema had in another registry.
#[derive(Clone, Copy, Debug, Default, PartialEq, Eq)]
pub struct Import {
    /// The id.
    pub id: Option<SchemaId>,
    /// The version.
    pub version: Option<u32>,
}

/// A submitted schema.
struct Candidate {
    parsed: Arc<Schema>,
    stored: StoredSchema,
}

impl Candidate {
    /// The newest of `versions` that has an equivalent schema.
    fn find_in(&self, versions: Vec<Version>) -> Option<Version> {
        // Compare the texts too, in case a release normalizes them differently.
        let StoredSchema { guid, format, text, references, .. } = &self.stored;
        versions.into_iter().rfind(|Version { schema: it, .. }| {
            it.guid == *guid || (it.format, &it.text, &it.references) == (*format, text, references)
        })
    }

    /// Refuses a schema that may stay in a registry, but may not be added to one.
    fn check_new(&self) -> Result<(), RegistryError> {
        self.parsed.check_new().map_err(|err| Problem::InvalidSchema.because(err.to_string()))
    }
}

impl Registry<'_> {
    /// Finds the version of a subject that has an equivalent schema.
    pub fn look_up<'a>(
        &'a self,
        subject: &'a str,
        schema: &'a v1::Schema,
        deleted: Deleted,
    ) -> Response<'a, Version> {
        Box::pin(async move {
            self.authorize(Operation::Describe, subject)?;
            let _permit = self.session.admit(Class::Schema)?;
            // Serializers look up their schema when they start, even while the controller is down.
            match self.look_up_in(self.tables()?, subject, schema, deleted).await {
                Err(_) => {
                    self.look_up_in(self.fresh_tables().await?, subject, schema, deleted).await
                }
                found => found,
            }
        })
    }

    async fn look_up_in(
        &self,
        tables: Arc<SchemaTables>,
        subject: &str,
        schema: &v1::Schema,
        deleted: Deleted,
    ) -> Result<Version, RegistryError> {
        let versions = existing_versions(&tables, subject, deleted)?;
        let missing =
            || Problem::SchemaNotFound.because(format!("subject {subject:?} has no such schema"));
        self.parse(&tables, schema).await?.find_in(versions).ok_or_else(missing)
    }

    /// Returns why a schema is not compatible with a subject's version `against`, where 0 is the
    /// latest. Without one, it is checked as a registration would be.
    pub fn check<'a>(
        &'a self,
        subject: &'a str,
        schema: &'a v1::Schema,
        against: Option<u32>,
    ) -> Response<'a, Vec<String>> {
        Box::pin(async move {
            self.authorize(Operation::Describe, subject)?;
            let _permit = self.session.admit(Class::Schema)?;
            let tables = self.fresh_tables().await?;
            let earlier = match against {
                // Build tools check the first version of a subject against its "latest".
                Some(0) => Vec::from_iter(versions(&tables, subject, Deleted::Hidden).pop()),
                Some(number) => vec![version(&tables, subject, Some(number), Deleted::Hidden)?],
                None => versions(&tables, subject, Deleted::Hidden),
            };
            let candidate = self.parse(&tables, schema).await?;
            if candidate.find_in(versions(&tables, subject, Deleted::Hidden)).is_none() {
                candidate.check_new()?;
            }
            self.incompatibilities(&tables, subject, &candidate, earlier).await
        })
    }

    /// Adds a version to a subject, or returns the version that has an equivalent schema.
    pub fn register<'a>(
        &'a self,
        subject: &'a str,
        schema: &'a v1::Schema,
        import: Import,
    ) -> Response<'a, Version> {
        Box::pin(async move {
            self.authorize(Operation::Write, subject)?;
            if import.id.is_some() {
                // All subjects take their ids from one counter. Importing a very high id would exhaust it.
                self.session.authorize(Operation::AlterConfigs, Resource::Cluster)?;
            }
            let _permit = self.session.admit(Class::Schema)?;
            let audit = Change::new("RegisterSchema", "Subject", subject, "");
            self.change(audit, |tables| {
                Box::pin(self.plan_registration(tables, subject, schema, import))
            })
            .await
        })
    }

    /// For a backup: adds a version with its id, and with its `number` or else the next one. Returns the number.
    pub(crate) async fn import(
        &self,
        subject: &str,
        schema: &v1::Schema,
        id: SchemaId,
        number: Option<u32>,
    ) -> Result<u32, RegistryError> {
        self.authorize(Operation::Write, subject)?;
        let machine = self.session.core.cluster()?.machine();
        machine.require(FeatureLevel::SAFE_DEFAULTS, "importing a schema").map_err(rejected)?;
        let _permit = self.session.admit(Class::Schema)?;
        let audit = Change::new("RegisterSchema", "Subject", subject, format_args!("id={id}"));
        self.change(audit, |tables| Box::pin(self.plan_import(tables, subject, schema, id, number)))
            .await
    }

    async fn plan_import(
        &self,
        tables: Arc<SchemaTables>,
        subject: &str,
        schema: &v1::Schema,
        id: SchemaId,
        number: Option<u32>,
    ) -> Result<Outcome<u32>, RegistryError> {
        if tables.schema(id).is_none() {
            // As in `register`, a very high id would exhaust the counter of all subjects.
            self.session.authorize(Operation::AlterConfigs, Resource::Cluster)?;
        }
        let all = versions(&tables, subject, Deleted::Included);
        let known = all.iter().rfind(|version| version.id == id).map(|version| version.number);
        let number = number.or(known).unwrap_or(all.last().map_or(1, |last| last.number + 1));
        match self.plan_copy(Arc::clone(&tables), subject, schema, id, number).await? {
            Outcome::Done(()) => Ok(Outcome::Done(number)),
            Outcome::Propose(change) => {
                check_writable(&tables, subject).map(|()| Outcome::Propose(change))
            }
        }
    }

    /// For a mirror: adds a version with its id and number in any mode, unless it is there.
    pub async fn copy(
        &self,
        subject: &str,
        schema: &v1::Schema,
        id: SchemaId,
        number: u32,
    ) -> Result<(), RegistryError> {
        self.authorize(Operation::Write, subject)?;
        let audit = Change::new("RegisterSchema", "Subject", subject, "");
        self.change(audit, |tables| Box::pin(self.plan_copy(tables, subject, schema, id, number)))
            .await
    }

    /// Whether [`Registry::copy`] has nothing to do.
    pub async fn has_copy(
        &self,
        subject: &str,
        schema: &v1::Schema,
        id: SchemaId,
        number: u32,
    ) -> Result<bool, RegistryError> {
        self.authorize(Operation::Write, subject)?;
        Ok(matches!(
            self.plan_copy(self.tables()?, subject, schema, id, number).await?,
            Outcome::Done(())
        ))
    }

    async fn plan_copy(
        &self,
        tables: Arc<SchemaTables>,
        subject: &str,
        schema: &v1::Schema,
        id: SchemaId,
        number: u32,
    ) -> Result<Outcome<()>, RegistryError> {
        let existing = version(&tables, subject, Some(number), Deleted::Included).ok();
        // A deleted version may refer to deleted ones, and then no longer parses.
        if existing.as_ref().is_some_and(|existing| {
            existing.id == id && existing.is_deleted && !schema.references.is_empty()
        }) {
            return Ok(Outcome::Done(()));
        }
        let schema = self.parse(&tables, schema).await?.stored;
        let conflict = match existing {
            _ if tables.schema(id).is_some_and(|stored| stored.guid != schema.guid) => {
                format!("its id {id} names another schema here, so its records would be misread")
            }
            Some(existing) if existing.id == id => return Ok(Outcome::Done(())),
            Some(existing) => format!("it has the id {} here, and {id} at the source", existing.id),
            None => {
                let revision = tables.revision(subject);
                return Ok(Outcome::Propose(SchemaChange::Register {
                    subject: subject.to_owned(),
                    revision,
                    schema,
                    id: Some(id),
                    version: Some(number),
                }));
            }
        };
        Err(Problem::NotPermitted
            .because(format!("{conflict}: delete this cluster's schema permanently")))
    }

    async fn plan_registration(
        &self,
        tables: Arc<SchemaTables>,
        subject: &str,
        schema: &v1::Schema,
        import: Import,
    ) -> Result<Outcome<Version>, RegistryError> {
        let (candidate, live) =
            (self.parse(&tables, schema).await?, versions(&tables, subject, Deleted::Hidden));
        let mut matching = live.clone();
        matching.retain(|it| {
            import.id.is_none_or(|id| id == it.id)
                && import.version.is_none_or(|number| number == it.number)
        });
        if let Some(existing) = candidate.find_in(matching) {
            return Ok(Outcome::Done(existing));
        }
        check_writable(&tables, subject)?;
        check_import(&tables, subject, import)?;
        if import.id.is_none() {
            candidate.check_new()?;
            let reasons = self.incompatibilities(&tables, subject, &candidate, live).await?;
            if !reasons.is_empty() {
                let level = tables.compatibility(Some(subject));
                return Err(Problem::Incompatible.because(format!(
                    "the schema is incompatible with subject {subject:?}, whose compatibility level is {level}: {}",
                    reasons.join("; ")
                )));
            }
        }
        let (subject, revision) = (subject.to_owned(), tables.revision(subject));
        let (schema, Import { id, version }) = (candidate.stored, import);
        Ok(Outcome::Propose(SchemaChange::Register { subject, revision, schema, id, version }))
    }

    async fn parse(
        &self,
        tables: &Arc<SchemaTables>,
        schema: &v1::Schema,
    ) -> Result<Candidate, RegistryError> {
        let invalid = |message: String| Problem::InvalidSchema.because(message);
        if schema.text.len() > SCHEMA_BYTES_MAX {
            return Err(invalid(format!(
                "the schema has {} bytes, but the limit is {SCHEMA_BYTES_MAX}",
                schema.text.len()
            )));
        } else if schema.references.len() > limits::SCHEMA_DEPENDENCIES_MAX {
            return Err(invalid(format!(
                "a schema can have at most {} references",
                limits::SCHEMA_DEPENDENCIES_MAX
            )));
        }
        let format = match schema.format.as_str() {
            "" => SchemaFormat::default(),
            name => name.parse().map_err(|err| invalid(format!("{err}")))?,
        };
        let references = schema.references.iter().map(|it| self.resolve(tables, format, it));
        let references = references.collect::<Result<Vec<_>, _>>()?;
        let (tables, text) = (Arc::clone(tables), schema.text.clone());
        parsed::run(&self.session.core, move |_| {
            let parsed =
                parsed::parse(format, &text, &parsed::dependencies(&tables, &references)?)?;
            let guid = parsed::guid(&parsed, &references);
            let stored = StoredSchema::new(guid, format, parsed.text().to_owned(), references);
            Ok(Candidate { parsed: Arc::new(parsed), stored })
        })
        .await
    }

    fn resolve(
        &self,
        tables: &SchemaTables,
        format: SchemaFormat,
        reference: &v1::SchemaReference,
    ) -> Result<StoredReference, RegistryError> {
        let v1::SchemaReference { name, subject, version: number } = reference;
        let invalid = |why: &str| {
            Problem::InvalidSchema.because(format!("reference {:?}: {why}", format!("{name:.200}")))
        };
        if !(1..=REFERENCE_NAME_BYTES_MAX).contains(&name.len()) {
            return Err(invalid(&format!(
                "its name must have 1 to {REFERENCE_NAME_BYTES_MAX} bytes"
            )));
        }
        self.authorize(Operation::Describe, subject)?;
        let found = version(tables, subject, Some(*number).filter(|it| *it > 0), Deleted::Hidden);
        let found = found.map_err(|it| invalid(&it.error.message))?;
        if found.schema.format != format {
            return Err(invalid(&format!("it is a {} schema, not {format}", found.schema.format)));
        }
        Ok(StoredReference::new(name.clone(), subject.clone(), found.number, found.id))
    }

    /// Checks the candidate against the last of `earlier`, or against all for a transitive level.
    async fn incompatibilities(
        &self,
        tables: &Arc<SchemaTables>,
        subject: &str,
        candidate: &Candidate,
        earlier: Vec<Version>,
    ) -> Result<Vec<String>, RegistryError> {
        let (level, mut reasons) = (tables.compatibility(Some(subject)), Vec::new());
        let count = if level.is_transitive() { earlier.len() } else { 1 };
        // One step per version, so that other calls get their turn in between.
        for Version { number, schema, .. } in earlier.into_iter().rev().take(count) {
            let (tables, new) = (Arc::clone(tables), Arc::clone(&candidate.parsed));
            let found = parsed::run(&self.session.core, move |cache| {
                Ok(new.check(&*cache.get(&tables, &schema)?, level))
            });
            reasons.extend(found.await?.iter().map(|it| format!("version {number}: {it}")));
            if reasons.len() >= REASONS_MAX {
                reasons.truncate(REASONS_MAX);
                break;
            }
        }
        Ok(reasons)
    }
}

fn check_import(tables: &SchemaTables, subject: &str, import: Import) -> Result<(), RegistryError> {
    let mut numbers = import.id.map(|id| id.0).into_iter().chain(import.version);
    let problem = match (tables.mode(Some(subject)), import) {
        _ if numbers.any(|it| !(1..=SCHEMA_NUMBER_MAX).contains(&it)) => {
            "takes only ids and versions from 1 to 2^31 - 1"
        }
        (RegistryMode::Import, Import { id: None, .. }) => {
            "is in mode IMPORT, so a schema needs an id"
        }
        (RegistryMode::Import, _) | (_, Import { id: None, version: None }) => return Ok(()),
        _ => "is not in mode IMPORT, so a schema cannot have an id or a version",
    };
    Err(Problem::NotPermitted.because(format!("subject {subject:?} {problem}")))
}
