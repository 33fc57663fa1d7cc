//! What all members say of their transition.

use std::collections::BTreeMap;

use futures::future::join_all;
use serde_json::{Value, json};

use crate::cert::context::{self, short_duration};
use crate::error::CommandError;
use crate::machine::takeover::old_member::parse;
use crate::machine::takeover::token_command;
use crate::machine::voters::Voters;
use etcd_base::types::clock::unix_time;
use etcd_base::types::shell::shell_word;
use etcd_base::types::transition::{OldClient, Progress, Transition};
use etcd_base::types::url::Url;
use etcd_cluster::startup::{peer_credentials, progress_at};
use etcd_config::Config;
use etcd_installation::CertTask;

pub(crate) struct MemberProgress {
    /// Zero for a member that only the settings list.
    pub(crate) id: u64,
    pub(crate) name: String,
    pub(crate) peer_urls: Vec<Url>,
    /// `None` for a member that has not started in a transition. The error says why it does not respond.
    pub(crate) progress: Result<Option<Progress>, String>,
}

impl MemberProgress {
    pub(crate) fn reported(&self) -> Option<&Progress> {
        self.progress.as_ref().ok()?.as_ref()
    }

    /// A clause for each old certificate or CA file that the member still uses.
    pub(crate) fn expiries(&self) -> Vec<String> {
        let Some(progress) = self.reported().filter(|own| own.stage != Transition::Closed) else {
            return Vec::new();
        };
        let Some(files) = &progress.old_files else {
            return vec!["upgrade it to see when its old certificates expire".to_owned()];
        };
        let now = unix_time().as_secs().cast_signed();
        files.expiries.iter().map(|expiry| expiry.describe(now)).collect()
    }

    /// What to do about a member that does not respond.
    pub(crate) fn how_to_return(&self) -> String {
        format!(
            "if {name} has stopped, start it with the unit or the command line that last ran it; if it \
             is lost, run `etcd leave {word}` on a member with the CA keys",
            name = self.name,
            word = shell_word(&self.name)
        )
    }

    pub(crate) fn state(&self, has_closed: bool) -> String {
        match self.progress.as_ref().map(|it| it.as_ref().map(|it| it.stage)) {
            Ok(Some(Transition::Open)) => "accepts new certificates and the old ways".to_owned(),
            Ok(Some(Transition::Closing)) => "is about to require mutual TLS".to_owned(),
            Ok(None) if !has_closed => "has not been taken over".to_owned(),
            Ok(_) => "requires mutual TLS".to_owned(),
            Err(why) => format!("does not respond ({why})"),
        }
    }
}

pub(crate) struct Overview {
    pub(crate) members: Vec<MemberProgress>,
    pub(crate) has_quorum: bool,
}

impl Overview {
    pub(crate) fn take(config: &Config) -> Result<Self, CommandError> {
        let voters = Voters::around(config)?;
        let listed: Vec<(u64, String, Vec<Url>)> = match &voters {
            Some(voters) => {
                voters.members.iter().map(|it| (it.id, it.label(), parse(&it.peer_urls))).collect()
            }
            None => config
                .cluster
                .initial_members
                .iter()
                .map(|(name, urls)| (0, name.clone(), urls.clone()))
                .collect(),
        };
        let credentials = peer_credentials(config)?;
        let calls = listed.into_iter().map(async |(id, name, peer_urls)| {
            let progress = match progress_at(config, credentials.as_ref(), &peer_urls).await {
                Ok(Some(other)) if id != 0 && other.member != id => {
                    Err("another member has its URL".to_owned())
                }
                progress => progress,
            };
            MemberProgress { id, name, peer_urls, progress }
        });
        let mut members = context::block_on(join_all(calls))?;
        members.sort_by(|one, other| one.name.cmp(&other.name));
        Ok(Self { members, has_quorum: voters.as_ref().is_some_and(Voters::has_majority) })
    }

    /// The clients that are connected in an old way, or were in the last `seconds`. Each appears once.
    pub(crate) fn old_clients(&self, seconds: u64) -> Vec<OldClient> {
        let now = unix_time().as_secs();
        let mut clients = Vec::from_iter(self.reported().flat_map(|it| &it.old_clients));
        clients.retain(|it| it.is_connected || it.last_seen.saturating_add(seconds) > now);
        clients.sort_by_key(|it| (it.is_connected, it.last_seen));
        let latest =
            BTreeMap::from_iter(clients.into_iter().map(|it| ((&it.address, &it.way), it)));
        latest.into_values().cloned().collect()
    }

    pub(crate) fn reported(&self) -> impl Iterator<Item = &Progress> {
        self.members.iter().filter_map(MemberProgress::reported)
    }

    /// A sentence for each old file whose changes a member cannot follow.
    pub(crate) fn stale_files(&self) -> Vec<String> {
        let mut sentences = Vec::new();
        for member in &self.members {
            let files = member.reported().and_then(|progress| progress.old_files.as_ref());
            let problems = files.into_iter().flat_map(|files| &files.problems);
            sentences.extend(problems.map(|problem| format!("{} {problem}", member.name)));
        }
        sentences
    }

    pub(crate) fn json(&self, has_closed: bool) -> Value {
        let of = |member: &MemberProgress| {
            json!({
                "id": format!("{:x}", member.id),
                "name": member.name,
                "stage": member.reported().map(|progress| progress.stage),
                "state": member.state(has_closed),
                "old_files": member.reported().map(|progress| &progress.old_files),
            })
        };
        self.members.iter().map(of).collect()
    }

    /// What the operator does next in an open transition.
    pub(crate) fn next_steps(&self) -> Vec<String> {
        let join = CertTask::Join.without_dir();
        let mut steps = Vec::new();
        for member in self.members.iter().filter(|it| it.reported().is_none()) {
            let name = &member.name;
            let mut take = format!("take {name} over");
            if member.progress.is_err() {
                steps.push(member.how_to_return());
                take.push_str(", unless that is done");
            }
            let create = token_command(name);
            steps.push(format!(
                "{take}: run `{create}` on a member with the CA keys, and `{join}` on {name}"
            ));
        }
        let create = CertTask::ADD_APPLICATION.without_dir();
        steps.push(format!("give each application a certificate: `{create}` on a member with the CA keys, and `{join}` on its machine"));
        steps.push("then require mutual TLS: etcd cert transition finish".to_owned());
        steps
    }
}

pub(crate) fn describe(client: &OldClient) -> String {
    let age = unix_time().as_secs().saturating_sub(client.last_seen).cast_signed();
    let when = match client.is_connected {
        true => "connected now".to_owned(),
        false if age < 60 => format!("last seen {age}s ago"),
        false => format!("last seen {} ago", short_duration(age)),
    };
    format!("{} {}, {when}", client.address, client.way)
}
