//! `get`.

use std::ffi::OsString;

use tonic::Response;

use crate::commands::command;
use crate::commands::kv::key_range::{FROM_KEY, PREFIX, check_one_range, range};
use crate::print::{KvResponse, Output, render};
use crate::session::{Environment, Session, block_on};
use etcd_base::args::{Flag, Parsed, Values, flags};
use etcd_base::types::go_formats;
use etcd_base::types::range::V2_PREFIX;
use etcd_command::Command;
use etcd_command::failure::{ExitKind, Failure};
use etcd_command::format::Format;
use etcd_command::output::show;
use etcd_proto::etcdserverpb::range_request::{SortOrder, SortTarget};
use etcd_proto::etcdserverpb::{RangeRequest, RangeResponse};
use etcd_state::v2::SERVED_HEADER;

flags! { FLAGS + [CONSISTENCY, FROM_KEY, PREFIX, STREAM];
    COUNT_ONLY: bool = "count-only", "get only the count";
    KEYS_ONLY: bool = "keys-only", "get only the keys";
    LIMIT: i64 = "limit", "maximum number of results";
    MAX_CREATE_REV: i64 = "max-create-rev", "maximum create revision of the keys";
    MAX_MOD_REV: i64 = "max-mod-rev", "maximum modification revision of the keys";
    MIN_CREATE_REV: i64 = "min-create-rev", "minimum create revision of the keys";
    MIN_MOD_REV: i64 = "min-mod-rev", "minimum modification revision of the keys";
    ORDER: String = "order", "order of results: ASCEND (default) or DESCEND";
    PRINT_VALUE_ONLY: bool = "print-value-only", "omit the keys (requires -w simple)";
    REV: i64 = "rev", "kv revision to read at";
    SORT_BY: String = "sort-by", "sort target: CREATE, KEY, MODIFY, VALUE or VERSION";
}

pub(crate) const CONSISTENCY: Flag<String> =
    Flag::new("consistency", "linearizable (l) or serializable (s)").default("l");
/// The `--stream` flag of `get`, which is not accepted inside a transaction.
pub(crate) const STREAM: Flag<bool> =
    Flag::new("stream", "receive the keys in chunks; the server must be etcd 3.7 or etcd in Rust");

pub(crate) static COMMAND: Command = Command {
    flags: FLAGS,
    run: Some(|_, parsed, environment| block_on(get(parsed, environment))),
    example: "get /config/ --prefix --limit=10",
    ..command("get", "[options] <key> [range_end] [flags]", "Gets a key or a range of keys")
};

const GET_ARGUMENTS: &str =
    "get command needs one argument as key and an optional argument as range_end";

async fn get(parsed: &mut Parsed, environment: &Environment) -> Result<(), Failure> {
    let request = get_request(&parsed.values, &parsed.arguments)?;
    let session = Session::open(&mut parsed.values, environment).await?;
    let output = || {
        // As in etcd's `etcdctl`, the output flags are checked only after the request succeeded.
        if parsed.values.get(&COUNT_ONLY) && session.output.format != Format::Fields {
            return Err(Failure::bad_args("--count-only is only for `--write-out=fields`"));
        }
        let value_only = parsed.values.get(&PRINT_VALUE_ONLY);
        if value_only && session.output.format != Format::Simple {
            return Err(Failure::bad_args("print-value-only is only for `--write-out=simple`"));
        }
        Ok(Output { value_only, ..session.output })
    };
    let response = if !parsed.values.get(&STREAM) {
        let is_plain = request.range_end.is_empty() && !environment.contains_key("ETCDCTL_API");
        let key = request.key.clone();
        let call = async { session.client.kv().range(request).await.map(Response::new) };
        let (metadata, response, _) = session.request(call).await?.into_parts();
        if is_plain && response.count == 0 && metadata.contains_key(SERVED_HEADER) {
            hint_at_v2(&session, &key).await;
        }
        response
    } else if session.output.format == Format::Simple {
        let print = |chunk: RangeResponse| show(&render(output()?, &KvResponse::Get(&chunk))?);
        return stream(&session, request, print).await;
    } else {
        let mut whole = RangeResponse::default();
        let gather = |chunk: RangeResponse| {
            // Merge the chunks into one response. Only the last chunk has the header, `count` and
            // `more`.
            let mut kvs = std::mem::take(&mut whole.kvs);
            kvs.extend(chunk.kvs);
            whole = RangeResponse { kvs, ..chunk };
            Ok(())
        };
        stream(&session, request, gather).await?;
        whole
    };
    show(&render(output()?, &KvResponse::Get(&response))?)
}

/// The same command line reads a key of API version 2 in etcd 3.3.
async fn hint_at_v2(session: &Session, key: &[u8]) {
    let key = [V2_PREFIX, key.strip_prefix(b"/").unwrap_or(key)].concat().into();
    let request =
        RangeRequest { key, count_only: true, serializable: true, ..RangeRequest::default() };
    let call = async { Ok(Response::new(session.client.kv().range(request).await)) };
    if matches!(session.request(call).await, Ok(Ok(found)) if found.get_ref().count > 0) {
        eprintln!("hint: API version 2 has this key; set ETCDCTL_API=2 to read it");
    }
}

/// Calls `RangeStream` and passes each chunk to `take` as it arrives.
async fn stream(
    session: &Session,
    request: RangeRequest,
    mut take: impl FnMut(RangeResponse) -> Result<(), Failure>,
) -> Result<(), Failure> {
    let chunks = async {
        let mut chunks = session.client.kv().range_stream(request).await?.into_inner();
        while let Some(chunk) = chunks.message().await? {
            let result = take(chunk.range_response.unwrap_or_default());
            if result.is_err() {
                return Ok(Response::new(result));
            }
        }
        Ok(Response::new(Ok(())))
    };
    session.request(chunks).await?
}

pub(crate) fn get_request(
    values: &Values,
    arguments: &[OsString],
) -> Result<RangeRequest, Failure> {
    let Some(key) = arguments.first() else { return Err(Failure::bad_args(GET_ARGUMENTS)) };
    check_one_range(values)?;
    if values.get(&KEYS_ONLY) && values.get(&COUNT_ONLY) {
        let text = "`--keys-only` and `--count-only` cannot be set at the same time, choose one";
        return Err(Failure::bad_args(text));
    }
    let serializable = is_serializable(values)?;
    let (key, range_end) = range(values, key, arguments.get(1))?;
    let (min_create_revision, max_create_revision) =
        bounds(values, [&MIN_CREATE_REV, &MAX_CREATE_REV], "Create")?;
    let (min_mod_revision, max_mod_revision) = bounds(values, [&MIN_MOD_REV, &MAX_MOD_REV], "Mod")?;
    let (order, target) = sorting(values)?;
    Ok(RangeRequest {
        key,
        range_end,
        limit: values.get(&LIMIT),
        revision: values.get(&REV).max(0),
        sort_order: order.into(),
        sort_target: target.into(),
        serializable,
        keys_only: values.get(&KEYS_ONLY),
        count_only: values.get(&COUNT_ONLY),
        min_mod_revision,
        max_mod_revision,
        min_create_revision,
        max_create_revision,
    })
}

pub(crate) fn is_serializable(values: &Values) -> Result<bool, Failure> {
    match values.text(&CONSISTENCY) {
        "l" => Ok(false),
        "s" => Ok(true),
        other => {
            let text = format!("unknown consistency flag {}", go_formats::quote(other.as_bytes()));
            Err(Failure::new(ExitKind::BadFeature, text))
        }
    }
}

/// Reads a pair of minimum and maximum revision flags; zero means no bound.
fn bounds(values: &Values, flags: [&Flag<i64>; 2], name: &str) -> Result<(i64, i64), Failure> {
    let [min, max] = flags.map(|flag| values.get(flag).max(0));
    if max > 0 && min > max {
        let text = format!("getMin{name}Rev(={min}) > getMax{name}Rev(={max})");
        return Err(Failure::new(ExitKind::BadFeature, text));
    }
    Ok((min, max))
}

fn sorting(values: &Values) -> Result<(SortOrder, SortTarget), Failure> {
    let order = values.text(&ORDER);
    let target = values.text(&SORT_BY);
    let bad = |what, value| Failure::new(ExitKind::BadFeature, format!("bad sort {what} {value}"));
    let order = match order.to_uppercase().as_str() {
        "" => SortOrder::None,
        "ASCEND" => SortOrder::Ascend,
        "DESCEND" => SortOrder::Descend,
        _ => return Err(bad("order", order)),
    };
    let target = match target.to_uppercase().as_str() {
        "" | "KEY" => SortTarget::Key,
        "CREATE" => SortTarget::Create,
        "MODIFY" => SortTarget::Mod,
        "VALUE" => SortTarget::Value,
        "VERSION" => SortTarget::Version,
        _ => return Err(bad("target", target)),
    };
    // Keys come in ascending order anyway. Requesting it would make etcd read the whole range
    // before it applies the limit.
    let natural = order == SortOrder::Ascend && target == SortTarget::Key;
    Ok((if natural { SortOrder::None } else { order }, target))
}

#[cfg(test)]
mod tests {
    use super::*;
    use crate::ETCDCTL;
    use crate::commands::kv::put::put_request;
    use etcd_base::args::parse;

    fn parsed(command: &str, line: &str) -> Parsed {
        let words: Vec<OsString> = line.split(' ').map(OsString::from).collect();
        parse(&words, &ETCDCTL.find(command).unwrap().all_flags()).unwrap()
    }

    fn read(line: &str) -> Result<RangeRequest, Failure> {
        let parsed = parsed("get", line);
        get_request(&parsed.values, &parsed.arguments)
    }

    #[test]
    fn ranges_are_what_the_flags_say() {
        let ends = |line| read(line).map(|request| (request.key, request.range_end)).unwrap();
        assert_eq!(ends("a"), ("a".into(), "".into()));
        assert_eq!(ends("a c"), ("a".into(), "c".into()));
        assert_eq!(ends("a --prefix"), ("a".into(), "b".into()));
        assert_eq!(ends("a --from-key"), ("a".into(), "\0".into()));
        assert_eq!(ends(" --prefix"), ("\0".into(), "\0".into()));
    }

    #[test]
    fn options_reach_the_request() {
        let line =
            "a --limit 3 --rev 7 --consistency s --order descend --sort-by modify --keys-only";
        let request = read(line).unwrap();
        assert_eq!((request.limit, request.revision), (3, 7));
        assert!(request.serializable && request.keys_only);
        assert_eq!(request.sort_order(), SortOrder::Descend);
        assert_eq!(request.sort_target(), SortTarget::Mod);
        assert_eq!(read("a --order ASCEND").unwrap().sort_order(), SortOrder::None);
        assert_eq!(read("a --rev -5").unwrap().revision, 0);
        let line = "a --min-mod-rev 1 --max-mod-rev 2 --min-create-rev 3 --max-create-rev 4";
        let bounds = read(line).unwrap();
        assert_eq!((bounds.min_mod_revision, bounds.max_mod_revision), (1, 2));
        assert_eq!((bounds.min_create_revision, bounds.max_create_revision), (3, 4));
        assert_eq!(read("a --min-mod-rev 7").unwrap().max_mod_revision, 0, "no bound");
    }

    #[test]
    fn conflicting_get_flags_fail_with_the_exit_codes_of_etcdctl() {
        for (line, exit) in [
            ("a --prefix --from-key", ExitKind::BadArgs),
            ("a --keys-only --count-only", ExitKind::BadArgs),
            ("a b --prefix", ExitKind::BadArgs),
            ("a --consistency x", ExitKind::BadFeature),
            ("a --order x", ExitKind::BadFeature),
            ("a --sort-by x", ExitKind::BadFeature),
            ("a --min-mod-rev 5 --max-mod-rev 4", ExitKind::BadFeature),
            ("a --min-create-rev 5 --max-create-rev 4", ExitKind::BadFeature),
        ] {
            assert_eq!(read(line).unwrap_err().exit, exit, "{line}");
        }
        let lease = parsed("put", "a b --lease zz");
        let message = put_request(&lease.values, &lease.arguments).unwrap_err().message.unwrap();
        assert_eq!(
            message,
            "bad lease ID (strconv.ParseInt: parsing \"zz\": invalid syntax), expecting ID in Hex"
        );
    }
}
