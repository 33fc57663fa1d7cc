//! The `limit` commands: rates of users and certificate names, and quotas of prefixes.

use std::ffi::OsString;
use std::os::unix::ffi::OsStrExt;

use tonic::{Response, Status};

use crate::commands::command;
use crate::commands::du::if_served;
use crate::commands::kv::key_range::bytes;
use crate::print::limits::{History, Style, title};
use crate::session::{Environment, Session, block_on};
use etcd_base::args::{Flag, Parsed, Values, flags};
use etcd_base::types::byte_size::parse_byte_size;
use etcd_base::types::go_formats::escape;
use etcd_command::Command;
use etcd_command::failure::{ExitKind, Failure, describe};
use etcd_command::output::show;
use etcd_proto::load::subject::Kind;
use etcd_proto::load::{
    Limit, LimitDeleteRequest, LimitListRequest, LimitListResponse, LimitSetRequest, Subject,
    UsageRequest,
};

flags! { FLAGS;
    BYTES: String = "bytes", "maximum bytes per second, received and sent together, such as 10MB";
    LOG_ONLY: bool = "log-only",
        "only count and log requests that exceed the limit, without rejecting them";
    QUOTA: String = "quota", "max size of the keys and values below a prefix, such as 1GiB";
    REQUESTS: u64 = "requests", "maximum requests per second";
}

pub(crate) static GROUP: Command = Command {
    min_prefix: 2,
    ..command(
        "limit",
        "<subcommand> [flags]",
        "Manages rate limits for clients and quotas for prefixes",
    )
};

pub(crate) static SET: Command = Command {
    flags: FLAGS,
    run: Some(|_, parsed, environment| block_on(set(parsed, environment))),
    description: "For a user or a certificate name, --requests and --bytes set the rates that\n\
                  each member allows. Requests above the limit are first delayed, then rejected.\n\
                  `etcdctl top` shows the names of clients. Lease renewals, health checks and\n\
                  the user root always get through.\n\n\
                  For a prefix, writes beyond --quota are refused. `etcdctl du` shows the sizes of prefixes.\n\
                  Old revisions do not count against a quota: only compaction bounds them.\n\n\
                  The new limit replaces the old one entirely.",
    example: "limit set certificate kube-apiserver --requests 500 --bytes 20MB\n\
              limit set user alice --requests 100 --log-only\n\
              limit set prefix /registry/events/ --quota 1GiB",
    ..command(
        "limit set",
        "<user|certificate|prefix> <name> [flags]",
        "Sets a rate limit for a client, or a quota for a prefix",
    )
};

async fn set(parsed: &mut Parsed, environment: &Environment) -> Result<(), Failure> {
    let limit = limit(subject("set", &parsed.arguments)?, &parsed.values)?;
    let session = Session::open(&mut parsed.values, environment).await?;
    let style = Style::of(session.output)?;
    let request = LimitSetRequest { limit: Some(limit.clone()) };
    let response = call(&session, session.client.load().limit_set(request)).await?;
    if parsed.arguments.get(1).is_some_and(|name| name.as_encoded_bytes().ends_with(b"*")) {
        eprintln!("warning: the * is a part of the name, not a wildcard");
    }
    for warning in &response.warnings {
        eprintln!("warning: {}", warning.replace(char::is_control, " "));
    }
    show(style.set(response.header.as_ref(), &limit).as_bytes())
}

pub(crate) static DELETE: Command = Command {
    run: Some(|_, parsed, environment| block_on(delete(parsed, environment))),
    description: "No rate limit applies to the `limit` commands themselves.",
    example: "limit delete certificate kube-apiserver",
    ..command("limit delete", "<user|certificate|prefix> <name> [flags]", "Removes a limit")
};

async fn delete(parsed: &mut Parsed, environment: &Environment) -> Result<(), Failure> {
    let subject = subject("delete", &parsed.arguments)?;
    let session = Session::open(&mut parsed.values, environment).await?;
    let style = Style::of(session.output)?;
    let request = LimitDeleteRequest { subject: Some(subject.clone()) };
    let response = call(&session, session.client.load().limit_delete(request)).await?;
    if !response.deleted {
        let text = format!("{} has no limit; see `etcdctl limit list`", title(Some(&subject)));
        return Err(Failure::new(ExitKind::Error, text));
    }
    show(style.deleted(response.header.as_ref(), &subject).as_bytes())
}

pub(crate) static LIST: Command = Command {
    run: Some(|_, parsed, environment| block_on(list(parsed, environment))),
    description: "For each prefix, the output also shows the size of the history (old\n\
                  revisions). Old revisions take space until a compaction, but do not count\n\
                  against the quota.",
    example: "limit list -w table",
    ..command("limit list", "[flags]", "Lists all limits, and how much of each quota is used")
};

async fn list(parsed: &mut Parsed, environment: &Environment) -> Result<(), Failure> {
    if !parsed.arguments.is_empty() {
        return Err(Failure::bad_args("limit list command accepts no arguments"));
    }
    let session = Session::open(&mut parsed.values, environment).await?;
    let style = Style::of(session.output)?;
    let response = call(&session, session.client.load().limit_list(LimitListRequest {})).await?;
    let history = history(&session, &response).await;
    show(style.list(&response, &history).as_bytes())
}

/// Measures the prefixes that have a quota. A failure only ends the measuring: a client's own rate
/// limit must not keep it from listing the limits.
async fn history(session: &Session, response: &LimitListResponse) -> History {
    let mut history = History::new();
    for limit in response.limits.iter().filter_map(|status| status.limit.as_ref()) {
        let Some(Subject { kind: Some(Kind::Prefix(prefix)) }) = &limit.subject else { continue };
        let request = UsageRequest {
            prefix: prefix.clone(),
            limit: 1,
            serializable: true,
            ..Default::default()
        };
        let usage = match session.within(session.client.load().usage(request)).await {
            Ok(usage) => usage.map_err(|status| describe(&status)),
            Err(late) => Err(late.message.unwrap_or_default()),
        };
        match usage {
            Ok(usage) => {
                let space = usage.into_inner().root.and_then(|root| root.space);
                history.insert(prefix.clone(), space.unwrap_or_default().history_bytes);
            }
            Err(why) => {
                eprintln!(
                    "warning: cannot show how much space old revisions take under some \
                     prefixes: {why}"
                );
                break;
            }
        }
    }
    history
}

async fn call<T>(
    session: &Session,
    call: impl Future<Output = Result<Response<T>, Status>>,
) -> Result<T, Failure> {
    if_served(session, call).await?.ok_or_else(|| {
        let text = "this server does not support limits: it is a Go etcd, or a proxy with \
                    --namespace";
        Failure::new(ExitKind::BadFeature, text)
    })
}

fn subject(verb: &str, arguments: &[OsString]) -> Result<Subject, Failure> {
    let usage = || {
        Failure::bad_args(format!(
            "limit {verb} needs two arguments: `user NAME`, `certificate NAME` or `prefix PREFIX` \
             (--user and --cert only log you in; they do not select the client to limit)"
        ))
    };
    let [kind, name] = arguments else { return Err(usage()) };
    let text = || {
        let invalid = || format!("the name {} is not UTF-8", escape(name.as_bytes()));
        name.to_str().map(str::to_owned).ok_or_else(|| Failure::bad_args(invalid()))
    };
    let kind = match kind.to_str() {
        Some("user") => Kind::User(text()?),
        Some("certificate" | "cert") => Kind::Certificate(text()?),
        Some("prefix") => Kind::Prefix(bytes(name)),
        _ => return Err(usage()),
    };
    Ok(Subject { kind: Some(kind) })
}

fn limit(subject: Subject, values: &Values) -> Result<Limit, Failure> {
    let has_rate = values.is_given(&REQUESTS) || values.is_given(&BYTES);
    let is_prefix = matches!(subject.kind, Some(Kind::Prefix(_)));
    if is_prefix && (has_rate || !values.is_given(&QUOTA)) {
        return Err(Failure::bad_args(
            "a prefix needs --quota; --requests and --bytes apply only to users and certificates",
        ));
    }
    if !is_prefix && (!has_rate || values.is_given(&QUOTA)) {
        let text = "a user or certificate needs --requests, --bytes or both; --quota applies \
            only to prefixes";
        return Err(Failure::bad_args(text));
    }
    if values.is_given(&REQUESTS) && values.get(&REQUESTS) == 0 {
        return Err(zero(REQUESTS.name));
    }
    Ok(Limit {
        subject: Some(subject),
        requests_per_second: values.get(&REQUESTS),
        bytes_per_second: size(values, &BYTES)?,
        quota_bytes: size(values, &QUOTA)?,
        log_only: values.get(&LOG_ONLY),
    })
}

/// The size that a flag gives; zero, which is unlimited, without the flag.
fn size(values: &Values, flag: &Flag<String>) -> Result<u64, Failure> {
    let Some(text) = values.given(flag) else { return Ok(0) };
    match parse_byte_size(text) {
        Some(0) => Err(zero(flag.name)),
        Some(bytes) => Ok(bytes),
        None => Err(Failure::bad_args(format!(
            "--{}: \"{}\" is not a size such as 4096, 500kB, 10MB or 1.5GiB",
            flag.name,
            escape(text.as_bytes())
        ))),
    }
}

/// Zero could mean "nothing" as well as "unlimited".
fn zero(flag: &str) -> Failure {
    Failure::bad_args(format!(
        "--{flag} must be at least 1; `etcdctl limit delete` removes a limit"
    ))
}
