//! The panic hook: logs a panic and ends the daemon.

use std::backtrace::Backtrace;
use std::panic::{PanicHookInfo, set_hook, take_hook};

use super::logging::LogHandle;

/// Whether the process ends after a panic is logged.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub enum OnPanic {
    /// Abort with SIGABRT: a daemon whose state may be half-updated must not keep serving.
    Abort,
    Unwind,
}

/// Installs a hook that logs each panic with its location and backtrace. With [`OnPanic::Unwind`]
/// the previous hook runs afterwards.
pub fn install(log: LogHandle, then: OnPanic) {
    let before = take_hook();
    set_hook(Box::new(move |info| {
        report(info);
        log.flush();
        match then {
            OnPanic::Abort => std::process::abort(),
            OnPanic::Unwind => before(info),
        }
    }));
}

fn report(info: &PanicHookInfo<'_>) {
    let location = info.location().map_or_else(|| String::from("unknown"), ToString::to_string);
    let payload = info.payload();
    let text = payload.downcast_ref::<&str>().copied();
    let text = text.or_else(|| payload.downcast_ref::<String>().map(String::as_str));
    let thread = std::thread::current();
    let stack = Backtrace::force_capture().to_string();
    tracing::error!(
        severity = "panic",
        panic = text.unwrap_or("the panic carried no message"),
        "place" = location,
        thread = thread.name().unwrap_or("unnamed"),
        version = crate::types::version::OURS,
        "git-sha" = crate::types::version::commit(),
        stacktrace = stack,
        "internal error (panic); acknowledged writes are on disk and a restart is safe; please \
         report this line",
    );
}
