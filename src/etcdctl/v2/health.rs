//! `cluster-health`.

use std::time::Duration;

use serde_json::Value;

use super::client::{Client, Member, Request};
use super::{SERVER_ERROR, UNHEALTHY, command, print_line, until_interrupted};
use crate::session::block_on;
use etcd_base::args::{Flag, Parsed};
use etcd_command::failure::Failure;
use etcd_command::{Command, Environment};

/// Interval between the checks of `--forever`.
const INTERVAL: Duration = Duration::from_secs(10);
/// Timeout for `/health`; longer than a member without a quorum takes to report that.
const TIMEOUT: Duration = Duration::from_secs(30);

const FOREVER: Flag<bool> =
    Flag::new("forever", "check every 10 seconds until interrupted").short('f');

pub(super) static COMMAND: Command = Command {
    flags: &[FOREVER.spec],
    description: "Exits with 5 unless all members are healthy.",
    run: Some(|_, parsed, environment| block_on(cluster_health(parsed, environment))),
    ..command("cluster-health", "[flags]", "Checks the health of every member")
};

async fn cluster_health(parsed: &mut Parsed, environment: &Environment) -> Result<(), Failure> {
    let client = Client::new(&mut parsed.values, environment).await?;
    let members = match client.members().await {
        Ok(members) => members,
        Err(error) => {
            print_line("cluster may be unhealthy: failed to list members")?;
            return Err(error.into_failure(SERVER_ERROR));
        }
    };
    if !parsed.values.get(&FOREVER) {
        return check_all(&client, &members).await?.then_some(()).ok_or(Failure::silent(UNHEALTHY));
    }
    until_interrupted(async {
        loop {
            check_all(&client, &members).await?;
            print_line("\nnext check after 10 second...\n")?;
            tokio::time::sleep(INTERVAL).await;
        }
    })
    .await
}

/// Prints the health of each member and of the cluster; returns whether all are healthy.
async fn check_all(client: &Client, members: &[Member]) -> Result<bool, Failure> {
    let mut healthy = 0;
    for member in members {
        healthy += usize::from(check(client, member).await?);
    }
    print_line(match healthy {
        all if all == members.len() => "cluster is healthy",
        0 => "cluster is unavailable",
        _ => "cluster is degraded",
    })?;
    Ok(healthy == members.len())
}

async fn check(client: &Client, member: &Member) -> Result<bool, Failure> {
    let Member { id, client_urls, .. } = member;
    for url in client_urls {
        match is_healthy(client, url).await {
            Ok(is_healthy) => {
                let health = if is_healthy { "healthy" } else { "unhealthy" };
                print_line(format!("member {id} is {health}: got {health} result from {url}"))?;
                return Ok(is_healthy);
            }
            Err(why) => {
                print_line(format!("failed to check the health of member {id} on {url}: {why}"))?
            }
        }
    }
    let why = match client_urls.as_slice() {
        [] => "no available published client urls".to_owned(),
        urls => format!("[{}] are all unreachable", urls.join(" ")),
    };
    print_line(format!("member {id} is unreachable: {why}")).map(|()| false)
}

async fn is_healthy(client: &Client, url: &str) -> Result<bool, String> {
    let response = client.send_to(url, &Request::get("/health"), TIMEOUT).await;
    let response = response.map_err(|error| format!("Get \"{url}/health\": {error}"))?;
    let body: Value = serde_json::from_slice(response.body()).map_err(|error| error.to_string())?;
    // In `/health`, etcd 3.3.0 sends `health` as a boolean, all other releases as a string.
    Ok(body.get("health").is_some_and(|health| health == "true" || health == true))
}
