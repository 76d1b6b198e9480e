//! Copies the committed offsets of a source's consumer groups, and their deletions.

use std::collections::BTreeSet;

use futures_util::FutureExt;
use tidelog_core::Error;
use tidelog_core::features::Internals;
use tidelog_metadata::Section;
use tidelog_proto::v1::{CopiedOffset, FetchOffsetsRequest};
use tidelog_types::Tree;
use tidelog_types::inventory::Kind;

use super::commits::{OFFSETS_PER_COMMAND, send};
use super::horizon::{Horizon, Logs};
use super::source_groups::{self, Offsets};
use super::{Pass, Run, rewinds};
use crate::ledger;
use crate::source::{Layout, failed};

pub(super) async fn copy(
    run: &Run<'_>,
    brokers: &Layout,
    rewinds: &mut rewinds::Memory,
) -> Result<(), Error> {
    let link = run.link;
    if link.cluster.machine().mirrors().unpromoted(&link.name).is_empty() {
        return Ok(());
    }
    let mut groups = source_groups::read(run, brokers).boxed().await?;
    groups.retain(|id, offsets| !offsets.is_empty() || run.ledger.has(Section::Groups, id));
    if groups.is_empty() {
        return Ok(());
    }
    let (horizon, logs) = Horizon::read(link, &|_| true).boxed().await?;
    rewinds.update(run, &groups, horizon, &logs).boxed().await?;
    run.record(Section::Groups, ledger::added(groups.keys().cloned())).await?;
    let mut deleted = Vec::new();
    for (id, offsets) in &groups {
        match store(run, id, offsets, &logs).await {
            Ok(true) if offsets.is_empty() => deleted.push((id.clone(), None)),
            Ok(true) => {}
            Ok(false) => {
                _ = run.about(Kind::GroupOffsets).check(ask_if_unplaced(run, id, offsets).await)
            }
            Err(error) => run
                .about(Kind::GroupOffsets)
                .fail(format_args!("cannot store the offsets of group {id}: {}", error.message)),
        }
    }
    run.record(Section::Groups, deleted).await
}

/// Returns whether the group now has the source's offsets.
async fn store(run: &Run<'_>, id: &str, source: &Offsets, logs: &Logs) -> Result<bool, Error> {
    let offsets = within(source, logs, run.pass)?;
    let mut chunks = offsets.chunks(OFFSETS_PER_COMMAND);
    let first = send(run, id, chunks.next().unwrap_or_default(), &[]).await?;
    let mut is_equal = first.skipped.is_empty();
    for offsets in chunks {
        is_equal &= send(run, id, offsets, &[]).await?.skipped.is_empty();
    }
    let mut deleted = first.followed;
    deleted.retain(|local| {
        logs.contains_key(&local.topic)
            && source
                .get(&local.topic)
                .is_none_or(|offsets| !offsets.contains_key(&local.partition))
    });
    for deleted in deleted.chunks(OFFSETS_PER_COMMAND) {
        is_equal &= send(run, id, &[], deleted).await?.skipped.is_empty();
    }
    Ok(is_equal)
}

/// Asks for consent if a group that keeps its own offsets has none in a partition that it reads at the source.
async fn ask_if_unplaced(run: &Run<'_>, id: &str, source: &Offsets) -> Result<(), Error> {
    let request = FetchOffsetsRequest { group_id: id.to_owned(), partitions: Vec::new() };
    let own = run.link.core.own_session().fetch_offsets(request).await?.offsets;
    let own = BTreeSet::from_items(own.iter().map(|offset| (&offset.topic, offset.partition)));
    for (topic, offsets) in source {
        if offsets.keys().any(|partition| !own.contains(&(topic, *partition))) {
            run.about(Kind::GroupOffsets).of_topic(topic).ask(
                &format!("group:{id}"),
                format_args!("group {id} lacks offsets in topic {topic}, so it could skip its backlog: stop its members here until they are copied"),
            );
        }
    }
    Ok(())
}

/// Limits offsets to the end of the copy. A consumer beyond that end would reset its position.
fn within(source: &Offsets, logs: &Logs, pass: Pass) -> Result<Vec<CopiedOffset>, Error> {
    let mut limited = Vec::new();
    for (topic, offsets) in source {
        for (&partition, (offset, metadata)) in offsets {
            match logs.get(topic).and_then(|logs| logs.get(partition as usize)) {
                Some(Some(log)) => limited.push(CopiedOffset {
                    topic: topic.clone(),
                    partition,
                    offset: log.end.0.min(*offset),
                    metadata: metadata.clone(),
                    writable_from: 0,
                }),
                Some(None) if pass != Pass::Periodic => {
                    return Err(failed(format!(
                        "{topic}/{partition} has no leader in this cluster"
                    )));
                }
                _ => {}
            }
        }
    }
    Ok(limited)
}

#[cfg(test)]
mod tests {
    use tidelog_types::Offset;

    use super::*;

    #[test]
    fn a_copied_offset_never_exceeds_the_copy_and_only_a_periodic_pass_may_skip_one() {
        let logs = Logs::from([("a".to_owned(), vec![Some(Offset(5)..Offset(10)), None])]);
        for (why, partition, offset, pass, expected) in [
            ("within the copy", 0, 7, Pass::Final, Some(vec![7])),
            ("beyond the copy", 0, 70, Pass::Final, Some(vec![10])),
            ("no leader for now", 1, 7, Pass::Periodic, Some(vec![])),
            ("no leader at the promotion", 1, 7, Pass::Final, None),
            ("a partition without a copy", 2, 7, Pass::Final, Some(vec![])),
        ] {
            let source =
                Offsets::from([("a".to_owned(), [(partition, (offset, String::new()))].into())]);
            let limited = within(&source, &logs, pass).ok();
            let offsets = limited.map(|all| Vec::from_iter(all.iter().map(|copied| copied.offset)));
            assert_eq!(offsets, expected, "{why}");
        }
    }
}
