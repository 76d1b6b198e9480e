//! Reads through the manifest, pages, footers and the cache.

use std::sync::Arc;
use std::sync::atomic::Ordering;
use std::sync::atomic::Ordering::Relaxed;
use std::time::Duration;

use futures_util::FutureExt;
use futures_util::future::join_all;
use tidelog_remote::{
    Access, Block, Bucket, Error, MemoryStore, ObjectBuilder, RemoteLog, Request,
};
use tidelog_state::ClusterId;
use tidelog_state::archive::{Archive, Manifest, ObjectId, PartitionBackup};
use tidelog_types::batch::{SharedBatch, gap_batches};
use tidelog_types::transaction::{AbortedSet, AbortedTransaction};
use tidelog_types::{Offset, PartitionId, ProducerId, RaftGroupId, Term, Timestamp, TopicId};
use tokio::time::sleep;

const GROUP: RaftGroupId = RaftGroupId::new(TopicId(9), PartitionId(0));

/// One batch per offset, appended at that time.
fn block(offsets: std::ops::Range<u64>) -> Block {
    let batch = |offset| {
        let batch = gap_batches(Offset(offset)..Offset(offset + 1)).next().unwrap();
        SharedBatch::stamped(batch.into_bytes()).appended_at(Timestamp(offset as i64))
    };
    Block::new(offsets.map(batch).collect(), AbortedSet::default())
}

struct Uploaded {
    store: Arc<MemoryStore>,
    archive: Archive,
}

impl Uploaded {
    /// Three objects, of which the first two are on a page.
    async fn new(blocks: u64, batches: u64) -> Self {
        let mut uploaded = Self { store: Arc::default(), archive: Archive::default() };
        let bucket = uploaded.bucket(0);
        let id = |number| ObjectId::new(number, Term(1), 0);
        let mut manifest = Manifest::default();
        for _ in 0..3 {
            let mut object = ObjectBuilder::new(manifest.end());
            (0..blocks).for_each(|_| object.push(&block(object.end().0..object.end().0 + batches)));
            manifest.push(bucket.put_data(GROUP, id(object.end().0), object).await.unwrap());
        }
        let page = bucket.put_page(GROUP, id(0), &manifest.rows[..2]).await.unwrap();
        manifest.rows.splice(..2, [page]);
        uploaded.archive.manifest = Some((
            id(1),
            bucket
                .put_manifest(GROUP, id(1), &manifest, &PartitionBackup::default())
                .await
                .unwrap(),
        ));
        uploaded.archive.extent = manifest.extent();
        uploaded
    }

    fn bucket(&self, cache_bytes: u64) -> Arc<Bucket> {
        Bucket::new(Arc::clone(&self.store) as _, ClusterId(1), cache_bytes)
    }

    fn log(&self) -> Arc<RemoteLog> {
        RemoteLog::new(self.bucket(1 << 20), GROUP)
    }

    async fn replay(
        &self,
        log: &Arc<RemoteLog>,
        mut offsets: std::ops::Range<u64>,
    ) -> Result<(), Error> {
        while !offsets.is_empty() {
            let read = log
                .read(
                    &self.archive,
                    Offset(offsets.start),
                    1_000,
                    Access::Until(Offset(offsets.end)),
                )
                .await?;
            let end = read.end().unwrap().0;
            assert_eq!(read.batches, block(offsets.start..end).batches);
            offsets.start = end;
            sleep(Duration::from_millis(10)).await;
        }
        Ok(())
    }
}

#[tokio::test(start_paused = true)]
async fn every_changed_byte_and_every_cut_fails_the_read_and_names_the_object() {
    let uploaded = Uploaded::new(2, 1).await;
    let objects = uploaded.store.objects().clone();
    for (name, bytes) in &objects {
        let used = if name.contains("manifests") {
            uploaded.archive.manifest.unwrap().1 as usize
        } else {
            bytes.len()
        };
        let flipped =
            (0..used).map(|at| [&bytes[..at], &[!bytes[at]], &bytes[at + 1..]].concat().into());
        let others = objects.values().filter(|other| *other != bytes).cloned();
        for damaged in flipped
            .chain((0..used).map(|at| bytes.slice(..at)))
            .chain(others)
            .map(Some)
            .chain([None])
        {
            uploaded.store.objects().remove(name);
            uploaded.store.objects().extend(damaged.map(|damaged| (name.clone(), damaged)));
            let err = uploaded.replay(&uploaded.log(), 0..6).await.unwrap_err();
            assert!(err.is_damage() && err.to_string().contains(name), "{name}: {err}");
        }
        uploaded.store.objects().insert(name.clone(), bytes.clone());
    }
    uploaded.replay(&uploaded.log(), 0..6).await.unwrap();
}

#[tokio::test(start_paused = true)]
async fn more_readers_than_the_cache_has_room_for_take_turns() {
    const CACHE_BYTES: u64 = 512 << 10;
    let uploaded = Uploaded::new(100, 400).await;
    let bucket = uploaded.bucket(CACHE_BYTES);
    let log = RemoteLog::new(Arc::clone(&bucket), GROUP);
    let replays =
        join_all((0..60).map(|reader| uploaded.replay(&log, reader * 2_000..(reader + 1) * 2_000)));
    let exceeded = async {
        while bucket.cached_bytes() <= CACHE_BYTES {
            sleep(Duration::from_millis(5)).await;
        }
    };
    tokio::select! {
        results = replays => results.into_iter().for_each(Result::unwrap),
        () = exceeded => panic!("the cache has exceeded its limit"),
    }
    assert!(
        bucket.counters().downloaded_bytes.load(Relaxed) < uploaded.archive.extent.bytes * 11 / 10
    );
}

#[tokio::test(start_paused = true)]
async fn a_reader_that_never_waits_still_gets_its_block() {
    let uploaded = Uploaded::new(2, 1).await;
    let log = uploaded.log();
    for download in ["manifest", "page", "footer", "block"] {
        assert!(log.ready(&uploaded.archive, Offset(0)).now_or_never().is_none(), "{download}");
        sleep(Duration::from_millis(1)).await;
    }
    assert!(
        log.read(&uploaded.archive, Offset(0), 1, Access::Once).now_or_never().unwrap().is_ok()
    );
}

#[tokio::test(start_paused = true)]
async fn retention_expires_whole_objects_also_within_a_page() {
    let uploaded = Uploaded::new(2, 5).await;
    let object = uploaded.archive.extent.bytes / 3;
    for (oldest, excess, end) in [
        (None, 0, None),
        (Some(9), object - 1, None),
        (Some(10), 0, Some(10)),
        (None, 2 * object, Some(20)),
        (Some(30), 0, Some(30)),
    ] {
        assert_eq!(
            uploaded.log().expired(&uploaded.archive, oldest.map(Timestamp), excess).await,
            Ok(end.map(Offset))
        );
    }
}

#[test]
fn a_read_gets_only_the_aborted_transactions_that_overlap_it() {
    let mut block = block(0..10);
    for first in [0, 3, 6] {
        block.aborted.insert(AbortedTransaction::new(
            ProducerId(1),
            Offset(first),
            Offset(first + 2),
        ));
    }
    let read = Block::decode(block.encode().into(), Offset(4), 1).unwrap();
    assert_eq!(Vec::from_iter(read.aborted.iter().map(|aborted| aborted.first)), [Offset(3)]);
}

#[tokio::test(start_paused = true)]
async fn a_long_replay_downloads_several_blocks_per_request_and_each_once() {
    let uploaded = Uploaded::new(200, 5).await;
    let bucket = uploaded.bucket(1 << 20);
    uploaded.replay(&RemoteLog::new(Arc::clone(&bucket), GROUP), 0..3_000).await.unwrap();
    let counters = bucket.counters();
    let requests = counters.requests[Request::Get as usize].load(Ordering::Relaxed);
    assert!(requests < 150, "{requests} requests for 600 blocks");
    let stored: usize = uploaded.store.objects().values().map(|object| object.len()).sum();
    assert!(counters.downloaded_bytes.load(Ordering::Relaxed) <= stored as u64);
}

#[tokio::test(start_paused = true)]
async fn damage_within_a_prefetched_span_fails_only_its_own_block() {
    let uploaded = Uploaded::new(200, 5).await;
    let objects = uploaded.store.objects().clone();
    let (name, object) = objects.iter().find(|(name, _)| name.contains("/data/")).unwrap();
    let mut bytes = object.to_vec();
    bytes[uploaded.archive.extent.bytes as usize / 600 * 100 + 20] ^= 1;
    uploaded.store.objects().insert(name.clone(), bytes.into());
    let log = uploaded.log();
    let error = uploaded.replay(&log, 0..1_000).await.unwrap_err();
    assert!(error.is_damage() && error.to_string().contains(name), "{error}");
    uploaded.replay(&log, 480..500).await.unwrap();
    uploaded.replay(&log, 505..1_000).await.unwrap();
}
