//! Compiles the `.proto` files under `defs` with protox, so that a build needs no `protoc`. Byte
//! fields become `bytes::Bytes`, so decoding copies no keys or values.
//!
//! The generated code is not committed, because it could drift from the definitions.

use std::error::Error;

fn main() -> Result<(), Box<dyn Error>> {
    let dir = "defs";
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
    // These messages contain secrets; `secrets.rs` implements `Debug` without them.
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
    tonic_prost_build::configure()
        .bytes(".")
        .skip_debug(secret)
        .emit_rerun_if_changed(false)
        .compile_fds(descriptors)?;
    Ok(())
}
