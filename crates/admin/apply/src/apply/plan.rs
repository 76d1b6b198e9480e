//! The changes that would make the cluster match the files, and their order.
//!
//! `apply` can be interrupted after any step. So no state on the way may delete what both the first and the
//! last state keep: everything that protects data is in place before a limit is tightened.

use std::collections::BTreeMap;
use std::fmt::Display;

use futures_util::future::{FutureExt, LocalBoxFuture, TryFutureExt};
use tidelog_client::Error;
use tidelog_client::preview::ChangeSet;
use tidelog_terminal::connection::Risks;
use tidelog_terminal::{Failure, Outcomes};

use super::difference::Difference;
use crate::apply::location::Location;

/// Something in the files or in the cluster.
#[derive(Clone, Debug)]
pub(super) struct Resource {
    pub(super) kind: &'static str,
    pub(super) name: String,
    /// `None` if no file declares it.
    pub(super) location: Option<Location>,
}

/// When a step runs. The steps of one stage run in the order in which they were added.
#[derive(Clone, Copy, Debug, PartialEq, Eq, PartialOrd, Ord)]
pub(super) enum Stage {
    /// Whatever puts nothing at risk.
    Harmless,
    /// New dead-letter targets, whose queues and bindings must exist.
    Redirects,
    /// Topic configs with a risk.
    Topics,
    /// The topic defaults, once no changed topic inherits them.
    Defaults,
    /// Lets those topics inherit the defaults again.
    Unpinning,
    /// Queue limits with a risk. Retention can delete a record that leaves its queue.
    Queues,
    /// Users and ACLs, which can take away the caller's own permissions.
    Access,
    /// New users for existing routes, who need their ACLs.
    RouteUsers,
    Pruning,
    /// New passwords, which can log out the caller.
    Passwords,
}

/// The steps in the order in which they are shown. None has started.
#[derive(Default)]
pub(super) struct Plan<'a> {
    steps: Vec<Step<'a>>,
    /// The steps as the cluster previews them.
    pub(super) changes: ChangeSet,
    /// The differences that `apply` cannot resolve.
    pub(super) conflicts: Vec<Failure>,
    /// What the steps remove, for the prompt.
    pub(super) removals: Vec<String>,
    pub(super) warnings: Vec<String>,
}

struct Step<'a> {
    stage: Stage,
    resource: Resource,
    differences: Vec<Difference>,
    change: LocalBoxFuture<'a, Result<(), Error>>,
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

    pub(super) fn is_at_risk(&self, risks: &Risks) -> bool {
        risks.may_have(|risk| {
            risk.kind == self.kind
                && self.name.starts_with(&risk.name)
                && Self::undeclared(self.kind, &risk.name).in_namespace(&risk.namespace).name
                    == self.name
        })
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
    /// Adds a harmless step if anything differs.
    pub(super) fn add<T: 'a>(
        &mut self,
        resource: &Resource,
        differences: impl IntoIterator<Item = Difference>,
        change: impl Future<Output = Result<T, Error>> + 'a,
    ) {
        self.add_at(Stage::Harmless, resource, differences, change);
    }

    /// Adds a step if anything differs.
    pub(super) fn add_at<T: 'a>(
        &mut self,
        stage: Stage,
        resource: &Resource,
        differences: impl IntoIterator<Item = Difference>,
        change: impl Future<Output = Result<T, Error>> + 'a,
    ) {
        let differences = Vec::from_iter(differences);
        if !differences.is_empty() {
            let change = change.map_ok(drop).boxed_local();
            self.steps.push(Step { stage, resource: resource.clone(), differences, change });
        }
    }

    /// Adds a step that completes an earlier one.
    pub(super) fn follow_up<T: 'a>(
        &mut self,
        stage: Stage,
        resource: &Resource,
        change: impl Future<Output = Result<T, Error>> + 'a,
    ) {
        let change = change.map_ok(drop).boxed_local();
        self.steps.push(Step {
            stage,
            resource: resource.clone(),
            differences: Vec::new(),
            change,
        });
    }

    pub(super) fn append(&mut self, other: Self) {
        self.steps.extend(other.steps);
    }

    pub(super) fn conflict(&mut self, resource: &Resource, error: impl Into<Failure>) {
        self.conflicts.push(resource.locate(error).next_step("nothing was changed"));
    }

    pub(super) fn differences(&self) -> impl Iterator<Item = Difference> {
        let (pruning, others): (Vec<_>, Vec<_>) =
            self.steps.iter().partition(|step| step.stage == Stage::Pruning);
        others.into_iter().chain(pruning).flat_map(|step| step.differences.clone())
    }

    /// Moves the changes of existing queues that have a risk to their stage.
    pub(super) fn postpone_queues(&mut self, risks: &Risks) {
        for step in self
            .steps
            .iter_mut()
            .filter(|step| step.resource.kind == "queue" && step.stage < Stage::Queues)
        {
            let is_new = step.differences.first() == step.resource.added("queue").as_ref();
            if !is_new && step.resource.is_at_risk(risks) {
                step.stage = Stage::Queues;
            }
        }
    }

    /// Runs the steps, and returns their results. After a failure, it runs only those that rely on no other.
    pub(super) async fn run(self) -> (Vec<Difference>, Outcomes) {
        let mut steps = Vec::from_iter(self.steps.into_iter().enumerate());
        steps.sort_by_key(|(_, step)| step.stage);
        let mut shown = BTreeMap::new();
        let mut outcomes = Outcomes::default();
        let mut has_failure = false;
        for (position, Step { stage, resource, differences, change }) in steps {
            let result = if has_failure && !matches!(stage, Stage::Harmless | Stage::Access) {
                let skipped = if stage == Stage::Pruning { "pruned" } else { "changed" };
                Err(Failure::new(format!("not {skipped}, because an earlier change failed")))
            } else {
                change.await.map_err(Failure::from)
            };
            has_failure |= result.is_err();
            let differences =
                differences.into_iter().map(|difference| difference.applied(result.is_ok()));
            shown.insert((stage == Stage::Pruning, position), Vec::from_iter(differences));
            outcomes.record(result.map_err(|failure| resource.locate(failure)));
        }
        (shown.into_values().flatten().collect(), outcomes)
    }
}
