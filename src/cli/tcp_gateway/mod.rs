//! `etcd gateway start`: passes connections on to members, byte for byte.
//!
//! Programs on a machine use one address that stays, and the gateway knows where the members are. It reads nothing of
//! what passes, so TLS is between the client and the member.

mod relay;
mod remotes;

use std::ffi::OsString;
use std::net::SocketAddr;
use std::path::Path;
use std::sync::Arc;
use std::time::Duration;

use tokio::net::{TcpListener, TcpStream};

use self::remotes::{Remote, Remotes};
use super::command::flags::{self, Flag, Kind, Values};
use super::command::go_flags::{HELP, flag, table};
use crate::client::{Resolver, Service};
use crate::config::{Exit, Tls, TlsLimits};
use crate::systemd::Notifier;
use crate::tasks::{Stage, Supervisor};
use crate::telemetry::logging;
use crate::transport::{Material, dial_as, open_file_limit};
use crate::types::url::{Scheme, Url};

const FLAGS: &[&Flag] = &[
    &flag("discovery-srv", Kind::Text, "", "domain whose SRV records name the endpoints"),
    &flag("discovery-srv-name", Kind::Text, "", "suffix of the service name in SRV records"),
    &flag("endpoints", Kind::List, "127.0.0.1:2379", "client addresses of the members"),
    &HELP,
    &flag("insecure-discovery", Kind::Switch, "false", "accept SRV records of servers without TLS"),
    &flag("listen-addr", Kind::Text, "127.0.0.1:23790", "address to take connections at"),
    &flag("retry-delay", Kind::Span, "1m0s", "pause before an endpoint that failed is tried again"),
    &flag(
        "trusted-ca-file",
        Kind::Text,
        "",
        "CA bundle that certificates of endpoints found by SRV records must lead to",
    ),
];
/// How long the members may take to show their certificates.
const HANDSHAKE: Duration = Duration::from_secs(5);
/// How long one end of a connection may go on sending when the other has ended.
const LINGER: Duration = Duration::from_secs(60);

/// Runs one command line behind `etcd gateway`, and returns when it has ended.
pub fn run(words: &[OsString]) -> Exit {
    let told = |stdout: String, code| Exit { code, stdout, stderr: String::new() };
    // Flags may also stand before `start`.
    let parsed = match flags::parse(words, FLAGS) {
        Ok(parsed) => parsed,
        Err(fault) => {
            let stderr = format!("Error: {fault}\n{}\n", help());
            return Exit { code: 1, stdout: String::new(), stderr };
        }
    };
    let is_start = parsed.arguments.first().is_some_and(|word| word == "start");
    if !is_start || parsed.values.on("help") {
        return told(help(), 0);
    }
    match start(&parsed.values) {
        Ok(()) => told(String::new(), 0),
        Err(fault) => told(format!("{fault}\n"), 1),
    }
}

/// What it is for, and its flags.
pub fn help() -> String {
    let about = "Passes connections on to the members of a cluster";
    format!("{about}\n\nUsage:\n  etcd gateway start [flags]\n\nFlags:\n{}", table(FLAGS))
}

fn start(values: &Values) -> Result<(), String> {
    let log = logging::init(&logging::Options::default()).map_err(|error| error.to_string())?;
    let runtime = tokio::runtime::Builder::new_multi_thread().enable_all().build();
    let runtime = runtime.map_err(|error| format!("cannot start the runtime: {error}"))?;
    let served = runtime.block_on(serve(values));
    log.flush();
    served
}

async fn serve(values: &Values) -> Result<(), String> {
    open_file_limit::raise_limit();
    let listen = values.text("listen-addr");
    let endpoints = endpoints(values).await?;
    let own =
        resolve(listen).await.map_err(|why| format!("failed to resolve listen host: {why}"))?;
    for Remote { address, .. } in &endpoints {
        let found = resolve(address).await;
        let found = found.map_err(|why| format!("failed to resolve endpoint host: {why}"))?;
        if let Some(same) = found.iter().find(|found| own.contains(found)) {
            return Err(format!(
                "SRV or endpoint ({address}->{same}) should not resolve to the gateway listen addr ({listen})"
            ));
        }
    }
    if endpoints.is_empty() {
        return Err("no endpoints found".to_owned());
    }
    let listener = TcpListener::bind(listen).await;
    let listener = listener.map_err(|error| format!("cannot listen on {listen}: {error}"))?;
    let addresses: Vec<&str> = endpoints.iter().map(|remote| remote.address.as_str()).collect();
    let address = listener.local_addr().map(|address| address.to_string()).unwrap_or_default();
    tracing::info!(address, endpoints = ?addresses, "ready to proxy client requests");
    Notifier::from_env().ready("passing connections on");
    let remotes = Arc::new(Remotes::new(endpoints));
    let supervisor = Supervisor::new();
    let retested = Arc::clone(&remotes).retest(values.span("retry-delay"));
    supervisor.spawn("retest endpoints", Stage::Upkeep, retested);
    loop {
        match listener.accept().await {
            Ok((client, _)) => {
                let passed = pass(client, Arc::clone(&remotes));
                supervisor.spawn("pass a connection on", Stage::Serving, passed);
            }
            // There are no files left for more connections. Those that end make room.
            Err(error) => {
                tracing::warn!(%error, "cannot accept a connection");
                tokio::time::sleep(Duration::from_millis(100)).await;
            }
        }
    }
}

/// Passes a connection on to the first member that takes it.
async fn pass(client: TcpStream, remotes: Arc<Remotes>) {
    if let Some(member) = remotes.connect().await {
        relay::between(client, member, LINGER).await;
    }
}

async fn resolve(address: &str) -> Result<Vec<SocketAddr>, String> {
    let found = tokio::net::lookup_host(address).await;
    found.map(Iterator::collect).map_err(|error| format!("{address}: {error}"))
}

/// Where the members are: in the records of a domain, or as they are listed.
async fn endpoints(values: &Values) -> Result<Vec<Remote>, String> {
    let domain = values.text("discovery-srv");
    if !domain.is_empty() {
        return discovered(values, domain).await;
    }
    let endpoints = values.list("endpoints");
    let remotes = endpoints.iter().filter(|endpoint| !endpoint.is_empty()).map(|endpoint| {
        let address = endpoint.split_once("://").map_or(endpoint.as_str(), |(_, address)| address);
        let url = Url::parse(&format!("http://{}", address.trim_end_matches('/')));
        url.map(|url| Remote::new(url.authority, 0, 0))
            .map_err(|error| format!("error parsing endpoint {endpoint:?}: {error}"))
    });
    remotes.collect()
}

async fn discovered(values: &Values, domain: &str) -> Result<Vec<Remote>, String> {
    let suffix = values.text("discovery-srv-name");
    let resolver = Resolver::read(Path::new("/etc/resolv.conf"));
    let found = resolver.of_domain("etcd-client", domain, suffix).await;
    let [secure, plain] =
        found.map_err(|[secure, plain]| format!("dns lookup errors: {secure} and {plain}"))?;
    let remote = |service: &Service| {
        let host = service.host.trim_end_matches('.');
        Remote::new(format!("{host}:{}", service.port), service.priority, service.weight)
    };
    if values.on("insecure-discovery") {
        return Ok(secure.iter().chain(&plain).map(remote).collect());
    }
    let mut verified = Vec::new();
    for remote in secure.iter().map(remote) {
        match is_trusted(&remote.address, domain, values.text("trusted-ca-file")).await {
            Ok(()) => verified.push(remote),
            Err(error) => tracing::warn!(endpoint = remote.address, error, "ignoring an endpoint"),
        }
    }
    Ok(verified)
}

/// Whether a member shows a certificate for the domain.
async fn is_trusted(address: &str, domain: &str, authority: &str) -> Result<(), String> {
    let files = Tls {
        trusted_ca_file: Some(authority.into()).filter(|_| !authority.is_empty()),
        ..Tls::default()
    };
    let material =
        Material::load(&files, &TlsLimits::default()).map_err(|error| error.to_string())?;
    let config = material.client_config(false).map_err(|error| error.to_string())?;
    let url = Url { scheme: Scheme::Https, authority: address.to_owned() };
    let config = Arc::new(config);
    let dialled = tokio::time::timeout(HANDSHAKE, dial_as(&url, Some(&config), Some(domain))).await;
    match dialled {
        Ok(Ok(_)) => Ok(()),
        Ok(Err(error)) => Err(error.to_string()),
        Err(_) => Err(format!("no handshake within {HANDSHAKE:?}")),
    }
}
