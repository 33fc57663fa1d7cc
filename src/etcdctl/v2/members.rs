//! `member list`, `add`, `remove` and `update`.

use http::{Method, StatusCode};
use serde_json::json;

use super::client::{Client, Error, Member, Refusal, Request, Response, decode};
use super::{command, plain_failure, print_line};
use crate::commands::texts;
use crate::session::block_on;
use etcd_base::args::Parsed;
use etcd_base::types::go_formats::quote;
use etcd_base::types::url::Url;
use etcd_command::failure::Failure;
use etcd_command::{Command, Environment};

pub(super) static GROUP: Command =
    command("member", "COMMAND [arguments]", "Lists and changes the members");

pub(super) static LIST: Command = Command {
    run: Some(|_, parsed, environment| block_on(list(parsed, environment))),
    ..command("member list", "", "Lists the members")
};

pub(super) static ADD: Command = Command {
    run: Some(|_, parsed, environment| block_on(add(parsed, environment))),
    ..command(
        "member add",
        "NAME PEER_URL",
        "Adds a member and prints the settings to start it with",
    )
};

pub(super) static REMOVE: Command = Command {
    run: Some(|_, parsed, environment| block_on(remove(parsed, environment))),
    ..command("member remove", "ID", "Removes a member")
};

pub(super) static UPDATE: Command = Command {
    run: Some(|_, parsed, environment| block_on(update(parsed, environment))),
    ..command("member update", "ID PEER_URLS", "Changes the peer URLs of a member")
};

async fn list(parsed: &mut Parsed, environment: &Environment) -> Result<(), Failure> {
    if !parsed.arguments.is_empty() {
        return Err(plain_failure("No arguments accepted"));
    }
    let client = Client::connect(&mut parsed.values, environment).await?;
    let members = client.members().await.map_err(plain_failure)?;
    let leader = client.send(&Request::get("/v2/members/leader")).await;
    let leader = leader.and_then(|response| decode::<Member>(&response, StatusCode::OK));
    let leader =
        leader.map_err(|error| plain_failure(format!("Failed to get leader:  {error}")))?;
    members.iter().try_for_each(|Member { id, name, peer_urls, client_urls }| {
        let peers = peer_urls.join(",");
        let clients = client_urls.join(",");
        let leads = *id == leader.id;
        print_line(if name.is_empty() {
            format!("{id}[unstarted]: peerURLs={peers}")
        } else {
            format!("{id}: name={name} peerURLs={peers} clientURLs={clients} isLeader={leads}")
        })
    })
}

async fn add(parsed: &mut Parsed, environment: &Environment) -> Result<(), Failure> {
    let Ok([name, url]) = <[String; 2]>::try_from(texts(parsed)) else {
        return Err(plain_failure("Provide a name and a single member peerURL"));
    };
    let client = Client::connect(&mut parsed.values, environment).await?;
    let response = send_urls(&client, Method::POST, "/v2/members".to_owned(), &url).await?;
    let added: Member = decode(&response, StatusCode::CREATED).map_err(plain_failure)?;
    print_line(format!("Added member named {name} with ID {} to cluster", added.id))?;
    let mut cluster = Vec::new();
    for member in client.members().await.map_err(plain_failure)? {
        let name = if member.id == added.id { &name } else { &member.name };
        cluster.extend(member.peer_urls.iter().map(|url| format!("{name}={url}")));
    }
    let name = quote(name.as_bytes());
    let cluster = quote(cluster.join(",").as_bytes());
    print_line(format!(
        "\nETCD_NAME={name}\nETCD_INITIAL_CLUSTER={cluster}\nETCD_INITIAL_CLUSTER_STATE=\"existing\""
    ))
}

async fn update(parsed: &mut Parsed, environment: &Environment) -> Result<(), Failure> {
    let Ok([id, urls]) = <[String; 2]>::try_from(texts(parsed)) else {
        return Err(plain_failure("Provide an ID and a list of comma separated peer URLs"));
    };
    let client = Client::connect(&mut parsed.values, environment).await?;
    let response = send_urls(&client, Method::PUT, format!("/v2/members/{id}"), &urls).await?;
    if response.status() != StatusCode::NO_CONTENT {
        return Err(plain_failure(Error::unexpected(&response)));
    }
    print_line(format!("Updated member with ID {id} in cluster"))
}

/// Sends peer URLs to the v2 members API; fails on an unknown member or a URL that is in use.
async fn send_urls(
    client: &Client,
    method: Method,
    target: String,
    urls: &str,
) -> Result<Response, Failure> {
    let urls = Url::parse_list(urls).map_err(plain_failure)?;
    let urls: Vec<String> = urls.iter().map(ToString::to_string).collect();
    let body = Some(("application/json", json!({ "peerURLs": urls }).to_string()));
    let response = client.send(&Request { method, target, body, is_repeatable: true }).await;
    let response = response.map_err(plain_failure)?;
    if matches!(response.status(), StatusCode::CONFLICT | StatusCode::NOT_FOUND)
        && let Ok(refusal) = serde_json::from_slice::<Refusal>(response.body())
    {
        return Err(plain_failure(refusal.message));
    }
    Ok(response)
}

async fn remove(parsed: &mut Parsed, environment: &Environment) -> Result<(), Failure> {
    let Ok([id]) = <[String; 1]>::try_from(texts(parsed)) else {
        return Err(plain_failure("Provide a single member ID"));
    };
    let client = Client::connect(&mut parsed.values, environment).await?;
    let unverified =
        |error| plain_failure(format!("Error while verifying ID against known members: {error}"));
    let members = client.members().await.map_err(unverified)?;
    if !members.iter().any(|member| member.id == id) {
        for named in members.iter().filter(|member| member.name == id) {
            eprintln!("hint: {id} is a name; the ID of that member is {}", named.id);
        }
        return Err(plain_failure(format!(
            "Couldn't find a member in the cluster with an ID of {id}."
        )));
    }
    let request = Request { method: Method::DELETE, ..Request::get(format!("/v2/members/{id}")) };
    let removed = client.send(&request).await.and_then(|response| match response.status() {
        StatusCode::NO_CONTENT | StatusCode::GONE => Ok(()),
        _ => Err(Error::unexpected(&response)),
    });
    removed.map_err(|error| {
        plain_failure(format!("Received an error trying to remove member {id}: {error}"))
    })?;
    print_line(format!("Removed member {id} from cluster"))
}
