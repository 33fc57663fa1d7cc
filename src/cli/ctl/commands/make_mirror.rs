//! `make-mirror`: copies all keys, and then every change, to another cluster.

use std::collections::HashSet;
use std::path::PathBuf;
use std::time::Duration;

use bytes::Bytes;
use futures::StreamExt;
use prost::Message;
use tokio::sync::mpsc;
use tokio_stream::wrappers::ReceiverStream;
use tonic::{Code, Status};

use crate::cli::command::failure::{Exit, Failure, describe};
use crate::cli::command::flags::{Flag, Kind, Parsed, Values};
use crate::cli::command::output::show;
use crate::cli::command::{Command, number, switch, text};
use crate::cli::ctl::commands::command;
use crate::cli::ctl::print::progress::Progress;
use crate::cli::ctl::session::resume::{is_passing, resume_elsewhere};
use crate::cli::ctl::session::{
    Environment, Session, block_on, credentials, log_failed_call, log_in, refuse,
};
use crate::client::{Client, Options};
use crate::config::Tls;
use crate::proto::etcdserverpb::request_op::Request;
use crate::proto::etcdserverpb::watch_request::RequestUnion;
use crate::proto::etcdserverpb::{
    DeleteRangeRequest, PutRequest, RangeRequest, RequestOp, TxnRequest, WatchCreateRequest,
    WatchRequest, WatchResponse,
};
use crate::proto::mvccpb::event::EventType;
use crate::proto::mvccpb::{Event, KeyValue};
use crate::types::range::{UNBOUNDED, next_key, prefix_end};

/// Watch responses that have arrived and are copied together.
const MAX_RESPONSES: usize = 1024;
/// Well below the default of `--max-request-bytes`.
const MAX_MERGED_BYTES: usize = 256 << 10;

static FLAGS: &[Flag] = &[
    text("dest-cacert", "", "verify certificates of the destination with this CA bundle"),
    text("dest-cert", "", "TLS certificate of this client for the destination"),
    Flag {
        name: "dest-insecure-transport",
        short: None,
        kind: Kind::Switch,
        default: "true",
        help: "allow a connection to the destination without TLS",
    },
    text("dest-key", "", "private key of --dest-cert"),
    text("dest-password", "", "password of --dest-user, which then holds the name only"),
    text("dest-prefix", "", "prefix in the destination, in the place of --prefix"),
    text(
        "dest-user",
        "",
        "username[:password] for the destination; prompts for a missing password",
    ),
    Flag {
        name: "max-txn-ops",
        short: None,
        kind: Kind::Number,
        default: "128",
        help: "maximum number of operations in one transaction",
    },
    switch("no-dest-prefix", "mirror to the root of the destination, without the prefix"),
    text("prefix", "", "key-value prefix to mirror"),
    number("rev", "revision to start from, instead of a copy of all keys"),
];

pub(in crate::cli::ctl) static COMMAND: Command = Command {
    flags: FLAGS,
    run: Some(|_, parsed, environment| block_on(make_mirror(parsed, environment))),
    description: "Copies all keys and then every change, until it is stopped. Prints how many keys it\n\
                  has copied every 30 seconds. Leases are not copied.",
    example: "make-mirror --prefix=/config/ https://10.0.1.1:2379 --dest-cacert=other.crt",
    ..command(
        "make-mirror",
        "[options] <destination> [flags]",
        "Makes a mirror at the destination cluster",
    )
};

/// Keys read at once.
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
    let names = Names::read(values)?;
    let target = target(&session, values, destination).await?;
    let mut mirror = Mirror {
        source: session.client.clone().requiring_leader(),
        target,
        names,
        most: usize::try_from(values.number("max-txn-ops")).unwrap_or(1).max(1),
        merges: true,
        total: 0,
        progress: Progress::new(),
    };
    let wanted = values.number("rev");
    let start = if wanted > 0 { wanted } else { mirror.copy().await? + 1 };
    mirror.follow(start).await
}

/// A client of the destination.
async fn target(
    session: &Session,
    values: &Values,
    destination: String,
) -> Result<Client, Failure> {
    let file = |name| Some(values.text(name)).filter(|path| !path.is_empty()).map(PathBuf::from);
    let tls = Tls {
        cert_file: file("dest-cert"),
        key_file: file("dest-key"),
        trusted_ca_file: file("dest-cacert"),
        ..Tls::default()
    };
    let encrypted = tls != Tls::default() || !values.on("dest-insecure-transport");
    let options = Options {
        endpoints: vec![destination],
        tls: encrypted.then_some(tls),
        server_name: None,
        user: credentials(values.text("dest-user"), values.text("dest-password"))?,
        token: None,
        ..session.options().clone()
    };
    let client = Client::lazy(&options).map_err(|error| refuse(&error))?;
    log_in(&client, options.dial_timeout).await?;
    Ok(client)
}

/// What a key is called in the copy.
struct Names {
    prefix: Bytes,
    replacement: Bytes,
}

impl Names {
    fn read(values: &Values) -> Result<Self, Failure> {
        let (prefix, wanted) = (values.text("prefix"), values.text("dest-prefix"));
        let none = values.on("no-dest-prefix");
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

    /// Where the keys to copy begin and end.
    fn range(&self) -> (Bytes, Bytes) {
        let open = Bytes::from_static(UNBOUNDED);
        if self.prefix.is_empty() {
            return (open.clone(), open);
        }
        (self.prefix.clone(), prefix_end(&self.prefix).unwrap_or(open))
    }
}

struct Mirror {
    source: Client,
    target: Client,
    names: Names,
    /// Most changes in one transaction.
    most: usize,
    /// Whether revisions may share a transaction: until the destination refuses one for its limits.
    merges: bool,
    total: u64,
    progress: Progress,
}

impl Mirror {
    fn failed(client: &Client, status: &Status) -> Failure {
        log_failed_call(client, status);
        Failure::new(Exit::Error, describe(status))
    }

    fn count(&mut self, more: usize) {
        self.total += more as u64;
        let total = self.total;
        self.progress.tell(|| format!("mirror: {total} changes copied"));
    }

    /// Copies what there is at one revision, and returns which.
    async fn copy(&mut self) -> Result<i64, Failure> {
        let (mut key, range_end) = self.names.range();
        let mut revision = 0;
        loop {
            let request = RangeRequest {
                key,
                range_end: range_end.clone(),
                limit: PAGE,
                revision,
                ..RangeRequest::default()
            };
            let answer = self.source.kv().range(request).await;
            let answer = answer.map_err(|status| Self::failed(&self.source, &status))?.into_inner();
            if revision == 0 {
                revision = answer.header.map_or(0, |header| header.revision);
            }
            let after = answer.kvs.last().map(|last| next_key(&last.key));
            let puts = answer.kvs.into_iter().map(|pair| Request::RequestPut(self.put(pair)));
            let puts: Vec<_> = puts.map(|put| vec![RequestOp { request: Some(put) }]).collect();
            self.commit(&puts).await?;
            match after {
                Some(next) if answer.more => key = next,
                _ => return Ok(revision),
            }
        }
    }

    fn put(&self, pair: KeyValue) -> PutRequest {
        let key = self.names.copy_of(&pair.key);
        PutRequest { key, value: pair.value, ..PutRequest::default() }
    }

    /// Copies changes from a revision on, for ever.
    async fn follow(&mut self, mut start: i64) -> Result<(), Failure> {
        let mut report = tokio::time::interval(REPORT);
        report.tick().await;
        loop {
            match self.watch(&mut start, &mut report).await {
                Ok(failure) => return Err(failure),
                Err(status) if is_passing(&status) => {
                    self.source = resume_elsewhere(&self.source, &status).await;
                }
                Err(status) => return Err(Self::failed(&self.source, &status)),
            }
        }
    }

    /// Follows one stream until it breaks; a failure is the end of everything.
    async fn watch(
        &mut self,
        start: &mut i64,
        report: &mut tokio::time::Interval,
    ) -> Result<Failure, Status> {
        let (key, range_end) = self.names.range();
        let create =
            WatchCreateRequest { key, range_end, start_revision: *start, ..Default::default() };
        let (requests, outgoing) = mpsc::channel(1);
        // The channel is new and has room.
        let _ = requests
            .try_send(WatchRequest { request_union: Some(RequestUnion::CreateRequest(create)) });
        let stream = self.source.watch().watch(ReceiverStream::new(outgoing)).await?.into_inner();
        let mut stream = stream.ready_chunks(MAX_RESPONSES);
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
            let (mut events, mut end) = (Vec::new(), Ok(None));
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

    /// Copies changes, those of one revision together as far as the limit allows.
    async fn apply(&mut self, events: Vec<Event>) -> Result<(), Failure> {
        let mut success: Vec<RequestOp> = Vec::new();
        let (mut groups, mut revision) = (Vec::new(), 0);
        for event in events {
            let kind = event.r#type();
            let Some(pair) = event.kv else { continue };
            if !success.is_empty() && (pair.mod_revision != revision || success.len() == self.most)
            {
                groups.push(std::mem::take(&mut success));
            }
            revision = pair.mod_revision;
            let request = match kind {
                EventType::Put => Request::RequestPut(self.put(pair)),
                EventType::Delete => Request::RequestDeleteRange(DeleteRangeRequest {
                    key: self.names.copy_of(&pair.key),
                    ..DeleteRangeRequest::default()
                }),
            };
            success.push(RequestOp { request: Some(request) });
        }
        groups.push(success);
        self.commit(&groups).await
    }

    /// Writes groups of changes in their order, each whole. With a round trip for each, a copy in another region would
    /// fall behind for good.
    async fn commit(&mut self, mut groups: &[Vec<RequestOp>]) -> Result<(), Failure> {
        while !groups.is_empty() {
            let count = if self.merges { mergeable(groups, self.most) } else { 1 };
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

/// How many of the groups fit into one transaction, which may write a key only once. At least one.
fn mergeable(groups: &[Vec<RequestOp>], max_ops: usize) -> usize {
    let (mut keys, mut bytes) = (HashSet::new(), 0);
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

/// Whether the server ended the watch for good, and why.
fn ended(answer: &WatchResponse) -> Option<Failure> {
    if answer.compact_revision != 0 {
        let text = "etcdserver: mvcc: required revision has been compacted";
        return Some(Failure::new(Exit::Error, text));
    }
    answer.canceled.then(|| Failure::new(Exit::Error, answer.cancel_reason.clone()))
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn keys_get_the_new_prefix_once() {
        let bytes = Bytes::from_static;
        let names = Names { prefix: bytes(b"a/"), replacement: bytes(b"b/") };
        assert_eq!(names.copy_of(b"a/a/x"), "b/a/x");
        assert_eq!(names.range(), (bytes(b"a/"), bytes(b"a0")));
        let all = Names { prefix: Bytes::new(), replacement: bytes(b"copy/") };
        assert_eq!(all.copy_of(b"x"), "copy/x");
        assert_eq!(all.range(), (bytes(b"\0"), bytes(b"\0")));
    }
}
