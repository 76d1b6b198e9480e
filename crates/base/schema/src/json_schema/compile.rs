//! Compiles a JSON Schema into nodes.
//!
//! Subschemas wait in a queue and each is compiled once per dynamic scope, so references cause neither
//! recursion nor repeated work. Definitions that nothing refers to are not compiled.

use std::collections::{BTreeSet, HashMap, HashSet};

use tidelog_types::CollectTree;

use super::dynamic::{DynamicScopes, EMPTY_SCOPE, ScopeId};
use super::pattern::Patterns;
use super::resources::{Draft, Resources, Value, address, dynamic_anchor};
use super::{ANY, Criterion, Model, Node, NodeId};
use crate::error::quote;
use crate::json::{self, Json};
use crate::limits::DEPTH_MAX;
use crate::{Dependency, InvalidSchema};

pub(super) type Result<T> = std::result::Result<T, InvalidSchema>;

const COMBINATIONS: [(&str, Criterion); 3] =
    [("allOf", Criterion::All), ("anyOf", Criterion::Any), ("oneOf", Criterion::One)];

const REFERENCES: [&str; 3] = ["$ref", "$dynamicRef", "$recursiveRef"];

pub(crate) struct Parsed {
    pub(crate) model: Model,
    pub(crate) normalized: String,
    /// Why the schema compiled only with [`Semantics::Legacy`].
    pub(crate) flaw: Option<InvalidSchema>,
}

#[derive(Clone, Copy, PartialEq, Eq)]
pub(super) enum Semantics {
    Standard,
    /// What brokers below feature level 16 did: `regex-lite` matches all patterns, and dynamic
    /// references work like `$ref`. A schema that they registered may compile only this way.
    Legacy,
}

pub(crate) fn parse(text: &str, dependencies: &[Dependency]) -> Result<Parsed> {
    // A property takes two levels of JSON.
    let parse = |text| json::parse(text, 2 * DEPTH_MAX + 2).map_err(InvalidSchema::new);
    let root = parse(text)?;
    let mut documents = Vec::new();
    for Dependency { name, text } in dependencies {
        documents.push((name, parse(text).map_err(|it| it.within("reference", name))?));
    }
    let mut resources = Resources::default();
    resources.add("", &root)?;
    for (name, document) in &documents {
        resources.add(name, document).map_err(|it| it.within("reference", name))?;
    }
    let compile = |semantics| Compiler::new(&resources, semantics).run(&root);
    let (model, flaw) = match compile(Semantics::Standard) {
        Ok(model) => (model, None),
        Err(error) => (compile(Semantics::Legacy).map_err(|_| error.clone())?, Some(error)),
    };
    Ok(Parsed { model, normalized: root.canonical(), flaw })
}

pub(super) struct Compiler<'a> {
    pub(super) resources: &'a Resources<'a>,
    pub(super) patterns: Patterns,
    scopes: DynamicScopes<'a>,
    /// The dynamic scope inside the subschema that is being compiled.
    scope: ScopeId,
    model: Model,
    /// Keyed by the subschema's address and the scope from which it is reached.
    ids: HashMap<(usize, ScopeId), NodeId>,
    /// The node of each subschema whose compilation has started, by its address and inner scope.
    started: HashMap<(usize, ScopeId), NodeId>,
    /// The addresses in `started`.
    seen: HashSet<usize>,
    queue: Vec<Waiting<'a>>,
}

/// A subschema that waits to be compiled.
struct Waiting<'a> {
    id: NodeId,
    schema: Value<'a>,
    outer: ScopeId,
    /// What errors call it.
    name: &'a str,
}

impl<'a> Compiler<'a> {
    fn new(resources: &'a Resources<'a>, semantics: Semantics) -> Self {
        let anchors = match semantics {
            Semantics::Standard => &resources.dynamic_anchors[..],
            Semantics::Legacy => &[],
        };
        let nodes = vec![Node::Any];
        Self {
            resources,
            patterns: Patterns::new(semantics),
            scopes: DynamicScopes::new(anchors),
            scope: EMPTY_SCOPE,
            model: Model { nodes, root: ANY, defaults: BTreeSet::new(), expanded_bytes: 0 },
            ids: HashMap::new(),
            started: HashMap::new(),
            seen: HashSet::new(),
            queue: Vec::new(),
        }
    }

    fn run(mut self, root: Value<'a>) -> Result<Model> {
        self.model.root = self.enqueue(root, "#");
        while let Some(Waiting { id, schema, outer, name }) = self.queue.pop() {
            self.model.nodes[id] =
                self.node_in_scope(id, schema, outer).map_err(|it| it.within("schema", name))?;
            if schema.get("default").is_some() {
                self.model.defaults.insert(id);
            }
        }
        shorten_references(&mut self.model)?;
        Ok(Model { expanded_bytes: self.patterns.memory.bytes + self.scopes.bytes, ..self.model })
    }

    /// Returns the id that the subschema will have.
    pub(super) fn enqueue(&mut self, schema: Value<'a>, name: &'a str) -> NodeId {
        let outer = self.scope;
        if let Some(&id) = self.ids.get(&(address(schema), outer)) {
            return id;
        }
        let id = self.add(Node::Any);
        self.ids.insert((address(schema), outer), id);
        self.queue.push(Waiting { id, schema, outer, name });
        id
    }

    pub(super) fn child(&mut self, schema: Value<'a>, keyword: &'a str) -> Option<NodeId> {
        schema.get(keyword).map(|it| self.enqueue(it, keyword))
    }

    pub(super) fn combine(&mut self, criterion: Criterion, mut parts: Vec<Node>) -> Node {
        if parts.len() <= 1 {
            return parts.pop().unwrap_or(Node::Any);
        }
        Node::Combination(criterion, parts.into_iter().map(|it| self.add(it)).collect())
    }

    fn node_in_scope(&mut self, id: NodeId, schema: Value<'a>, outer: ScopeId) -> Result<Node> {
        self.scope = self.scopes.enter(outer, schema, self.resources)?;
        let first = *self.started.entry((address(schema), self.scope)).or_insert(id);
        if first != id {
            return Ok(Node::Reference(first));
        }
        if !self.seen.insert(address(schema)) {
            self.scopes.reserve(size_of::<Node>() + schema.canonical().len())?;
        }
        self.node(schema)
    }

    fn node(&mut self, schema: Value<'a>) -> Result<Node> {
        match schema {
            Json::Bool(true) => return Ok(Node::Any),
            Json::Bool(false) => return Ok(Node::Never),
            Json::Object(_) => {}
            _ => return Err(InvalidSchema::new("a schema must be an object or a boolean")),
        }
        let mut parts = self.references(schema)?;
        // Before draft 2019-09, the siblings of `$ref` are ignored.
        let is_modern = self.resources.draft(schema) >= Draft::V2019;
        if parts.is_empty() || is_modern {
            parts.extend(enumerations(schema)?);
            parts.extend(self.applicators(schema)?);
            parts.extend(self.types(schema)?);
        }
        let node = self.combine(Criterion::All, parts);
        if !is_modern || evaluates_alone(schema) {
            return Ok(node);
        }
        let properties = self.child(schema, "unevaluatedProperties");
        Ok(match (properties, self.child(schema, "unevaluatedItems")) {
            (None, None) => node,
            (_, items) => Node::Unevaluated { inner: self.add(node), properties, items },
        })
    }

    fn references(&mut self, schema: Value<'a>) -> Result<Vec<Node>> {
        let mut parts = Vec::new();
        for keyword in REFERENCES {
            let Some(url) = keyword_as(schema, keyword, "a string", Json::as_str)? else {
                continue;
            };
            let target = self.resources.resolve(schema, url).ok_or_else(|| {
                let url = quote(url);
                InvalidSchema::new(format!(
                    "{keyword} {url} not found: define it or add a reference"
                ))
            })?;
            let anchor = dynamic_anchor(keyword, url, target);
            let outermost = anchor.and_then(|name| self.scopes.outermost(self.scope, name));
            parts.push(Node::Reference(self.enqueue(outermost.unwrap_or(target), url)));
        }
        Ok(parts)
    }

    fn applicators(&mut self, schema: Value<'a>) -> Result<Vec<Node>> {
        let mut parts = Vec::new();
        for (keyword, criterion) in COMBINATIONS {
            if let Some(items) = keyword_as(schema, keyword, "an array", Json::as_array)? {
                let ids = items.iter().map(|it| self.enqueue(it, keyword)).collect();
                parts.push(Node::Combination(criterion, ids));
            }
        }
        parts.extend(self.child(schema, "not").map(Node::Not));
        if schema.get("if").is_some() {
            let ids = ["if", "then", "else"].map(|it| self.child(schema, it).unwrap_or(ANY));
            parts.push(Node::Conditional(ids));
        }
        Ok(parts)
    }

    fn add(&mut self, node: Node) -> NodeId {
        self.model.nodes.push(node);
        self.model.nodes.len() - 1
    }
}

/// Whether no subschema evaluates the same value. `unevaluatedProperties` then means the same as
/// `additionalProperties`, and likewise for items.
pub(super) fn evaluates_alone(schema: Value<'_>) -> bool {
    let others = ["allOf", "anyOf", "oneOf", "if", "dependentSchemas", "dependencies", "contains"];
    others.iter().chain(&REFERENCES).all(|keyword| schema.get(keyword).is_none())
}

/// Reads an optional keyword, and refuses it if `convert` does.
pub(super) fn keyword_as<'a, T>(
    schema: Value<'a>,
    keyword: &str,
    expected: &str,
    convert: fn(Value<'a>) -> Option<T>,
) -> Result<Option<T>> {
    let invalid = || InvalidSchema::new(format!("\"{keyword}\" must be {expected}"));
    schema.get(keyword).map(|it| convert(it).ok_or_else(invalid)).transpose()
}

fn enumerations(schema: Value<'_>) -> Result<Vec<Node>> {
    let listed = keyword_as(schema, "enum", "an array", Json::as_array)?;
    let lists = listed.into_iter().chain(schema.get("const").map(std::slice::from_ref));
    Ok(lists.map(|values| Node::Enum(values.iter().map(Json::canonical).collect_tree())).collect())
}

/// Points each reference at the end of its chain, and refuses chains that have none.
fn shorten_references(model: &mut Model) -> Result<()> {
    for id in 0..model.nodes.len() {
        let chain = std::iter::successors(Some(id), |&it| Some(model.resolve(it)));
        let end = chain.take(DEPTH_MAX).find(|&it| !matches!(model.nodes[it], Node::Reference(_)));
        let end = end.ok_or_else(|| {
            InvalidSchema::new(format!("$ref forms a cycle, or a chain of {DEPTH_MAX} or more"))
        })?;
        if end != id {
            model.nodes[id] = Node::Reference(end);
        }
    }
    Ok(())
}
