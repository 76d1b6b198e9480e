//! Proposes changes to the registry: the loop that all changes share, deletions, and settings.

use std::collections::BTreeSet;
use std::future::ready;
use std::sync::Arc;

use tidelog_core::auth::{Operation, Resource};
use tidelog_core::cluster::rejected;
use tidelog_core::features::Internals;
use tidelog_core::security::audit::changes::Change;
use tidelog_core::{Error, limits};
use tidelog_metadata::{Command, SchemaChange, SchemaTables, Setting};
use tidelog_types::schema::RegistryMode;
use tidelog_types::{ErrorCode, Tree};
use tokio::time::{Instant, timeout_at};
use tracing::info;

use crate::error::version_not_found;
use crate::read::existing_versions;
use crate::{Deleted, Problem, Registry, RegistryError, Response};

/// What a request needs, given the current tables.
pub(crate) enum Outcome<T> {
    /// The tables are as the request wants them.
    Done(T),
    Propose(SchemaChange),
}

impl Registry<'_> {
    /// Proposes what `plan` asks for, until the plan is done. Planning again also covers a change by
    /// another client in between, and a lost response from the controller.
    pub(crate) async fn change<'a, T>(
        &self,
        audit: Change,
        plan: impl Fn(Arc<SchemaTables>) -> Response<'a, Outcome<T>>,
    ) -> Result<T, RegistryError> {
        let deadline = Instant::now() + limits::ADMIN_TIMEOUT_DEFAULT;
        let run = async {
            let mut tables = self.fresh_tables().await;
            loop {
                // Without a metadata quorum, a request that needs no change still succeeds.
                let known = tables.clone().or_else(|_| self.tables())?;
                match plan(known).await {
                    Ok(Outcome::Done(result)) => return Ok(result),
                    Ok(Outcome::Propose(change)) if tables.is_ok() => {
                        self.propose(&audit, change, deadline).await?
                    }
                    Err(refused) if tables.is_ok() => return Err(refused),
                    _ => return Err(tables.expect_err("the other cases are handled above")),
                }
                tables = self.fresh_tables().await;
            }
        };
        let timed_out =
            |_| Error::new(ErrorCode::RequestTimedOut, "timed out changing the schema registry");
        timeout_at(deadline, run).await.map_err(timed_out)?
    }

    /// Also succeeds if the subject has changed since `change` was planned.
    async fn propose(
        &self,
        audit: &Change,
        change: SchemaChange,
        deadline: Instant,
    ) -> Result<(), RegistryError> {
        let (cluster, command) = (self.session.core.cluster()?, Command::ChangeSchemas { change });
        cluster.machine().permits(&command).map_err(rejected)?;
        let Err(error) =
            self.session.audited([audit.clone()], cluster.propose(&command, deadline)).await
        else {
            info!(action = audit.action, resource = ?audit.resource, "changed the schema registry");
            return Ok(());
        };
        Err(match error.error_code() {
            Ok(ErrorCode::ConditionFailed) => return Ok(()),
            Ok(ErrorCode::InvalidRequest) => Problem::Referenced.because(error.message),
            Ok(ErrorCode::InvalidSchema | ErrorCode::DuplicateResource) => {
                Problem::NotPermitted.because(error.message)
            }
            _ => error.into(),
        })
    }

    /// Deletes one version of a subject, or all for `None`, and returns their numbers. Only versions
    /// that are soft-deleted can be deleted permanently.
    pub fn delete<'a>(
        &'a self,
        subject: &'a str,
        number: Option<u32>,
        is_permanent: bool,
    ) -> Response<'a, Vec<u32>> {
        Box::pin(async move {
            self.authorize(Operation::Delete, subject)?;
            let versions = deletable(&*self.fresh_tables().await?, subject, number, is_permanent)?;
            let detail =
                format!("versions {versions:?}{}", if is_permanent { ", permanently" } else { "" });
            let plan = |tables: Arc<SchemaTables>| -> Response<'_, _> {
                let is_left = |number: &u32| {
                    let version = tables.subject(subject).and_then(|it| it.versions.get(number));
                    version.is_some_and(|it| it.is_deleted == is_permanent)
                };
                let left = BTreeSet::from_items(versions.iter().copied().filter(is_left));
                let (subject, revision) = (subject.to_owned(), tables.revision(subject));
                Box::pin(ready(Ok(match left.is_empty() {
                    true => Outcome::Done(()),
                    false => Outcome::Propose(SchemaChange::Delete {
                        subject,
                        revision,
                        versions: left,
                        is_permanent,
                    }),
                })))
            };
            self.change(Change::new("DeleteSchemas", "Subject", subject, detail), plan).await?;
            Ok(versions)
        })
    }

    /// Changes a setting of a subject, or its default for `None`. Without `force`, mode `IMPORT` is
    /// refused if there are schemas already.
    pub fn configure<'a>(
        &'a self,
        subject: Option<&'a str>,
        setting: Setting,
        force: bool,
    ) -> Response<'a, ()> {
        Box::pin(async move {
            let detail = format!("{setting:?}");
            let audit = match subject {
                Some(subject) => {
                    self.authorize(Operation::AlterConfigs, subject)?;
                    Change::new("ConfigureSchemas", "Subject", subject, detail)
                }
                None => {
                    self.session.authorize(Operation::AlterConfigs, Resource::Cluster)?;
                    Change::cluster("ConfigureSchemas", detail)
                }
            };
            let tables = self.fresh_tables().await?;
            let mut affected =
                tables.subjects_after("").filter(|it| subject.is_none_or(|name| name == it.0));
            let starts_import = setting == Setting::Mode(Some(RegistryMode::Import))
                && tables.mode(subject) != RegistryMode::Import;
            if starts_import && !force && affected.any(|(_, it)| it.live().next().is_some()) {
                return Err(Problem::NotPermitted
                    .because("there are schemas already, so mode IMPORT needs `force`"));
            } else if let (Setting::Compatibility(_), Some(subject)) = (setting, subject) {
                check_writable(&tables, subject)?;
            }
            let change = SchemaChange::Configure(subject.map(str::to_owned), setting);
            self.propose(&audit, change, Instant::now() + limits::ADMIN_TIMEOUT_DEFAULT).await
        })
    }
}

pub(crate) fn check_writable(tables: &SchemaTables, subject: &str) -> Result<(), RegistryError> {
    match tables.mode(Some(subject)) {
        RegistryMode::ReadOnly => {
            Err(Problem::NotPermitted.because(format!("subject {subject:?} is in mode READONLY")))
        }
        _ => Ok(()),
    }
}

/// The versions that a deletion applies to.
fn deletable(
    tables: &SchemaTables,
    subject: &str,
    number: Option<u32>,
    is_permanent: bool,
) -> Result<Vec<u32>, RegistryError> {
    let mut versions = existing_versions(tables, subject, Deleted::Included)?;
    versions.retain(|it| number.is_none_or(|number| it.number == number));
    check_writable(tables, subject)?;
    let (what, problems) = match number {
        Some(number) if versions.is_empty() => return Err(version_not_found(subject, number)),
        Some(number) => (
            format!("version {number} of subject {subject:?}"),
            [Problem::VersionNotDeleted, Problem::VersionDeleted],
        ),
        None => {
            (format!("subject {subject:?}"), [Problem::SubjectNotDeleted, Problem::SubjectDeleted])
        }
    };
    match (is_permanent, versions.iter().any(|it| !it.is_deleted)) {
        (true, true) => Err(problems[0]
            .because(format!("{what} must be soft-deleted before it can be deleted permanently"))),
        (false, false) => {
            Err(problems[1].because(format!("{what} is deleted already, but not permanently")))
        }
        _ => Ok(versions
            .iter()
            .filter(|it| it.is_deleted == is_permanent)
            .map(|it| it.number)
            .collect()),
    }
}
