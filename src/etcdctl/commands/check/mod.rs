//! `etcdctl check perf` and `check datascale`: load tests that write under a dedicated key prefix.

pub(super) mod datascale;
mod latencies;
pub(super) mod perf;
mod server_memory;
mod workload;

use std::time::Duration;

use bytes::Bytes;
use tonic::Status;

use crate::commands::command;
use crate::commands::kv::key_range::open_range;
use crate::global_flags::COMMAND_TIMEOUT;
use crate::session::Session;
use etcd_base::args::{Flag, Values};
use etcd_base::tasks::Signals;
use etcd_base::types::go_formats;
use etcd_command::Command;
use etcd_command::failure::{ExitKind, Failure, describe};
use etcd_command::output::show;
use etcd_net::client::retry::is_transient;
use etcd_proto::etcdserverpb::{
    CompactionRequest, DefragmentRequest, DeleteRangeRequest, DeleteRangeResponse, RangeRequest,
};

const LOAD: Flag<String> =
    Flag::new("load", "workload: s (small), m (medium), l (large) or xl (xLarge)").default("s");

const AUTO_COMPACT: Flag<bool> = Flag::new("auto-compact", "compact the history after the test");

const AUTO_DEFRAG: Flag<bool> = Flag::new("auto-defrag", "defragment the members after the test");

/// How long a check may continue after a signal, unless `--command-timeout` is given; also the
/// timeout of each retry of its cleanup.
const CLEANUP_TIMEOUT: Duration = Duration::from_secs(30);

pub(crate) static GROUP: Command =
    command("check", "<subcommand> [flags]", "Checks how a cluster performs");

/// The values of `--load`, each with its short and long name.
const LOADS: [[&str; 2]; 4] = [["s", "small"], ["m", "medium"], ["l", "large"], ["xl", "xLarge"]];

pub(crate) fn load<T: Copy>(values: &Values, loads: [T; 4]) -> Result<T, Failure> {
    let wanted = values.text(&LOAD);
    let found = LOADS.iter().zip(loads).find(|(names, _)| names.contains(&wanted));
    found
        .map(|(_, load)| load)
        .ok_or_else(|| Failure::new(ExitKind::BadFeature, format!("unknown load option {wanted}")))
}

/// Fails if there are keys under `prefix`, because the cleanup would delete them. etcd quotes the
/// suggested command in `check perf` but not in `check datascale`, hence `quote`.
pub(crate) async fn require_empty_prefix(
    session: &Session,
    prefix: &str,
    quote: &str,
) -> Result<(), Failure> {
    let (key, range_end) = range(prefix);
    let request = RangeRequest { key, range_end, limit: 1, ..RangeRequest::default() };
    let response = session.request(session.client.kv().range(request)).await?;
    if response.kvs.is_empty() {
        return Ok(());
    }
    let quoted = go_formats::quote(prefix.as_bytes());
    let command = format!("{quote}etcdctl del --prefix {prefix}{quote}");
    let text = format!("prefix {quoted} has keys. Delete with {command} first");
    Err(Failure::new(ExitKind::InvalidInput, text))
}

fn range(prefix: &str) -> (Bytes, Bytes) {
    open_range(Bytes::copy_from_slice(prefix.as_bytes()), true, false)
}

/// Runs `check`, which writes under `prefix` and cleans up, also after a signal. Its calls wait for
/// an unreachable cluster without end, so it is abandoned some time after the first signal, or at
/// the third: [`workload::Workload::write`] acts on the first two.
pub(crate) async fn interruptible<T>(
    values: &Values,
    prefix: &str,
    check: impl Future<Output = Result<T, Failure>>,
) -> Result<T, Failure> {
    let mut signals = listen_to_stops()?;
    let is_given = values.is_given(&COMMAND_TIMEOUT);
    let timeout = if is_given { values.get(&COMMAND_TIMEOUT) } else { CLEANUP_TIMEOUT };
    let abandoned = async {
        let first = signals.next().await;
        let two_more = async {
            signals.next().await;
            signals.next().await;
        };
        let _ = tokio::time::timeout(timeout, two_more).await;
        first
    };
    tokio::select! {
        biased;
        signal = abandoned => {
            let text = format!("{}: {}", signal.name(), unfinished_cleanup(prefix));
            Err(Failure::new(ExitKind::Interrupted, text))
        }
        ended = check => ended,
    }
}

fn unfinished_cleanup(prefix: &str) -> String {
    let quoted = go_formats::quote(prefix.as_bytes());
    format!(
        "the cleanup did not finish, so prefix {quoted} may have keys. \
         Delete with 'etcdctl del --prefix {prefix}'"
    )
}

fn listen_to_stops() -> Result<Signals, Failure> {
    Signals::listen_to_stops().map_err(|error| {
        Failure::new(ExitKind::Error, format!("cannot listen for signals: {error}"))
    })
}

/// Deletes the written keys, then compacts and defragments if the flags say so.
pub(crate) async fn clean_up(
    session: &Session,
    values: &Values,
    prefix: &str,
) -> Result<(), Failure> {
    let deleted = delete_keys(session, prefix).await.map_err(|status| {
        eprintln!("warning: {}", unfinished_cleanup(prefix));
        Failure::new(ExitKind::Error, describe(&status))
    })?;
    if values.get(&AUTO_COMPACT) {
        let revision = deleted.header.map_or(0, |header| header.revision);
        show(format!("Compacting with revision {revision}\n").as_bytes())?;
        let request = CompactionRequest { revision, physical: true };
        session.request(session.client.kv().compact(request)).await?;
        show(format!("Compacted with revision {revision}\n").as_bytes())?;
    }
    if values.get(&AUTO_DEFRAG) {
        for endpoint in session.endpoints() {
            let quoted = go_formats::quote(endpoint.as_bytes());
            show(format!("Defragmenting {quoted}\n").as_bytes())?;
            let client = session.at(endpoint)?;
            let request = DefragmentRequest {};
            let ended = session.call(&client, client.maintenance().defragment(request)).await;
            ended.map_err(|status| Failure::new(ExitKind::Error, describe(&status)))?;
            show(format!("Defragmented {quoted}\n").as_bytes())?;
        }
    }
    Ok(())
}

/// Deletes the keys under `prefix`, at the next endpoint if one fails. The client does not repeat
/// deletes by itself; this one is safe to repeat, since only the check writes there.
async fn delete_keys(session: &Session, prefix: &str) -> Result<DeleteRangeResponse, Status> {
    let client = &session.client;
    let delete = async || {
        let (key, range_end) = range(prefix);
        let request = DeleteRangeRequest { key, range_end, prev_kv: false };
        session.call(client, client.kv().delete_range(request)).await
    };
    let mut deleted = delete().await;
    for _ in 1..session.endpoints().len() {
        if !deleted.as_ref().is_err_and(is_transient) {
            break;
        }
        client.move_on();
        // Without a timeout the call would wait for ever if no endpoint can be reached.
        deleted = tokio::time::timeout(CLEANUP_TIMEOUT, delete()).await.unwrap_or(deleted);
    }
    deleted
}
