//! The output of `group describe --lag`.

use serde::Serialize;
use tidelog_client::admin::{GroupDescription, GroupPartition};
use tidelog_terminal::{Column, Failure, Page, Zone, or_dash, plural};

use super::view::{seconds, state};

/// A group's lag in all of its partitions.
#[derive(Debug)]
pub(super) struct Lag {
    title: String,
    pub(super) partitions: Vec<PartitionLag>,
    /// The errors of partitions whose end offset could not be fetched.
    pub(super) errors: Vec<Failure>,
}

/// A group's lag in one partition. Unknown values are `None`.
#[derive(Debug, Default, Serialize)]
pub struct PartitionLag {
    topic: String,
    partition: u32,
    committed: Option<u64>,
    committed_ms: Option<i64>,
    end: Option<u64>,
    /// The number of records after the group's committed offset that are still in the log.
    lag_records: Option<u64>,
    /// How many records were deleted before the group committed them.
    deleted_records: Option<u64>,
    /// The time since the leader appended the first uncommitted record, or 0 if there is no lag.
    /// `None` if retention has deleted that record.
    lag_seconds: Option<f64>,
    member: Option<String>,
    client_id: Option<String>,
}

const COLUMNS: &[Column] = &[
    Column::text("TOPIC"),
    Column::number("PARTITION"),
    Column::number("COMMITTED"),
    Column::number("END"),
    Column::number("LAG"),
    Column::number("SECONDS"),
    Column::text("MEMBER"),
    Column::text("CLIENT").only_wide(),
    Column::text("COMMITTED-AT").only_wide(),
    Column::number("DELETED").only_wide(),
];

impl Lag {
    /// Renders a line with the group's total lag, followed by a table of its partitions.
    /// `is_upper_bound` means that the lag may count records that compaction has removed.
    pub(super) fn page(&self, zone: Zone, is_upper_bound: bool) -> Page {
        let lag = self.partitions.iter().filter_map(|partition| partition.lag_records).sum::<u64>();
        let lag = plural(lag, "record");
        let mut heading = match is_upper_bound {
            true => format!(
                "{}, at most {lag} behind (includes records removed by compaction)",
                self.title
            ),
            false => format!("{}, {lag} behind", self.title),
        };
        let deleted =
            self.partitions.iter().filter_map(|partition| partition.deleted_records).sum::<u64>();
        if deleted > 0 {
            heading += &format!(", {} deleted before being consumed", plural(deleted, "record"));
        }
        let rows = self.partitions.iter().map(|partition| partition.cells(zone));
        Page::new().heading(heading).table(COLUMNS, rows)
    }
}

impl From<GroupDescription> for Lag {
    fn from(group: GroupDescription) -> Self {
        let client_id = |member: &String| {
            let member = group.members.iter().find(|one| one.id == *member);
            member.map(|member| member.client_id.clone())
        };
        let (mut partitions, mut errors) = (Vec::new(), Vec::new());
        for info in group.partitions {
            let client_id = info.member.as_ref().and_then(client_id);
            let (lag, failure) = PartitionLag::read(info);
            partitions.push(PartitionLag { client_id, ..lag });
            errors.extend(failure);
        }
        let members = plural(group.members.len() as u64, "member");
        let title = format!("Group {}: {}, {members}", group.group, state(group.state));
        Self { title, partitions, errors }
    }
}

impl PartitionLag {
    /// Returns the partition's row, and an error if its end offset could not be fetched.
    fn read(info: GroupPartition) -> (Self, Option<Failure>) {
        let GroupPartition { partition, member, committed, lag, .. } = info;
        let (lag, failure) = match lag.transpose() {
            Ok(lag) => (lag, None),
            Err(error) => {
                let failure = Failure::from(error);
                (None, Some(failure.at(|message| format!("end offset of {partition}: {message}"))))
            }
        };
        let line = Self {
            topic: partition.topic.to_string(),
            partition: partition.partition.0,
            committed: committed.as_ref().map(|committed| committed.offset.0),
            committed_ms: committed.map(|committed| committed.committed.0),
            end: lag.map(|lag| lag.high_watermark.0),
            lag_records: lag.map(|lag| lag.records),
            deleted_records: lag.map(|lag| lag.deleted_records),
            lag_seconds: lag.and_then(|lag| lag.time).map(seconds),
            member,
            client_id: None,
        };
        (line, failure)
    }

    fn cells(&self, zone: Zone) -> Vec<String> {
        let committed_at = self.committed_ms.map(|ms| zone.show(tidelog_types::Timestamp(ms)));
        vec![
            self.topic.clone(),
            self.partition.to_string(),
            or_dash(self.committed),
            or_dash(self.end),
            or_dash(self.lag_records),
            or_dash(self.lag_seconds.map(|seconds| format!("{seconds:.1}"))),
            or_dash(self.member.as_ref()),
            or_dash(self.client_id.as_ref()),
            or_dash(committed_at),
            or_dash(self.deleted_records),
        ]
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn unknown_values_are_shown_as_dashes() {
        let unknown =
            PartitionLag { topic: "a".into(), member: Some("m".into()), ..Default::default() };
        assert_eq!(unknown.cells(Zone::Utc), ["a", "0", "-", "-", "-", "-", "m", "-", "-", "-"]);
        let behind = PartitionLag {
            committed: Some(4),
            committed_ms: Some(0),
            end: Some(9),
            lag_records: Some(5),
            deleted_records: Some(0),
            lag_seconds: Some(3.26),
            ..unknown
        };
        assert_eq!(
            behind.cells(Zone::Utc),
            ["a", "0", "4", "9", "5", "3.3", "m", "-", "1970-01-01T00:00:00.000Z", "0"]
        );
    }
}
