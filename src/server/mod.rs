//! The server's composition root: builds a member from the lower layers, reports readiness, and
//! shuts it down in order.

mod auth_tokens;
mod awaited_call;
#[cfg(feature = "tools")]
mod backup_key;
mod certificates;
mod constant_metrics;
mod conversion;
mod damage;
mod declared_auth;
mod embedded;
mod encryption;
mod error;
mod first_comparison;
mod free_memory;
mod hardening;
mod hint;
mod listeners;
mod master_keys;
mod old_command;
mod old_copies;
mod open_stores;
mod own_membership;
mod proxy_mode;
mod reload;
mod root_password;
mod service_status;
mod start;
mod start_log;
mod steps;
mod stop;
mod taken_over;
mod transition;
mod watchdog;

use std::sync::Arc;
use std::time::Duration;

use etcd_base::memory::{self, Role};
use etcd_base::open_file_limit;
use etcd_base::systemd::Notifier;
use etcd_base::tasks::{Signal, Signals, StallTimer, Supervisor};
use etcd_base::telemetry::logging::{self, LogHandle};
use etcd_base::telemetry::panic::{self, OnPanic};
use etcd_config::{Config, Exit, Loaded};
use etcd_installation::{Lasting, lasting_files};
use etcd_net::transport::Inherited;
use hint::Hints;

pub use embedded::Embedded;
pub use error::ServerError;

/// How long a removed member keeps running, as in etcd.
const REMOVED_EXIT_DELAY: Duration = Duration::from_secs(1);
/// How long the exit waits for tokio's threads.
const RUNTIME_SHUTDOWN_TIMEOUT: Duration = Duration::from_secs(5);

/// Why [`run`] returned.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub enum Ending {
    /// A signal stopped the server gracefully. The process should then die by that signal, as etcd
    /// does.
    Signal(Signal),
    /// The member was removed from its cluster.
    Removed,
    /// The server failed to start or to continue, and has logged the error.
    Failed,
}

/// Loads the configuration again from its original sources, for SIGHUP.
pub type Reread<'a> = dyn Fn() -> Result<Loaded, Exit> + Sync + 'a;

/// Runs a server until a signal stops it or it fails.
///
/// # Errors
/// The logger or the tokio runtime cannot be set up. Later errors are logged instead.
pub fn run(loaded: Loaded, reread: &Reread<'_>) -> Result<Ending, ServerError> {
    // Taking systemd's sockets changes the environment, so do it before any other thread exists.
    let inherited = Inherited::from_env()?;
    let hardened = hardening::harden(&loaded.config);
    let log = logging::init(&log_options(&loaded))
        .map_err(|error| ServerError::from(error).with_denial(&loaded.config))?;
    panic::install(log.clone(), OnPanic::Abort);
    start_log::configuration(&loaded);
    hardening::log(hardened);
    if loaded.config.hardening.memory_mlock
        && let Err(error) = hardening::lock_memory()
    {
        tracing::error!(severity = "fatal", %error, "failed to start etcd");
        log.flush();
        return Ok(Ending::Failed);
    }
    open_file_limit::raise_limit();
    let stall_timer = StallTimer::new().map_err(ServerError::Runtime)?;
    let mut runtime = tokio::runtime::Builder::new_multi_thread();
    runtime.thread_name("etcd-worker").enable_all();
    stall_timer.follow(&mut runtime, free_memory::collect_if_requested);
    let runtime = runtime.build().map_err(ServerError::Runtime)?;
    let ending = runtime.block_on(serve(loaded, log.clone(), reread, inherited, stall_timer));
    log.flush();
    // The tasks are stopped by now, but a thread may be blocked for ever on a dead disk.
    runtime.shutdown_timeout(RUNTIME_SHUTDOWN_TIMEOUT);
    ending
}

fn log_options(loaded: &Loaded) -> logging::Options {
    let log = &loaded.config.log;
    logging::Options {
        level: log.level.as_str().to_owned(),
        outputs: log.outputs.clone(),
        format: match log.format {
            etcd_config::LogFormat::Json => logging::Format::Json,
            etcd_config::LogFormat::Console => logging::Format::Console,
        },
        enable_rotation: log.enable_rotation,
        rotation_config_json: log.rotation_config_json.clone(),
    }
}

/// Starts the member or proxy, serves until the end, and stops it.
async fn serve(
    loaded: Loaded,
    log: LogHandle,
    reread: &Reread<'_>,
    inherited: Inherited,
    stall_timer: Arc<StallTimer>,
) -> Result<Ending, ServerError> {
    let mut signals = Signals::listen().map_err(ServerError::Signals)?;
    let supervisor = Supervisor::with_stall_timer(stall_timer).map_err(ServerError::Runtime)?;
    free_memory::start(&supervisor).map_err(ServerError::Runtime)?;
    let notifier = Arc::new(Notifier::from_env());
    let config = &loaded.config;
    let role = if proxy_mode::is_proxy(config) { Role::Proxy } else { Role::Member };
    memory::configure(config.member.memory_limit, role);
    if role == Role::Proxy {
        return proxy_mode::run(config, None, inherited, &mut signals, &log, &notifier).await;
    }
    let spare = inherited.try_clone().map_err(ServerError::Runtime)?;
    let starting = async {
        let lasting = lasting_files(config, "".as_ref());
        lasting.iter().try_for_each(Lasting::check).map_err(ServerError::Failed)?;
        start::start(config, &supervisor, &notifier, inherited).await
    };
    let started = tokio::select! {
        started = starting => started,
        signal = stop_signal(&mut signals, &log) => {
            notifier.stopping("stopping before the server was ready");
            stop::before_serving(&supervisor, config).await;
            return Ok(Ending::Signal(signal));
        }
        error = supervisor.failed() => {
            log_failure(&error, config);
            stop::before_serving(&supervisor, config).await;
            return Ok(Ending::Failed);
        }
    };
    let running = match started {
        Ok(running) => running,
        Err(error) => {
            if let Some(members) = proxy_mode::fallback_peer_urls(config, &error) {
                tracing::warn!(%error, "discovery cluster is full, falling back to proxy");
                stop::before_serving(&supervisor, config).await;
                let first = Some(members);
                return proxy_mode::run(config, first, spare, &mut signals, &log, &notifier).await;
            }
            let error = error.with_denial(config);
            let hint = Hints::of_this_process(config).after_failed_start(&error);
            tracing::error!(severity = "fatal", %error, hint, "failed to start etcd");
            stop::before_serving(&supervisor, config).await;
            let hint = hint.map(|hint| format!("; {hint}")).unwrap_or_default();
            notifier.last_status(&format!("failed to start: {error}{hint}"));
            return Ok(Ending::Failed);
        }
    };
    drop(spare);
    let reloader = reload::Reloader::new(log, &running, reread);
    let ending = wait_for_end(config, &running, &supervisor, &mut signals, &reloader).await;
    if let (Ending::Signal(_), Some(pod)) = (ending, &running.pod) {
        // A second signal ends the wait.
        tokio::select! {
            () = pod.depart(&running.node) => {}
            _ = wait_for_end(config, &running, &supervisor, &mut signals, &reloader) => {}
        }
    }
    stop::stop(running, &supervisor, &notifier).await;
    if ending == Ending::Removed {
        let hint = Hints::of_this_process(config).after_removal();
        let hint = hint.map(|hint| format!("; {hint}")).unwrap_or_default();
        notifier.last_status(&format!("removed from the cluster{hint}"));
    }
    Ok(ending)
}

fn log_failure(error: &str, config: &Config) {
    let hint = Hints::of_this_process(config).after_failure();
    tracing::error!(severity = "fatal", error, hint, "the server cannot continue");
}

/// Waits for a stop signal, the member's removal or a failure, and reloads on SIGHUP meanwhile.
async fn wait_for_end(
    config: &Config,
    running: &start::Running,
    supervisor: &Supervisor,
    signals: &mut Signals,
    reloader: &reload::Reloader<'_>,
) -> Ending {
    loop {
        tokio::select! {
            signal = signals.next() => match signal {
                Signal::Reload => reloader.reload(),
                signal => {
                    tracing::info!(signal = signal.name(), "received signal; shutting down");
                    break Ending::Signal(signal);
                }
            },
            () = running.node.removed() => {
                // Let the response to the MemberRemove request go out first.
                tokio::time::sleep(REMOVED_EXIT_DELAY).await;
                tracing::warn!(
                    error = "the member has been permanently removed from the cluster",
                    "server error"
                );
                let hint = Hints::of_this_process(config).after_removal();
                tracing::warn!(hint, "data-dir used by this member must be removed");
                break Ending::Removed;
            }
            error = supervisor.failed() => {
                log_failure(&error, config);
                break Ending::Failed;
            }
        }
    }
}

/// Waits for SIGTERM or SIGINT. SIGHUP only reopens the log files, so that log rotation works
/// during the start and in proxy mode.
async fn stop_signal(signals: &mut Signals, log: &LogHandle) -> Signal {
    loop {
        match signals.next().await {
            Signal::Reload => {
                log.reopen();
                tracing::info!(
                    "reopened the log files; etcd is still starting, so nothing else was reloaded"
                );
            }
            signal => return signal,
        }
    }
}
