//! The broker's external dependencies, which the simulator and tests can replace.

use std::path::Path;
use std::sync::Arc;
use std::{fmt, io};

use tidelog_log::Histogram;
use tidelog_log::disk::{BoundedDisk, Disk, OsDisk, TimedDisk, page_cache_id};
use tidelog_log::flusher::ThreadFlusher;
use tidelog_metadata::Software;
use tidelog_raft::{SystemClock, TcpConnector, ThreadExecutor};
use tidelog_types::FeatureLevels;
use uuid::Uuid;

use crate::config::Config;
#[cfg(tidelog_faults)]
use crate::faults::{Faults, FaultyDisk};
use crate::limits;
use crate::maps::{DiskMaps, OpenMap};
use crate::network::{Network, TcpNetwork};

/// A broker's access to the network, disk, clock and randomness.
#[derive(Clone, Debug)]
pub struct Environment {
    /// Disk, flusher, executor, clock, randomness and connector.
    pub node: tidelog_raft::Environment,
    /// Creates the listeners.
    pub network: Arc<dyn Network>,
    /// Opens the key-value stores: the copy of the metadata that describe and list calls read, and
    /// the record index.
    pub maps: Arc<dyn OpenMap>,
    /// Changes the log filter at run time. `None` if it cannot be changed.
    pub log_filter: Option<Arc<dyn LogFilter>>,
    /// Whether to lock, restrict and watch the data directory. A simulated disk supports none of that.
    pub lock_data_dir: bool,
    /// This broker's version and supported feature levels.
    pub software: Software,
    /// A histogram of how long disk syncs take. It stays empty if the disk implementation does not
    /// time its syncs.
    pub syncs: Arc<Histogram>,
}

/// Describes this build. The caller passes the commit, which only the binary knows.
#[must_use]
pub fn software(commit: &str) -> Software {
    Software::new(env!("CARGO_PKG_VERSION"), commit, FeatureLevels::SUPPORTED)
}

impl Environment {
    /// The real environment: the operating system's network, disk and clock.
    ///
    /// # Errors
    /// When a thread cannot be spawned.
    pub fn system(config: &Config) -> io::Result<Self> {
        let entropy = Arc::new(|| getrandom::u64().expect("the operating system has randomness"));
        let syncs = Arc::new(Histogram::default());
        // A random id makes every start after a crash count as a power loss.
        let boot = page_cache_id(&config.data_dir).unwrap_or_else(|| format!("{:016x}", entropy()));
        let executor = ThreadExecutor::new(config.storage.read_threads as usize)?;
        let node = tidelog_raft::Environment {
            disk: Arc::new(TimedDisk::new(system_disk(config)?, Arc::clone(&syncs))),
            flusher: Arc::new(ThreadFlusher::new(config.storage.flush_threads as usize)?),
            executor: Arc::new(executor.with_compute_threads(compute_threads(config))?),
            clock: Arc::new(SystemClock),
            entropy,
            connector: Arc::new(TcpConnector),
            hooks: None,
            boot,
        };
        Ok(Self {
            node,
            network: Arc::new(TcpNetwork),
            maps: Arc::new(DiskMaps),
            log_filter: None,
            lock_data_dir: true,
            software: software(""),
            syncs,
        })
    }

    /// Runs `work` on the executor for blocking work.
    pub async fn blocking<T: Send + 'static>(
        &self,
        work: impl FnOnce() -> T + Send + 'static,
    ) -> io::Result<T> {
        tidelog_raft::run_blocking(&*self.node.executor, work).await
    }

    /// `count` bytes from `entropy`.
    pub(crate) fn random_bytes(&self, count: usize) -> Vec<u8> {
        std::iter::repeat_with(&*self.node.entropy).flat_map(u64::to_be_bytes).take(count).collect()
    }

    /// A random UUID. It comes from `entropy`, so that simulations are repeatable.
    pub fn random_uuid(&self) -> Uuid {
        let draw = || u128::from((self.node.entropy)());
        uuid::Builder::from_random_bytes((draw() << 64 | draw()).to_be_bytes()).into_uuid()
    }
}

/// One thread per core that the memory budget can keep busy. A large batch may occupy one for long, so
/// there are at least two.
fn compute_threads(config: &Config) -> usize {
    let cores = std::thread::available_parallelism().map_or(1, usize::from);
    cores.clamp(2, limits::decompression_budget(config) / limits::SMALL_BATCH_BYTES_MAX)
}

/// The operating system's disk, with a limit on how many log files are open at once, so that file
/// descriptors remain for connections.
fn system_disk(config: &Config) -> io::Result<Arc<dyn Disk>> {
    let files = rustix::process::getrlimit(rustix::process::Resource::Nofile).current;
    let disk: Arc<dyn Disk> = match limits::log_files_max(config, files) {
        Some(files_max) => Arc::new(BoundedDisk::new(Arc::new(OsDisk), files_max)),
        None => Arc::new(OsDisk),
    };
    #[cfg(tidelog_faults)]
    let disk = Arc::new(FaultyDisk::new(disk, Arc::new(Faults::from_environment()?)));
    Ok(disk)
}

/// Changes the log filter while the broker runs.
pub trait LogFilter: Send + Sync + fmt::Debug + 'static {
    /// Sets the filter and returns the previous one.
    ///
    /// # Errors
    /// A one-line message if the filter is invalid.
    fn set(&self, filter: &str) -> Result<String, String>;

    /// How many lines were dropped because the log's reader did not keep up.
    fn dropped_lines(&self) -> usize;
}

/// Creates `dir` and its ancestors, and syncs the parent of each new directory. Otherwise a power
/// loss could remove the data directory itself, along with all the synced data in it.
pub(crate) fn create_dir_all(disk: &dyn Disk, dir: &Path) -> io::Result<()> {
    match create_dir(disk, dir) {
        Err(err) if err.kind() == io::ErrorKind::NotFound => {
            let parent = dir.parent().filter(|parent| !parent.as_os_str().is_empty()).ok_or(err)?;
            create_dir_all(disk, parent)?;
            // Retry only once now that the parent exists. In a pseudo file system such as /proc,
            // creating a directory always fails with "not found", so retrying further would never
            // end.
            create_dir(disk, dir)
        }
        made => made,
    }
}

/// Creates `dir` durably unless it exists.
fn create_dir(disk: &dyn Disk, dir: &Path) -> io::Result<()> {
    match disk.create_dir(dir) {
        Err(err) if err.kind() == io::ErrorKind::AlreadyExists => Ok(()),
        Err(err) => Err(err),
        Ok(()) => {
            let parent = dir.parent().filter(|parent| !parent.as_os_str().is_empty());
            disk.sync_dir(parent.unwrap_or(Path::new(".")))
        }
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn data_directory_is_still_there_after_a_power_loss() {
        let disk = tidelog_log::sim::SimDisk::new();
        let dir = Path::new("/var/data");
        create_dir_all(&disk, dir).unwrap();
        disk.crash(tidelog_log::sim::CrashPlan::LoseAll);
        assert_eq!(disk.list(dir).unwrap(), Vec::<String>::new());
    }

    #[test]
    fn directory_that_cannot_be_made_is_an_error_and_no_endless_recursion() {
        let refused = create_dir_all(&OsDisk, Path::new("/proc/tidelog/data"));
        assert!(refused.is_err());
    }
}
