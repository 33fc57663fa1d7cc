//! The flags with which an advised `etcdctl` command connects as doctor has.

use crate::global_flags::{CERT, DISCOVERY_SRV, ENDPOINTS};
use crate::session::advised_flags;
use etcd_base::args::Values;
use etcd_base::types::shell::shell_word;
use etcd_installation::{Advice, ClientTask};

#[derive(Default)]
pub(super) struct Connection {
    flags: Vec<String>,
    credentials: Vec<String>,
    has_one_endpoint: bool,
}

impl Connection {
    /// `explicit` has only what the next command must repeat, and `resolved` all settings.
    pub(super) fn new(explicit: &Values, resolved: &Values) -> Self {
        Self {
            flags: advised_flags::repeated(explicit, resolved),
            credentials: advised_flags::credentials(explicit, resolved),
            has_one_endpoint: resolved.get(&ENDPOINTS).len() == 1
                && resolved.text(&DISCOVERY_SRV).is_empty(),
        }
    }

    pub(super) fn has_one_endpoint(&self) -> bool {
        self.has_one_endpoint
    }

    pub(super) fn has_certificate(&self) -> bool {
        self.credentials.iter().any(|word| word.starts_with(&format!("--{}=", CERT.name)))
    }

    pub(super) fn advice(&self, task: ClientTask) -> Advice {
        Advice::Client { task, flags: self.flags.clone() }
    }

    pub(super) fn advice_at(&self, endpoint: &str, task: ClientTask) -> Advice {
        let mut flags = vec![format!("--endpoints={}", shell_word(endpoint))];
        flags.extend_from_slice(&self.credentials);
        Advice::Client { task, flags }
    }
}
