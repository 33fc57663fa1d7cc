//! `archive history`: lists the changes of a key or a prefix.

use std::ops::ControlFlow;
use std::os::unix::ffi::OsStrExt;
use std::path::Path;
use std::sync::Arc;

use base64::Engine;
use base64::prelude::BASE64_STANDARD;
use bytes::Bytes;
use parking_lot::Mutex;
use serde_json::json;

use super::flags::{ARCHIVE, IDENTITY, KEY, OLD_KEYS, TIMELINE, failed, store};
use crate::commands::command;
use crate::global_flags::WRITE_OUT;
use crate::session::settings::Settings;
use crate::session::{Environment, block_on};
use etcd_archive::history::Source;
use etcd_archive::key_history::{self, Change, Query, Searched};
use etcd_archive::moment::{self, display};
use etcd_archive::names::Time;
use etcd_base::args::{Parsed, flags};
use etcd_base::types::go_formats::{hex_id, quote};
use etcd_base::types::range::KeyRange;
use etcd_command::Command;
use etcd_command::failure::{ExitKind, Failure};
use etcd_command::format::Format;
use etcd_command::output::show;
use etcd_proto::mvccpb::event::EventType;
use etcdutl::encryption::identities;
use etcdutl::offline::interrupt_flag;

flags! { FLAGS + [ARCHIVE, IDENTITY, KEY, OLD_KEYS, TIMELINE];
    DELETIONS: bool = "deletions", "list only deletions";
    PREFIX: bool = "prefix", "list the changes of all keys that begin with the argument";
    SINCE: String = "since", "search only from this time on: '2026-12-26 14:05', RFC 3339 or '10m ago'";
}

pub(crate) static COMMAND: Command = Command {
    flags: FLAGS,
    run: Some(|_, parsed, environment| block_on(history(parsed, environment))),
    description: "Prints each put and deletion of a key with its revision and time, oldest \
                  first, including changes\n\
                  that the cluster has compacted. To get a deleted key back, pass its revision to \
                  `undo --deletion`.\n\
                  With -w json each line has the value too. The command fails if a \
                  part of the archive\n\
                  could not be searched.",
    example: "archive history app/ --prefix --deletions --since '2 days ago'",
    ..command("archive history", "<key> [flags]", "Lists the changes of a key or a prefix")
};

async fn history(parsed: &mut Parsed, environment: &Environment) -> Result<(), Failure> {
    Settings::resolve(&mut parsed.values, environment, Path::new("/"))?;
    let values = &parsed.values;
    let render = match Format::parse(values.text(&WRITE_OUT))? {
        Format::Simple => simple,
        Format::Json => json,
        _ => return Err(Failure::unsupported(values.text(&WRITE_OUT))),
    };
    let query = query(parsed)?;
    let source = Source {
        store: store(values)?,
        identities: identities(values)?,
        timeline: values.non_empty(&TIMELINE).map(str::to_owned),
        scratch: std::env::temp_dir(),
    };
    let only_deletions = values.get(&DELETIONS);
    let printed = Arc::new(Mutex::new(None));
    let outcome = Arc::clone(&printed);
    let mut timeline = None;
    let print = move |change: Change<'_>| {
        if only_deletions && change.event.r#type() != EventType::Delete {
            return ControlFlow::Continue(());
        }
        if timeline.replace(change.timeline) != Some(change.timeline) {
            eprintln!("in timeline {}:", change.timeline);
        }
        match outcome.lock().insert(show(render(&change).as_bytes())) {
            Ok(()) => ControlFlow::Continue(()),
            Err(_) => ControlFlow::Break(()),
        }
    };
    let searched = key_history::search(&source, query, interrupt_flag()?, print).await;
    let has_printed = printed.lock().take().transpose()?.is_some();
    let searched = searched.map_err(failed)?;
    if !has_printed && searched.iter().all(|timeline| timeline.skipped.is_empty()) {
        let hint = if values.get(&PREFIX) {
            ""
        } else {
            "; add --prefix to search all keys with this prefix"
        };
        eprintln!("found no change{hint}");
    }
    summarise(&searched)
}

fn query(parsed: &Parsed) -> Result<Query, Failure> {
    let [key] = parsed.arguments.as_slice() else {
        return Err(Failure::bad_args(
            "archive history needs one argument, a key (or a prefix, with --prefix)",
        ));
    };
    let key = Bytes::copy_from_slice(key.as_bytes());
    let range = match (parsed.values.get(&PREFIX), key.is_empty()) {
        (true, _) => KeyRange::prefix(key),
        (false, false) => KeyRange::new(key, Bytes::new()),
        (false, true) => {
            return Err(Failure::bad_args("the key is empty: add --prefix for all keys"));
        }
    };
    let since = parsed.values.given(&SINCE).map(|text| moment::parse(text, Time::now()));
    let since = since.transpose().map_err(|why| Failure::bad_args(format!("--since: {why}")))?;
    Ok(Query { range, since: since.unwrap_or_default() })
}

fn simple(change: &Change<'_>) -> String {
    let kv = change.event.kv.clone().unwrap_or_default();
    let kind = change.event.r#type();
    let time = display(change.time);
    let mut line = format!("{} {time} {} {}", change.revision, kind.as_str_name(), quote(&kv.key));
    line.extend((kind == EventType::Put).then(|| format!(", {} bytes", kv.value.len())));
    line.extend((kv.lease != 0).then(|| format!(", lease {}", hex_id(kv.lease))));
    line + if change.is_late {
        " (archived late: the change was made before the time shown)\n"
    } else {
        "\n"
    }
}

fn json(change: &Change<'_>) -> String {
    let kv = change.event.kv.clone().unwrap_or_default();
    let line = json!({
        "timeline": change.timeline.to_string(),
        "revision": change.revision,
        "time": display(change.time),
        "late": change.is_late,
        "type": change.event.r#type().as_str_name(),
        "key": BASE64_STANDARD.encode(&kv.key),
        "value": BASE64_STANDARD.encode(&kv.value),
        "lease": kv.lease,
    });
    format!("{line}\n")
}

fn summarise(searched: &[Searched]) -> Result<(), Failure> {
    for Searched { timeline, revisions, skipped, times } in searched {
        let span = revisions.map(|(first, last)| format!("revisions {first} to {last}"));
        let span = span.as_deref().unwrap_or("no revision");
        let times =
            times.map(|(from, to)| format!(", which covers {} to {}", display(from), display(to)));
        eprintln!("searched {span} of timeline {timeline}{}", times.unwrap_or_default());
        skipped.iter().for_each(|skipped| eprintln!("warning: {skipped}"));
    }
    if searched.iter().any(|timeline| !timeline.skipped.is_empty()) {
        let text = "a part of the archive could not be searched, so changes may be missing above";
        return Err(Failure::new(ExitKind::Error, text));
    }
    Ok(())
}
