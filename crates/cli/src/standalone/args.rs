//! Arguments of `tidelog standalone`.

use std::net::IpAddr;
use std::path::PathBuf;

use clap::Args;

use super::advertise::Advertisement;

/// Arguments of `tidelog standalone`.
#[derive(Args, Debug)]
#[command(after_help = HELP)]
pub(crate) struct StandaloneArgs {
    /// IP address to listen on, such as 0.0.0.0 or :: [default: that of TIDELOG_LISTENER_CLIENT_BIND, or 127.0.0.1]
    #[arg(long, value_name = "IP")]
    pub(super) bind: Option<IpAddr>,
    /// Address at which clients reach the broker: HOST for all listeners, or LISTENER=HOST:PORT for
    /// one, as in kafka=localhost:29092; repeatable
    #[arg(long, value_name = "ADDRESS")]
    pub(super) advertise: Vec<Advertisement>,
    /// Wait up to a minute for this file, and read an --advertise value from each line. This suits
    /// a container whose ports are known only after it has started
    #[arg(long, value_name = "FILE")]
    pub(super) advertise_file: Option<PathBuf>,
    /// Allow listening beyond the loopback address without TLS and ACLs
    #[arg(long)]
    pub(super) insecure: bool,
    /// Use any free ports instead of the defaults
    #[arg(long)]
    pub(super) free_ports: bool,
    /// Apply this cluster file or folder before serving clients, with one replica per partition
    /// and without asking for confirmation. What the files omit stays in a kept --dir; repeatable
    #[arg(long, value_name = "FILE")]
    pub(super) apply: Vec<PathBuf>,
    /// Directory for persistent data [default: TIDELOG_DATA_DIR, or a temporary directory that is
    /// removed on Ctrl-C, SIGTERM or SIGHUP]
    #[arg(long)]
    pub(super) dir: Option<PathBuf>,
}

const HELP: &str = "\
The listeners and their default ports are client (gRPC, 7071), kafka (9092), amqp (5672), sqs (9324), \
registry (8081), console (8080) and http (8071). Once the broker is ready, it prints their addresses \
as one line of JSON, unless -o selects another format.

TIDELOG_* variables configure the broker as they do for `tidelog server`, and flags override them. \
The data has one replica, so use this command only for tests and development.";
