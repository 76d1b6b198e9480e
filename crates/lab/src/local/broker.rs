//! One broker process.

use std::collections::BTreeMap;
use std::ffi::OsString;
use std::fs::{File, OpenOptions};
use std::io::{self, Read, Seek, SeekFrom};
use std::net::{Ipv4Addr, SocketAddr};
use std::os::unix::process::CommandExt;
use std::path::{Path, PathBuf};
use std::process::{Child, Command, ExitStatus, Stdio};
use std::time::Duration;

use rustix::process::{Pid, Signal, kill_process};
use serde::Serialize;
use tokio::time::{Instant, sleep, timeout};

use super::{Error, Scraper, Setup, http_get};

/// The poll interval when waiting for a broker.
const POLL_INTERVAL: Duration = Duration::from_millis(10);
/// The timeout for one HTTP request.
const HTTP_TIMEOUT: Duration = Duration::from_secs(2);
/// How many bytes from the end of the log to include in an error.
const TAIL_BYTES: u64 = 2048;

/// The IP address and ports that a broker listens on.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub struct BrokerPorts {
    /// The IP address. It is 127.0.0.1 unless a test runs each broker in its own network namespace.
    pub host: Ipv4Addr,
    /// The gRPC port for clients.
    pub client: u16,
    /// The port for other brokers.
    pub internal: u16,
    /// The HTTP port, which serves `/metrics`, `/healthz` and `/readyz`.
    pub http: u16,
}

impl BrokerPorts {
    /// Returns the default ports of broker `id` in a local cluster: 7071, 7171 and 8071 for broker
    /// 1, and one higher for each further broker.
    #[must_use]
    pub fn default_of(id: u32) -> Self {
        let id = id as u16;
        let host = Ipv4Addr::LOCALHOST;
        Self { host, client: 7070 + id, internal: 7170 + id, http: 8070 + id }
    }

    /// The address that clients connect to.
    #[must_use]
    pub fn client_address(&self) -> String {
        self.address(self.client)
    }

    /// The address of the metrics and health endpoints.
    #[must_use]
    pub fn http_address(&self) -> SocketAddr {
        SocketAddr::from((self.host, self.http))
    }

    /// The addresses of all three listeners.
    pub(super) fn addresses(&self) -> [SocketAddr; 3] {
        [self.client, self.internal, self.http].map(|port| SocketAddr::from((self.host, port)))
    }

    fn address(&self, port: u16) -> String {
        format!("{}:{port}", self.host)
    }
}

/// One broker: its files, and its process while it runs.
#[derive(Debug)]
pub struct Broker {
    id: u32,
    /// The command that starts the broker: an optional launcher followed by the binary.
    program: Vec<OsString>,
    ports: BrokerPorts,
    /// The port of the Kafka listener, unless it is off.
    kafka_port: Option<u16>,
    config: PathBuf,
    data_dir: PathBuf,
    log: PathBuf,
    variables: BTreeMap<String, String>,
    process: Option<Child>,
}

impl Broker {
    /// Configures one of the cluster's initial brokers.
    pub(super) fn create(id: u32, setup: &Setup, kafka_port: Option<u16>) -> Result<Self, Error> {
        let initial = (1_u32..).zip(&setup.ports);
        let initial = initial.map(|(id, ports)| format!("{id}@{}", ports.address(ports.internal)));
        Self::write(id, setup, kafka_port, initial.collect(), Vec::new())
    }

    /// Configures a broker that joins an existing cluster by contacting the brokers in `seeds`.
    pub(super) fn join(
        id: u32,
        setup: &Setup,
        kafka_port: Option<u16>,
        seeds: &[BrokerPorts],
    ) -> Result<Self, Error> {
        let seeds = seeds.iter().map(|ports| ports.address(ports.internal));
        Self::write(id, setup, kafka_port, Vec::new(), seeds.collect())
    }

    fn write(
        id: u32,
        setup: &Setup,
        kafka_port: Option<u16>,
        initial_brokers: Vec<String>,
        seeds: Vec<String>,
    ) -> Result<Self, Error> {
        let within = |name: String| setup.dir.join(name);
        let mut program = setup.launchers.get(id as usize - 1).cloned().unwrap_or_default();
        program.push(setup.binary.clone().into());
        let broker = Self {
            id,
            program,
            ports: setup.ports[id as usize - 1],
            kafka_port,
            config: within(format!("node{id}.toml")),
            data_dir: within(format!("node{id}")),
            log: within(format!("node{id}.log")),
            variables: BTreeMap::new(),
            process: None,
        };
        let text = broker.configuration(setup, initial_brokers, seeds);
        std::fs::write(&broker.config, text).map_err(Error::at("write", &broker.config))?;
        Ok(broker)
    }

    fn configuration(
        &self,
        setup: &Setup,
        initial_brokers: Vec<String>,
        seeds: Vec<String>,
    ) -> String {
        let address = |port| self.ports.address(port);
        let at = |port| Listener { bind: address(port), advertised: address(port) };
        let mut listener = BTreeMap::from([
            ("client", at(self.ports.client)),
            ("internal", at(self.ports.internal)),
            ("http", at(self.ports.http)),
        ]);
        listener.extend(self.kafka_port.map(|port| ("kafka", at(port))));
        let data_dir = &self.data_dir;
        let node = Node { broker_id: self.id, data_dir, initial_brokers, seeds, listener };
        let mut table =
            toml::Table::try_from(node).expect("a node's file has only strings and ids");
        table.extend(setup.settings.clone());
        table.to_string()
    }

    /// Sets extra environment variables for the next start, replacing any set earlier.
    pub fn set_variables(&mut self, variables: BTreeMap<String, String>) {
        self.variables = variables;
    }

    /// Starts the process, which must not be running. Use [`Broker::ready`] to wait for it.
    ///
    /// # Errors
    /// Fails if the log file cannot be opened or the binary cannot be run.
    pub fn start(&mut self) -> Result<(), Error> {
        assert!(!self.is_running(), "broker {} is already running", self.id);
        let open = || OpenOptions::new().create(true).append(true).open(&self.log);
        let log = open().map_err(Error::at("open", &self.log))?;
        let errors = log.try_clone().map_err(Error::at("open", &self.log))?;
        let (first, rest) = self.program.split_first().expect("the command includes the binary");
        let mut command = Command::new(first);
        command.args(rest).arg("server").arg("-c").arg(&self.config).arg("--exit-with-parent");
        for name in withheld_variables() {
            command.env_remove(name);
        }
        command.envs(&self.variables);
        // Use a separate process group so that Ctrl-C reaches only the parent, which stops the
        // brokers.
        command.stdin(Stdio::piped()).stdout(log).stderr(errors).process_group(0);
        self.process = Some(command.spawn().map_err(Error::at("run", Path::new(first)))?);
        Ok(())
    }

    /// Waits until the broker's `/readyz` endpoint reports that it is ready.
    ///
    /// # Errors
    /// Fails if the broker exits or is not ready in time.
    pub async fn ready(&mut self, within: Duration) -> Result<(), Error> {
        let deadline = Instant::now() + within;
        loop {
            self.still_running()?;
            let response = http_get(self.ports.http_address(), "/readyz", HTTP_TIMEOUT).await;
            if matches!(response, Ok((200, _))) {
                return Ok(());
            }
            if Instant::now() >= deadline {
                return Err(self.timed_out("was not ready", within));
            }
            sleep(POLL_INTERVAL).await;
        }
    }

    /// Sends SIGKILL and waits for the process to exit. Does nothing if it is not running.
    ///
    /// # Errors
    /// The signal cannot be sent.
    pub fn kill(&mut self) -> Result<(), Error> {
        self.send_kill()?;
        self.reap()
    }

    /// Sends SIGTERM and waits for a graceful shutdown.
    ///
    /// # Errors
    /// Fails if the broker does not exit in time or exits with an error.
    pub async fn stop(&mut self, within: Duration) -> Result<(), Error> {
        self.still_running()?;
        self.signal(Signal::TERM)?;
        let status = self.exited(within).await?;
        if !status.success() {
            return Err(self.exit_error(status));
        }
        Ok(())
    }

    /// Waits for the process to exit, without signalling it.
    ///
    /// # Errors
    /// Fails if the process does not exit in time.
    ///
    /// # Panics
    /// Panics if the broker was never started or its exit was already observed.
    pub async fn exited(&mut self, within: Duration) -> Result<ExitStatus, Error> {
        assert!(self.was_started(), "only a started broker exits");
        let poll = async {
            loop {
                match self.ended().transpose() {
                    Some(ended) => return ended,
                    None => sleep(POLL_INTERVAL).await,
                }
            }
        };
        let ended = timeout(within, poll).await;
        ended.unwrap_or_else(|_| Err(self.timed_out("did not exit", within)))
    }

    /// Returns the exit status if the process has exited. The broker can then be started again.
    ///
    /// # Errors
    /// Fails if the process status cannot be queried.
    pub fn ended(&mut self) -> Result<Option<ExitStatus>, Error> {
        let Some(process) = self.process.as_mut() else { return Ok(None) };
        let ended =
            process.try_wait().map_err(|source| Error::Signal { broker: self.id, source })?;
        if ended.is_some() {
            self.process = None;
        }
        Ok(ended)
    }

    /// Freezes the process with SIGSTOP. Its connections stay open.
    ///
    /// # Errors
    /// The signal cannot be sent.
    pub fn pause(&mut self) -> Result<(), Error> {
        self.signal(Signal::STOP)
    }

    /// Resumes a frozen process with SIGCONT.
    ///
    /// # Errors
    /// The signal cannot be sent.
    pub fn resume(&mut self) -> Result<(), Error> {
        self.signal(Signal::CONT)
    }

    /// Whether the process is running. A frozen process counts as running.
    #[must_use]
    pub fn is_running(&mut self) -> bool {
        self.process.as_mut().is_some_and(|process| matches!(process.try_wait(), Ok(None)))
    }

    /// Whether the broker was started and its exit has not been observed since. This can still be
    /// true after the process has crashed.
    #[must_use]
    pub fn was_started(&self) -> bool {
        self.process.is_some()
    }

    /// The broker's id in the cluster.
    #[must_use]
    pub fn id(&self) -> u32 {
        self.id
    }

    /// The process id while it runs.
    #[must_use]
    pub fn pid(&self) -> Option<u32> {
        self.process.as_ref().map(Child::id)
    }

    /// The broker's ports.
    #[must_use]
    pub fn ports(&self) -> BrokerPorts {
        self.ports
    }

    /// The address that Kafka clients connect to, unless the Kafka listener is off.
    #[must_use]
    pub fn kafka_address(&self) -> Option<String> {
        self.kafka_port.map(|port| self.ports.address(port))
    }

    /// The path of the broker's configuration file.
    #[must_use]
    pub fn config(&self) -> &Path {
        &self.config
    }

    /// The path of the broker's data directory.
    #[must_use]
    pub fn data_dir(&self) -> &Path {
        &self.data_dir
    }

    /// The path of the broker's log file, which is appended to across restarts.
    #[must_use]
    pub fn log(&self) -> &Path {
        &self.log
    }

    /// Returns the last lines of the broker's log.
    #[must_use]
    pub fn log_tail(&self) -> String {
        tail(&self.log).unwrap_or_else(|err| format!("(cannot be read: {err})"))
    }

    /// The process's resident memory in bytes, or `None` if it is not running or `/proc` is
    /// unavailable.
    #[must_use]
    pub fn resident_bytes(&self) -> Option<u64> {
        self.memory("VmRSS:")
    }

    /// The process's peak resident memory in bytes.
    #[must_use]
    pub fn resident_bytes_max(&self) -> Option<u64> {
        self.memory("VmHWM:")
    }

    fn memory(&self, field: &str) -> Option<u64> {
        let status = std::fs::read_to_string(format!("/proc/{}/status", self.pid()?)).ok()?;
        let line = status.lines().find_map(|line| line.strip_prefix(field))?;
        let kibibytes: u64 = line.trim().strip_suffix("kB")?.trim().parse().ok()?;
        Some(kibibytes * 1024)
    }

    /// Returns a handle for fetching this broker's metrics. It keeps working after the broker
    /// restarts.
    #[must_use]
    pub fn scraper(&self) -> Scraper {
        Scraper { broker: self.id, http: self.ports.http_address() }
    }

    pub(super) fn send_kill(&mut self) -> Result<(), Error> {
        if self.is_running() { self.signal(Signal::KILL) } else { Ok(()) }
    }

    pub(super) fn reap(&mut self) -> Result<(), Error> {
        let Some(mut process) = self.process.take() else { return Ok(()) };
        process.wait().map_err(|source| Error::Signal { broker: self.id, source })?;
        Ok(())
    }

    fn signal(&self, signal: Signal) -> Result<(), Error> {
        let failed = |source| Error::Signal { broker: self.id, source };
        let Some(process) = &self.process else {
            return Err(failed(io::Error::other("the broker is not running")));
        };
        kill_process(Pid::from_child(process), signal).map_err(|errno| failed(errno.into()))
    }

    pub(super) fn still_running(&mut self) -> Result<(), Error> {
        let process = self.process.as_mut().map(Child::try_wait);
        match process {
            Some(Ok(None)) => Ok(()),
            Some(Ok(Some(status))) => Err(self.exit_error(status)),
            Some(Err(source)) => Err(Error::Signal { broker: self.id, source }),
            None => {
                let source = io::Error::other("the broker is not running");
                Err(Error::Signal { broker: self.id, source })
            }
        }
    }

    fn exit_error(&self, status: ExitStatus) -> Error {
        Error::Exited { broker: self.id, status, log: self.log.clone(), tail: self.log_tail() }
    }

    fn timed_out(&self, missed: &'static str, within: Duration) -> Error {
        Error::TimedOut { broker: self.id, missed, within, log: self.log.clone() }
    }
}

impl Drop for Broker {
    fn drop(&mut self) {
        // Drop cannot report an error. If the kill fails, the broker still exits when its stdin
        // closes.
        let _ = self.kill();
    }
}

#[derive(Serialize)]
struct Node<'a> {
    broker_id: u32,
    data_dir: &'a Path,
    #[serde(skip_serializing_if = "Vec::is_empty")]
    initial_brokers: Vec<String>,
    #[serde(skip_serializing_if = "Vec::is_empty")]
    seeds: Vec<String>,
    listener: BTreeMap<&'static str, Listener>,
}

#[derive(Serialize)]
struct Listener {
    bind: String,
    advertised: String,
}

fn tail(log: &Path) -> io::Result<String> {
    let mut file = File::open(log)?;
    let start = file.metadata()?.len().saturating_sub(TAIL_BYTES);
    file.seek(SeekFrom::Start(start))?;
    let mut end = Vec::new();
    file.read_to_end(&mut end)?;
    let end = String::from_utf8_lossy(&end);
    // Drop the first line if the read started mid-file, because it may be partial.
    let whole = if start == 0 { &*end } else { end.split_once('\n').map_or("", |(_, rest)| rest) };
    Ok(whole.trim_end().to_owned())
}

/// This process's `TIDELOG_*` environment variables, which the brokers must not inherit because
/// they would change the configuration. Only the logging variables are passed on.
pub(super) fn withheld_variables() -> impl Iterator<Item = String> {
    let names = std::env::vars_os().filter_map(|(name, _)| name.into_string().ok());
    names.filter(|name| name.starts_with("TIDELOG_") && !name.starts_with("TIDELOG_LOG"))
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn configuration_names_every_broker_and_keeps_settings() {
        let dir = tempfile::tempdir().unwrap();
        let mut setup = Setup::new(dir.path(), 2).unwrap();
        setup.settings = "[storage]\ncache_bytes = 5\n".parse().unwrap();
        let broker = Broker::create(2, &setup, None).unwrap();
        let written: toml::Table =
            std::fs::read_to_string(broker.config()).unwrap().parse().unwrap();
        assert_eq!(written["broker_id"].as_integer(), Some(2));
        assert_eq!(written["initial_brokers"].as_array().unwrap().len(), 2);
        let first = format!("1@127.0.0.1:{}", setup.ports[0].internal);
        assert_eq!(written["initial_brokers"][0].as_str(), Some(first.as_str()));
        let client = &written["listener"]["client"];
        assert_eq!(client["bind"].as_str(), Some(broker.ports().client_address().as_str()));
        assert_eq!(written["storage"]["cache_bytes"].as_integer(), Some(5));
        assert_eq!(written["listener"].get("kafka"), None);
    }

    #[test]
    fn tail_shows_whole_lines_only() {
        let dir = tempfile::tempdir().unwrap();
        let path = dir.path().join("log");
        std::fs::write(&path, "short\n").unwrap();
        assert_eq!(tail(&path).unwrap(), "short");
        std::fs::write(&path, format!("{}\nlast\n", "x".repeat(5000))).unwrap();
        assert_eq!(tail(&path).unwrap(), "last");
    }
}
