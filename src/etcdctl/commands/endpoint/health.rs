//! `endpoint health`.

use std::time::{Duration, Instant};

use bytes::Bytes;
use tokio::task::JoinSet;
use tonic::Code;

use crate::commands::command;
use crate::commands::endpoint::target_endpoints;
use crate::print::{Health, render_health};
use crate::session::{Environment, Session, block_on, is_denied_without_reason};
use etcd_base::args::Parsed;
use etcd_base::types::etcd_error::EtcdError;
use etcd_base::types::go_formats;
use etcd_command::Command;
use etcd_command::failure::{ExitKind, Failure, describe};
use etcd_command::format::Format;
use etcd_command::output::show;
use etcd_net::client::Client;
use etcd_proto::etcdserverpb::{AlarmRequest, AlarmType, RangeRequest, StatusRequest};
use etcd_proto::health::HealthCheckRequest;
use etcd_proto::health::health_check_response::ServingStatus;

pub(crate) static COMMAND: Command = Command {
    run: Some(|_, parsed, environment| block_on(health(parsed, environment))),
    description: "Reads a key through each endpoint. The exit code is 1 if any endpoint is\n\
                  unhealthy.",
    example: "endpoint health --cluster",
    ..command("endpoint health", "[flags]", "Checks the health of the endpoints")
};

/// The key whose linearizable read tests the endpoint. It need not exist.
const PROBE: &[u8] = b"health";
/// How long a member that has failed the read may take to report its status.
const STATUS_TIMEOUT: Duration = Duration::from_millis(500);

async fn health(parsed: &mut Parsed, environment: &Environment) -> Result<(), Failure> {
    // Do not log in yet: a failed login must be reported per endpoint.
    let session = Session::prepare(&mut parsed.values, environment).await?;
    let endpoints = target_endpoints(&session, parsed).await?;
    let session = std::sync::Arc::new(session);
    let mut probes = JoinSet::new();
    for endpoint in endpoints {
        let session = std::sync::Arc::clone(&session);
        probes.spawn(async move { probe(&session, endpoint).await });
    }
    // Results are listed in the order of completion, as by etcd's `etcdctl`.
    let mut all = Vec::new();
    while let Some(one) = probes.join_next().await {
        all.extend(one.ok());
    }
    show(render_health(session.output, &all)?.as_bytes())?;
    let mut sick = all.iter().filter(|one| !one.healthy).peekable();
    if sick.peek().is_none() {
        return Ok(());
    }
    if session.output.format == Format::Simple {
        for Health { endpoint, error, .. } in sick {
            eprintln!("{endpoint} is unhealthy: failed to commit proposal: {error}");
        }
    }
    Err(Failure::new(ExitKind::Error, "unhealthy cluster"))
}

async fn probe(session: &Session, endpoint: String) -> Health {
    let client = match session.log_in_at(&endpoint).await {
        Ok(client) => client,
        Err(failure) => {
            let error = failure.message.unwrap_or_default();
            return Health { endpoint, healthy: false, took: String::new(), error };
        }
    };
    let begun = Instant::now();
    let error = check(session, &client, &endpoint).await.err().unwrap_or_default();
    let took = go_formats::duration(Instant::now().duration_since(begun));
    Health { endpoint, healthy: error.is_empty(), took, error }
}

/// A member reports its status by itself, whereas a read needs a quorum.
async fn hint_at_quorum(client: &Client, endpoint: &str) {
    let mut maintenance = client.maintenance();
    let status = tokio::time::timeout(STATUS_TIMEOUT, maintenance.status(StatusRequest {})).await;
    if matches!(status, Ok(Ok(_))) {
        eprintln!(
            "hint: {endpoint}: the member responds, but the test read timed out waiting \
             for a quorum; \
             check that more than half of the members are running"
        );
    }
}

async fn check(session: &Session, client: &Client, endpoint: &str) -> Result<(), String> {
    let request = RangeRequest { key: Bytes::from_static(PROBE), ..RangeRequest::default() };
    match session.call(client, client.kv().range(request)).await {
        Ok(_) => {}
        // A read is denied permission only after consensus, so the cluster is healthy.
        Err(status) if is_denied_without_reason(&status) => {}
        Err(status) if EtcdError::RoleDenied.is_in(status.message()) => {}
        Err(status) => {
            if status.code() == Code::DeadlineExceeded && client.unreached().is_empty() {
                hint_at_quorum(client, endpoint).await;
            }
            return Err(describe(&status));
        }
    }
    let response = session.call(client, client.maintenance().alarm(AlarmRequest::default())).await;
    let alarms = response.map_err(|_| "Unable to fetch the alarm list".to_owned())?.alarms;
    if alarms.is_empty() {
        return check_serving(session, client).await;
    }
    let names = alarms.iter().map(|alarm| match alarm.alarm() {
        AlarmType::Nospace => "NOSPACE ",
        AlarmType::Corrupt => "CORRUPT ",
        AlarmType::None => "UNKNOWN ",
    });
    Err(format!("Active Alarm(s): {}", names.collect::<String>()))
}

/// A damaged member may still return the probed key. A proxy need not have the health service.
async fn check_serving(session: &Session, client: &Client) -> Result<(), String> {
    match session.call(client, client.health().check(HealthCheckRequest::default())).await {
        Ok(response) if response.status() == ServingStatus::NotServing => {
            Err("the member reports NOT_SERVING, for example because its store is damaged or it \
                 is shutting down"
                .to_owned())
        }
        _ => Ok(()),
    }
}
