//! `etcdctl del`: deletes a key or a range of keys.

use std::ffi::OsString;
use std::time::Duration;

use crate::commands::command;
use crate::commands::kv::key_range::{FROM_KEY, PREFIX, check_one_range, range};
use crate::global_flags::level;
use crate::print::KvResponse;
use crate::session::{Environment, Session, block_on};
use etcd_base::args::{Parsed, Values, flags};
use etcd_base::types::go_formats;
use etcd_base::types::version::Level;
use etcd_command::Command;
use etcd_command::failure::Failure;
use etcd_proto::etcdserverpb::DeleteRangeRequest;

flags! { FLAGS + [FROM_KEY, PREFIX];
    PREV_KV: bool = "prev-kv", "print the deleted key-value pairs";
    RANGE: bool = "range", "delete the range of keys [key, range_end)";
}

pub(crate) static COMMAND: Command = Command {
    flags: FLAGS,
    run: Some(|_, parsed, environment| block_on(del(parsed, environment))),
    example: "del /config/ --prefix --prev-kv",
    ..command("del", "[options] <key> [range_end] [flags]", "Deletes a key or a range of keys")
};

const DEL_ARGUMENTS: &str =
    "del command needs one argument as key and an optional argument as range_end";

const NOTICE: &str = "In etcd v3.6, the operation will be suspended for a few seconds to provide the \
                      user time to verify range.";

async fn del(parsed: &mut Parsed, environment: &Environment) -> Result<(), Failure> {
    let request = del_request(level(&parsed.values), &parsed.values, &parsed.arguments)?;
    let session = Session::open(&mut parsed.values, environment).await?;
    let response = session.request(session.client.kv().delete_range(request)).await?;
    session.print(&KvResponse::Del(&response))
}

pub(crate) fn del_request(
    level: Level,
    values: &Values,
    arguments: &[OsString],
) -> Result<DeleteRangeRequest, Failure> {
    let (Some(key), None) = (arguments.first(), arguments.get(2)) else {
        return Err(Failure::bad_args(DEL_ARGUMENTS));
    };
    check_one_range(values)?;
    let end = arguments.get(1);
    let (key, range_end) = range(values, key, end)?;
    if end.is_some() && !values.get(&RANGE) {
        warn_of_range(level, &key, &range_end);
    }
    Ok(DeleteRangeRequest { key, range_end, prev_kv: values.get(&PREV_KV) })
}

/// Warns that two arguments without `--range` delete a range. etcd 3.7 leaves time to interrupt.
fn warn_of_range(level: Level, key: &[u8], range_end: &[u8]) {
    if level == Level::V3_5 {
        return eprintln!("{NOTICE}");
    }
    eprintln!(
        "Warning: Keys between {} and {} will be deleted. Please interrupt the command within next 2 \
         seconds to cancel. You can provide `--range` flag to avoid the delay.",
        go_formats::quote(key),
        go_formats::quote(range_end)
    );
    #[expect(
        clippy::disallowed_methods,
        reason = "the delay is for the user, and no call is in flight"
    )]
    std::thread::sleep(Duration::from_secs(2));
}
