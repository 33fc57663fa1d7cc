//! The flags with which an advised `etcdctl` command connects as doctor has.

use crate::global_flags::{
    CACERT, CERT, DISCOVERY_SRV, DISCOVERY_SRV_NAME, ENDPOINTS, INSECURE_DISCOVERY,
    INSECURE_SKIP_TLS_VERIFY, INSECURE_TRANSPORT, KEY, USER,
};
use etcd_base::args::{Spec, Values};
use etcd_base::types::shell::{shell_path, shell_word};
use etcd_installation::{Advice, ClientTask};

const TARGET: [Spec; 4] =
    [ENDPOINTS.spec, DISCOVERY_SRV.spec, DISCOVERY_SRV_NAME.spec, INSECURE_DISCOVERY.spec];
const FILES: [Spec; 3] = [CACERT.spec, CERT.spec, KEY.spec];
const SWITCHES: [Spec; 2] = [INSECURE_SKIP_TLS_VERIFY.spec, INSECURE_TRANSPORT.spec];

#[derive(Default)]
pub(super) struct Connection {
    /// What the next command does not get from variables and files.
    flags: Vec<String>,
    /// All but the endpoints, since `--endpoints` turns this machine's default certificates off.
    credentials: Vec<String>,
    has_one_endpoint: bool,
}

impl Connection {
    /// `explicit` has only what the next command must repeat, and `resolved` all settings.
    pub(super) fn new(explicit: &Values, resolved: &Values) -> Self {
        // Without its password, `--user` prompts for it.
        let user = explicit.given(&USER).and_then(|login| login.split(':').next());
        let user = user.map(|name| format!("--user={}", shell_word(name)));
        let tls = || FILES.iter().chain(&SWITCHES);
        let given = TARGET.iter().chain(tls()).filter(|flag| explicit.is_given(flag));
        let set = tls().filter(|flag| resolved.text(flag) != flag.default);
        Self {
            flags: given.map(|flag| word(flag, resolved)).chain(user.clone()).collect(),
            credentials: set.map(|flag| word(flag, resolved)).chain(user).collect(),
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

fn word(flag: &Spec, values: &Values) -> String {
    let text = values.text(flag);
    let value = match std::path::absolute(text) {
        Ok(path) if FILES.iter().any(|file| file.name == flag.name) => shell_path(&path),
        _ if flag.name == ENDPOINTS.name => shell_word(&values.get(&ENDPOINTS).join(",")),
        _ => shell_word(text),
    };
    format!("--{}={value}", flag.name)
}
