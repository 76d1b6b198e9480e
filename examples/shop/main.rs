//! A shop with four services on a cluster of three brokers. The order service publishes events, and
//! three consumer groups process them. The example kills an inventory process and a broker along
//! the way, and then checks that each service processed every order exactly once. The `checkout`
//! follows, with event-sourced stock and a saga per order.
//!
//! ```text
//! cargo run --release --example shop
//! cargo run --release --example shop -- --mixed
//! cargo run --release --example shop -- --live     # on a running `tidelog dev`
//! ```
//! This binary runs the scenario, and starts itself again as each service (`service KIND …`) and
//! each broker (`server …`). See README.md for the services in Python and Node.

#![expect(clippy::print_stdout, reason = "the example prints its progress")]

mod audit;
mod checkout;
mod event;
mod journal;
mod live;
mod process;
mod scenario;
mod services;

use std::path::PathBuf;
use std::process::ExitCode;

use clap::Parser;
use process::{Language, Languages};

/// An error that ends the example, and is printed to the user.
pub(crate) type Error = Box<dyn std::error::Error + Send + Sync>;

/// Run a shop with four services, kill a consumer and a broker, and audit the result
#[derive(Debug, Parser)]
#[command(name = "shop", args_conflicts_with_subcommands = true)]
struct Args {
    #[command(subcommand)]
    role: Option<Role>,
    #[command(flatten)]
    scenario: ScenarioArgs,
    /// Take orders on a running cluster until Ctrl-C, and kill nothing
    #[arg(long, value_name = "BOOTSTRAP", num_args = 0..=1, default_missing_value = "127.0.0.1:7071")]
    #[arg(value_delimiter = ',', conflicts_with = "ScenarioArgs")]
    live: Option<Vec<String>>,
}

/// The subcommands that the scenario starts as child processes.
#[derive(Debug, clap::Subcommand)]
enum Role {
    /// Run one service
    #[command(hide = true)]
    Service {
        /// The service to run
        kind: services::Kind,
        /// The service's arguments, which are the same in every language
        #[command(flatten)]
        args: services::Args,
    },
    /// Perform the steps of the checkout's sagas
    #[command(hide = true)]
    Orchestrator(checkout::orchestrator::Args),
}

/// The arguments of the scenario.
#[derive(Clone, Debug, clap::Args)]
pub(crate) struct ScenarioArgs {
    /// Number of orders to create
    #[arg(long, default_value_t = 300, value_parser = clap::value_parser!(u32).range(12..=100_000))]
    orders: u32,
    /// Seconds to spread the orders over
    #[arg(long, default_value_t = 8)]
    seconds: u32,
    /// Number of orders to check out afterwards, each as a saga
    #[arg(long, default_value_t = 100, value_parser = clap::value_parser!(u32).range(100..=100_000))]
    checkouts: u32,
    /// Run the order and inventory services in Python; `TIDELOG_PYTHON` sets the interpreter
    #[arg(long)]
    python: bool,
    /// Run the notification service in Node; `TIDELOG_NODE_MODULES` sets the module directory
    #[arg(long)]
    node: bool,
    /// Run one inventory process in Rust and one in Python, and the notification service in Node
    #[arg(long, conflicts_with_all = ["python", "node"])]
    mixed: bool,
    /// Directory to keep data, logs and journals in (default: a temporary directory)
    #[arg(long)]
    dir: Option<PathBuf>,
}

impl ScenarioArgs {
    fn languages(&self) -> Languages {
        let or_rust = |other, is_wanted| if is_wanted { other } else { Language::Rust };
        Languages {
            order: or_rust(Language::Python, self.python),
            inventory: [
                or_rust(Language::Python, self.python),
                or_rust(Language::Python, self.python || self.mixed),
            ],
            notification: or_rust(Language::Node, self.node || self.mixed),
        }
    }
}

fn main() -> ExitCode {
    // When started as a broker, delegate to the `tidelog` command line.
    if std::env::args_os().nth(1).is_some_and(|role| role == "server") {
        return tidelog::main();
    }
    let args = Args::parse();
    match run(args) {
        Ok(exit) => exit,
        Err(err) => {
            eprintln!("error: {}", tidelog::with_sources(&*err));
            ExitCode::FAILURE
        }
    }
}

#[tokio::main]
async fn run(args: Args) -> Result<ExitCode, Error> {
    if let Some(bootstrap) = &args.live {
        return live::run(bootstrap).await.map(|()| ExitCode::SUCCESS);
    }
    match args.role {
        Some(Role::Service { kind, args }) => services::run(kind, &args).await?,
        Some(Role::Orchestrator(args)) => checkout::orchestrator::run(args).await?,
        None if scenario::run(&args.scenario).await? => {}
        None => return Ok(ExitCode::FAILURE),
    }
    Ok(ExitCode::SUCCESS)
}
