//! `top`: who loads the cluster, merged from the activity that each member reports.

pub(super) mod advice;
mod json;
mod panels;
mod probe;
mod screen;
mod sources;
mod summary;
mod table;
mod terminal;

use std::io::{IsTerminal, stdin, stdout};
use std::ops::RangeInclusive;
use std::time::Duration;

use bytes::Bytes;

use crate::commands::command;
use crate::global_flags::{COMMAND_TIMEOUT, WRITE_OUT};
use crate::session::{Environment, Session, block_on};
use etcd_base::args::{Flag, Parsed, Values, flags};
use etcd_command::failure::Failure;
use etcd_command::format::Format;
use etcd_command::output::show;
use etcd_command::{Arguments, Command};
use etcd_proto::load::ActivityRequest;
use sources::Sources;

// What a member accepts.
const INTERVALS: RangeInclusive<Duration> = Duration::from_millis(100)..=Duration::from_secs(60);
const DEPTHS: RangeInclusive<u32> = 1..=16;
const LIMITS: RangeInclusive<u32> = 0..=1000;
const SEPARATOR_BYTES: RangeInclusive<usize> = 1..=16;

/// Rows of a printed list without `--limit`.
const PRINTED_ROWS: usize = 10;
/// Members send more than is shown: what is busiest in the cluster need not be on any one of them.
const MIN_REQUESTED_ROWS: u32 = 100;

flags! { FLAGS;
    DEPTH: u64 = "depth", "number of levels by which keys are grouped into prefixes", default("2");
    INTERVAL: Duration = "interval", "time over which rates are measured", default("1s");
    LIMIT: u64 = "limit",
        "maximum rows per list; 0 means as many as fit the screen (10 if not interactive)";
    ONCE: bool = "once", "print one measurement and exit";
    SEPARATOR: String = "separator", "separator between the levels of a key", default("/");
}

pub(crate) static COMMAND: Command = Command {
    flags: FLAGS,
    arguments: Arguments::None,
    min_prefix: 2,
    run: Some(|_, parsed, environment| block_on(run(parsed, environment))),
    description: "Shows requests and bytes per second in the whole cluster: by client, method, prefix and key,\n\
                  with members, watchers and leases. It also shows the `etcdctl limit set` command that caps the\n\
                  busiest client. With authentication it needs the root role.\n\n\
                  Press q to quit, p to pause, s to change the sort order, and Tab to view the\n\
                  lists one at a time. With --once, with -w json or -w table, or without a\n\
                  terminal, it prints one interval and exits.",
    example: "top",
    ..command("top", "[flags]", "Shows the busiest clients, methods, prefixes and keys, live")
};

async fn run(parsed: &mut Parsed, environment: &Environment) -> Result<(), Failure> {
    let limit = number(&parsed.values, &LIMIT, &LIMITS)?;
    let request = request(&parsed.values, limit)?;
    let limit = (limit > 0).then_some(limit as usize);
    let session = Session::open(&mut parsed.values, environment).await?;
    let values = &parsed.values;
    let format = session.output.format;
    if matches!(format, Format::Fields | Format::Protobuf) {
        return Err(Failure::unsupported(values.text(&WRITE_OUT)));
    }
    let mut sources = Sources::new(&session, request, values.get(&COMMAND_TIMEOUT));
    let variable = |name: &str| environment.get(name).map_or("", String::as_str);
    let has_screen = stdin().is_terminal() && stdout().is_terminal() && variable("TERM") != "dumb";
    if has_screen && format == Format::Simple && !values.get(&ONCE) {
        let view = screen::View::new(limit, variable("NO_COLOR").is_empty());
        return terminal::run(&mut sources, view).await;
    }
    let summary = loop {
        sources.changed().await;
        let summary = sources.summary();
        if !summary.is_connecting() {
            break summary;
        }
    };
    if summary.reporting() == 0 {
        return Err(sources.failure(&summary).await);
    }
    let rows = limit.unwrap_or(PRINTED_ROWS);
    let render = if format == Format::Json { json::render } else { panels::print };
    show(render(&summary, rows).as_bytes())
}

fn request(values: &Values, limit: u32) -> Result<ActivityRequest, Failure> {
    let interval = values.get(&INTERVAL);
    let separator = values.get(&SEPARATOR);
    if !INTERVALS.contains(&interval) {
        let min = INTERVALS.start();
        let max = INTERVALS.end();
        return Err(Failure::bad_args(format!("--interval must be from {min:?} to {max:?}")));
    }
    if !SEPARATOR_BYTES.contains(&separator.len()) {
        let min = SEPARATOR_BYTES.start();
        let max = SEPARATOR_BYTES.end();
        return Err(Failure::bad_args(format!("--separator must have from {min} to {max} bytes")));
    }
    Ok(ActivityRequest {
        interval_ms: u32::try_from(interval.as_millis()).unwrap_or(u32::MAX),
        limit: limit.max(MIN_REQUESTED_ROWS),
        depth: number(values, &DEPTH, &DEPTHS)?,
        separator: Bytes::from(separator),
    })
}

fn number(values: &Values, flag: &Flag<u64>, range: &RangeInclusive<u32>) -> Result<u32, Failure> {
    u32::try_from(values.get(flag)).ok().filter(|value| range.contains(value)).ok_or_else(|| {
        let name = flag.name;
        let min = range.start();
        let max = range.end();
        Failure::bad_args(format!("--{name} must be from {min} to {max}"))
    })
}

#[cfg(test)]
mod tests;
