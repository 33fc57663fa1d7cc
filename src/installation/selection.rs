//! The flags by which a command such as `etcd rejoin` finds a member that has no unit.

use std::path::{Path, PathBuf};

use crate::cert_task::dir_flag;
use crate::{Certificates, Installation, Starter};
use etcd_base::types::shell::{shell_path, shell_word};
use etcd_config::stack::Layer;
use etcd_config::{Provenance, server_flags};
use etcd_storage::datadir;

impl Installation {
    /// `etcd WORDS`, with the flags that select this member. `None` if its settings are not known.
    pub(crate) fn member_command(&self, words: &str) -> Option<String> {
        match &self.starter {
            Starter::Unit(_) if self.has_known_settings() => {
                Some(format!("etcd {words}{}", self.unit_pki_flag()))
            }
            Starter::Unit(_) | Starter::Unknown => None,
            Starter::Hand { .. } => {
                let settings = self.launch.load(datadir::contents).ok()?.provenance;
                let flags = flags(&settings).join(" ");
                Some(format!("{}etcd {words} {flags}", self.change_of_directory(&settings)))
            }
        }
    }

    /// The command line of a member whose configuration file has all its settings.
    pub(crate) fn start_by_file(&self) -> Option<String> {
        let settings = self.launch.load(datadir::contents).ok()?.provenance;
        let is_file_alone =
            given(&settings).all(|it| ["config-file", "pki-dir"].contains(&it.name));
        let file = self.launch.file().filter(|_| is_file_alone)?;
        let prefix = self.change_of_directory(&settings);
        Some(format!("{prefix}etcd --config-file {}", shell_word(&file)))
    }

    /// `None` unless the certificates are ours.
    pub fn pki_dir(&self) -> Option<PathBuf> {
        match self.certificates() {
            Certificates::Ours(dir) => Some(dir),
            Certificates::None | Certificates::Foreign | Certificates::Unknown => None,
        }
    }

    /// With a directory that the unit does not name in this way, a command would not take the unit.
    fn unit_pki_flag(&self) -> String {
        let is_named = self.launch.variable("ETCD_PKI_DIR").is_some_and(|dir| !dir.is_empty());
        self.pki_dir().filter(|_| is_named).map(|dir| dir_flag(&dir)).unwrap_or_default()
    }

    fn change_of_directory(&self, settings: &[Provenance]) -> String {
        let is_relative = |Provenance { name, value, .. }: &Provenance| {
            let path = match *name {
                "convert-data-dir" => None,
                "encryption-key" => value.strip_prefix("file:"),
                _ => (name.ends_with("-dir") || name.ends_with("-file")).then_some(value.as_str()),
            };
            path.is_some_and(|path| !path.is_empty() && Path::new(path).is_relative())
        };
        let directory = &self.launch.directory;
        if directory.is_absolute() && settings.iter().any(is_relative) {
            return format!("cd {} && ", shell_path(directory));
        }
        String::new()
    }
}

fn given(settings: &[Provenance]) -> impl Iterator<Item = &Provenance> {
    settings.iter().filter(|it| matches!(it.layer(), Some(Layer::Flag | Layer::Environment)))
}

/// Variables become flags too: on a machine that also has a unit, only a flag selects another member.
fn flags(settings: &[Provenance]) -> Vec<String> {
    // These hold secrets, which are masked here, or have no bearing on a repair.
    const LEFT_OUT: [&str; 3] = ["auth-token", "discovery", "log"];
    let is_needed = |it: &&Provenance| {
        server_flags().any(|flag| flag.name == it.name)
            && (it.name.starts_with("discovery-srv")
                || !LEFT_OUT.iter().any(|prefix| it.name.starts_with(prefix)))
    };
    let mut needed: Vec<_> = given(settings).filter(is_needed).collect();
    // The commands do not rely on the defaults of these, which a careless call would get too.
    let is_file_alone = matches!(needed.as_slice(), [only] if only.name == "config-file");
    for name in ["name", "data-dir", "initial-advertise-peer-urls"] {
        if !is_file_alone && needed.iter().all(|it| it.name != name) {
            needed.extend(settings.iter().find(|it| it.name == name));
        }
    }
    needed.iter().map(|it| format!("--{}={}", it.name, shell_word(&it.value))).collect()
}
