//! The messages and enums of a compiled schema, in tables that refer to each other by index.

use std::collections::{BTreeMap, HashMap};

use base64::prelude::{BASE64_STANDARD, Engine};
use prost_reflect::{FieldDescriptor, FileDescriptor, Kind, MessageDescriptor, Syntax};
pub(super) use prost_types::field_descriptor_proto::{Label, Type};
use tidelog_types::CollectTree;

/// An index into [`Model::messages`].
pub(super) type MessageId = usize;

#[derive(Debug)]
pub(crate) struct Model {
    pub(super) package: String,
    /// The messages of the schema and its imports.
    pub(super) messages: Vec<Message>,
    /// The symbols of each enum by number.
    pub(super) enums: Vec<BTreeMap<i32, String>>,
    /// The schema's top-level messages, in the order that message indexes count them.
    pub(super) roots: Vec<MessageId>,
    descriptor: Vec<u8>,
}

#[derive(Debug)]
pub(super) struct Message {
    pub(super) full_name: String,
    /// The name without the package.
    pub(super) local_name: String,
    pub(super) is_imported: bool,
    /// If so, the message has exactly the fields 1 and 2.
    pub(super) is_map_entry: bool,
    pub(super) fields: BTreeMap<u32, Field>,
    pub(super) required_count: usize,
    /// The nested messages, including the entries of maps.
    pub(super) nested: Vec<MessageId>,
    /// The nested messages without the entries of maps.
    pub(super) declared: Vec<MessageId>,
}

#[derive(Debug)]
pub(super) struct Field {
    pub(super) name: String,
    /// The position in the message's source.
    pub(super) position: usize,
    pub(super) kind: Type,
    /// The index of the message or enum, if the field has such a type.
    pub(super) target: usize,
    /// The label as it is written: plain proto3 fields and members of a oneof have none.
    pub(super) label: Option<Label>,
    pub(super) oneof: Option<String>,
}

impl Model {
    pub(super) fn new(file: &FileDescriptor, descriptor: Vec<u8>) -> Self {
        let pool = file.parent_pool();
        let messages = pool.all_messages().map(|it| it.full_name().to_owned()).zip(0..);
        let enums = pool.all_enums().map(|it| it.full_name().to_owned()).zip(0..);
        let ids: HashMap<String, usize> = messages.chain(enums).collect();
        let enums = pool.all_enums().map(|it| {
            let mut symbols = BTreeMap::new();
            for value in &it.enum_descriptor_proto().value {
                symbols.entry(value.number()).or_insert_with(|| value.name().to_owned());
            }
            symbols
        });
        Self {
            package: file.package_name().to_owned(),
            messages: pool.all_messages().map(|it| Message::new(&it, file, &ids)).collect(),
            enums: enums.collect(),
            roots: child_ids(file.package_name(), &file.file_descriptor_proto().message_type, &ids),
            descriptor,
        }
    }

    pub(crate) fn serialized(&self) -> String {
        BASE64_STANDARD.encode(&self.descriptor)
    }

    /// The field's type, if it is a message or a group.
    pub(super) fn message_of(&self, field: &Field) -> Option<&Message> {
        matches!(field.kind, Type::Message | Type::Group).then(|| &self.messages[field.target])
    }

    /// The key and the value, if the field is a map.
    pub(super) fn map_of(&self, field: &Field) -> Option<[&Field; 2]> {
        let entry = self.message_of(field).filter(|it| it.is_map_entry && field.is_repeated())?;
        Some([entry.fields.get(&1)?, entry.fields.get(&2)?])
    }
}

impl Message {
    fn new(
        message: &MessageDescriptor,
        root: &FileDescriptor,
        ids: &HashMap<String, usize>,
    ) -> Self {
        let proto = message.descriptor_proto();
        let declared = proto.field.iter().filter_map(|it| message.get_field(it.number() as u32));
        let fields: BTreeMap<_, _> = declared
            .zip(0..)
            .map(|(it, at)| (it.number(), Field::new(&it, at, ids)))
            .collect_tree();
        let full_name = message.full_name();
        let declared_types = (proto.nested_type.iter())
            .filter(|nested| !nested.options.as_ref().is_some_and(|options| options.map_entry()));
        Self {
            full_name: full_name.to_owned(),
            local_name: full_name[message.package_name().len()..]
                .trim_start_matches('.')
                .to_owned(),
            is_imported: message.parent_file().name() != root.name(),
            is_map_entry: message.is_map_entry() && fields.keys().eq(&[1, 2]),
            required_count: fields.values().filter(|it| it.is_required()).count(),
            fields,
            nested: child_ids(full_name, &proto.nested_type, ids),
            declared: child_ids(full_name, declared_types, ids),
        }
    }
}

impl Field {
    fn new(field: &FieldDescriptor, position: usize, ids: &HashMap<String, usize>) -> Self {
        let proto = field.field_descriptor_proto();
        let (kind, target) = match field.kind() {
            Kind::Message(it) if field.is_group() => (Type::Group, ids[it.full_name()]),
            Kind::Message(it) => (Type::Message, ids[it.full_name()]),
            Kind::Enum(it) => (Type::Enum, ids[it.full_name()]),
            _ => (proto.r#type(), 0),
        };
        let oneof = field.containing_oneof().filter(|_| !proto.proto3_optional());
        let is_plain = field.parent_file().syntax() == Syntax::Proto3
            && proto.label() == Label::Optional
            && !proto.proto3_optional();
        Self {
            name: field.name().to_owned(),
            position,
            kind,
            target,
            label: (!is_plain && oneof.is_none()).then(|| proto.label()),
            oneof: oneof.map(|it| it.name().to_owned()),
        }
    }

    pub(super) fn is_repeated(&self) -> bool {
        self.label == Some(Label::Repeated)
    }

    pub(super) fn is_required(&self) -> bool {
        self.label == Some(Label::Required)
    }
}

/// The name of a type in .proto source.
pub(super) fn keyword(kind: Type) -> String {
    kind.as_str_name().trim_start_matches("TYPE_").to_lowercase()
}

fn child_ids<'a>(
    scope: &str,
    children: impl IntoIterator<Item = &'a prost_types::DescriptorProto>,
    ids: &HashMap<String, usize>,
) -> Vec<MessageId> {
    let names = children.into_iter().map(|it| format!("{scope}.{}", it.name()));
    names.map(|name| ids[name.trim_start_matches('.')]).collect()
}
