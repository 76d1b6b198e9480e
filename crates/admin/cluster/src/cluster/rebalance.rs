//! `tidelog cluster rebalance`: spreads replicas and leaders evenly across the brokers.

use std::process::ExitCode;

use clap::Args;
use indicatif::HumanBytes;
use serde::Serialize;
use tidelog_admin_topics::topic::{MOVES, Move};
use tidelog_client::admin::PlannedLoad;
use tidelog_terminal::connection::connect;
use tidelog_terminal::{Column, Failure, Globals, Page, plural};

use super::balancer;

/// Arguments of `cluster rebalance`.
#[derive(Args, Debug)]
#[group(multiple = false)]
pub struct RebalanceArgs {
    /// Show the planned moves without starting them
    #[arg(long)]
    dry_run: bool,
    /// Show the moves in progress, and the goals that the balancer cannot meet
    #[arg(long)]
    status: bool,
    /// Start no more moves automatically, except for drains
    #[arg(long)]
    pause: bool,
    /// Turn the balancer on
    #[arg(long)]
    resume: bool,
    /// Pause the balancer, and revert its moves except for rebuilds and running drains
    #[arg(long)]
    cancel: bool,
}

const LOADS: &[Column] = &[
    Column::number("BROKER"),
    Column::text("REPLICAS"),
    Column::text("BYTES"),
    Column::text("PREFERRED-LEADERS"),
];

#[derive(Debug, Serialize)]
struct Plan {
    dry_run: bool,
    moves: Vec<Move>,
    brokers: Vec<Load>,
    warnings: Vec<String>,
}

#[derive(Debug, Serialize)]
struct Load {
    broker: u32,
    replicas_before: u64,
    replicas: u64,
    log_bytes_before: u64,
    log_bytes: u64,
    leaders_before: u64,
    leaders: u64,
}

/// Runs `cluster rebalance`.
pub async fn run(globals: &Globals, args: &RebalanceArgs) -> Result<ExitCode, Failure> {
    let client = connect(globals).await?;
    let admin = client.admin();
    let plan = match args {
        RebalanceArgs { status: true, .. } => return balancer::show(globals, &admin).await,
        RebalanceArgs { pause: true, .. } => {
            return balancer::switch(globals, &admin, "paused").await;
        }
        RebalanceArgs { resume: true, .. } => return balancer::switch(globals, &admin, "on").await,
        RebalanceArgs { cancel: true, .. } => return balancer::cancel(globals, &admin).await,
        RebalanceArgs { dry_run: true, .. } => admin.plan_rebalance().await?,
        _ => admin.rebalance().await?,
    };
    let plan = Plan {
        dry_run: args.dry_run,
        moves: plan.moves.iter().map(Move::new).collect(),
        brokers: plan.loads.into_iter().map(Load::from).collect(),
        warnings: plan.warnings,
    };
    globals.output().item("cluster.rebalance", &plan, |_| plan.page())?;
    Ok(ExitCode::SUCCESS)
}

impl Plan {
    fn page(&self) -> Page {
        let page = match (self.moves.is_empty(), self.warnings.is_empty()) {
            (true, true) => Page::new().verdict(true, "replicas and leaders are spread evenly"),
            (true, false) => Page::new().verdict(false, "no move would help"),
            (false, _) => self.moves_page(),
        };
        self.warnings.iter().map(|warning| format!("warning: {warning}")).fold(page, Page::sentence)
    }

    fn moves_page(&self) -> Page {
        let count = plural(self.moves.len() as u64, "partition");
        let verb = if self.dry_run { "would change" } else { "will change" };
        let page = Page::new()
            .sentence(format!("{count} {verb}"))
            .table(MOVES, self.moves.iter().map(Move::cells))
            .heading("Broker load before and after the rebalance")
            .table(LOADS, self.brokers.iter().map(Load::cells));
        match self.dry_run {
            true => page,
            false => page.sentence("follow the progress: tidelog partition list --moving"),
        }
    }
}

impl From<PlannedLoad> for Load {
    fn from(load: PlannedLoad) -> Self {
        Self {
            broker: load.broker.0,
            replicas_before: load.replicas.0,
            replicas: load.replicas.1,
            log_bytes_before: load.log_bytes.0,
            log_bytes: load.log_bytes.1,
            leaders_before: load.leaders.0,
            leaders: load.leaders.1,
        }
    }
}

impl Load {
    fn cells(&self) -> Vec<String> {
        vec![
            self.broker.to_string(),
            format!("{} -> {}", self.replicas_before, self.replicas),
            format!("{} -> {}", HumanBytes(self.log_bytes_before), HumanBytes(self.log_bytes)),
            format!("{} -> {}", self.leaders_before, self.leaders),
        ]
    }
}
