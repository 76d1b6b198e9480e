//! Searches by time find the records of stored batches whose header has max timestamp -1.

use bytes::Bytes;
use tidelog_log::Log;
use tidelog_log::disk::{self, Disk};
use tidelog_log::sim::SimDisk;
use tidelog_types::Timestamp;
use tidelog_types::batch::{Builder, CRC_FROM, Codec, NewRecord};

use crate::support::*;

const BATCHES: u64 = 40;

/// A compressed batch of two records, at `time` and one millisecond later.
fn unset(time: i64) -> Bytes {
    let mut builder = Builder::new();
    for timestamp in [time, time + 1].map(Timestamp) {
        builder
            .push(&NewRecord { value: Some(&[7; 200]), timestamp, ..NewRecord::default() })
            .unwrap();
    }
    let mut batch = builder.finish(Codec::Lz4, None).unwrap().to_vec();
    batch[35..43].copy_from_slice(&(-1_i64).to_be_bytes());
    let crc = crc32c::crc32c(&batch[CRC_FROM..]);
    batch[17..CRC_FROM].copy_from_slice(&crc.to_be_bytes());
    batch.into()
}

/// Rewrites an index file as if it had been built from the batch headers.
fn unset_index(disk: &dyn Disk, first_index: u64) {
    let path = path(first_index, "idx");
    let mut index = disk::read_all(disk, &path).unwrap();
    // The segment's newest timestamp, and the newest one before each point but the first.
    for at in [32].into_iter().chain((48 + 32 + 24..index.len()).step_by(32)) {
        index[at..at + 8].copy_from_slice(&(-1_i64).to_be_bytes());
    }
    let points_crc = crc32c::crc32c(&index[48..]);
    index[44..48].copy_from_slice(&points_crc.to_be_bytes());
    let head_crc = crc32c::crc32c(&index[16..48]);
    index[12..16].copy_from_slice(&head_crc.to_be_bytes());
    disk::replace(disk, &path, &index).unwrap();
}

#[track_caller]
fn assert_all_found(log: &Log) {
    let find = |time| log.offset_at(Timestamp(time), offset(0)..offset(2 * BATCHES)).unwrap();
    for n in 0..BATCHES {
        let second = 1_001 + 10 * n as i64;
        assert_eq!(find(second), Some((offset(2 * n + 1), Timestamp(second))));
    }
    assert_eq!(find(0), Some((offset(0), Timestamp(1_000))));
    assert_eq!(find(5_000), None);
}

#[test]
fn records_are_found_by_their_own_timestamps() {
    let disk = SimDisk::new();
    let mut node = Node::start(&disk);
    node.config.index_every_bytes = 1;
    let log = node.create();
    for n in 0..BATCHES {
        log.append(vec![records(1, n, n, &[unset(1_000 + 10 * n as i64)])], must_succeed())
            .unwrap();
    }
    put_checkpoints(&log);
    assert_all_found(&log);

    let segments = log.segments();
    assert!(segments.len() >= 3);
    drop(log);
    for closed in &segments[..segments.len() - 1] {
        unset_index(&disk, closed.first_index.0);
    }
    assert_all_found(&node.open().log);
}
