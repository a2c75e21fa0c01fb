//! Generates the tables of `mainstay_etcd_protocol::schema`: all methods and their messages.

use protox::prost_reflect::{
    DescriptorPool, EnumDescriptor, FieldDescriptor, Kind, MessageDescriptor, MethodDescriptor,
};

/// The Rust code of the tables.
pub(crate) fn tables(pool: &DescriptorPool) -> String {
    let services = pool.services();
    let methods: String =
        services.map(|service| service.methods().map(method).collect::<String>()).collect();
    let messages: String = pool.all_messages().map(message).collect();
    let enums: String = pool.all_enums().map(enumeration).collect();
    format!(
        "use crate::schema::{{Field, Kind, Message, Method}};\n\n\
         /// All methods, grouped by service.\n\
         pub static METHODS: &[Method] = &[\n{methods}];\n{messages}{enums}"
    )
}

fn method(method: MethodDescriptor) -> String {
    format!(
        "    Method {{ path: \"/{}/{}\", input: &{}, output: &{}, client_streams: {}, \
         server_streams: {} }},\n",
        method.parent_service().full_name(),
        method.name(),
        identifier(method.input().full_name()),
        identifier(method.output().full_name()),
        method.is_client_streaming(),
        method.is_server_streaming(),
    )
}

fn message(message: MessageDescriptor) -> String {
    let fields: String = message.fields().map(field).collect();
    format!("static {}: Message = Message(&[\n{fields}]);\n", identifier(message.full_name()))
}

fn field(field: FieldDescriptor) -> String {
    let kind = match field.kind() {
        Kind::Bool => "Bool".to_owned(),
        Kind::Uint32 => "Uint32".to_owned(),
        Kind::Int64 => "Int64".to_owned(),
        Kind::Uint64 => "Uint64".to_owned(),
        Kind::String => "String".to_owned(),
        Kind::Bytes => "Bytes".to_owned(),
        Kind::Enum(values) => format!("Enum({})", identifier(values.full_name())),
        Kind::Message(message) => format!("Message(&{})", identifier(message.full_name())),
        other => panic!("{} is a {other:?}; add that to schema::Kind", field.full_name()),
    };
    format!(
        "    Field {{ number: {}, name: {:?}, json_name: {:?}, kind: Kind::{kind}, repeated: {}, \
         oneof: {:?} }},\n",
        field.number(),
        field.name(),
        field.json_name(),
        field.is_list() || field.is_map(),
        field.containing_oneof().map(|oneof| oneof.name().to_owned()),
    )
}

fn enumeration(of: EnumDescriptor) -> String {
    let values: Vec<_> =
        of.values().map(|value| (value.name().to_owned(), value.number())).collect();
    format!("const {}: &[(&str, i32)] = &{values:?};\n", identifier(of.full_name()))
}

fn identifier(full_name: &str) -> String {
    full_name.replace('.', "_").to_uppercase()
}
