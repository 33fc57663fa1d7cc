//! The `etcdctl put` command.

use std::ffi::OsString;
use std::io::Read;

use bytes::Bytes;

use crate::commands::command;
use crate::commands::kv::key_range::bytes;
use crate::print::KvResponse;
use crate::session::{Environment, Session, block_on};
use etcd_base::args::{Parsed, Values, flags};
use etcd_base::types::go_formats;
use etcd_command::Command;
use etcd_command::failure::Failure;
use etcd_proto::etcdserverpb::PutRequest;

flags! { pub(super) FLAGS;
    IGNORE_LEASE: bool = "ignore-lease", "keep the key's current lease";
    IGNORE_VALUE: bool = "ignore-value", "keep the key's current value";
    LEASE: String = "lease", "lease ID (in hexadecimal) to attach to the key", default("0");
    PREV_KV: bool = "prev-kv", "print the previous key-value pair";
}

pub(crate) static COMMAND: Command = Command {
    flags: FLAGS,
    run: Some(|_, parsed, environment| block_on(put(parsed, environment))),
    example: "put /config/colour green",
    description: "Writes a key. If you omit the value, it is read from standard input, as \
                  in\n\n    etcdctl put key < file\n\n\
                  A value that begins with a dash goes after two dashes:\n\n    etcdctl put key \
                  -- -1",
    ..command(
        "put",
        "[options] <key> <value> (<value> can also be given from stdin) [flags]",
        "Puts a key into the store",
    )
};

pub(crate) const PUT_ARGUMENTS: &str =
    "put command needs 1 argument and input from stdin or 2 arguments";

async fn put(parsed: &mut Parsed, environment: &Environment) -> Result<(), Failure> {
    let request = put_request(&parsed.values, &parsed.arguments)?;
    let session = Session::open(&mut parsed.values, environment).await?;
    session.check_size(&request)?;
    let response = session.request(session.client.kv().put(request)).await?;
    session.print(&KvResponse::Put(&response))
}

pub(crate) fn put_request(values: &Values, arguments: &[OsString]) -> Result<PutRequest, Failure> {
    let Some(key) = arguments.first() else { return Err(Failure::bad_args(PUT_ARGUMENTS)) };
    let ignore_value = values.get(&IGNORE_VALUE);
    let value = match arguments.get(1) {
        Some(_) if ignore_value => {
            let text = "put command needs only 1 argument when 'ignore-value' is set";
            return Err(Failure::bad_args(text));
        }
        None if ignore_value => Bytes::new(),
        Some(value) => bytes(value),
        None => piped_value()?,
    };
    let lease = go_formats::parse_int(values.text(&LEASE), 16)
        .map_err(|why| Failure::bad_args(format!("bad lease ID ({why}), expecting ID in Hex")))?;
    Ok(PutRequest {
        key: bytes(key),
        value,
        lease,
        prev_kv: values.get(&PREV_KV),
        ignore_value,
        ignore_lease: values.get(&IGNORE_LEASE),
    })
}

fn piped_value() -> Result<Bytes, Failure> {
    let mut value = Vec::new();
    match std::io::stdin().lock().read_to_end(&mut value) {
        Ok(read) if read > 0 => Ok(Bytes::from(value)),
        _ => Err(Failure::bad_args(PUT_ARGUMENTS)),
    }
}
