//! Asks for consent if a mirror does not copy schemas, although its records may use some. After a switch,
//! this cluster would give their ids to other schemas, and consumers would misread the records.

use std::collections::BTreeSet;

use tidelog_core::Error;
use tidelog_metadata::SUBJECTS_MAX;
use tidelog_proto::v1::ListSubjectsRequest;
use tidelog_types::inventory::Kind;

use super::{Pass, Run, subjects};
use crate::link::Link;
use crate::source::Registry;

const ITEM: &str = "schemas:all";

pub(super) async fn ask(run: &Run<'_>) -> Result<(), Error> {
    let link = run.link;
    let scope = run.about(Kind::Schemas);
    if run.is_accepted(ITEM) {
        scope.ask(ITEM, "the source's schemas are not copied");
        return Ok(());
    }
    let remedy = match link.source.has_registry() {
        true => "repeat `tidelog mirror create` with --replace",
        false => {
            "add [registry] to the source's file, and repeat `tidelog mirror create` with --replace"
        }
    };
    let subjects = match list(link).await {
        Ok(subjects) => subjects,
        Err(error) => {
            let why = error.message;
            scope.ask(ITEM, format_args!("cannot check whether the records use schemas: {why}"));
            return Ok(());
        }
    };
    let machine = link.cluster.machine();
    let mut reported = BTreeSet::new();
    for subject in &subjects {
        // Any topic can use a subject that is named after a record type.
        let topic = subject.strip_suffix("-value").or_else(|| subject.strip_suffix("-key"));
        let is_copied = |name| machine.topic_by_name(name).is_some_and(|own| link.copies(own.id));
        if topic.is_none_or(is_copied) && reported.insert(topic) {
            scope.of_topic(topic.unwrap_or_default()).ask(
                ITEM,
                format_args!("subjects such as {subject} are not copied, so their records would be misread: {remedy}"),
            );
        }
    }
    Ok(())
}

/// The source's subjects. Kafka without a `[registry]` has none that the mirror could know of.
async fn list(link: &Link) -> Result<BTreeSet<String>, Error> {
    if link.source.has_registry() {
        let mut registry = Registry::of(&link.core, &link.source).await?;
        let unreported = Run::new(link, super::Step::Schemas, Pass::Compare);
        return subjects::list(&unreported, &mut registry).await;
    }
    let mut names = BTreeSet::<String>::new();
    let Ok(native) = link.source.native() else { return Ok(names) };
    loop {
        let (count, after) = (names.len(), names.last().cloned().unwrap_or_default());
        let page = Box::pin(native.call(&ListSubjectsRequest { after })).await?.subjects;
        names.extend(page.into_iter().map(|subject| subject.name));
        if names.len() == count || names.len() >= SUBJECTS_MAX {
            return Ok(names);
        }
    }
}
