//! `tidelog cluster`, whose subcommands come from several crates.

use std::process::ExitCode;

use clap::Subcommand;
use tidelog_admin_apply::apply;
use tidelog_admin_cluster::cluster::{
    brokers, can_stop, config, drain, finalize_upgrade, health, info, log_level, pre_stop,
    rebalance, remove, replace, resize, stop_waiting,
};
use tidelog_admin_transfer::remote::restore;
use tidelog_terminal::{Failure, Globals, block_on};

/// Inspect the cluster and manage its brokers.
#[derive(Debug, Subcommand)]
pub(crate) enum ClusterCommand {
    /// Show the cluster's ID, controller and size
    Info,
    /// Check the cluster's health; exit with 10 if it is unhealthy
    Health(health::HealthArgs),
    /// Check whether a broker or a rack can be stopped safely; exit with 10 if not
    CanStop(can_stop::CanStopArgs),
    /// Wait until the quorum no longer needs a broker, as its container's preStop hook
    PreStop(pre_stop::PreStopArgs),
    /// List the brokers
    #[command(visible_alias = "ls")]
    Brokers,
    /// Show or change the cluster settings, which need no restart
    Config(config::ConfigArgs),
    /// Move all replicas off a broker while its partitions stay online
    Drain(drain::DrainArgs),
    /// Permanently remove a drained broker from the cluster
    #[command(visible_alias = "rm")]
    Remove(remove::RemoveArgs),
    /// Let a broker that has lost its disk return under the same ID and refill from its peers
    Replace(replace::ReplaceArgs),
    /// Let partitions elect leaders without a broker that they wait for; this loses any acked records
    /// that only that broker has
    StopWaiting(stop_waiting::StopWaitingArgs),
    /// Spread replicas and leaders evenly now, or show, pause or resume the balancer
    Rebalance(rebalance::RebalanceArgs),
    /// Drain and remove the brokers above ID N, wait for those up to N, and rebalance
    Resize(resize::ResizeArgs),
    /// Write the topics, queues, exchanges, schemas, users, ACLs and quotas as files for `apply`,
    /// without records or secrets
    Export(apply::ExportArgs),
    /// Restore a lost cluster from its object store into this new, empty one
    Restore(restore::ClusterArgs),
    /// Enable new features after upgrading all brokers, by raising the cluster's feature level
    /// (like Kafka's metadata.version); this cannot be undone
    FinalizeUpgrade(finalize_upgrade::FinalizeUpgradeArgs),
    /// Change the log filter of running brokers
    LogLevel(log_level::LogLevelArgs),
}

/// Runs a `cluster` subcommand.
pub(crate) fn run(globals: &Globals, command: ClusterCommand) -> Result<ExitCode, Failure> {
    match command {
        ClusterCommand::Info => block_on(info::run(globals)),
        ClusterCommand::Health(args) => block_on(health::run(globals, &args)),
        ClusterCommand::CanStop(args) => block_on(can_stop::run(globals, &args)),
        ClusterCommand::PreStop(args) => block_on(pre_stop::run(globals, &args)),
        ClusterCommand::Brokers => block_on(brokers::run(globals)),
        ClusterCommand::Config(args) => block_on(config::run(globals, &args)),
        ClusterCommand::Drain(args) => block_on(drain::run(globals, &args)),
        ClusterCommand::Remove(args) => block_on(remove::run(globals, &args)),
        ClusterCommand::Replace(args) => block_on(replace::run(globals, &args)),
        ClusterCommand::StopWaiting(args) => block_on(stop_waiting::run(globals, &args)),
        ClusterCommand::Rebalance(args) => block_on(rebalance::run(globals, &args)),
        ClusterCommand::Resize(args) => block_on(resize::run(globals, &args)),
        ClusterCommand::FinalizeUpgrade(args) => block_on(finalize_upgrade::run(globals, &args)),
        ClusterCommand::Export(args) => block_on(apply::export(globals, &args)),
        ClusterCommand::Restore(args) => block_on(restore::cluster(globals, args)),
        ClusterCommand::LogLevel(args) => block_on(log_level::run(globals, &args)),
    }
}
