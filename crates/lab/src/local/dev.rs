//! `tidelog dev`: runs a local cluster in the foreground until Ctrl-C.

use std::fs::{File, TryLockError};
use std::io::{self, Write};
use std::net::SocketAddr;
use std::os::unix::process::ExitStatusExt;
use std::path::{Path, PathBuf};
use std::process::ExitCode;
use std::time::Duration;

use clap::builder::{PossibleValuesParser, TypedValueParser};
use rustix::process::Signal;
use tidelog_core::Identity;
use tidelog_core::config::is_broker_variable;
use tidelog_core::config::ports::listen_once;
use tidelog_terminal::{Failure, Globals, Signals, plural, runtime, shell_word, warn};
use tokio::time::{MissedTickBehavior, interval};

use super::broker::withheld_variables;
use super::front_ends::FrontEnds;
use super::secure::secure;
use super::welcome::announce;
use super::{Broker, BrokerPorts, Error, LocalCluster, Setup, WorkDir, sample_data};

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

impl DevArgs {
    /// Runs the cluster until Ctrl-C.
    pub fn run(self, globals: &Globals) -> Result<ExitCode, Failure> {
        let (output, color) = (globals.output(), globals.color());
        for name in withheld_variables().filter(|name| is_broker_variable(name)) {
            let message = format!("dev ignores {name}; `tidelog standalone` would use it");
            warn(color, &message);
        }
        if is_in_container_image() {
            let message = "dev listens only on 127.0.0.1, so a container's published ports do not \
                reach it; for a cluster in containers, use the Compose files in deploy/docker, and \
                for one broker, run `standalone --insecure`";
            warn(color, message);
        }
        let _lock = self.dir.as_deref().map(lock).transpose().map_err(failed)?;
        if !self.free_ports {
            reject_taken_ports(&default_ports(self.nodes))?;
        }
        runtime::block_on(async move {
            let (work_dir, mut cluster, front_ends) = create(&self).map_err(failed)?;
            if let Some(dir) = &self.remote {
                use_remote(&cluster, dir).map_err(failed)?;
            }
            let certificates = work_dir.path().join("security");
            let access = self.secure.then(|| secure(&cluster, &certificates)).transpose()?;
            let announce = |cluster: &LocalCluster| {
                announce(output, cluster, work_dir.path(), &front_ends, access.as_ref())
            };
            serve(&mut cluster, announce, self.sample_data).await.map_err(failed)
        })?;
        Ok(ExitCode::SUCCESS)
    }
}

/// The image sets this variable, so that a broker listens on all addresses.
fn is_in_container_image() -> bool {
    let bind = std::env::var("TIDELOG_LISTENER_CLIENT_BIND").unwrap_or_default();
    bind.parse::<SocketAddr>().is_ok_and(|address| address.ip().is_unspecified())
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

/// Locks `dir`. A second `dev` would otherwise overwrite the configurations of the running brokers.
fn lock(dir: &Path) -> Result<File, Error> {
    std::fs::create_dir_all(dir).map_err(Error::at("create", dir))?;
    let file = File::open(dir).map_err(Error::at("open", dir))?;
    match file.try_lock() {
        Err(TryLockError::WouldBlock) => {
            let problem = "is in use by another `tidelog dev`: stop it, or choose another --dir";
            Err(Error::Unfit { dir: dir.to_owned(), problem: problem.to_owned() })
        }
        // Some file systems cannot lock a directory. Each broker still locks its own data.
        Ok(()) | Err(TryLockError::Error(_)) => Ok(file),
    }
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
    if dir.join(Identity::STANDALONE_MARKER).is_file() {
        let problem = "holds the data of `tidelog standalone`: choose another --dir".to_owned();
        return Err(Error::Unfit { dir: dir.to_owned(), problem });
    }

    let mut setup = Setup::new(dir, args.nodes)?;
    if !args.free_ports {
        setup.ports = default_ports(args.nodes);
    }
    let front_ends = FrontEnds::choose(args.nodes as usize, args.free_ports)?;
    let cluster = LocalCluster::create_with_kafka(&setup, &front_ends.kafka.ports)?;
    front_ends.configure(&cluster)?;
    Ok((work_dir, cluster, front_ends))
}

async fn serve(
    cluster: &mut LocalCluster,
    announce: impl FnOnce(&LocalCluster) -> io::Result<()>,
    has_sample_data: bool,
) -> Result<(), Error> {
    let mut signals = Signals::listen().map_err(Error::at("watch", Path::new("signals")))?;
    cluster.start_all()?;
    tokio::select! {
        biased;
        () = signals.next() => return cluster.stop_all(STOP_TIMEOUT).await,
        ready = cluster.ready(READY_TIMEOUT) => ready?,
    }
    announce(cluster).map_err(Error::at("write to", Path::new("stdout")))?;
    tokio::select! {
        biased;
        () = signals.next() => {}
        () = sample_data::run(cluster.bootstrap()), if has_sample_data => {}
        last = watch(cluster) => return Err(last),
    }
    // After SIGHUP, the terminal is gone.
    drop(writeln!(io::stderr(), "stopping"));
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
                report_exit(cluster, id, &error);
            }
        }
    }
}

/// Says how to go on after the broker `id` has exited.
fn report_exit(cluster: &LocalCluster, id: u32, error: &Error) {
    match error {
        // The log of a killed process does not explain its end.
        Error::Exited { status, .. } if status.signal() == Some(Signal::KILL.as_raw()) => {
            eprintln!("broker {id} was killed");
        }
        error => eprintln!("{error}"),
    }
    let config = shell_word(&cluster.broker(id).config().to_string_lossy());
    eprintln!(
        "the other brokers are still running; to restart broker {id}, run: tidelog server -c {config}"
    );
    if let Some(other) = cluster.brokers().iter().find(|broker| id == 1 && broker.was_started()) {
        eprintln!(
            "until then, the console is down, and commands need -b {}",
            other.ports().client_address()
        );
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
    let brokers = plural(has as u64, "broker");
    let problem = format!("holds a cluster of {brokers}, not {nodes}: use --nodes {has}");
    Err(Error::Unfit { dir: dir.to_owned(), problem })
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
