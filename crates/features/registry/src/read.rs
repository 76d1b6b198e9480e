//! Finds subjects, versions and schemas.

use std::sync::Arc;

use bytes::Bytes;
use futures_util::future::{BoxFuture, FutureExt};
use tidelog_core::auth::{Operation, Resource};
use tidelog_core::security::call_limits::Class;
use tidelog_metadata::{SchemaTables, StoredSchema, SubjectSettings};
use tidelog_schema::{Encoder, Schema};
use tidelog_types::schema::{Compatibility, RecordPart, RegistryMode, SchemaId};

use crate::error::{subject_not_found, version_not_found};
use crate::{Problem, Registry, RegistryError, Response, Version, parsed};

/// The settings that are set for a subject or the cluster, and the effective level and mode.
type Settings = (SubjectSettings, Compatibility, RegistryMode);

/// Whether a read includes soft-deleted versions.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub enum Deleted {
    /// It does not.
    Hidden,
    /// It does.
    Included,
}

impl Registry<'_> {
    /// All versions of the subjects that start with `prefix` and that the caller may describe.
    pub fn list<'a>(&'a self, prefix: &'a str, deleted: Deleted) -> Response<'a, Vec<Version>> {
        Box::pin(self.read(move |tables| {
            let names = tables.subjects_after("").map(|(name, _)| name);
            let names = names.filter(|name| name.starts_with(prefix) && self.may_describe(name));
            Ok(names.flat_map(|name| versions(tables, name, deleted)).collect())
        }))
    }

    /// The versions of a subject, oldest first. There is at least one.
    pub fn versions<'a>(
        &'a self,
        subject: &'a str,
        deleted: Deleted,
    ) -> Response<'a, Vec<Version>> {
        Box::pin(async move {
            self.authorize(Operation::Describe, subject)?;
            self.read(|tables| existing_versions(tables, subject, deleted)).await
        })
    }

    /// One version of a subject, or the latest for `None`.
    pub fn version<'a>(
        &'a self,
        subject: &'a str,
        number: Option<u32>,
        deleted: Deleted,
    ) -> Response<'a, Version> {
        Box::pin(async move {
            self.authorize(Operation::Describe, subject)?;
            self.read(|tables| version(tables, subject, number, deleted)).await
        })
    }

    /// The versions that have a schema and that the caller may describe, including the soft-deleted
    /// ones. There is at least one.
    pub fn uses(&self, id: SchemaId) -> Response<'_, Vec<Version>> {
        Box::pin(async move {
            // A schema never changes, so this broker's copy serves consumers without the controller.
            match self.uses_in(&*self.tables()?, id) {
                Err(_) => self.uses_in(&*self.fresh_tables().await?, id),
                found => found,
            }
        })
    }

    /// Like [`Registry::uses`], for a schema's GUID.
    pub fn uses_of_guid(&self, guid: u128) -> Response<'_, Vec<Version>> {
        Box::pin(self.read(move |tables| {
            let found = tables.id_of(guid).and_then(|id| Some((id, tables.schema(id)?)));
            let missing = || Problem::SchemaNotFound.because("no schema has this GUID");
            self.uses_in(tables, found.ok_or_else(missing)?.0)
        }))
    }

    fn uses_in(&self, tables: &SchemaTables, id: SchemaId) -> Result<Vec<Version>, RegistryError> {
        let missing = || Problem::SchemaNotFound.because(format!("no schema has the id {id}"));
        let (schema, mut uses) = (tables.schema(id).ok_or_else(missing)?, Vec::new());
        for (subject, number, it) in tables.uses(id).filter(|it| self.may_describe(it.0)) {
            let (subject, schema) = (subject.to_owned(), Arc::clone(schema));
            uses.push(Version { subject, number, is_deleted: it.is_deleted, id, schema });
        }
        // The caller did not name a subject, so the error must not name one either.
        let Some(first) = uses.first() else {
            let message =
                format!("not authorized: the caller may describe no subject that has schema {id}");
            return Err(tidelog_core::Error::new(
                tidelog_types::ErrorCode::TopicAuthorizationFailed,
                message,
            )
            .into());
        };
        self.authorize(Operation::Describe, &first.subject)?;
        Ok(uses)
    }

    /// The ids of the schemas that refer to a version, as far as the caller may describe them.
    pub fn referring_to(&self, version: &Version) -> Result<Vec<SchemaId>, RegistryError> {
        let tables = self.tables()?;
        let is_visible = |id: &_| {
            tables.uses(*id).any(|(name, _, it)| !it.is_deleted && self.may_describe(name))
        };
        Ok(tables.referring_to(&version.subject, version.number).filter(is_visible).collect())
    }

    /// The settings of a subject, or the defaults for `None`.
    pub fn settings<'a>(&'a self, subject: Option<&'a str>) -> Response<'a, Settings> {
        let operation = subject.map_or(Operation::DescribeConfigs, |_| Operation::Describe);
        Box::pin(self.read_settings(subject, operation))
    }

    /// Like [`Self::settings`], but requires the `AlterConfigs` permission instead of `Describe` or
    /// `DescribeConfigs`. Use it for the response to a change.
    pub fn settings_to_change<'a>(&'a self, subject: Option<&'a str>) -> Response<'a, Settings> {
        Box::pin(self.read_settings(subject, Operation::AlterConfigs))
    }

    async fn read_settings(
        &self,
        subject: Option<&str>,
        operation: Operation,
    ) -> Result<Settings, RegistryError> {
        match subject {
            Some(subject) => self.authorize(operation, subject)?,
            None => self.session.authorize(operation, Resource::Cluster)?,
        }
        self.read(|it| Ok((it.settings(subject), it.compatibility(subject), it.mode(subject))))
            .await
    }

    /// Decodes a key or a value as JSON. Returns `None` unless it conforms to a schema that this broker
    /// knows, in a subject of one of `topics` that the caller may describe.
    pub fn decode<'a>(
        &'a self,
        topics: &'a [String],
        part: RecordPart,
        bytes: &'a Bytes,
    ) -> BoxFuture<'a, Option<(Version, String)>> {
        Box::pin(async move {
            let (id, payload) = SchemaId::split_prefix(bytes)?;
            let uses = self.uses_in(&*self.tables().ok()?, id).ok()?;
            let version = uses.into_iter().find(|version| {
                topics.iter().any(|topic| part.has_subject(topic, &version.subject))
            })?;
            let payload = bytes.slice_ref(payload);
            let json = self.with_parsed(&version.schema, move |schema| schema.decode(&payload));
            let json = json.await.ok()?.ok()?;
            Some((version, json))
        })
    }

    /// Waits until this broker has all earlier changes, if the controller can be reached.
    pub fn catch_up(&self) -> BoxFuture<'_, ()> {
        Box::pin(self.fresh_tables().map(drop))
    }

    /// Encodes JSON with the latest version of a subject, and puts the schema's id before it. `message`
    /// names a Protobuf message other than the first.
    pub fn encode<'a>(
        &'a self,
        subject: &'a str,
        message: Option<String>,
        json: Bytes,
    ) -> Response<'a, Bytes> {
        Box::pin(async move {
            let Version { id, schema, .. } = self.version(subject, None, Deleted::Hidden).await?;
            let _permit = self.session.admit(Class::Schema)?;
            let dependencies = parsed::dependencies(&*self.tables()?, &schema.references)?;
            let context = format!("cannot encode the JSON for subject {subject:?}");
            parsed::run(&self.session.core, move |_| {
                let refuse =
                    |cause: String| tidelog_core::request::invalid(format!("{context}: {cause}"));
                let encoder =
                    Encoder::new(schema.format, &schema.text, &dependencies, message.as_deref())
                        .map_err(|err| refuse(err.to_string()))?;
                Ok(id.prefix(&encoder.encode(&json).map_err(|err| refuse(err.to_string()))?).into())
            })
            .await
        })
    }

    /// Runs `work` on a parsed schema, on a thread where it may take long.
    pub fn with_parsed<'a, T: Send + 'static>(
        &'a self,
        schema: &'a Arc<StoredSchema>,
        work: impl FnOnce(&Schema) -> T + Send + 'static,
    ) -> Response<'a, T> {
        let schema = Arc::clone(schema);
        Box::pin(async move {
            let tables = self.tables()?;
            parsed::run(&self.session.core, move |cache| Ok(work(&*cache.get(&tables, &schema)?)))
                .await
        })
    }
}

pub(crate) fn versions(tables: &SchemaTables, subject: &str, deleted: Deleted) -> Vec<Version> {
    let all = tables.subject(subject).into_iter().flat_map(|it| &it.versions);
    let shown = all.filter(|(_, it)| deleted == Deleted::Included || !it.is_deleted);
    shown
        .map(|(number, it)| Version {
            subject: subject.to_owned(),
            number: *number,
            is_deleted: it.is_deleted,
            id: it.id,
            schema: Arc::clone(tables.schema(it.id).expect("every version has a schema")),
        })
        .collect()
}

pub(crate) fn existing_versions(
    tables: &SchemaTables,
    subject: &str,
    deleted: Deleted,
) -> Result<Vec<Version>, RegistryError> {
    Some(versions(tables, subject, deleted))
        .filter(|it| !it.is_empty())
        .ok_or_else(|| subject_not_found(subject))
}

pub(crate) fn version(
    tables: &SchemaTables,
    subject: &str,
    number: Option<u32>,
    deleted: Deleted,
) -> Result<Version, RegistryError> {
    let mut versions = existing_versions(tables, subject, deleted)?.into_iter();
    let found = versions.rfind(|it| number.is_none_or(|number| it.number == number));
    found.ok_or_else(|| version_not_found(subject, number.unwrap_or_default()))
}
