//! The output for planned replica moves, shared with `cluster rebalance`.

use indicatif::HumanBytes;
use serde::Serialize;
use tidelog_client::admin::PlannedMove;
use tidelog_terminal::{Column, ids};

/// The columns of [`Move::cells`].
pub const MOVES: &[Column] = &[
    Column::text("PARTITION"),
    Column::text("REPLICAS"),
    Column::text("NEW-REPLICAS"),
    Column::number("BYTES"),
];

/// A planned change of a partition's replicas.
#[derive(Debug, Serialize)]
pub struct Move {
    topic: String,
    partition: u32,
    before: Vec<u32>,
    replicas: Vec<u32>,
    log_bytes: u64,
}

impl Move {
    /// Converts a move that the controller has planned.
    pub fn new(planned: &PlannedMove) -> Self {
        Self {
            topic: planned.partition.topic.to_string(),
            partition: planned.partition.partition.0,
            before: planned.before.iter().map(|id| id.0).collect(),
            replicas: planned.replicas.iter().map(|id| id.0).collect(),
            log_bytes: planned.log_bytes,
        }
    }

    /// Its row in a table of [`MOVES`].
    pub fn cells(&self) -> Vec<String> {
        vec![
            format!("{}/{}", self.topic, self.partition),
            ids(&self.before),
            ids(&self.replicas),
            HumanBytes(self.log_bytes).to_string(),
        ]
    }
}
