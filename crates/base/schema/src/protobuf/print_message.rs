//! Prints a message of a descriptor as .proto source.
//!
//! A map field or a group declares a nested message at its own position. Message indexes count
//! those too, so the other nested messages are printed between the fields, in their original order.

use std::collections::HashMap;

use prost_types::field_descriptor_proto::{Label, Type};

use super::descriptor::{Element, malformed};
use super::options::{bracketed, camel_case, field_options, options};
use super::print::{Printer, Result, range};
use crate::InvalidSchema;
use crate::limits::NAME_BYTES_MAX;

/// The nested messages of the message that is being printed.
struct Nested<'a> {
    /// The full name of their parent, with a leading dot.
    scope: String,
    messages: Vec<Element<'a>>,
    positions: HashMap<&'a str, usize>,
    /// How many have been printed.
    printed: usize,
}

impl Printer {
    pub(super) fn message(&mut self, message: Element<'_>, scope: &str) -> Result {
        self.open(&format!("message {}", message.identifier("name")?))?;
        self.body(message, scope)
    }

    fn body(&mut self, message: Element<'_>, scope: &str) -> Result {
        let scope = format!("{scope}.{}", message.identifier("name")?);
        if scope.len() > NAME_BYTES_MAX + 1 {
            return Err(malformed(format!("a name is longer than {NAME_BYTES_MAX} bytes")));
        }
        let messages = message.children("nested_type");
        let positions = messages.iter().map(|it| it.text("name")).zip(0..).collect();
        let mut nested = Nested { scope, messages, positions, printed: 0 };
        self.options(message)?;
        self.fields(message, &mut nested)?;
        self.nested_until(nested.messages.len(), &mut nested)?;
        self.enums_and_extensions(message)?;
        for it in message.children("extension_range") {
            self.line(&format!("extensions {}{};", range(it, 1), bracketed(&options(it))))?;
        }
        self.reserved(message, 1)?;
        self.close()
    }

    fn fields(&mut self, message: Element<'_>, nested: &mut Nested<'_>) -> Result {
        let oneofs = message.children("oneof_decl");
        let fields = message.children("field");
        let mut members: HashMap<i32, Vec<Element<'_>>> = HashMap::new();
        for &field in &fields {
            oneof_index(field)
                .into_iter()
                .for_each(|it| members.entry(it).or_default().push(field));
        }
        for field in fields {
            let Some(index) = oneof_index(field) else {
                self.field(field, self.label(field), nested)?;
                continue;
            };
            let Some(members) = members.remove(&index) else { continue };
            let oneof = usize::try_from(index).ok().and_then(|it| oneofs.get(it));
            let oneof = *oneof.ok_or_else(|| malformed(format!("oneof {index} is missing")))?;
            if let Some(position) = members.iter().find_map(|&it| nested.declared_by(it)) {
                self.nested_until(position, nested)?;
            }
            self.open(&format!("oneof {}", oneof.identifier("name")?))?;
            self.options(oneof)?;
            members.into_iter().try_for_each(|member| self.field(member, "", nested))?;
            self.close()?;
        }
        Ok(())
    }

    fn field(&mut self, field: Element<'_>, label: &str, nested: &mut Nested<'_>) -> Result {
        let Some(position) = nested.declared_by(field) else {
            return self.plain_field(field, label);
        };
        self.nested_until(position, nested)?;
        nested.printed += 1;
        let declared = nested.messages[position];
        if let Some([key, value]) = map_entry(declared) {
            let (key, value, name) =
                (type_name(key)?, type_name(value)?, field.identifier("name")?);
            return self.line(&format!("map<{key}, {value}> {name}{};", suffix(field)?));
        }
        self.open(&format!("{label}group {}{}", declared.identifier("name")?, suffix(field)?))?;
        self.body(declared, &nested.scope)
    }

    pub(super) fn plain_field(&mut self, field: Element<'_>, label: &str) -> Result {
        let (type_name, name) = (type_name(field)?, field.identifier("name")?);
        self.line(&format!("{label}{type_name} {name}{};", suffix(field)?))
    }

    pub(super) fn label(&self, field: Element<'_>) -> &'static str {
        match field.number("label").and_then(|it| Label::try_from(it).ok()) {
            Some(Label::Repeated) => "repeated ",
            Some(Label::Required) => "required ",
            _ if self.is_proto3 && !field.flag("proto3_optional") => "",
            _ => "optional ",
        }
    }

    fn nested_until(&mut self, end: usize, nested: &mut Nested<'_>) -> Result {
        while nested.printed < end {
            self.message(nested.messages[nested.printed], &nested.scope)?;
            nested.printed += 1;
        }
        Ok(())
    }
}

impl Nested<'_> {
    /// The position of the message that a map field or a group declares, if it is still to come.
    fn declared_by(&self, field: Element<'_>) -> Option<usize> {
        let name = field.text("type_name");
        let name =
            name.strip_prefix(&self.scope).and_then(|it| it.strip_prefix('.')).unwrap_or(name);
        let position = *self.positions.get(name).filter(|&&it| it >= self.printed)?;
        let is_map = field.number("label") == Some(Label::Repeated as i32)
            && name == camel_case(&format!("_{}_entry", field.text("name")))
            && map_entry(self.messages[position]).is_some();
        (is_map || field.number("type") == Some(Type::Group as i32)).then_some(position)
    }
}

/// The key and the value, if the message is the entry of a map.
fn map_entry(message: Element<'_>) -> Option<[Element<'_>; 2]> {
    message.options().filter(|it| it.flag("map_entry") && message.list("field").len() == 2)?;
    let fields: [_; 2] = message.children("field").try_into().ok()?;
    (fields.map(|it| it.number("number")) == [Some(1), Some(2)]).then_some(fields)
}

/// The field's oneof, unless that only exists to give an `optional` field presence.
fn oneof_index(field: Element<'_>) -> Option<i32> {
    field.number("oneof_index").filter(|_| !field.flag("proto3_optional"))
}

fn type_name(field: Element<'_>) -> Result<String> {
    match field.number("type").and_then(|it| Type::try_from(it).ok()) {
        Some(Type::Group) => Err(InvalidSchema::new("a group must be a field of its own parent")),
        None | Some(Type::Message | Type::Enum) => field.identifier("type_name").map(str::to_owned),
        Some(scalar) => Ok(super::model::keyword(scalar)),
    }
}

fn suffix(field: Element<'_>) -> Result<String> {
    Ok(format!(" = {}{}", field.number("number").unwrap_or(0), bracketed(&field_options(field)?)))
}
