//! Tests that the view follows the state machine and is rebuilt after loss or corruption.

use std::sync::atomic::{AtomicBool, Ordering};

use tidelog_log::disk::OsDisk;
use tidelog_log::flusher::InlineFlusher;
use tidelog_metadata::{BrokerSpec, Command};
use tidelog_raft::{InlineExecutor, SystemClock, TcpConnector};
use tidelog_state::ClusterId;
use tidelog_types::{BrokerId, FeatureLevel, Incarnation, Timestamp, TopicId};

use super::*;
use crate::maps::{MemoryMaps, Pair, Put, SledMaps};
use crate::network::TcpNetwork;

fn environment(maps: Arc<dyn OpenMap>) -> Environment {
    let node = tidelog_raft::Environment {
        disk: Arc::new(OsDisk),
        flusher: Arc::new(InlineFlusher::default()),
        executor: Arc::new(InlineExecutor),
        clock: Arc::new(SystemClock),
        entropy: Arc::new(|| 7),
        boot: String::new(),
        connector: Arc::new(TcpConnector),
        hooks: None,
    };
    let network = Arc::new(TcpNetwork);
    let software = crate::software("");
    let syncs = Arc::default();
    Environment { node, network, maps, log_filter: None, lock_data_dir: false, software, syncs }
}

fn machine(commands: &[Command]) -> Arc<Machine> {
    let mut machine = Machine::new();
    for (n, command) in commands.iter().enumerate() {
        let position = LogPosition { term: Term(1), index: LogIndex(n as u64) };
        machine.apply(position, command, Timestamp(5)).reply.unwrap();
    }
    Arc::new(machine)
}

fn script() -> Vec<Command> {
    let broker = BrokerSpec {
        id: BrokerId(1),
        incarnation: Incarnation(1),
        rack: Some("r".to_owned()),
        addresses: Vec::new(),
        software: None,
    };
    let topic = |id: u128, name: &str| Command::CreateTopic {
        topic: TopicId(id),
        name: name.to_owned(),
        partitions: Some(2),
        replication_factor: None,
        configs: vec![("retention.ms".to_owned(), "60000".to_owned())],
        rotation: 0,
        unreachable: Vec::new(),
    };
    vec![
        Command::FormCluster {
            cluster: ClusterId(9),
            level: FeatureLevel::FIRST,
            brokers: vec![broker],
        },
        topic(1 << 100, "orders"),
        topic(2 << 100, "payments"),
        Command::DeleteTopic { topic: TopicId(1 << 100) },
    ]
}

async fn names(view: &View) -> Vec<String> {
    let page = view.page(String::new(), 10).await.unwrap();
    page.into_iter().map(|topic| topic.name).collect()
}

async fn check(maps: Arc<dyn OpenMap>, prepare: impl Fn(&std::path::Path)) {
    let dir = tempfile::tempdir().unwrap();
    let at = dir.path().join("view");
    let script = script();
    let (sender, receiver) = watch::channel(Arc::default());
    let view = View::open(environment(Arc::clone(&maps)), at.clone(), receiver).await.unwrap();
    for length in 1..=script.len() {
        sender.send_replace(machine(&script[..length]));
        view.reach(LogIndex(length as u64 - 1)).await;
    }
    assert_eq!(names(&view).await, ["payments"]);
    drop((sender, view));
    // Let the writer notice the closed channel and drop the map.
    tokio::task::yield_now().await;

    prepare(&at);
    // Reopen with a state machine that is behind the map, ahead of it, and at the same entry.
    for length in [2, 3, 4, 4] {
        let (sender, receiver) = watch::channel(machine(&script[..length]));
        let view = View::open(environment(Arc::clone(&maps)), at.clone(), receiver).await.unwrap();
        view.reach(LogIndex(length as u64 - 1)).await;
        let expected: &[&str] = match length {
            2 => &["orders"],
            3 => &["orders", "payments"],
            _ => &["payments"],
        };
        assert_eq!(names(&view).await, expected, "after {length} entries");
        assert_eq!(view.cluster().await.unwrap(), Some(ClusterId(9).to_string()));
        assert_eq!(view.brokers().await.unwrap()[0].rack, "r");
        let found = view.topics(vec!["payments".to_owned(), "none".to_owned()]).await.unwrap();
        assert!(found[1].is_none());
        if let Some(topic) = &found[0] {
            let retention = topic.configs.iter().find(|entry| entry.name == "retention.ms");
            assert_eq!(retention.unwrap().value, "60000");
            assert_eq!(topic.partitions.len(), 2);
        }
        drop((sender, view));
        tokio::task::yield_now().await;
    }
}

#[tokio::test]
async fn the_view_in_memory_follows_the_machine() {
    check(Arc::new(MemoryMaps), |_| {}).await;
}

#[tokio::test]
async fn the_view_on_disk_is_rebuilt_when_it_is_out_of_date() {
    check(Arc::new(SledMaps), |_| {}).await;
}

#[tokio::test]
async fn deleting_the_view_loses_nothing() {
    check(Arc::new(SledMaps), |dir| std::fs::remove_dir_all(dir).unwrap()).await;
}

#[tokio::test]
async fn a_damaged_view_loses_nothing() {
    let overwrite = |dir: &std::path::Path| {
        for entry in std::fs::read_dir(dir).unwrap() {
            let path = entry.unwrap().path();
            if path.is_file() {
                std::fs::write(path, [0xa5; 700]).unwrap();
            }
        }
    };
    check(Arc::new(SledMaps), overwrite).await;
}

/// Opens maps whose writes fail with a full disk while the flag is set.
#[derive(Debug, Default)]
struct Full(Arc<AtomicBool>);

#[derive(Debug)]
struct FullMap(MemoryMap, Arc<AtomicBool>);

impl Map for FullMap {
    fn find(&self, key: &[u8]) -> io::Result<Option<Vec<u8>>> {
        self.0.find(key)
    }

    fn page(&self, prefix: &[u8], after: &[u8], count: usize) -> io::Result<Vec<Pair>> {
        self.0.page(prefix, after, count)
    }

    fn apply(&self, changes: Vec<Put>) -> io::Result<()> {
        match self.1.load(Ordering::Relaxed) {
            true => Err(io::ErrorKind::StorageFull.into()),
            false => self.0.apply(changes),
        }
    }
}

impl OpenMap for Full {
    fn open(&self, _dir: &std::path::Path) -> io::Result<Arc<dyn Map>> {
        Ok(Arc::new(FullMap(MemoryMap::default(), Arc::clone(&self.0))))
    }

    fn set_aside(&self, _dir: &std::path::Path) -> io::Result<()> {
        Ok(())
    }
}

#[tokio::test(start_paused = true)]
async fn the_view_is_served_from_memory_until_a_full_disk_has_space() {
    let dir = tempfile::tempdir().unwrap();
    let is_full = Arc::new(AtomicBool::new(true));
    let (sender, receiver) = watch::channel(machine(&script()[..2]));
    let env = environment(Arc::new(Full(Arc::clone(&is_full))));
    let view = View::open(env, dir.path().join("view"), receiver).await.unwrap();
    let shows = |index| tokio::time::timeout(Duration::from_secs(10), view.reach(LogIndex(index)));
    shows(1).await.unwrap();
    assert_eq!(names(&view).await, ["orders"]);
    sender.send_replace(machine(&script()[..3]));
    shows(2).await.unwrap();
    let all = names(&view).await;
    assert_eq!(all.len(), 2, "{all:?}");

    let on_disk = || view.read(|map| last_entry(map));
    assert_eq!(on_disk().await.unwrap(), None);
    is_full.store(false, Ordering::Relaxed);
    sleep(RETRY_DELAY * 2).await;
    assert_eq!(on_disk().await.unwrap().map(|at| at.index), Some(LogIndex(2)));
    assert_eq!(names(&view).await, all);
}

/// A map whose range reads fail.
#[derive(Debug)]
struct Corrupt(MemoryMap);

impl Map for Corrupt {
    fn find(&self, key: &[u8]) -> io::Result<Option<Vec<u8>>> {
        self.0.find(key)
    }

    fn page(&self, prefix: &[u8], _after: &[u8], _count: usize) -> io::Result<Vec<Pair>> {
        Err(io::Error::new(io::ErrorKind::InvalidData, format!("{prefix:?} is damaged")))
    }

    fn apply(&self, changes: Vec<Put>) -> io::Result<()> {
        self.0.apply(changes)
    }
}

/// Opens a corrupt map the first time, and healthy maps afterwards.
#[derive(Debug, Default)]
struct FirstCorrupt(AtomicBool);

impl OpenMap for FirstCorrupt {
    fn open(&self, _dir: &std::path::Path) -> io::Result<Arc<dyn Map>> {
        let map = MemoryMap::default();
        if self.0.swap(true, Ordering::Relaxed) {
            return Ok(Arc::new(map));
        }
        let applied = machine(&script()).applied().unwrap();
        map.apply(vec![(META.to_vec(), Some(meta(applied)))])?;
        Ok(Arc::new(Corrupt(map)))
    }

    fn set_aside(&self, _dir: &std::path::Path) -> io::Result<()> {
        Ok(())
    }
}

#[tokio::test]
async fn a_failed_read_is_served_from_memory_and_triggers_a_rebuild() {
    let dir = tempfile::tempdir().unwrap();
    let (_sender, receiver) = watch::channel(machine(&script()));
    let maps = Arc::new(FirstCorrupt::default());
    let view = View::open(environment(maps), dir.path().join("view"), receiver).await.unwrap();
    view.reach(LogIndex(script().len() as u64 - 1)).await;
    assert_eq!(names(&view).await, ["payments"]);
    let is_whole = async {
        while format!("{:?}", view.map.read().unwrap()).contains("Corrupt") {
            tokio::task::yield_now().await;
        }
    };
    tokio::time::timeout(Duration::from_secs(10), is_whole).await.expect("the view is rebuilt");
    assert_eq!(names(&view).await, ["payments"]);
}
