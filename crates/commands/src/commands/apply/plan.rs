//! The changes that would make the cluster match the files, and their results.

use std::fmt::Display;

use futures_util::future::{FutureExt, LocalBoxFuture};
use tidelog_client::Error;

use super::difference::Difference;
use super::file::Location;
use crate::terminal::{Failure, Outcomes};

/// Something in the files or in the cluster.
#[derive(Clone, Debug)]
pub(super) struct Resource {
    pub(super) kind: &'static str,
    pub(super) name: String,
    /// `None` if no file declares it.
    pub(super) location: Option<Location>,
}

/// The steps in the order in which they must run. None has started.
#[derive(Default)]
pub(super) struct Plan<'a> {
    steps: Vec<Step<'a>>,
    /// The steps of `--prune`, which run last.
    pruning: Vec<Step<'a>>,
    /// The differences that `apply` cannot resolve.
    pub(super) conflicts: Vec<Failure>,
    /// What the steps remove, for the prompt.
    pub(super) removals: Vec<String>,
}

struct Step<'a> {
    resource: Resource,
    differences: Vec<Difference>,
    change: LocalBoxFuture<'a, Result<(), Error>>,
}

/// The results of the changes that `apply` has attempted, both successful and failed.
#[derive(Default)]
pub(super) struct Changes {
    pub(super) differences: Vec<Difference>,
    pub(super) outcomes: Outcomes,
    has_failure: bool,
}

impl Resource {
    pub(super) fn new(kind: &'static str, name: &str, location: &Location) -> Self {
        Self { location: Some(location.clone()), ..Self::undeclared(kind, name) }
    }

    pub(super) fn undeclared(kind: &'static str, name: &str) -> Self {
        Self { kind, name: name.to_owned(), location: None }
    }

    pub(super) fn in_namespace(mut self, namespace: &str) -> Self {
        if !namespace.is_empty() {
            self.name += &format!(" in {namespace}");
        }
        self
    }

    /// The difference between two values of a setting, if there is one.
    pub(super) fn compare(
        &self,
        setting: &str,
        cluster: Option<impl ToString>,
        file: Option<impl ToString>,
    ) -> Option<Difference> {
        let cluster = cluster.map(|value| value.to_string());
        let file = file.map(|value| value.to_string());
        (cluster != file).then(|| Difference::new(self.kind, &self.name, setting, cluster, file))
    }

    /// The difference for a part that only the file has.
    pub(super) fn added(&self, part: impl Display) -> Option<Difference> {
        self.compare(&part.to_string(), Some("absent"), Some("present"))
    }

    /// The difference for a part that only the cluster has.
    pub(super) fn removed(&self, part: impl Display) -> Option<Difference> {
        self.compare(&part.to_string(), Some("present"), Some("absent"))
    }

    /// Names this resource in an error.
    pub(super) fn locate(&self, error: impl Into<Failure>) -> Failure {
        let at = self.location.as_ref().map(|location| format!("{location}: ")).unwrap_or_default();
        error.into().at(|message| format!("{at}{} {}: {message}", self.kind, self.name))
    }

    /// The error for a mistake in the file.
    pub(super) fn invalid(&self, problem: impl Display) -> Failure {
        self.locate(Failure::usage(problem.to_string()))
    }
}

impl<'a> Plan<'a> {
    /// Adds a step if anything differs.
    pub(super) fn add<T>(
        &mut self,
        resource: &Resource,
        differences: impl IntoIterator<Item = Difference>,
        change: impl Future<Output = Result<T, Error>> + 'a,
    ) {
        let differences = Vec::from_iter(differences);
        if !differences.is_empty() {
            self.steps.push(Step {
                resource: resource.clone(),
                differences,
                change: change.map(|result| result.map(drop)).boxed_local(),
            });
        }
    }

    /// Adds a step that removes something.
    pub(super) fn prune<T>(
        &mut self,
        resource: &Resource,
        differences: impl IntoIterator<Item = Difference>,
        change: impl Future<Output = Result<T, Error>> + 'a,
    ) {
        let before = self.steps.len();
        self.add(resource, differences, change);
        self.pruning.extend(self.steps.drain(before..));
    }

    pub(super) fn conflict(&mut self, resource: &Resource, error: impl Into<Failure>) {
        self.conflicts.push(resource.locate(error).next_step("nothing was changed"));
    }

    pub(super) fn differences(&self) -> impl Iterator<Item = Difference> {
        self.steps.iter().chain(&self.pruning).flat_map(|step| step.differences.clone())
    }

    /// Runs all steps. A failed step does not stop the others, but then nothing is pruned: its
    /// replacement may be missing.
    pub(super) async fn run(self, changes: &mut Changes) {
        for step in self.steps {
            step.run(changes).await;
        }
        for step in self.pruning {
            if changes.has_failure {
                let skipped = Failure::new("not pruned, because an earlier change failed");
                changes.record(step.differences, Err(step.resource.locate(skipped)));
            } else {
                step.run(changes).await;
            }
        }
    }
}

impl Step<'_> {
    async fn run(self, changes: &mut Changes) {
        changes.record(
            self.differences,
            self.change.await.map_err(|error| self.resource.locate(error)),
        );
    }
}

impl Changes {
    pub(super) fn record(&mut self, differences: Vec<Difference>, result: Result<(), Failure>) {
        self.differences
            .extend(differences.into_iter().map(|difference| difference.applied(result.is_ok())));
        self.has_failure |= result.is_err();
        self.outcomes.record(result);
    }
}
