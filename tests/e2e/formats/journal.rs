//! A stored data directory as a power loss leaves it: its records are only in the journal.

use std::fs;
use std::path::{Path, PathBuf};

use super::{ask, copy, files, home};
use crate::stage::{Stage, until};

const RECORDS: [&str; 3] = ["first journaled order", "second journaled order", "third one"];

/// A sample of format 1 without manifests, one with them, and one of the current format.
fn samples() -> [PathBuf; 3] {
    let current = format!("journal-{}", tidelog_log::formats::JOURNAL);
    ["journal-1", "journal-1-manifests", &current].map(|name| home().join(name))
}

/// With `UPDATE=1`, creates a directory that is missing.
#[tokio::test(flavor = "multi_thread")]
async fn records_that_are_only_in_a_stored_journal_are_read() {
    for stored in samples() {
        if !stored.exists() && std::env::var_os("UPDATE").is_some() {
            write(&stored).await;
        }
        check(&stored, Stage::with(1, |_| ()).await).await;
    }
}

async fn check(stored: &Path, mut stage: Stage) {
    let holders: Vec<_> = files(stored).into_iter().filter(|it| holds(it, RECORDS[0])).collect();
    assert!(holders.len() == 1 && is_journal(&holders[0]), "{holders:?}");

    copy(stored, stage.cluster.broker(1).data_dir());
    stage.start_all().await;
    let read = ask(&stage, &["consume", "orders", "--until", "end", "--json"], b"").stdout;
    assert_eq!(read.lines().count(), RECORDS.len(), "{read}");
    assert!(read.lines().zip(RECORDS).all(|(line, record)| line.contains(record)), "{read}");
}

async fn write(stored: &Path) {
    let always = "[journal]\npartitions_min = 1\n[groups]\ncoordinators = 1\n";
    let mut stage = Stage::with(1, |setup| setup.settings = always.parse().unwrap()).await;
    stage.start_all().await;
    ask(&stage, &["topic", "create", "orders", "--partitions", "1"], b"");
    ask(&stage, &["topic", "create", "earlier", "--partitions", "1"], b"");
    ask(&stage, &["consume", "orders", "--until", "end", "--json"], b"");
    let data = stage.cluster.broker(1).data_dir().to_owned();
    // The records go to a reused file, in which old frames follow them.
    for _ in 0..8 {
        ask(&stage, &["produce", "earlier"], b"drained from the journal\n");
    }
    let journal = files(&data).into_iter().find(|path| is_journal(path)).unwrap();
    let first_frame = || fs::read(&journal).unwrap()[..4096].to_vec();
    let used = first_frame();
    until("the journal is drained", async || first_frame() != used).await;
    let is_segment = |path: &PathBuf| path.ends_with("00000000000000000000.log");
    let segments = files(&data).into_iter().filter(is_segment);
    let before: Vec<_> = segments.map(|path| (fs::read(&path).unwrap(), path)).collect();
    for record in RECORDS {
        ask(&stage, &["produce", "orders"], format!("{record}\n").as_bytes());
    }
    stage.cluster.kill_all().unwrap();
    for (bytes, path) in before.iter().filter(|(_, path)| holds(path, RECORDS[0])) {
        fs::write(path, bytes).unwrap();
    }
    copy(&data, stored);
}

fn is_journal(path: &Path) -> bool {
    path.extension().is_some_and(|extension| extension == "journal")
}

fn holds(path: &Path, text: &str) -> bool {
    String::from_utf8_lossy(&fs::read(path).unwrap()).contains(text)
}
