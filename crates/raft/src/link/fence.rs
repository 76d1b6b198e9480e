//! Fences nodes that were declared permanently lost, and records unsafe recoveries. Both are stored
//! in `<data>/recoveries`:
//!
//! ```text
//! tidelog recoveries 1
//! lost 2.1 1764399999000
//! recovered metadata 7-4711 1764399999012
//! crc 1a2b3c4d
//! ```
//!
//! Timestamps are milliseconds since the Unix epoch. A `recovered` line gives the term and index of
//! the entry that started the Raft group's new membership. The last line is the CRC-32C of the
//! preceding lines, in hexadecimal. The node refuses to start if the file is corrupt, because it
//! could otherwise readmit a fenced node.

use std::collections::{BTreeMap, BTreeSet};
use std::io;
use std::path::PathBuf;
use std::sync::Arc;

use tidelog_log::disk::{self, Disk};
use tidelog_types::{
    CollectTree, LogIndex, LogPosition, NodeId, RaftGroupId, Term, Timestamp, canary,
};
use tokio::sync::{Mutex, watch};

use crate::environment::executor::{self, Executor};

const FILE: &str = "recoveries";

const TITLE: &str = "tidelog recoveries 1";

/// The contents of the `recoveries` file.
#[derive(Clone, Debug, Default, PartialEq, Eq)]
pub(crate) struct Recoveries {
    /// The lost nodes, with the time when each was declared lost.
    lost: BTreeMap<NodeId, Timestamp>,
    /// The unsafe recoveries that continued from this node's replica, oldest first. Each has the
    /// Raft group, the position of its new membership entry, and the time.
    recovered: Vec<(RaftGroupId, LogPosition, Timestamp)>,
}

/// The nodes that were declared permanently lost, with which this node refuses all Raft traffic. A
/// change becomes visible only after it is durable.
#[derive(Debug)]
pub(crate) struct Fence {
    disk: Arc<dyn Disk>,
    path: PathBuf,
    executor: Arc<dyn Executor>,
    written: Arc<watch::Sender<Arc<Recoveries>>>,
    /// Allows one write of the `recoveries` file at a time. The lock is held until the file is
    /// written, even if the caller is cancelled.
    write_lock: Arc<Mutex<()>>,
}

impl Fence {
    /// Loads the `recoveries` file from the directory `data`, if the file exists.
    pub(crate) async fn open(
        disk: Arc<dyn Disk>,
        data: PathBuf,
        executor: Arc<dyn Executor>,
    ) -> io::Result<Self> {
        let path = data.join(FILE);
        let (from, file) = (Arc::clone(&disk), path.clone());
        let read = move || match disk::read_all(&*from, &file) {
            Err(err) if err.kind() == io::ErrorKind::NotFound => Ok(Recoveries::default()),
            Err(err) => Err(err),
            Ok(bytes) => Recoveries::decode(&bytes).map_err(|reason| {
                let file = file.display();
                io::Error::other(format!("{file} is damaged: {reason}; restore the file"))
            }),
        };
        let held = executor::run(&*executor, read).await??;
        let (written, write_lock) = (Arc::new(watch::Sender::new(Arc::new(held))), Arc::default());
        Ok(Self { disk, path, executor, written, write_lock })
    }

    /// Whether `node` was declared permanently lost, so that its Raft traffic must be refused.
    pub(crate) fn is_fenced(&self, node: NodeId) -> bool {
        self.written.borrow().lost.contains_key(&node) && !canary!(LostLetIn)
    }

    /// Returns all fenced nodes.
    pub(crate) fn nodes(&self) -> BTreeSet<NodeId> {
        self.written.borrow().lost.keys().copied().collect_tree()
    }

    /// Refuses all Raft traffic with `nodes` from now on, and waits until that decision is on disk.
    pub(crate) async fn add(&self, nodes: &BTreeSet<NodeId>, now: Timestamp) -> io::Result<()> {
        if nodes.is_subset(&self.nodes()) {
            return Ok(());
        }
        self.change(|held| {
            for node in nodes {
                held.lost.entry(*node).or_insert(now);
            }
        })
        .await
    }

    /// Records on disk that `group` was forced to continue without its lost quorum (an unsafe
    /// recovery). `at` is the position of its new membership entry.
    pub(crate) async fn record_recovery(
        &self,
        group: RaftGroupId,
        at: LogPosition,
        now: Timestamp,
    ) -> io::Result<()> {
        self.change(|held| held.recovered.push((group, at, now))).await
    }

    async fn change(&self, change: impl FnOnce(&mut Recoveries)) -> io::Result<()> {
        let write_lock = Arc::clone(&self.write_lock).lock_owned().await;
        let mut next = Recoveries::clone(&self.written.borrow());
        change(&mut next);
        assert!(
            self.nodes().iter().all(|node| next.lost.contains_key(node)),
            "fencing is permanent"
        );
        let (disk, path, bytes) = (Arc::clone(&self.disk), self.path.clone(), next.encode());
        let written = Arc::clone(&self.written);
        let write = move || {
            disk::replace(&*disk, &path, bytes.as_bytes())?;
            written.send_replace(Arc::new(next));
            drop(write_lock);
            Ok(())
        };
        executor::run(&*self.executor, write).await?
    }
}

impl Recoveries {
    pub(crate) fn encode(&self) -> String {
        let mut text = format!("{TITLE}\n");
        for (node, at) in &self.lost {
            text.push_str(&format!("lost {node} {}\n", at.0));
        }
        for (group, position, at) in &self.recovered {
            let (term, index) = (position.term.0, position.index.0);
            text.push_str(&format!("recovered {group} {term}-{index} {}\n", at.0));
        }
        let crc = crc32c::crc32c(text.as_bytes());
        text.push_str(&format!("crc {crc:08x}\n"));
        text
    }

    pub(crate) fn decode(bytes: &[u8]) -> Result<Self, &'static str> {
        let text = std::str::from_utf8(bytes).map_err(|_| "it is not valid UTF-8")?;
        let at = text.rfind("crc ").ok_or("it has no checksum")?;
        let (body, crc) = text.split_at(at);
        if crc != format!("crc {:08x}\n", crc32c::crc32c(body.as_bytes())) {
            return Err("its checksum does not match");
        }
        let mut lines = body.lines();
        if lines.next() != Some(TITLE) {
            return Err("its format is unknown");
        }
        let mut held = Self::default();
        lines.try_for_each(|line| held.read(line)).ok_or("it has a malformed line")?;
        Ok(held)
    }

    fn read(&mut self, line: &str) -> Option<()> {
        let words: Vec<&str> = line.split(' ').collect();
        match words[..] {
            ["lost", node, at] => {
                let (broker, incarnation) = node.split_once('.')?;
                let node = NodeId::new(broker.parse().ok()?, incarnation.parse().ok()?);
                self.lost.insert(node, Timestamp(at.parse().ok()?));
            }
            ["recovered", group, position, at] => {
                let (term, index) = position.split_once('-')?;
                let term = Term(term.parse().ok()?);
                let position = LogPosition { term, index: LogIndex(index.parse().ok()?) };
                self.recovered.push((group.parse().ok()?, position, Timestamp(at.parse().ok()?)));
            }
            _ => return None,
        }
        Some(())
    }
}

#[cfg(test)]
mod tests {
    use tidelog_log::sim::SimDisk;

    use super::*;
    use crate::environment::executor::InlineExecutor;

    fn held() -> Recoveries {
        let at = LogPosition { term: Term(7), index: LogIndex(4711) };
        let mut held = Recoveries::default();
        held.lost.insert(NodeId::new(2, 1), Timestamp(5));
        held.lost.insert(NodeId::new(30, 2), Timestamp(6));
        held.recovered.push((RaftGroupId::METADATA, at, Timestamp(7)));
        let topic = tidelog_types::TopicId(0xfeed << 100);
        let group = RaftGroupId::new(topic, tidelog_types::PartitionId(3));
        held.recovered.push((group, at, Timestamp(8)));
        held
    }

    #[test]
    fn recoveries_read_back_and_every_changed_byte_is_seen() {
        let bytes = held().encode().into_bytes();
        assert_eq!(Recoveries::decode(&bytes), Ok(held()));
        for at in 0..bytes.len() {
            let mut damaged = bytes.clone();
            damaged[at] ^= 1;
            assert!(Recoveries::decode(&damaged).is_err(), "byte {at}");
            assert!(Recoveries::decode(&bytes[..at]).is_err(), "cut at {at}");
        }
    }

    #[tokio::test]
    async fn fencing_survives_a_restart() {
        let disk: Arc<dyn Disk> = Arc::new(SimDisk::new());
        disk.create_dir("data".as_ref()).unwrap();
        let open = || Fence::open(Arc::clone(&disk), "data".into(), Arc::new(InlineExecutor));
        let fence = open().await.unwrap();
        let (lost, other) = (NodeId::new(2, 1), NodeId::new(2, 2));
        fence.add(&BTreeSet::from([lost]), Timestamp(5)).await.unwrap();
        for fence in [fence, open().await.unwrap()] {
            assert!(fence.is_fenced(lost));
            assert!(!fence.is_fenced(other), "another incarnation has another disk");
        }
    }
}
