//! Settings of the process as a whole: where its configuration comes from, and its hardening.

use std::path::PathBuf;

use super::tls::TlsFlags;
use crate::schema::{Topic, settings};
use crate::stack::Stack;
use crate::value::{Bool, Text};

settings! {
    /// Settings that control how the rest of the configuration is loaded.
    pub(crate) struct General in Other {
        /// Path to the configuration file; environment variables and flags override the file.
        config_file: String = Text("config-file", "").file_keys(&[]) as CONFIG_FILE;
        /// Print the version and exit.
        version: bool = Bool("version", "false").file_keys(&[]) as VERSION;
        /// Feature gates as Name=true,Other=false. AllAlpha sets all alpha gates, and AllBeta sets
        /// all beta gates.
        feature_gates: String = Text("feature-gates", "") as FEATURE_GATES;
        /// Certificate directory created by `etcd cert`. By default, etcd then uses the client and
        /// peer certificates in this directory, requires certificate authentication, and uses https
        /// URLs on localhost. If you set this as a flag or variable, etcd also reads any
        /// etcd.conf.yml next to the directory.
        pub(super) pki_dir: Option<PathBuf> = Text("pki-dir", "").under(Topic::Security) as PKI_DIR;
        /// Deprecation stage of the v2 API.
        v2_deprecation: String = Text("v2-deprecation", "not-yet")
            .one_of(&[
                "not-yet", "write-only", "write-only-skip-check", "write-only-drop-data", "gone",
            ])
            .no_effect(super::obsolete::V2_IN_V3) as V2_DEPRECATION;
    }
}

settings! {
    /// Restrictions that limit what an attacker gains from controlling the process.
    #[derive(Copy)]
    pub struct Hardening in Security {
        /// Disable core dumps, ptrace and new privileges. Where the kernel has Landlock, also
        /// forbid running programs and writing outside the server's directories. Disable this
        /// setting to attach a debugger.
        pub on: bool = Bool("harden-process", "true");
        /// Lock the process's memory in RAM, so that it is never swapped; freed memory is then not
        /// returned to the system. Needs an unlimited RLIMIT_MEMLOCK (LimitMEMLOCK=infinity in the
        /// unit) or CAP_IPC_LOCK.
        pub memory_mlock: bool = Bool("memory-mlock", "false")
            .aliases(&["experimental-memory-mlock"]).under(Topic::Other);
    }
    derived {
        /// The policy that follows from `--allow-loose-modes`.
        pub loose_directories: LooseDirectories,
    }
}

/// What to do with a data directory that other users can access.
#[derive(Clone, Copy, Debug, Default, PartialEq, Eq)]
pub enum LooseDirectories {
    /// Change the data directory to mode 0700 if the server's user owns it, and warn otherwise.
    #[default]
    Close,
    /// Use a data directory that other users can access unchanged, with a warning.
    Leave,
    /// Refuse a data directory that others can access, unless it is empty and chmod works on it.
    Refuse,
}

impl LooseDirectories {
    pub(super) fn of(stack: &Stack) -> Self {
        let allowed = TlsFlags::ALLOW_LOOSE_MODES;
        match (allowed.get(stack), allowed.is_set(stack)) {
            (false, _) => Self::Refuse,
            (true, true) => Self::Leave,
            (true, false) => Self::Close,
        }
    }
}
