//! `tidelog dev` in the foreground, and what happens to the brokers when their parent dies.

use std::fs;
use std::io::{BufRead, BufReader};
use std::path::Path;
use std::process::{Child, Stdio};

use rustix::process::{Pid, Signal, kill_process};
use tidelog_broker::Identity;
use tidelog_kafka_wire::messages::MetadataRequest;

use crate::command::{run_with, tidelog};
use crate::kafka_client::KafkaClient;
use crate::stage::until;

/// A `dev` cluster that has printed its usage instructions.
struct Dev {
    process: Child,
    said: Vec<String>,
    dir: Option<tempfile::TempDir>,
}

impl Dev {
    fn start(nodes: &str) -> Self {
        Self::start_in(tempfile::tempdir().unwrap(), nodes)
    }

    fn start_in(dir: tempfile::TempDir, nodes: &str) -> Self {
        let mut command = tidelog(&["dev", "--nodes", nodes, "--free-ports", "--dir"]);
        command.arg(dir.path()).stdin(Stdio::null()).stdout(Stdio::piped()).stderr(Stdio::piped());
        let mut process = command.spawn().unwrap();
        let mut said = Vec::new();
        for line in BufReader::new(process.stdout.take().unwrap()).lines() {
            said.push(line.unwrap());
            if said.last().unwrap().contains("Ctrl-C") {
                return Self { process, said, dir: Some(dir) };
            }
        }
        panic!("dev ended: {:?} {said:?}", process.wait_with_output());
    }

    /// The addresses for clients.
    fn addresses(&self) -> Vec<String> {
        let clients = self.said.iter().filter_map(|line| line.split_once("clients "));
        clients.map(|(_, rest)| rest.split(' ').next().unwrap().to_owned()).collect()
    }

    /// The addresses in the hint for Kafka clients.
    fn kafka_addresses(&self) -> Vec<String> {
        let hint = self.said.iter().find_map(|line| line.split_once("bootstrap.servers="));
        hint.unwrap().1.split(',').map(str::to_owned).collect()
    }

    /// The example commands that it printed.
    fn commands(&self) -> Vec<&str> {
        self.said.iter().map(|line| line.trim()).filter(|line| line.contains("tidelog ")).collect()
    }

    fn signal(&self, signal: Signal) {
        kill_process(Pid::from_child(&self.process), signal).unwrap();
    }

    /// The brokers' process ids.
    fn brokers(&self) -> Vec<u32> {
        let pids = self.said.iter().filter_map(|line| line.split_once("pid "));
        pids.map(|(_, pid)| pid.trim().parse().unwrap()).collect()
    }
}

impl Drop for Dev {
    fn drop(&mut self) {
        // The process may already have exited.
        let _ = self.process.kill();
        let _ = self.process.wait();
        if let Some(dir) = &self.dir {
            crate::panics::assert_none_in(dir.path());
        }
    }
}

/// Whether the process is running. A zombie process counts as stopped.
fn runs(pid: u32) -> bool {
    let stat = fs::read_to_string(format!("/proc/{pid}/stat"));
    stat.is_ok_and(|stat| stat.rsplit(") ").next().is_some_and(|rest| !rest.starts_with('Z')))
}

#[tokio::test(flavor = "multi_thread")]
async fn dev_tells_commands_that_work_and_stops_on_ctrl_c() {
    let mut dev = Dev::start("3");
    assert_eq!((dev.addresses().len(), dev.brokers().len()), (3, 3), "{:?}", dev.said);
    assert_eq!(dev.commands().len(), 3, "{:?}", dev.said);
    let bootstrap = dev.addresses().join(",");
    let with = |args: &str, input: &[u8]| {
        let mut args: Vec<&str> = args.split(' ').collect();
        args.extend(["-b", &bootstrap]);
        run_with(&args, input).succeeded()
    };
    let args = |command: &str| command.split_once("tidelog ").unwrap().1.to_owned();
    let told: Vec<String> = dev.commands().into_iter().map(args).collect();
    let bare = |at: usize| told[at].split(" -b ").next().unwrap().to_owned();
    with(&bare(0), b"");
    with(&bare(1), b"hello tide\n");
    assert_eq!(with(&bare(2), b"").stdout, "hello tide\n");

    let brokers = dev.brokers();
    dev.signal(Signal::INT);
    assert!(dev.process.wait().unwrap().success());
    assert!(!brokers.into_iter().any(runs));

    // Restarting with the same directory on other ports restores the cluster.
    let dev = Dev::start_in(dev.dir.take().unwrap(), "3");
    let bootstrap = dev.addresses().join(",");
    let consume = ["consume", "orders", "--until", "end", "-b", &bootstrap];
    assert_eq!(run_with(&consume, b"").succeeded().stdout, "hello tide\n");
}

#[tokio::test(flavor = "multi_thread")]
async fn kafka_clients_find_every_broker_at_the_printed_addresses() {
    let dev = Dev::start("3");
    let printed = dev.kafka_addresses();
    assert_eq!(printed.len(), 3, "{:?}", dev.said);
    for address in &printed {
        let column = format!("  kafka {address}  ");
        assert!(dev.said.iter().any(|line| line.contains(&column)), "{:?}", dev.said);
        until("the metadata lists all brokers", async || {
            let metadata = KafkaClient::connect(address).call(12, &MetadataRequest::default());
            let listed = metadata.brokers.iter().map(|at| format!("{}:{}", at.host, at.port));
            listed.eq(printed.iter().cloned())
        })
        .await;
    }

    let table =
        run_with(&["cluster", "brokers", "-b", &dev.addresses()[0]], b"").succeeded().stdout;
    let shown: Vec<&str> = table.lines().filter_map(|line| line.rsplit('\t').nth(3)).collect();
    assert_eq!(shown[shown.len() - 3..], printed, "{table}");
}

#[tokio::test(flavor = "multi_thread")]
async fn brokers_end_when_their_parent_is_killed() {
    let mut dev = Dev::start("1");
    let brokers = dev.brokers();
    assert!(brokers.len() == 1 && runs(brokers[0]));
    dev.process.kill().unwrap();
    dev.process.wait().unwrap();
    until("the broker has ended too", async || !runs(brokers[0])).await;
}

#[test]
fn dev_rejects_the_directory_of_another_dev_or_of_a_standalone_broker() {
    let dev_in = |dir: &Path| {
        run_with(&["dev", "--nodes", "1", "--free-ports", "--dir", dir.to_str().unwrap()], b"")
    };
    let dev = Dev::start("1");
    dev_in(dev.dir.as_ref().unwrap().path()).refused(1, &["in use by another `tidelog dev`"]);

    let standalone = tempfile::tempdir().unwrap();
    fs::write(standalone.path().join(Identity::STANDALONE_MARKER), "").unwrap();
    dev_in(standalone.path()).refused(1, &["holds the data of `tidelog standalone`"]);
}

#[test]
fn dev_names_another_address_when_the_first_broker_is_killed() {
    let mut dev = Dev::start("3");
    kill_process(Pid::from_raw(dev.brokers()[0] as i32).unwrap(), Signal::KILL).unwrap();
    let stderr = BufReader::new(dev.process.stderr.take().unwrap());
    let lines = stderr.lines().map(Result::unwrap);
    let report = Vec::from_iter(lines.skip_while(|line| !line.contains("broker 1")).take(3));
    assert_eq!(report[0], "broker 1 was killed");
    assert!(report[1].contains("tidelog server -c "), "{report:?}");
    assert!(report[2].ends_with(&format!("-b {}", dev.addresses()[1])), "{report:?}");
}

#[test]
fn dev_prints_json_and_names_the_settings_that_it_ignores() {
    let mut command = tidelog(&["dev", "--nodes", "1", "--free-ports", "-o", "jsonl"]);
    command.env("TIDELOG_KAFKA_DEFAULT_PARTITIONS", "3").env("TIDELOG_LOG_LEVEL", "info");
    let mut process = command.stdout(Stdio::piped()).stderr(Stdio::piped()).spawn().unwrap();
    let line = BufReader::new(process.stdout.take().unwrap()).lines().next().unwrap().unwrap();
    let mut dev = Dev { process, said: Vec::new(), dir: None };
    let cluster: serde_json::Value = serde_json::from_str(&line).unwrap();
    let client = cluster["brokers"][0]["client"].as_str().unwrap();
    run_with(&["cluster", "health", "-b", client], b"").succeeded();

    dev.signal(Signal::INT);
    let stderr = std::io::read_to_string(dev.process.stderr.take().unwrap()).unwrap();
    assert!(stderr.contains("dev ignores TIDELOG_KAFKA_DEFAULT_PARTITIONS"), "{stderr}");
    assert!(!stderr.contains("TIDELOG_LOG_LEVEL"), "{stderr}");
}
