//! Whether the member on the machine with these CA keys is still in its cluster. While it is not,
//! the keys sign for nobody. A removed member does not run, so the others' addresses are kept.
//!
//! Only a member list that a quorum has confirmed changes the verdict. A machine whose member was
//! never seen in one, such as a separate CA host, always signs.

use std::sync::Arc;
use std::time::Duration;

use futures::StreamExt;
use futures::stream::FuturesUnordered;
use parking_lot::Mutex;
use serde::{Deserialize, Serialize};

use super::sync::locked;
use super::{Cluster, IssuerError, OtherIssuers, Reports};
use crate::certs::{CertError, Layout, Pki, read_json, write_json};
use etcd_base::tasks::{Stage, Supervisor};
use etcd_base::telemetry::rate_limited_log::RateLimitedLog;
use etcd_base::types::shell::shell_word;
use etcd_base::types::url::Url;
use etcd_proto::etcdserverpb::Member;

const CHECK_INTERVAL: Duration = Duration::from_secs(5);

/// The contents of `ca/own-member.json`.
#[derive(Clone, Debug, PartialEq, Eq, Serialize, Deserialize)]
struct OwnMember {
    id: u64,
    name: String,
    peer_urls: Vec<String>,
    client_urls: Vec<String>,
    other_client_urls: Vec<String>,
    is_removed: bool,
}

impl OwnMember {
    fn read(layout: &Layout) -> Result<Option<Self>, CertError> {
        read_json(&layout.own_member())
    }

    /// What is known of the machine `name` once the cluster has listed these `members`.
    fn after(known: Option<Self>, name: &str, members: &[Member]) -> Option<Self> {
        // A member that was given another name has kept its ID.
        let has_id = |member: &&Member| known.as_ref().is_some_and(|known| known.id == member.id);
        let own = members.iter().find(|member| member.name == name);
        let own = own.or_else(|| members.iter().find(has_id));
        let others = members.iter().filter(|member| Some(*member) != own);
        let other_client_urls = others.flat_map(|member| member.client_ur_ls.clone()).collect();
        let Some(own) = own else {
            let known = known?;
            let is_removed = !members.iter().any(|member| known.may_start_as(member));
            return Some(Self { other_client_urls, is_removed, ..known });
        };
        Some(Self {
            id: own.id,
            name: own.name.clone(),
            peer_urls: own.peer_ur_ls.clone(),
            client_urls: own.client_ur_ls.clone(),
            other_client_urls,
            is_removed: false,
        })
    }

    /// A member has no name until it starts, so only its address identifies it.
    fn may_start_as(&self, member: &Member) -> bool {
        let host = |url: &String| Some(Url::parse(url).ok()?.host().to_owned());
        let own: Vec<String> = self.peer_urls.iter().filter_map(host).collect();
        let mut hosts = member.peer_ur_ls.iter().filter_map(host);
        member.name.is_empty() && hosts.any(|host| own.contains(&host))
    }
}

/// Why a machine's CA keys sign nothing. The text is shown on other machines too.
#[derive(Debug, thiserror::Error)]
#[error(
    "the machine of {name:?} issues no certificates while that member is not in the cluster; use a \
     member that has the CA keys. To bring the removed member back, run `etcdctl member add {} \
     --learner --peer-urls={}` on a member, and then `etcd rejoin` on its machine. If it stays out \
     and no member has the CA keys, run `etcd cert recover ROOT-KEY` on a member",
    shell_word(.name),
    shell_word(&.peer_urls.join(","))
)]
pub struct Removed {
    name: String,
    peer_urls: Vec<String>,
}

/// The last verdict. A rotation goes on, since no other machine has its new keys.
pub fn removal(layout: &Layout) -> Result<Option<Removed>, CertError> {
    let own = OwnMember::read(layout)?;
    let removed = own.filter(|own| own.is_removed && !layout.rotation_dir().exists());
    Ok(removed.map(|own| Removed { name: own.name, peer_urls: own.peer_urls }))
}

/// Like [`removal`], but first asks the cluster, because the issuer may not be running. The CA
/// directory must not be locked.
pub async fn current_removal(layout: &Layout) -> Result<Option<Removed>, IssuerError> {
    // Opening the CA directory says why it cannot be read, or why its keys are out of use.
    let (Ok(Some(own)), Ok(())) = (OwnMember::read(layout), layout.check_not_retired()) else {
        return Ok(None);
    };
    if !own.other_client_urls.is_empty() {
        let cluster = Cluster::as_admin(layout, Vec::new()).at(own.client_urls);
        look(layout, &cluster).await?;
    }
    Ok(removal(layout)?)
}

/// Lists the members, and notes the verdict. Returns none if no quorum responds.
async fn look(layout: &Layout, cluster: &Cluster) -> Result<Vec<Member>, IssuerError> {
    let mut members = cluster.listed().await;
    if members.is_empty()
        && let Some(own) = OwnMember::read(layout)?
    {
        members = listed_by_any(cluster, own.other_client_urls).await;
    }
    if members.is_empty() {
        return Ok(members);
    }
    let listed = members.clone();
    match locked(layout, move |pki| note(pki, &listed)).await {
        Err(IssuerError::Certs(error)) if error.is_out_of_service() => Ok(members),
        noted => noted.map(|()| members),
    }
}

async fn listed_by_any(cluster: &Cluster, urls: Vec<String>) -> Vec<Member> {
    let mut calls = FuturesUnordered::new();
    for url in urls {
        let member = cluster.at(vec![url]);
        calls.push(async move { member.listed().await });
    }
    while let Some(members) = calls.next().await {
        if !members.is_empty() {
            return members;
        }
    }
    Vec::new()
}

fn note(pki: &Pki, members: &[Member]) -> Result<(), CertError> {
    let Some(name) = pki.machine_name()? else { return Ok(()) };
    let known = OwnMember::read(pki.layout())?;
    match OwnMember::after(known.clone(), &name, members) {
        Some(own) if known.as_ref() != Some(&own) => {
            write_json(&pki.layout().own_member(), &own, pki.ca_owner())
        }
        _ => Ok(()),
    }
}

/// A running issuer's view of the member list.
#[derive(Clone)]
pub(super) struct Roster {
    layout: Layout,
    cluster: Cluster,
    last: Arc<Mutex<Vec<Member>>>,
}

impl Roster {
    /// Starts the task that keeps the view current.
    pub(super) fn watch(layout: Layout, cluster: Cluster, supervisor: &Supervisor) -> Self {
        let roster = Self { layout, cluster, last: Arc::default() };
        supervisor.spawn_until_stop("issuer-members", Stage::Maintenance, roster.clone().run());
        roster
    }

    /// The members of a few seconds ago; none if no quorum has responded then.
    pub(super) fn last(&self) -> Vec<Member> {
        self.last.lock().clone()
    }

    /// The present members; none if no quorum responds, or if no machine can have been removed.
    pub(super) async fn current(&self) -> Result<Vec<Member>, IssuerError> {
        if !self.knows_other_machines()? {
            return Ok(Vec::new());
        }
        let members = look(&self.layout, &self.cluster).await?;
        self.last.lock().clone_from(&members);
        Ok(members)
    }

    /// The issuer of a single machine need not call its member.
    fn knows_other_machines(&self) -> Result<bool, CertError> {
        Ok(self.layout.own_member().exists()
            || Reports::beside(&self.layout.ca_dir()).all()?.len() > 1
            || !OtherIssuers::read(&self.layout)?.is_empty())
    }

    async fn check(&self) -> Result<Option<Removed>, IssuerError> {
        self.current().await?;
        Ok(removal(&self.layout)?)
    }

    async fn run(self) {
        let errors = RateLimitedLog::once_in(Duration::MAX);
        let mut was_removed = false;
        loop {
            match self.check().await {
                Ok(Some(removed)) if !was_removed => {
                    tracing::warn!("{removed}");
                    was_removed = true;
                }
                Ok(None) if was_removed => {
                    tracing::info!("this machine issues certificates again");
                    was_removed = false;
                }
                Ok(_) => {}
                Err(error) => errors.log_text(&error.to_string(), |_| {
                    tracing::error!(%error, "cannot record whether this machine is a member");
                }),
            }
            tokio::time::sleep(CHECK_INTERVAL).await;
        }
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    fn member(id: u64, name: &str, host: &str) -> Member {
        Member {
            id,
            name: name.to_owned(),
            peer_ur_ls: vec![format!("https://{host}:2380")],
            client_ur_ls: Vec::from_iter(
                (!name.is_empty()).then(|| format!("https://{host}:2379")),
            ),
            ..Member::default()
        }
    }

    #[test]
    fn only_a_machine_that_was_listed_and_no_longer_is_counts_as_removed() {
        let db1 = member(1, "db1", "a");
        let listed = OwnMember::after(None, "db3", &[db1.clone(), member(3, "db3", "c")]);
        let removed = OwnMember::after(listed.clone(), "db3", std::slice::from_ref(&db1));
        assert_eq!(OwnMember::after(None, "ca", std::slice::from_ref(&db1)), None);
        for (other, is_removed) in [
            (member(2, "db2", "b"), true),
            (member(4, "", "d"), true),
            (member(4, "db4", "c"), true),
            (member(4, "", "c"), false),
            (member(4, "db3", "d"), false),
            (member(3, "renamed", "c"), false),
        ] {
            for known in [&listed, &removed] {
                let members = [db1.clone(), other.clone()];
                let own = OwnMember::after(known.clone(), "db3", &members).unwrap();
                assert_eq!(own.is_removed, is_removed, "{other:?}");
                assert_eq!(own.other_client_urls[0], "https://a:2379");
            }
        }
    }
}
