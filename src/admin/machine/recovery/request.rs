//! What `etcd recover` is asked to do.

use std::path::PathBuf;
use std::time::Duration;

use etcd_base::types::url::Url;
use etcd_command::go_flags::Output;
use etcd_command::guard::{Consent, Harm};
use etcd_config::KeySource;

pub(crate) struct Request {
    pub(crate) source: Source,
    /// The files with the age keys that open the source.
    pub(crate) identities: Vec<String>,
    pub(crate) master_keys: KeySources,
    /// What is added to the highest known revision.
    pub(crate) bump: i64,
    /// The member's address, if its machine is new or has lost the former one.
    pub(crate) address: Option<String>,
    /// The file with the saved root key, which makes a new machine a member.
    pub(crate) root_key: Option<String>,
    /// The server's flags that a new machine saves as its settings.
    pub(crate) settings: Vec<String>,
    /// Where a new machine renews its certificates.
    pub(crate) issuers: Vec<Url>,
    /// The files with saved CAs and revocation lists that stay trusted.
    pub(crate) trusted: Vec<String>,
    /// How long the member may take to serve clients.
    pub(crate) timeout: Duration,
    pub(crate) consent: Consent,
    /// Accepts every loss, but confirms nothing.
    pub(crate) force: bool,
    pub(crate) output: Output,
}

impl Request {
    /// The consent, with the losses that `force` accepts.
    pub(super) fn full_consent(&self) -> Consent {
        let consent = self.consent.clone();
        if self.force { Consent { accepted: Harm::ALL.to_vec(), ..consent } } else { consent }
    }
}

pub(crate) enum Source {
    Store,
    /// A snapshot file or a data directory.
    Backup(PathBuf),
    Archive(String, Moment),
}

impl Source {
    /// The same text for every run with this source.
    pub(super) fn describe(&self) -> String {
        match self {
            Self::Store => "this machine's store".to_owned(),
            Self::Backup(path) => path.display().to_string(),
            Self::Archive(archive, moment) => match moment.flags().as_slice() {
                [] => format!("the archive {archive}"),
                flags => format!("the archive {archive} ({})", flags.join(" ")),
            },
        }
    }
}

/// The point up to which an archive is restored; by default its end. `etcdctl` checks the values.
pub(crate) struct Moment {
    pub(crate) time: Option<String>,
    pub(crate) revision: Option<String>,
    pub(crate) timeline: Option<String>,
}

impl Moment {
    /// The flags with which `etcdctl archive restore` chooses it.
    pub(crate) fn flags(&self) -> Vec<String> {
        let values = [
            ("to-time", &self.time),
            ("to-revision", &self.revision),
            ("timeline", &self.timeline),
        ];
        let given = values.into_iter().filter_map(|(name, value)| Some((name, value.as_ref()?)));
        given.map(|(name, value)| format!("--{name}={value}")).collect()
    }
}

/// The master keys that the operator has named.
pub(crate) struct KeySources {
    /// The key of the recovered member.
    pub(crate) current: Option<KeySource>,
    /// That of `--master-key-file`, which outranks `current`, and never becomes a setting.
    pub(crate) file: Option<KeySource>,
    /// The keys that only open the source.
    pub(crate) old: Vec<KeySource>,
}
