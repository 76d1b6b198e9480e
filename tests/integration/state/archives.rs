//! A partition's archive, and its manifest.

use tidelog_state::ClusterId;
use tidelog_state::archive::{
    Archive, ArchiveCommand, Damage, Extent, Manifest, ObjectId, Origin, PAGE_ROWS,
    PartitionBackup, RecoveryPoint, RecoveryPoints, Row, RowKind,
};
use tidelog_state::partition::{Command, Event, Goal, Machine, Outcome};
use tidelog_types::{
    LogIndex, LogPosition, Offset, PartitionId, RaftGroupId, Term, Timestamp, TopicId, batch,
};

use crate::bytes::survives_corruption;
use crate::golden::{check, hex};

const TERM: Term = Term(2);

fn next(machine: &Machine) -> LogPosition {
    LogPosition {
        term: TERM,
        index: machine.applied().map_or(LogIndex(0), |last| last.index.next()),
    }
}

/// A partition with 100 offsets.
fn partition() -> Machine {
    let mut machine = Machine::new();
    let batches = &Vec::from_iter(batch::gap_batches(Offset(0)..Offset(100)).map(|gap| gap.info()));
    machine.apply(
        next(&machine),
        Event::Records {
            ordinal: 0,
            base_offset: Offset(0),
            void: false,
            append_time: Timestamp(0),
            batches,
        },
    );
    machine
}

fn uploaded(machine: &Machine, end: u64, evictable_end: u64) -> ArchiveCommand {
    let mut archive = *machine.archive();
    archive.manifest = Some((ObjectId::new(1, TERM, 7), 64));
    archive.extent.end = Offset(end);
    archive.evictable_end = Offset(evictable_end);
    ArchiveCommand::new(TERM, archive)
}

fn accepts(machine: &mut Machine, command: &ArchiveCommand) -> bool {
    let outcome = machine.apply_archive_command(next(machine), command, Timestamp(0));
    assert_eq!(Machine::decode(&machine.encode()).as_ref(), Ok(&*machine));
    outcome != Outcome::Void
}

fn archived(end: u64, evictable_end: u64) -> Machine {
    let mut machine = partition();
    assert!(accepts(&mut machine, &uploaded(&partition(), end, evictable_end)));
    machine
}

fn row(start: u64, end: u64) -> Row {
    let mut extent = Extent::empty(Offset(start));
    extent.end = Offset(end);
    extent.bytes = 10;
    Row::new(
        Origin::new(ClusterId(1), TopicId(2)),
        ObjectId::new(end, TERM, 7),
        RowKind::Data,
        20,
        &[extent],
    )
}

#[test]
fn stale_and_lossy_changes_are_void() {
    let mut machine = archived(50, 50);
    let before = *machine.archive();
    let deposed = ArchiveCommand::new(Term(1), uploaded(&machine, 60, 60).archive);
    let outdated = uploaded(&partition(), 60, 60);
    for command in [
        deposed,
        outdated,
        uploaded(&machine, 40, 40),
        uploaded(&machine, 60, 70),
        uploaded(&machine, 101, 101),
    ] {
        assert!(!accepts(&mut machine, &command), "{command:?}");
        assert_eq!(*machine.archive(), before);
    }
}

#[test]
fn an_archive_is_deleted_only_after_the_replicas_have_stopped_evicting() {
    let mut machine = archived(50, 50);
    let delete = |machine: &mut Machine| {
        let mut empty = Archive::default();
        empty.revision = machine.archive().revision;
        empty.extent = Extent::empty(Offset(30));
        accepts(machine, &ArchiveCommand::new(TERM, empty))
    };
    assert!(!delete(&mut machine));
    let mut closing = uploaded(&machine, 50, 50);
    closing.archive.is_closing = true;
    assert!(accepts(&mut machine, &closing) && delete(&mut machine));
    assert_eq!(machine.log_start(), Offset(30));
}

#[test]
fn tombstones_stay_until_they_are_uploaded_and_while_older_values_may_be_evicted() {
    for (mut machine, removed) in
        [(partition(), 80), (archived(79, 0), 0), (archived(80, 0), 80), (archived(80, 1), 0)]
    {
        let command = Command::Compact(Goal {
            to: Offset(80),
            mature_to: Offset(80),
            tombstones_to: Offset(80),
        });
        for _ in 0..2 {
            machine.apply(next(&machine), Event::Command { append_time: Timestamp(0), command });
        }
        assert_eq!(machine.compaction().tombstones_to, Offset(removed));
    }
}

#[test]
fn a_manifest_continues_at_a_log_start_that_has_overtaken_it() {
    let mut manifest = Manifest::default();
    (0..2 * PAGE_ROWS as u64).for_each(|start| manifest.push(row(start, start + 1)));
    assert_eq!(manifest.next_page(), Some(PAGE_ROWS));
    manifest.trim(Offset(1_000));
    manifest.push(row(990, 1_010));
    assert_eq!(
        (manifest.extent().start, manifest.end(), manifest.objects()),
        (Offset(1_000), Offset(1_010), 1)
    );
}

#[test]
fn the_formats_keep_their_bytes() {
    let mut manifest = Manifest::default();
    manifest.push(row(0, 20));
    manifest.push(row(20, 50));
    let mut backup = PartitionBackup::default();
    backup.gaps.push(Offset(5)..Offset(9));
    let mut command = uploaded(&partition(), 50, 50);
    command.archive.adopted = Some((Offset(50), TERM));
    command.restored = Some(PartitionBackup::decode(&backup.encode()).unwrap());
    let mut machine = partition();
    assert!(accepts(&mut machine, &command));
    assert_eq!(machine.write_state().gaps.records_in(Offset(0)..Offset(100)), 46);

    let formats = [
        ("command", command.encode()),
        ("manifest", manifest.encode()),
        ("page", Row::encode_page(&manifest.rows)),
        ("footer", Extent::encode_footer(&[row(0, 20).extent])),
        ("backup", backup.encode()),
    ];
    check(
        "bytes/archive_v1.hex",
        &formats.map(|(name, bytes)| format!("{name}\n{}\n", hex(&bytes))).concat(),
    );
    check("bytes/partition_snapshot_v8.hex", &hex(&machine.encode()));
    survives_corruption(&machine.encode(), Machine::decode);
    assert_eq!(ArchiveCommand::decode(&command.encode()), Ok(command));
    assert_eq!(Manifest::decode(&manifest.encode()), Ok(manifest));
}

fn damage(ranges: impl IntoIterator<Item = (u64, u64)>) -> Damage {
    ranges.into_iter().map(|(start, end)| Offset(start)..Offset(end)).collect()
}

#[test]
fn known_damage_is_in_the_command_and_in_the_snapshot() {
    let mut machine = archived(50, 50);
    let mut command = uploaded(&machine, 50, 50);
    command.archive.damage = damage([(10, 20), (30, 40)]);
    assert!(accepts(&mut machine, &command));
    assert_eq!(machine.archive().damage.to_string(), "10 to 19, 30 to 39");
    check(
        "bytes/archive_damage_v26.hex",
        &format!(
            "command\n{}\ndamage\n{}\n",
            hex(&command.encode()),
            hex(&command.archive.damage.encode())
        ),
    );
    survives_corruption(&machine.encode(), Machine::decode);
    assert!(ArchiveCommand::is_encoded_in(&command.encode()));
    assert_eq!(ArchiveCommand::decode(&command.encode()), Ok(command));
}

#[test]
fn damage_is_joined_split_and_clipped() {
    let known = damage([(30, 40), (10, 20), (20, 25), (35, 38), (50, 50)]);
    assert_eq!(known, damage([(10, 25), (30, 40)]));
    assert_eq!(known.without(Offset(12)..Offset(14)), damage([(10, 12), (14, 25), (30, 40)]));
    assert_eq!(known.without(Offset(0)..Offset(35)), damage([(35, 40)]));
    assert_eq!(known.within(Offset(24)..Offset(31)), damage([(24, 25), (30, 31)]));
    assert!(known.overlaps(Offset(24)..Offset(30)) && !known.overlaps(Offset(25)..Offset(30)));
}

#[test]
fn a_full_set_of_damage_forgets_no_offset() {
    let starts = || (0..100).map(|number| number * number + number);
    let known = damage(starts().map(|start| (start, start + 1)));
    assert_eq!(known.iter().count(), 16);
    assert!(starts().all(|start| known.overlaps(Offset(start)..Offset(start + 1))));
    assert!(!known.overlaps(Offset(9_800)..Offset(9_900)), "the widest intact range stays out");
}

#[test]
fn the_formats_of_the_level_backups_keep_their_bytes() {
    let mut backup = PartitionBackup::default();
    backup.provenance.get_or_insert_default().caught_up = Some(Timestamp(9));
    let mut points = RecoveryPoints::default();
    points.partitions.insert(
        RaftGroupId::new(TopicId(2), PartitionId(3)),
        RecoveryPoint::new(Offset(50), Timestamp(9)),
    );
    check(
        "bytes/archive_v2.hex",
        &format!("backup\n{}\npoints\n{}\n", hex(&backup.encode()), hex(&points.encode())),
    );
    assert_eq!(PartitionBackup::decode(&backup.encode()).unwrap().provenance, backup.provenance);
    assert_eq!(RecoveryPoints::decode(&points.encode()), Ok(points));
}
