//! The metadata view: a copy of the cluster metadata in a [`Map`], which describe and list calls
//! read. A background task updates it after each metadata change.
//!
//! ```text
//! meta               format u32 | term u64 | index u64: the last log entry in the map
//! cluster            the cluster's id, as text
//! broker/<id u32>    tidelog.v1.Broker, without the fields that the responding broker fills in
//! topic/<name>       tidelog.v1.TopicDescription, likewise, with all its configs
//! ```
//! The view is derived from the metadata state machine. It is rebuilt if the map cannot be opened
//! or read, or if at startup it reflects a different log entry than the state machine does.

mod rows;

use std::io;
use std::path::PathBuf;
use std::sync::{Arc, RwLock};
use std::time::Duration;

use prost::Message;
use tidelog_metadata::Machine;
use tidelog_proto::v1;
use tidelog_types::sync::RwLockExt;
use tidelog_types::{LogIndex, LogPosition, Term};
use tokio::sync::{Notify, watch};
use tokio::time::sleep;
use tracing::{info, warn};

use crate::environment::Environment;
use crate::maps::{Map, MemoryMap, OpenMap};
pub(crate) use rows::{describe_address, describe_configs};

const FORMAT: u32 = 1;
const META: &[u8] = b"meta";
const CLUSTER: &[u8] = b"cluster";
const BROKERS: &[u8] = b"broker/";
const TOPICS: &[u8] = b"topic/";

/// The maximum number of changes in one write to the map.
const CHANGES_PER_WRITE: usize = 1_000;

/// A handle to the metadata view. Clones share the same view.
#[derive(Clone, Debug)]
pub(crate) struct View {
    map: Arc<RwLock<Arc<dyn Map>>>,
    env: Environment,
    applied: watch::Receiver<Option<LogPosition>>,
    /// The metadata state machine that the view copies.
    machine: watch::Receiver<Arc<Machine>>,
    /// Notifies the writer that the map cannot be read.
    damaged: Arc<Notify>,
}

impl View {
    /// Opens the view and spawns a task that updates it until `machine` closes.
    pub(crate) async fn open(
        env: Environment,
        dir: PathBuf,
        machine: watch::Receiver<Arc<Machine>>,
    ) -> io::Result<Self> {
        let maps = Arc::clone(&env.maps);
        let at = dir.clone();
        let map = env.blocking(move || open_or_rebuild(&*maps, &at)).await?;
        let map = map.unwrap_or_else(|err| {
            warn!(%err, "cannot open the on-disk cache of the metadata; keeping it in memory for now");
            Arc::new(MemoryMap::default())
        });
        let map = Arc::new(RwLock::new(map));
        let (sender, applied) = watch::channel(None);
        let view = Self { map, env, applied, machine: machine.clone(), damaged: Arc::default() };
        let written = Arc::default();
        let writer = Writer { view: view.clone(), dir, written, is_damaged: false, sender };
        tokio::spawn(writer.follow(machine));
        Ok(view)
    }

    /// Waits until this copy of the metadata includes the metadata log entry at `index`.
    pub(crate) async fn reach(&self, index: LogIndex) {
        let shows = |applied: &Option<LogPosition>| applied.is_some_and(|at| at.index >= index);
        // Ignore the error. It means that the task that updates this copy has stopped, which
        // happens only when the broker shuts down.
        let _ = self.applied.clone().wait_for(shows).await;
    }

    /// The cluster's id, or `None` before the cluster is bootstrapped.
    pub(crate) async fn cluster(&self) -> io::Result<Option<String>> {
        let found = self.read(|map| map.find(CLUSTER)).await?;
        found.map(|id| String::from_utf8(id).map_err(damaged)).transpose()
    }

    /// All brokers, ordered by id.
    pub(crate) async fn brokers(&self) -> io::Result<Vec<v1::Broker>> {
        let page = self.read(|map| map.page(BROKERS, b"", usize::MAX)).await?;
        page.iter().map(|(_, row)| v1::Broker::decode(&row[..]).map_err(damaged)).collect()
    }

    /// Looks up topics by name. An unknown name yields `None`.
    pub(crate) async fn topics(
        &self,
        names: Vec<String>,
    ) -> io::Result<Vec<Option<v1::TopicDescription>>> {
        let find = move |map: &dyn Map| -> io::Result<Vec<_>> {
            names.iter().map(|name| map.find(&rows::topic_key(name))).collect()
        };
        let found = self.read(find).await?;
        found.into_iter().map(|row| row.map(|row| decode_topic(&row)).transpose()).collect()
    }

    /// Up to `count` topics whose names sort after `after`, in name order.
    pub(crate) async fn page(
        &self,
        after: String,
        count: usize,
    ) -> io::Result<Vec<v1::TopicDescription>> {
        let page = move |map: &dyn Map| map.page(TOPICS, &rows::topic_key(&after), count);
        self.read(page).await?.iter().map(|(_, row)| decode_topic(row)).collect()
    }

    /// Reads the map. If that fails, triggers a rebuild and serves the read from the state machine.
    async fn read<T: Send + 'static>(
        &self,
        read: impl Fn(&dyn Map) -> io::Result<T> + Clone + Send + 'static,
    ) -> io::Result<T> {
        let map = Arc::clone(&self.map.read_locked());
        let from_map = read.clone();
        match self.env.blocking(move || from_map(&*map)).await.and_then(|found| found) {
            Ok(found) => Ok(found),
            Err(err) => {
                warn!(%err, "cannot read the on-disk cache of the metadata; rebuilding it");
                self.damaged.notify_one();
                let machine = Arc::clone(&self.machine.borrow());
                self.env.blocking(move || read(&in_memory(&machine)?)).await?
            }
        }
    }
}

/// Builds an in-memory map with all the rows of a state machine.
fn in_memory(machine: &Arc<Machine>) -> io::Result<MemoryMap> {
    let map = MemoryMap::default();
    map.apply(rows::changes(&Arc::default(), machine))?;
    Ok(map)
}

fn decode_topic(row: &[u8]) -> io::Result<v1::TopicDescription> {
    v1::TopicDescription::decode(row).map_err(damaged)
}

fn damaged(err: impl std::error::Error + Send + Sync + 'static) -> io::Error {
    io::Error::new(io::ErrorKind::InvalidData, err)
}

fn open_or_rebuild(maps: &dyn OpenMap, dir: &std::path::Path) -> io::Result<Arc<dyn Map>> {
    match maps.open(dir) {
        Ok(map) => Ok(map),
        Err(err) => {
            warn!(%err, "cannot open the on-disk cache of the metadata; moving it aside and rebuilding it");
            maps.set_aside(dir)?;
            maps.open(dir)
        }
    }
}

/// The position of the last metadata log entry that the map reflects, or `None` if the map is empty
/// or was written in another format version.
fn last_entry(map: &dyn Map) -> io::Result<Option<LogPosition>> {
    let Some(meta) = map.find(META)? else { return Ok(None) };
    let Ok(meta) = <[u8; 20]>::try_from(&meta[..]) else { return Ok(None) };
    let number = |at: usize| u64::from_be_bytes(std::array::from_fn(|n| meta[at + n]));
    let format = u32::from_be_bytes(std::array::from_fn(|n| meta[n]));
    let position = LogPosition { term: Term(number(4)), index: LogIndex(number(12)) };
    Ok((format == FORMAT).then_some(position))
}

fn meta(applied: LogPosition) -> Vec<u8> {
    let mut meta = FORMAT.to_be_bytes().to_vec();
    meta.extend(applied.term.0.to_be_bytes());
    meta.extend(applied.index.0.to_be_bytes());
    meta
}

/// The delay before retrying a failed write, for example on a full disk.
const RETRY_DELAY: Duration = Duration::from_secs(1);

/// The background task that copies state machine changes to the map.
struct Writer {
    view: View,
    dir: PathBuf,
    /// The state that the map currently reflects.
    written: Arc<Machine>,
    /// Whether a read failed, so that the map must be replaced.
    is_damaged: bool,
    sender: watch::Sender<Option<LogPosition>>,
}

impl Writer {
    async fn follow(mut self, mut machine: watch::Receiver<Arc<Machine>>) {
        let mut failing = false;
        loop {
            let next = Arc::clone(&machine.borrow_and_update());
            let written = match next.applied() {
                Some(_) => self.write(next).await,
                None => Ok(()),
            };
            let failed_before = std::mem::replace(&mut failing, written.is_err());
            if let Err(err) = written {
                self.written = Arc::default();
                if !failed_before {
                    warn!(%err, "cannot write the on-disk cache of the metadata; keeping it in memory for now");
                    continue;
                }
            }
            tokio::select! {
                biased;
                changed = machine.changed() => if changed.is_err() { return },
                () = sleep(RETRY_DELAY), if failing => {}
                () = self.view.damaged.notified() => {
                    (self.written, self.is_damaged) = (Arc::default(), true);
                }
            }
        }
    }

    async fn write(&mut self, next: Arc<Machine>) -> io::Result<()> {
        let map = match self.written.applied() {
            Some(_) => self.current_map(),
            None => self.begin(&next).await?,
        };
        let (to, before, after) = (Arc::clone(&map), Arc::clone(&self.written), Arc::clone(&next));
        let write = move || {
            let mut changes = rows::changes(&before, &after);
            while changes.len() > CHANGES_PER_WRITE {
                let rest = changes.split_off(CHANGES_PER_WRITE);
                to.apply(std::mem::replace(&mut changes, rest))?;
            }
            // Write the log position last, so that an interrupted update never looks complete.
            changes.extend(after.applied().map(|applied| (META.to_vec(), Some(meta(applied)))));
            to.apply(changes)
        };
        self.view.env.blocking(write).await??;
        // `publish` returns the previous map, which can be dropped here without blocking on the
        // disk. Either it is in memory, or it is the map that was just published and so stays open.
        drop(self.publish(map, &next));
        self.written = next;
        Ok(())
    }

    /// Returns the map to write to. That is the current map if it already reflects the last log
    /// entry that `machine` applied. Otherwise it is a new empty map, which readers do not see
    /// until it is complete.
    async fn begin(&mut self, machine: &Arc<Machine>) -> io::Result<Arc<dyn Map>> {
        let map = self.current_map();
        let held = self.view.env.blocking(move || last_entry(&*map)).await.and_then(|held| held);
        let is_whole = !std::mem::take(&mut self.is_damaged) && matches!(held, Ok(Some(_)));
        if is_whole && held.as_ref().ok() == Some(&machine.applied()) {
            self.written = Arc::clone(machine);
            return Ok(self.current_map());
        }
        match held {
            Ok(None) => {}
            Ok(Some(_)) if is_whole => info!("rebuilding the outdated cache of the metadata"),
            Ok(Some(_)) => info!("rebuilding the corrupt cache of the metadata"),
            Err(err) => info!(%err, "rebuilding the unreadable cache of the metadata"),
        }
        // Serve reads from an in-memory copy during the rebuild. The map on disk must be closed
        // before it can be moved aside, and a full disk could delay the rebuild for a long time.
        let rows = Arc::clone(machine);
        let rows = self.view.env.blocking(move || in_memory(&rows)).await??;
        let old = self.publish(Arc::new(rows), machine);
        let (maps, dir) = (Arc::clone(&self.view.env.maps), self.dir.clone());
        let fresh = move || {
            // Dropping the map flushes it, so do that on the blocking thread.
            drop(old);
            maps.set_aside(&dir)?;
            maps.open(&dir)
        };
        self.view.env.blocking(fresh).await?
    }

    fn current_map(&self) -> Arc<dyn Map> {
        Arc::clone(&self.view.map.read_locked())
    }

    /// Makes `map`, which reflects `machine`, visible to readers. Returns the previous map.
    fn publish(&self, map: Arc<dyn Map>, machine: &Machine) -> Arc<dyn Map> {
        let old = std::mem::replace(&mut *self.view.map.write_locked(), map);
        // Wake the tasks that wait for this metadata change (in `reach`) only after the new map is
        // visible to them.
        self.sender.send_replace(machine.applied());
        old
    }
}

#[cfg(test)]
mod tests;
