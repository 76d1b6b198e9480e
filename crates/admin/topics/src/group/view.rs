//! The output of `group describe`.

use std::time::Duration;

use serde::Serialize;
use tidelog_client::admin::{GroupDescription, GroupState, MemberDescription, OwnedPartition};
use tidelog_terminal::{Column, Page, or_dash};

/// A group with its members.
#[derive(Debug, Serialize)]
pub struct GroupView {
    group: String,
    state: &'static str,
    epoch: u32,
    /// The broker that currently acts as the group's coordinator.
    coordinator: Option<u32>,
    members: Vec<MemberView>,
}

/// A group member and its assigned partitions. The JSON output lists them under `holdings`.
#[derive(Debug, Serialize)]
struct MemberView {
    member: String,
    instance_id: Option<String>,
    client_id: String,
    epoch: u32,
    session_timeout_ms: u64,
    topics: Vec<String>,
    topic_pattern: Option<String>,
    holdings: Vec<AssignmentView>,
}

/// A partition that is assigned to a member.
#[derive(Debug, Serialize)]
struct AssignmentView {
    topic: String,
    partition: u32,
    granted_epoch: u32,
    /// Whether the partition is being revoked, to be assigned to another member.
    revoking: bool,
}

const COLUMNS: &[Column] = &[
    Column::text("MEMBER"),
    Column::text("CLIENT"),
    Column::text("INSTANCE"),
    Column::number("PARTITIONS"),
    Column::text("ASSIGNMENT"),
    Column::number("EPOCH").only_wide(),
    Column::number("SESSION-TIMEOUT").only_wide(),
    Column::text("SUBSCRIBED").only_wide(),
];

impl GroupView {
    /// Renders the group and its members.
    pub(super) fn page(&self) -> Page {
        Page::new()
            .heading(format!("Group {}", self.group))
            .properties([
                ("state", self.state.to_owned()),
                ("epoch", self.epoch.to_string()),
                ("coordinator", or_dash(self.coordinator)),
                ("members", self.members.len().to_string()),
            ])
            .table(COLUMNS, self.members.iter().map(MemberView::cells))
    }
}

impl MemberView {
    fn cells(&self) -> Vec<String> {
        vec![
            self.member.clone(),
            self.client_id.clone(),
            or_dash(self.instance_id.as_ref()),
            self.holdings.len().to_string(),
            format_assignment(&self.holdings),
            self.epoch.to_string(),
            format!("{}s", seconds(Duration::from_millis(self.session_timeout_ms))),
            self.subscribed(),
        ]
    }

    fn subscribed(&self) -> String {
        let pattern = self.topic_pattern.iter().map(|pattern| format!("/{pattern}/"));
        self.topics.iter().cloned().chain(pattern).collect::<Vec<_>>().join(",")
    }
}

/// Formats partitions by topic, such as `orders/0,2-4 payments/1`. A `!` marks those being revoked.
fn format_assignment(holdings: &[AssignmentView]) -> String {
    let mut text = String::new();
    let mut rest = holdings;
    while let Some(first) = rest.first() {
        let follows = |(at, holding): &(usize, &AssignmentView)| {
            holding.topic == first.topic
                && holding.revoking == first.revoking
                && u64::from(holding.partition) == u64::from(first.partition) + *at as u64
        };
        let count = rest.iter().enumerate().take_while(follows).count();
        let before = holdings.len() - rest.len();
        let same_topic = before > 0 && holdings[before - 1].topic == first.topic;
        match (before, same_topic) {
            (0, _) => text.push_str(&format!("{}/", first.topic)),
            (_, true) => text.push(','),
            (_, false) => text.push_str(&format!(" {}/", first.topic)),
        }
        text.push_str(&first.partition.to_string());
        if count > 1 {
            text.push_str(&format!("-{}", rest[count - 1].partition));
        }
        if first.revoking {
            text.push('!');
        }
        rest = &rest[count..];
    }
    if text.is_empty() { "-".to_owned() } else { text }
}

/// Converts a duration to seconds with at most three decimals.
pub(super) fn seconds(duration: Duration) -> f64 {
    // The cast is exact for any duration below 285,000 years (2^53 milliseconds).
    duration.as_millis() as f64 / 1_000.0
}

/// Returns the name shown for a group state.
pub(super) fn state(state: GroupState) -> &'static str {
    match state {
        GroupState::Empty => "empty",
        GroupState::Reconciling => "reconciling",
        GroupState::Stable => "stable",
        _ => "unknown",
    }
}

impl From<&GroupDescription> for GroupView {
    fn from(group: &GroupDescription) -> Self {
        Self {
            group: group.group.to_string(),
            state: state(group.state),
            epoch: group.epoch,
            coordinator: group.coordinator.as_ref().map(|leader| leader.broker.0),
            members: group.members.iter().cloned().map(MemberView::from).collect(),
        }
    }
}

impl From<MemberDescription> for MemberView {
    fn from(member: MemberDescription) -> Self {
        let mut holdings: Vec<_> = member.holdings.into_iter().map(AssignmentView::from).collect();
        holdings.sort_by(|a, b| (&a.topic, a.partition).cmp(&(&b.topic, b.partition)));
        Self {
            member: member.id,
            instance_id: member.instance_id,
            client_id: member.client_id,
            epoch: member.epoch,
            session_timeout_ms: u64::try_from(member.session_timeout.as_millis())
                .unwrap_or(u64::MAX),
            topics: member.topics,
            topic_pattern: member.topic_pattern,
            holdings,
        }
    }
}

impl From<OwnedPartition> for AssignmentView {
    fn from(holding: OwnedPartition) -> Self {
        Self {
            topic: holding.partition.topic.to_string(),
            partition: holding.partition.partition.0,
            granted_epoch: holding.granted_epoch,
            revoking: holding.revoking,
        }
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    fn holding(topic: &str, partition: u32, revoking: bool) -> AssignmentView {
        AssignmentView { topic: topic.to_owned(), partition, granted_epoch: 1, revoking }
    }

    #[test]
    fn assignments_are_shown_as_ranges_by_topic() {
        let some = [("a", 0), ("a", 2), ("a", 3), ("a", 4), ("b", 5)];
        let some = some.map(|(topic, partition)| holding(topic, partition, false));
        assert_eq!(format_assignment(&some), "a/0,2-4 b/5");
        let moving = [holding("a", 0, false), holding("a", 1, true), holding("a", 2, false)];
        assert_eq!(format_assignment(&moving), "a/0,1!,2");
        assert_eq!(format_assignment(&[]), "-");
    }

    #[test]
    fn seconds_have_three_decimals() {
        assert_eq!(seconds(Duration::from_micros(3_214_999)), 3.214);
        assert_eq!(seconds(Duration::ZERO), 0.0);
    }
}
