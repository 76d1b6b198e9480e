//! A test node's environment: a disk that can lose power, a flusher that can be paused, and
//! connections that are counted and can drop traffic.

use std::collections::BTreeSet;
use std::path::Path;
use std::pin::Pin;
use std::sync::atomic::{AtomicUsize, Ordering};
use std::sync::{Arc, Mutex};
use std::task::{Context, Poll};
use std::time::Duration;

use tidelog_log::disk::{Disk, OsDisk};
use tidelog_log::flusher::{FlushJob, Flusher, ThreadFlusher};
use tidelog_log::sim::SimDisk;
use tidelog_raft::{BoxedIo, Connector, Dial, TcpConnector};
use tokio::io::{AsyncRead, AsyncWrite, ReadBuf};

/// One node's environment. It outlives the node, as a machine outlives a process.
#[derive(Clone, Debug)]
pub(crate) struct World {
    pub(crate) disk: Arc<dyn Disk>,
    /// The same disk, when it is a simulated one.
    pub(crate) sim: Option<SimDisk>,
    pub(crate) valve: Arc<Valve>,
    /// The number of open connections that the node has made.
    pub(crate) open: Arc<AtomicUsize>,
    /// The id of the page cache.
    pub(crate) boot: String,
}

impl World {
    /// A real disk, with `data` on it.
    pub(crate) fn real(data: &Path) -> Self {
        std::fs::create_dir_all(data).unwrap();
        Self::on(Arc::new(OsDisk), None)
    }

    /// A simulated disk, with `data` on it.
    pub(crate) fn simulated(data: &Path) -> Self {
        let disk = SimDisk::new();
        let mut dirs: Vec<_> = data.ancestors().filter(|dir| dir.parent().is_some()).collect();
        dirs.reverse();
        dirs.into_iter().for_each(|dir| disk.create_dir(dir).unwrap());
        // Make the data directory durable from the start, as if an operator had created it.
        let disk = SimDisk::of(disk.image());
        Self::on(Arc::new(disk.clone()), Some(disk))
    }

    fn on(disk: Arc<dyn Disk>, sim: Option<SimDisk>) -> Self {
        Self { disk, sim, valve: Valve::open(), open: Arc::default(), boot: "1".to_owned() }
    }
}

/// A flusher that can be paused.
#[derive(Debug)]
pub(crate) struct Valve {
    threads: ThreadFlusher,
    held: Mutex<Held>,
}

#[derive(Default)]
struct Held(Option<Vec<Arc<dyn FlushJob>>>);

impl std::fmt::Debug for Held {
    fn fmt(&self, f: &mut std::fmt::Formatter<'_>) -> std::fmt::Result {
        write!(f, "{:?}", self.0.as_ref().map(Vec::len))
    }
}

impl Valve {
    fn open() -> Arc<Self> {
        Arc::new(Self { threads: ThreadFlusher::new(4).unwrap(), held: Mutex::default() })
    }

    /// Pauses all writes and fsyncs.
    pub(crate) fn hold(&self) {
        self.held.lock().unwrap().0.get_or_insert_default();
    }

    /// Runs the pending writes and fsyncs on the calling thread, and stays paused.
    pub(crate) fn let_through(&self) {
        let jobs = self.held.lock().unwrap().0.as_mut().map(std::mem::take);
        jobs.into_iter().flatten().for_each(|job| job.flush());
    }

    /// Resumes writes and fsyncs.
    pub(crate) fn release(&self) {
        let jobs = self.held.lock().unwrap().0.take();
        jobs.into_iter().flatten().for_each(|job| self.threads.submit(job));
    }
}

impl Flusher for Valve {
    fn submit(&self, job: Arc<dyn FlushJob>) {
        let mut held = self.held.lock().unwrap();
        match &mut held.0 {
            Some(jobs) => jobs.push(job),
            None => self.threads.submit(job),
        }
    }
}

/// A cluster's network. It can silence a node as if its machine had frozen: connections are neither
/// closed nor refused, but no bytes pass.
#[derive(Clone, Debug, Default)]
pub(crate) struct Wires {
    silent: Arc<Mutex<BTreeSet<String>>>,
    /// The pairs of nodes whose traffic is dropped.
    cut: Arc<Mutex<BTreeSet<[String; 2]>>>,
    /// Nodes whose outgoing connections are dropped.
    blocked: Arc<Mutex<BTreeSet<String>>>,
    /// How long it takes to open a connection.
    pub(crate) connect_time: Duration,
}

impl Wires {
    /// Permanently silences the node at `address`.
    pub(crate) fn silence(&self, address: String) {
        self.silent.lock().unwrap().insert(address);
    }

    /// Cuts the network between two nodes, or restores it for new connections.
    pub(crate) fn cut(&self, mut ends: [String; 2], is_cut: bool) {
        ends.sort_unstable();
        let mut cut = self.cut.lock().unwrap();
        if is_cut {
            cut.insert(ends)
        } else {
            cut.remove(&ends)
        };
    }

    /// Drops the connections that the node at `address` opens, or stops doing so.
    pub(crate) fn block_outgoing(&self, address: String, is_blocked: bool) {
        let mut blocked = self.blocked.lock().unwrap();
        if is_blocked {
            blocked.insert(address)
        } else {
            blocked.remove(&address)
        };
    }

    /// `ends` are the node that opened the connection and the node that accepted it.
    fn are_silent(&self, ends: &[String; 2]) -> bool {
        if self.blocked.lock().unwrap().contains(&ends[0]) {
            return true;
        }
        let silent = self.silent.lock().unwrap();
        let mut sorted = ends.clone();
        sorted.sort_unstable();
        ends.iter().any(|end| silent.contains(end)) || self.cut.lock().unwrap().contains(&sorted)
    }
}

/// One node's connector. It connects over TCP and counts the open connections.
#[derive(Clone, Debug)]
pub(crate) struct Dialer {
    /// The node's own listen address.
    pub(crate) from: String,
    pub(crate) open: Arc<AtomicUsize>,
    pub(crate) wires: Wires,
}

impl Connector for Dialer {
    fn connect(&self, address: String) -> Dial {
        let Self { from, open, wires } = self.clone();
        Box::pin(async move {
            let ends = [from, address.clone()];
            tokio::time::sleep(wires.connect_time).await;
            let io = TcpConnector.connect(address).await?;
            open.fetch_add(1, Ordering::Relaxed);
            Ok(Box::new(Wire { io, open, ends, wires }) as BoxedIo)
        })
    }
}

struct Wire {
    io: BoxedIo,
    open: Arc<AtomicUsize>,
    ends: [String; 2],
    wires: Wires,
}

impl Wire {
    /// Returns the stream to poll. Returns `None` permanently once either end is silent.
    fn alive(&mut self) -> Option<Pin<&mut BoxedIo>> {
        (!self.wires.are_silent(&self.ends)).then(|| Pin::new(&mut self.io))
    }
}

impl Drop for Wire {
    fn drop(&mut self) {
        self.open.fetch_sub(1, Ordering::Relaxed);
    }
}

impl AsyncRead for Wire {
    fn poll_read(
        mut self: Pin<&mut Self>,
        cx: &mut Context<'_>,
        buffer: &mut ReadBuf<'_>,
    ) -> Poll<std::io::Result<()>> {
        self.alive().map_or(Poll::Pending, |io| io.poll_read(cx, buffer))
    }
}

impl AsyncWrite for Wire {
    fn poll_write(
        mut self: Pin<&mut Self>,
        cx: &mut Context<'_>,
        bytes: &[u8],
    ) -> Poll<std::io::Result<usize>> {
        self.alive().map_or(Poll::Pending, |io| io.poll_write(cx, bytes))
    }

    fn poll_flush(mut self: Pin<&mut Self>, cx: &mut Context<'_>) -> Poll<std::io::Result<()>> {
        self.alive().map_or(Poll::Pending, |io| io.poll_flush(cx))
    }

    fn poll_shutdown(mut self: Pin<&mut Self>, cx: &mut Context<'_>) -> Poll<std::io::Result<()>> {
        self.alive().map_or(Poll::Pending, |io| io.poll_shutdown(cx))
    }
}
