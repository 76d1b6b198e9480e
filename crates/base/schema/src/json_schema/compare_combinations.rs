//! The compatibility rules for `allOf`, `anyOf` and `oneOf`.

use std::collections::{HashMap, VecDeque};

use super::compare::{Rules, name, stricter, type_changed};
use super::{Criterion, Node, NodeId};
use crate::comparison::Comparison;

type Combination<'a> = (Criterion, &'a [NodeId]);

impl<'a> Rules<'a> {
    /// Compares two nodes of which at least one is a combination.
    pub(super) fn combinations(&self, check: &mut Comparison<'a>, reader: NodeId, writer: NodeId) {
        let (ours, theirs) = (self.reader.node(reader), self.writer.node(writer));
        let is_accepted = match (combination(ours), combination(theirs)) {
            (Some(ours), Some(theirs)) => return self.both(check, ours, theirs),
            (Some((_, &[only])), _) => return self.nodes(check, only, writer),
            (_, Some((_, &[only]))) => return self.nodes(check, reader, only),
            (Some((Criterion::Any | Criterion::One, ids)), _) => {
                check.spend(ids.len()) && ids.iter().any(|&id| self.accepts(check, id, writer))
            }
            (_, Some((Criterion::All, ids))) => {
                check.spend(ids.len()) && ids.iter().any(|&id| self.accepts(check, reader, id))
            }
            _ => false,
        };
        if !is_accepted {
            type_changed(check, "TYPE_CHANGED", name(ours), name(theirs));
        }
    }

    fn both(&self, check: &mut Comparison<'a>, reader: Combination<'_>, writer: Combination<'_>) {
        let ((criterion, ours), (their_criterion, theirs)) = (reader, writer);
        let keyword = match criterion {
            Criterion::All => "allOf",
            Criterion::Any => "anyOf",
            Criterion::One => "oneOf",
        };
        let is_comparable = criterion == their_criterion
            || criterion == Criterion::Any
            || theirs.len() == 1 && (ours.len() == 1 || criterion == Criterion::One)
            || ours.len() == 1 && their_criterion == Criterion::All;
        if !is_comparable {
            stricter(check, "COMBINED_TYPE_CHANGED", keyword);
        } else if ours.len() > theirs.len() && criterion == Criterion::All {
            // An added subschema is harmless if it repeats one that the writer has.
            let is_implied = |&id: &NodeId| {
                check.spend(theirs.len()) && theirs.iter().any(|&it| self.accepts(check, id, it))
            };
            if !ours.iter().all(is_implied) {
                stricter(check, "PRODUCT_TYPE_EXTENDED", keyword);
            }
        } else if ours.len() < theirs.len() && their_criterion != Criterion::All {
            stricter(check, "SUM_TYPE_NARROWED", keyword);
        } else if let Some(index) = self.unmatched(check, ours, theirs) {
            // The subschemas at the same position usually show which property is the cause.
            if ours.len() == theirs.len() {
                self.nodes(check, ours[index], theirs[index]);
            }
            stricter(check, "COMBINED_TYPE_SUBSCHEMAS_CHANGED", keyword);
        }
    }

    /// Pairs each subschema of the shorter list with a different, compatible one of the longer
    /// list, by augmenting paths. Returns the position of a subschema that has no partner.
    fn unmatched(
        &self,
        check: &mut Comparison<'a>,
        ours: &[NodeId],
        theirs: &[NodeId],
    ) -> Option<usize> {
        let (short_count, long_count) =
            (ours.len().min(theirs.len()), ours.len().max(theirs.len()));
        let mut owners: HashMap<usize, usize> = HashMap::new();
        'subschemas: for start in 0..short_count {
            // For each partner that the search reached: who wants it, and what that one gives up.
            let mut reached: HashMap<usize, (usize, Option<usize>)> = HashMap::new();
            let mut queue = VecDeque::from([(start, None)]);
            while let Some((short, held)) = queue.pop_front() {
                for long in (short..long_count).chain(0..short) {
                    if !check.spend(1) {
                        return Some(start);
                    }
                    let (i, j) =
                        if ours.len() < theirs.len() { (short, long) } else { (long, short) };
                    if reached.contains_key(&long) || !self.accepts(check, ours[i], theirs[j]) {
                        continue;
                    }
                    reached.insert(long, (short, held));
                    if let Some(&owner) = owners.get(&long) {
                        queue.push_back((owner, Some(long)));
                        continue;
                    }
                    for partner in std::iter::successors(Some(long), |it| reached[it].1) {
                        owners.insert(partner, reached[&partner].0);
                    }
                    continue 'subschemas;
                }
            }
            return Some(start);
        }
        None
    }
}

fn combination(node: &Node) -> Option<Combination<'_>> {
    if let Node::Combination(criterion, ids) = node { Some((*criterion, ids)) } else { None }
}
