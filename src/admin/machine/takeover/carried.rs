//! The files that give the package's unit the settings of an old member.

use std::path::Path;

use super::old_member::{OldMember, Others};
use crate::error::CommandError;
use crate::machine::settings::{INITIAL_CLUSTER, INITIAL_STATE, Settings};
use crate::machine::user_name;
use etcd_base::types::url::{Scheme, Url};
use etcd_config::stack::Layer;
use etcd_config::{Given, UnitSettings};
use etcd_installation::Installation;
use etcd_pki::certs::{Layout, read};

pub(super) const VARIABLES_FILE: &str = "/etc/etcd/etcd.conf";
const METRICS_URLS: &str = "listen-metrics-urls";

/// The settings that the package's unit or the built-in CAs take the place of. The peer port's are
/// these with `peer-`. Discovery is only for the first start, and excludes `initial-cluster`.
const REPLACED: [&str; 18] = [
    "auto-tls",
    "ca-file",
    "cert-allowed-cn",
    "cert-allowed-hostname",
    "cert-file",
    "client-cert-allowed-cn",
    "client-cert-allowed-hostname",
    "client-cert-auth",
    "client-cert-file",
    "client-crl-file",
    "client-key-file",
    "config-file",
    "crl-file",
    "key-file",
    "member-file",
    "pki-dir",
    "require-tls",
    "trusted-ca-file",
];

/// The beginnings of the directives that say how a server is started, which is our unit's business.
const OWN_DIRECTIVES: [&str; 17] = [
    "Conflicts",
    "Description",
    "Documentation",
    "Environment",
    "Exec",
    "Kill",
    "LogsDirectory",
    "NotifyAccess",
    "PIDFile",
    "PermissionsStartOnly",
    "RemainAfterExit",
    "Restart",
    "StartLimit",
    "StateDirectory",
    "Type",
    "Watchdog",
    "WorkingDirectory",
];

pub(super) struct Carried {
    pub(super) yaml: String,
    pub(super) variables: String,
    /// Whether other users must not read `variables`.
    pub(super) has_secrets: bool,
    pub(super) user: String,
    pub(super) drop_in: String,
    /// What the new unit does not do, as names of directives and settings.
    pub(super) dropped: Vec<String>,
    names: Vec<&'static str>,
}

impl Carried {
    pub(super) fn of(
        old: &OldMember,
        others: &Others,
        layout: &Layout,
    ) -> Result<Self, CommandError> {
        let on = &old.installation;
        let mut given = on.launch.given();
        let is_discovered = given.iter().any(|it| it.name.starts_with("discovery"));
        let settings = settings(old, others, is_discovered);
        let restrictions = given.iter().filter(|it| it.name.contains("cert-allowed-"));
        let mut dropped = Vec::from_iter(restrictions.map(|it| format!("--{}", it.name)));
        given.retain(|it| {
            !REPLACED.contains(&it.name.trim_start_matches("peer-"))
                && !it.name.starts_with("discovery")
                && settings.get(it.name).is_none()
        });
        let is_relative = |word: &str| {
            word.starts_with(|first| first != '/') && on.absolute(word.as_ref()).exists()
        };
        let has_relative_paths =
            given.iter().flat_map(|it| it.value.split([',', '='])).any(is_relative);
        let mut lines =
            Vec::from_iter(given.iter().map(|it: &Given| assignment(&it.variable, &it.value)));
        if settings.get(METRICS_URLS).is_some() {
            lines.push(assignment("ETCD_REQUIRE_TLS", "false"));
        }
        let foreign = on.unit().map(|unit| foreign_variables(on, unit)).unwrap_or_default();
        let has_secrets = !foreign.is_empty() || given.iter().any(|it| it.is_secret);
        lines.extend(foreign);
        let commands = ["ExecStartPre", "ExecStartPost", "ExecStop", "ExecStopPost"];
        let own = on.unit().into_iter().flat_map(|unit| own_directives(on, unit));
        dropped.extend(
            own.filter(|(_, key, _)| commands.contains(key))
                .map(|(_, key, value)| format!("{key}={value}")),
        );
        let yaml = settings.merge("", &[], layout, |_, _| true, "init").map_err(|error| {
            CommandError::Failed(format!(
                "the member's settings cannot be written as YAML: {}",
                error.text
            ))
        })?;
        let user = user_name(on.user.as_deref().unwrap_or("root"));
        Ok(Self {
            yaml,
            variables: with_comments_of(VARIABLES_FILE.as_ref(), &lines)?,
            has_secrets,
            drop_in: drop_in(on, &user, has_relative_paths),
            user,
            dropped,
            names: given.iter().map(|it| it.name).collect(),
        })
    }

    /// Fails unless the member has, under its `new` unit, every setting that was to be carried over.
    pub(super) fn check(&self, old: &OldMember, new: &Installation) -> Result<(), CommandError> {
        let loaded = new.load().map_err(CommandError::Ended)?;
        let [before, after] = [&old.installation, new].map(|it| it.launch.given());
        let value = |all: &[Given], name: &str| {
            all.iter().find(|it| it.name == name).map(|it| it.value.clone())
        };
        let differs = |name: &&&'static str| value(&before, name) != value(&after, name);
        let [old, member] = [&old.config.member, &loaded.config.member];
        let is_from_file = |name| {
            loaded.provenance.iter().any(|it| it.name == name && it.layer() == Some(Layer::File))
        };
        let is_same_member = (&old.name, &old.data_dir) == (&member.name, &member.data_dir)
            && is_from_file("listen-client-urls");
        match self
            .names
            .iter()
            .find(differs)
            .copied()
            .or((!is_same_member).then_some("name, data-dir or URLs"))
        {
            None => Ok(()),
            Some(name) => Err(CommandError::Failed(format!(
                "the member's {name} would differ under the package's unit"
            ))),
        }
    }
}

/// The name, the directories and the URLs, as they will be after the transition.
fn settings(old: &OldMember, others: &Others, is_discovered: bool) -> Settings {
    let member = &old.config.member;
    let join = |urls: &[Url]| Vec::from_iter(urls.iter().map(Url::to_string)).join(",");
    let mut settings = Settings::of(&old.config);
    let own = [(member.name.clone(), member.initial_advertise_peer_urls.clone())];
    let listed = others.0.iter().filter(|(name, _)| *name != member.name).chain(&own);
    let listed =
        listed.flat_map(|(name, urls)| urls.iter().map(move |url| format!("{name}={url}")));
    settings.set(INITIAL_CLUSTER, Vec::from_iter(listed).join(","));
    if is_discovered || !others.0.is_empty() {
        settings.set(INITIAL_STATE, "existing");
    }
    if !member.listen_client_http_urls.is_empty() {
        settings.set("listen-client-http-urls", join(&member.listen_client_http_urls));
    }
    let mut settings = settings.secured();
    if let Some(dir) = &member.wal_dir {
        settings.set("wal-dir", dir.display().to_string());
    }
    // Such a port serves no keys, and its scrapers need not change.
    if member.listen_metrics_urls.iter().any(|url| url.scheme == Scheme::Http && !url.is_local()) {
        settings.set(METRICS_URLS, join(&member.listen_metrics_urls));
    }
    settings
}

fn assignment(variable: &str, value: &str) -> String {
    format!("{variable}=\"{}\"", value.replace('\\', "\\\\").replace('"', "\\\""))
}

/// The unit's variables that are no settings of etcd, such as `HTTPS_PROXY`.
fn foreign_variables(on: &Installation, unit: &UnitSettings) -> Vec<String> {
    let command = unit.directives.value("ExecStart").unwrap_or_default();
    let is_foreign = |name: &str| {
        let is_of_package =
            on.launch.sources.get(name).is_some_and(|it| it.starts_with("/run/systemd/generator"));
        !name.starts_with("ETCD")
            && !name.starts_with("GO")
            && !command.contains(name)
            && !is_of_package
    };
    let variables = on.launch.variables.iter().filter(|(name, _)| is_foreign(name));
    variables.map(|(name, value)| assignment(name, value)).collect()
}

/// The section, key and value of each directive that the operator or the old package has written.
fn own_directives<'a>(
    on: &Installation,
    unit: &'a UnitSettings,
) -> impl Iterator<Item = (&'a str, &'a str, &'a str)> {
    let is_packaged = on.is_packaged();
    unit.directives.all().filter_map(move |(section, key, value, source)| {
        let is_vendors = source.starts_with("/usr/lib/") || source.starts_with("/lib/");
        let is_ours = source.starts_with("/run/systemd/generator") || (is_packaged && is_vendors);
        (!is_ours).then_some((section, key, value))
    })
}

/// Keeps the member's user, so that no file changes its owner, and what else its unit has said.
fn drop_in(on: &Installation, user: &str, has_relative_paths: bool) -> String {
    let mut lines =
        vec!["# From the unit that this member had before `etcd init` or `etcd join`.".to_owned()];
    let mut directives =
        Vec::from_iter(on.unit().into_iter().flat_map(|unit| own_directives(on, unit)));
    directives.retain(|(_, key, _)| !OWN_DIRECTIVES.iter().any(|own| key.starts_with(own)));
    let has_group = directives.iter().any(|(_, key, _)| *key == "Group");
    directives.retain(|(_, key, _)| *key != "User");
    if user != "etcd" {
        directives.push(("Service", "User", user));
        directives.extend((!has_group).then_some(("Service", "Group", "")));
    }
    let directory = on.launch.directory.display().to_string();
    directives.extend(has_relative_paths.then_some((
        "Service",
        "WorkingDirectory",
        directory.as_str(),
    )));
    for section in ["Unit", "Service"] {
        lines.push(format!("[{section}]"));
        let own = directives.iter().filter(|it| it.0 == section);
        lines.extend(own.map(|(_, key, value)| format!("{key}={value}")));
    }
    lines.join("\n") + "\n"
}

/// The comments of the file at `path`, followed by `lines`.
fn with_comments_of(path: &Path, lines: &[String]) -> Result<String, CommandError> {
    let text = read(path)?.unwrap_or_default();
    let comments = text.lines().filter(|line| line.trim().is_empty() || line.starts_with('#'));
    let heading = "\n# The member's earlier settings. Its name, data directory and URLs are in etcd.conf.yml.";
    let all = comments.chain([heading]).chain(lines.iter().map(String::as_str));
    Ok(Vec::from_iter(all).join("\n") + "\n")
}
