//! `elect`: campaigns in an election or observes it.

use bytes::Bytes;

use crate::commands::command;
use crate::commands::kv::key_range::bytes;
use crate::concurrency::session::{LeaseSession, SESSION_TTL, Wording, failed};
use crate::concurrency::waiters::{first_event, oldest, prefix, revision};
use crate::print::KvResponse;
use crate::session::{Environment, Session, block_on};
use etcd_base::args::{Parsed, flags};
use etcd_base::tasks::Signals;
use etcd_base::types::range::prefix_end;
use etcd_command::Command;
use etcd_command::failure::Failure;
use etcd_proto::etcdserverpb::{RangeResponse, ResponseHeader, WatchCreateRequest};
use etcd_proto::mvccpb::KeyValue;
use etcd_proto::mvccpb::event::EventType;

flags! { FLAGS;
    LISTEN: bool = "listen", "observation mode: prints each leader", short('l');
}

const WORDING: Wording = Wording { expired: "elect: session expired", held: "the leadership" };

pub(crate) static COMMAND: Command = Command {
    flags: FLAGS,
    run: Some(|_, parsed, environment| block_on(elect(parsed, environment))),
    description: "Campaigns in an election with a proposal, waits to be elected, prints the \
                  leader\n\
                  key, and stays leader until you stop the command. With -l, prints each new \
                  leader\n\
                  instead. The exit code is 1 if the leadership is lost.",
    example: "elect scheduler host-1",
    ..command(
        "elect",
        "<election-name> [proposal] [flags]",
        "Participates in a leader election, or observes it",
    )
};

async fn elect(parsed: &mut Parsed, environment: &Environment) -> Result<(), Failure> {
    let listen = parsed.values.get(&LISTEN);
    match parsed.arguments.as_slice() {
        [_] if !listen => Err(Failure::bad_args("no proposal argument but -l not set")),
        [_, _] if listen => Err(Failure::bad_args("proposal given but -l is set")),
        [name] => {
            let name = bytes(name);
            let session = Session::open_without_timeout(&mut parsed.values, environment).await?;
            let mut signals = Signals::listen_to_stops()
                .map_err(|error| failed(format!("cannot listen for signals: {error}")))?;
            tokio::select! {
                ended = observe(&session, &name) => ended,
                _ = signals.next() => Ok(()),
            }
        }
        [name, proposal] => {
            let name = bytes(name);
            let proposal = bytes(proposal);
            let mut lease_session =
                LeaseSession::begin(parsed, environment, SESSION_TTL, WORDING).await?;
            let outcome = lead(&mut lease_session, &name, proposal).await;
            lease_session.end(outcome).await
        }
        _ => {
            let text = "elect takes one election name argument and an optional proposal argument";
            Err(Failure::bad_args(text))
        }
    }
}

async fn lead(
    lease_session: &mut LeaseSession,
    name: &[u8],
    proposal: Bytes,
) -> Result<(), Failure> {
    let held = lease_session.wait_for(name, proposal).await?;
    lease_session.print(&held, WORDING.expired).await?;
    lease_session.next().await;
    Ok(())
}

/// Prints each leader, and each new proposal of a leader.
async fn observe(session: &Session, name: &[u8]) -> Result<(), Failure> {
    let prefix = prefix(name);
    let client = &session.client;
    loop {
        let response = session.request(client.kv().range(oldest(&prefix))).await?;
        let now = response.header.unwrap_or_default();
        let (mut header, mut leader) = match response.kvs.into_iter().next() {
            Some(leader) => (now, leader),
            None => match first_put(session, &prefix, now.revision).await? {
                Some(elected) => elected,
                None => continue,
            },
        };
        loop {
            print(session, header, &leader)?;
            let request = WatchCreateRequest {
                key: leader.key.clone(),
                start_revision: revision(Some(&header)) + 1,
                ..WatchCreateRequest::default()
            };
            let next = first_event(client, request, |_| true).await?;
            let Some((seen, event)) = next else { break };
            match (event.r#type(), event.kv) {
                (EventType::Put, Some(kv)) => {
                    // Use the event's revision: the header's may include later changes that are not
                    // delivered yet.
                    header = ResponseHeader { revision: kv.mod_revision, ..seen };
                    leader = kv;
                }
                _ => break,
            }
        }
    }
}

async fn first_put(
    session: &Session,
    prefix: &Bytes,
    since: i64,
) -> Result<Option<(ResponseHeader, KeyValue)>, Failure> {
    let request = WatchCreateRequest {
        key: prefix.clone(),
        range_end: prefix_end(prefix).unwrap_or_default(),
        start_revision: since + 1,
        ..WatchCreateRequest::default()
    };
    let put = |event: &etcd_proto::mvccpb::Event| event.r#type() == EventType::Put;
    let found = first_event(&session.client, request, put).await?;
    Ok(found.and_then(|(header, event)| {
        let kv = event.kv?;
        Some((ResponseHeader { revision: kv.mod_revision, ..header }, kv))
    }))
}

fn print(session: &Session, header: ResponseHeader, leader: &KeyValue) -> Result<(), Failure> {
    let kvs = vec![leader.clone()];
    let response = RangeResponse { header: Some(header), kvs, ..RangeResponse::default() };
    session.print(&KvResponse::Get(&response))
}
