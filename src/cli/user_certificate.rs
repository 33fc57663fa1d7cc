//! The client certificate in a user's home directory: `etcd cert join` puts it there, and `etcdctl`
//! uses and renews it without flags.

use std::path::PathBuf;

use serde::{Deserialize, Serialize};

use crate::certs::{CertError, Files, Layout, New, Purpose, certificates_in, read, write_all};
use crate::issuer::{IssuerError, renew_client};
use crate::types::clock::unix_time;

/// `$XDG_CONFIG_HOME/etcdctl`, given a way to look up variables.
pub fn config_dir<'a>(variable: impl Fn(&str) -> Option<&'a str>) -> Option<PathBuf> {
    let named = |name| variable(name).filter(|value| !value.is_empty()).map(PathBuf::from);
    let directory = named("XDG_CONFIG_HOME").filter(|path| path.is_absolute());
    let directory = directory.or_else(|| named("HOME").map(|home| home.join(".config")));
    directory.map(|directory| directory.join("etcdctl"))
}

pub fn layout<'a>(variable: impl Fn(&str) -> Option<&'a str>) -> Option<Layout> {
    config_dir(variable).map(|dir| Layout::of(&dir.join("pki")))
}

/// Which certificate of the directory `etcdctl` uses, and where it connects.
#[derive(Debug, Serialize, Deserialize)]
pub struct Login {
    pub name: String,
    pub endpoints: Vec<String>,
}

impl Login {
    fn path(layout: &Layout) -> PathBuf {
        layout.dir().join("login.json")
    }

    pub fn read(layout: &Layout) -> Option<Self> {
        serde_json::from_str(&read(&Self::path(layout)).ok()??).ok()
    }

    pub fn write(&self, layout: &Layout) -> Result<(), CertError> {
        // Serialising strings cannot fail.
        let text = serde_json::to_string_pretty(self).unwrap_or_default();
        write_all(&[New::public(&Self::path(layout), &text, None)])
    }

    pub fn files(&self, layout: &Layout) -> Files {
        layout.pair(Purpose::Client, &self.name)
    }

    /// Renews the certificate if it is due, and learns the present members on the way.
    pub async fn renew_if_due(self, layout: &Layout) -> Result<(), IssuerError> {
        let files = self.files(layout);
        let now = unix_time().as_secs().cast_signed();
        if !certificates_in(&files.certificate).first().is_some_and(|info| info.is_due(now)) {
            return Ok(());
        }
        let endpoints = renew_client(layout, &files).await?;
        if !endpoints.is_empty() {
            Self { endpoints, ..self }.write(layout)?;
        }
        Ok(())
    }
}
