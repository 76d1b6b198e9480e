//! Resolves `$dynamicRef` and `$recursiveRef` at compile time.
//!
//! Such a reference goes to the outermost resource with a matching anchor, among those that the
//! validation has passed through (draft 2020-12, section 8.2.3.2). So its target depends on the
//! path. The compiler makes one copy of a subschema for each dynamic scope that reaches it, and
//! validation and compatibility checks then see only ordinary references.

use std::collections::{BTreeMap, HashMap};

use super::compile::Result;
use super::resources::{Resources, Value, address};
use crate::InvalidSchema;
use crate::limits::DYNAMIC_BYTES_MAX;

/// An index into [`DynamicScopes::scopes`].
pub(super) type ScopeId = usize;

/// The scope before the root schema is entered.
pub(super) const EMPTY_SCOPE: ScopeId = 0;

/// The memory that an anchor takes in a scope, besides its name.
const ANCHOR_BYTES: usize = 64;

/// The outermost subschema for each anchor name.
type Anchors<'a> = BTreeMap<&'a str, Value<'a>>;

pub(super) struct DynamicScopes<'a> {
    /// The anchors of each resource, by its address. A name that only one resource has is left out,
    /// because its target cannot vary.
    declared: HashMap<usize, Anchors<'a>>,
    scopes: Vec<Anchors<'a>>,
    /// The id of each scope, by the names and addresses of its anchors.
    ids: HashMap<Vec<(&'a str, usize)>, ScopeId>,
    /// The result of entering a resource from a scope.
    entered: HashMap<(ScopeId, usize), ScopeId>,
    /// The size of the scopes and of the copied subschemas.
    pub(super) bytes: usize,
}

impl<'a> DynamicScopes<'a> {
    /// `anchors` has the address of the resource, the name and the subschema.
    pub(super) fn new(anchors: &[(usize, &'a str, Value<'a>)]) -> Self {
        let mut counts: HashMap<&str, usize> = HashMap::new();
        for (_, name, _) in anchors {
            *counts.entry(name).or_default() += 1;
        }
        let mut declared: HashMap<usize, Anchors<'a>> = HashMap::new();
        for &(resource, name, schema) in anchors.iter().filter(|(_, name, _)| counts[name] > 1) {
            declared.entry(resource).or_default().insert(name, schema);
        }
        let scopes = vec![Anchors::new()];
        Self { declared, scopes, ids: HashMap::new(), entered: HashMap::new(), bytes: 0 }
    }

    /// The scope inside `schema`, when it is reached from `outer`.
    pub(super) fn enter(
        &mut self,
        outer: ScopeId,
        schema: Value<'a>,
        resources: &Resources<'a>,
    ) -> Result<ScopeId> {
        let declared = resources.resource(schema).and_then(|key| self.declared.get_key_value(&key));
        let Some((&resource, declared)) = declared else { return Ok(outer) };
        if let Some(&inner) = self.entered.get(&(outer, resource)) {
            return Ok(inner);
        }
        let mut anchors = declared.clone();
        anchors.extend(&self.scopes[outer]);
        self.reserve(anchors.keys().map(|name| ANCHOR_BYTES + name.len()).sum())?;
        let key = anchors.iter().map(|(&name, &target)| (name, address(target))).collect();
        let inner = *self.ids.entry(key).or_insert_with(|| {
            self.scopes.push(anchors);
            self.scopes.len() - 1
        });
        self.entered.insert((outer, resource), inner);
        Ok(inner)
    }

    pub(super) fn outermost(&self, scope: ScopeId, name: &str) -> Option<Value<'a>> {
        self.scopes[scope].get(name).copied()
    }

    /// The number of scopes can be exponential in the number of anchors.
    pub(super) fn reserve(&mut self, bytes: usize) -> Result<()> {
        self.bytes += bytes;
        if self.bytes > DYNAMIC_BYTES_MAX {
            return Err(InvalidSchema::new(format!(
                "dynamic references expand the schema by more than {DYNAMIC_BYTES_MAX} bytes: use \
                 fewer dynamic anchors"
            )));
        }
        Ok(())
    }
}
