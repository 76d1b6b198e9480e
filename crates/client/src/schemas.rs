//! The schema registry: registers, reads and deletes schemas, and sets compatibility levels.
//!
//! To encode and decode records with registered schemas, use [`crate::typed::Registry`].

use std::sync::Arc;
use std::time::Duration;

use tidelog_proto::v1;
use tidelog_proto::v1::schema_service_client::SchemaServiceClient;
pub use tidelog_types::schema::{Compatibility, RegistryMode, SchemaFormat, SchemaId};

use crate::cluster::{ANY_BROKER, Cluster, PreferredBroker, Timeouts, call};
use crate::{Client, Error};

/// A little longer than a broker works on a change.
const BROKER_TIMEOUT: Duration = Duration::from_secs(11);

/// The client of the schema registry, from [`Client::schemas`]. It is cheap to clone.
#[derive(Clone, Debug)]
pub struct Schemas {
    cluster: Arc<Cluster>,
    preferred: Arc<PreferredBroker>,
}

/// A schema's source.
#[derive(Clone, Debug, PartialEq, Eq)]
#[non_exhaustive]
pub struct Schema {
    /// The language of the text.
    pub format: SchemaFormat,
    /// The text.
    pub text: String,
    /// For each schema that the text refers to: the name that it uses, the subject and the version.
    pub references: Vec<(String, String, u32)>,
}

impl Schema {
    /// Creates a schema without references.
    pub fn new(format: SchemaFormat, text: impl Into<String>) -> Self {
        Self { format, text: text.into(), references: Vec::new() }
    }

    /// Adds a reference. `name` is the Avro type's full name, the URL of a `$ref`, or the path of an
    /// import. Version 0 is the latest.
    #[must_use]
    pub fn reference(
        mut self,
        name: impl Into<String>,
        subject: impl Into<String>,
        version: u32,
    ) -> Self {
        self.references.push((name.into(), subject.into(), version));
        self
    }
}

/// A schema in the registry.
#[derive(Clone, Debug, PartialEq, Eq)]
#[non_exhaustive]
pub struct Registered {
    /// The id.
    pub id: SchemaId,
    /// The version in the subject, or `None` if the schema was read by id.
    pub version: Option<u32>,
    /// The schema.
    pub schema: Schema,
    /// The name and the text of each schema that it refers to, directly or not. Each follows those
    /// that it needs.
    pub dependencies: Vec<(String, String)>,
    /// The subject that it was read from. If it was read by id, all subjects that have it and that the
    /// client may describe.
    pub subjects: Vec<String>,
}

/// A subject that has versions.
#[derive(Clone, Debug, PartialEq, Eq)]
#[non_exhaustive]
pub struct Subject {
    /// The name.
    pub name: String,
    /// The versions, oldest first.
    pub versions: Vec<u32>,
    /// The id of the latest version.
    pub id: SchemaId,
    /// The format of the latest version.
    pub format: SchemaFormat,
    /// The effective compatibility level.
    pub compatibility: Compatibility,
}

/// A change to a setting. `None` removes the setting, so that its default applies.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
#[non_exhaustive]
pub enum Setting {
    /// The compatibility level.
    Compatibility(Option<Compatibility>),
    /// The mode.
    Mode(Option<RegistryMode>),
}

impl Client {
    /// Returns the client of the schema registry.
    #[must_use]
    pub fn schemas(&self) -> Schemas {
        Schemas { cluster: Arc::clone(self.cluster()), preferred: Arc::default() }
    }
}

macro_rules! request {
    ($schemas:expr, $method:ident, $request:expr) => {{
        let timeouts =
            Timeouts { per_broker: BROKER_TIMEOUT, total: $schemas.cluster.request_timeout() };
        call!(
            $schemas.cluster,
            &$schemas.preferred,
            timeouts,
            SchemaServiceClient::$method,
            $request
        )
    }};
}

impl Schemas {
    /// Adds a version to a subject, unless it has an equivalent schema. Returns the id and the version.
    ///
    /// # Errors
    /// `INVALID_SCHEMA`, or `INCOMPATIBLE_SCHEMA` with the fields and the rules that they break.
    pub async fn register(&self, subject: &str, schema: &Schema) -> Result<(SchemaId, u32), Error> {
        let response = self.submit(subject, schema, false).await?;
        Ok((SchemaId(response.id), response.version))
    }

    /// Adds a schema from another registry to a subject, with its id, and with its `version` or else the next
    /// one. Returns the version. Compatibility is not checked. It needs feature level 27.
    ///
    /// # Errors
    /// If the id or the version names another schema. A new id needs `AlterConfigs` on the cluster.
    pub async fn import(
        &self,
        subject: &str,
        schema: &Schema,
        id: SchemaId,
        version: Option<u32>,
    ) -> Result<u32, Error> {
        let request = v1::RegisterSchemaRequest {
            id: id.0,
            version: version.unwrap_or(0),
            ..registration(subject, schema)
        };
        let response = request!(self, register_schema, request).await?;
        if response.id != id.0 {
            return Err(Error::protocol(ANY_BROKER, "it has given the schema another id"));
        }
        Ok(response.version)
    }

    /// Checks that [`Schemas::register`] would accept a schema.
    ///
    /// # Errors
    /// As for [`Schemas::register`].
    pub async fn check(&self, subject: &str, schema: &Schema) -> Result<(), Error> {
        self.submit(subject, schema, true).await.map(drop)
    }

    /// Like [`Schemas::check`], and returns the subject's version that has an equivalent schema, if any.
    ///
    /// # Errors
    /// As for [`Schemas::register`].
    pub async fn find(&self, subject: &str, schema: &Schema) -> Result<Option<u32>, Error> {
        Ok(Some(self.submit(subject, schema, true).await?.version).filter(|version| *version > 0))
    }

    async fn submit(
        &self,
        subject: &str,
        schema: &Schema,
        validate_only: bool,
    ) -> Result<v1::RegisterSchemaResponse, Error> {
        let request = v1::RegisterSchemaRequest { validate_only, ..registration(subject, schema) };
        request!(self, register_schema, request).await
    }

    /// Returns a version of a subject, or the latest for `None`.
    ///
    /// # Errors
    /// `RESOURCE_NOT_FOUND` if it does not exist.
    pub async fn version(&self, subject: &str, version: Option<u32>) -> Result<Registered, Error> {
        self.get(v1::GetSchemaRequest {
            id: 0,
            subject: subject.to_owned(),
            version: version.unwrap_or(0),
        })
        .await
    }

    /// Returns the schema with this id.
    ///
    /// # Errors
    /// `RESOURCE_NOT_FOUND` if it does not exist.
    pub async fn by_id(&self, id: SchemaId) -> Result<Registered, Error> {
        self.get(v1::GetSchemaRequest { id: id.0, ..Default::default() }).await
    }

    async fn get(&self, request: v1::GetSchemaRequest) -> Result<Registered, Error> {
        let response = request!(self, get_schema, request).await?;
        let v1::Schema { format, text, references } = response.schema.unwrap_or_default();
        let references =
            references.into_iter().map(|it| (it.name, it.subject, it.version)).collect();
        Ok(Registered {
            id: SchemaId(response.id),
            version: Some(response.version).filter(|it| *it > 0),
            schema: Schema { format: word(&format)?, text, references },
            dependencies: response.dependencies.into_iter().map(|it| (it.name, it.text)).collect(),
            subjects: response.subjects,
        })
    }

    /// Lists the subjects that the client may describe, sorted by name.
    ///
    /// # Errors
    /// If no broker responds in time.
    pub async fn subjects(&self) -> Result<Vec<Subject>, Error> {
        let mut subjects = Vec::<Subject>::new();
        loop {
            let after = subjects.last().map(|it| it.name.clone()).unwrap_or_default();
            let page =
                request!(self, list_subjects, v1::ListSubjectsRequest { after }).await?.subjects;
            if page.is_empty() {
                return Ok(subjects);
            }
            for v1::SubjectSummary { name, versions, id, format, compatibility } in page {
                let (format, compatibility) = (word(&format)?, word(&compatibility)?);
                subjects.push(Subject { name, versions, id: SchemaId(id), format, compatibility });
            }
        }
    }

    /// Deletes a version of a subject, or all for `None`, and returns their numbers. Their schemas can
    /// still be read by id.
    ///
    /// # Errors
    /// If they are deleted already, or another schema refers to one of them.
    pub async fn delete(&self, subject: &str, version: Option<u32>) -> Result<Vec<u32>, Error> {
        self.remove(subject, version, false).await
    }

    /// Permanently removes soft-deleted versions. Their records can then no longer be decoded.
    ///
    /// # Errors
    /// If they are not deleted yet, or another schema refers to one of them.
    pub async fn delete_permanently(
        &self,
        subject: &str,
        version: Option<u32>,
    ) -> Result<Vec<u32>, Error> {
        self.remove(subject, version, true).await
    }

    async fn remove(
        &self,
        subject: &str,
        version: Option<u32>,
        permanent: bool,
    ) -> Result<Vec<u32>, Error> {
        let request = v1::DeleteSubjectRequest {
            subject: subject.to_owned(),
            version: version.unwrap_or(0),
            permanent,
        };
        Ok(request!(self, delete_subject, request).await?.versions)
    }

    /// Changes settings of a subject, or their defaults for `None`. Returns the effective settings.
    ///
    /// # Errors
    /// If the client lacks the permission, or no broker responds in time.
    pub async fn configure(
        &self,
        subject: Option<&str>,
        changes: &[Setting],
    ) -> Result<(Compatibility, RegistryMode), Error> {
        let mut request = v1::ConfigureSubjectRequest {
            subject: subject.unwrap_or_default().to_owned(),
            ..Default::default()
        };
        for change in changes {
            match change {
                Setting::Compatibility(it) => {
                    request.compatibility = Some(it.map_or("", Compatibility::name).to_owned())
                }
                Setting::Mode(it) => {
                    request.mode = Some(it.map_or("", RegistryMode::name).to_owned())
                }
            }
        }
        let response = request!(self, configure_subject, request).await?;
        Ok((word(&response.compatibility)?, word(&response.mode)?))
    }
}

fn registration(subject: &str, schema: &Schema) -> v1::RegisterSchemaRequest {
    let references = schema
        .references
        .iter()
        .cloned()
        .map(|(name, subject, version)| v1::SchemaReference { name, subject, version });
    let schema = v1::Schema {
        format: schema.format.to_string(),
        text: schema.text.clone(),
        references: references.collect(),
    };
    v1::RegisterSchemaRequest {
        subject: subject.to_owned(),
        schema: Some(schema),
        ..Default::default()
    }
}

fn word<T: std::str::FromStr<Err: ToString>>(text: &str) -> Result<T, Error> {
    text.parse().map_err(|err: T::Err| Error::protocol(ANY_BROKER, err.to_string()))
}
