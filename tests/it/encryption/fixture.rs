//! Adds master keys, marked data and the search for its plaintext to [`Home`].

use std::path::Path;

use crate::support::hardened::files_with;
use crate::support::home::{Home, Member};
use crate::support::process::Process;

/// Part of every key name and value that [`Member::with_secrets`] writes.
pub(super) const SECRET: &str = "s3cr3t-marker";

impl Home {
    /// Makes the master keys `a.key` and `b.key`.
    pub(super) fn with_keys() -> Self {
        let home = Self::new();
        home.ok("etcdutl encryption keygen a.key");
        home.ok("etcdutl encryption keygen b.key");
        home
    }

    /// The one error with which the server refuses to start.
    pub(super) fn refusal(&self, flags: &str) -> String {
        let mut process = Process::start(&mut self.daemon_with(flags));
        assert_eq!(process.wait_end().code(), Some(1), "{flags}");
        let lines = process.output();
        let lines =
            lines.iter().filter_map(|it| serde_json::from_str::<serde_json::Value>(it).ok());
        let fatal: Vec<_> = lines.filter(|line| line["msg"] == "failed to start etcd").collect();
        assert_eq!(fatal.len(), 1, "{flags}");
        let error = fatal[0]["error"].as_str().unwrap();
        assert!(!error.contains(char::is_control) && !error.contains("damaged"), "{error}");
        error.to_owned()
    }

    /// The ID of the master key that a data directory is under; `None` for plaintext.
    pub(super) fn key_id(&self, data_dir: &str) -> Option<String> {
        let status = self.ok(&format!("etcdutl encryption status --data-dir={data_dir} -w json"));
        let status: serde_json::Value = serde_json::from_str(&status).unwrap();
        assert_eq!(status["is_changing_key"], false);
        status["master_key_id"].as_str().map(str::to_owned)
    }

    /// Whether [`SECRET`] is readable in a file, or in any file below a folder.
    pub(super) fn exposes(&self, name: &str) -> bool {
        exposes(&self.path(name))
    }
}

pub(super) fn exposes(path: &Path) -> bool {
    !files_with(&[SECRET], path).is_empty()
}

impl Member<'_> {
    /// Writes keys whose values span several blocks of every kind of encrypted file.
    pub(super) fn with_secrets(self) -> Self {
        for number in 0..3 {
            self.etcdctl(&format!("put {SECRET}/{number} {}", SECRET.repeat(3000)));
        }
        self
    }

    pub(super) fn assert_has_secrets(&self) {
        let value = self.etcdctl(&format!("get {SECRET}/2 --print-value-only"));
        assert!(value.trim_end() == SECRET.repeat(3000), "{} bytes", value.len());
    }
}
