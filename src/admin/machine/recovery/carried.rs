//! Reads the public trust and the policy that a backup or an archive carries beside its data.

use super::request::Source;
use super::sources::{Data, run_etcdctl};
use crate::cert::context::Context;
use etcd_config::Policy;
use etcd_pki::certs::{PublicTrust, RevocationList};
use etcd_snapshot::Attachments;

/// Empty for a backup without attachments, and for a data directory.
pub(super) struct Carried {
    pub(super) trust: PublicTrust,
    pub(super) policy: Option<Policy>,
    /// The clients' CRLs in `trust`, unverified; `None` if they are unreadable.
    pub(super) lists: Option<Vec<RevocationList>>,
}

impl Carried {
    /// Of an archive this takes the newest, so that going back in time lifts no revocation. If that
    /// `is_of_other_cluster`, it takes that of the chosen timeline. Damage here is a loss that the
    /// operator may accept, so it gives no trust, and a policy and CRLs of which nothing is known.
    pub(super) fn read(
        source: &Source,
        data: &Data,
        is_of_other_cluster: impl Fn(&PublicTrust) -> bool,
        context: &Context,
    ) -> Self {
        let read = if let Source::Archive(archive, moment) = source {
            let newest = Self::of_archive(archive, None, data, context);
            let fits = |it: &Self| !it.trust.roots.is_empty() && !is_of_other_cluster(&it.trust);
            match &moment.timeline {
                Some(name) if !newest.as_ref().is_ok_and(fits) => {
                    Self::of_archive(archive, Some(name), data, context)
                }
                _ => newest,
            }
        } else {
            data.contents.attachments().map_err(|error| error.to_string()).and_then(Self::of)
        };
        read.unwrap_or_else(|why| {
            eprintln!(
                "warning: the backup's certificates, revocations and cluster settings are not \
                 used: {why}"
            );
            Self { trust: PublicTrust::default(), policy: Some(Policy::default()), lists: None }
        })
    }

    fn of_archive(
        archive: &str,
        timeline: Option<&str>,
        data: &Data,
        context: &Context,
    ) -> Result<Self, String> {
        let mut words =
            ["archive", "attachments", "--archive", archive].map(str::to_owned).to_vec();
        words.extend(data.key_flags.iter().cloned());
        words.extend(timeline.map(|name| format!("--timeline={name}")));
        let printed = run_etcdctl(&words, context)?;
        Self::of(serde_json::from_str(&printed).map_err(|error| error.to_string())?)
    }

    fn of(attachments: Attachments) -> Result<Self, String> {
        let trust = attachments.trust.map(|text| serde_json::from_str::<PublicTrust>(&text));
        let trust = trust.transpose().map_err(|error| error.to_string())?.unwrap_or_default();
        let policy = attachments.policy.as_deref().and_then(Policy::from_json);
        let lists = match trust.client_revocations.as_bytes() {
            [] => Some(Vec::new()),
            text => RevocationList::all_from_pem("", text).ok(),
        };
        Ok(Self { trust, policy, lists })
    }
}
