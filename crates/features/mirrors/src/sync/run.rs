//! One step of one pass: makes its changes, and collects what it leaves out.

use std::collections::{BTreeMap, BTreeSet};
use std::fmt::Display;
use std::sync::Mutex;

use futures_util::future::BoxFuture;
use tidelog_core::Error;
use tidelog_metadata::{Ledger, Section};
use tidelog_types::Tree;
use tidelog_types::inventory::Kind;
use tidelog_types::sync::MutexExt;

use crate::ledger::{self, Entries};
use crate::link::{Link, find};
use crate::omissions::{Omission, Severity};
use crate::source::{failed, one_line};

/// The most omissions of each severity that a step lists.
const OMISSIONS_MAX: usize = 100;

/// Why the source is read.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub(crate) enum Pass {
    Periodic,
    /// For an operator's check. It trusts no cache.
    Fresh,
    /// The last one before a promotion. It trusts no cache, and must be exact.
    Final,
    /// Changes nothing, and reports each due change as a difference.
    Compare,
}

/// A part of a pass.
#[derive(Clone, Copy, Debug)]
pub(crate) enum Step {
    Topics,
    Security,
    Schemas,
    Offsets,
    Queues,
}

impl Step {
    /// The state that the step copies. The first kind names the step in the ledger.
    const fn kinds(self) -> &'static [Kind] {
        match self {
            Self::Topics => &[
                Kind::Partitions,
                Kind::TopicConfigs,
                Kind::Records,
                Kind::Offsets,
                Kind::KeyVersions,
                Kind::WriteModes,
            ],
            Self::Security => &[Kind::Acls, Kind::Users, Kind::Tokens, Kind::Quotas],
            Self::Schemas => &[Kind::Schemas, Kind::SchemaHistory],
            Self::Offsets => &[Kind::GroupOffsets],
            Self::Queues => &[Kind::Queues, Kind::QueueProgress, Kind::Exchanges],
        }
    }
}

#[derive(Debug)]
pub(crate) struct Run<'a> {
    pub(crate) link: &'a Link,
    pub(super) pass: Pass,
    /// As it was when the step began.
    pub(super) ledger: Ledger,
    step: Step,
    found: Mutex<BTreeMap<Severity, BTreeSet<Omission>>>,
}

/// The state that a report or a change is about.
#[derive(Clone, Copy)]
pub(super) struct Scope<'a> {
    run: &'a Run<'a>,
    kind: Kind,
    topic: &'a str,
}

impl<'a> Run<'a> {
    pub(crate) fn new(link: &'a Link, step: Step, pass: Pass) -> Self {
        Self { link, pass, ledger: link.ledger(), step, found: Mutex::default() }
    }

    pub(super) const fn about(&self, kind: Kind) -> Scope<'_> {
        Scope { run: self, kind, topic: "" }
    }

    pub(super) fn is_accepted(&self, item: &str) -> bool {
        self.ledger.has(Section::Accepted, &one_line(item))
    }

    /// Whether the source was once a copy of this cluster.
    pub(super) fn has_rejoined(&self) -> bool {
        self.ledger.section(Section::Rejoined).next().is_some()
    }

    pub(super) async fn record(&self, section: Section, entries: Entries) -> Result<(), Error> {
        if self.pass == Pass::Compare || !self.is_running() {
            return Ok(());
        }
        self.link.record(section, entries).await
    }

    /// The omissions so far, the most severe first.
    pub(crate) fn found(&self) -> Vec<Omission> {
        self.found.locked().values().flatten().cloned().collect()
    }

    /// Runs the step, and replaces its omissions in the ledger.
    pub(super) async fn finish(&self, step: BoxFuture<'_, Result<(), Error>>) -> Vec<Omission> {
        let scope = self.about(self.step.kinds()[0]);
        let has_ended = scope.check(step.await).is_some();
        // A failure can hide an omission, and a failover relies on the list.
        if self.found.locked().contains_key(&Severity::Failure) {
            let is_own = |earlier: &Omission| {
                self.step.kinds().iter().any(|kind| kind.name() == earlier.kind)
            };
            for earlier in Omission::all(&self.ledger).into_iter().filter(is_own) {
                if earlier.severity == Severity::Consent
                    || !has_ended && earlier.severity != Severity::Failure
                {
                    self.add(earlier);
                }
            }
        }
        let prefix = format!("{} ", scope.kind.name());
        let entry = |omission: &Omission| {
            (format!("{prefix}{}", omission.text()), Some(ledger::to_json(omission)))
        };
        let listed = BTreeMap::from_items(self.found().iter().map(entry));
        let stale = ledger::removed(&self.ledger, Section::LeftOut, |key| {
            key.starts_with(&prefix) && !listed.contains_key(key)
        });
        scope.check(self.record(Section::LeftOut, listed.into_iter().chain(stale).collect()).await);
        self.found()
    }

    fn is_running(&self) -> bool {
        find(&self.link.cluster.machine(), &self.link.name).is_ok_and(|mirror| mirror.is_running())
    }

    fn add(&self, mut omission: Omission) {
        let mut found = self.found.locked();
        let listed = found.entry(omission.severity).or_default();
        if listed.len() >= OMISSIONS_MAX && !listed.contains(&omission) {
            let severity = format!("{:?}", omission.severity).to_lowercase();
            omission.description = format!(
                "the {severity} list for {} has more than {OMISSIONS_MAX} entries",
                omission.kind
            );
            omission.topic.clear();
            omission.item = omission
                .item
                .split_once(':')
                .map(|(kind, _)| format!("{kind}:(unlisted)"))
                .unwrap_or_default();
        }
        listed.insert(omission);
    }
}

impl<'a> Scope<'a> {
    pub(super) const fn of_topic(self, topic: &'a str) -> Self {
        Self { topic, ..self }
    }

    pub(super) fn note(self, text: impl Display) {
        self.add(Severity::Note, &text, "");
    }

    pub(super) fn differ(self, text: impl Display) {
        self.add(Severity::Difference, &text, "");
    }

    pub(super) fn fail(self, text: impl Display) {
        self.add(Severity::Failure, &text, "");
    }

    /// Reports something that needs consent to `item`.
    pub(super) fn ask(self, item: &str, text: impl Display) {
        self.add(
            if self.run.is_accepted(item) { Severity::Note } else { Severity::Consent },
            &text,
            item,
        );
    }

    /// Like [`Scope::ask`], for an item that the source has left empty. It needs no consent yet.
    pub(super) fn differ_in(self, item: &str, text: impl Display) {
        let is_accepted = self.run.is_accepted(item);
        self.add(if is_accepted { Severity::Note } else { Severity::Difference }, &text, item);
    }

    /// Reports an error as a failure.
    pub(super) fn check<T>(self, result: Result<T, Error>) -> Option<T> {
        result.map_err(|error| self.fail(error.message)).ok()
    }

    /// Makes the change that `what` needs to match the source. Returns whether that has happened.
    pub(super) async fn apply(
        self,
        what: String,
        change: BoxFuture<'_, Result<(), Error>>,
    ) -> bool {
        if self.run.pass == Pass::Compare {
            self.differ(format_args!("the clusters differ in {what}"));
            return false;
        }
        // A failover does not wait for this pass.
        let link = self.run.link;
        let is_promoted = link
            .cluster
            .machine()
            .topic_by_name(self.topic)
            .is_some_and(|topic| !link.copies(topic.id));
        let outcome = if self.run.is_running() && !is_promoted {
            change.await
        } else {
            Err(failed("the mirror was paused or promoted"))
        };
        outcome
            .map_err(|error| self.fail(format_args!("cannot copy {what}: {}", error.message)))
            .is_ok()
    }

    fn add(self, severity: Severity, text: &dyn Display, item: &str) {
        self.run.add(Omission {
            severity,
            kind: self.kind.name().to_owned(),
            topic: one_line(self.topic),
            description: one_line(text),
            item: one_line(item),
        });
    }
}

#[cfg(test)]
mod tests {
    use tidelog_types::inventory::Path;

    use super::*;

    #[test]
    fn each_kind_that_the_inventory_carries_has_one_step() {
        let steps = [Step::Topics, Step::Security, Step::Schemas, Step::Offsets, Step::Queues];
        for (kind, name, _) in Kind::ALL {
            let count = steps.iter().filter(|step| step.kinds().contains(kind)).count();
            for path in [Path::Promotion, Path::Failover, Path::Rejoin] {
                assert_eq!(count, usize::from(kind.is_carried_by(path)), "{name}");
            }
        }
    }
}
