//! `endpoint encryption`: the master key that each member's data is under.

use serde_json::json;

use crate::commands::command;
use crate::commands::endpoint::target_endpoints;
use crate::session::{Environment, Session, block_on};
use etcd_base::args::Parsed;
use etcd_base::types::ids::MemberId;
use etcd_command::Command;
use etcd_command::failure::{ExitKind, Failure, describe};
use etcd_command::format::{Format, table};
use etcd_command::output::show;
use etcd_snapshot::at_rest;

pub(crate) static COMMAND: Command = Command {
    run: Some(|_, parsed, environment| block_on(encryption(parsed, environment))),
    description: "Prints for each endpoint whether its store is encrypted, and the ID of the\n\
                  master key. After a key change, a member rewrites its store before serving\n\
                  clients, so no data in the store is encrypted with an old key. The command\n\
                  checks neither backups nor the old copies of the store in the data directory's\n\
                  subdirectory `set-aside`.",
    example: "endpoint encryption --cluster -w table",
    ..command(
        "endpoint encryption",
        "[flags]",
        "Prints which master key encrypts each endpoint's data",
    )
};

async fn encryption(parsed: &mut Parsed, environment: &Environment) -> Result<(), Failure> {
    let session = Session::open(&mut parsed.values, environment).await?;
    let mut all = Vec::new();
    let mut failed = false;
    for endpoint in target_endpoints(&session, parsed).await? {
        match master_key_id(&session, &endpoint).await {
            Ok(id) => all.push((endpoint, id)),
            Err(why) => {
                failed = true;
                eprintln!("Failed to get the master key of endpoint {endpoint} ({why})");
            }
        }
    }
    let rows = all.iter().map(|(endpoint, id)| match id {
        Some(id) => vec![endpoint.clone(), "encrypted".to_owned(), id.escape_debug().to_string()],
        None => vec![endpoint.clone(), "plaintext".to_owned(), "-".to_owned()],
    });
    let text = match session.output.format {
        Format::Simple => rows.map(|row| row.join(", ") + "\n").collect(),
        Format::Table => {
            let headers = ["endpoint", "data", "master key id"];
            table::draw(session.output.level, &headers, &rows.collect::<Vec<_>>())
        }
        Format::Json => {
            let all = all.iter().map(|(at, id)| json!({ "endpoint": at, "master_key_id": id }));
            format!("{}\n", serde_json::Value::from_iter(all))
        }
        Format::Fields => return Err(Failure::unsupported("fields")),
        Format::Protobuf => return Err(Failure::unsupported("protobuf")),
    };
    show(text.as_bytes())?;
    if failed { Err(Failure::silent(ExitKind::Error)) } else { Ok(()) }
}

/// `None` if the member's data is in plaintext.
async fn master_key_id(session: &Session, endpoint: &str) -> Result<Option<String>, String> {
    let message = |failure: Failure| failure.message.unwrap_or_default();
    let client = session.at(endpoint).map_err(message)?;
    let response = session.within(at_rest::encryption(&client)).await;
    let response = response.map_err(|late| client.last_dial_error().unwrap_or(message(late)))?;
    let response = response.map_err(|status| describe(&status))?;
    let header = response.header.ok_or("the server has no encryption at rest: it is a Go etcd")?;
    if response.is_proxied {
        let member = MemberId(header.member_id);
        eprintln!(
            "{endpoint} is a proxy, so only member {member} was asked: to see all members, pass \
             each member's client URL in --endpoints"
        );
    }
    Ok(Some(response.master_key_id).filter(|id| !id.is_empty()))
}
