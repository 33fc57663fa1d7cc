//! Shows the packaged service's TLS settings in `/proc/PID/environ`.
//!
//! kube-bench reads only the command line and the environment of the process, so it cannot see
//! settings that come from `ETCD_PKI_DIR` or from a YAML file. The kernel fixes `environ` at
//! execve(2); the daemon therefore executes itself once, with the effective values added. The added
//! variables are never read as configuration: they would override the file on the next reload.

use std::env;
use std::ffi::OsString;
use std::os::unix::process::CommandExt;
use std::process::Command;

use etcd::config::Tls;

/// Names the environment variables added for kube-bench, separated by commas; in lower case,
/// because kube-bench searches the whole environment for substrings.
const ADDED: &str = "ETCD_RS_ADDED_VARIABLES";

/// The environment of the process, without the variables that [`publish`] added.
pub(crate) fn operator_variables() -> impl Iterator<Item = (String, String)> {
    let added = env::var(ADDED).unwrap_or_default().to_ascii_uppercase();
    env::vars_os()
        .filter_map(|(name, value)| Some((name.into_string().ok()?, value.into_string().ok()?)))
        .filter(move |(name, _)| name != ADDED && !added.split(',').any(|added| added == name))
}

/// Under the packaged systemd unit, re-executes etcd with its TLS settings in the environment.
/// Returns everywhere else, after the re-execution, and if execve(2) fails.
pub(crate) fn publish(client: &Tls, peer: &Tls) {
    let is_set = |name: &str| env::var_os(name).is_some();
    if !is_set("NOTIFY_SOCKET") || !is_set("ETCD_PKI_DIR") || is_set(ADDED) {
        return;
    }
    let effective = variables("ETCD_", client).chain(variables("ETCD_PEER_", peer));
    let missing: Vec<_> = effective.filter(|(name, _)| !is_set(name)).collect();
    let names: Vec<&str> = missing.iter().map(|(name, _)| name.as_str()).collect();
    let names = names.join(",").to_ascii_lowercase();
    let mut arguments = env::args_os();
    // Not /proc/self/exe itself: `ps -C etcd` matches the last component of the executed path.
    let (Ok(program), Some(name)) = (env::current_exe(), arguments.next()) else { return };
    if !missing.is_empty() {
        let error =
            Command::new(program).arg0(name).args(arguments).envs(missing).env(ADDED, names).exec();
        eprintln!("etcd: cannot export the TLS settings as environment variables: {error}");
    }
}

/// The settings that the CIS benchmark checks, unless they are unset or false.
fn variables(prefix: &'static str, tls: &Tls) -> impl Iterator<Item = (String, OsString)> {
    let switch = |on: bool| on.then(|| OsString::from("true"));
    [
        ("CERT_FILE", tls.cert_file.clone().map(OsString::from)),
        ("KEY_FILE", tls.key_file.clone().map(OsString::from)),
        ("TRUSTED_CA_FILE", tls.trusted_ca_file.clone().map(OsString::from)),
        ("CLIENT_CERT_AUTH", switch(tls.client_cert_auth)),
        ("AUTO_TLS", switch(tls.auto)),
    ]
    .into_iter()
    .filter_map(move |(name, value)| Some((format!("{prefix}{name}"), value?)))
}
