//! P9: when an offset is committed, every record between the group's first position and that offset
//! has been delivered to a member. Records that a seek skips count as delivered. After a seek
//! backwards, records must be delivered again.
//!
//! A delivery must complete before the commit (or the read that shows it) completes. Comparing with
//! the commit's invocation would be too strict, because a client may deliver and mark records while
//! it is preparing a commit.

use crate::event::{Outcome, Span};
use crate::history::{Fact, History, Place, Slot};
use crate::intervals::Intervals;
use crate::seeks::Seeks;
use crate::verdict::{Docket, Rule};

/// An event on one partition within one era (see [`crate::seeks`]).
#[derive(Clone, Copy, Debug)]
struct Step {
    place: Place,
    complete: u64,
    what: What,
}

#[derive(Clone, Copy, Debug)]
enum What {
    Delivered(u64),
    /// A member was deliberately repositioned, so records below this offset need no delivery.
    Excused(u64),
    /// This offset was committed.
    Committed(u64),
}

pub(crate) fn check(history: &History, seeks: &Seeks, docket: &mut Docket<'_>) {
    let mut slots: Vec<Vec<(Place, Span, What)>> = vec![Vec::new(); history.slot_count()];
    for entry in history.entries() {
        let (slot, what) = match entry.fact {
            Fact::Delivered { slot, offset, .. } => (slot, What::Delivered(offset)),
            Fact::Repositioned { slot, offset, .. } => (slot, What::Excused(offset)),
            Fact::Committed { slot, offset: Some(offset) } => (slot, What::Committed(offset)),
            Fact::Commit { slot, outcome: Outcome::Accepted(holds), .. } => {
                (slot, What::Committed(holds))
            }
            _ => continue,
        };
        slots[slot as usize].push((entry.place, entry.at, what));
    }
    for (slot, steps) in (0..).zip(&slots) {
        judge(history, seeks, slot, steps, docket);
    }
}

fn judge(
    history: &History,
    seeks: &Seeks,
    slot: Slot,
    all: &[(Place, Span, What)],
    docket: &mut Docket<'_>,
) {
    let mut eras: Vec<Vec<Step>> = vec![Vec::new(); seeks.of_slot(slot).len() + 1];
    for &(place, at, what) in all {
        for era in seeks.eras(slot, at) {
            eras[era].push(Step { place, complete: at.complete, what });
        }
    }
    // A call that overlaps a seek belongs to several eras, and needs to be valid in only one.
    let mut doubts: Vec<Skip> = Vec::new();
    let mut cleared: Vec<Place> = Vec::new();
    for (era, mut steps) in eras.into_iter().enumerate() {
        // On equal timestamps, deliveries sort before commits.
        steps.sort_by_key(|s| (s.complete, matches!(s.what, What::Committed(_))));
        let base = match era.checked_sub(1) {
            Some(seek) => seeks.of_slot(slot)[seek].offset,
            None => first_position(&steps),
        };
        sweep(base, &steps, &mut doubts, &mut cleared);
    }
    cleared.sort_unstable();
    doubts.retain(|doubt| cleared.binary_search(&doubt.place).is_err());
    doubts.sort_by_key(|doubt| doubt.place);
    doubts.dedup_by_key(|doubt| doubt.place);
    for doubt in doubts {
        docket.blame(Rule::AtLeastOnce, doubt.place, || {
            let Skip { committed, missing, .. } = doubt;
            let slot = history.slot_name(slot);
            format!("{slot}: {committed} is committed, {missing} was not delivered")
        });
    }
}

/// A committed offset with an undelivered record below it.
#[derive(Clone, Copy, Debug)]
struct Skip {
    place: Place,
    committed: u64,
    missing: u64,
}

/// The first committed offset, or the first delivered offset if that is lower because the initial
/// commit was observed late.
fn first_position(steps: &[Step]) -> u64 {
    let positions = steps.iter().filter_map(|step| match step.what {
        What::Delivered(offset) | What::Committed(offset) => Some(offset),
        What::Excused(_) => None,
    });
    positions.min().unwrap_or(0)
}

fn sweep(base: u64, steps: &[Step], doubts: &mut Vec<Skip>, cleared: &mut Vec<Place>) {
    let mut delivered = Intervals::default();
    for step in steps {
        match step.what {
            What::Delivered(offset) => delivered.add(offset, offset + 1),
            What::Excused(offset) => delivered.add(base, offset),
            What::Committed(offset) => {
                let missing = delivered.end_of_run(base);
                if offset <= missing {
                    cleared.push(step.place);
                } else {
                    doubts.push(Skip { place: step.place, committed: offset, missing });
                }
            }
        }
    }
}
