//! Corruption is found anywhere in a log, and repaired from another replica.

use std::path::{Path, PathBuf};
use std::sync::Arc;

use tidelog_log::disk::Disk;
use tidelog_log::sim::{Action, CrashPlan, Fault, SimDisk, Timeline};
use tidelog_log::{
    Compacted, Damage, DamagedFile, Error, ErrorKind, Log, NewEntry, OpenError, Salvaged, Scrub,
    Scrubbed, dump,
};
use tidelog_types::LogIndex;

use crate::support::*;

/// A log with several closed segments, their checkpoints, and its durable mark on disk.
pub(crate) fn written() -> SimDisk {
    let disk = SimDisk::new();
    let node = Node::start(&disk);
    let log = node.create();
    for _ in 0..20 {
        fill(&log, 1, 1);
        put_checkpoints(&log);
        log.append(vec![command(1, log.log_tail().next_index().0, b"command")], must_succeed())
            .unwrap();
        put_checkpoints(&log);
    }
    node.env.votes.tick();
    assert!(log.segments().len() >= 4, "{:?}", log.segments());
    disk
}

/// Scrubs the whole log and returns the corruption found.
fn scrub(log: &Arc<Log>) -> Vec<Damage> {
    scrub_all(log).0
}

/// Like [`scrub`], but also returns how many steps zeroed corrupt padding.
pub(crate) fn scrub_all(log: &Arc<Log>) -> (Vec<Damage>, usize) {
    let mut pass = Scrub::new(Arc::clone(log));
    let (mut found, mut zeroed) = (Vec::new(), 0);
    loop {
        match pass.step(300).unwrap() {
            Scrubbed::Clean(_) => {}
            Scrubbed::Blanked(_) => zeroed += 1,
            Scrubbed::Damaged(damage) => found.push(damage),
            Scrubbed::Over => return (found, zeroed),
        }
    }
}

/// Entries as a replica sends them to another.
pub(crate) fn sent(from: &Log, range: std::ops::Range<LogIndex>) -> Vec<NewEntry> {
    let mut out = Vec::new();
    let mut next = range.start;
    while next < range.end {
        for entry in from.load(next..range.end, 1000).unwrap() {
            next = entry.header.position.index.next();
            out.push(NewEntry {
                position: entry.header.position,
                kind: entry.header.kind,
                append_time: entry.header.append_time,
                ordinal: entry.header.ordinal,
                body: entry.body.load().unwrap(),
                expect_chain: Some(entry.header.chain),
                original: entry.original.clone(),
            });
        }
    }
    out
}

pub(crate) fn repair_segment(
    log: &Arc<Log>,
    segment: LogIndex,
    twin: &Log,
) -> Result<PathBuf, Error> {
    let mut repair = log.repair_segment(segment)?;
    while !repair.wanted().is_empty() {
        repair.push(&sent(twin, repair.wanted()))?;
    }
    repair.finish()
}

pub(crate) fn bytes_of(disk: &SimDisk, path: &Path) -> Vec<u8> {
    let file = disk.open(path, tidelog_log::disk::Open::Read).unwrap();
    let mut bytes = vec![0; file.len().unwrap() as usize];
    file.read_at(&mut bytes, 0).unwrap();
    bytes
}

/// The scrubber reads one log after the other, so a pass without an end would starve the rest.
#[test]
fn a_scrub_ends_although_the_log_grows_faster_than_it_reads() {
    let disk = written();
    let log = Node::start(&disk).open().log;
    let before = log.bytes();
    let mut pass = Scrub::new(Arc::clone(&log));
    let mut read = 0;
    while let Scrubbed::Clean(bytes) = pass.step(300).unwrap() {
        read += bytes;
        assert!(read < 2 * before, "read {read} bytes of a log that had {before}");
        for _ in 0..4 {
            fill(&log, 1, 1);
            put_checkpoints(&log);
        }
    }
    assert!(read > before / 2, "read {read} bytes of {before}");
}

#[test]
fn a_flip_anywhere_in_a_closed_segment_is_found_and_repaired_to_the_bit() {
    let template = written().image();
    let twin_disk = SimDisk::of(template.clone());
    let twin = Node::start(&twin_disk).open().log;
    let segments = twin.segments();
    for segment in &segments[..segments.len() - 1] {
        let name = path(segment.first_index.0, "log");
        let whole = bytes_of(&twin_disk, &name);
        for byte in (0..segment.bytes).step_by(13) {
            let disk = SimDisk::of(template.clone());
            let log = Node::start(&disk).open().log;
            disk.flip(&name, byte * 8 + byte % 8).unwrap();
            let (found, zeroed) = scrub_all(&log);
            if zeroed == 1 {
                assert_eq!((found, bytes_of(&disk, &name)), (vec![], whole.clone()), "byte {byte}");
                continue;
            }
            assert_eq!(found.len(), 1, "byte {byte}: {found:?}");
            assert_eq!(found[0].segment, segment.first_index);
            assert_eq!((found[0].place, found[0].is_last), (DamagedFile::Entries, false));
            let aside = repair_segment(&log, found[0].segment, &twin).unwrap();
            assert_eq!(scrub(&log), []);
            assert_eq!(contents(&log), contents(&twin));
            assert_eq!(read_all(&log), read_all(&twin));
            assert_eq!(bytes_of(&disk, &aside).len(), whole.len());
            assert_ne!(bytes_of(&disk, &aside), whole, "the damaged bytes are kept");
            drop(log);
            disk.crash(CrashPlan::LoseAll);
            assert_eq!(contents(&Node::start(&disk).open().log), contents(&twin));
        }
    }
}

/// A leader must be able to replicate the entries after the corruption, so that followers can catch
/// up.
#[test]
fn damage_keeps_no_entry_behind_it_from_being_read() {
    // With a coarse index, every lookup scans from the start of the segment and passes the
    // corruption.
    let coarse = |disk: &SimDisk| {
        let mut node = Node::start(disk);
        node.config.index_every_bytes = 1 << 20;
        node
    };
    let disk = SimDisk::new();
    fill(&coarse(&disk).create(), 1, 40);
    let template = disk.image();
    let whole = coarse(&SimDisk::of(template.clone())).open().log;
    let segments = whole.segments();
    let (name, end) = (path(segments[0].first_index.0, "log"), segments[1].first_index);
    let last = LogIndex(end.0 - 1);
    let wanted = whole.load(last..end, 1).unwrap();
    let [entry] = &wanted[..] else { panic!("{wanted:?}") };
    let bytes = (88 + u64::from(entry.header.body_bytes)).next_multiple_of(8);
    let begins = segments[0].bytes - bytes;
    let mut damaged = 0;
    for byte in (0..segments[0].bytes).step_by(7) {
        let disk = SimDisk::of(template.clone());
        let log = coarse(&disk).open().log;
        disk.flip(&name, byte * 8 + byte % 8).unwrap();
        match log.load(last..end, 1) {
            Ok(loaded) => {
                let [loaded] = &loaded[..] else { panic!("byte {byte}: {loaded:?}") };
                assert_eq!(loaded.header, entry.header, "byte {byte}");
                assert_eq!(loaded.body.load().unwrap(), entry.body.load().unwrap(), "byte {byte}");
                assert_eq!(log.position_of(last).unwrap(), Some(entry.header.position));
            }
            Err(err) => {
                assert!(err.is_damage() && byte >= begins, "byte {byte} of {begins}: {err}");
                damaged += 1;
            }
        }
    }
    assert!(damaged > 0);
}

#[test]
fn a_pass_tells_of_every_byte_that_it_reads() {
    let log = Node::start(&written()).open().log;
    for at_a_time in [1, 300, 1_000_000] {
        let (mut pass, mut read) = (Scrub::new(Arc::clone(&log)), 0);
        while let Scrubbed::Clean(bytes) = pass.step(at_a_time).unwrap() {
            read += bytes;
        }
        assert_eq!(read, log.bytes(), "{at_a_time} bytes at a time");
    }
}

#[test]
fn an_index_that_is_damaged_or_gone_is_rewritten() {
    let template = written().image();
    let disk = SimDisk::of(template.clone());
    let log = Node::start(&disk).open().log;
    let name = path(log.segments()[0].first_index.0, "idx");
    disk.remove_file(&name).unwrap();
    assert_eq!(scrub(&log), [], "an index is no damage");
    let whole = bytes_of(&disk, &name);
    for bit in (0..whole.len() as u64 * 8).step_by(13) {
        disk.flip(&name, bit).unwrap();
        assert_eq!(scrub(&log), []);
        assert_eq!(bytes_of(&disk, &name), whole, "bit {bit}");
    }
}

#[test]
fn a_segment_that_cannot_be_read_is_repaired_as_damage_is() {
    let disk = written();
    let twin = Node::start(&SimDisk::of(disk.image())).open().log;
    let log = Node::start(&disk).cache_bytes(0).open().log;
    let second = log.segments()[1].clone();
    let name = path(second.first_index.0, "log").to_string_lossy().into_owned();
    disk.fail(Fault { action: Action::Read, path: name, after: 1, times: u64::MAX });
    let found = scrub(&log);
    assert_eq!(found.len(), 1, "the segments behind it are read, too: {found:?}");
    assert_eq!((found[0].segment, found[0].place), (second.first_index, DamagedFile::Entries));
    let read = log.read(second.base_offset, second.end_offset, 1).unwrap_err();
    assert_eq!(read.kind(), ErrorKind::Corrupt, "{read}");
    let mut repair = log.repair_segment(second.first_index).unwrap();
    repair.push(&sent(&twin, repair.wanted())).unwrap();
    // The new file uses other sectors, which are readable.
    disk.heal();
    repair.finish().unwrap();
    assert_eq!(scrub(&log), []);
    assert_eq!(contents(&log), contents(&twin));
}

/// The byte positions of all padding in a segment file.
fn padding(disk: &SimDisk, file: &Path) -> Vec<u64> {
    let entries = dump::segment(disk, file).unwrap().map(|entry| entry.unwrap().unwrap());
    let padding = entries.map(|entry| {
        let (end, body) = (entry.position + entry.bytes, u64::from(entry.body_bytes));
        // Envelopes are already aligned, so only the body determines the padding.
        end - (body.next_multiple_of(8) - body)..end
    });
    padding.flatten().collect()
}

/// Corrupt padding loses no data, so it must not need a repair: a single replica has no peer to
/// ask.
#[test]
fn padding_that_is_corrupt_keeps_nothing_from_being_read_and_is_zeroed() {
    let disk = written();
    let log = Node::start(&disk).open().log;
    let all = read_all(&log);
    let files = log.segments().into_iter().map(|segment| path(segment.first_index.0, "log"));
    let files: Vec<_> = files.map(|file| (bytes_of(&disk, &file), file)).collect();
    drop(log);
    for (_, file) in &files {
        let places = padding(&disk, file);
        assert!(!places.is_empty(), "{}", file.display());
        places.iter().for_each(|byte| disk.flip(file, byte * 8).unwrap());
    }
    let opened = Node::start(&disk).cache_bytes(0).open();
    assert_eq!(opened.torn_bytes, 0);
    assert_eq!(read_all(&opened.log), all);
    let (found, zeroed) = scrub_all(&opened.log);
    assert_eq!(found, []);
    assert!(zeroed >= files.len(), "{zeroed}");
    assert_eq!(scrub_all(&opened.log), (vec![], 0));
    disk.crash(CrashPlan::LoseAll);
    for (bytes, file) in files {
        assert_eq!(bytes_of(&disk, &file), bytes, "{}", file.display());
    }
}

/// A closed log's files may belong to a new log, so the scrub could report false corruption.
#[test]
fn a_pass_ends_when_its_log_is_closed() {
    let log = Node::start(&written()).open().log;
    let mut pass = Scrub::new(Arc::clone(&log));
    assert!(matches!(pass.step(300).unwrap(), Scrubbed::Clean(_)));
    log.retire();
    assert!(matches!(pass.step(300).unwrap_err(), Error::Poisoned { .. }));
}

/// Makes all reads of the matching files fail.
fn unreadable(disk: &SimDisk, names: &str) {
    disk.fail(Fault { action: Action::Read, path: names.to_owned(), after: 0, times: u64::MAX });
}

#[test]
fn an_index_that_cannot_be_read_is_derived_again() {
    let disk = written();
    let all = read_all(&Node::start(&disk).open().log);
    let log = Node::start(&disk).cache_bytes(0).open().log;
    unreadable(&disk, ".idx");
    assert_eq!(read_all(&log), all);
    assert_eq!(scrub(&log), []);
}

#[test]
fn a_log_opens_even_if_optional_files_fail() {
    let disk = written();
    let log = Node::start(&disk).open().log;
    compact(&log, Compacted { to: log.written_end(), ..Compacted::default() });
    let all = read_all(&log);
    assert_ne!(log.compacted(), Compacted::default());
    drop(log);
    unreadable(&disk, "compacted");
    disk.fail(Fault { action: Action::Write, path: ".idx".into(), after: 0, times: u64::MAX });
    let log = Node::start(&disk).open().log;
    assert_eq!(log.compacted(), Compacted::default());
    assert_eq!(read_all(&log), all);
}

#[test]
fn a_checkpoint_that_cannot_be_read_is_damaged() {
    let disk = written();
    let log = Node::start(&disk).open().log;
    let third = log.segments()[2].first_index;
    unreadable(&disk, &path(third.0, "start").to_string_lossy());
    let found = scrub(&log);
    assert_eq!(found.len(), 1, "what is behind it is read, too: {found:?}");
    assert_eq!((found[0].segment, found[0].place), (third, DamagedFile::Start));
    drop(log);
    let opened = Node::start(&disk).open();
    assert_eq!(opened.damaged_starts, [third]);
}

#[test]
fn recovery_takes_what_cannot_be_read_for_damage() {
    let disk = written();
    let all = Node::start(&disk).open().log.segments();
    let last = path(all.last().unwrap().first_index.0, "log").to_string_lossy().into_owned();
    // Let the first read, of the segment header, succeed.
    disk.fail(Fault { action: Action::Read, path: last, after: 1, times: 4 });
    let node = Node::start(&disk);
    let rejected = node.try_open().map(|opened| opened.log).unwrap_err();
    assert!(matches!(rejected, OpenError::Corrupt { .. }), "{rejected}");
    match Log::salvage(&node.env, group(), &node.config).unwrap() {
        Salvaged::Prefix(log) => assert_eq!(log.segments().len(), all.len() - 1),
        Salvaged::Nothing => panic!("the other segments are whole"),
    }
}

#[test]
fn a_pass_leaves_no_file_open() {
    let disk = written();
    let log = Node::start(&disk).open().log;
    let before = disk.handles();
    assert_eq!(scrub(&log), []);
    assert_eq!(disk.handles(), before);
}

#[test]
fn what_was_kept_of_a_damaged_segment_goes_with_it() {
    let disk = written();
    let twin = Node::start(&SimDisk::of(disk.image())).open().log;
    let log = Node::start(&disk).open().log;
    let first = log.segments()[0].first_index;
    disk.flip(&path(first.0, "log"), 8 * 200).unwrap();
    let aside = repair_segment(&log, scrub(&log)[0].segment, &twin).unwrap();
    assert!(disk.exists(&aside).unwrap());
    log.purge(LogIndex(log.segments()[1].first_index.0 - 1)).unwrap();
    assert!(!disk.exists(&aside).unwrap());
}

#[test]
fn a_damaged_checkpoint_is_found_and_one_behind_the_first_can_be_forgotten() {
    let disk = written();
    let log = Node::start(&disk).open().log;
    let third = log.segments()[2].first_index;
    disk.flip(&path(third.0, "start"), 400).unwrap();
    let found = scrub(&log);
    assert_eq!(found.len(), 1, "{found:?}");
    assert_eq!((found[0].segment, found[0].place), (third, DamagedFile::Start));
    log.remove_checkpoint(third).unwrap();
    assert_eq!(scrub(&log), []);
    drop(log);

    let log = Node::start(&disk).open().log;
    let second = log.segments()[1].first_index;
    log.purge(LogIndex(second.0 - 1)).unwrap();
    assert_eq!(log.first_index(), second);
    disk.flip(&path(second.0, "start"), 400).unwrap();
    assert_eq!(scrub(&log)[0].place, DamagedFile::FirstStart);
    assert!(matches!(log.remove_checkpoint(second), Err(Error::Refused { .. })));
}

/// A new leader's followers may be stuck at the corrupt entry. After it they have no entries, or
/// those of another leader.
#[test]
fn only_what_is_damaged_is_asked_of_others() {
    let template = written().image();
    let twin = Node::start(&SimDisk::of(template.clone())).open().log;
    let file = path(0, "log");
    let entries = dump::segment(&SimDisk::of(template.clone()), &file).unwrap();
    let places: Vec<u64> = entries.map(|entry| entry.unwrap().unwrap().position).collect();
    // Corrupt both envelopes and bodies.
    for into in [0, 20, 90] {
        let disk = SimDisk::of(template.clone());
        let log = Node::start(&disk).open().log;
        for damaged in [0, 1, 3] {
            disk.flip(&file, (places[damaged] + into) * 8).unwrap();
        }
        let mut repair = log.repair_segment(LogIndex::ZERO).unwrap();
        for wanted in [LogIndex(0)..LogIndex(2), LogIndex(3)..LogIndex(4)] {
            assert_eq!(repair.wanted(), wanted, "byte {into}");
            repair.push(&sent(&twin, wanted)).unwrap();
        }
        repair.finish().unwrap();
        assert_eq!(scrub(&log), [], "byte {into}");
        assert_eq!(contents(&log), contents(&twin), "byte {into}");
    }
}

#[test]
fn entries_of_another_history_do_not_repair_a_segment() {
    let disk = written();
    let log = Node::start(&disk).open().log;
    let first = log.segments()[0].clone();
    disk.flip(&path(0, "log"), (first.bytes / 2) * 8).unwrap();

    let other_disk = SimDisk::new();
    let other = Node::start(&other_disk).create();
    fill(&other, 1, 40);
    let mut repair = log.repair_segment(LogIndex::ZERO).unwrap();
    let rejected = repair.push(&sent(&other, repair.wanted()));
    assert!(matches!(rejected, Err(Error::ChainMismatch { .. })), "{rejected:?}");

    let mut repair = log.repair_segment(LogIndex::ZERO).unwrap();
    let mut unvouched = sent(&other, repair.wanted().start..first.end_index);
    unvouched.iter_mut().for_each(|entry| entry.expect_chain = None);
    repair.push(&unvouched).unwrap();
    assert!(matches!(repair.finish(), Err(Error::Refused { .. })));

    let missing = log.repair_segment(LogIndex::ZERO).unwrap();
    assert!(matches!(missing.finish(), Err(Error::Refused { .. })));
    assert_eq!(scrub(&log).len(), 1, "nothing was put in its place");
}

#[test]
fn power_may_go_at_any_moment_of_a_repair() {
    let template = written().image();
    let twin_disk = SimDisk::of(template.clone());
    let twin = Node::start(&twin_disk).open().log;
    let disk = SimDisk::of(template);
    let log = Node::start(&disk).open().log;
    let second = log.segments()[1].clone();
    let name = path(second.first_index.0, "log");
    disk.flip(&name, (second.bytes / 2) * 8).unwrap();
    disk.record();
    let mut timeline = Timeline::new(disk.image());
    repair_segment(&log, second.first_index, &twin).unwrap();
    drop(log);
    let mut mended = 0;
    for op in disk.recorded() {
        timeline.step(&op);
        for plan in [CrashPlan::LoseAll, CrashPlan::KeepAll, CrashPlan::Random(7)] {
            let disk = SimDisk::of(timeline.crash(plan));
            let log = Node::start(&disk).open().log;
            if scrub(&log).is_empty() {
                mended += 1;
            } else {
                repair_segment(&log, second.first_index, &twin).unwrap();
            }
            assert_eq!(contents(&log), contents(&twin));
        }
    }
    assert!(mended > 0);
}

/// Salvages a corrupt log and fetches the missing entries from `twin`, optionally with a crash
/// partway through.
pub(crate) fn refill(disk: &SimDisk, twin: &Log, crash: bool) {
    let mut crashed = false;
    loop {
        let node = Node::start(disk);
        let log = match Log::salvage(&node.env, group(), &node.config).unwrap() {
            Salvaged::Prefix(log) => log,
            Salvaged::Nothing => {
                let start = twin.oldest_checkpoint().unwrap();
                Log::begin_again(&node.env, group(), &node.config, start.as_ref()).unwrap()
            }
        };
        let (from, end) = (log.log_tail().next_index(), twin.log_tail().next_index());
        for (n, entry) in sent(twin, from..end).into_iter().enumerate() {
            log.append(vec![entry], must_succeed()).unwrap();
            if crash && !crashed && n == 3 {
                crashed = true;
                break;
            }
        }
        if crashed && log.log_tail() != twin.log_tail() {
            node.env.votes.tick();
            drop(log);
            disk.crash(CrashPlan::LoseAll);
            let rejected = Node::start(disk).try_open();
            assert!(matches!(rejected, Err(OpenError::Unfinished { .. })), "{rejected:?}");
            continue;
        }
        return log.finish_salvage().unwrap();
    }
}

#[test]
fn what_recovery_rejects_is_salvaged_and_filled_up_again() {
    let template = written().image();
    let twin_disk = SimDisk::of(template.clone());
    let twin = Node::start(&twin_disk).open().log;
    let mut rejected = 0;
    let segments = twin.segments();
    for (n, segment) in segments.iter().enumerate() {
        // Corrupt every segment's header, but only the entries that recovery verifies.
        let looked_at = if n == segments.len() - 1 { segment.bytes } else { 128 };
        for byte in (0..looked_at).step_by(17) {
            let disk = SimDisk::of(template.clone());
            disk.flip(&path(segment.first_index.0, "log"), byte * 8 + byte % 8).unwrap();
            match Node::start(&disk).try_open() {
                Ok(opened) => assert_eq!(contents(&opened.log), contents(&twin)),
                Err(OpenError::Corrupt { .. }) => {
                    rejected += 1;
                    refill(&disk, &twin, byte % 2 == 0);
                    let opened = Node::start(&disk).open();
                    assert_eq!(contents(&opened.log), contents(&twin), "byte {byte} of {n}");
                    assert_eq!(scrub(&opened.log), []);
                    let names = disk.list(&dir()).unwrap();
                    assert!(!names.iter().any(|name| name.ends_with("aside")), "{names:?}");
                    assert!(names.iter().any(|name| name.ends_with("rotten")), "{names:?}");
                }
                Err(err) => panic!("byte {byte} of {n}: {err}"),
            }
        }
    }
    println!("{rejected} damaged logs filled up again");
    assert!(rejected > 20);
}

#[test]
fn a_log_without_its_first_checkpoint_begins_again_where_its_leader_does() {
    let template = {
        let disk = written();
        let node = Node::start(&disk);
        let log = node.open().log;
        let second = log.segments()[1].first_index;
        log.purge(LogIndex(second.0 - 1)).unwrap();
        disk.image()
    };
    let twin_disk = SimDisk::of(template.clone());
    let twin = Node::start(&twin_disk).open().log;
    let third = twin.segments()[1].first_index;
    twin.purge(LogIndex(third.0 - 1)).unwrap();
    let disk = SimDisk::of(template);
    let first = Node::start(&disk).open().log.first_index();
    disk.flip(&path(first.0, "start"), 400).unwrap();
    // Recovery needs only the newest checkpoint and the oldest one.
    assert!(matches!(Node::start(&disk).try_open(), Err(OpenError::Corrupt { .. })));
    refill(&disk, &twin, true);
    let opened = Node::start(&disk).open();
    assert_eq!(opened.log.first_index(), third);
    assert_eq!(contents(&opened.log), contents(&twin));
}
