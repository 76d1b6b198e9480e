//! Whether a reader's JSON Schema accepts what a writer's allows, by Confluent's rules.
//!
//! Confluent's registry ignores changes to `if`, `contains`, `propertyNames` and
//! `patternProperties`. We refuse those that we cannot show to be safe.

use std::collections::BTreeSet;

use super::{Kind, Model, Node, NodeId, Pattern, Typed};
use crate::comparison::Comparison;
use crate::error::quote;
use crate::json::Number;

pub(crate) fn compare<'a>(check: &mut Comparison<'a>, reader: &'a Model, writer: &'a Model) {
    Rules { reader, writer, is_swapped: false }.nodes(check, reader.root, writer.root);
}

#[derive(Clone, Copy)]
pub(super) struct Rules<'a> {
    pub(super) reader: &'a Model,
    pub(super) writer: &'a Model,
    is_swapped: bool,
}

impl<'a> Rules<'a> {
    pub(super) fn nodes(&self, check: &mut Comparison<'a>, reader: NodeId, writer: NodeId) {
        let (reader, writer) = (self.reader.resolve(reader), self.writer.resolve(writer));
        check.pair((reader, writer, self.is_swapped), &mut |it| self.apply(it, reader, writer));
    }

    pub(super) fn accepts(
        &self,
        check: &mut Comparison<'a>,
        reader: NodeId,
        writer: NodeId,
    ) -> bool {
        check.holds(|check| self.nodes(check, reader, writer))
    }

    /// Whether the writer's node accepts what the reader's allows.
    fn narrows(&self, check: &mut Comparison<'a>, reader: NodeId, writer: NodeId) -> bool {
        let swapped =
            Self { reader: self.writer, writer: self.reader, is_swapped: !self.is_swapped };
        swapped.accepts(check, writer, reader)
    }

    pub(super) fn equals(
        &self,
        check: &mut Comparison<'a>,
        reader: NodeId,
        writer: NodeId,
    ) -> bool {
        self.accepts(check, reader, writer) && self.narrows(check, reader, writer)
    }

    fn apply(&self, check: &mut Comparison<'a>, reader: NodeId, writer: NodeId) {
        match (self.reader.node(reader), self.writer.node(writer)) {
            (Node::Any, _) | (_, Node::Never) => {}
            (Node::Unevaluated { .. }, _) => self.unevaluated(check, reader, writer),
            (_, Node::Unevaluated { inner, .. }) => self.nodes(check, reader, *inner),
            (Node::Combination(..), _) | (_, Node::Combination(..)) => {
                self.combinations(check, reader, writer);
            }
            (Node::Typed(reader), Node::Typed(writer)) => self.typed(check, reader, writer),
            (Node::Enum(reader), Node::Enum(writer)) => enumeration(check, reader, writer),
            (Node::Not(reader), Node::Not(writer)) => {
                if !self.narrows(check, *reader, *writer) {
                    stricter(check, "NOT_TYPE_EXTENDED", "not");
                }
            }
            (Node::Conditional(reader), Node::Conditional(writer)) => {
                if !self.equals(check, reader[0], writer[0]) {
                    return undecidable(check, "if");
                }
                self.nodes(check, reader[1], writer[1]);
                self.nodes(check, reader[2], writer[2]);
            }
            (reader, writer) => type_changed(check, "TYPE_CHANGED", name(reader), name(writer)),
        }
    }

    /// What is unevaluated depends on all other keywords, so those must not change.
    fn unevaluated(&self, check: &mut Comparison<'a>, reader: NodeId, writer: NodeId) {
        let parts = |model: &Model, id| match *model.node(id) {
            Node::Unevaluated { inner, properties, items } => {
                [inner, properties.unwrap_or(super::ANY), items.unwrap_or(super::ANY)]
            }
            _ => [id, super::ANY, super::ANY],
        };
        let (reader, writer) = (parts(self.reader, reader), parts(self.writer, writer));
        if !self.equals(check, reader[0], writer[0]) {
            return undecidable(check, "unevaluatedProperties or unevaluatedItems");
        }
        if !self.accepts(check, reader[1], writer[1]) {
            stricter(check, "UNEVALUATED_PROPERTIES_NARROWED", "unevaluatedProperties");
        }
        if !self.accepts(check, reader[2], writer[2]) {
            stricter(check, "UNEVALUATED_ITEMS_NARROWED", "unevaluatedItems");
        }
    }

    fn typed(&self, check: &mut Comparison<'a>, reader: &'a Typed, writer: &'a Typed) {
        match (&reader.kind, &writer.kind) {
            (Kind::Null, Kind::Null) | (Kind::Boolean, Kind::Boolean) => {}
            (Kind::Number { is_integer: true, .. }, Kind::Number { is_integer: false, .. }) => {
                type_changed(check, "TYPE_NARROWED", "integer", "number");
            }
            (Kind::Number { multiple_of: ours, .. }, Kind::Number { multiple_of: theirs, .. }) => {
                multiple_of(check, *ours, *theirs);
            }
            (Kind::String(ours), Kind::String(theirs)) => {
                pattern(check, ours.as_deref(), theirs.as_deref());
            }
            (Kind::Array(ours), Kind::Array(theirs)) => {
                self.arrays(check, ours, theirs);
                self.contains(check, reader, ours, theirs);
            }
            (Kind::Object(ours), Kind::Object(theirs)) => self.objects(check, ours, theirs),
            (ours, theirs) => {
                return type_changed(check, "TYPE_CHANGED", ours.name(), theirs.name());
            }
        }
        for (limit, ours) in &reader.limits {
            match writer.limit(limit.keyword) {
                Some(theirs) if theirs == *ours || (limit.allows)(&theirs, ours) => {}
                Some(_) => stricter(check, limit.tightened, limit.keyword),
                None => stricter(check, limit.added, limit.keyword),
            }
        }
    }
}

/// Reports that a keyword of the reader refuses values that the writer allows.
pub(super) fn stricter(check: &mut Comparison<'_>, rule: &'static str, keyword: &str) {
    let advice = check.advice("do not add or tighten it", "do not remove or relax it");
    check.fail(rule, |r, w| {
        format!("\"{keyword}\" in {r} refuses values that {w} allows; {advice}")
    });
}

pub(super) fn undecidable(check: &mut Comparison<'_>, keyword: &str) {
    check.fail("UNDECIDABLE_CHANGE", |r, w| {
        format!("cannot prove that {keyword} in {r} accepts what {w} allows; undo the change")
    });
}

pub(super) fn type_changed(
    check: &mut Comparison<'_>,
    rule: &'static str,
    ours: &str,
    theirs: &str,
) {
    check.fail(rule, |r, w| {
        format!("{r} expects {ours}, but {w} allows {theirs}; keep the type, or add a property")
    });
}

pub(super) fn name(node: &Node) -> &'static str {
    match node {
        Node::Any => "any value",
        Node::Never => "no value",
        Node::Typed(typed) => typed.kind.name(),
        Node::Enum(_) => "an enum",
        _ => "a combination of schemas",
    }
}

fn enumeration(check: &mut Comparison<'_>, reader: &BTreeSet<String>, writer: &BTreeSet<String>) {
    if check.spend(writer.len())
        && check.spend(writer.iter().map(|it| it.len() / 256).sum())
        && let Some(value) = writer.iter().find(|it| !reader.contains(*it))
    {
        let is_subset = reader.is_subset(writer);
        let advice = check.advice("keep the value", "do not add the value");
        check.fail(if is_subset { "ENUM_ARRAY_NARROWED" } else { "ENUM_ARRAY_CHANGED" }, |r, w| {
            format!("{w} allows {}, but {r} does not; {advice}", quote(value.trim_matches('"')))
        });
    }
}

fn multiple_of(check: &mut Comparison<'_>, reader: Option<Number>, writer: Option<Number>) {
    let rule = match (reader, writer) {
        (None, _) => return,
        (Some(_), None) => "MULTIPLE_OF_ADDED",
        (Some(ours), Some(theirs)) if theirs.is_multiple_of(ours) => return,
        (Some(ours), Some(theirs)) if ours.is_multiple_of(theirs) => "MULTIPLE_OF_EXPANDED",
        _ => "MULTIPLE_OF_CHANGED",
    };
    stricter(check, rule, "multipleOf");
}

fn pattern(check: &mut Comparison<'_>, reader: Option<&Pattern>, writer: Option<&Pattern>) {
    match (reader.map(Pattern::source), writer.map(Pattern::source)) {
        (Some(_), None) => stricter(check, "PATTERN_ADDED", "pattern"),
        (Some(ours), Some(theirs)) if ours != theirs => check.fail("PATTERN_CHANGED", |r, w| {
            format!("the pattern in {r} may refuse strings that {w} allows; keep the pattern")
        }),
        _ => {}
    }
}
