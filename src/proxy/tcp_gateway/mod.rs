//! `etcd gateway start`: a TCP proxy that gives local programs one stable address for the cluster.
//!
//! The gateway does not inspect the traffic, so TLS runs end to end between client and member.

mod relay;
mod remotes;

use std::ffi::OsString;
use std::net::SocketAddr;
use std::path::Path;
use std::sync::Arc;
use std::time::Duration;

use tokio::net::{TcpListener, TcpStream};

use self::remotes::{Remote, Remotes};
use etcd_base::args::{self, HELP, Values};
use etcd_base::open_file_limit;
use etcd_base::systemd::Notifier;
use etcd_base::tasks::{Stage, Supervisor};
use etcd_base::telemetry::logging;
use etcd_base::types::url::{Scheme, Url, socket_address};
use etcd_command::proxy_flags::tcp::{
    DISCOVERY_SRV, DISCOVERY_SRV_NAME, ENDPOINTS, FLAGS, INSECURE_DISCOVERY, LISTEN_ADDR,
    RETRY_DELAY, TRUSTED_CA_FILE, help,
};
use etcd_config::{Exit, Tls, TlsLimits};
use etcd_net::client::{Resolver, Service};
use etcd_net::transport::{Material, dial_as};

/// Timeout of the TLS handshake that validates an endpoint found by SRV records.
const HANDSHAKE_TIMEOUT: Duration = Duration::from_secs(5);
/// How long one side of a connection may keep sending after the other has half-closed it.
const LINGER: Duration = Duration::from_secs(60);

/// Runs the command line after `etcd gateway`.
pub fn run(words: &[OsString]) -> Exit {
    let exit = |stdout: String, code| Exit { code, stdout, stderr: String::new() };
    // The gateway's flags may also stand before the subcommand `start`.
    let parsed = match args::parse(words, FLAGS) {
        Ok(parsed) => parsed,
        Err(error) => {
            let stderr = format!("Error: {error}\n{}\n", help());
            return Exit { code: 1, stdout: String::new(), stderr };
        }
    };
    let is_start = parsed.arguments.first().is_some_and(|word| word == "start");
    if !is_start || parsed.values.get(&HELP) {
        return exit(help(), 0);
    }
    match start(&parsed.values) {
        Ok(()) => exit(String::new(), 0),
        Err(error) => exit(format!("{error}\n"), 1),
    }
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
    let listen = &socket_address(values.text(&LISTEN_ADDR));
    let endpoints = endpoints(values).await?;
    let own =
        resolve(listen).await.map_err(|error| format!("failed to resolve listen host: {error}"))?;
    for Remote { address, .. } in &endpoints {
        let found = resolve(address).await;
        let found = found.map_err(|error| format!("failed to resolve endpoint host: {error}"))?;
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
    // Raise the backlog to the kernel's limit, as Go does, for clients that all reconnect at once.
    rustix::net::listen(&listener, i32::MAX)
        .map_err(|error| format!("cannot listen on {listen}: {error}"))?;
    let addresses: Vec<&str> = endpoints.iter().map(|remote| remote.address.as_str()).collect();
    let address = listener.local_addr().map(|address| address.to_string()).unwrap_or_default();
    tracing::info!(address, endpoints = ?addresses, "ready to proxy client requests");
    let supervisor = Supervisor::new();
    let notifier = Notifier::from_env();
    notifier.ready("forwarding connections");
    notifier.keep_pinging(&supervisor);
    let remotes = Arc::new(Remotes::new(endpoints));
    let retested = Arc::clone(&remotes).retest(values.get(&RETRY_DELAY));
    supervisor.spawn("retest endpoints", Stage::Maintenance, retested);
    loop {
        match listener.accept().await {
            Ok((client, _)) => {
                let passed = pass(client, Arc::clone(&remotes));
                supervisor.spawn("pass a connection on", Stage::Serving, passed);
            }
            // `accept` usually fails for lack of file descriptors; wait for connections to close.
            Err(error) => {
                tracing::warn!(%error, "cannot accept a connection");
                tokio::time::sleep(Duration::from_millis(100)).await;
            }
        }
    }
}

/// Relays a client's connection to the first member that accepts one.
async fn pass(client: TcpStream, remotes: Arc<Remotes>) {
    if let Some(member) = remotes.connect().await {
        relay::between(client, member, LINGER).await;
    }
}

async fn resolve(address: &str) -> Result<Vec<SocketAddr>, String> {
    let found = tokio::net::lookup_host(address).await;
    found.map(Iterator::collect).map_err(|error| format!("{address}: {error}"))
}

/// The members: from the SRV records of `--discovery-srv`, or else from `--endpoints`.
async fn endpoints(values: &Values) -> Result<Vec<Remote>, String> {
    let domain = values.text(&DISCOVERY_SRV);
    if !domain.is_empty() {
        return discovered(values, domain).await;
    }
    let endpoints = values.get(&ENDPOINTS);
    let remotes = endpoints.iter().filter(|endpoint| !endpoint.is_empty()).map(|endpoint| {
        let address = endpoint.split_once("://").map_or(endpoint.as_str(), |(_, address)| address);
        let url = Url::parse(&format!("http://{}", address.trim_end_matches('/')));
        url.map(|url| Remote::new(url.address(), 0, 0))
            .map_err(|error| format!("error parsing endpoint {endpoint:?}: {error}"))
    });
    remotes.collect()
}

async fn discovered(values: &Values, domain: &str) -> Result<Vec<Remote>, String> {
    let suffix = values.text(&DISCOVERY_SRV_NAME);
    let resolver = Resolver::read(Path::new("/etc/resolv.conf"));
    let found = resolver.of_domain("etcd-client", domain, suffix).await;
    let [secure, plain] =
        found.map_err(|[secure, plain]| format!("dns lookup errors: {secure} and {plain}"))?;
    let remote = |service: &Service| {
        let host = service.host.trim_end_matches('.');
        Remote::new(format!("{host}:{}", service.port), service.priority, service.weight)
    };
    if values.get(&INSECURE_DISCOVERY) {
        return Ok(secure.iter().chain(&plain).map(remote).collect());
    }
    let mut verified = Vec::new();
    for remote in secure.iter().map(remote) {
        match is_trusted(&remote.address, domain, values.text(&TRUSTED_CA_FILE)).await {
            Ok(()) => verified.push(remote),
            Err(error) => tracing::warn!(endpoint = remote.address, error, "ignoring an endpoint"),
        }
    }
    Ok(verified)
}

/// Checks that a member presents a trusted certificate for `domain`.
async fn is_trusted(address: &str, domain: &str, ca_file: &str) -> Result<(), String> {
    let files =
        Tls { trusted_ca_file: (!ca_file.is_empty()).then(|| ca_file.into()), ..Tls::default() };
    let material =
        Material::load(&files, &TlsLimits::default()).map_err(|error| error.to_string())?;
    let config = material.client_config(false).map_err(|error| error.to_string())?;
    let url = Url { scheme: Scheme::Https, authority: address.to_owned() };
    let config = Arc::new(config);
    let dialled =
        tokio::time::timeout(HANDSHAKE_TIMEOUT, dial_as(&url, Some(&config), Some(domain))).await;
    match dialled {
        Ok(Ok(_)) => Ok(()),
        Ok(Err(error)) => Err(error.to_string()),
        Err(_) => Err(format!("no handshake within {HANDSHAKE_TIMEOUT:?}")),
    }
}
