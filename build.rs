//! Compiles the `.proto` files under `src/proto/defs` with protox, so that a build needs no
//! `protoc`. Byte fields become `bytes::Bytes`, so decoding copies no keys or values. It also
//! generates the JSON gateway's descriptor tables.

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
    let dir = "src/proto/defs";
    let files = [
        "rpc.proto",
        "lock.proto",
        "election.proto",
        "internal.proto",
        "health.proto",
        "peer.proto",
        "revocation.proto",
        "watchers.proto",
        "members.proto",
        "enrol.proto",
        "kms.proto",
        "archive.proto",
        "load.proto",
    ];
    // These messages contain secrets; `src/proto/secrets.rs` implements `Debug` without them.
    let secret = [
        "authpb.User",
        "etcdserverpb.AuthenticateRequest",
        "etcdserverpb.AuthUserAddRequest",
        "etcdserverpb.AuthUserChangePasswordRequest",
        "etcdserverpb.AuthenticateResponse",
        "internal.Authenticate",
        "enrol.Token",
        "enrol.Credential",
        "enrol.CaFile",
        "enrol.EnrolRequest",
        "v2.EncryptRequest",
        "v2.DecryptResponse",
    ];
    println!("cargo:rerun-if-changed={dir}");
    let descriptors = protox::compile(files, [dir])?;
    let schema = gateway_schema(&DescriptorPool::from_file_descriptor_set(descriptors.clone())?)?;
    std::fs::write(PathBuf::from(std::env::var("OUT_DIR")?).join("gateway_schema.rs"), schema)?;
    tonic_prost_build::configure()
        .bytes(".")
        .skip_debug(secret)
        .emit_rerun_if_changed(false)
        .compile_fds(descriptors)?;
    Ok(())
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
