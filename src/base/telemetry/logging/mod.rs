//! Logging in the layouts of zap, etcd's logger.
//!
//! Modules log with the macros of `tracing`: `info!("local-member-id" = %id, "added member")`. The
//! calling thread renders the line and puts it in a bounded queue, which one thread writes out. A
//! slow disk or a stopped terminal therefore drops lines, which are counted, and never blocks a
//! request.
//!
//! Three field names are special: `logger` names the subsystem, `severity` raises an error to
//! `dpanic`, `panic` or `fatal`, and `stacktrace` is written last. A value recorded with `?` whose
//! text is a JSON array, such as a list of strings, is written as an array.

mod backups;
mod bridge;
pub mod journal_stream;
mod line;
mod output;
mod queue;
mod rotate;
mod sample;
mod severity;
mod subscriber;

use std::sync::Arc;
use std::sync::atomic::{AtomicU8, Ordering};
use std::{io, path::PathBuf};

pub use severity::Severity;

pub use line::local;
use output::Output;
pub use output::{journal_message, log_about_unit};
use queue::Queue;
pub use queue::is_reopen_failing;
pub use rotate::{Rotating, Rotation};

/// The value of `--log-format`.
#[derive(Clone, Copy, Debug, Default, PartialEq, Eq)]
pub enum Format {
    /// One JSON object per line, as etcd's `zap` logger writes it.
    #[default]
    Json,
    /// zap's console layout: tab-separated columns, then the event's fields as JSON.
    Console,
}

/// What to log and where; the fields are etcd's `--log-*` flags.
#[derive(Clone, Debug)]
pub struct Options {
    /// The log level: `debug`, `info`, `warn`, `error`, `dpanic`, `panic` or `fatal`.
    pub level: String,
    /// Where to log: `default`, `stderr`, `stdout`, `systemd/journal` or paths of files.
    pub outputs: Vec<String>,
    pub format: Format,
    /// Whether the log file is rotated; if so, exactly one of the outputs must be a file.
    pub enable_rotation: bool,
    /// The rotation settings: `maxsize` (MB), `maxage` (days), `maxbackups`, `localtime` and
    /// `compress`.
    pub rotation_config_json: String,
}

impl Default for Options {
    fn default() -> Self {
        Self {
            level: String::from("info"),
            outputs: vec![String::from("default")],
            format: Format::Json,
            enable_rotation: false,
            rotation_config_json: String::from("{}"),
        }
    }
}

/// Why logging could not be set up or changed.
#[derive(Debug, thiserror::Error)]
pub enum LogError {
    #[error("unknown log level {0:?}; use debug, info, warn, error, dpanic, panic or fatal")]
    Level(String),
    #[error("--log-rotation-config-json {json:?} is not valid: {reason}")]
    Rotation { json: String, reason: String },
    #[error("--enable-log-rotation needs exactly one file among --log-outputs, found {found}")]
    RotationFiles { found: usize },
    #[error("cannot open log output {path:?}: {source}")]
    Open { path: PathBuf, source: io::Error },
    #[error("cannot start the log thread: {0}")]
    Thread(io::Error),
    #[error("logging is already set up in this process")]
    Twice,
}

/// A handle to the process-wide logger; clones share its level and queue.
#[derive(Clone, Debug)]
pub struct LogHandle {
    level: Arc<AtomicU8>,
    queue: Arc<Queue>,
}

impl LogHandle {
    /// Changes the log level. An unknown level is an error and changes nothing.
    pub fn set_level(&self, level: &str) -> Result<(), LogError> {
        let level = parse_level(level)?;
        self.level.store(level as u8, Ordering::Relaxed);
        bridge::set_level(level);
        // `tracing` caches per call site whether it is enabled.
        tracing::callsite::rebuild_interest_cache();
        Ok(())
    }

    /// Reopens the log files before the next line, after logrotate has moved them.
    pub fn reopen(&self) {
        self.queue.reopen();
    }

    /// Waits until the lines logged so far are written, at most a second.
    pub fn flush(&self) {
        self.queue.flush();
    }
}

/// Sets up the process-wide logger for both `tracing` and `log`. Fails if an option is invalid, an
/// output cannot be opened, or a logger is already set.
pub fn init(options: &Options) -> Result<LogHandle, LogError> {
    let (subscriber, handle) = build(options)?;
    let emitter = Arc::clone(&subscriber.emitter);
    tracing::subscriber::set_global_default(subscriber).map_err(|_| LogError::Twice)?;
    bridge::install(emitter);
    handle.set_level(&options.level)?;
    Ok(handle)
}

fn build(options: &Options) -> Result<(subscriber::Subscriber, LogHandle), LogError> {
    let level = Arc::new(AtomicU8::new(parse_level(&options.level)? as u8));
    let outputs = outputs(options)?;
    let queue = Queue::start(outputs, options.format).map_err(LogError::Thread)?;
    let handle = LogHandle { level: Arc::clone(&level), queue: Arc::clone(&queue) };
    let emitter = subscriber::Emitter::new(level, options.format, queue);
    Ok((subscriber::Subscriber { emitter: Arc::new(emitter) }, handle))
}

fn outputs(options: &Options) -> Result<Vec<Output>, LogError> {
    let mut names: Vec<&str> = options.outputs.iter().map(String::as_str).collect();
    names.iter_mut().filter(|name| **name == "default").for_each(|name| *name = "stderr");
    // Deduplicate, so that a log output listed twice does not get every line twice.
    names.sort_unstable();
    names.dedup();
    let rotation = if options.enable_rotation {
        let found = names.iter().filter(|name| Output::is_file(name)).count();
        if found != 1 {
            return Err(LogError::RotationFiles { found });
        }
        Some(Rotation::parse(&options.rotation_config_json)?)
    } else {
        None
    };
    names.into_iter().map(|name| Output::open(name, rotation.as_ref())).collect()
}

/// The fuzz target for `--log-rotation-config-json`.
#[cfg(any(test, feature = "testing"))]
pub fn rotation(bytes: &[u8]) {
    let _ = Rotation::parse(&String::from_utf8_lossy(bytes));
}

fn parse_level(level: &str) -> Result<Severity, LogError> {
    Severity::parse(level).ok_or_else(|| LogError::Level(String::from(level)))
}

#[cfg(test)]
mod tests;
