//! A reader that tails the topic while brokers crash, and remembers every record.

use std::sync::{Arc, Mutex};

use tidelog::audit::Read;
use tidelog::demo::{connect, reduce};
use tidelog_client::Position;
use tokio::task::JoinHandle;

use crate::stage::{PARTITIONS, TOPIC, until};

/// The records read so far, by partition.
type Seen = Arc<Mutex<Vec<Vec<Read>>>>;

/// Reads every partition from its start until [`Witness::testimony`] is called.
pub(crate) struct Witness {
    seen: Seen,
    task: JoinHandle<()>,
}

impl Witness {
    pub(crate) async fn start(bootstrap: &[String]) -> Self {
        let client = connect(bootstrap, "witness").await.unwrap();
        let mut reader = client.reader().topic(TOPIC, Position::Earliest).build().await.unwrap();
        let seen = Seen::new(Mutex::new(vec![Vec::new(); PARTITIONS as usize]));
        let shared = Arc::clone(&seen);
        let task = tokio::spawn(async move {
            while let Some(record) = reader.recv().await.unwrap() {
                let mut seen = shared.lock().unwrap();
                seen[record.partition.0 as usize].push(reduce(&record));
            }
        });
        Self { seen, task }
    }

    /// Waits until the reader has reached the end of `reads`, the topic's full contents, and
    /// returns what it read. Panics if the reader failed.
    pub(crate) async fn testimony(self, reads: &[Read]) -> Vec<Vec<Read>> {
        let ends = (0..PARTITIONS).map(|partition| {
            let of = reads.iter().filter(|read| read.partition.0 == partition);
            of.map(|read| read.offset).max()
        });
        let ends: Vec<_> = ends.collect();
        until("the witness has followed to the end", async || {
            assert!(!self.task.is_finished(), "the reader gave up");
            let seen = self.seen.lock().unwrap();
            seen.iter().map(|seen| seen.last().map(|read| read.offset)).eq(ends.iter().copied())
        })
        .await;
        self.task.abort();
        // The task must have ended through this abort, not on its own.
        let ended = self.task.await;
        assert!(ended.is_err_and(|err| err.is_cancelled()), "the reader gave up");
        std::mem::take(&mut self.seen.lock().unwrap())
    }
}
