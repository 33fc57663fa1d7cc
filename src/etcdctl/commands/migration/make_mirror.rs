//! `make-mirror`: copies all keys, and then every change, to another cluster.

use std::collections::HashSet;
use std::path::PathBuf;
use std::time::Duration;

use bytes::Bytes;
use futures::StreamExt;
use prost::Message;
use tonic::{Code, Status};

use crate::commands::command;
use crate::commands::kv::key_range::open_range;
use crate::progress::Progress;
use crate::session::resume::{is_retryable, resume_elsewhere};
use crate::session::{
    Environment, Session, block_on, client_failure, credentials, log_failed_call, log_in,
};
use etcd_base::args::{Parsed, Values, flags};
use etcd_base::types::range::next_key;
use etcd_command::Command;
use etcd_command::failure::{ExitKind, Failure, describe};
use etcd_command::output::show;
use etcd_config::Tls;
use etcd_net::client::watch::Watch;
use etcd_net::client::{Client, Options};
use etcd_proto::etcdserverpb::request_op::Request;
use etcd_proto::etcdserverpb::{
    DeleteRangeRequest, PutRequest, RangeRequest, RequestOp, TxnRequest, WatchCreateRequest,
    WatchResponse,
};
use etcd_proto::mvccpb::event::EventType;
use etcd_proto::mvccpb::{Event, KeyValue};

/// Maximum number of pending watch responses that are copied together.
const MAX_RESPONSES: usize = 1024;
/// Size limit of a merged transaction, well below the default `--max-request-bytes` of a server.
const MAX_MERGED_BYTES: usize = 256 << 10;

flags! { FLAGS;
    DEST_CACERT: String = "dest-cacert",
        "verify certificates of the destination with this CA bundle";
    DEST_CERT: String = "dest-cert", "TLS certificate of this client for the destination";
    DEST_INSECURE_TRANSPORT: bool = "dest-insecure-transport",
        "allow a connection to the destination without TLS", default("true");
    DEST_KEY: String = "dest-key", "private key of --dest-cert";
    DEST_PASSWORD: String = "dest-password",
        "password of --dest-user; if set, --dest-user is only the user name";
    DEST_PREFIX: String = "dest-prefix", "prefix in the destination, instead of --prefix";
    DEST_USER: String = "dest-user",
        "username[:password] for the destination; prompts for a missing password";
    MAX_TXN_OPS: u64 = "max-txn-ops",
        "maximum number of operations in one transaction", default("128");
    NO_DEST_PREFIX: bool = "no-dest-prefix",
        "mirror to the root of the destination, without the prefix";
    PREFIX: String = "prefix", "key-value prefix to mirror";
    REV: i64 = "rev", "mirror changes from this revision on, and skip the initial copy of all keys";
}

pub(crate) static COMMAND: Command = Command {
    flags: FLAGS,
    run: Some(|_, parsed, environment| block_on(make_mirror(parsed, environment))),
    description: "Copies all keys and then every change, until it is stopped. Every 30 seconds,\n\
                  prints the number of keys copied so far. Leases are not copied.",
    example: "make-mirror --prefix=/config/ https://10.0.1.1:2379 --dest-cacert=other.crt",
    ..command("make-mirror", "[options] <destination> [flags]", "Mirrors keys to another cluster")
};

/// Keys per range request of the initial copy.
const PAGE: i64 = 1_000;

/// How often the number of copied keys is printed.
const REPORT: Duration = Duration::from_secs(30);

async fn make_mirror(parsed: &mut Parsed, environment: &Environment) -> Result<(), Failure> {
    let [destination] = parsed.arguments.as_slice() else {
        return Err(Failure::bad_args("make-mirror takes one destination argument"));
    };
    let destination = destination.to_string_lossy().into_owned();
    let session = Session::open(&mut parsed.values, environment).await?;
    let values = &parsed.values;
    let mapping = KeyMapping::read(values)?;
    let target = target(&session, values, destination).await?;
    let mut mirror = Mirror {
        source: session.client.clone().requiring_leader(),
        target,
        mapping,
        max_ops: usize::try_from(values.get(&MAX_TXN_OPS)).unwrap_or(1).max(1),
        merges: true,
        total: 0,
        progress: Progress::new(),
    };
    let wanted = values.get(&REV);
    let start = if wanted > 0 { wanted } else { mirror.copy().await? + 1 };
    mirror.follow(start).await
}

async fn target(
    session: &Session,
    values: &Values,
    destination: String,
) -> Result<Client, Failure> {
    let file = |flag| values.non_empty(flag).map(PathBuf::from);
    let tls = Tls {
        cert_file: file(&DEST_CERT),
        key_file: file(&DEST_KEY),
        trusted_ca_file: file(&DEST_CACERT),
        ..Tls::default()
    };
    let encrypted = tls != Tls::default() || !values.get(&DEST_INSECURE_TRANSPORT);
    let options = Options {
        endpoints: vec![destination],
        tls: encrypted.then_some(tls),
        server_name: None,
        user: credentials(values.text(&DEST_USER), values.text(&DEST_PASSWORD))?,
        token: None,
        ..session.options().clone()
    };
    let client = Client::lazy(&options).map_err(|error| client_failure(&error))?;
    log_in(&client, options.dial_timeout).await?;
    Ok(client)
}

/// Maps source keys to destination keys by replacing the prefix.
struct KeyMapping {
    prefix: Bytes,
    replacement: Bytes,
}

impl KeyMapping {
    fn read(values: &Values) -> Result<Self, Failure> {
        let prefix = values.text(&PREFIX);
        let wanted = values.text(&DEST_PREFIX);
        let none = values.get(&NO_DEST_PREFIX);
        if none && !wanted.is_empty() {
            let text =
                "`--dest-prefix` and `--no-dest-prefix` cannot be set at the same time, choose one";
            return Err(Failure::bad_args(text));
        }
        let replacement = if none || !wanted.is_empty() { wanted } else { prefix };
        let bytes = |text: &str| Bytes::copy_from_slice(text.as_bytes());
        Ok(Self { prefix: bytes(prefix), replacement: bytes(replacement) })
    }

    fn copy_of(&self, key: &[u8]) -> Bytes {
        let rest = key.strip_prefix(self.prefix.as_ref()).unwrap_or(key);
        [self.replacement.as_ref(), rest].concat().into()
    }

    fn range(&self) -> (Bytes, Bytes) {
        open_range(self.prefix.clone(), true, false)
    }
}

struct Mirror {
    source: Client,
    target: Client,
    mapping: KeyMapping,
    /// Maximum number of operations in one transaction.
    max_ops: usize,
    /// Whether several revisions may share a transaction. Cleared once the destination rejects one
    /// as too large.
    merges: bool,
    total: u64,
    progress: Progress,
}

impl Mirror {
    fn failed(client: &Client, status: &Status) -> Failure {
        log_failed_call(client, status);
        Failure::new(ExitKind::Error, describe(status))
    }

    fn count(&mut self, more: usize) {
        self.total += more as u64;
        let total = self.total;
        self.progress.update(|| format!("mirror: {total} changes copied"));
    }

    /// Copies all keys as of one revision, and returns that revision.
    async fn copy(&mut self) -> Result<i64, Failure> {
        let (mut key, range_end) = self.mapping.range();
        let mut revision = 0;
        loop {
            let request = RangeRequest {
                key,
                range_end: range_end.clone(),
                limit: PAGE,
                revision,
                ..RangeRequest::default()
            };
            let response = self.source.kv().range(request).await;
            let response =
                response.map_err(|status| Self::failed(&self.source, &status))?.into_inner();
            if revision == 0 {
                revision = response.header.map_or(0, |header| header.revision);
            }
            let after = response.kvs.last().map(|last| next_key(&last.key));
            let puts = response.kvs.into_iter().map(|pair| Request::RequestPut(self.put(pair)));
            let puts: Vec<_> = puts.map(|put| vec![RequestOp { request: Some(put) }]).collect();
            self.commit(&puts).await?;
            match after {
                Some(next) if response.more => key = next,
                _ => return Ok(revision),
            }
        }
    }

    fn put(&self, pair: KeyValue) -> PutRequest {
        let key = self.mapping.copy_of(&pair.key);
        PutRequest { key, value: pair.value, ..PutRequest::default() }
    }

    /// Copies all changes from revision `start` on. Returns only on failure.
    async fn follow(&mut self, mut start: i64) -> Result<(), Failure> {
        let mut report = tokio::time::interval(REPORT);
        report.tick().await;
        loop {
            match self.watch(&mut start, &mut report).await {
                Ok(failure) => return Err(failure),
                Err(status) if is_retryable(&status) => {
                    self.source = resume_elsewhere(&self.source, &status).await;
                }
                Err(status) => return Err(Self::failed(&self.source, &status)),
            }
        }
    }

    /// Copies from one watch stream. `Err` is a broken stream, which may be resumed; `Ok` is a
    /// fatal failure.
    async fn watch(
        &mut self,
        start: &mut i64,
        report: &mut tokio::time::Interval,
    ) -> Result<Failure, Status> {
        let (key, range_end) = self.mapping.range();
        let create =
            WatchCreateRequest { key, range_end, start_revision: *start, ..Default::default() };
        let mut watch = Watch::open(&self.source, create).await?;
        let mut stream = watch.responses.by_ref().ready_chunks(MAX_RESPONSES);
        loop {
            let responses = tokio::select! {
                responses = stream.next() => responses,
                _ = report.tick() => {
                    if let Err(failure) = show(format!("{}\n", self.total).as_bytes()) {
                        return Ok(failure);
                    }
                    continue;
                }
            };
            let responses = responses.ok_or_else(|| Status::unavailable("the stream ended"))?;
            let mut events = Vec::new();
            let mut end = Ok(None);
            for response in responses {
                end = response.map(|mut response| {
                    events.append(&mut response.events);
                    ended(&response)
                });
                if !matches!(end, Ok(None)) {
                    break;
                }
            }
            if let Some(last) = events.iter().rev().find_map(|event| event.kv.as_ref()) {
                let next = last.mod_revision + 1;
                if let Err(failure) = self.apply(events).await {
                    return Ok(failure);
                }
                *start = next;
            }
            if let Some(failure) = end? {
                return Ok(failure);
            }
        }
    }

    /// Copies events, keeping those of one revision in one transaction up to `--max-txn-ops`.
    async fn apply(&mut self, events: Vec<Event>) -> Result<(), Failure> {
        let mut success: Vec<RequestOp> = Vec::new();
        let mut groups = Vec::new();
        let mut revision = 0;
        for event in events {
            let kind = event.r#type();
            let Some(pair) = event.kv else { continue };
            if !success.is_empty()
                && (pair.mod_revision != revision || success.len() == self.max_ops)
            {
                groups.push(std::mem::take(&mut success));
            }
            revision = pair.mod_revision;
            let request = match kind {
                EventType::Put => Request::RequestPut(self.put(pair)),
                EventType::Delete => Request::RequestDeleteRange(DeleteRangeRequest {
                    key: self.mapping.copy_of(&pair.key),
                    ..DeleteRangeRequest::default()
                }),
            };
            success.push(RequestOp { request: Some(request) });
        }
        groups.push(success);
        self.commit(&groups).await
    }

    /// Commits groups of operations in order, each atomically. Groups are merged because a distant
    /// destination would never catch up with one round trip per group.
    async fn commit(&mut self, mut groups: &[Vec<RequestOp>]) -> Result<(), Failure> {
        while !groups.is_empty() {
            let count = if self.merges { mergeable(groups, self.max_ops) } else { 1 };
            let (merged, rest) = groups.split_at(count);
            let success = merged.concat();
            let changes = success.len();
            match self.target.kv().txn(TxnRequest { success, ..TxnRequest::default() }).await {
                Ok(_) => {
                    self.count(changes);
                    groups = rest;
                }
                Err(status) if count > 1 && status.code() == Code::InvalidArgument => {
                    self.merges = false;
                }
                Err(status) => return Err(Self::failed(&self.target, &status)),
            }
        }
        Ok(())
    }
}

/// How many leading groups of operations fit into one transaction, which may write each key only
/// once. At least 1.
fn mergeable(groups: &[Vec<RequestOp>], max_ops: usize) -> usize {
    let mut keys = HashSet::new();
    let mut bytes = 0;
    let mut fits = |op: &RequestOp| {
        bytes += op.encoded_len();
        let key = match &op.request {
            Some(Request::RequestPut(put)) => put.key.clone(),
            Some(Request::RequestDeleteRange(delete)) => delete.key.clone(),
            _ => return false,
        };
        keys.insert(key) && keys.len() <= max_ops && bytes <= MAX_MERGED_BYTES
    };
    groups.iter().take_while(|group| group.iter().all(&mut fits)).count().max(1)
}

/// The failure to report if this response cancels the watch.
fn ended(response: &WatchResponse) -> Option<Failure> {
    if response.compact_revision != 0 {
        let text = "etcdserver: mvcc: required revision has been compacted";
        return Some(Failure::new(ExitKind::Error, text));
    }
    response.canceled.then(|| Failure::new(ExitKind::Error, response.cancel_reason.clone()))
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn keys_get_the_new_prefix_once() {
        let bytes = Bytes::from_static;
        let mapping = KeyMapping { prefix: bytes(b"a/"), replacement: bytes(b"b/") };
        assert_eq!(mapping.copy_of(b"a/a/x"), "b/a/x");
        assert_eq!(mapping.range(), (bytes(b"a/"), bytes(b"a0")));
        let all = KeyMapping { prefix: Bytes::new(), replacement: bytes(b"copy/") };
        assert_eq!(all.copy_of(b"x"), "copy/x");
        assert_eq!(all.range(), (bytes(b"\0"), bytes(b"\0")));
    }
}
