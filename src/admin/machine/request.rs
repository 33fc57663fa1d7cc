//! What `etcd init`, `etcd join` or `etcd rejoin` is asked to do.

use std::path::PathBuf;
use std::time::Duration;

use crate::cert::described_set::Set;
use crate::cert::machine_set::Options;
use etcd_base::types::url::Url;
use etcd_command::guard::Consent;
use etcd_config::{Given, Launch};
use etcd_pki::certs::{KeyType, Layout, Owner};
use etcd_pki::issuer::Token;

#[derive(Clone, Copy, Debug, Default, PartialEq, Eq)]
pub(crate) enum Action {
    /// `etcd init`, which promises a member even where it writes no settings.
    #[default]
    Init,
    /// `etcd cert init`, which promises only certificates unless it writes settings.
    InitCertificates,
    Join {
        if_needed: bool,
    },
    Rejoin,
}

#[derive(Default)]
pub(crate) struct Request {
    pub(crate) action: Action,
    pub(crate) pki_dir: PathBuf,
    /// The configuration file that is named, and may be written.
    pub(crate) file: Option<String>,
    /// The server's flags. With `etcd rejoin` they describe the member, and otherwise change it.
    pub(crate) server_flags: Vec<String>,
    pub(crate) token: Option<Token>,
    pub(crate) token_file: Option<PathBuf>,
    pub(crate) address: Option<String>,
    pub(crate) data_dir: Option<PathBuf>,
    pub(crate) client_urls: Option<Vec<Url>>,
    pub(crate) peer_urls: Option<Vec<Url>>,
    pub(crate) encryption_key: Option<String>,
    pub(crate) key_type: Option<KeyType>,
    pub(crate) certificates: Options,
    pub(crate) init: InitOnly,
    pub(crate) force: bool,
    pub(crate) now: bool,
    pub(crate) consent: Consent,
    /// For each wait.
    pub(crate) timeout: Option<Duration>,
}

/// What only `etcd init` takes.
#[derive(Default)]
pub(crate) struct InitOnly {
    /// A configuration file that the operator has written, and that is therefore only read.
    pub(crate) read_file: Option<String>,
    /// The name of the file, and what it describes.
    pub(crate) set: Option<(String, Set)>,
    /// The user as it was named, and its IDs.
    pub(crate) owner: Option<(String, Owner)>,
    pub(crate) old_ca: Option<PathBuf>,
    pub(crate) old_ca_key: Option<PathBuf>,
}

impl Request {
    /// It depends on which directories exist, so a step may change it.
    pub(crate) fn layout(&self) -> Layout {
        Layout::of(&self.pki_dir)
    }

    pub(crate) fn is_init(&self) -> bool {
        matches!(self.action, Action::Init | Action::InitCertificates)
    }

    /// Whether `etcd init` writes the member's configuration, besides the certificates.
    pub(crate) fn configures(&self) -> bool {
        self.file.is_some() || self.address.is_some() || self.now
    }

    pub(crate) fn names_data_dir(&self) -> bool {
        self.data_dir.is_some() || super::names(&self.server_flags, super::settings::DATA_DIR)
    }

    /// The server's flags for what the command line says of the member that is to be set up.
    pub(crate) fn flags(&self) -> Vec<String> {
        let settings = [
            ("config-file", self.init.read_file.clone()),
            ("name", self.token.as_ref().map(|token| token.name.clone())),
            ("data-dir", self.data_dir.as_ref().map(|dir| dir.display().to_string())),
            ("listen-client-urls", self.client_urls.as_deref().map(super::settings::join)),
            ("listen-peer-urls", self.peer_urls.as_deref().map(super::settings::join)),
        ];
        let flags = settings.into_iter().filter_map(|(name, it)| Some(format!("--{name}={}", it?)));
        flags.chain(self.server_flags.iter().cloned()).collect()
    }

    /// The settings among [`Self::server_flags`].
    pub(crate) fn given(&self) -> Vec<Given> {
        Launch::new(&Vec::from_iter(self.server_flags.iter().map(Into::into)), []).given()
    }

    /// The flags that name an old CA, as far as they are given.
    pub(crate) fn old_ca_flags(&self) -> impl Iterator<Item = &'static str> {
        let flags = [("old-ca-key", &self.init.old_ca_key), ("old-ca", &self.init.old_ca)];
        flags.into_iter().filter(|(_, path)| path.is_some()).map(|(name, _)| name)
    }
}
