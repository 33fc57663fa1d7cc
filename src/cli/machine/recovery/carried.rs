//! Reads the public trust and the policy that a backup or an archive carries beside its data.

use super::sources::{Data, Source, run_etcdctl};
use super::{IDENTITY, TIMELINE};
use crate::cert::command::Args;
use crate::cert::context::Context;
use crate::cert::report::CommandError;
use etcd_backup::Attachments;
use etcd_config::Policy;
use etcd_pki::certs::PublicTrust;

/// Empty for a backup of an earlier release, and for a data directory.
#[derive(Default)]
pub(super) struct Carried {
    pub(super) trust: PublicTrust,
    pub(super) policy: Option<Policy>,
}

fn malformed(error: &serde_json::Error) -> CommandError {
    CommandError::Failed(format!(
        "the certificates that the backup carries cannot be read ({error}); use another backup"
    ))
}

impl Carried {
    /// Of an archive this takes the newest, so that going back in time lifts no revocation. If that
    /// `is_of_other_cluster`, it takes that of `--timeline`.
    pub(super) fn read(
        source: &Source,
        data: &Data,
        is_of_other_cluster: impl Fn(&PublicTrust) -> bool,
        args: &Args,
        context: &Context,
    ) -> Result<Self, CommandError> {
        let Source::Archive(archive, _) = source else {
            return Self::of(data.contents.attachments()?);
        };
        let read = |timeline: Option<&str>| {
            let mut words =
                ["archive", "attachments", "--archive", archive].map(str::to_owned).to_vec();
            words.extend(args.list(&IDENTITY).iter().map(|file| format!("--identity={file}")));
            words.extend(timeline.map(|name| format!("--timeline={name}")));
            let printed = run_etcdctl(&words, context)?;
            Self::of(serde_json::from_str(&printed).map_err(|error| malformed(&error))?)
        };
        let newest = read(None)?;
        match args.get(&TIMELINE) {
            Some(timeline) if is_of_other_cluster(&newest.trust) => read(Some(timeline)),
            _ => Ok(newest),
        }
    }

    fn of(attachments: Attachments) -> Result<Self, CommandError> {
        let trust = attachments.trust.map(|text| serde_json::from_str::<PublicTrust>(&text));
        Ok(Self {
            trust: trust.transpose().map_err(|error| malformed(&error))?.unwrap_or_default(),
            policy: attachments.policy.as_deref().and_then(Policy::from_json),
        })
    }
}
