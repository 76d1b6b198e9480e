//! The JSON and table output for topics.

use serde::Serialize;
use tidelog_terminal::config_value::has_no_effect;
use tidelog_terminal::{Column, Page, Zone, ids, or_dash, plural};
use tidelog_types::{Gaps, Offset, Timestamp};

/// A topic with its partitions and configuration.
#[derive(Clone, Debug, Default, Serialize)]
pub struct TopicView {
    pub(crate) name: String,
    pub(crate) id: String,
    pub(crate) created_ms: i64,
    pub(crate) replication_factor: u32,
    /// Who may write: `writable`, `read-only` or `mirror`.
    pub(crate) mode: String,
    /// The partitions, in order.
    pub partitions: Vec<PartitionView>,
    pub(crate) configs: Vec<ConfigView>,
}

/// A partition. The offsets are `None` if the leader did not report them.
#[derive(Clone, Debug, Default, Serialize)]
pub struct PartitionView {
    pub(crate) partition: u32,
    pub leader: Option<u32>,
    pub(crate) leader_epoch: Option<i32>,
    pub(crate) replicas: Vec<u32>,
    pub(crate) live_replicas: Vec<u32>,
    /// Replicas whose broker is alive, but that are out of service until their corruption or disk
    /// failure is repaired.
    pub(crate) out_of_service: Vec<u32>,
    /// Replicas whose broker is alive, but that lag, have lost records or are out of service.
    pub(crate) out_of_sync: Vec<u32>,
    #[serde(skip)]
    pub(crate) is_under_replicated: bool,
    pub(crate) joining: Vec<u32>,
    pub(crate) leaving: Vec<u32>,
    pub(crate) log_start: Option<u64>,
    pub(crate) high_watermark: Option<u64>,
    #[serde(skip)]
    pub(crate) gaps: Gaps,
}

/// An effective config value and where it was set.
#[derive(Clone, Debug, Serialize)]
pub(crate) struct ConfigView {
    pub(crate) key: String,
    pub(crate) value: String,
    pub(crate) source: &'static str,
}

const PARTITION_COLUMNS: &[Column] = &[
    Column::number("PARTITION"),
    Column::text("LEADER"),
    Column::number("EPOCH"),
    Column::text("REPLICAS"),
    Column::text("LIVE"),
    Column::number("LOG-START"),
    Column::number("HIGH-WATERMARK"),
    Column::number("RECORDS"),
];

const CONFIG_COLUMNS: &[Column] =
    &[Column::text("KEY"), Column::text("VALUE"), Column::text("SOURCE"), Column::text("NOTE")];

impl TopicView {
    /// Appends the topic's description to `page`.
    pub(super) fn describe(&self, page: Page, zone: Zone) -> Page {
        let page = page
            .heading(format!("Topic {}", self.name))
            .properties([
                ("id", self.id.clone()),
                ("created", zone.show(Timestamp(self.created_ms))),
                ("replicas", self.replication_factor.to_string()),
            ])
            .table(PARTITION_COLUMNS, self.partitions.iter().map(PartitionView::cells));
        config_table(page, &self.configs)
    }

    /// Formats the number of records. It is a lower bound if some leaders did not report offsets.
    pub(super) fn records(&self) -> String {
        let known = plural(
            self.partitions.iter().filter_map(PartitionView::records).sum::<u64>(),
            "record",
        );
        match self.partitions.iter().filter(|partition| partition.records().is_none()).count() {
            0 => known,
            silent => {
                format!(
                    "at least {known}, not counting {} that did not respond",
                    plural(silent as u64, "partition")
                )
            }
        }
    }
}

impl PartitionView {
    /// Formats the live replicas, followed by those that are behind or out of service for repair:
    /// `1 (2 behind) (3 out)`.
    pub(crate) fn live(&self) -> String {
        let (behind, current): (Vec<u32>, Vec<u32>) =
            self.live_replicas.iter().partition(|id| self.out_of_sync.contains(id));
        let notes = [(&behind, "behind"), (&self.out_of_service, "out")].into_iter();
        let notes = notes.filter(|(brokers, _)| !brokers.is_empty());
        notes.fold(ids(&current), |cell, (brokers, note)| {
            format!("{cell} ({} {note})", ids(brokers))
        })
    }

    /// Returns whether no replica is being added or removed.
    pub(crate) fn is_settled(&self) -> bool {
        self.joining.is_empty() && self.leaving.is_empty()
    }

    /// Formats the replicas being added and removed, such as `+4 -1`, or a dash if there are none.
    pub(crate) fn moving(&self) -> String {
        if self.is_settled() {
            return "-".to_owned();
        }
        let joining = self.joining.iter().map(|id| format!("+{id}"));
        let leaving = self.leaving.iter().map(|id| format!("-{id}"));
        joining.chain(leaving).collect::<Vec<_>>().join(" ")
    }

    fn records(&self) -> Option<u64> {
        Some(self.gaps.records_in(Offset(self.log_start?)..Offset(self.high_watermark?)))
    }

    fn cells(&self) -> Vec<String> {
        vec![
            self.partition.to_string(),
            or_dash(self.leader),
            or_dash(self.leader_epoch),
            ids(&self.replicas),
            self.live(),
            or_dash(self.log_start),
            or_dash(self.high_watermark),
            or_dash(self.records()),
        ]
    }
}

impl ConfigView {
    /// Whether a user has set the config although it has no effect.
    fn is_ignored(&self) -> bool {
        self.source != "default" && has_no_effect(&self.key)
    }

    fn cells(&self, has_notes: bool) -> Vec<String> {
        let mut cells = vec![self.key.clone(), self.value.clone(), self.source.to_owned()];
        cells.extend(has_notes.then(|| or_dash(self.is_ignored().then_some("no effect"))));
        cells
    }
}

/// Appends a table of configs to `page`. If a config is set but has no effect, the table gets an
/// extra column that says so.
pub(super) fn config_table(page: Page, configs: &[ConfigView]) -> Page {
    let has_notes = configs.iter().any(ConfigView::is_ignored);
    let columns = if has_notes { CONFIG_COLUMNS } else { &CONFIG_COLUMNS[..3] };
    page.table(columns, configs.iter().map(|config| config.cells(has_notes)))
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn a_config_without_effect_is_marked_once_it_is_set() {
        let note = |key: &str, source| {
            ConfigView { key: key.to_owned(), value: "1".to_owned(), source }.cells(true).remove(3)
        };
        assert_eq!(note("flush.ms", "topic"), "no effect");
        assert_eq!(note("min.insync.replicas", "cluster"), "no effect");
        assert_eq!(note("min.insync.replicas", "default"), "-");
        assert_eq!(note("retention.ms", "topic"), "-");
    }

    #[test]
    fn unknown_values_are_shown_as_dashes() {
        let mut partition = PartitionView {
            partition: 0,
            leader: None,
            leader_epoch: None,
            replicas: vec![1, 2, 3],
            live_replicas: vec![2],
            out_of_service: Vec::new(),
            out_of_sync: Vec::new(),
            is_under_replicated: true,
            joining: Vec::new(),
            leaving: Vec::new(),
            log_start: Some(5),
            high_watermark: None,
            gaps: Gaps::default(),
        };
        assert_eq!(partition.cells(), ["0", "-", "-", "1,2,3", "2", "5", "-", "-"]);
        assert_eq!(ids(&[]), "-");
        partition.out_of_service = vec![1, 3];
        assert_eq!(partition.live(), "2 (1,3 out)");
        (partition.live_replicas, partition.out_of_service) = (vec![1, 2, 3], Vec::new());
        partition.out_of_sync = vec![3];
        assert_eq!(partition.live(), "1,2 (3 behind)");
    }
}
