//! The flags with which an advised `etcdctl` command connects as this one has.
//!
//! `explicit` has only what the next command must repeat, and `resolved` all settings.

use crate::global_flags::{
    CACERT, CERT, DISCOVERY_SRV, DISCOVERY_SRV_NAME, ENDPOINTS, INSECURE_DISCOVERY,
    INSECURE_SKIP_TLS_VERIFY, INSECURE_TRANSPORT, KEY, USER,
};
use etcd_base::args::{Spec, Values};
use etcd_base::types::shell::{shell_path, shell_word};

const TARGET: [Spec; 4] =
    [ENDPOINTS.spec, DISCOVERY_SRV.spec, DISCOVERY_SRV_NAME.spec, INSECURE_DISCOVERY.spec];
const FILES: [Spec; 3] = [CACERT.spec, CERT.spec, KEY.spec];
const SWITCHES: [Spec; 2] = [INSECURE_SKIP_TLS_VERIFY.spec, INSECURE_TRANSPORT.spec];

/// What the next command does not get from variables and files.
pub(crate) fn repeated(explicit: &Values, resolved: &Values) -> Vec<String> {
    let all = TARGET.iter().chain(&FILES).chain(&SWITCHES);
    let given = all.filter(|flag| explicit.is_given(flag));
    given.map(|flag| word(flag, resolved)).chain(user(explicit)).collect()
}

/// All but the endpoints, since `--endpoints` turns this machine's default certificates off.
pub(crate) fn credentials(explicit: &Values, resolved: &Values) -> Vec<String> {
    let set = FILES.iter().chain(&SWITCHES).filter(|flag| resolved.text(flag) != flag.default);
    set.map(|flag| word(flag, resolved)).chain(user(explicit)).collect()
}

/// Without its password, `--user` prompts for it.
fn user(explicit: &Values) -> Option<String> {
    let name = explicit.given(&USER)?.split(':').next()?;
    Some(format!("--user={}", shell_word(name)))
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
