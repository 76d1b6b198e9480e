//! The state of one compatibility check: whether a reader schema accepts a writer schema's data.
//!
//! The rules of each format compare pairs of types. A pair that is reached again while it is being
//! compared is assumed to be compatible, which ends the cycles of recursive types. If the pair then
//! fails, everything that was concluded under that assumption is forgotten. Failures are final,
//! because an optimistic assumption cannot cause one.

use std::collections::HashSet;
use std::fmt;

use crate::error::join_path;
use crate::limits::{COMPARISON_STEPS_MAX, INCOMPATIBILITIES_MAX, RECURSION_MAX};

/// One reason why a new version of a schema is refused.
#[derive(Clone, Debug, PartialEq, Eq)]
pub struct Incompatibility {
    /// The name of the rule, as in Confluent's registry.
    pub rule: &'static str,
    /// The field, as names joined by dots. It is empty for the schema as a whole.
    pub path: String,
    /// The direction, the cause and what to do.
    pub message: String,
}

impl fmt::Display for Incompatibility {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        if !self.path.is_empty() {
            write!(f, "{}: ", self.path)?;
        }
        write!(f, "{}: {}", self.rule, self.message)
    }
}

#[derive(Clone, Copy)]
pub(crate) enum Direction {
    /// The new schema is the reader.
    Backward,
    /// The earlier schema is the reader.
    Forward,
}

/// The reader's type, the writer's type, and whether the two schemas have swapped roles.
pub(crate) type Pair = (usize, usize, bool);

pub(crate) struct Comparison<'a> {
    direction: Direction,
    found: Vec<Incompatibility>,
    path: Vec<&'a str>,
    /// The pairs that are compatible or in progress. `trail` has them in the order of entry.
    assumed: HashSet<Pair>,
    trail: Vec<Pair>,
    failed: HashSet<Pair>,
    reported: HashSet<Pair>,
    failures: usize,
    /// The number of enclosing calls of `holds`, in which failures are not reported.
    trials: usize,
    depth: usize,
    steps: usize,
}

impl<'a> Comparison<'a> {
    pub(crate) fn new(direction: Direction) -> Self {
        Self {
            direction,
            found: Vec::new(),
            path: Vec::new(),
            assumed: HashSet::new(),
            trail: Vec::new(),
            failed: HashSet::new(),
            reported: HashSet::new(),
            failures: 0,
            trials: 0,
            depth: 0,
            steps: 0,
        }
    }

    /// Applies `rules` to a pair of types, unless the result is already known.
    pub(crate) fn pair(&mut self, pair: Pair, rules: &mut dyn FnMut(&mut Self)) {
        let cost = if self.depth < RECURSION_MAX { 1 } else { usize::MAX };
        // A pair that failed in a trial is compared once more, to report the reason.
        if !self.spend(cost)
            || self.failed.contains(&pair) && (self.trials > 0 || !self.reported.insert(pair))
        {
            self.failures += 1;
            return;
        }
        if !self.assumed.insert(pair) {
            return;
        }
        let (failures, mark) = (self.failures, self.trail.len());
        self.trail.push(pair);
        self.depth += 1;
        rules(self);
        self.depth -= 1;
        if self.failures > failures {
            self.failed.insert(pair);
            if self.trials == 0 {
                self.reported.insert(pair);
            }
            for concluded in self.trail.drain(mark..) {
                self.assumed.remove(&concluded);
            }
        }
    }

    /// Returns whether `rules` pass, without reporting their failures.
    pub(crate) fn holds(&mut self, rules: impl FnOnce(&mut Self)) -> bool {
        let failures = self.failures;
        self.trials += 1;
        rules(self);
        self.trials -= 1;
        std::mem::replace(&mut self.failures, failures) == failures
    }

    /// Applies `rules` to the field `name`.
    pub(crate) fn at(&mut self, name: &'a str, rules: impl FnOnce(&mut Self)) {
        self.path.push(name);
        rules(self);
        self.path.pop();
    }

    /// Records a failure. `explain` receives the words for the reader and the writer.
    pub(crate) fn fail(&mut self, rule: &'static str, explain: impl FnOnce(&str, &str) -> String) {
        self.failures += 1;
        if self.trials > 0 || self.found.len() >= INCOMPATIBILITIES_MAX {
            return;
        }
        let (direction, reader, writer) = match self.direction {
            Direction::Backward => ("backward", "the new schema", "the earlier schema"),
            Direction::Forward => ("forward", "the earlier schema", "the new schema"),
        };
        let message = format!("not {direction} compatible: {}", explain(reader, writer));
        let path = join_path(self.path.iter().copied());
        self.found.push(Incompatibility { rule, path, message });
    }

    /// Picks the advice for the direction: the user can only change the new schema.
    pub(crate) fn advice(&self, backward: &'static str, forward: &'static str) -> &'static str {
        match self.direction {
            Direction::Backward => backward,
            Direction::Forward => forward,
        }
    }

    /// Counts work against the budget. If it returns false, the check fails and should stop.
    pub(crate) fn spend(&mut self, steps: usize) -> bool {
        self.steps = self.steps.saturating_add(steps);
        self.steps <= COMPARISON_STEPS_MAX
    }

    pub(crate) fn finish(mut self) -> Vec<Incompatibility> {
        if !self.spend(0) || self.failures > 0 && self.found.is_empty() {
            // Failures that were found after the budget ran out may be false.
            self.found.clear();
            self.fail("SCHEMA_TOO_COMPLEX", |_, _| {
                "the schemas are too complex to compare; simplify them, or use level NONE".into()
            });
        }
        self.found
    }
}
