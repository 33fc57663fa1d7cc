//! Parses a watch from the command line or an interactive line, and from `ETCDCTL_WATCH_*`.

use std::ffi::OsString;

use bytes::Bytes;

use crate::commands::kv::key_range::{PREFIX, bytes, open_range};
use crate::session::Environment;
use etcd_base::args;
use etcd_base::args::{Parsed, Values, flags};
use etcd_command::failure::Failure;
use etcd_proto::etcdserverpb::WatchCreateRequest;

flags! { pub(crate) FLAGS + [PREFIX];
    INTERACTIVE: bool = "interactive",
        "interactive mode: reads watch commands from standard input", short('i');
    PREV_KV: bool = "prev-kv", "also print the key-value pair before each event";
    PROGRESS_NOTIFY: bool = "progress-notify",
        "get periodic watch progress notifications from the server";
    REV: i64 = "rev", "revision to start watching";
}

#[derive(Clone, Debug, Default)]
pub(crate) struct WatchSpec {
    pub(crate) request: WatchCreateRequest,
    /// The command to run for each event; empty for none.
    pub(crate) command: Vec<OsString>,
}

/// The key and range end from `ETCDCTL_WATCH_KEY` and `ETCDCTL_WATCH_RANGE_END`.
#[derive(Clone, Debug, Default)]
pub(crate) struct Preset {
    key: String,
    end: String,
}

/// Why arguments do not make a watch, in etcd's words.
#[derive(Debug, thiserror::Error)]
pub(crate) enum InvalidWatch {
    #[error("bad number of arguments")]
    NoKey,
    #[error("bad number of arguments (found separator --, but no commands)")]
    NoCommand,
    #[error("bad number of arguments (found conflicting environment key)")]
    TwoKeys,
    #[error("`range_end` and `--prefix` are mutually exclusive")]
    TwoRanges,
}

impl From<InvalidWatch> for Failure {
    fn from(error: InvalidWatch) -> Self {
        Self::bad_args(error.to_string())
    }
}

impl Preset {
    pub(crate) const VARIABLES: [&'static str; 2] =
        ["ETCDCTL_WATCH_KEY", "ETCDCTL_WATCH_RANGE_END"];

    pub(crate) fn read(environment: &Environment) -> Result<Self, Failure> {
        let get = |name: &str| environment.get(name).cloned().unwrap_or_default();
        let preset = Self { key: get("ETCDCTL_WATCH_KEY"), end: get("ETCDCTL_WATCH_RANGE_END") };
        if preset.key.is_empty() && !preset.end.is_empty() {
            let end = etcd_base::types::go_formats::quote(preset.end.as_bytes());
            let text = format!("ETCDCTL_WATCH_KEY is empty but got ETCDCTL_WATCH_RANGE_END={end}");
            return Err(Failure::bad_args(text));
        }
        Ok(preset)
    }

    pub(crate) fn is_empty(&self) -> bool {
        self.key.is_empty()
    }
}

/// Builds a watch from the arguments of the command line or of an interactive line.
pub(crate) fn parse_watch(parsed: &Parsed, preset: &Preset) -> Result<WatchSpec, InvalidWatch> {
    let all = &parsed.arguments;
    let (keys, command) = match parsed.before_dashes {
        Some(index) if index == all.len() => return Err(InvalidWatch::NoCommand),
        Some(index) => all.split_at(index),
        None => (all.as_slice(), &[][..]),
    };
    let (key, end) = match (keys, preset.is_empty()) {
        ([], true) => return Err(InvalidWatch::NoKey),
        ([], false) => {
            let end = Some(&preset.end).filter(|end| !end.is_empty());
            (Bytes::from(preset.key.clone()), end.map(|end| Bytes::from(end.clone())))
        }
        (_, false) => return Err(InvalidWatch::TwoKeys),
        ([key, end], true) => (bytes(key), Some(bytes(end))),
        ([key, ..], true) => (bytes(key), None),
    };
    let request = request(&parsed.values, key, end)?;
    Ok(WatchSpec { request, command: command.to_vec() })
}

fn request(
    values: &Values,
    key: Bytes,
    end: Option<Bytes>,
) -> Result<WatchCreateRequest, InvalidWatch> {
    let prefix = values.get(&PREFIX);
    let (key, range_end) = match end {
        Some(_) if prefix => return Err(InvalidWatch::TwoRanges),
        Some(end) => (key, end),
        None => open_range(key, prefix, false),
    };
    Ok(WatchCreateRequest {
        key,
        range_end,
        start_revision: values.get(&REV),
        progress_notify: values.get(&PROGRESS_NOTIFY),
        prev_kv: values.get(&PREV_KV),
        ..WatchCreateRequest::default()
    })
}

/// Parses an interactive line whose first word is `watch`.
pub(crate) fn parse_line(words: &[OsString]) -> Result<Parsed, Failure> {
    args::parse(words.get(1..).unwrap_or_default(), FLAGS).map_err(Failure::bad_args)
}

#[cfg(test)]
mod tests {
    use super::*;
    use crate::commands::kv::interactive_words;

    fn want(line: &str, preset: &Preset) -> Result<WatchSpec, String> {
        let parsed = interactive_words::words(format!("watch {line}").as_bytes())
            .and_then(|words| parse_line(&words));
        let spec = parsed.and_then(|parsed| Ok(parse_watch(&parsed, preset)?));
        spec.map_err(|failure| failure.message.unwrap_or_default())
    }

    #[test]
    fn watch_lines_are_split_into_keys_flags_and_command() {
        let none = Preset::default();
        let plain = want("a --prefix --rev 3 --prev-kv", &none).unwrap().request;
        assert_eq!((&plain.key[..], &plain.range_end[..]), (&b"a"[..], &b"b"[..]));
        assert!(plain.prev_kv && plain.start_revision == 3);
        let run = want("a c -- echo --rev 7", &none).unwrap();
        assert_eq!(run.command, ["echo", "--rev", "7"]);
        assert_eq!(&run.request.range_end[..], b"c");
        let preset = Preset { key: "k".into(), end: "l".into() };
        assert_eq!(&want("-- echo", &preset).unwrap().request.range_end[..], b"l");
    }

    #[test]
    fn invalid_watch_lines_are_rejected() {
        let none = Preset::default();
        let preset = Preset { key: "k".into(), end: String::new() };
        for (line, preset, error) in [
            ("", &none, "bad number of arguments"),
            ("-- echo", &none, "bad number of arguments"),
            ("a --", &none, "bad number of arguments (found separator --, but no commands)"),
            ("a", &preset, "bad number of arguments (found conflicting environment key)"),
            ("a b --prefix", &none, "`range_end` and `--prefix` are mutually exclusive"),
            ("--bogus", &none, "unknown flag: --bogus"),
        ] {
            assert_eq!(want(line, preset).unwrap_err(), error, "{line}");
        }
    }
}
