//! Generates the JSON gateway's descriptor tables from the `.proto` files of the client API.

use std::collections::BTreeSet;
use std::error::Error;
use std::fmt::Write;
use std::path::PathBuf;

use protox::prost_reflect::{
    DescriptorPool, EnumValueDescriptor, FieldDescriptor, Kind, MessageDescriptor,
};

/// Packages whose services the JSON gateway offers.
const CLIENT_API: [&str; 3] = ["etcdserverpb", "v3lockpb", "v3electionpb"];

fn main() -> Result<(), Box<dyn Error>> {
    let dir = "../proto/defs";
    println!("cargo:rerun-if-changed={dir}");
    let files = ["rpc.proto", "lock.proto", "election.proto"];
    let pool = DescriptorPool::from_file_descriptor_set(protox::compile(files, [dir])?)?;
    let path = PathBuf::from(std::env::var("OUT_DIR")?).join("gateway_schema.rs");
    Ok(std::fs::write(path, gateway_schema(&pool)?)?)
}

/// The methods of the client API and the messages they take and give, as constants of the types in
/// `src/api/json_gateway/schema.rs`.
fn gateway_schema(pool: &DescriptorPool) -> Result<String, Box<dyn Error>> {
    let mut text = String::from("pub(super) static METHODS: &[Method] = &[\n");
    let mut needed = Vec::new();
    for service in pool.services().filter(|found| CLIENT_API.contains(&found.package_name())) {
        for method in service.methods() {
            let input = method.input();
            let output = method.output();
            writeln!(
                text,
                "Method {{ path: \"/{}/{}\", input: &{}, output: &{}, takes_many: {}, gives_many: {} }},",
                service.full_name(),
                method.name(),
                constant(&input),
                constant(&output),
                method.is_client_streaming(),
                method.is_server_streaming(),
            )?;
            needed.extend([input, output]);
        }
    }
    text.push_str("];\n");
    let mut written = BTreeSet::new();
    while let Some(message) = needed.pop() {
        if !written.insert(message.full_name().to_owned()) {
            continue;
        }
        writeln!(text, "static {}: Message = Message {{ fields: &[", constant(&message))?;
        for field in message.fields() {
            let kind = gateway_kind(&field)?;
            if let Kind::Message(inner) = field.kind() {
                needed.push(inner);
            }
            writeln!(
                text,
                "Field {{ number: {}, name: {:?}, json_name: {:?}, is_list: {}, choice: {:?}, kind: Kind::{kind} }},",
                field.number(),
                field.name(),
                field.json_name(),
                field.is_list(),
                field.containing_oneof().map(|choice| choice.name().to_owned()),
            )?;
        }
        text.push_str("] };\n");
    }
    Ok(text)
}

/// The type of a field, as a variant of `Kind` in `src/api/json_gateway/schema.rs`.
fn gateway_kind(field: &FieldDescriptor) -> Result<String, Box<dyn Error>> {
    let name = match field.kind() {
        Kind::Bool => "Bool",
        Kind::Int64 => "Int64",
        Kind::Uint32 => "Uint32",
        Kind::Uint64 => "Uint64",
        Kind::String => "Text",
        Kind::Bytes => "Bytes",
        Kind::Enum(names) => {
            let pair = |value: EnumValueDescriptor| (value.number(), value.name().to_owned());
            return Ok(format!("Enum(&{:?})", names.values().map(pair).collect::<Vec<_>>()));
        }
        Kind::Message(inner) => return Ok(format!("Message(&{})", constant(&inner))),
        other => return Err(format!("{}: JSON has no {other:?}", field.full_name()).into()),
    };
    Ok(name.to_owned())
}

fn constant(message: &MessageDescriptor) -> String {
    message.full_name().replace('.', "_").to_uppercase()
}
