//! Follows which topics are read-only at a Tidelog source, and why.

use std::collections::BTreeSet;

use tidelog_core::Error;
use tidelog_metadata::Section;
use tidelog_types::sync::MutexExt;
use tidelog_types::{Tree, plural};

use super::selection::Selection;
use super::{Job, Run};
use crate::ledger;

pub(super) async fn copy(run: &Run<'_>, selection: &Selection) -> Result<(), Error> {
    let link = run.link;
    let machine = link.cluster.machine();
    let copies =
        selection.modes.values().filter(|mode| mode.copy_of.is_empty()).filter_map(|mode| {
            let topic = machine.topic_by_name(&mode.topic).filter(|topic| link.copies(topic.id))?;
            Some((topic, mode.promoted_by == link.cluster.id))
        });
    let (frozen, read_only): (Vec<_>, Vec<_>) = copies.partition(|(_, is_frozen)| *is_frozen);
    *Job::of(&link.core, &link.name).unfinished_promotion.locked() = frozen.first().map(|(first, _)| {
        format!(
            "the promotion of {} such as {} has not finished, so both clusters refuse writes: run `tidelog mirror promote` again or, to give it up, `tidelog topic mode TOPIC --writable` at the source",
            plural(frozen.len() as u64, "topic"),
            first.name
        )
    });
    let ids = BTreeSet::from_items(read_only.iter().map(|(topic, _)| topic.id.to_string()));
    let stale = ledger::removed(&run.ledger, Section::ReadOnly, |id| !ids.contains(id));
    run.record(Section::ReadOnly, [stale, ledger::added(ids)].concat()).await
}
