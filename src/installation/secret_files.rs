//! Keeps the secrets of the backup services from the other users of the machine.

use std::fs::{self, Permissions};
use std::os::unix::fs::PermissionsExt;
use std::path::Path;

use crate::Installation;
use etcd_base::files::loose_mode;
use etcd_base::types::go_formats::io_error;

fn is_secret(name: &str, value: &str) -> bool {
    match name {
        "AWS_SECRET_ACCESS_KEY" | "AWS_SESSION_TOKEN" | "ETCDCTL_PASSWORD" => !value.is_empty(),
        "ETCDCTL_USER" => value.contains(':'),
        _ => false,
    }
}

impl Installation {
    /// Closes the unit's environment files that hold a secret. Only systemd needs to read them.
    /// Returns an error for each that stays open.
    pub fn close_secret_files(&self) -> Vec<String> {
        let has_secret = |file: &Path| {
            let prefix = format!("{}:", file.display());
            let is_set_here = |name: &str| {
                self.launch.sources.get(name).is_some_and(|at| at.starts_with(&prefix))
            };
            self.launch
                .variables
                .iter()
                .any(|(name, value)| is_secret(name, value) && is_set_here(name))
        };
        let files = self.unit().into_iter().flat_map(|unit| &unit.environment_files);
        let errors = files.filter(|file| has_secret(file)).filter_map(|file| {
            let closed = Permissions::from_mode(loose_mode(file)? & !0o007);
            let error = io_error(&fs::set_permissions(file, closed).err()?);
            Some(format!("other users can read the secrets in {}: {error}", file.display()))
        });
        errors.collect()
    }
}
