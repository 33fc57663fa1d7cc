//! Descriptors of the client API, which `build.rs` generates from the `.proto` files.

pub(super) struct Method {
    /// The gRPC request path.
    pub(super) path: &'static str,
    pub(super) input: &'static Message,
    pub(super) output: &'static Message,
    /// Whether the method is client-streaming.
    pub(super) takes_many: bool,
    /// Whether the method is server-streaming.
    pub(super) gives_many: bool,
}

pub(super) struct Message {
    pub(super) fields: &'static [Field],
}

pub(super) struct Field {
    pub(super) number: u32,
    /// The field's name in the `.proto` file, which JSON responses use.
    pub(super) name: &'static str,
    /// The field's lowerCamelCase name, which JSON requests may use too.
    pub(super) json_name: &'static str,
    pub(super) is_list: bool,
    /// The `oneof` that the field belongs to.
    pub(super) choice: Option<&'static str>,
    pub(super) kind: Kind,
}

#[derive(Clone, Copy)]
pub(super) enum Kind {
    Bool,
    Int64,
    Uint32,
    Uint64,
    Text,
    Bytes,
    /// The numbers and names of an enum's values.
    Enum(&'static [(i32, &'static str)]),
    Message(&'static Message),
}

impl Message {
    /// Finds a field by either of its names.
    pub(super) fn field_named(&self, name: &str) -> Option<&'static Field> {
        self.fields.iter().find(|field| field.name == name || field.json_name == name)
    }

    pub(super) fn field(&self, number: u32) -> Option<&'static Field> {
        self.fields.iter().find(|field| field.number == number)
    }
}

include!(concat!(env!("OUT_DIR"), "/gateway_schema.rs"));
