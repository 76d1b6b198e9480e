//! The write mode of a partition.

use tidelog_state::partition::{Event, Machine, ModeCommand, SourceCheckpoint, WriteMode};
use tidelog_types::{LogIndex, LogPosition, Offset, Term, Timestamp, batch};

use crate::bytes::survives_corruption;
use crate::golden::{check, hex};

fn next(machine: &Machine) -> LogPosition {
    LogPosition {
        term: Term(1),
        index: machine.applied().map_or(LogIndex(0), |last| last.index.next()),
    }
}

fn apply(machine: &mut Machine, command: &ModeCommand) {
    machine.apply_mode_command(next(machine), command, Timestamp(0));
    assert_eq!(Machine::decode(&machine.encode()).as_ref(), Ok(&*machine));
}

fn set(revision: u64, mode: WriteMode, gap: u64) -> ModeCommand {
    ModeCommand::Set { revision, mode, gap, source_end: Offset(20) }
}

fn checkpoint() -> ModeCommand {
    let source = SourceCheckpoint {
        end: Offset(30),
        caught_up: Some(Timestamp(5)),
        lost: Some((Offset(0)..Offset(10), Timestamp(6))),
        stop: "corrupt".into(),
    };
    ModeCommand::Checkpoint(1, source)
}

/// A mirror that ends at offset 10, and whose source ends at 30.
fn mirror() -> Machine {
    let mut machine = Machine::new();
    machine.apply(next(&machine), Event::Blank);
    apply(&mut machine, &set(1, WriteMode::Mirror, 0));
    let batches = &Vec::from_iter(batch::gap_batches(Offset(0)..Offset(10)).map(|gap| gap.info()));
    let ordinal = machine.ordinal_next();
    machine.apply(
        next(&machine),
        Event::Records {
            ordinal,
            base_offset: Offset(0),
            void: false,
            append_time: Timestamp(0),
            batches,
        },
    );
    apply(&mut machine, &checkpoint());
    machine
}

#[test]
fn a_failover_skips_beyond_the_highest_end_that_any_leader_knew() {
    for (gap, first) in [(0, 10), (100, 130)] {
        let mut machine = mirror();
        apply(&mut machine, &set(2, WriteMode::Writable, gap));
        assert_eq!(machine.write_state().handover, Offset(10)..Offset(first));
    }
}

#[test]
fn a_leader_with_stale_metadata_cannot_undo_a_promotion() {
    let mut machine = mirror();
    apply(&mut machine, &set(3, WriteMode::Writable, 100));
    let promoted = machine.write_state().as_ref().clone();
    for stale in [set(2, WriteMode::Mirror, 0), set(3, WriteMode::Writable, 500), checkpoint()] {
        apply(&mut machine, &stale);
        assert_eq!(**machine.write_state(), promoted);
    }
}

#[test]
fn the_commands_and_the_snapshot_keep_their_bytes() {
    let mut machine = mirror();
    let mut text = String::new();
    for (name, command) in [("checkpoint", checkpoint()), ("set", set(2, WriteMode::Writable, 9))] {
        apply(&mut machine, &command);
        let bytes = command.encode();
        assert_eq!(ModeCommand::decode(&bytes), Ok(command));
        survives_corruption(&bytes, ModeCommand::decode);
        text += &format!("{name}\n{}\n", hex(&bytes));
    }
    check("bytes/mode_commands_v1.hex", &text);
    check("bytes/partition_snapshot_v7.hex", &hex(&machine.encode()));
    survives_corruption(&machine.encode(), Machine::decode);
}
