//! Whether two Protobuf schemas are compatible on the wire, by Confluent's rules.
//!
//! Messages are matched by name and fields by number. Field names, enum symbols and the order of
//! messages may change.

use std::collections::{BTreeMap, HashMap, HashSet};

use super::model::{Field, Message, MessageId, Model, Type, keyword};
use crate::comparison::Comparison;
use crate::error::quote;

pub(crate) fn compare<'a>(check: &mut Comparison<'a>, reader: &'a Model, writer: &'a Model) {
    if reader.package != writer.package {
        check.fail("PACKAGE_CHANGED", |r, w| {
            let (ours, theirs) = (quote(&reader.package), quote(&writer.package));
            format!("the package is {ours} in {r}, but {theirs} in {w}; keep the package")
        });
    }
    let ours: HashMap<_, _> = declared(reader).collect();
    for (name, theirs) in declared(writer) {
        check.at(name, |check| match ours.get(name) {
            Some(&ours) => Rules { reader, writer }.messages(check, ours, theirs),
            None => {
                let advice = check.advice("keep the message", "put it in a schema of its own");
                check.fail("MESSAGE_REMOVED", |r, w| {
                    format!("the message is in {w}, but not in {r}; {advice}")
                });
            }
        });
    }
}

fn declared(model: &Model) -> impl Iterator<Item = (&str, MessageId)> {
    let own = model.messages.iter().zip(0..).filter(|(it, _)| !it.is_imported && !it.is_map_entry);
    own.map(|(message, id)| (message.local_name.as_str(), id))
}

#[derive(Clone, Copy)]
struct Rules<'a> {
    reader: &'a Model,
    writer: &'a Model,
}

impl<'a> Rules<'a> {
    fn messages(self, check: &mut Comparison<'a>, reader_id: MessageId, writer_id: MessageId) {
        let (reader, writer) = (&self.reader.messages[reader_id], &self.writer.messages[writer_id]);
        check.pair((reader_id, writer_id, false), &mut |check| {
            if !check.spend(reader.fields.len() + writer.fields.len()) {
                return;
            }
            for (number, ours) in &reader.fields {
                check.at(&ours.name, |check| match writer.fields.get(number) {
                    Some(theirs) => self.fields(check, ours, theirs),
                    None if ours.is_required() => required(check, "REQUIRED_FIELD_ADDED"),
                    None => {}
                });
            }
            removed_fields(check, reader, writer);
            merged_oneofs(check, reader, writer);
        });
    }

    fn fields(self, check: &mut Comparison<'a>, reader: &Field, writer: &Field) {
        match (self.reader.map_of(reader), self.writer.map_of(writer)) {
            (Some(ours), Some(theirs)) => {
                self.types(check, ours[0], theirs[0]);
                self.types(check, ours[1], theirs[1]);
            }
            (None, None) => self.types(check, reader, writer),
            _ => self.changed(check, "FIELD_KIND_CHANGED", reader, writer),
        }
    }

    fn types(self, check: &mut Comparison<'a>, reader: &Field, writer: &Field) {
        let is_same_encoding = encoding(reader.kind) == encoding(writer.kind);
        let rule = match (self.reader.message_of(reader), self.writer.message_of(writer)) {
            (Some(ours), Some(theirs)) if ours.local_name != theirs.local_name => {
                "FIELD_NAMED_TYPE_CHANGED"
            }
            (Some(ours), Some(theirs)) if is_same_encoding => {
                // The caller pairs the schemas' own messages by name and compares them. Only a
                // field leads to an imported message, so it must be compared here.
                if ours.is_imported || theirs.is_imported {
                    self.messages(check, reader.target, writer.target);
                }
                return;
            }
            (None, None) if is_same_encoding => return labels(check, reader, writer),
            (None, None) => "FIELD_SCALAR_KIND_CHANGED",
            _ => "FIELD_KIND_CHANGED",
        };
        self.changed(check, rule, reader, writer);
    }

    fn changed(self, check: &mut Comparison<'a>, rule: &'static str, ours: &Field, theirs: &Field) {
        let name = |model: &Model, field| match model.message_of(field) {
            Some(_) if model.map_of(field).is_some() => "a map".to_owned(),
            Some(message) => format!("{} {}", keyword(field.kind), quote(&message.full_name)),
            None => keyword(field.kind),
        };
        check.fail(rule, |r, w| {
            let (ours, theirs) = (name(self.reader, ours), name(self.writer, theirs));
            format!("{ours} in {r} cannot read {theirs} from {w}; use a new field number")
        });
    }
}

/// Returns the same type for all types that can read each other's encoding.
fn encoding(kind: Type) -> Type {
    match kind {
        Type::Int32 | Type::Uint32 | Type::Uint64 | Type::Bool | Type::Enum => Type::Int64,
        Type::Sint32 => Type::Sint64,
        Type::Sfixed32 => Type::Fixed32,
        Type::Sfixed64 => Type::Fixed64,
        Type::String => Type::Bytes,
        other => other,
    }
}

fn labels(check: &mut Comparison<'_>, reader: &Field, writer: &Field) {
    let is_changed = reader.label.zip(writer.label).is_some_and(|(ours, theirs)| ours != theirs);
    if is_changed && encoding(reader.kind) != Type::Bytes {
        check.fail("FIELD_NUMERIC_LABEL_CHANGED", |r, w| {
            format!("the numeric field has different labels in {r} and {w}; use a new field number")
        });
    }
}

fn required(check: &mut Comparison<'_>, rule: &'static str) {
    check.fail(rule, |_, _| {
        "only one of the schemas has this required field; add or remove only optional fields".into()
    });
}

fn removed_fields<'a>(check: &mut Comparison<'a>, reader: &Message, writer: &'a Message) {
    // A oneof may be removed as a whole, but not in part.
    let kept = writer.fields.iter().filter(|it| reader.fields.contains_key(it.0)).map(|it| it.1);
    let surviving: HashSet<_> =
        kept.chain(reader.fields.values()).flat_map(|it| &it.oneof).collect();
    for (_, field) in writer.fields.iter().filter(|it| !reader.fields.contains_key(it.0)) {
        if field.is_required() {
            check.at(&field.name, |check| required(check, "REQUIRED_FIELD_REMOVED"));
        } else if field.oneof.as_ref().is_some_and(|it| surviving.contains(it)) {
            let advice = check.advice("keep the field", "add the field outside the oneof");
            check.at(&field.name, |check| {
                check.fail("ONEOF_FIELD_REMOVED", |r, w| {
                    format!("the oneof has this field in {w}, but not in {r}; {advice}")
                });
            });
        }
    }
}

/// Refuses a oneof whose members the writer can set at the same time.
fn merged_oneofs<'a>(check: &mut Comparison<'a>, reader: &'a Message, writer: &Message) {
    let mut origins: BTreeMap<&str, (usize, HashSet<&str>)> = BTreeMap::new();
    for (number, ours) in &reader.fields {
        let (Some(oneof), Some(theirs)) = (&ours.oneof, writer.fields.get(number)) else {
            continue;
        };
        let (plain, oneofs) = origins.entry(oneof).or_default();
        *plain += usize::from(theirs.oneof.is_none());
        oneofs.extend(theirs.oneof.as_deref());
    }
    for (name, (plain, oneofs)) in origins {
        let rule = match plain {
            2.. => "MULTIPLE_FIELDS_MOVED_TO_ONEOF",
            _ if plain + oneofs.len() > 1 => "FIELD_MOVED_TO_EXISTING_ONEOF",
            _ => continue,
        };
        check.at(name, |check| {
            check.fail(rule, |r, w| {
                format!("{w} can set several fields of this oneof in {r}; do not move the fields")
            });
        });
    }
}
