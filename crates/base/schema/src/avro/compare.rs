//! The rules in the section "Schema Resolution" of the Avro specification.
//!
//! Confluent's registry ignores logical types. We refuse to replace one with another, because a
//! reader would silently take milliseconds for microseconds, or 1.25 for 12.5. Adding or removing
//! one changes no value.

use super::{Enum, Logical, Model, Record, Type, TypeId};
use crate::comparison::Comparison;
use crate::error::quote;

/// Reports why `reader` cannot read everything that `writer` can write.
pub(crate) fn compare<'a>(check: &mut Comparison<'a>, reader: &'a Model, writer: &'a Model) {
    Rules { reader, writer }.types(check, reader.root, writer.root);
}

#[derive(Clone, Copy)]
struct Rules<'a> {
    reader: &'a Model,
    writer: &'a Model,
}

impl<'a> Rules<'a> {
    fn types(self, check: &mut Comparison<'a>, reader: TypeId, writer: TypeId) {
        // Primitives are shared by many fields, and each field should be reported.
        if reader < super::PRIMITIVES.len() && writer < super::PRIMITIVES.len() {
            return self.resolve(check, reader, writer);
        }
        check.pair((reader, writer, false), &mut |check| self.resolve(check, reader, writer));
    }

    fn resolve(self, check: &mut Comparison<'a>, reader_id: TypeId, writer_id: TypeId) {
        let (reader, writer) = (&self.reader.types[reader_id], &self.writer.types[writer_id]);
        if reader.keyword() == writer.keyword() && !is_counterpart(reader, writer) {
            mismatch(check, "NAME_MISMATCH", reader, writer, "keep the name, or add an alias");
        }
        if let Some((ours, theirs)) = self.logical_conflict(reader_id, writer_id) {
            return check.fail("LOGICAL_TYPE_MISMATCH", |r, w| {
                format!(
                    "{ours} in {r} cannot read {theirs} from {w}; keep the logical type, or add a \
                     field"
                )
            });
        }
        match (reader, writer) {
            (_, Type::Union(branches)) if check.spend(branches.len()) => {
                branches.iter().for_each(|&branch| self.types(check, reader_id, branch));
            }
            (Type::Union(branches), _) => self.union(check, branches, writer_id),
            (Type::Array(reader), Type::Array(writer)) | (Type::Map(reader), Type::Map(writer)) => {
                self.types(check, *reader, *writer);
            }
            (Type::Record(_, reader), Type::Record(_, writer)) => {
                self.record(check, reader, writer)
            }
            (Type::Enum(_, reader), Type::Enum(_, writer)) => symbols(check, reader, writer),
            (Type::Fixed(_, ours), Type::Fixed(_, theirs)) if ours != theirs => {
                check.fail("FIXED_SIZE_MISMATCH", |r, w| {
                    format!("the size is {ours} in {r}, but {theirs} in {w}; keep the size")
                });
            }
            (Type::Long, Type::Int)
            | (Type::Float, Type::Int | Type::Long)
            | (Type::Double, Type::Int | Type::Long | Type::Float)
            | (Type::Bytes, Type::String)
            | (Type::String, Type::Bytes) => {}
            _ if reader.keyword() == writer.keyword() => {}
            _ => mismatch(check, "TYPE_MISMATCH", reader, writer, "keep the type, or add a field"),
        }
    }

    fn union(self, check: &mut Comparison<'a>, branches: &[TypeId], writer_id: TypeId) {
        if !check.spend(branches.len()) {
            return;
        }
        let writer = &self.writer.types[writer_id];
        // A reader takes the branch of the writer's own type, even if another one would fit.
        let own = branches.iter().find(|&&id| is_counterpart(&self.reader.types[id], writer));
        if let Some(&own) = own.filter(|_| writer.name().is_none())
            && self.logical_conflict(own, writer_id).is_some()
        {
            return self.types(check, own, writer_id);
        }
        let mut counterpart = None;
        for &branch in branches {
            let reader = &self.reader.types[branch];
            if is_counterpart(reader, writer) {
                counterpart = Some(branch);
            } else if reader.name().is_some() {
                continue;
            }
            if check.holds(|check| self.types(check, branch, writer_id)) {
                return;
            }
        }
        // The branch of the same name shows which nested field is the cause.
        if let Some(branch) = counterpart {
            self.types(check, branch, writer_id);
        }
        let advice = check.advice("keep a branch that can", "undo the change to that branch");
        check.fail("MISSING_UNION_BRANCH", |r, w| {
            format!("no union branch in {r} can read {} from {w}; {advice}", writer.describe())
        });
    }

    fn logical_conflict(self, reader: TypeId, writer: TypeId) -> Option<(Logical, Logical)> {
        let ours = *self.reader.logical.get(&reader)?;
        let theirs = *self.writer.logical.get(&writer)?;
        (!ours.reads(theirs)).then_some((ours, theirs))
    }

    fn record(self, check: &mut Comparison<'a>, reader: &'a Record, writer: &Record) {
        for field in &reader.fields {
            if !check.spend(1 + field.aliases.len()) {
                return;
            }
            let mut names = std::iter::once(&field.name).chain(&field.aliases);
            let written = names.find_map(|name| writer.types_by_name.get(name));
            check.at(&field.name, |check| match written {
                Some(&written) => self.types(check, field.type_id, written),
                None if field.default.is_some() => {}
                None => {
                    let advice = check.advice("give the field a default", "keep the field");
                    check.fail("READER_FIELD_MISSING_DEFAULT_VALUE", |r, w| {
                        format!("the field has no default in {r} and is missing in {w}; {advice}")
                    });
                }
            });
        }
    }
}

/// Whether two types are of the same kind and, if they are named, have matching names.
fn is_counterpart(reader: &Type, writer: &Type) -> bool {
    reader.keyword() == writer.keyword()
        && reader.name().zip(writer.name()).is_none_or(|(reader, writer)| reader.reads(writer))
}

fn symbols(check: &mut Comparison<'_>, reader: &Enum, writer: &Enum) {
    if reader.has_default || !check.spend(writer.symbols.len()) {
        return;
    }
    if let Some(symbol) = writer.symbols.iter().find(|it| !reader.known.contains(*it)) {
        let advice = check.advice(
            "keep the symbol, or give the enum a default",
            "first register a version that gives the enum a default",
        );
        check.fail("MISSING_ENUM_SYMBOLS", |r, w| {
            format!("symbol {} of {w} is missing in {r}; {advice}", quote(symbol))
        });
    }
}

fn mismatch(
    check: &mut Comparison<'_>,
    rule: &'static str,
    reader: &Type,
    writer: &Type,
    advice: &str,
) {
    check.fail(rule, |r, w| {
        format!("{} in {r} cannot read {} from {w}; {advice}", reader.describe(), writer.describe())
    });
}
