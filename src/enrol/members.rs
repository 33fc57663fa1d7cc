//! The cluster as the issuer sees it: new machines become learners, and learners voters.

use std::path::PathBuf;
use std::time::Duration;

use tonic::{Code, Status};

use super::issuer_certificates::CLIENT;
use super::records::Membership;
use crate::certs::{Files, Layout, Purpose};
use crate::client::{Client, ClientError, Options};
use crate::config::Tls;
use crate::proto::etcdserverpb::{
    Member, MemberAddRequest, MemberListRequest, MemberPromoteRequest, StatusRequest,
};
use crate::types::roles::JOIN;

/// How long the cluster may take for an answer.
const PATIENCE: Duration = Duration::from_secs(5);
/// How long it may take where nothing depends on it.
const SHORT_PATIENCE: Duration = Duration::from_secs(2);
/// Pause between two looks at a member that does not answer.
const PAUSE: Duration = Duration::from_millis(500);

/// What the cluster says while members are away, or have just come.
const UNHEALTHY: &str = "unhealthy cluster";

/// Why a machine is not a member yet, or the members are unknown.
#[derive(Debug)]
pub enum NotYet {
    /// It may come true by waiting; says for what.
    Wait(String),
    /// It will not; says why.
    Never(String),
}

impl std::fmt::Display for NotYet {
    fn fmt(&self, out: &mut std::fmt::Formatter<'_>) -> std::fmt::Result {
        let (Self::Wait(text) | Self::Never(text)) = self;
        out.write_str(text)
    }
}

impl From<ClientError> for NotYet {
    fn from(error: ClientError) -> Self {
        Self::Wait(format!("the issuer does not reach the cluster (--endpoints): {error}"))
    }
}

/// How the cluster is reached.
#[derive(Clone, Debug)]
pub struct Cluster {
    endpoints: Vec<String>,
    root: PathBuf,
    client: Files,
}

impl Cluster {
    /// The one at `endpoints`, to which the issuer of a directory shows its own certificate.
    pub fn of(layout: &Layout, endpoints: Vec<String>) -> Self {
        Self { endpoints, root: layout.root(), client: layout.issuer_pair(Purpose::Client) }
    }

    /// Ids and names of the members, as the cluster agrees on them.
    ///
    /// # Errors
    /// If the cluster is not reached, or has no leader.
    pub async fn members(&self) -> Result<Vec<(u64, String)>, NotYet> {
        let client = self.connect().await?;
        let members = list(&client).await.map_err(|status| judge(&status))?;
        Ok(members.into_iter().map(|member| (member.id, member.name)).collect())
    }

    /// Where the members serve clients; none if the cluster does not answer soon.
    pub(super) async fn client_urls(&self) -> Vec<String> {
        let asked = async { list(&self.connect().await.ok()?).await.ok() };
        let members = tokio::time::timeout(SHORT_PATIENCE, asked).await.ok().flatten();
        members.into_iter().flatten().flat_map(|member| member.client_ur_ls).collect()
    }

    /// Whether a member serves clients, or begins to within a while: it may just be starting.
    async fn answers(&self, member: &Member) -> bool {
        let one = Self { endpoints: member.client_ur_ls.clone(), ..self.clone() };
        let asked = async {
            loop {
                if let Ok(client) = one.connect().await {
                    let answer = client.maintenance().status(StatusRequest::default()).await;
                    // One that refuses is there too.
                    if !answer.is_err_and(|status| is_silence(&status)) {
                        return;
                    }
                }
                tokio::time::sleep(PAUSE).await;
            }
        };
        tokio::time::timeout(PATIENCE, asked).await.is_ok()
    }

    /// Who keeps others from joining because it is away, and what to do if it does not come back.
    async fn in_the_way(&self, members: &[Member], peer_urls: &[String]) -> Option<NotYet> {
        for member in members.iter().filter(|member| !member.client_ur_ls.is_empty()) {
            if !self.answers(member).await {
                let (id, name, urls) = (member.id, &member.name, peer_urls.join(","));
                return Some(NotYet::Never(format!(
                    "member {id:x} {name:?} does not answer, and nobody joins beside it: start it again, or put \
                     this machine in its place: etcdctl member replace {id:x} --peer-urls={urls}; then repeat \
                     the command"
                )));
            }
        }
        None
    }

    /// A fresh connection with the certificate of this moment.
    async fn connect(&self) -> Result<Client, ClientError> {
        let tls = Tls {
            trusted_ca_file: Some(self.root.clone()),
            cert_file: Some(self.client.certificate.clone()),
            key_file: Some(self.client.key.clone()),
            ..Tls::default()
        };
        let (endpoints, tls) = (self.endpoints.clone(), Some(tls));
        Client::connect(&Options { endpoints, tls, ..Options::default() }).await
    }

    /// Adds the member at `peer_urls` as a learner, unless it is one already. Returns its id and the members.
    pub(super) async fn register(
        &self,
        name: &str,
        peer_urls: &[String],
    ) -> Result<(u64, String), NotYet> {
        let client = self.connect().await?;
        let members = list(&client).await.map_err(|status| judge(&status))?;
        if let Some(there) = find(&members, name, peer_urls)? {
            return Ok((there, initial_cluster(&members, there, name)));
        }
        // A member must know all others when it starts: of two that have not started, the first would not
        // know the second.
        if let Some(other) = members.iter().find(|member| member.name.is_empty()) {
            let urls = other.peer_ur_ls.join(",");
            return Err(NotYet::Wait(format!("the member at {urls} has not started yet")));
        }
        let request = MemberAddRequest { peer_ur_ls: peer_urls.to_vec(), is_learner: true };
        let added = within(client.cluster().member_add(request)).await;
        let added = match added {
            Err(status) if status.message().contains(UNHEALTHY) => {
                let in_the_way = self.in_the_way(&members, peer_urls).await;
                return Err(in_the_way.unwrap_or_else(|| judge(&status)));
            }
            added => added.map_err(|status| judge(&status))?,
        };
        let id = added.member.as_ref().map_or(0, |member| member.id);
        Ok((id, initial_cluster(&added.members, id, name)))
    }

    /// Makes a voter of a learner that has caught up, and returns how far it is.
    pub(super) async fn advance(&self, id: u64) -> Result<Membership, String> {
        let client = self.connect().await.map_err(|error| error.to_string())?;
        let members = list(&client).await.map_err(|status| explain(&status))?;
        match members.iter().find(|member| member.id == id) {
            None => return Ok(Membership::Removed),
            Some(member) if !member.is_learner => return Ok(Membership::Voter),
            Some(member) if member.name.is_empty() => {
                return Err("it has not started yet".to_owned());
            }
            Some(_) => {}
        }
        let request = MemberPromoteRequest { id };
        let promoted = within(client.cluster().member_promote(request)).await;
        promoted.map(|_| Membership::Voter).map_err(|status| explain(&status))
    }
}

async fn list(client: &Client) -> Result<Vec<Member>, Status> {
    let mut cluster = client.cluster();
    let request = MemberListRequest { linearizable: true };
    within(cluster.member_list(request)).await.map(|answer| answer.members)
}

async fn within<T>(
    call: impl Future<Output = Result<tonic::Response<T>, Status>>,
) -> Result<T, Status> {
    let answer = tokio::time::timeout(PATIENCE, call).await;
    let late = || Status::deadline_exceeded("the cluster did not answer in time");
    answer.unwrap_or_else(|_| Err(late())).map(tonic::Response::into_inner)
}

/// Whether no member answered.
fn is_silence(status: &Status) -> bool {
    let silent = [Code::Unavailable, Code::DeadlineExceeded, Code::Cancelled, Code::Unknown];
    silent.contains(&status.code())
}

/// The id of the member with these URLs, if it can be the one that asks.
fn find(members: &[Member], name: &str, peer_urls: &[String]) -> Result<Option<u64>, NotYet> {
    let sorted = |urls: &[String]| {
        let mut urls = urls.to_vec();
        urls.sort_unstable();
        urls
    };
    let wanted = sorted(peer_urls);
    let is_called = |member: &Member| member.name.is_empty() || member.name == name;
    // The member added for these URLs is there, even if another has its name: it may replace that one.
    let there = members.iter().find(|it| sorted(&it.peer_ur_ls) == wanted && is_called(it));
    if let Some(member) = there {
        return Ok(Some(member.id));
    }
    for member in members {
        let (id, urls) = (member.id, &member.peer_ur_ls);
        if let Some(url) = urls.iter().find(|url| wanted.contains(url)) {
            return Err(NotYet::Never(format!(
                "{url} belongs to member {id:x} already; remove it first if it is gone: etcdctl member remove {id:x}"
            )));
        }
        if member.name == name {
            let (urls, wanted) = (urls.join(","), wanted.join(","));
            return Err(NotYet::Never(format!(
                "{name:?} is a member already, at {urls}; if it is gone, put this machine in its place: etcdctl \
                 member replace {id:x} --peer-urls={wanted}; then repeat this command"
            )));
        }
    }
    Ok(None)
}

/// Members as `--initial-cluster` names them. The names of others are not compared with anything, and differ from the
/// own one.
fn initial_cluster(members: &[Member], own: u64, name: &str) -> String {
    let mut all = Vec::new();
    for member in members {
        let called = match member.name.as_str() {
            _ if member.id == own => name.to_owned(),
            known if known.is_empty() || known == name => format!("member-{:x}", member.id),
            known => known.to_owned(),
        };
        all.extend(member.peer_ur_ls.iter().map(|url| format!("{called}={url}")));
    }
    all.join(",")
}

/// The cluster's refusal, with the remedy if the issuer lacks a login or a right.
fn explain(status: &Status) -> String {
    let said = status.message();
    if said.ends_with("user name not found") || said.ends_with("permission denied") {
        return format!(
            "{said}; the issuer is the user {CLIENT} and needs the role {JOIN}. As a user with the role \
             root, run these commands, then try again:\n  etcdctl user add {CLIENT} --no-password\n  \
             etcdctl role add {JOIN}\n  etcdctl user grant-role {CLIENT} {JOIN}"
        );
    }
    if said.ends_with("user name is empty") {
        return format!(
            "{said}; the issuer logs in with its certificate, so the members at its --endpoints need \
             --client-cert-auth and an https URL"
        );
    }
    said.to_owned()
}

/// Whether a refusal of the cluster passes by itself.
fn judge(status: &Status) -> NotYet {
    let said = status.message();
    let passes = matches!(status.code(), Code::Unavailable | Code::DeadlineExceeded)
        || said.contains("too many learner")
        || said.contains(UNHEALTHY)
        || said.contains("enough started members");
    let text = format!("the cluster says: {}", explain(status));
    if passes { NotYet::Wait(text) } else { NotYet::Never(text) }
}

#[cfg(test)]
mod tests {
    use super::*;

    fn member(id: u64, name: &str, urls: &[&str]) -> Member {
        let peer_ur_ls = urls.iter().map(|url| (*url).to_owned()).collect();
        Member { id, name: name.to_owned(), peer_ur_ls, ..Member::default() }
    }

    #[test]
    fn a_member_that_asks_again_is_found_and_others_are_in_the_way() {
        let members =
            [member(1, "a", &["https://a:1"]), member(2, "", &["https://b:2", "https://b:1"])];
        let look = |name: &str, urls: &[&str]| {
            let urls: Vec<String> = urls.iter().map(|url| (*url).to_owned()).collect();
            find(&members, name, &urls).map_err(|why| format!("{why:?}"))
        };
        assert_eq!(look("b", &["https://b:1", "https://b:2"]), Ok(Some(2)));
        assert_eq!(look("a", &["https://a:1"]), Ok(Some(1)));
        assert_eq!(
            look("a", &["https://b:1", "https://b:2"]),
            Ok(Some(2)),
            "it replaces the first"
        );
        assert_eq!(look("c", &["https://c:1"]), Ok(None));
        assert!(look("c", &["https://a:1"]).unwrap_err().contains("belongs to member 1"));
        assert!(look("c", &["https://b:1"]).unwrap_err().contains("belongs to member 2"));
        assert!(look("a", &["https://c:1"]).unwrap_err().contains("is a member already"));
    }

    #[test]
    fn everybody_is_named() {
        let members =
            [member(1, "a", &["https://a:1"]), member(2, "", &["u", "v"]), member(3, "", &["w"])];
        assert_eq!(initial_cluster(&members, 2, "b"), "a=https://a:1,b=u,b=v,member-3=w");
        assert_eq!(initial_cluster(&members[..2], 2, "a"), "member-1=https://a:1,a=u,a=v");
    }
}
