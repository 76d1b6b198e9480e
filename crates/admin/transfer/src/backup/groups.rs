//! Exports the committed offsets of consumer groups. On import, translates them to offsets of the
//! new topic and commits them.

use std::collections::BTreeMap;

use serde::Serialize;
use tidelog_client::admin::GroupDescription;
use tidelog_client::{Client, ErrorCode, OffsetCommit};
use tidelog_terminal::Failure;
use tidelog_terminal::connection::readers::groups_of;
use tidelog_types::{Offset, PartitionId, TopicName, TopicPartition};

use super::format::Commit;
use super::positions::Positions;

/// A committed offset, translated for the imported topic.
#[derive(Clone, Debug, PartialEq, Eq, Serialize)]
pub(super) struct Moved {
    group: String,
    partition: u32,
    /// The offset in the topic that was exported.
    from: u64,
    /// The offset of the same record in the imported topic.
    to: u64,
    #[serde(skip)]
    metadata: String,
}

/// Fetches every group's committed offsets for `topic`, ordered by group and partition.
pub(super) async fn committed(client: &Client, topic: &TopicName) -> Result<Vec<Commit>, Failure> {
    let mut commits = Vec::new();
    for group in groups_of(client, topic).await? {
        commits.extend(group.partitions.into_iter().filter_map(|at| {
            let (offset, metadata) = match at.committed {
                Some(committed) => (committed.offset.0, committed.metadata),
                // The group will read this added partition from its beginning. After an import, the
                // coordinator could no longer tell that it is newer than the group.
                None if at.member.is_none() => (0, String::new()),
                None => return None,
            };
            let partition = at.partition.partition.0;
            Some(Commit { group: group.group.to_string(), partition, offset, metadata })
        }));
    }
    Ok(commits)
}

/// Translates committed offsets for the imported topic, whose partitions start at offset 0.
///
/// An offset before the first exported record becomes 0, and an offset after the last one becomes
/// the end offset.
pub(super) fn moved(commits: &[Commit], positions: &Positions) -> BTreeMap<String, Vec<Moved>> {
    let mut by_group = BTreeMap::<String, Vec<Moved>>::new();
    for commit in commits {
        let moved = Moved {
            group: commit.group.clone(),
            partition: commit.partition,
            from: commit.offset,
            to: positions.translate(commit.partition, commit.offset),
            metadata: commit.metadata.clone(),
        };
        by_group.entry(commit.group.clone()).or_default().push(moved);
    }
    by_group
}

/// Checks that the groups' offsets can be committed, before the import writes anything.
///
/// # Errors
/// Fails if a group has active members, or already has different offsets for `topic` and
/// `overwrite` is false.
pub(super) async fn check(
    client: &Client,
    topic: &TopicName,
    groups: &BTreeMap<String, Vec<Moved>>,
    overwrite: bool,
) -> Result<(), Failure> {
    for (group, moved) in groups {
        let info = match client.admin().describe_group(group).await {
            Ok(info) => info,
            Err(error) if error.code() == Some(ErrorCode::GroupIdNotFound) => continue,
            Err(error) => return Err(error.into()),
        };
        if !info.members.is_empty() {
            return Err(Failure::new(format!("cannot import offsets: group {group} has members"))
                .next_step(
                    "nothing was written: stop the group's consumers, or skip offsets with \
                     --no-groups",
                ));
        }
        if !overwrite && has_others(&info, topic, moved) {
            return Err(Failure::new(format!(
                "group {group} already has committed offsets for {topic}"
            ))
            .next_step(
                "nothing was written: pass --overwrite-groups to replace them, or --no-groups \
                     to keep them",
            ));
        }
    }
    Ok(())
}

/// Whether the group already has offsets for the topic that differ from those being imported.
fn has_others(info: &GroupDescription, topic: &TopicName, moved: &[Moved]) -> bool {
    let of_topic = info.partitions.iter().filter(|at| at.partition.topic == *topic);
    let mut committed =
        of_topic.filter_map(|at| Some((at.partition.partition.0, at.committed.as_ref()?.offset.0)));
    committed.any(|(partition, offset)| {
        !moved.iter().any(|moved| (moved.partition, moved.to) == (partition, offset))
    })
}

/// Commits the translated offsets.
///
/// # Errors
/// Fails if a commit fails or the group ends up with a different offset.
pub(super) async fn commit(
    client: &Client,
    topic: &TopicName,
    groups: &BTreeMap<String, Vec<Moved>>,
    overwrite: bool,
) -> Result<(), Failure> {
    let admin = client.admin();
    for (group, moved) in groups {
        let at = |moved: &Moved| TopicPartition {
            topic: topic.clone(),
            partition: PartitionId(moved.partition),
        };
        if overwrite {
            // A commit cannot lower a group's committed offset, so delete the existing offsets
            // first.
            match admin.delete_group_offsets(group, moved.iter().map(at)).await {
                Ok(results) => results.into_iter().try_for_each(|(_, result)| result)?,
                Err(error) if error.code() == Some(ErrorCode::GroupIdNotFound) => {}
                Err(error) => return Err(error.into()),
            }
        }
        let commits = moved.iter().map(|moved| {
            let commit = OffsetCommit::new(Offset(moved.to)).metadata(&moved.metadata);
            (at(moved), commit)
        });
        let results = admin.commit_group_offsets(group, commits).await?;
        for (moved, (partition, result)) in moved.iter().zip(results) {
            let holds = result?.offset.0;
            if holds != moved.to {
                return Err(Failure::new(format!(
                    "group {group} has offset {holds} for {partition} instead of {}; another \
                     client committed during the import",
                    moved.to
                )));
            }
        }
    }
    Ok(())
}

impl Moved {
    /// Returns the table row.
    pub(super) fn cells(&self) -> Vec<String> {
        let Self { group, partition, from, to, .. } = self;
        vec![group.clone(), partition.to_string(), from.to_string(), to.to_string()]
    }
}
