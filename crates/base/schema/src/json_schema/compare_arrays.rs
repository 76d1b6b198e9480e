//! The compatibility rules for arrays.

use super::compare::{Rules, stricter, undecidable};
use super::{ANY, Array, Node, Typed};
use crate::comparison::Comparison;

impl<'a> Rules<'a> {
    pub(super) fn arrays(&self, check: &mut Comparison<'a>, reader: &Array, writer: &Array) {
        let (our_rest, their_rest) = (reader.rest.unwrap_or(ANY), writer.rest.unwrap_or(ANY));
        let length = reader.prefix.len().max(writer.prefix.len());
        if !check.spend(length) {
            return;
        }
        for index in 0..length {
            let (ours, theirs) = (reader.prefix.get(index), writer.prefix.get(index));
            if let (Some(&ours), Some(&theirs)) = (ours, theirs) {
                check.at("items", |check| self.nodes(check, ours, theirs));
            } else if !self.accepts(
                check,
                *ours.unwrap_or(&our_rest),
                *theirs.unwrap_or(&their_rest),
            ) {
                let rule = match (ours, self.reader.node(our_rest), self.writer.node(their_rest)) {
                    (Some(_), _, Node::Any) => "ITEM_ADDED_TO_OPEN_CONTENT_MODEL",
                    (Some(_), ..) => "ITEM_ADDED_NOT_COVERED_BY_PARTIALLY_OPEN_CONTENT_MODEL",
                    (None, Node::Never, _) => "ITEM_REMOVED_FROM_CLOSED_CONTENT_MODEL",
                    (None, ..) => "ITEM_REMOVED_NOT_COVERED_BY_PARTIALLY_OPEN_CONTENT_MODEL",
                };
                stricter(check, rule, "items");
            }
        }
        match (self.reader.node(our_rest), self.writer.node(their_rest)) {
            (Node::Any, _) | (_, Node::Never) => {}
            (Node::Never, _) => stricter(check, "ADDITIONAL_ITEMS_REMOVED", "additionalItems"),
            (_, Node::Any) if length == 0 => stricter(check, "SCHEMA_ADDED", "items"),
            (_, Node::Any) => stricter(check, "ADDITIONAL_ITEMS_NARROWED", "additionalItems"),
            _ => check.at("items", |check| self.nodes(check, our_rest, their_rest)),
        }
        if reader.is_unique && !writer.is_unique {
            stricter(check, "UNIQUE_ITEMS_ADDED", "uniqueItems");
        }
    }

    pub(super) fn contains(
        &self,
        check: &mut Comparison<'a>,
        typed: &Typed,
        reader: &Array,
        writer: &Array,
    ) {
        let is_safe = match (reader.contains, writer.contains) {
            (None, _) => true,
            (Some(_), None) => false,
            // A wider schema matches more items, which may then exceed the maximum.
            (Some(ours), Some(theirs)) if typed.limit("maxContains").is_some() => {
                self.equals(check, ours, theirs)
            }
            (Some(ours), Some(theirs)) => self.accepts(check, ours, theirs),
        };
        if !is_safe {
            undecidable(check, "contains");
        }
    }
}
