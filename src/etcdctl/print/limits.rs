//! Output of the `limit` commands.

use std::collections::HashMap;

use bytes::Bytes;

use super::Output;
use etcd_base::types::byte_size::{byte_size, exact_byte_size};
use etcd_base::types::go_formats::escape;
use etcd_base::types::version::Level;
use etcd_command::failure::Failure;
use etcd_command::format::json::{Object, array, text};
use etcd_command::format::{Format, json, table};
use etcd_proto::etcdserverpb::ResponseHeader;
use etcd_proto::load::subject::Kind;
use etcd_proto::load::{Limit, LimitListResponse, Subject};

const COLUMNS: [&str; 8] =
    ["kind", "name", "requests/s", "bytes/s", "quota", "used", "mode", "history"];

/// The bytes of old revisions below each prefix that was measured.
pub(crate) type History = HashMap<Bytes, u64>;

/// The space of a prefix with a quota.
#[derive(Clone, Copy)]
struct Used {
    live_bytes: u64,
    history_bytes: Option<u64>,
}

impl Used {
    fn history(self) -> String {
        self.history_bytes.map_or_else(|| "unknown".to_owned(), byte_size)
    }
}

#[derive(Clone, Copy)]
pub(crate) enum Style {
    Simple,
    Table(Level),
    Json,
}

impl Style {
    pub(crate) fn of(output: Output) -> Result<Self, Failure> {
        match output.format {
            Format::Simple => Ok(Self::Simple),
            Format::Table => Ok(Self::Table(output.level)),
            Format::Json => Ok(Self::Json),
            Format::Fields => Err(Failure::unsupported("fields")),
            Format::Protobuf => Err(Failure::unsupported("protobuf")),
        }
    }

    pub(crate) fn set(self, header: Option<&ResponseHeader>, limit: &Limit) -> String {
        match self {
            Self::Simple => format!("Limit set for {}", line(limit, None)),
            Self::Table(level) => table::draw(level, &COLUMNS, &[row(limit, None)]),
            Self::Json => with_header(header).always("limit", object(limit).end()).end() + "\n",
        }
    }

    pub(crate) fn deleted(self, header: Option<&ResponseHeader>, subject: &Subject) -> String {
        match self {
            Self::Simple | Self::Table(_) => {
                format!("Limit deleted for {}\n", title(Some(subject)))
            }
            Self::Json => with_header(header).always("deleted", true).end() + "\n",
        }
    }

    pub(crate) fn list(self, response: &LimitListResponse, history: &History) -> String {
        let limits = response.limits.iter().filter_map(|status| {
            let limit = status.limit.as_ref()?;
            let Some(Subject { kind: Some(Kind::Prefix(prefix)) }) = &limit.subject else {
                return Some((limit, None));
            };
            let history_bytes = history.get(prefix).copied();
            Some((limit, Some(Used { live_bytes: status.used_bytes, history_bytes })))
        });
        match self {
            Self::Simple => limits.map(|(limit, used)| line(limit, used)).collect(),
            Self::Table(level) => {
                let rows: Vec<_> = limits.map(|(limit, used)| row(limit, used)).collect();
                table::draw(level, &COLUMNS, &rows)
            }
            Self::Json => {
                let limits = array(limits.map(|(limit, used)| {
                    let live = used.map(|used| used.live_bytes);
                    let old = used.and_then(|used| used.history_bytes);
                    object(limit)
                        .unless_empty("used_bytes", live.unwrap_or_default(), live.is_none())
                        .unless_empty("history_bytes", old.unwrap_or_default(), old.is_none())
                        .end()
                }));
                with_header(response.header.as_ref()).always("limits", limits).end() + "\n"
            }
        }
    }
}

/// A subject as it is written on the command line: `user alice`.
pub(crate) fn title(subject: Option<&Subject>) -> String {
    let (kind, name) = kind_and_name(subject);
    format!("{kind} {name}")
}

fn kind_and_name(subject: Option<&Subject>) -> (&'static str, String) {
    match subject.and_then(|subject| subject.kind.as_ref()) {
        Some(Kind::User(name)) => ("user", escape(name.as_bytes())),
        Some(Kind::Certificate(name)) => ("certificate", escape(name.as_bytes())),
        Some(Kind::Prefix(prefix)) => ("prefix", escape(prefix)),
        // A later release may know more kinds.
        None => ("unknown", String::new()),
    }
}

fn requests(limit: &Limit) -> Option<String> {
    (limit.requests_per_second > 0).then(|| limit.requests_per_second.to_string())
}

fn size(bytes: u64) -> Option<String> {
    (bytes > 0).then(|| exact_byte_size(bytes))
}

fn usage(limit: &Limit, used: u64) -> String {
    let percent = u128::from(used) * 100 / u128::from(limit.quota_bytes.max(1));
    format!("{} ({percent}%)", byte_size(used))
}

fn line(limit: &Limit, used: Option<Used>) -> String {
    let parts = [
        requests(limit).map(|requests| format!("{requests} requests/s")),
        size(limit.bytes_per_second).map(|bytes| format!("{bytes}/s")),
        size(limit.quota_bytes).map(|quota| format!("quota {quota}")),
        used.map(|used| format!("used {}", usage(limit, used.live_bytes))),
        used.map(|used| format!("history {}", used.history())),
        limit.log_only.then(|| "log only".to_owned()),
    ];
    let parts: Vec<String> = parts.into_iter().flatten().collect();
    format!("{}: {}\n", title(limit.subject.as_ref()), parts.join(", "))
}

fn row(limit: &Limit, used: Option<Used>) -> Vec<String> {
    let (kind, name) = kind_and_name(limit.subject.as_ref());
    vec![
        kind.to_owned(),
        name,
        requests(limit).unwrap_or_default(),
        size(limit.bytes_per_second).unwrap_or_default(),
        size(limit.quota_bytes).unwrap_or_default(),
        used.map(|used| usage(limit, used.live_bytes)).unwrap_or_default(),
        if limit.log_only { "log only" } else { "enforced" }.to_owned(),
        used.map(Used::history).unwrap_or_default(),
    ]
}

fn with_header(header: Option<&ResponseHeader>) -> Object {
    Object::default().always("header", json::header(header))
}

fn object(limit: &Limit) -> Object {
    let object = Object::default();
    let object = match limit.subject.as_ref().and_then(|subject| subject.kind.as_ref()) {
        Some(Kind::User(name)) => object.always("user", text(name)),
        Some(Kind::Certificate(name)) => object.always("certificate", text(name)),
        Some(Kind::Prefix(prefix)) => object.always("prefix", json::bytes(prefix)),
        None => object,
    };
    object
        .number("requests_per_second", limit.requests_per_second)
        .number("bytes_per_second", limit.bytes_per_second)
        .number("quota_bytes", limit.quota_bytes)
        .always("log_only", limit.log_only)
}
