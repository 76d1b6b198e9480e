//! `tidelog cluster rebalance` with `--status`, `--pause`, `--resume` or `--cancel`.

use std::process::ExitCode;

use indicatif::HumanBytes;
use serde::Serialize;
use tidelog_client::admin::{Admin, ReplicaCopy};
use tidelog_terminal::{Column, Failure, Globals, Page, or_dash, plural};

const COPIES: &[Column] = &[
    Column::text("PARTITION"),
    Column::number("TO"),
    Column::text("REASON"),
    Column::text("COPIED"),
    Column::number("RATE"),
    Column::text("OBSTACLE"),
];

#[derive(Debug, Serialize)]
struct Status {
    mode: String,
    copies: Vec<CopyView>,
    warnings: Vec<String>,
}

#[derive(Debug, Serialize)]
struct CopyView {
    topic: String,
    partition: u32,
    broker: u32,
    reason: Option<String>,
    log_bytes: u64,
    copied_bytes: u64,
    bytes_per_second: u64,
    obstacle: Option<String>,
}

#[derive(Debug, Serialize)]
struct Changed {
    mode: String,
    reverted: u32,
}

pub(super) async fn show(globals: &Globals, admin: &Admin) -> Result<ExitCode, Failure> {
    let status = admin.balancer_status().await?;
    let copies = status.copies.into_iter().map(CopyView::from).collect();
    let status = Status { mode: status.mode, copies, warnings: status.warnings };
    globals.output().item("cluster.balancer", &status, |_| status.page())?;
    Ok(ExitCode::SUCCESS)
}

pub(super) async fn switch(
    globals: &Globals,
    admin: &Admin,
    mode: &str,
) -> Result<ExitCode, Failure> {
    set_mode(admin, mode).await?;
    let changed = Changed { mode: mode.to_owned(), reverted: 0 };
    globals.output().item("cluster.balancer.mode", &changed, |_| changed.page())?;
    Ok(ExitCode::SUCCESS)
}

/// Pauses a running balancer first, because it would start the same moves again.
pub(super) async fn cancel(globals: &Globals, admin: &Admin) -> Result<ExitCode, Failure> {
    let mut mode = admin.balancer_status().await?.mode;
    if mode == "on" {
        mode = "paused".to_owned();
        set_mode(admin, &mode).await?;
    }
    let changed = Changed { mode, reverted: admin.cancel_rebalance().await? };
    let reverted = format!("reverted {}", plural(changed.reverted, "move"));
    globals
        .output()
        .item("cluster.balancer.mode", &changed, |_| changed.page().sentence(reverted))?;
    Ok(ExitCode::SUCCESS)
}

async fn set_mode(admin: &Admin, mode: &str) -> Result<(), Failure> {
    admin.alter_cluster_settings([("balancer.mode".to_owned(), Some(mode.to_owned()))]).await?;
    Ok(())
}

impl Changed {
    fn page(&self) -> Page {
        Page::new().sentence(match self.mode.as_str() {
            "paused" => {
                "the balancer is paused until: tidelog cluster rebalance --resume".to_owned()
            }
            mode => format!("the balancer is {mode}"),
        })
    }
}

impl Status {
    fn page(&self) -> Page {
        let copies = plural(self.copies.len() as u64, "replica");
        let mut page =
            Page::new().sentence(format!("the balancer is {}; copying {copies}", self.mode));
        if !self.copies.is_empty() {
            page = page.table(COPIES, self.copies.iter().map(CopyView::cells));
        }
        self.warnings.iter().map(|warning| format!("warning: {warning}")).fold(page, Page::sentence)
    }
}

impl From<ReplicaCopy> for CopyView {
    fn from(copy: ReplicaCopy) -> Self {
        Self {
            topic: copy.partition.topic.to_string(),
            partition: copy.partition.partition.0,
            broker: copy.broker.0,
            reason: copy.reason,
            log_bytes: copy.log_bytes,
            copied_bytes: copy.copied_bytes,
            bytes_per_second: copy.bytes_per_second,
            obstacle: copy.obstacle,
        }
    }
}

impl CopyView {
    fn cells(&self) -> Vec<String> {
        vec![
            format!("{}/{}", self.topic, self.partition),
            self.broker.to_string(),
            or_dash(self.reason.as_ref()),
            format!("{} of {}", HumanBytes(self.copied_bytes), HumanBytes(self.log_bytes)),
            format!("{}/s", HumanBytes(self.bytes_per_second)),
            or_dash(self.obstacle.as_ref()),
        ]
    }
}
