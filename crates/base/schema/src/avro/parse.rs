//! Parses an Avro schema, and normalizes its JSON in place.
//!
//! Normalization writes full names and shortens `{"type":"int"}` to `"int"`. Unlike Avro's Parsing
//! Canonical Form, it keeps every attribute.

use std::collections::{HashMap, HashSet};

use super::defaults::{self, FieldDefault};
use super::{Enum, Field, Logical, Model, Name, PRIMITIVES, Record, Type, TypeId};
use crate::error::quote;
use crate::json::{self, Json, Number};
use crate::limits::{DEPTH_MAX, NAME_BYTES_MAX};
use crate::{Dependency, InvalidSchema};

type Result<T> = std::result::Result<T, InvalidSchema>;

pub(crate) struct Parsed {
    pub(crate) model: Model,
    pub(crate) normalized: String,
    /// An invalid default. It does not affect the encoding.
    pub(crate) flaw: Option<InvalidSchema>,
}

pub(crate) fn parse(text: &str, dependencies: &[Dependency]) -> Result<Parsed> {
    let model =
        Model { types: PRIMITIVES.into(), root: 0, logical: HashMap::new(), field_count: 0 };
    let mut parser = Parser { model, names: HashMap::new(), defaults: Vec::new(), field: None };
    let mut seen = HashSet::new();
    for dependency in dependencies.iter().filter(|it| seen.insert(&it.text)) {
        parser.document(&dependency.text).map_err(|it| it.within("reference", &dependency.name))?;
    }
    // The dependencies are registered already, and this schema's author cannot change them.
    parser.defaults.clear();
    let normalized = parser.document(text)?.canonical();
    let flaw = defaults::check(&parser.model, &parser.defaults).err();
    Ok(Parsed { model: parser.model, normalized, flaw })
}

struct Parser {
    model: Model,
    names: HashMap<String, TypeId>,
    defaults: Vec<FieldDefault>,
    /// The innermost field whose type failed to parse.
    field: Option<String>,
}

impl Parser {
    fn document<'a>(&mut self, text: &'a str) -> Result<Json<'a>> {
        // A record in a union takes four levels of JSON.
        let mut json = json::parse(text, 4 * DEPTH_MAX + 4).map_err(InvalidSchema::new)?;
        self.model.root = self.schema(&mut json, "", 0).map_err(|error| match &self.field {
            Some(field) => error.within("field", field),
            None => error,
        })?;
        Ok(json)
    }

    fn schema(&mut self, json: &mut Json<'_>, namespace: &str, depth: usize) -> Result<TypeId> {
        if depth > DEPTH_MAX {
            return invalid(format!("types are nested more than {DEPTH_MAX} levels deep"));
        }
        let parsed = match json {
            Json::String(_) => return self.reference(json, namespace),
            Json::Array(branches) => self.union(branches, namespace, depth)?,
            _ => match string(json, "type")? {
                "record" | "error" => return self.record(json, namespace, depth),
                "enum" => Type::Enum(define_name(json, namespace)?, enumeration(json)?),
                "fixed" => Type::Fixed(define_name(json, namespace)?, size(json)?),
                "array" => {
                    Type::Array(self.schema(member(json, "items")?, namespace, depth + 1)?)
                }
                "map" => Type::Map(self.schema(member(json, "values")?, namespace, depth + 1)?),
                _ => {
                    let id = self.reference(member(json, "type")?, namespace)?;
                    if json.as_object().is_some_and(|members| members.len() == 1) {
                        *json = json.remove("type").unwrap_or(Json::Null);
                    }
                    match PRIMITIVES.into_iter().nth(id) {
                        Some(base) if Logical::of(json, &base).is_some() => base,
                        _ => return Ok(id),
                    }
                }
            },
        };
        let logical = Logical::of(json, &parsed);
        let id = self.add(parsed)?;
        self.model.logical.extend(logical.map(|logical| (id, logical)));
        Ok(id)
    }

    fn reference(&self, json: &mut Json<'_>, namespace: &str) -> Result<TypeId> {
        let name = json.as_str().unwrap_or_default();
        if let Some(id) = PRIMITIVES.iter().position(|it| it.keyword() == name) {
            return Ok(id);
        }
        let found = self.names.get_key_value(&qualify(name, namespace)?);
        let Some((full, &id)) = found.or_else(|| self.names.get_key_value(name)) else {
            return invalid(format!("unknown type {}: define it or add a reference", quote(name)));
        };
        *json = Json::String(full.clone().into());
        Ok(id)
    }

    fn union(&mut self, branches: &mut [Json<'_>], namespace: &str, depth: usize) -> Result<Type> {
        let mut ids = Vec::new();
        let mut seen = HashSet::new();
        for branch in branches {
            if branch.as_array().is_some() {
                return invalid("a union cannot directly contain a union".into());
            }
            let id = self.schema(branch, namespace, depth)?;
            let parsed = &self.model.types[id];
            if !seen.insert((parsed.keyword(), parsed.name().map(|_| id))) {
                return invalid(format!("a union contains {} twice", parsed.describe()));
            }
            ids.push(id);
        }
        Ok(Type::Union(ids))
    }

    fn record(&mut self, json: &mut Json<'_>, namespace: &str, depth: usize) -> Result<TypeId> {
        let name = define_name(json, namespace)?;
        // The name is defined first, because fields may refer to their own record.
        let id = self.add(Type::Record(name.clone(), Record::default()))?;
        let Some(Json::Array(fields)) = json.get_mut("fields") else {
            return invalid(format!("record {} needs an array \"fields\"", quote(&name.full)));
        };
        let mut record = Record::default();
        for field in fields {
            let field = self.field(field, name.namespace(), depth + 1)?;
            if record.types_by_name.insert(field.name.clone(), field.type_id).is_some() {
                return invalid(format!("field {} is defined twice", quote(&field.name)));
            }
            record.fields.push(field);
        }
        self.model.field_count += record.fields.len();
        self.model.types[id] = Type::Record(name, record);
        Ok(id)
    }

    fn field(&mut self, json: &mut Json<'_>, namespace: &str, depth: usize) -> Result<Field> {
        let name = string(json, "name")?.to_owned();
        check_identifier(&name)?;
        let type_id = member(json, "type").and_then(|it| self.schema(it, namespace, depth));
        let type_id = type_id.inspect_err(|_| {
            self.field.get_or_insert_with(|| name.clone());
        })?;
        let default = json.get("default").map(Json::canonical);

        self.defaults.extend(default.clone().map(|text| FieldDefault {
            field: name.clone(),
            type_id,
            text,
        }));
        Ok(Field { name, aliases: aliases(json)?, type_id, default })
    }

    fn add(&mut self, parsed: Type) -> Result<TypeId> {
        let id = self.model.types.len();
        if let Some(name) = parsed.name()
            && self.names.insert(name.full.clone(), id).is_some()
        {
            return invalid(format!("type {} is defined twice", quote(&name.full)));
        }
        self.model.types.push(parsed);
        Ok(id)
    }
}

/// Reads the name of a named type, and replaces it and its namespace with the full name.
fn define_name(json: &mut Json<'_>, enclosing: &str) -> Result<Name> {
    let namespace = json.remove("namespace");
    let namespace = namespace.as_ref().and_then(Json::as_str).unwrap_or(enclosing);
    let full = qualify(string(json, "name")?, namespace)?;
    check_identifier(full.rsplit('.').next().unwrap_or_default())?;
    if PRIMITIVES.iter().any(|it| it.keyword() == full) {
        return invalid(format!("the primitive type {full} cannot be redefined"));
    }
    *member(json, "name")? = Json::String(full.clone().into());
    let mut name = Name { full, aliases: HashSet::new() };
    for alias in aliases(json)? {
        name.aliases.insert(qualify(&alias, name.namespace())?);
    }
    Ok(name)
}

fn enumeration(json: &Json<'_>) -> Result<Enum> {
    let Some(symbols) = json.get("symbols").and_then(Json::to_strings) else {
        return invalid("an enum needs an array of strings \"symbols\"".into());
    };
    let mut known = HashSet::new();
    for symbol in &symbols {
        check_identifier(symbol)?;
        if !known.insert(symbol.clone()) {
            return invalid(format!("symbol {} is defined twice", quote(symbol)));
        }
    }
    let default = json.get("default").and_then(Json::as_str);
    if let Some(default) = default.filter(|it| !known.contains(*it)) {
        return invalid(format!("the enum's default {} is not a symbol", quote(default)));
    }
    Ok(Enum { symbols, known, has_default: default.is_some() })
}

fn size(json: &Json<'_>) -> Result<u64> {
    match json.get("size").and_then(Json::as_number) {
        Some(Number::Integer(size @ 0..=0x7fff_ffff)) => Ok(size as u64),
        _ => invalid("a fixed type needs a \"size\" from 0 to 2147483647".into()),
    }
}

fn aliases(json: &Json<'_>) -> Result<Vec<String>> {
    let aliases = json.get("aliases").map_or(Some(Vec::new()), Json::to_strings);
    aliases.ok_or_else(|| InvalidSchema::new("\"aliases\" must be an array of strings"))
}

fn qualify(name: &str, namespace: &str) -> Result<String> {
    let full = if name.contains('.') || namespace.is_empty() {
        name.trim_start_matches('.').to_owned()
    } else {
        format!("{namespace}.{name}")
    };
    if full.len() > NAME_BYTES_MAX {
        return invalid(format!("name {} is longer than {NAME_BYTES_MAX} bytes", quote(&full)));
    }
    Ok(full)
}

fn check_identifier(name: &str) -> Result<()> {
    if name.len() <= NAME_BYTES_MAX
        && name.starts_with(|it: char| it.is_alphabetic() || it == '_')
        && name.chars().all(|it| it.is_alphanumeric() || it == '_')
    {
        return Ok(());
    }
    invalid(format!(
        "invalid name {}: use up to {NAME_BYTES_MAX} letters, digits and underscores, and do not \
         start with a digit",
        quote(name)
    ))
}

fn member<'j, 'a>(json: &'j mut Json<'a>, key: &str) -> Result<&'j mut Json<'a>> {
    json.get_mut(key).ok_or_else(|| InvalidSchema::new(format!("\"{key}\" is missing")))
}

fn string<'j>(json: &'j Json<'_>, key: &str) -> Result<&'j str> {
    let found = json.get(key).and_then(Json::as_str);
    found.ok_or_else(|| InvalidSchema::new(format!("expected an object with a string \"{key}\"")))
}

fn invalid<T>(cause: String) -> Result<T> {
    Err(InvalidSchema::new(cause))
}
