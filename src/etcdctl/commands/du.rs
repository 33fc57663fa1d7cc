//! `du`: what takes the space.

use bytes::Bytes;
use tonic::{Code, Response, Status};

use crate::commands::command;
use crate::commands::kv::get::{CONSISTENCY, is_serializable};
use crate::commands::kv::key_range::bytes;
use crate::session::{Environment, Session, block_on};
use etcd_base::args::Parsed;
use etcd_command::Command;
use etcd_command::failure::{ExitKind, Failure};
use etcd_command::output::show;
use etcdutl::usage::flags::{self as usage_flags, DEPTH, LIMIT, SEPARATOR};
use etcdutl::usage::print::Style;

pub(crate) static COMMAND: Command = Command {
    flags: &[CONSISTENCY.spec, DEPTH.spec, LIMIT.spec, SEPARATOR.spec],
    min_prefix: 2,
    run: Some(|_, parsed, environment| block_on(run(parsed, environment))),
    description: "Shows keys and bytes by prefix, largest first, then the largest keys and those \
                  with the most\n\
                  revisions. LIVE counts the keys and their current values. HISTORY counts older \
                  revisions and\n\
                  deleted keys, which `etcdctl compaction` removes. Only keys that you may read \
                  are counted.\n\n\
                  Without --depth and --limit, the text output shows only the largest entries.",
    example: "du /registry/ --depth=1",
    ..command("du", "[prefix] [flags]", "Shows space usage by prefix, and the largest keys")
};

const NOT_SERVED: &str = "this server cannot report its space by prefix: it is a Go etcd. \
    Run `etcdctl snapshot save FILE`, then `etcdutl du FILE`";

async fn run(parsed: &mut Parsed, environment: &Environment) -> Result<(), Failure> {
    let mut request = usage_flags::request(&parsed.values, optional_prefix(parsed, "du")?)?;
    request.serializable = is_serializable(&parsed.values)?;
    let session = Session::open(&mut parsed.values, environment).await?;
    let style = Style::new(session.output.format, session.output.hex)?;
    let response = if_served(&session, session.client.load().usage(request)).await?;
    let response = response.ok_or_else(|| Failure::new(ExitKind::Error, NOT_SERVED))?;
    show(style.usage(&response, usage_flags::is_brief(&parsed.values)).as_bytes())
}

pub(super) fn optional_prefix(parsed: &Parsed, command: &str) -> Result<Bytes, Failure> {
    match parsed.arguments.as_slice() {
        [] => Ok(Bytes::new()),
        [prefix] => Ok(bytes(prefix)),
        _ => Err(Failure::bad_args(format!("{command} takes at most one prefix"))),
    }
}

/// Makes a call; `None` if the server does not have the method.
pub(super) async fn if_served<T>(
    session: &Session,
    call: impl Future<Output = Result<Response<T>, Status>>,
) -> Result<Option<T>, Failure> {
    let call = async {
        match call.await {
            Err(status) if status.code() == Code::Unimplemented => Ok(Response::new(None)),
            result => result.map(|response| response.map(Some)),
        }
    };
    session.request(call).await
}
