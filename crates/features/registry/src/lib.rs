//! The schema registry, for the REST front end and for `SchemaService`.
//!
//! Schemas are part of the cluster's metadata, so every broker can serve them and validate records
//! on its own. The broker that receives a new version parses it and checks its compatibility
//! (`register`), and then proposes it to the controller. It checks again if the subject has changed
//! meanwhile.
//!
//! | Module | Job |
//! |---|---|
//! | `read` | finds subjects, versions and schemas |
//! | `register`, `change` | change the registry |
//! | `parsed` | parses schemas on the blocking threads, and caches them |
//! | `validation` | checks produced records |
//! | `native` | the gRPC calls |
//!
//! Kafka's ACLs have no resource type for subjects. So the ACLs of topic `T` govern the subjects
//! `T-key` and `T-value`, and an application that may use a topic may also use its schemas.
//!
//! # Invariants
//!
//! - The metadata's state machine never parses a schema, and never reuses a schema id.
//! - A broker reports a schema as missing only after it has caught up with the metadata.

// Proving that a future is `Send` walks through openraft's types, which exceeds the default of 128.
#![recursion_limit = "256"]

mod change;
mod error;
pub(crate) mod native;
mod parsed;
mod read;
mod register;
mod rules;
mod service;
pub mod validation;

use std::sync::Arc;

use tidelog_core::Session;
use tidelog_core::auth::{Operation, Resource};
use tidelog_core::features::Internals;
use tidelog_metadata::SchemaTables;
pub use tidelog_metadata::{Setting, StoredReference, StoredSchema, SubjectSettings};
pub use tidelog_schema::{DiffLine, Schema, diff};
use tidelog_types::schema::{SUBJECT_BYTES_MAX, SchemaId};

pub use self::error::{Problem, RegistryError};
pub use self::parsed::ParsedSchemas;
pub use self::read::Deleted;
pub use self::register::Import;
pub use self::rules::has_no_rules;
pub use self::service::RegistryCalls;

type Response<'a, T> = futures_util::future::BoxFuture<'a, Result<T, RegistryError>>;

/// A caller's access to the schema registry.
#[derive(Clone, Copy, Debug)]
pub struct Registry<'a> {
    session: &'a Session,
}

/// A version of a subject.
#[derive(Clone, Debug)]
pub struct Version {
    /// The subject.
    pub subject: String,
    /// The version's number.
    pub number: u32,
    /// Whether the version is soft-deleted.
    pub is_deleted: bool,
    /// The schema's id.
    pub id: SchemaId,
    /// The schema.
    pub schema: Arc<StoredSchema>,
}

impl<'a> Registry<'a> {
    /// Gives the caller of `session` access to the registry.
    #[must_use]
    pub const fn of(session: &'a Session) -> Self {
        Self { session }
    }

    /// Checks a subject's name, and the caller's permission on it.
    fn authorize(&self, operation: Operation, subject: &str) -> Result<(), RegistryError> {
        if !(1..=SUBJECT_BYTES_MAX).contains(&subject.len()) || subject.contains(char::is_control) {
            let message = format!(
                "a subject must have 1 to {SUBJECT_BYTES_MAX} bytes and no control characters"
            );
            return Err(Problem::InvalidSubject.because(message));
        } else if subject.starts_with(":.") {
            return Err(Problem::InvalidSubject.because("Tidelog does not support schema contexts"));
        }
        Ok(self.session.authorize(operation, resource(subject))?)
    }

    fn may_describe(&self, subject: &str) -> bool {
        self.session.may_describe(resource(subject))
    }

    /// The tables as this broker has applied them.
    fn tables(&self) -> Result<Arc<SchemaTables>, RegistryError> {
        self.session.check_login()?;
        Ok(Arc::clone(self.session.core.cluster()?.machine().schemas()))
    }

    /// The tables with every change that was made before the call.
    async fn fresh_tables(&self) -> Result<Arc<SchemaTables>, RegistryError> {
        self.session.core.cluster()?.refresh().await?;
        self.tables()
    }

    /// Runs `find` on the latest tables. Without a metadata quorum, what this broker has is still
    /// served, but nothing is reported as missing.
    async fn read<T>(
        &self,
        find: impl FnOnce(&SchemaTables) -> Result<T, RegistryError>,
    ) -> Result<T, RegistryError> {
        match self.fresh_tables().await {
            Ok(tables) => find(&tables),
            Err(unavailable) => find(&*self.tables()?).map_err(|_| unavailable),
        }
    }
}

/// The topic whose ACLs govern a subject.
pub fn resource(subject: &str) -> Resource<'_> {
    let topic = subject.strip_suffix("-value").or_else(|| subject.strip_suffix("-key"));
    Resource::Topic(topic.filter(|topic| !topic.is_empty()).unwrap_or(subject))
}
