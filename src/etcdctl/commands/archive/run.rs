//! `archive run`: the agent, with its messages and its metrics page.

use std::io::{Write, stderr, stdout};
use std::sync::Arc;
use std::time::Duration;

use axum::Router;
use axum::routing::get;
use http::StatusCode;
use http::header::CONTENT_TYPE;
use parking_lot::Mutex;
use serde_json::json;

use super::flags::{
    ARCHIVE, ENCRYPT_TO, KEEP_FOR, KEEP_SNAPSHOTS, PLAINTEXT, SCRATCH_DIR, failed, keep,
    recipients, scratch_dir, store,
};
use crate::commands::command;
use crate::progress::Progress;
use crate::session::settings::SERVICE;
use crate::session::{Environment, Session, block_on};
use etcd_archive::agent::{Agent, Event, Monitor, Settings};
use etcd_base::args::{Flag, Parsed, Values, flags};
use etcd_base::tasks::{Signal, Signals, Stage, Stop, Supervisor};
use etcd_base::telemetry::metrics::{self, Registry};
use etcd_base::types::byte_size::byte_size as size;
use etcd_base::types::url::Url;
use etcd_command::Command;
use etcd_command::failure::{ExitKind, Failure};
use etcd_installation::Lasting;
use etcd_net::transport::{self, BindOptions, ConnectionPool, Limits, Memory, Serving};

flags! { FLAGS + [ARCHIVE, ENCRYPT_TO, KEEP_FOR, KEEP_SNAPSHOTS, PLAINTEXT, SCRATCH_DIR, SERVICE];
    AGENT_NAME: String = "agent-name",
        "name of this agent, as shown by `archive list` and other agents; the host name if empty";
    FLUSH_INTERVAL: Duration = "flush-interval",
        "how long to collect changes before writing them to the archive", default("500ms");
    LISTEN_METRICS: String = "listen-metrics", "HOST:PORT at which to serve /metrics and /health over HTTP";
    MAX_SPOOL_BYTES: u64 = "max-spool-bytes",
        "bytes of changes to keep in --scratch-dir while the archive cannot be written", default("4294967296");
    SNAPSHOT_INTERVAL: Duration = "snapshot-interval", "time between snapshots", default("6h0m0s");
    TAKEOVER_TIMEOUT: Duration = "takeover-timeout",
        "how long the active agent may be unresponsive before another agent takes over", default("10s");
}

pub(crate) static COMMAND: Command = Command {
    flags: FLAGS,
    run: Some(|_, parsed, environment| block_on(run(parsed, environment))),
    description: "Continuously backs up a cluster (etcd in Rust or the Go etcd) to an archive: \
                  periodic snapshots,\n\
                  and every change in between. The agent prints \"Restorable from revision N\" \
                  once a restore is\n\
                  possible, and runs until it is stopped or denied access. It changes nothing in \
                  the cluster, and\n\
                  needs the role root.\n\n\
                  If the members encrypt their data, the archive is encrypted too, and their \
                  master keys open it.\n\
                  --encrypt-to chooses other keys.\n\n\
                  Several agents may share an archive: one is active, and another takes over \
                  when the active agent\n\
                  stops.",
    example: "archive run --archive s3://backups/etcd --encrypt-to age1...",
    ..command(
        "archive run",
        "[flags]",
        "Runs the archive agent, which continuously backs up every change",
    )
};

/// Connections to the metrics page, which must leave file descriptors for the archive.
const MAX_CONNECTIONS: usize = 64;
/// The lag beyond the flush interval from which `/health` fails.
const MAX_LAG: Duration = Duration::from_secs(30);
const POLL_INTERVAL: Duration = Duration::from_millis(200);

async fn run(parsed: &mut Parsed, environment: &Environment) -> Result<(), Failure> {
    if !parsed.arguments.is_empty() {
        return Err(Failure::bad_args(
            "archive run takes no arguments; specify the archive with --archive",
        ));
    }
    let session = Session::prepare(&mut parsed.values, environment).await?;
    check_lasts(&parsed.values)?;
    let store = store(&parsed.values)?;
    let settings = settings(&parsed.values, &session)?;
    let listen =
        if parsed.values.get(&SERVICE) { Signals::listen } else { Signals::listen_to_stops };
    let mut signals = listen().map_err(|error| {
        Failure::new(ExitKind::Error, format!("cannot listen for signals: {error}"))
    })?;
    let registry = Registry::new();
    let progress = Mutex::new(Progress::new());
    registry.watch_process();
    let monitor =
        Arc::new(Monitor::new(&registry, move |event| report(&mut progress.lock(), event)));
    let supervisor = Supervisor::new();
    let max_lag = settings.flush_interval + MAX_LAG;
    if let Some(address) = parsed.values.non_empty(&LISTEN_METRICS) {
        let served = serve_metrics(address, &monitor, max_lag, &supervisor).await;
        served.map_err(|why| Failure::bad_args(format!("--listen-metrics={address}: {why}")))?;
    }
    let agent = Agent::new(settings, store, Arc::clone(&monitor));
    let stop = Stop::new();
    let stopping = async {
        if signals.next().await == Signal::Reload {
            tokio::select! {
                () = until_safe_to_stop(&monitor, max_lag) => {}
                () = stop_signal(&mut signals) => {}
            }
        }
        stop.stop();
        stop_signal(&mut signals).await;
    };
    tokio::select! {
        ended = agent.run(&stop) => ended.map_err(failed),
        () = stopping => Err(Failure::new(ExitKind::Interrupted, "interrupted: the last changes may be missing from the archive")),
    }
}

async fn stop_signal(signals: &mut Signals) {
    while signals.next().await == Signal::Reload {}
}

/// An upgrade of the package sends SIGHUP, and systemd starts the new program once this one has
/// ended. During an outage of the object store only this one can keep the changes from a compaction.
async fn until_safe_to_stop(monitor: &Monitor, max_lag: Duration) {
    let _ = writeln!(stderr(), "received SIGHUP; the agent ends once the archive has its changes");
    while !monitor.is_safe_to_stop(max_lag) {
        tokio::time::sleep(POLL_INTERVAL).await;
    }
}

/// Fails if systemd would delete the archive when it stops the agent.
fn check_lasts(values: &Values) -> Result<(), Failure> {
    let Some(dir) = values.non_empty(&ARCHIVE).filter(|it| !it.contains("://")) else {
        return Ok(());
    };
    let archive = Lasting {
        what: "the archive",
        path: dir.into(),
        is_file: false,
        setting: "ETCDCTL_ARCHIVE or --archive".to_owned(),
        safe_dir: "/var/lib/etcd-archive",
    };
    archive.check().map_err(Failure::bad_args)
}

fn settings(values: &Values, session: &Session) -> Result<Settings, Failure> {
    let at_least = |flag: &Flag<Duration>, min: Duration| match values.get(flag) {
        given if given < min => {
            Err(Failure::bad_args(format!("--{} must be at least {min:?}", flag.name)))
        }
        given => Ok(given),
    };
    let host = || rustix::system::uname().nodename().to_string_lossy().into_owned();
    let recipients = recipients(values)?;
    Ok(Settings {
        cluster: session.usable_options(),
        name: values.non_empty(&AGENT_NAME).map_or_else(host, str::to_owned),
        recipients: (!recipients.is_empty() || values.get(&PLAINTEXT)).then_some(recipients),
        flush_interval: at_least(&FLUSH_INTERVAL, Duration::from_millis(10))?,
        snapshot_interval: at_least(&SNAPSHOT_INTERVAL, Duration::from_secs(1))?,
        takeover_timeout: at_least(&TAKEOVER_TIMEOUT, Duration::from_secs(1))?,
        keep: keep(values)?,
        scratch_dir: scratch_dir(values),
        max_spool_bytes: values.get(&MAX_SPOOL_BYTES),
    })
}

/// Write errors are ignored: the backup must continue when nobody reads its messages.
fn report(progress: &mut Progress, event: Event<'_>) {
    let shown = |verb, bytes, all| format!("{verb} a snapshot: {} of {}", size(bytes), size(all));
    let line = match event {
        Event::Receives { bytes, all } => return progress.update(|| shown("receives", bytes, all)),
        Event::Uploads { bytes, all } => return progress.update(|| shown("uploads", bytes, all)),
        Event::Restorable(revision) => format!("Restorable from revision {revision}"),
        Event::Info(text) => text.to_owned(),
        Event::Warning(text) => format!("warning: {text}"),
    };
    // Errors quote servers, whose texts may have any characters.
    let line = line.replace(char::is_control, " ");
    // Dropping the old `Progress` clears its line on the terminal.
    *progress = Progress::new();
    let _ = match event {
        Event::Restorable(_) => writeln!(stdout(), "{line}"),
        _ => writeln!(stderr(), "{line}"),
    };
}

async fn serve_metrics(
    address: &str,
    monitor: &Arc<Monitor>,
    max_lag: Duration,
    supervisor: &Supervisor,
) -> Result<(), String> {
    let authority = address.strip_prefix("http://").unwrap_or(address);
    let url = Url::parse(&format!("http://{authority}")).map_err(|error| error.to_string())?;
    let bound = transport::bind_all(&[url], BindOptions::default()).await;
    let bound =
        bound.map_err(|error| error.to_string())?.pop().ok_or("no listening socket was opened")?;
    let _ = writeln!(stderr(), "serving metrics at {}/metrics", bound.url());
    let checked = Arc::clone(monitor);
    let monitor = Arc::clone(monitor);
    let health = move || {
        let (status, body) = match checked.check_health(max_lag) {
            Ok(()) => (StatusCode::OK, json!({"health": "true", "reason": ""})),
            Err(why) => {
                (StatusCode::SERVICE_UNAVAILABLE, json!({"health": "false", "reason": why}))
            }
        };
        std::future::ready((status, [(CONTENT_TYPE, "application/json")], body.to_string()))
    };
    let page = move || {
        std::future::ready(([(CONTENT_TYPE, metrics::CONTENT_TYPE)], monitor.render(max_lag)))
    };
    let serving = Serving {
        name: "metrics",
        credentials: None,
        limits: Limits { connections: ConnectionPool::new(MAX_CONNECTIONS), ..Limits::default() },
        memory: Memory::default(),
        client_time: None,
        metrics: transport::Metrics::new(&Registry::new()),
        supervisor: supervisor.clone(),
        stage: Stage::Serving,
    };
    let router: Router = Router::new().route("/metrics", get(page)).route("/health", get(health));
    transport::serve(bound, serving, router).map_err(|error| error.to_string())
}
