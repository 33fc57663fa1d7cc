//! Stops and starts the member's units, with the options that systemd 219 has.

use std::path::Path;
use std::process::{Command, Output};
use std::time::{Duration, Instant, SystemTime};

use rustix::time::{ClockId, clock_gettime};

use crate::cert::context::block_on;
use crate::error::CommandError;
use etcd_base::types::phrase::Phrase;
use etcd_base::types::shell::shell_word;
use etcd_cluster::startup::{Inquiry, peer_credentials};
use etcd_installation::Installation;

const POLL_INTERVAL: Duration = Duration::from_millis(200);

/// The test of sd_booted(3).
pub(crate) fn is_booted() -> bool {
    Path::new("/run/systemd/system").is_dir()
}

/// Whether the package's `etcd.service` is installed, and nobody has written another unit over it.
pub(crate) fn has_packaged_unit() -> bool {
    let text = std::fs::read_to_string("/usr/lib/systemd/system/etcd.service");
    text.is_ok_and(|text| text.contains("etcd-setup@"))
}

/// The command that stops a unit of any name, and keeps it from starting at boot.
pub(crate) fn disable_command(unit: &str) -> String {
    format!("systemctl disable --now {}", shell_word(unit))
}

pub(crate) fn start_command(unit: &str) -> String {
    format!("systemctl start {}", shell_word(unit))
}

pub(crate) fn run(program: &str, words: &[&str]) -> Result<String, CommandError> {
    run_judged(program, words, |output| output.status.success())
}

fn run_judged(
    program: &str,
    words: &[&str],
    has_succeeded: fn(&Output) -> bool,
) -> Result<String, CommandError> {
    let failed = |why: String| {
        CommandError::Failed(format!("`{program} {}` failed: {}", words.join(" "), why.trim()))
    };
    let output =
        Command::new(program).args(words).output().map_err(|error| failed(error.to_string()))?;
    if !has_succeeded(&output) {
        return Err(failed(String::from_utf8_lossy(&output.stderr).into_owned()));
    }
    Ok(String::from_utf8_lossy(&output.stdout).into_owned())
}

/// What systemd has loaded for a unit. An empty value is `None`.
pub(crate) fn properties<const N: usize>(
    unit: &str,
    names: [&str; N],
) -> Result<[Option<String>; N], CommandError> {
    let words = ["show", &format!("--property={}", names.join(",")), "--", unit];
    // systemd 219 fails if it does not know one of the properties, but it prints the others.
    let shown = run_judged("systemctl", &words, |output| {
        output.status.success() || !output.stdout.is_empty()
    })?;
    Ok(names.map(|name| {
        let value = shown.lines().find_map(|line| line.strip_prefix(name)?.strip_prefix('='));
        value.filter(|value| !value.is_empty()).map(str::to_owned)
    }))
}

/// A sentence with the cure, if systemd has not loaded the present files of a unit.
pub(crate) fn pending_reload(unit: &str) -> Option<String> {
    let [is_needed] = properties(unit, ["NeedDaemonReload"]).ok()?;
    (is_needed? == "yes").then(|| {
        format!(
            "systemd has not loaded the changed files of {unit}: run `systemctl daemon-reload`."
        )
    })
}

/// Whether the member has finished starting. It may still lack a quorum.
pub(crate) fn is_active() -> bool {
    is_booted() && run("systemctl", &["is-active", "etcd.service"]).is_ok()
}

/// Whether the member runs, or is starting.
pub(crate) fn is_started() -> bool {
    let shown = run("systemctl", &["show", "--property=SubState", "etcd.service"]);
    shown.is_ok_and(|shown| ["SubState=running", "SubState=start"].contains(&shown.trim()))
}

/// Whether the unit is installed, and `systemctl enable` would change it.
pub(crate) fn is_disabled(unit: &str) -> bool {
    let output = Command::new("systemctl").args(["is-enabled", unit]).output();
    output.is_ok_and(|output| output.stdout.trim_ascii() == b"disabled")
}

/// When the member's process was started; `None` unless it is active.
pub(crate) fn started_at() -> Option<SystemTime> {
    let shown =
        run("systemctl", &["show", "--property=ExecMainStartTimestampMonotonic", "etcd.service"])
            .ok()?;
    let started = Duration::from_micros(shown.trim().split_once('=')?.1.parse().ok()?);
    let now = Duration::try_from(clock_gettime(ClockId::Monotonic)).ok()?;
    SystemTime::now().checked_sub(now.checked_sub(started)?).filter(|_| is_active())
}

pub(crate) fn masked() -> CommandError {
    CommandError::Failed("etcd.service is masked; run `systemctl unmask etcd`".to_owned())
}

pub(crate) fn stop() -> Result<(), CommandError> {
    run("systemctl", &["stop", "etcd.service"]).map(drop)
}

/// Enables and starts the member, without waiting for it.
pub(crate) fn start() -> Result<(), CommandError> {
    // The backups fail while their member is down. An enabled archive starts with the member.
    for unit in ["etcd.service", "etcd-backup.service", "etcd-archive.service"] {
        // This fails for a unit that is not loaded, which then has no failure to forget.
        let _ = run("systemctl", &["reset-failed", unit]);
    }
    run("systemctl", &["enable", "etcd.service"])?;
    run("systemctl", &["start", "--no-block", "etcd.service"]).map(drop)
}

/// Stops the member, its issuer and the units that use its certificates, also for the next boot.
pub(crate) fn retire(on: &Installation) -> Result<(), CommandError> {
    let enabled = ["etcd.service", "etcd-archive.service", "etcd-backup.timer"];
    let all = [&["etcd-issuer.service", "etcd-renew.timer"], enabled.as_slice()].concat();
    for (verb, units) in [("disable", enabled.as_slice()), ("stop", &all)] {
        let installed = units.iter().copied().filter(|unit| on.has_unit(unit));
        run("systemctl", &[verb].into_iter().chain(installed).collect::<Vec<_>>())?;
    }
    // The revocation of this machine starts a backup, which fails once the member is removed.
    let _ = run("systemctl", &["reset-failed", "etcd-backup.service"]);
    Ok(())
}

pub(crate) fn enable_now(unit: &str) -> Result<(), CommandError> {
    run("systemctl", &["enable", unit])?;
    run("systemctl", &["start", unit]).map(drop)
}

/// Starts a backup if they are turned on. The timer would take those of a store that was set aside for
/// this cluster's, and wait until the next day.
pub(crate) fn start_backup() {
    if run("systemctl", &["is-active", "etcd-backup.timer"]).is_ok() {
        // Doctor reports a backup that is missing or has failed.
        let _ = run("systemctl", &["start", "--no-block", "etcd-backup.service"]);
    }
}

/// Repeats a backup that has failed because the member had no quorum yet, or its user was missing.
pub(crate) fn retry_first_backup() {
    if run("systemctl", &["is-failed", "etcd-backup.service"]).is_ok() {
        start_backup();
    }
}

/// Stops the member, its issuer and the timers that the package's unit has started.
pub(crate) fn stop_with_helpers() -> Result<(), CommandError> {
    run("systemctl", &["stop", "etcd-backup.service"])?;
    run("systemctl", &["stop", "etcd.service", "etcd-issuer.service", "etcd-renew.timer"])?;
    // This fails for a unit that is not loaded, which then has no failure to forget.
    let _ = run("systemctl", &["reset-failed", "etcd-backup.service"]);
    Ok(())
}

/// Waits until a unit of any name is active. Fails if it exits.
pub(crate) fn await_active(unit: &str, timeout: Duration) -> Result<(), CommandError> {
    let deadline = Instant::now() + timeout;
    loop {
        let [state, detail] =
            properties(unit, ["ActiveState", "SubState"])?.map(Option::unwrap_or_default);
        if state == "active" {
            return Ok(());
        }
        if state == "failed" || detail == "auto-restart" || Instant::now() >= deadline {
            return Err(CommandError::Failed(format!(
                "{unit} has not started; see `journalctl -u {}`",
                shell_word(unit)
            )));
        }
        block_on(async { tokio::time::sleep(POLL_INTERVAL).await })?;
    }
}

pub(crate) fn reload_units() -> Result<(), CommandError> {
    run("systemctl", &["daemon-reload"]).map(drop)
}

pub(crate) fn restart_issuer() -> Result<(), CommandError> {
    run("systemctl", &["restart", "etcd-issuer.service"]).map(drop)
}

/// The member's status line: `Ok` once it serves as a voter or a standby, `Err` if it does not within
/// `timeout`. Fails if the member exits.
pub(crate) fn wait_until_voter(timeout: Duration) -> Result<Result<String, String>, CommandError> {
    let deadline = Instant::now() + timeout;
    let mut has_run = false;
    loop {
        let names = ["ActiveState", "SubState", "StatusText", "NotifyAccess", "Result"];
        let [state, detail, status, notify_access, result] =
            properties("etcd.service", names)?.map(Option::unwrap_or_default);
        if state == "active"
            && Phrase::Serving.is_in(&status)
            && !Phrase::ServingAsLearner.is_in(&status)
        {
            return Ok(Ok(status));
        }
        if state == "active" && notify_access == "none" && is_serving() {
            return Ok(Ok(Phrase::Serving.to_string()));
        }
        // After a timeout, systemd starts a member again that waits for the others.
        if state == "failed"
            || (detail == "auto-restart" && result != "timeout")
            || (has_run && state == "inactive")
        {
            let logged = run(
                "journalctl",
                &["--unit=etcd.service", "--priority=err", "--lines=2", "--output=cat"],
            );
            let logged = logged.unwrap_or_default();
            return Err(CommandError::Failed(format!(
                "etcd.service has exited; see `journalctl -u etcd`\n{}",
                logged.trim()
            )));
        }
        if Instant::now() >= deadline {
            return Ok(Err(status));
        }
        has_run |= state != "inactive";
        block_on(async { tokio::time::sleep(POLL_INTERVAL).await })?;
    }
}

/// What the peer ports say of a service that sends systemd no status, as with `Type=simple`.
fn is_serving() -> bool {
    let service = Installation::of_service(None).ok().flatten();
    let Some(config) = service.and_then(|it| Some(it.load().ok()?.config)) else { return false };
    let Ok(credentials) = peer_credentials(&config) else { return false };
    let limit = 2 * config.member.election_timeout;
    let views = block_on(Inquiry::all_standings(&config, credentials.as_ref(), limit));
    views.unwrap_or_default().iter().any(|(_, view)| {
        let own = view.members.iter().find(|it| it.id == view.member && view.has_quorum);
        own.is_some_and(|own| {
            own.has_urls(&config.member.initial_advertise_peer_urls)
                && (!own.is_learner || config.cluster.standby)
        })
    })
}

/// Like [`wait_until_voter`], where running out of time is a failure. Returns the line to print.
pub(crate) fn await_voter(timeout: Duration) -> Result<String, CommandError> {
    match wait_until_voter(timeout)? {
        Ok(status) => Ok(format!("etcd.service is {status}")),
        Err(status) => Err(CommandError::Failed(format!(
            "etcd.service is running, but the member is not voting after {timeout:?} ({status}); \
             the member keeps trying; see `systemctl status etcd`, and check that ports 2379, \
             2380 and 2382 are open between the members"
        ))),
    }
}
