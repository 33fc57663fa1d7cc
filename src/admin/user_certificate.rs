//! The client certificate in a user's home directory: `etcd cert join` puts it there, and `etcdctl`
//! uses and renews it without flags.

use std::io::ErrorKind;
use std::path::PathBuf;

use serde::{Deserialize, Serialize};

use etcd_base::types::clock::unix_time;
use etcd_cluster::renewal::{Outcome, Renewal, Signer, TrustUpdater};
use etcd_pki::certs::{
    CertError, Files, Layout, New, Owner, Present, Purpose, Wanted, check_name, read, verdict,
    write_all,
};
use etcd_pki::issuer::{IssuerAddress, IssuerError};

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
        let login: Self = serde_json::from_str(&read(&Self::path(layout)).ok()??).ok()?;
        // Root reads this from an application's directory, and must stay inside it.
        check_name(&login.name).is_ok().then_some(login)
    }

    pub fn write(&self, layout: &Layout) -> Result<(), CertError> {
        // Serialising strings cannot fail.
        let text = serde_json::to_string_pretty(self).unwrap_or_default();
        write_all(&[New::public(&Self::path(layout), &text, Owner::of(layout.dir())?)])
    }

    pub fn files(&self, layout: &Layout) -> Files {
        layout.pair(Purpose::Client, &self.name)
    }

    /// Renews the certificate if it is due, and learns the present members on the way.
    pub async fn renew_if_due(self, layout: &Layout) -> Result<(), IssuerError> {
        let files = self.files(layout);
        let now = unix_time();
        let wanted = Wanted::default();
        let trust = layout.trust_state();
        if verdict(&Present::read(&files), &wanted, &trust, now.as_secs().cast_signed()).is_keep() {
            return Ok(());
        }
        let path = layout.issuer();
        let missing = || CertError::Read { path: path.clone(), source: ErrorKind::NotFound.into() };
        let known = || IssuerAddress::read(&path)?.ok_or_else(missing);
        TrustUpdater::anonymous(layout).poll(&known()?, 0).await?.install(layout)?;
        let known = known()?;
        let signer = Signer::Remote { address: &known, key_type: None };
        let renewal = Renewal { signer, trust, now, force: false };
        if let Outcome::Replaced { client_urls: endpoints, .. } =
            renewal.ensure(&files, &wanted).await?
            && !endpoints.is_empty()
        {
            Self { endpoints, ..self }.write(layout)?;
        }
        Ok(())
    }
}
