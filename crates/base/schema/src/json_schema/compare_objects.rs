//! The compatibility rules for objects.
//!
//! An object's content model is *open* if undeclared properties may have any value, *closed* if
//! they are forbidden, and *partially open* if they must match a schema.

use super::compare::{Rules, stricter, undecidable};
use super::{ANY, Model, Node, NodeId, Object};
use crate::comparison::Comparison;

impl<'a> Rules<'a> {
    pub(super) fn objects(
        &self,
        check: &mut Comparison<'a>,
        reader: &'a Object,
        writer: &'a Object,
    ) {
        let names =
            reader.properties.keys().chain(writer.properties.keys()).chain(&reader.required);
        if !check.spend(0) || !check.spend(names.map(|it| 1 + it.len() / 256).sum()) {
            return;
        }
        for (name, &ours) in &reader.properties {
            check.at(name, |check| match writer.properties.get(name) {
                Some(&theirs) => self.nodes(check, ours, theirs),
                None => self.added(check, name, ours, writer),
            });
        }
        for (name, &theirs) in &writer.properties {
            if !reader.properties.contains_key(name) {
                check.at(name, |check| self.removed(check, name, theirs, reader));
            }
        }
        for name in reader.required.difference(&writer.required) {
            check.at(name, |check| self.required(check, name, reader, writer));
        }
        self.dependencies(check, reader, writer);
        self.undeclared(check, reader, writer);
    }

    /// Only the reader declares the property.
    fn added(&self, check: &mut Comparison<'a>, name: &str, ours: NodeId, writer: &Object) {
        let theirs = schema_of_undeclared(check, writer, name);
        if self.accepts(check, ours, theirs) {
            return;
        }
        if !is_open(self.writer, writer) {
            let rule = "PROPERTY_ADDED_NOT_COVERED_BY_PARTIALLY_OPEN_CONTENT_MODEL";
            return stricter(check, rule, "properties");
        }
        let advice = check.advice(
            "to add properties later, a subject's first version must set \
             \"additionalProperties\": false; otherwise use level FORWARD or NONE",
            "keep the property, or set \"additionalProperties\": false",
        );
        check.fail("PROPERTY_ADDED_TO_OPEN_CONTENT_MODEL", |r, w| {
            format!(
                "{w} has an open content model (additionalProperties is not false), so its data \
                 may hold this property with any value, which {r} refuses even if the property is \
                 optional; {advice}"
            )
        });
    }

    /// Only the writer declares the property.
    fn removed(&self, check: &mut Comparison<'a>, name: &str, theirs: NodeId, reader: &Object) {
        let ours = schema_of_undeclared(check, reader, name);
        if self.accepts(check, ours, theirs) {
            return;
        }
        let rule = match self.reader.node(ours) {
            Node::Never => "PROPERTY_REMOVED_FROM_CLOSED_CONTENT_MODEL",
            _ => "PROPERTY_REMOVED_NOT_COVERED_BY_PARTIALLY_OPEN_CONTENT_MODEL",
        };
        let advice = check.advice("keep the property", "do not add the property");
        check.fail(rule, |r, w| {
            format!(
                "only {w} declares the property, and additionalProperties or patternProperties \
                 in {r} refuses it; {advice}"
            )
        });
    }

    /// Only the reader requires the property.
    fn required(&self, check: &mut Comparison<'a>, name: &str, reader: &Object, writer: &Object) {
        // Confluent's rules ignore a required name that is not under `properties`.
        if reader.properties.get(name).is_none_or(|id| self.reader.defaults.contains(id)) {
            return;
        }
        let is_new = !writer.properties.contains_key(name);
        let rule = if is_new && !is_open(self.writer, writer) {
            "REQUIRED_PROPERTY_ADDED_TO_UNOPEN_CONTENT_MODEL"
        } else {
            "REQUIRED_ATTRIBUTE_ADDED"
        };
        let advice = check.advice("make it optional, or give it a default", "keep it required");
        check.fail(rule, |r, w| format!("{r} requires the property, but {w} does not; {advice}"));
    }

    fn dependencies(&self, check: &mut Comparison<'a>, reader: &'a Object, writer: &Object) {
        for (name, ours) in &reader.dependent_required {
            let rule = match writer.dependent_required.get(name) {
                _ if !check.spend(1 + ours.len()) => return,
                None => "DEPENDENCY_ARRAY_ADDED",
                Some(theirs) if ours.is_subset(theirs) => continue,
                Some(theirs) if theirs.is_subset(ours) => "DEPENDENCY_ARRAY_EXTENDED",
                Some(_) => "DEPENDENCY_ARRAY_CHANGED",
            };
            check.at(name, |check| stricter(check, rule, "dependencies"));
        }
        for (name, &ours) in &reader.dependent_schemas {
            check.spend(1);
            check.at(name, |check| match writer.dependent_schemas.get(name) {
                Some(&theirs) => self.nodes(check, ours, theirs),
                None => stricter(check, "DEPENDENCY_SCHEMA_ADDED", "dependencies"),
            });
        }
    }

    fn undeclared(&self, check: &mut Comparison<'a>, reader: &Object, writer: &Object) {
        let (ours, theirs) = (reader.additional.unwrap_or(ANY), writer.additional.unwrap_or(ANY));
        let keyword = "additionalProperties";
        match (self.reader.node(ours), self.writer.node(theirs)) {
            (Node::Any, _) | (_, Node::Never) => {}
            (Node::Never, _) => stricter(check, "ADDITIONAL_PROPERTIES_REMOVED", keyword),
            (_, Node::Any) => stricter(check, "ADDITIONAL_PROPERTIES_NARROWED", keyword),
            _ => check.at(keyword, |check| self.nodes(check, ours, theirs)),
        }
        if !self.accepts(check, reader.names.unwrap_or(ANY), writer.names.unwrap_or(ANY)) {
            undecidable(check, "propertyNames");
        }
        if !check.spend(reader.patterns.len() * writer.patterns.len()) {
            return;
        }
        // A pattern that one side lacks is compared with that side's additionalProperties.
        let find = |object: &Object, source: &str| {
            object.patterns.iter().find(|it| it.0.source() == source).map(|it| it.1)
        };
        for (pattern, _) in reader.patterns.iter().chain(&writer.patterns) {
            let ours = find(reader, pattern.source()).unwrap_or(ours);
            if !self.accepts(check, ours, find(writer, pattern.source()).unwrap_or(theirs)) {
                return undecidable(check, "patternProperties");
            }
        }
    }
}

fn is_open(model: &Model, object: &Object) -> bool {
    object.patterns.is_empty() && matches!(model.node(object.additional.unwrap_or(ANY)), Node::Any)
}

fn schema_of_undeclared(check: &mut Comparison<'_>, object: &Object, name: &str) -> NodeId {
    for (pattern, id) in &object.patterns {
        match pattern.matches(name, &mut |steps| check.spend(steps)) {
            Some(true) => return *id,
            Some(false) => {}
            // The check fails as too complex.
            None => break,
        }
    }
    object.additional.unwrap_or(ANY)
}
