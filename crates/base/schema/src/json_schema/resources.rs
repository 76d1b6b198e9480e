//! Finds the target of a `$ref` in a schema and its dependencies.

use std::collections::HashMap;
use std::rc::Rc;

use percent_encoding::percent_decode_str;

use crate::InvalidSchema;
use crate::error::quote;
use crate::json::Json;
use crate::limits::NAME_BYTES_MAX;

pub(super) type Value<'a> = &'a Json<'a>;

/// `"$recursiveAnchor": true` works like a `$dynamicAnchor` with this name, which no other can have.
const RECURSIVE_ANCHOR: &str = "#";

#[derive(Clone, Copy, PartialEq, Eq, PartialOrd, Ord)]
pub(super) enum Draft {
    V4,
    V7,
    V2019,
    V2020,
}

/// What a subschema inherits from the schemas that enclose it.
#[derive(Clone)]
struct Scope<'a> {
    url: Rc<str>,
    resource: Value<'a>,
    draft: Draft,
}

#[derive(Default)]
pub(super) struct Resources<'a> {
    by_url: HashMap<Rc<str>, Value<'a>>,
    /// Keyed by the address of the resource and the anchor's name.
    anchors: HashMap<(usize, &'a str), Value<'a>>,
    /// Keyed by the address of each object.
    scopes: HashMap<usize, Scope<'a>>,
    /// The address of the resource, the name and the subschema.
    pub(super) dynamic_anchors: Vec<(usize, &'a str, Value<'a>)>,
}

impl<'a> Resources<'a> {
    pub(super) fn add(&mut self, url: &str, document: Value<'a>) -> Result<(), InvalidSchema> {
        let scope = Scope { url: join("", url)?.into(), resource: document, draft: Draft::V7 };
        self.by_url.insert(scope.url.clone(), document);
        self.index(document, scope)
    }

    pub(super) fn draft(&self, schema: Value<'a>) -> Draft {
        self.scopes.get(&address(schema)).map_or(Draft::V7, |scope| scope.draft)
    }

    /// The address of the resource that contains the subschema.
    pub(super) fn resource(&self, schema: Value<'a>) -> Option<usize> {
        self.scopes.get(&address(schema)).map(|scope| address(scope.resource))
    }

    pub(super) fn resolve(&self, from: Value<'a>, reference: &str) -> Option<Value<'a>> {
        let scope = self.scopes.get(&address(from))?;
        let (url, fragment) = reference.split_once('#').unwrap_or((reference, ""));
        let find = |base| self.by_url.get(join(base, url).ok()?.as_str()).copied();
        // A registry reference is named as it is written, even if an `$id` sets another base.
        let resource = match url {
            "" => scope.resource,
            _ => match find(&scope.url).or_else(|| find("")) {
                Some(resource) => resource,
                None => {
                    return url.contains("://json-schema.org/draft").then_some(&Json::Bool(true));
                }
            },
        };
        let fragment = percent_decode_str(fragment).decode_utf8().ok()?;
        if !fragment.is_empty() && !fragment.starts_with('/') {
            return self.anchors.get(&(address(resource), &*fragment)).copied();
        }
        fragment.split('/').skip(1).try_fold(resource, |value, token| match value {
            Json::Array(items) => items.get(token.parse::<usize>().ok()?),
            _ => value.get(&token.replace("~1", "/").replace("~0", "~")),
        })
    }

    fn index(&mut self, value: Value<'a>, mut scope: Scope<'a>) -> Result<(), InvalidSchema> {
        if let Json::Array(items) = value {
            return items.iter().try_for_each(|item| self.index(item, scope.clone()));
        }
        let Json::Object(members) = value else { return Ok(()) };
        let string = |key| value.get(key).and_then(Json::as_str);
        scope.draft = string("$schema").map_or(scope.draft, draft);
        let id = string(if scope.draft == Draft::V4 { "id" } else { "$id" }).unwrap_or_default();
        let (url, anchor) = id.split_once('#').unwrap_or((id, ""));
        if !url.is_empty() {
            (scope.url, scope.resource) = (join(&scope.url, url)?.into(), value);
            self.by_url.entry(scope.url.clone()).or_insert(value);
        }
        let anchors = [Some(anchor), string("$anchor"), string("$dynamicAnchor")];
        for anchor in anchors.into_iter().flatten().filter(|it| !it.is_empty()) {
            self.anchors.insert((address(scope.resource), anchor), value);
        }
        let is_root = std::ptr::eq(value, scope.resource);
        let recursive = (is_root && is_recursive_anchor(value)).then_some(RECURSIVE_ANCHOR);
        for name in string("$dynamicAnchor").into_iter().chain(recursive) {
            self.dynamic_anchors.push((address(scope.resource), name, value));
        }
        self.scopes.insert(address(value), scope.clone());
        members.iter().try_for_each(|(_, member)| self.index(member, scope.clone()))
    }
}

/// The anchor that a reference must look up in its dynamic scope. There is one only if the static
/// `target` has that anchor too. Otherwise the reference works like `$ref`.
pub(super) fn dynamic_anchor<'a>(keyword: &str, url: &str, target: Value<'a>) -> Option<&'a str> {
    match keyword {
        "$dynamicRef" => {
            let fragment = percent_decode_str(url.split_once('#')?.1).decode_utf8().ok()?;
            target.get("$dynamicAnchor")?.as_str().filter(|&name| name == fragment)
        }
        "$recursiveRef" => is_recursive_anchor(target).then_some(RECURSIVE_ANCHOR),
        _ => None,
    }
}

fn is_recursive_anchor(schema: Value<'_>) -> bool {
    matches!(schema.get("$recursiveAnchor"), Some(Json::Bool(true)))
}

/// Identifies a subschema by its place in memory.
pub(super) fn address(value: Value<'_>) -> usize {
    std::ptr::from_ref(value).addr()
}

fn draft(url: &str) -> Draft {
    let known = [("draft-04", Draft::V4), ("2019-09", Draft::V2019), ("2020-12", Draft::V2020)];
    known.into_iter().find(|(name, _)| url.contains(name)).map_or(Draft::V7, |(_, draft)| draft)
}

/// Resolves a URL against a base (RFC 3986, section 5.2), and drops its fragment.
fn join(base: &str, url: &str) -> Result<String, InvalidSchema> {
    let url = url.split('#').next().unwrap_or_default();
    let prefix = if url.split('/').next().is_some_and(|first| first.contains(':')) {
        0
    } else if url.starts_with("//") {
        base.find("//").unwrap_or(0)
    } else if url.starts_with('/') {
        let host = base.find("//").map(|it| it + 2);
        host.map_or(0, |host| base[host..].find('/').map_or(base.len(), |it| host + it))
    } else {
        base.rfind('/').map_or(0, |it| it + 1)
    };
    if prefix + url.len() > NAME_BYTES_MAX {
        let cause = format!("URL {} is longer than {NAME_BYTES_MAX} bytes", quote(url));
        return Err(InvalidSchema::new(cause));
    }
    let joined = format!("{}{url}", &base[..prefix]);
    let mut segments: Vec<&str> = Vec::new();
    for segment in joined.split('/').filter(|&it| it != ".") {
        if segment == ".." && segments.last().is_some_and(|&last| last != "..") {
            segments.pop();
        } else {
            segments.push(segment);
        }
    }
    Ok(segments.join("/"))
}
