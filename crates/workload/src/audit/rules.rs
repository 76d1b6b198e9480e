//! The audit's checks, one function each. Each is a linear scan or a sort followed by a scan.

use std::collections::HashMap;

use tidelog_types::{Offset, PartitionId};

use super::{Ack, Fault, Read, RecordId, Verdict};

/// The partition and offset at which a record was read.
pub(super) type Location = (RecordId, PartitionId, Offset);

/// Returns the location of every record that belongs to the run, sorted by record id.
pub(super) fn locations(reads: &[Read]) -> Vec<Location> {
    let mut locations: Vec<Location> =
        reads.iter().filter_map(|r| r.id.map(|id| (id, r.partition, r.offset))).collect();
    locations.sort_unstable();
    locations
}

/// Checks that the final read of each partition starts at offset 0 and returns every offset once,
/// in order (guarantees P3 and P6 in `docs/guarantees.md`).
pub(super) fn density(reads: &[Read], verdict: &mut Verdict) {
    let mut next: HashMap<PartitionId, Offset> = HashMap::new();
    for read in reads {
        let next = next.entry(read.partition).or_default();
        follow(next, read, verdict);
    }
}

/// Checks that a reader saw consecutive offsets, without gaps or repeats (guarantee P6 in
/// `docs/guarantees.md`). The reader may have started at any offset.
pub(super) fn continuity(seen: &[Read], verdict: &mut Verdict) {
    let Some(first) = seen.first() else { return };
    let mut next = first.offset;
    for read in seen {
        follow(&mut next, read, verdict);
    }
}

fn follow(next: &mut Offset, read: &Read, verdict: &mut Verdict) {
    let (expected, found) = (*next, read.offset);
    if found != expected {
        // If the reader skipped ahead, count one fault per skipped offset. If it went back to an
        // earlier offset, count one fault.
        let missing = found.0.saturating_sub(expected.0).max(1);
        verdict.add_fault(Fault::Gap, missing, || {
            format!("partition {}: read offset {found}, expected {expected}", read.partition)
        });
    }
    *next = found.next();
}

/// Checks that no record is stored twice (guarantee P7 in `docs/guarantees.md`).
pub(super) fn uniqueness(locations: &[Location], verdict: &mut Verdict) {
    for pair in locations.windows(2) {
        let ((first, p1, o1), (second, p2, o2)) = (pair[0], pair[1]);
        if first == second {
            verdict.add_fault(Fault::Duplicated, 1, || {
                format!("{} is stored at {p1}@{o1} and at {p2}@{o2}", name(first))
            });
        }
    }
}

/// Checks that every acked record is stored unchanged at the acked partition and offset (guarantees
/// P1 and P2 in `docs/guarantees.md`).
pub(super) fn durability(
    acks: &[Ack],
    reads: &[Read],
    locations: &[Location],
    verdict: &mut Verdict,
) {
    for ack in acks {
        let at = || format!("{} acked at {}@{}", name(ack.id), ack.partition, ack.offset);
        match at_offset(reads, ack.partition, ack.offset) {
            Some(read) if read.id == Some(ack.id) && read.hash == ack.hash => {}
            Some(read) if read.id == Some(ack.id) => {
                verdict
                    .add_fault(Fault::Changed, 1, || format!("{} now has different content", at()));
            }
            _ => match location_of(locations, ack.id) {
                Some((partition, offset)) => verdict.add_fault(Fault::Changed, 1, || {
                    format!("{} is now at {partition}@{offset}", at())
                }),
                None => verdict.add_fault(Fault::Lost, 1, || format!("{} is missing", at())),
            },
        }
    }
}

/// Checks that every record that was read or acked was also sent. For a record that was stored but
/// never acked, also checks that its content matches what was sent.
pub(super) fn origin(
    sent: &[u64],
    acks: &[Ack],
    reads: &[Read],
    expected: &impl Fn(RecordId) -> u64,
    verdict: &mut Verdict,
) {
    let was_sent =
        |id: RecordId| sent.get(id.producer as usize).is_some_and(|count| id.sequence < *count);
    for ack in acks.iter().filter(|ack| !was_sent(ack.id)) {
        verdict
            .add_fault(Fault::Invented, 1, || format!("{} was acked but never sent", name(ack.id)));
    }
    for read in reads {
        let (partition, offset) = (read.partition, read.offset);
        let Some(id) = read.id.filter(|id| was_sent(*id)) else {
            verdict.add_fault(Fault::Invented, 1, || {
                format!("{partition}@{offset} holds a record that was never sent")
            });
            continue;
        };
        // Skip acked records: the `durability` check has already verified their content.
        if ack_at(acks, partition, offset).is_some() {
            continue;
        }
        verdict.unacked_stored += 1;
        if read.hash != expected(id) {
            verdict.add_fault(Fault::Changed, 1, || {
                format!(
                    "{} at {partition}@{offset} differs from the record that was sent",
                    name(id)
                )
            });
        }
    }
}

/// Checks that each partition holds a producer's records in send order, and that a key stays in one
/// partition (guarantee P4 in `docs/guarantees.md`).
pub(super) fn producer_order(reads: &[Read], verdict: &mut Verdict) {
    let mut newest: HashMap<(u32, PartitionId), u64> = HashMap::new();
    let mut homes: HashMap<u64, PartitionId> = HashMap::new();
    for read in reads {
        let Some(id) = read.id else { continue };
        let newest = newest.entry((id.producer, read.partition)).or_default();
        if id.sequence < *newest {
            let (newest, partition, offset) = (*newest, read.partition, read.offset);
            verdict.add_fault(Fault::OutOfOrder, 1, || {
                format!(
                    "{} at {partition}@{offset} is stored after that producer's later record \
                     {newest}",
                    name(id)
                )
            });
        }
        *newest = id.sequence.max(*newest);
        let home = *homes.entry(read.key).or_insert(read.partition);
        if home != read.partition {
            verdict.add_fault(Fault::OutOfOrder, 1, || {
                format!(
                    "{} is in partition {}, but its key was first seen in partition {home}",
                    name(id),
                    read.partition
                )
            });
        }
    }
}

/// Checks that if one send to a partition completed before another began, the earlier send has the
/// lower offset (guarantee P3 in `docs/guarantees.md`).
///
/// `acks` is sorted by partition and offset. The scan remembers the latest start time among the
/// partition's sends with lower offsets. A send that completed before that time is out of order.
pub(super) fn time_order(acks: &[Ack], verdict: &mut Verdict) {
    let mut latest: Option<Ack> = None;
    for ack in acks {
        let before = latest.filter(|before| before.partition == ack.partition);
        if let Some(before) = before
            && ack.completed_us < before.invoked_us
        {
            verdict.add_fault(Fault::OutOfOrder, 1, || {
                format!(
                    "{} was acked before {} was sent, but its offset {} is after {} in partition \
                     {}",
                    name(ack.id),
                    name(before.id),
                    ack.offset,
                    before.offset,
                    ack.partition,
                )
            });
        }
        if before.is_none_or(|before| ack.invoked_us > before.invoked_us) {
            latest = Some(*ack);
        }
    }
}

/// Checks that the records that a reader saw during the run match the final read (guarantees P2 and
/// P5 in `docs/guarantees.md`).
pub(super) fn permanence(seen: &[Read], reads: &[Read], verdict: &mut Verdict) {
    for sighting in seen {
        let (partition, offset) = (sighting.partition, sighting.offset);
        let now = at_offset(reads, partition, offset);
        if now.is_none_or(|now| (now.id, now.hash) != (sighting.id, sighting.hash)) {
            verdict.add_fault(Fault::Retracted, 1, || {
                let was = sighting.id.map_or_else(|| "an unknown record".to_owned(), name);
                let is = match now.map(|now| now.id) {
                    None => "nothing".to_owned(),
                    Some(None) => "an unknown record".to_owned(),
                    Some(Some(id)) => name(id),
                };
                format!("a reader saw {was} at {partition}@{offset}, but the final read found {is}")
            });
        }
    }
}

fn at_offset(reads: &[Read], partition: PartitionId, offset: Offset) -> Option<&Read> {
    let found = reads.binary_search_by_key(&(partition, offset), |r| (r.partition, r.offset));
    found.ok().map(|at| &reads[at])
}

fn ack_at(acks: &[Ack], partition: PartitionId, offset: Offset) -> Option<&Ack> {
    let found = acks.binary_search_by_key(&(partition, offset), |a| (a.partition, a.offset));
    found.ok().map(|at| &acks[at])
}

fn location_of(locations: &[Location], id: RecordId) -> Option<(PartitionId, Offset)> {
    let found = locations.binary_search_by_key(&id, |location| location.0);
    found.ok().map(|at| (locations[at].1, locations[at].2))
}

fn name(id: RecordId) -> String {
    format!("record {} of producer {}", id.sequence, id.producer)
}
