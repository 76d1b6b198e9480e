//! Describes a backup, and how its restore will differ from the original.

use tidelog_types::AUDIT_TOPIC;
use tidelog_types::inventory::Path;

use super::preview::{ClusterPreview, TopicPreview};
use crate::dead_letters::has_unsaved_letters;
use crate::store::Context;

/// The most names in a note.
const NAMES_MAX: usize = 20;

pub(crate) fn summary(preview: &ClusterPreview) -> String {
    let backup = &preview.metadata;
    let groups: usize =
        preview.coordinators.iter().map(|coordinator| coordinator.groups().len()).sum();
    format!(
        "consumer groups: {groups}, queues: {}, schemas: {}, users: {}, ACLs: {}",
        backup.queues().all().len(),
        backup.schemas().schemas().count(),
        backup.security().users().len(),
        backup.security().acls().len()
    )
}

pub(crate) fn of_cluster(cx: &Context, preview: &ClusterPreview) -> Vec<String> {
    let backup = &preview.metadata;
    let topics = Vec::from_iter(backup.live_topics().filter(|topic| !topic.id.is_internal()));
    let own = cx.cluster.machine();
    let brokers = own.eligible_brokers().count();
    let notes = [
        (
            topics
                .iter()
                .flat_map(|topic| topic.partitions.first())
                .any(|first| first.replicas.len() > brokers),
            "this cluster has too few brokers, so topics get a lower replication factor",
        ),
        (
            preview.last_upload
                > cx.core.now().saturating_sub(2 * cx.core.config.remote.offsets_every.0),
            "the old cluster has just uploaded, and may still be running",
        ),
        (!backup.mirrors().all().is_empty(), "mirrors come back paused"),
        (
            own.security().users().any(|(name, _)| backup.security().user(name).is_some()),
            "users who exist in both clusters keep their passwords of this one",
        ),
        (
            own.topic_by_name(AUDIT_TOPIC)
                .and(backup.topic_by_name(AUDIT_TOPIC))
                .is_some_and(|old| backup.may_have_objects(old.id)),
            "the restored audit topic replaces this cluster's",
        ),
    ];

    let mut notes = Vec::from_iter(
        notes.iter().filter(|(applies, _)| *applies).map(|(_, note)| (*note).to_owned()),
    );
    let source = backup.tiering().restored_from().filter(|source| !backup.owns_objects_of(*source));
    notes.extend(source.map(|source| format!("this is the backup of a rehearsal: cluster {source} was not taken over, and may have newer records")));
    let stopped = topics.iter().filter(|topic| {
        backup.may_have_objects(topic.id) && !backup.tier_policy(topic.id).is_backed_up()
    });
    notes.extend(listing(
        "these topics had stopped uploading, and can end before the complete time",
        stopped.map(|topic| topic.name.to_string()),
    ));
    let unsaved = backup
        .queues()
        .all()
        .filter(|queue| backup.may_have_objects(queue.topic) && has_unsaved_letters(backup, queue));
    notes.extend(listing(
        "these queues write their dead letters again, because a target does not upload them",
        unsaved.map(|queue| queue.name.to_string()),
    ));
    notes.push(Path::ClusterRestore.differences());
    notes
}

/// Names the topics that have expired records.
pub(crate) fn expiring(topics: &[TopicPreview], keeps_expired: bool) -> Option<String> {
    let effect = if keeps_expired {
        "these topics have records beyond their retention, and come back read-only"
    } else {
        "without --keep-expired, retention deletes restored records at once"
    };
    let affected =
        topics.iter().map(|topic| &topic.summary).filter(|topic| topic.expiring_bytes > 0);
    listing(
        effect,
        affected.map(|topic| {
            format!("{} ({} of {} bytes)", topic.name, topic.expiring_bytes, topic.bytes)
        }),
    )
}

/// `text`, followed by the first of `names`, if there are any.
pub(crate) fn listing(text: &str, mut names: impl Iterator<Item = String>) -> Option<String> {
    let mut first = Vec::from_iter(names.by_ref().take(NAMES_MAX));
    first.extend(
        Some(names.count()).filter(|more| *more > 0).map(|more| format!("and {more} more")),
    );
    (!first.is_empty()).then(|| format!("{text}: {}", first.join(", ")))
}
