//! Failpoints and injected disk errors hit the operation that a test names, and no other.

use std::collections::BTreeSet;
use std::fs;
use std::io::IoSlice;
use std::sync::Arc;

use tidelog_broker::faults::{Faults, FaultyDisk};
use tidelog_log::disk::{Disk, Open, OsDisk};
use tidelog_types::failpoint;

/// Linux's error number for an I/O error.
const EIO: i32 = 5;

fn disk_with(faults: &str) -> FaultyDisk {
    FaultyDisk::new(Arc::new(OsDisk), Arc::new(Faults::parse(faults).unwrap()))
}

#[test]
fn every_failpoint_is_parsed_from_its_name() {
    let mut seen = BTreeSet::new();
    for site in failpoint::sites() {
        assert_eq!(failpoint::parse(&format!("{site}:7")), Ok((site, 7)));
        assert!(seen.insert(site), "{site} is listed twice");
    }
}

#[test]
fn an_invalid_failpoint_is_rejected_with_an_example() {
    for text in ["", "segment", "segment/write:3", "segment/sync/half:1", "votes/write/half:0"] {
        let rejected = failpoint::parse(text).unwrap_err();
        assert!(rejected.contains("segment/write/half:3"), "{rejected}");
    }
}

#[test]
fn a_delay_is_parsed_in_milliseconds() {
    let parsed = format!("{:?}", Faults::parse("fdatasync-delay=20ms").unwrap());
    assert!(parsed.contains("fdatasync_delay_ms: 20,"), "{parsed}");
}

#[test]
fn an_invalid_fault_is_rejected() {
    for text in ["x", "fdatasync-delay=5", "eio=votes/sync", "eio=votes/sync:0", "eio=a/b:1"] {
        assert!(Faults::parse(text).is_err(), "{text}");
    }
    assert!(Faults::parse("eio=replica/append:1").is_err(), "not a disk operation");
}

#[test]
fn an_injected_error_fails_only_the_nth_operation_which_has_no_effect() {
    let dir = tempfile::tempdir().unwrap();
    let disk = disk_with("fdatasync-delay=1ms,eio=segment/write:2");
    let segment = disk.open(&dir.path().join("1.log"), Open::Create).unwrap();
    let index = disk.open(&dir.path().join("1.idx"), Open::Create).unwrap();
    segment.write_at(&[IoSlice::new(b"one")], 0).unwrap();
    segment.sync_data().unwrap();
    index.write_at(&[IoSlice::new(b"other file")], 0).unwrap();

    let failed = segment.write_at(&[IoSlice::new(b"two")], 3).unwrap_err();
    assert_eq!(failed.raw_os_error(), Some(EIO));
    assert_eq!(segment.len().unwrap(), 3);

    segment.write_at(&[IoSlice::new(b"three")], 3).unwrap();
    assert_eq!(segment.len().unwrap(), 8);
}

#[test]
fn the_name_of_a_file_determines_its_kind() {
    let dir = tempfile::tempdir().unwrap();
    for (name, kind) in [
        ("votes.tmp", "votes-copy"),
        ("node.toml", "identity"),
        ("node.toml.tmp", "identity"),
        ("00000000000000000012.log", "segment"),
        ("00000000000000000012.idx", "index"),
        ("00000000000000000012.start", "start"),
        ("00000000000000000012.tmp", "start"),
        ("00000000000000000012.00000000000000a7.rewritten", "rewrite"),
        ("00000000000000000012.rotten", "aside"),
        ("00000000000000000012.aside", "aside"),
        ("unfinished", "aside"),
        ("8c1f-2-7", "directory"),
        ("8c1f-2-7.new", "directory"),
        ("8c1f-2-7.old", "directory"),
    ] {
        let path = dir.path().join(name);
        fs::write(&path, "").unwrap();
        let failed = disk_with(&format!("eio={kind}/remove:1")).remove_file(&path).unwrap_err();
        assert_eq!(failed.raw_os_error(), Some(EIO), "{name}");
    }

    // The vote log is never removed, so it has no failpoint for that.
    let (copy, votes) = (dir.path().join("votes.tmp"), dir.path().join("votes.log"));
    let failed = disk_with("eio=votes/rename:1").rename(&copy, &votes).unwrap_err();
    assert_eq!(failed.raw_os_error(), Some(EIO));
}
