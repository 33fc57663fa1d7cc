//! What the start scripts of Bitnami's image do for etcd. A Compose file that was written for that
//! image must not lose its password, its TLS or its data when it gets this server instead.

use std::path::Path;

use super::data_dir::{Inspect, may_hold_data};
use super::load::Launch;
use super::schema::{Setting, Topic};
use super::settings::auth::RootPassword;
use super::settings::cluster::ClusterState;
use super::settings::discovery::Password;
use super::settings::member::Member;
use super::settings::{self, Config};
use super::stack::{Layer, Origin, Stack};
use super::value::Kind;
use etcd_base::types::shell::{shell_path, shell_word};

const PASSWORD: &str = "ETCD_ROOT_PASSWORD";
const PASSWORD_FILE: &str = "ETCD_ROOT_PASSWORD_FILE";
const ALLOW_NONE: &str = "ALLOW_NONE_AUTHENTICATION";
const FROM_SNAPSHOT: &str = "ETCD_START_FROM_SNAPSHOT";
/// Our image has no such directory, so it exists only if a volume is mounted there or below.
const VOLUME: &str = "/bitnami";
const DATA_DIR: &str = "/bitnami/etcd/data";
const CONFIG_FILE: &str = "/opt/bitnami/etcd/conf/etcd.yaml";

/// Whether this server implements the variable.
pub(super) fn is_known(variable: &str) -> bool {
    [PASSWORD, PASSWORD_FILE].contains(&variable)
}

/// Where the scripts themselves start this server, they have done all of this already.
fn is_run_by_scripts(launch: &Launch) -> bool {
    launch.variable("BITNAMI_ROOT_DIR").is_some()
}

fn text<'a>(launch: &'a Launch, variable: &str) -> Option<&'a str> {
    launch.variable(variable).filter(|text| !text.is_empty())
}

fn is_yes(text: &str) -> bool {
    ["1", "yes", "true"].iter().any(|word| text.trim().eq_ignore_ascii_case(word))
}

/// `None` unless the variables ask for authentication.
pub(super) fn root_password(launch: &Launch) -> Option<RootPassword> {
    if is_run_by_scripts(launch) {
        return None;
    }
    if let Some(path) = text(launch, PASSWORD_FILE) {
        return Some(RootPassword::File(launch.directory.join(path)));
    }
    if let Some(password) = text(launch, PASSWORD) {
        return Some(RootPassword::Text(Password(password.to_owned())));
    }
    // Compose turns `${PASSWORD}` into an empty value if its own variable is missing.
    let is_required = match text(launch, ALLOW_NONE) {
        Some(allowed) => !is_yes(allowed),
        None => [PASSWORD, PASSWORD_FILE].iter().any(|name| launch.variable(name).is_some()),
    };
    is_required.then_some(RootPassword::Missing)
}

/// Uses Bitnami's volume where our image would otherwise create a store outside of it. Returns a
/// note to log.
pub(super) fn choose_data_dir(stack: &mut Stack, inspect: Inspect) -> Option<String> {
    let from = "--default-data-dir";
    let is_default = stack.origin(Member::DATA_DIR.name) == Some(Origin::derived(from));
    let is_new = || !may_hold_data(inspect, Member::DATA_DIR.get(stack).as_ref());
    if !(is_default && Path::new(VOLUME).is_dir() && is_new()) {
        return None;
    }
    Member::DATA_DIR.derive(stack, DATA_DIR.to_owned(), from);
    Some(format!("'data-dir' was empty; using {DATA_DIR}, as Bitnami's image does"))
}

/// An error for each instruction to the scripts that this server cannot safely ignore.
pub(super) fn errors(
    launch: &Launch,
    stack: &Stack,
    config: &Config,
    inspect: Inspect,
) -> Vec<String> {
    if is_run_by_scripts(launch) {
        return Vec::new();
    }
    let variables = launch.variables.iter().filter(|(_, value)| !value.is_empty());
    variables
        .filter_map(|(name, _)| ignored_setting(launch, name, stack))
        .chain(ignored_file(launch, stack))
        .chain(ignored_snapshot(launch, config, inspect))
        .collect()
}

/// The scripts write `ETCD_CFG_NAME` into a configuration file, and read `NAME` from `NAME_FILE`.
fn ignored_setting(launch: &Launch, variable: &str, stack: &Stack) -> Option<String> {
    if settings::by_variable(variable).is_some() || launch.command_variables.may_use(variable) {
        return None;
    }
    let (setting, value) = match variable.strip_prefix("ETCD_CFG_") {
        Some(key) => (by_key(&key.to_ascii_lowercase().replace('_', "-"))?, "its value"),
        None => (settings::by_variable(variable.strip_suffix("_FILE")?)?.0, "that file's text"),
    };
    let is_set = stack.origins(setting.name).any(|(_, origin)| origin.layer != Layer::Derived);
    (guards_data(setting) && !is_set).then(|| {
        format!(
            "{variable} is read only by the scripts of Bitnami's image, so etcd would start \
             without this setting: remove the variable, and set {} to {value}",
            settings::variable(setting.name)
        )
    })
}

fn by_key(key: &str) -> Option<&'static Setting> {
    let in_section =
        key.split_once('-').map(|(side, rest)| format!("{side}-transport-security.{rest}"));
    let mut paths =
        in_section.into_iter().chain([format!("client-transport-security.{key}"), key.to_owned()]);
    paths.find_map(|path| settings::by_path(&path)).map(|(setting, _)| setting)
}

/// Whether the setting decides who can reach the data, or which data is served.
fn guards_data(setting: &Setting) -> bool {
    setting.topic == Topic::Security
        || setting.kind == Kind::Urls
        || ["name", "data-dir", "wal-dir", "initial-cluster"].contains(&setting.name)
}

fn ignored_file(launch: &Launch, stack: &Stack) -> Option<String> {
    let is_in_image = !Member::DEFAULT_DATA_DIR.get(stack).is_empty();
    (is_in_image && launch.file().is_none() && Path::new(CONFIG_FILE).is_file()).then(|| {
        format!(
            "{CONFIG_FILE} is read only by Bitnami's image, so etcd would start without its \
             settings: set ETCD_CONFIG_FILE={CONFIG_FILE}"
        )
    })
}

fn ignored_snapshot(launch: &Launch, config: &Config, inspect: Inspect) -> Option<String> {
    let Config { member, cluster, .. } = config;
    let data_dir = launch.directory.join(&member.data_dir);
    let is_wanted = text(launch, FROM_SNAPSHOT).is_some_and(is_yes);
    let is_joining = cluster.initial_cluster_state == ClusterState::Existing;
    if !is_wanted || is_joining || may_hold_data(inspect, &data_dir) {
        return None;
    }
    let snapshot = Path::new(text(launch, "ETCD_INIT_SNAPSHOTS_DIR").unwrap_or("/init-snapshot"))
        .join(text(launch, "ETCD_INIT_SNAPSHOT_FILENAME").unwrap_or("SNAPSHOT"));
    let urls = Vec::from_iter(member.initial_advertise_peer_urls.iter().map(ToString::to_string));
    let wal_flag = member.wal_dir.as_ref().map(|dir| format!(" --wal-dir={}", shell_path(dir)));
    Some(format!(
        "{FROM_SNAPSHOT} is read only by the scripts of Bitnami's image, so etcd would create an \
         empty store: first run `etcdutl snapshot restore {} --data-dir={}{} --name={} \
         --initial-cluster={} --initial-advertise-peer-urls={}` with the member's volumes",
        shell_path(&snapshot),
        shell_path(&data_dir),
        wal_flag.unwrap_or_default(),
        shell_word(&member.name),
        shell_word(&cluster.initial_cluster),
        shell_word(&urls.join(","))
    ))
}
