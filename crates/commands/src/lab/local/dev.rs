//! `tidelog dev`: runs a local cluster in the foreground until Ctrl-C.

use std::path::{Path, PathBuf};
use std::process::ExitCode;
use std::time::Duration;

use clap::builder::{PossibleValuesParser, TypedValueParser};
use tokio::signal::unix::{SignalKind, signal};
use tokio::time::{MissedTickBehavior, interval};

use super::front_ends::FrontEnds;
use super::ports::listen_once;
use super::sample_data;
use super::secure::{Access, secure};
use super::{Broker, BrokerPorts, Error, LocalCluster, Setup, WorkDir};
use crate::terminal::{Failure, runtime};

const READY_TIMEOUT: Duration = Duration::from_secs(30);
const STOP_TIMEOUT: Duration = Duration::from_secs(15);
/// The interval between checks for brokers that have exited.
const WATCH_INTERVAL: Duration = Duration::from_millis(200);

/// Arguments of `tidelog dev`.
#[derive(Clone, Debug, clap::Args)]
pub struct DevArgs {
    /// Number of brokers
    #[arg(
        long,
        default_value_t = 3,
        value_parser = PossibleValuesParser::new(["1", "3", "5"]).try_map(|nodes| nodes.parse::<u32>())
    )]
    pub nodes: u32,
    /// Directory for persistent data [default: a temporary directory, removed on exit]
    #[arg(long)]
    pub dir: Option<PathBuf>,
    /// Use any free ports instead of the defaults, which start at 7071, 7171, 8071, 9092, 5672,
    /// 9324 and 8081
    #[arg(long)]
    pub free_ports: bool,
}

/// The command line of `tidelog dev`. It extends [`DevArgs`], which other programs construct.
#[derive(Debug, clap::Args)]
pub(crate) struct DevCommand {
    #[command(flatten)]
    args: DevArgs,
    /// Require TLS and enforce ACLs. The certificates and the administrator's token are created in
    /// the cluster's directory. The HTTP listeners stay in plaintext
    #[arg(long)]
    secure: bool,
    /// Use this directory as the object store for tiered topics and restores
    #[arg(long, value_name = "DIR")]
    remote: Option<PathBuf>,
    /// Keep a small shop running, with topics, a schema, consumer groups and a queue
    #[arg(long, conflicts_with = "secure")]
    sample_data: bool,
}

impl DevCommand {
    /// Runs the cluster until Ctrl-C.
    pub(crate) fn run(self) -> Result<ExitCode, Failure> {
        if !self.args.free_ports {
            reject_taken_ports(&default_ports(self.args.nodes))?;
        }
        runtime::block_on(async move {
            let (work_dir, mut cluster, front_ends) = create(&self.args).map_err(failed)?;
            if let Some(dir) = &self.remote {
                use_remote(&cluster, dir).map_err(failed)?;
            }
            let certificates = work_dir.path().join("security");
            let access = self.secure.then(|| secure(&cluster, &certificates)).transpose()?;
            serve(&mut cluster, work_dir.path(), &front_ends, access.as_ref(), self.sample_data)
                .await
                .map_err(failed)
        })?;
        Ok(ExitCode::SUCCESS)
    }
}

/// Runs a cluster in the foreground and prints how to connect to it.
///
/// # Errors
/// Fails if the cluster cannot be started or stopped, or if all brokers exit.
pub fn dev(args: DevArgs) -> Result<ExitCode, Failure> {
    DevCommand { args, secure: false, remote: None, sample_data: false }.run()
}

/// Appends the `remote` section to the configuration files that the cluster has just written.
fn use_remote(cluster: &LocalCluster, dir: &Path) -> Result<(), Error> {
    let dir = std::fs::create_dir_all(dir)
        .and_then(|()| dir.canonicalize())
        .map_err(Error::at("create", dir))?;
    let section =
        format!("\n[remote]\nurl = {}\n", toml::Value::from(format!("file://{}", dir.display())));
    cluster.brokers().iter().map(Broker::config).try_for_each(|path| {
        std::fs::read_to_string(path)
            .and_then(|text| std::fs::write(path, text + &section))
            .map_err(Error::at("update", path))
    })
}

fn failed(err: Error) -> Failure {
    Failure::because("the local cluster failed", &err)
}

/// Writes the brokers' configurations.
fn create(args: &DevArgs) -> Result<(WorkDir, LocalCluster, FrontEnds), Error> {
    // Don't pass `--dir` to `WorkDir::new`, which requires an empty directory: `dev` can restart a
    // cluster from the data of an earlier run.
    let work_dir = match &args.dir {
        Some(dir) => WorkDir::Given(std::path::absolute(dir).map_err(Error::at("find", dir))?),
        None => WorkDir::new(None, "tidelog-dev-")?,
    };
    let dir = work_dir.path();
    reject_other_size(dir, args.nodes)?;

    let mut setup = Setup::new(dir, args.nodes)?;
    if !args.free_ports {
        setup.ports = default_ports(args.nodes);
    }
    let front_ends = FrontEnds::choose(args.nodes as usize, args.free_ports)?;
    let cluster = LocalCluster::create_with_kafka(&setup, &front_ends.kafka.ports)?;
    front_ends.configure(&cluster)?;
    Ok((work_dir, cluster, front_ends))
}

#[expect(clippy::print_stdout, reason = "the addresses are the result of the command")]
async fn serve(
    cluster: &mut LocalCluster,
    dir: &Path,
    front_ends: &FrontEnds,
    access: Option<&Access>,
    has_sample_data: bool,
) -> Result<(), Error> {
    let mut interrupts =
        signal(SignalKind::interrupt()).map_err(Error::at("watch", Path::new("signals")))?;
    let mut terminations =
        signal(SignalKind::terminate()).map_err(Error::at("watch", Path::new("signals")))?;
    cluster.start_all()?;
    tokio::select! {
        biased;
        _ = interrupts.recv() => return cluster.stop_all(STOP_TIMEOUT).await,
        _ = terminations.recv() => return cluster.stop_all(STOP_TIMEOUT).await,
        ready = cluster.ready(READY_TIMEOUT) => ready?,
    }
    println!("{}", welcome(cluster, dir, front_ends, access));
    tokio::select! {
        biased;
        _ = interrupts.recv() => {}
        _ = terminations.recv() => {}
        () = sample_data::run(cluster.bootstrap()), if has_sample_data => {}
        last = watch(cluster) => return Err(last),
    }
    eprintln!("stopping");
    cluster.stop_all(STOP_TIMEOUT).await
}

/// Reports brokers that crash or are killed, and returns when none is left.
///
/// The cluster keeps running after losing a broker, so that users can try out failover.
async fn watch(cluster: &mut LocalCluster) -> Error {
    let mut ticks = interval(WATCH_INTERVAL);
    ticks.set_missed_tick_behavior(MissedTickBehavior::Delay);
    loop {
        ticks.tick().await;
        let ids: Vec<u32> = cluster.brokers().iter().map(Broker::id).collect();
        for id in ids {
            let broker = cluster.broker_mut(id);
            if broker.was_started()
                && let Err(error) = broker.still_running()
            {
                if let Err(error) = broker.reap() {
                    return error;
                }
                if cluster.brokers().iter().all(|b| !b.was_started()) {
                    return error;
                }
                eprintln!("{error}\nthe other brokers are still running");
            }
        }
    }
}

fn default_ports(nodes: u32) -> Vec<BrokerPorts> {
    (1..=nodes).map(BrokerPorts::default_of).collect()
}

/// Fails if one of the brokers' ports is in use. The process that listens there could receive
/// requests meant for the new brokers, or even form a cluster with them.
fn reject_taken_ports(ports: &[BrokerPorts]) -> Result<(), Failure> {
    for address in ports.iter().flat_map(BrokerPorts::addresses) {
        if let Err(error) = listen_once(address) {
            let failure = Failure::because(format!("cannot listen on {address}"), &error);
            return Err(
                failure.next_step("stop the process that uses the port, or pass --free-ports")
            );
        }
    }
    Ok(())
}

/// Rejects a directory created for a different number of brokers, whose stored membership would not
/// match the configuration.
fn reject_other_size(dir: &Path, nodes: u32) -> Result<(), Error> {
    let has = (1..=9).filter(|id| dir.join(format!("node{id}")).exists()).count();
    if has == 0 || has == nodes as usize {
        return Ok(());
    }
    let problem = format!("holds a cluster of {has} brokers, not {nodes}: use --nodes {has}");
    Err(Error::Unfit { dir: dir.to_owned(), problem })
}

fn welcome(
    cluster: &LocalCluster,
    dir: &Path,
    front_ends: &FrontEnds,
    access: Option<&Access>,
) -> String {
    let mut text = format!("a cluster of {} brokers is up\n\n", cluster.brokers().len());
    for broker in cluster.brokers() {
        let (id, ports) = (broker.id(), broker.ports());
        let pid = broker.pid().unwrap_or_default();
        let (client, http) = (ports.client_address(), ports.http_address());
        let kafka = broker.kafka_address().unwrap_or_default();
        text +=
            &format!("  broker {id}  clients {client}  kafka {kafka}  http {http}  pid {pid}\n");
    }
    text.push('\n');
    text += &front_ends.notes();
    text += &front_ends.client_urls(access.is_some());
    let servers = cluster.kafka_bootstrap().join(",");
    text += &format!("to connect a Kafka client, set bootstrap.servers={servers}\n");
    // Commands connect to the default ports automatically, so `-b` is only needed for other ports.
    let first = cluster.broker(1).ports();
    let mut at = match first == BrokerPorts::default_of(1) {
        true => String::new(),
        false => format!(" -b {}", first.client_address()),
    };
    if let Some(access) = access {
        text += &access.kafka;
        at += &format!(" {}", access.options);
    }
    text += &format!("\nthe console is at {}\n", front_ends.console_url());
    if let Some(access) = access {
        text += &format!("log in with the token in {}\n", access.token_file.display());
    }
    text + &format!(
        "\ndata and logs are in {}\n\ntry in another terminal:\n\n  \
         tidelog topic create orders --partitions 3{at}\n  \
         echo 'hello tide' | tidelog produce orders{at}\n  \
         tidelog consume orders --until end{at}\n\nCtrl-C stops the cluster",
        dir.display()
    )
}

#[cfg(test)]
mod tests {
    use std::net::TcpListener;

    use super::*;

    #[test]
    fn ports_in_use_are_rejected() {
        let mut ports = Setup::new(Path::new("/nowhere"), 1).unwrap().ports;
        reject_taken_ports(&ports).unwrap();
        let other = TcpListener::bind("127.0.0.1:0").unwrap();
        ports[0].http = other.local_addr().unwrap().port();
        let refused = reject_taken_ports(&ports).unwrap_err().to_string();
        assert!(refused.contains(&ports[0].http_address().to_string()), "{refused}");
    }

    #[test]
    fn a_directory_for_another_broker_count_is_rejected() {
        let dir = tempfile::tempdir().unwrap();
        reject_other_size(dir.path(), 3).unwrap();
        for id in 1..=3 {
            std::fs::create_dir(dir.path().join(format!("node{id}"))).unwrap();
        }
        reject_other_size(dir.path(), 3).unwrap();
        let error = reject_other_size(dir.path(), 5).unwrap_err().to_string();
        assert!(error.ends_with("holds a cluster of 3 brokers, not 5: use --nodes 3"), "{error}");
    }
}
