//! Apache Avro: schemas, schema resolution and the binary encoding.

mod compare;
mod defaults;
mod logical;
mod logical_text;
mod parse;
mod read;
mod write;

use std::collections::{HashMap, HashSet};

pub(crate) use compare::compare;
use logical::Logical;
pub(crate) use parse::{Parsed, parse};
pub(crate) use read::read;
pub(crate) use write::write;

use crate::error::quote;

/// An index into [`Model::types`].
type TypeId = usize;

#[derive(Debug)]
pub(crate) struct Model {
    types: Vec<Type>,
    root: TypeId,
    /// A primitive with a logical type has its own entry in `types`.
    logical: HashMap<TypeId, Logical>,
    /// The number of fields in all records.
    field_count: usize,
}

#[derive(Debug)]
enum Type {
    Null,
    Boolean,
    Int,
    Long,
    Float,
    Double,
    Bytes,
    String,
    Array(TypeId),
    Map(TypeId),
    /// No branch is itself a union.
    Union(Vec<TypeId>),
    Fixed(Name, u64),
    Enum(Name, Enum),
    Record(Name, Record),
}

/// The primitive types, which start every model's table in this order.
const PRIMITIVES: [Type; 8] = {
    use Type::{Boolean, Bytes, Double, Float, Int, Long, Null, String};
    [Null, Boolean, Int, Long, Float, Double, Bytes, String]
};

#[derive(Clone, Debug)]
struct Name {
    full: String,
    /// Full names.
    aliases: HashSet<String>,
}

#[derive(Debug)]
struct Enum {
    symbols: Vec<String>,
    known: HashSet<String>,
    has_default: bool,
}

#[derive(Debug, Default)]
struct Record {
    fields: Vec<Field>,
    types_by_name: HashMap<String, TypeId>,
}

#[derive(Debug)]
struct Field {
    name: String,
    aliases: Vec<String>,
    type_id: TypeId,
    /// The default value as JSON.
    default: Option<String>,
}

impl Type {
    fn keyword(&self) -> &'static str {
        match self {
            Self::Null => "null",
            Self::Boolean => "boolean",
            Self::Int => "int",
            Self::Long => "long",
            Self::Float => "float",
            Self::Double => "double",
            Self::Bytes => "bytes",
            Self::String => "string",
            Self::Array(_) => "array",
            Self::Map(_) => "map",
            Self::Union(_) => "union",
            Self::Fixed(..) => "fixed",
            Self::Enum(..) => "enum",
            Self::Record(..) => "record",
        }
    }

    fn name(&self) -> Option<&Name> {
        match self {
            Self::Fixed(name, _) | Self::Enum(name, _) | Self::Record(name, _) => Some(name),
            _ => None,
        }
    }

    fn describe(&self) -> String {
        match self.name() {
            Some(name) => format!("{} {}", self.keyword(), quote(&name.full)),
            None => self.keyword().to_owned(),
        }
    }
}

impl Name {
    fn namespace(&self) -> &str {
        self.full.rsplit_once('.').map_or("", |(namespace, _)| namespace)
    }

    /// Whether a reader's type of this name can read the writer's. Namespaces may differ.
    fn reads(&self, writer: &Self) -> bool {
        self.full.rsplit('.').next() == writer.full.rsplit('.').next()
            || self.aliases.contains(&writer.full)
    }
}
