//! Compiles `type` and the keywords that apply to one type of value.

use std::collections::{BTreeMap, BTreeSet};

use tidelog_types::{CollectTree, Tree};

use super::compile::{Compiler, Result, evaluates_alone, keyword_as};
use super::resources::{Draft, Value};
use super::{Array, Criterion, Kind, LIMITS, Limit, Node, NodeId, Object, Typed};
use crate::InvalidSchema;
use crate::error::quote;
use crate::json::{Json, Member, Number};

/// The keywords besides [`LIMITS`] that constrain each type.
const KEYWORDS: [(&str, &str); 4] = [
    ("number", "multipleOf"),
    ("string", "pattern"),
    ("array", "items prefixItems additionalItems unevaluatedItems contains uniqueItems"),
    (
        "object",
        "properties patternProperties additionalProperties unevaluatedProperties propertyNames \
         required dependencies dependentRequired dependentSchemas",
    ),
];

impl<'a> Compiler<'a> {
    /// Returns the nodes that must all pass.
    pub(super) fn types(&mut self, schema: Value<'a>) -> Result<Vec<Node>> {
        let declared = keyword_as(schema, "type", "a type or an array of types", |it| {
            let names = it.as_str().map(|name| vec![name.to_owned()]).or_else(|| it.to_strings());
            names.filter(|names| !names.is_empty()).map(BTreeSet::from_iter)
        })?;
        if let Some(names) = declared {
            let nodes = names.iter().map(|name| self.typed(schema, name, true));
            let nodes = nodes.collect::<Result<_>>()?;
            return Ok(vec![self.combine(Criterion::Any, nodes)]);
        }
        let implied = KEYWORDS.iter().filter(|(name, keywords)| {
            let limits = LIMITS.iter().filter(|it| it.kind == *name).map(|it| it.keyword);
            keywords.split(' ').chain(limits).any(|it| schema.get(it).is_some())
        });
        implied.map(|(name, _)| self.typed(schema, name, false)).collect()
    }

    fn typed(&mut self, schema: Value<'a>, name: &str, is_declared: bool) -> Result<Node> {
        let kind = match name {
            "null" => Kind::Null,
            "boolean" => Kind::Boolean,
            "integer" | "number" => Kind::Number {
                is_integer: name == "integer",
                multiple_of: keyword_as(schema, "multipleOf", "a positive number", |it| {
                    it.as_number().filter(|&number| number > Number::Integer(0))
                })?,
            },
            "string" => {
                let source = keyword_as(schema, "pattern", "a string", Json::as_str)?;
                Kind::String(source.map(|it| self.patterns.compile(it)).transpose()?)
            }
            "array" => Kind::Array(self.array(schema)?),
            "object" => Kind::Object(self.object(schema)?),
            _ => return Err(InvalidSchema::new(format!("unknown type {}", quote(name)))),
        };
        let limits = limits(schema, if name == "integer" { "number" } else { name })?;
        Ok(Node::Typed(Box::new(Typed { kind, is_declared, limits })))
    }

    fn array(&mut self, schema: Value<'a>) -> Result<Array> {
        let (prefix, rest) = match schema.get("items") {
            Some(Json::Array(prefix)) => (Some(&prefix[..]), "additionalItems"),
            _ if self.resources.draft(schema) < Draft::V2020 => (None, "items"),
            _ => (keyword_as(schema, "prefixItems", "an array", Json::as_array)?, "items"),
        };
        Ok(Array {
            prefix: prefix.into_iter().flatten().map(|it| self.enqueue(it, "items")).collect(),
            rest: self.child(schema, rest).or_else(|| self.unevaluated(schema, "unevaluatedItems")),
            contains: self.child(schema, "contains"),
            is_unique: matches!(schema.get("uniqueItems"), Some(Json::Bool(true))),
        })
    }

    fn object(&mut self, schema: Value<'a>) -> Result<Object> {
        let required = keyword_as(schema, "required", "an array of strings", Json::to_strings)?;
        let additional = self.child(schema, "additionalProperties");
        let mut object = Object {
            properties: BTreeMap::new(),
            patterns: Vec::new(),
            additional: additional.or_else(|| self.unevaluated(schema, "unevaluatedProperties")),
            names: self.child(schema, "propertyNames"),
            required: required.into_iter().flatten().collect_tree(),
            dependent_required: BTreeMap::new(),
            dependent_schemas: BTreeMap::new(),
        };
        for (name, value) in members(schema, "properties")? {
            object.properties.insert(name.to_string(), self.enqueue(value, name));
        }
        for (source, value) in members(schema, "patternProperties")? {
            object.patterns.push((self.patterns.compile(source)?, self.enqueue(value, source)));
        }
        let count = if self.resources.draft(schema) >= Draft::V2019 { 3 } else { 1 };
        for keyword in &["dependencies", "dependentRequired", "dependentSchemas"][..count] {
            for (name, value) in members(schema, keyword)? {
                if let Some(names) = value.to_strings() {
                    object.dependent_required.insert(name.to_string(), BTreeSet::from_items(names));
                } else {
                    object.dependent_schemas.insert(name.to_string(), self.enqueue(value, name));
                }
            }
        }
        Ok(object)
    }

    fn unevaluated(&mut self, schema: Value<'a>, keyword: &'a str) -> Option<NodeId> {
        let applies = self.resources.draft(schema) >= Draft::V2019 && evaluates_alone(schema);
        if applies { self.child(schema, keyword) } else { None }
    }
}

fn limits(schema: Value<'_>, kind: &str) -> Result<Vec<(&'static Limit, Number)>> {
    let mut limits = Vec::new();
    let is_set = |keyword| matches!(schema.get(keyword), Some(Json::Bool(true)));
    for limit in LIMITS.iter().filter(|it| it.kind == kind) {
        // In draft 4, the exclusive keywords are booleans that modify the inclusive ones.
        let keyword = match limit.keyword {
            "maximum" if is_set("exclusiveMaximum") => continue,
            "minimum" if is_set("exclusiveMinimum") => continue,
            "exclusiveMaximum" if is_set("exclusiveMaximum") => "maximum",
            "exclusiveMinimum" if is_set("exclusiveMinimum") => "minimum",
            keyword if matches!(schema.get(keyword), Some(Json::Bool(false))) => continue,
            keyword => keyword,
        };
        let bound = keyword_as(schema, keyword, "a number", Json::as_number)?;
        limits.extend(bound.map(|bound| (limit, bound)));
    }
    Ok(limits)
}

fn members<'a>(schema: Value<'a>, keyword: &str) -> Result<&'a [Member<'a>]> {
    Ok(keyword_as(schema, keyword, "an object", Json::as_object)?.unwrap_or_default())
}
