//! Tells the operator what `mirror create --replace` stops copying, and what it leaves as it is.

use tidelog_core::Error;

use crate::link::Link;
use crate::sync::selection::{Selection, TopicFilter};

/// `link` has the new settings, and the metadata still has the old ones. `kept` names the copies of
/// topics that the source has replaced.
pub(super) fn notes(
    link: &Link,
    selection: &Selection,
    kept: &[String],
) -> Result<Vec<String>, Error> {
    let machine = link.cluster.machine();
    let Some(mirror) = machine.mirrors().all().get(&link.name) else { return Ok(Vec::new()) };
    let (old, new) = (&mirror.settings, &link.settings);
    let flags = [
        ("--schemas", old.copies_schemas, new.copies_schemas),
        ("--acls", old.copies_acls, new.copies_acls),
        ("--users", old.copies_users, new.copies_users),
    ];
    let dropped = flags.into_iter().filter(|(_, before, after)| *before && !after);
    let mut notes = Vec::from_iter(dropped.map(|(flag, ..)| {
        format!("the mirror had {flag} and no longer has it, so those copies become outdated: pass it again to keep them current")
    }));
    let filter = TopicFilter::new(new)?;
    let unmatched = selection.planned.iter().filter(|topic| !filter.is_match(&topic.name));
    notes.extend(unmatched.map(|topic| {
        format!(
            "topic {} no longer matches, but is copied until you promote it or delete it here",
            topic.name
        )
    }));
    notes.extend(
        kept.iter().map(|name| format!("pass --recopy to replace the old copy of topic {name}")),
    );
    Ok(notes)
}
