//! Tests two guarantees that openraft relies on: a vote never reaches the disk before earlier
//! appends, and the saved commit position is never past the end of the log.

use std::path::PathBuf;
use std::sync::Arc;

use futures_util::poll;
use openraft::storage::{IOFlushed, RaftLogStorage};
use tidelog_log::disk::Disk;
use tidelog_log::flusher::StepFlusher;
use tidelog_log::sim::SimDisk;
use tidelog_log::{self as log, CacheBudget, Log, VotesLog};
use tidelog_types::{LogIndex, LogPosition, NodeId, RaftGroupId, Term};

use super::log_store::LogStore;
use crate::config::{Entry, Payload, Vote, log_id};
use crate::environment::executor::InlineExecutor;
use crate::throttle::background::{BackgroundLimits, BackgroundThrottle};

const GROUP: RaftGroupId = RaftGroupId::METADATA;

/// A store that writes and syncs only when the test steps its flusher.
struct Fixture {
    steps: Arc<StepFlusher>,
    votes: Arc<VotesLog>,
    store: LogStore,
}

impl Fixture {
    fn new() -> Self {
        let disk: Arc<dyn Disk> = Arc::new(SimDisk::new());
        let data = PathBuf::from("data");
        disk.create_dir(&data).unwrap();
        let steps = Arc::new(StepFlusher::default());
        let (path, node) = (data.join("votes.log"), NodeId::new(1, 1));
        let votes = VotesLog::open(Arc::clone(&disk), path, steps.clone(), node).unwrap();
        let env = log::Env {
            disk,
            data,
            votes: Arc::clone(&votes),
            flusher: steps.clone(),
            generations: Arc::new(|| 1),
        };
        let config = log::Config::new(Arc::new(CacheBudget::new(1024 * 1024)));
        let log = Log::create(env, GROUP, config).unwrap();
        let store = LogStore::new(
            GROUP,
            log,
            Arc::clone(&votes),
            Arc::new(InlineExecutor),
            tokio::sync::mpsc::channel(1).0,
            BackgroundThrottle::new(BackgroundLimits::default()),
            tokio::sync::watch::channel(false).1,
        );
        steps.run();
        Self { steps, votes, store }
    }

    async fn append(&mut self, index: u64) {
        let entry = Entry::at(at(index), Payload::Blank);
        self.store.append([entry], IOFlushed::noop()).await.unwrap();
    }
}

fn at(index: u64) -> LogPosition {
    LogPosition { term: Term(1), index: LogIndex(index) }
}

/// openraft takes a saved vote as proof that all earlier appends are durable.
#[tokio::test]
async fn vote_is_not_even_begun_before_all_that_was_appended_is_on_disk() {
    let mut fixture = Fixture::new();
    fixture.append(0).await;
    let (steps, votes) = (Arc::clone(&fixture.steps), Arc::clone(&fixture.votes));
    let vote = Vote::new(2, NodeId::new(1, 1));
    let mut saving = Box::pin(fixture.store.save_vote(&vote));
    assert!(poll!(&mut saving).is_pending());
    assert_eq!(votes.get(GROUP).unwrap().vote, None, "the vote waits for the entry");
    steps.run();
    assert!(poll!(&mut saving).is_pending());
    assert!(votes.get(GROUP).unwrap().vote.is_some(), "the entry is synced, the vote is next");
    steps.run();
    saving.await.unwrap();
}

/// Two followers can commit entries before this replica's fsync, and a power loss can then erase
/// the local copies.
#[tokio::test]
async fn saved_commit_above_the_log_is_cut_to_it() {
    let mut fixture = Fixture::new();
    fixture.append(0).await;
    fixture.append(1).await;
    fixture.steps.run();
    fixture.store.save_committed(Some(log_id(at(7)))).await.unwrap();
    assert_eq!(fixture.store.read_committed().await.unwrap(), Some(log_id(at(1))));
}
