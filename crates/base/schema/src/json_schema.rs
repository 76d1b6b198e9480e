//! JSON Schema, drafts 4 to 2020-12. A schema without `$schema` is draft 7, as in Confluent's
//! registry.
//!
//! Each node of the model checks one aspect of a value. A schema with several aspects becomes an
//! `allOf` of them, and a list of types becomes an `anyOf`. Confluent's compatibility rules are
//! defined on this form.
//!
//! `format` is only an annotation.

mod compare;
mod compare_arrays;
mod compare_combinations;
mod compare_objects;
mod compile;
mod compile_types;
mod dynamic;
mod pattern;
mod resources;
mod validate;
mod validate_types;

use std::collections::{BTreeMap, BTreeSet};
use std::sync::Arc;

pub(crate) use compare::compare;
pub(crate) use compile::{Parsed, parse};
use pattern::Pattern;
pub(crate) use validate::validate;

use crate::json::Number;

/// An index into [`Model::nodes`].
type NodeId = usize;

/// The node of the schema `true`, which is also what an absent keyword means.
const ANY: NodeId = 0;

#[derive(Debug)]
pub(crate) struct Model {
    nodes: Vec<Node>,
    root: NodeId,
    /// The nodes that have a `default`.
    defaults: BTreeSet<NodeId>,
    /// An upper bound on the size of the compiled regular expressions and dynamic references.
    pub(crate) expanded_bytes: usize,
}

#[derive(Debug)]
enum Node {
    Any,
    Never,
    /// After compilation, the target is never another reference.
    Reference(NodeId),
    Typed(Box<Typed>),
    /// The canonical texts of the allowed values.
    Enum(BTreeSet<String>),
    Not(NodeId),
    Combination(Criterion, Vec<NodeId>),
    /// `if`, `then` and `else`.
    Conditional([NodeId; 3]),
    Unevaluated {
        inner: NodeId,
        properties: Option<NodeId>,
        items: Option<NodeId>,
    },
}

#[derive(Clone, Copy, Debug, PartialEq, Eq)]
enum Criterion {
    All,
    Any,
    One,
}

/// The keywords that apply to one type of value.
#[derive(Debug)]
struct Typed {
    kind: Kind,
    /// Whether `type` names the kind. Otherwise values of other types pass.
    is_declared: bool,
    limits: Vec<(&'static Limit, Number)>,
}

#[derive(Debug)]
enum Kind {
    Null,
    Boolean,
    Number { is_integer: bool, multiple_of: Option<Number> },
    String(Option<Arc<Pattern>>),
    Array(Array),
    Object(Object),
}

#[derive(Debug)]
struct Array {
    prefix: Vec<NodeId>,
    /// The schema of the items after the prefix.
    rest: Option<NodeId>,
    contains: Option<NodeId>,
    is_unique: bool,
}

#[derive(Debug)]
struct Object {
    properties: BTreeMap<String, NodeId>,
    patterns: Vec<(Arc<Pattern>, NodeId)>,
    additional: Option<NodeId>,
    names: Option<NodeId>,
    required: BTreeSet<String>,
    dependent_required: BTreeMap<String, BTreeSet<String>>,
    dependent_schemas: BTreeMap<String, NodeId>,
}

/// A keyword that bounds a number, a length or a count.
#[derive(Debug)]
struct Limit {
    keyword: &'static str,
    /// The type that the keyword applies to.
    kind: &'static str,
    allows: fn(&Number, &Number) -> bool,
    /// The compatibility rules for adding the keyword and for tightening it.
    added: &'static str,
    tightened: &'static str,
}

macro_rules! limits {
    ($($kind:literal $keyword:literal $allows:ident $rule:literal $change:literal,)*) => {
        [$(Limit {
            keyword: $keyword,
            kind: $kind,
            allows: Number::$allows,
            added: concat!($rule, "_ADDED"),
            tightened: concat!($rule, "_", $change),
        },)*]
    };
}

static LIMITS: [Limit; 12] = limits![
    "number" "maximum" le "MAXIMUM" "DECREASED",
    "number" "minimum" ge "MINIMUM" "INCREASED",
    "number" "exclusiveMaximum" lt "EXCLUSIVE_MAXIMUM" "DECREASED",
    "number" "exclusiveMinimum" gt "EXCLUSIVE_MINIMUM" "INCREASED",
    "string" "maxLength" le "MAX_LENGTH" "DECREASED",
    "string" "minLength" ge "MIN_LENGTH" "INCREASED",
    "array" "maxItems" le "MAX_ITEMS" "DECREASED",
    "array" "minItems" ge "MIN_ITEMS" "INCREASED",
    "array" "maxContains" le "MAX_CONTAINS" "DECREASED",
    "array" "minContains" ge "MIN_CONTAINS" "INCREASED",
    "object" "maxProperties" le "MAX_PROPERTIES" "DECREASED",
    "object" "minProperties" ge "MIN_PROPERTIES" "INCREASED",
];

impl Model {
    /// Follows a reference.
    fn resolve(&self, id: NodeId) -> NodeId {
        if let Node::Reference(target) = self.nodes[id] { target } else { id }
    }

    fn node(&self, id: NodeId) -> &Node {
        &self.nodes[self.resolve(id)]
    }
}

impl Typed {
    fn limit(&self, keyword: &str) -> Option<Number> {
        self.limits.iter().find(|(limit, _)| limit.keyword == keyword).map(|&(_, bound)| bound)
    }
}

impl Kind {
    fn name(&self) -> &'static str {
        match self {
            Self::Null => "null",
            Self::Boolean => "boolean",
            Self::Number { is_integer: true, .. } => "integer",
            Self::Number { .. } => "number",
            Self::String(_) => "string",
            Self::Array(_) => "array",
            Self::Object(_) => "object",
        }
    }
}
