//! Forwards the records of the `log` crate, which fjall and rustls use, to the server's log.

use std::sync::Arc;

use log::{Level, LevelFilter, Log, Metadata, Record};

use super::line::Content;
use super::severity::Severity;
use super::subscriber::Emitter;
use crate::telemetry::engine_errors;

struct Bridge {
    emitter: Arc<Emitter>,
}

/// Installs `emitter` as the logger of the `log` crate, unless there already is one.
pub(super) fn install(emitter: Arc<Emitter>) {
    // An existing logger, such as an embedding program's, is kept.
    let _ = log::set_boxed_logger(Box::new(Bridge { emitter }));
}

/// Sets the maximum level of the `log` crate, so that filtered records are not formatted.
pub(super) fn set_level(level: Severity) {
    log::set_max_level(match level.for_libraries() {
        Severity::Debug => LevelFilter::Debug,
        Severity::Info => LevelFilter::Info,
        Severity::Warn => LevelFilter::Warn,
        _ => LevelFilter::Error,
    });
}

/// Whether `record` advises a larger block cache. The storage engine keeps that cache small on purpose.
fn is_cache_advice(record: &Record<'_>) -> bool {
    let text = record.args().as_str().unwrap_or_default();
    record.target().starts_with("lsm_tree") && text.starts_with("Cache shard capacity")
}

fn severity(metadata: &Metadata<'_>) -> Severity {
    match metadata.level() {
        // rustls warns about client mistakes on every connection; the listener already logs failed
        // handshakes.
        Level::Warn if metadata.target().starts_with("rustls") => Severity::Debug,
        Level::Error => Severity::Error,
        Level::Warn => Severity::Warn,
        Level::Info => Severity::Info,
        Level::Debug | Level::Trace => Severity::Debug,
    }
}

impl Log for Bridge {
    fn enabled(&self, metadata: &Metadata<'_>) -> bool {
        self.emitter.wants(severity(metadata), metadata.target())
    }

    fn log(&self, record: &Record<'_>) {
        engine_errors::count(record);
        if self.enabled(record.metadata()) && !is_cache_advice(record) {
            let content = Content { message: record.args().to_string(), ..Content::default() };
            self.emitter.emit(severity(record.metadata()), record.file(), record.line(), &content);
        }
    }

    fn flush(&self) {}
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn what_clients_do_wrong_in_a_handshake_is_no_warning_of_the_library() {
        let of = |target| severity(&Metadata::builder().level(Level::Warn).target(target).build());
        assert_eq!(of("rustls::msgs::handshake"), Severity::Debug);
        assert_eq!(of("fjall::journal"), Severity::Warn);
    }
}
