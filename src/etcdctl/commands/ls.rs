//! `ls`: one level of keys and prefixes.

use bytes::Bytes;

use crate::commands::command;
use crate::commands::du::{if_served, optional_prefix};
use crate::commands::kv::get::{CONSISTENCY, is_serializable};
use crate::commands::kv::key_range::open_range;
use crate::session::{Environment, Session, block_on};
use etcd_base::args::{Parsed, flags};
use etcd_base::types::range::{next_key, prefix_end};
use etcd_command::Command;
use etcd_command::failure::Failure;
use etcd_command::output::show;
use etcd_proto::etcdserverpb::RangeRequest;
use etcd_proto::load::{ListEntry, ListRequest, ListResponse};
use etcdutl::usage::flags::{SEPARATOR, separator};
use etcdutl::usage::print::Style;

/// Max names in a response of `List`, and keys in one of `Range`.
const PAGE_SIZE: u32 = 5_000;

flags! { FLAGS + [CONSISTENCY, SEPARATOR];
    REV: i64 = "rev", "kv revision to read at";
}

pub(crate) static COMMAND: Command = Command {
    flags: FLAGS,
    min_prefix: 2,
    run: Some(|_, parsed, environment| block_on(run(parsed, environment))),
    description: "Lists the keys that begin with the prefix, like a directory listing: each name\n\
                  is cut off at the next separator. All keys are read at the same revision. End\n\
                  the prefix with the separator to see what lies below it. Only keys that you\n\
                  may read are listed. The `ls` of API version 2 needs ETCDCTL_API=2.",
    example: "ls /registry/",
    ..command("ls", "[prefix] [flags]", "Lists one level of keys, like a directory")
};

async fn run(parsed: &mut Parsed, environment: &Environment) -> Result<(), Failure> {
    let revision = parsed.values.get(&REV);
    if revision < 0 {
        return Err(Failure::bad_args("--rev must not be negative; 0 is the newest revision"));
    }
    let mut request = ListRequest {
        prefix: optional_prefix(parsed, "ls")?,
        separator: separator(&parsed.values)?,
        after: Bytes::new(),
        limit: PAGE_SIZE,
        revision,
        serializable: is_serializable(&parsed.values)?,
    };
    let session = Session::open(&mut parsed.values, environment).await?;
    let style = Style::new(session.output.format, session.output.hex)?;
    let mut last = None;
    let mut is_served = true;
    loop {
        let mut page = None;
        if is_served {
            page = if_served(&session, session.client.load().list(request.clone())).await?;
            is_served = page.is_some();
        }
        let mut page = match page {
            Some(page) => page,
            None => page_by_range(&session, &request, last.as_ref()).await?,
        };
        show(style.page(&page, last.is_none()).as_bytes())?;
        let Some(entry) = page.entries.pop().filter(|_| page.more) else { return Ok(()) };
        if request.revision == 0 {
            request.revision = page.header.map_or(0, |header| header.revision);
        }
        request.after = entry.name.clone();
        last = Some(entry);
    }
}

/// The page after `last` from a server without `List`, such as a Go etcd.
async fn page_by_range(
    session: &Session,
    list: &ListRequest,
    last: Option<&ListEntry>,
) -> Result<ListResponse, Failure> {
    let (first, range_end) = open_range(list.prefix.clone(), true, false);
    let request = RangeRequest {
        key: last.and_then(first_key_after).unwrap_or(first),
        range_end,
        limit: list.limit.into(),
        revision: list.revision,
        serializable: list.serializable,
        keys_only: true,
        ..RangeRequest::default()
    };
    let range = session.request(session.client.kv().range(request)).await?;
    let mut entries: Vec<_> = range.kvs.iter().map(|kv| entry(&kv.key, list)).collect();
    entries.dedup();
    let more = range.more && entries.last().and_then(first_key_after).is_some();
    Ok(ListResponse { header: range.header, entries, more })
}

fn entry(key: &Bytes, list: &ListRequest) -> ListEntry {
    let start = list.prefix.len();
    let separator = &*list.separator;
    let rest = key.get(start..).unwrap_or_default();
    match rest.windows(separator.len()).position(|window| window == separator) {
        Some(at) => ListEntry { name: key.slice(..start + at + separator.len()), is_prefix: true },
        None => ListEntry { name: key.clone(), is_prefix: false },
    }
}

fn first_key_after(entry: &ListEntry) -> Option<Bytes> {
    if entry.is_prefix { prefix_end(&entry.name) } else { Some(next_key(&entry.name)) }
}
