//! Chooses what the agent encrypts to.
//!
//! Unless the operator has chosen, the archive is encrypted whenever a member is. It is encrypted to
//! the backup keys of all members, so that any of their master keys opens it. Those keys may change
//! within a timeline. A change between plaintext and encryption needs a new timeline, and so makes
//! the agent start again.

use std::collections::BTreeMap;

use futures::future::join_all;
use parking_lot::Mutex;
use tokio::sync::Notify;
use tokio::time::timeout;
use tonic::Status;

use super::monitor::Operation;
use super::revisions::Salt;
use super::{Agent, within};
use crate::settings::Settings;
use crate::{ArchiveError, sealed_keys};
use etcd_net::client::{Client, Options};
use etcd_proto::etcdserverpb::{Member, MemberListRequest};
use etcd_proto::members::EncryptionResponse;
use etcd_snapshot::SnapshotError;
use etcd_snapshot::at_rest::{self, AtRest, BackupKey};
use etcd_snapshot::cluster::{Cluster, into_body};
use etcd_snapshot::encryption::Recipients;

/// Takeover timeouts between two looks at the keys of all members.
const REFRESH_INTERVAL: u32 = 6;

pub(super) enum Keys {
    /// By `--encrypt-to`, or none by `--plaintext`.
    Chosen(Recipients),
    /// None, because the member stores its data in plaintext.
    Plaintext,
    OfMembers(MemberKeys),
}

pub(super) struct MemberKeys {
    /// The same for all agents of the cluster, whichever members they reach.
    salt: String,
    known: Mutex<Known>,
    /// A member has shown a key that is not known.
    changed: Notify,
}

/// Keys whose sealed private keys are in the archive.
#[derive(Default)]
struct Known {
    by_member: BTreeMap<u64, BackupKey>,
    recipients: Recipients,
}

/// What the members say about their encryption.
struct Survey {
    salt: String,
    /// By member ID; `None` for a member that does not respond.
    members: BTreeMap<u64, Option<AtRest>>,
}

impl Survey {
    /// The members' keys. A member that does not tell keeps its `earlier` one.
    fn keys(&self, earlier: &BTreeMap<u64, BackupKey>) -> BTreeMap<u64, BackupKey> {
        let key_of = |(id, at_rest): (&u64, &Option<AtRest>)| match at_rest {
            Some(AtRest::Encrypted(key)) => Some((*id, key.clone())),
            Some(AtRest::Plaintext) => None,
            Some(AtRest::WithoutBackupKey) | None => Some((*id, earlier.get(id)?.clone())),
        };
        self.members.iter().filter_map(key_of).collect()
    }

    fn is_all_plaintext(&self) -> bool {
        self.members.values().all(|at_rest| *at_rest == Some(AtRest::Plaintext))
    }
}

impl Keys {
    pub(super) fn recipients(&self) -> Recipients {
        match self {
            Self::Chosen(recipients) => recipients.clone(),
            Self::Plaintext => Recipients::default(),
            Self::OfMembers(keys) => keys.known.lock().recipients.clone(),
        }
    }

    pub(super) fn salt(&self) -> Salt {
        match self {
            Self::OfMembers(keys) => Salt::of_secret(&keys.salt),
            _ => Salt::new(&self.recipients()),
        }
    }
}

impl Agent {
    /// Puts this agent's keys into the archive's settings, or says why it must not write there.
    pub(super) fn admit_keys(&self, settings: &mut Settings) -> Result<(), ArchiveError> {
        match &self.keys {
            Keys::OfMembers(_) => settings.admit_member_keys(),
            // Another agent has found an encrypted member.
            Keys::Plaintext if settings.has_member_keys() => {
                self.outdated_keys.stop();
                Ok(())
            }
            keys => settings.admit_keys(&keys.recipients()),
        }
    }

    /// The keys for the cluster as it is now. An error that is no refusal may end by itself.
    pub(super) async fn choose_keys(&self, cluster: &Cluster) -> Result<Keys, ArchiveError> {
        if let Some(recipients) = &self.settings.recipients {
            return Ok(Keys::Chosen(recipients.clone()));
        }
        let mut settings = Settings::read(&self.store).await?;
        let reached = encryption(&cluster.client).await?;
        if AtRest::of(&reached) == AtRest::Plaintext && !settings.has_member_keys() {
            return Ok(Keys::Plaintext);
        }
        let survey = self.survey(cluster, &reached).await?;
        if survey.is_all_plaintext() {
            settings.check_cluster(&within(cluster.header()).await?)?;
            settings.set_keys(&Recipients::default());
            settings.write(&self.store).await?;
            return Ok(Keys::Plaintext);
        }
        let by_member = survey.keys(&BTreeMap::new());
        if by_member.is_empty() || survey.salt.is_empty() {
            return Err(unavailable(
                "no member that responds has a key for backups, and the data may be encrypted at \
                 rest: see the members' logs, or set --encrypt-to; for an archive in plaintext, run \
                 `etcdctl archive configure --no-encryption` and set --plaintext",
            )
            .into());
        }
        settings.admit_member_keys()?;
        let known = Mutex::new(self.store_keys(by_member).await?);
        Ok(Keys::OfMembers(MemberKeys { salt: survey.salt, known, changed: Notify::new() }))
    }

    /// Fails if what is read from this member would reach the archive in plaintext, although the
    /// member encrypts it.
    pub(super) async fn check_keys(&self, cluster: &Cluster) -> Result<(), SnapshotError> {
        if matches!(self.keys, Keys::Chosen(_)) {
            return Ok(());
        }
        let reached = encryption(&cluster.client).await?;
        let offered = AtRest::of(&reached);
        if let Keys::OfMembers(keys) = &self.keys {
            let known = keys.known.lock().by_member.get(&member_id(&reached)).cloned();
            if offered != known.map_or(AtRest::Plaintext, AtRest::Encrypted) {
                keys.changed.notify_one();
            }
        } else if offered != AtRest::Plaintext {
            self.outdated_keys.stop();
            return Err(unavailable("the member has begun to encrypt its data"));
        }
        Ok(())
    }

    /// Follows new master keys and new members.
    pub(super) async fn follow_keys(&self) -> ! {
        let Keys::OfMembers(keys) = &self.keys else { std::future::pending().await };
        let mut timeouts = REFRESH_INTERVAL;
        loop {
            let pause = self.settings.takeover_timeout * timeouts;
            let _elapsed = timeout(pause, keys.changed.notified()).await;
            let refreshed = self.refresh_keys(keys).await;
            timeouts = if refreshed.is_ok() { REFRESH_INTERVAL } else { 1 };
            self.monitor.note(Operation::Keys, refreshed);
        }
    }

    async fn refresh_keys(&self, keys: &MemberKeys) -> Result<(), ArchiveError> {
        let (cluster, _) = self.reach().await?;
        let survey = self.survey(&cluster, &encryption(&cluster.client).await?).await?;
        let by_member = survey.keys(&keys.known.lock().by_member);
        let is_restored = !survey.salt.is_empty() && survey.salt != keys.salt;
        if by_member.is_empty() || is_restored {
            self.outdated_keys.stop();
        } else {
            let known = self.store_keys(by_member).await?;
            *keys.known.lock() = known;
        }
        Ok(())
    }

    /// No object may be encrypted to a key before the archive has the way to open it.
    async fn store_keys(&self, by_member: BTreeMap<u64, BackupKey>) -> Result<Known, ArchiveError> {
        let (public, sealed): (Vec<String>, Vec<String>) =
            by_member.values().map(|key| (key.recipient.clone(), key.sealed.clone())).unzip();
        let recipients = Recipients::parse(&public).map_err(ArchiveError::Mismatch)?;
        sealed_keys::save(&self.store, &sealed).await?;
        Ok(Known { by_member, recipients })
    }

    /// Calls the members other than the one that was `reached`.
    async fn survey(
        &self,
        cluster: &Cluster,
        reached: &EncryptionResponse,
    ) -> Result<Survey, SnapshotError> {
        let listing = async {
            let response = cluster.client.cluster().member_list(MemberListRequest::default()).await;
            into_body("list the members", response)
        };
        let listed = within(listing).await?.members;
        let others = listed.iter().filter(|member| member.id != member_id(reached));
        let responses = join_all(others.map(async |other| (other.id, self.call(other).await)));
        let mut responses = responses.await;
        responses.push((member_id(reached), Some(reached.clone())));
        let salts = responses.iter().flat_map(|(_, response)| response);
        let salt = salts.map(|response| response.archive_salt.clone()).max().unwrap_or_default();
        let members =
            responses.iter().map(|(id, response)| (*id, response.as_ref().map(AtRest::of)));
        Ok(Survey { salt, members: members.collect() })
    }

    async fn call(&self, member: &Member) -> Option<EncryptionResponse> {
        // The method needs no login, so no password goes to an address that the operator did not name.
        let options = Options {
            endpoints: member.client_ur_ls.clone(),
            user: None,
            token: None,
            ..self.settings.cluster.clone()
        };
        let response = encryption(&Client::lazy(&options).ok()?.once()).await.ok()?;
        let is_go_etcd = response.header.is_none();
        (is_go_etcd || member_id(&response) == member.id).then_some(response)
    }
}

async fn encryption(client: &Client) -> Result<EncryptionResponse, SnapshotError> {
    let what = "learn whether the member encrypts its data";
    let failed = |status| SnapshotError::Rpc { what, status: Box::new(status) };
    within(async { at_rest::encryption(client).await.map_err(failed) }).await
}

fn member_id(response: &EncryptionResponse) -> u64 {
    response.header.as_ref().map_or(0, |header| header.member_id)
}

fn unavailable(why: &str) -> SnapshotError {
    SnapshotError::Rpc { what: "archive the changes", status: Box::new(Status::unavailable(why)) }
}
