//! The flags that every `etcdutl` command accepts.

use std::time::Duration;

use etcd_base::args::{Parsed, Values, flags};
use etcd_base::types::version::Level;
use etcd_command::Environment;
use etcd_command::failure::Failure;
use etcd_storage::datadir::set_lock_timeout;

const EMULATED_VERSION_VARIABLE: &str = "ETCDUTL_EMULATED_VERSION";

flags! { pub(super) GLOBAL;
    EMULATED_VERSION: String = "emulated-version",
        "format output like this etcd version: 3.5 or 3.7 (or set ETCDUTL_EMULATED_VERSION)",
        default("3.5");
    TIMEOUT: Duration = "timeout",
        "time to wait for a member to unlock its data directory, 0 for no limit (default: no \
         wait; 10s when emulating 3.7)";
    WRITE_OUT: String = "write-out", "output format: fields, json, protobuf, simple or table",
        default("simple"), short('w');
}

/// Validates `--emulated-version`, fills in the flag values that the environment and that version
/// imply, and sets the process's file lock timeout.
pub(super) fn apply(values: &mut Values, environment: &Environment) -> Result<(), Failure> {
    if let Some(text) = environment.get(EMULATED_VERSION_VARIABLE).filter(|text| !text.is_empty()) {
        values.set_default(&EMULATED_VERSION, text.clone());
    }
    let level = emulated_level(values.text(&EMULATED_VERSION)).map_err(|mut failure| {
        if let Some(message) = &mut failure.message
            && !values.is_given(&EMULATED_VERSION)
        {
            message.push_str(&format!(" (from {EMULATED_VERSION_VARIABLE})"));
        }
        failure
    })?;
    if level == Level::V3_7 && !values.is_given(&TIMEOUT) {
        values.put(&TIMEOUT, "10s".to_owned());
    }
    // As in bbolt, only zero means for ever: a negative timeout fails at once.
    if let Some(text) = values.given(&TIMEOUT) {
        set_lock_timeout((text != "0s").then(|| values.get(&TIMEOUT)));
    }
    Ok(())
}

/// The etcd version that `--emulated-version` selects; [`apply`] has validated the flag.
pub(super) fn level(parsed: &Parsed) -> Level {
    Level::parse(parsed.values.text(&EMULATED_VERSION)).unwrap_or(Level::V3_5)
}

/// Parses the value of `--emulated-version`.
fn emulated_level(text: &str) -> Result<Level, Failure> {
    Level::parse(text).ok_or_else(|| {
        Failure::bad_args(format!("--emulated-version must be 3.5 or 3.7, not {text:?}"))
    })
}
