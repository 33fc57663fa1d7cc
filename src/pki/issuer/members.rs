//! The issuer's calls to the cluster: adds new machines as learners, and promotes learners to
//! voters.

use std::path::PathBuf;
use std::time::Duration;

use tonic::Status;

use super::records::{Membership, Record};
use crate::certs::{Files, Layout, Purpose};
use etcd_base::types::etcd_error::EtcdError;
use etcd_base::types::transition::Transition;
use etcd_base::types::url::Url;
use etcd_config::Tls;
use etcd_net::client::retry::{is_connection_failure, is_transient};
use etcd_net::client::{Client, ClientError, Options};
use etcd_proto::enrol;
use etcd_proto::etcdserverpb::{
    Member, MemberAddRequest, MemberListRequest, MemberPromoteRequest, MemberRemoveRequest,
    MemberUpdateRequest, StatusRequest,
};

/// Timeout of a call to the cluster.
const REQUEST_TIMEOUT: Duration = Duration::from_secs(5);
/// Timeout for changing the URLs of a member, which nothing retries.
const UPDATE_TIMEOUT: Duration = Duration::from_secs(30);
/// Timeout for listing the members where the caller can do without.
const LIST_TIMEOUT: Duration = Duration::from_secs(2);
/// Pause between two probes of a member that does not respond.
const PROBE_INTERVAL: Duration = Duration::from_millis(500);

/// Why a machine could not be registered, or the members could not be listed.
#[derive(Debug)]
pub enum NotYet {
    /// The cluster cannot serve the issuer's request yet: retry later.
    Wait(String),
    /// The issuer's request to the cluster failed for good: retrying would not help.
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
        Self::Wait(format!("the issuer cannot reach the cluster (--endpoints): {error}"))
    }
}

/// The endpoints of the cluster and the issuer's TLS credentials for it.
#[derive(Clone, Debug)]
pub struct Cluster {
    endpoints: Vec<String>,
    root: PathBuf,
    client: Files,
    layout: Layout,
}

impl Cluster {
    /// Describes how the issuer reaches the cluster: at `endpoints`, with TLS files from `layout`.
    pub fn of(layout: &Layout, endpoints: Vec<String>) -> Self {
        Self {
            endpoints,
            root: layout.original_root(),
            client: layout.issuer_pair(Purpose::Client),
            layout: layout.clone(),
        }
    }

    /// Like [`Self::of`], with the certificate of this machine's administrator.
    pub fn as_admin(layout: &Layout, endpoints: Vec<String>) -> Self {
        Self { client: layout.admin(), ..Self::of(layout, endpoints) }
    }

    /// Removes the member `id`, if one is given, and returns the members that a quorum then confirms.
    pub async fn members_without(&self, id: Option<u64>) -> Result<Vec<Member>, NotYet> {
        let client = self.connect().await.map_err(|error| NotYet::Wait(error.to_string()))?;
        let failed = |status: Status| match classify(&status) {
            NotYet::Never(_) => NotYet::Never(status.message().to_owned()),
            _ => NotYet::Wait(status.message().to_owned()),
        };
        let members = list(&client).await.map_err(failed)?;
        let Some(id) = id.filter(|id| members.iter().any(|member| member.id == *id)) else {
            return Ok(members);
        };
        let removed = within(client.cluster().member_remove(MemberRemoveRequest { id })).await;
        Ok(removed.map_err(failed)?.members)
    }

    pub async fn set_peer_urls(&self, id: u64, peer_ur_ls: Vec<String>) -> Result<(), String> {
        let client = self.connect().await.map_err(|error| error.to_string())?;
        let request = MemberUpdateRequest { id, peer_ur_ls };
        let mut cluster = client.cluster();
        let updated = tokio::time::timeout(UPDATE_TIMEOUT, cluster.member_update(request)).await;
        let updated = updated.map_err(|_| format!("no response within {UPDATE_TIMEOUT:?}"))?;
        updated.map(drop).map_err(|status| status.message().to_owned())
    }

    pub async fn members(&self) -> Result<Vec<(u64, String)>, NotYet> {
        let client = self.connect().await?;
        let members = list(&client).await.map_err(|status| classify(&status))?;
        Ok(members.into_iter().map(|member| (member.id, member.name)).collect())
    }

    /// All members; none if the cluster does not respond in time.
    pub(super) async fn listed(&self) -> Vec<Member> {
        let call = async { list(&self.connect().await.ok()?).await.ok() };
        tokio::time::timeout(LIST_TIMEOUT, call).await.ok().flatten().unwrap_or_default()
    }

    /// The same login at other endpoints.
    pub(super) fn at(&self, endpoints: Vec<String>) -> Self {
        Self { endpoints: self.for_certificates(endpoints), ..self.clone() }
    }

    /// Where certificates of these CAs are used. During a transition, members advertise their old URLs,
    /// and would count a call there as one of an old client.
    fn for_certificates(&self, urls: Vec<String>) -> Vec<String> {
        let stage = Transition::of(&self.layout.trust_state().revoked);
        if stage.is_none_or(|stage| stage == Transition::Closed) {
            return urls;
        }
        urls.iter().filter_map(|url| Some(Url::parse(url).ok()?.with_tls().to_string())).collect()
    }

    pub(super) fn client_urls(&self, members: Vec<Member>) -> Vec<String> {
        self.for_certificates(members.into_iter().flat_map(|member| member.client_ur_ls).collect())
    }

    /// Whether a member responds to clients within the timeout; it may just be starting.
    async fn responds(&self, member: &Member) -> bool {
        let one = self.at(member.client_ur_ls.clone());
        let call = async {
            loop {
                if let Ok(client) = one.connect().await {
                    let response = client.maintenance().status(StatusRequest::default()).await;
                    // An error from the member itself, such as permission denied, proves that it is
                    // up.
                    if !response.is_err_and(|status| is_connection_failure(&status)) {
                        return;
                    }
                }
                tokio::time::sleep(PROBE_INTERVAL).await;
            }
        };
        tokio::time::timeout(REQUEST_TIMEOUT, call).await.is_ok()
    }

    /// Whether this very member responds at once.
    pub async fn is_running(&self, member: &Member) -> bool {
        let one = self.at(member.client_ur_ls.clone());
        let call = async {
            one.connect()
                .await
                .ok()?
                .maintenance()
                .status(StatusRequest::default())
                .await
                .ok()?
                .into_inner()
                .header
        };
        let header = tokio::time::timeout(LIST_TIMEOUT, call).await.ok().flatten();
        header.is_some_and(|header| header.member_id == member.id)
    }

    /// Finds a member that is down and so prevents joins, and says how to replace it.
    async fn blocking_member(&self, members: &[Member], peer_urls: &[String]) -> Option<NotYet> {
        for member in members.iter().filter(|member| !member.client_ur_ls.is_empty()) {
            if !self.responds(member).await {
                let id = member.id;
                let name = &member.name;
                let urls = peer_urls.join(",");
                return Some(NotYet::Never(format!(
                    "member {id:x} {name:?} does not respond, and no member can join meanwhile. \
                     Start that member again, or replace it with this machine by running: etcdctl \
                     member replace {id:x} --peer-urls={urls}; then repeat the command"
                )));
            }
        }
        None
    }

    /// Opens a new connection, so that the issuer's current certificate is used.
    pub(super) async fn connect(&self) -> Result<Client, ClientError> {
        let tls = Tls {
            trusted_ca_file: Some(self.root.clone()),
            cert_file: Some(self.client.certificate.clone()),
            key_file: Some(self.client.key.clone()),
            ..Tls::default()
        };
        let endpoints = self.endpoints.clone();
        let tls = Some(tls);
        Client::connect(&Options { endpoints, tls, ..Options::default() }).await
    }

    /// Adds a learner with `peer_urls`, unless it exists already. Returns its ID and the value for
    /// `--initial-cluster`.
    pub(super) async fn register(
        &self,
        token: &Record,
        peer_urls: &[String],
    ) -> Result<(u64, String), NotYet> {
        let name = &token.name;
        let client = self.connect().await?;
        let members = list(&client).await.map_err(|status| classify(&status))?;
        if let Some(existing) = find(&members, name, peer_urls)? {
            return Ok((existing, initial_cluster(&public(&members), existing, name)));
        }
        if let Some((id, _)) = token.member {
            return Err(NotYet::Never(format!(
                "the token was used already, for member {id:x}; create a new token with `etcd \
                 cert token create`"
            )));
        }
        check_reachable(&members, peer_urls)?;
        // A member's `--initial-cluster` must list all others, so only one member at a time may be
        // added and not yet started.
        if let Some(other) = members.iter().find(|member| member.name.is_empty()) {
            let urls = other.peer_ur_ls.join(",");
            return Err(NotYet::Wait(format!("the member at {urls} has not started yet")));
        }
        let request = MemberAddRequest { peer_ur_ls: peer_urls.to_vec(), is_learner: true };
        let added = within(client.cluster().member_add(request)).await;
        let added = match added {
            Err(status) if EtcdError::Unhealthy.is_in(status.message()) => {
                let blocking_member = self.blocking_member(&members, peer_urls).await;
                return Err(blocking_member.unwrap_or_else(|| classify(&status)));
            }
            added => added.map_err(|status| classify(&status))?,
        };
        let id = added.member.as_ref().map_or(0, |member| member.id);
        Ok((id, initial_cluster(&public(&added.members), id, name)))
    }

    /// Promotes a learner that has caught up, and returns the member's state.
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
    within(cluster.member_list(request)).await.map(|response| response.members)
}

async fn within<T>(
    call: impl Future<Output = Result<tonic::Response<T>, Status>>,
) -> Result<T, Status> {
    let response = tokio::time::timeout(REQUEST_TIMEOUT, call).await;
    let late = || Status::deadline_exceeded("the cluster did not respond in time");
    response.unwrap_or_else(|_| Err(late())).map(tonic::Response::into_inner)
}

/// The ID of the member that has these peer URLs and can be the joining machine. Fails if another
/// member has its name or one of its URLs.
pub(super) fn find(
    members: &[Member],
    name: &str,
    peer_urls: &[String],
) -> Result<Option<u64>, NotYet> {
    let sorted = |urls: &[String]| {
        let mut urls = urls.to_vec();
        urls.sort_unstable();
        urls
    };
    let wanted = sorted(peer_urls);
    let is_called = |member: &Member| member.name.is_empty() || member.name == name;
    // The member with the joining machine's peer URLs matches even if another member has the same
    // name: the machine may be that member's replacement.
    let existing = members.iter().find(|it| sorted(&it.peer_ur_ls) == wanted && is_called(it));
    if let Some(member) = existing {
        return Ok(Some(member.id));
    }
    for member in members {
        let id = member.id;
        let urls = &member.peer_ur_ls;
        if let Some(url) = urls.iter().find(|url| wanted.contains(url)) {
            return Err(NotYet::Never(format!(
                "{url} belongs to member {id:x} already; if that member is permanently lost, \
                 remove it first: etcdctl member remove {id:x}"
            )));
        }
        if member.name == name {
            let urls = urls.join(",");
            let wanted = wanted.join(",");
            return Err(NotYet::Never(format!(
                "{name:?} is a member already, at {urls}; if that member is permanently lost, \
                 replace it with this machine by running `etcd rejoin -`. Alternatively, run: \
                 etcdctl member replace {id:x} --peer-urls={wanted}; then repeat this command"
            )));
        }
    }
    Ok(None)
}

/// Refuses a machine that could not reach a member, because that is listed at a loopback address.
pub(super) fn check_reachable(members: &[Member], peer_urls: &[String]) -> Result<(), NotYet> {
    let is_local =
        |urls: &[String]| urls.iter().all(|url| Url::parse(url).is_ok_and(|url| url.is_local()));
    match members.iter().find(|member| is_local(&member.peer_ur_ls) && !is_local(peer_urls)) {
        None => Ok(()),
        Some(member) => Err(NotYet::Never(format!(
            "member {:?} is listed at {}, which no other machine can reach; run `etcd init \
             --address ADDRESS --now` on that member's machine, then repeat this command",
            member.name,
            member.peer_ur_ls.join(",")
        ))),
    }
}

/// What a joining machine is told of the members.
pub(super) fn public(members: &[Member]) -> Vec<enrol::Member> {
    let public = |member: &Member| enrol::Member {
        id: member.id,
        name: member.name.clone(),
        peer_urls: member.peer_ur_ls.clone(),
    };
    members.iter().map(public).collect()
}

/// Formats the members for `--initial-cluster`. The names of other members are not checked at
/// startup and only need to differ from `name`.
pub fn initial_cluster(members: &[enrol::Member], own: u64, name: &str) -> String {
    let mut all = Vec::new();
    for member in members {
        let called = match member.name.as_str() {
            _ if member.id == own => name.to_owned(),
            known if known.is_empty() || known == name => format!("member-{:x}", member.id),
            known => known.to_owned(),
        };
        all.extend(member.peer_urls.iter().map(|url| format!("{called}={url}")));
    }
    all.join(",")
}

/// The cluster's error message, with the remedy if it has seen no certificate of the issuer.
fn explain(status: &Status) -> String {
    let message = status.message();
    if EtcdError::UserEmpty.is_in(message) {
        return format!(
            "{message}; the issuer logs in with its certificate, so the members at its --endpoints need \
             --client-cert-auth and an https URL"
        );
    }
    message.to_owned()
}

/// Classifies an error of the cluster as temporary or permanent.
fn classify(status: &Status) -> NotYet {
    let message = status.message();
    let passes = is_transient(status)
        || EtcdError::TooManyLearners.is_in(message)
        || EtcdError::Unhealthy.is_in(message)
        || EtcdError::TooFewStarted.is_in(message);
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
    fn registering_again_finds_the_member_and_conflicts_are_rejected() {
        let members =
            [member(1, "a", &["https://a:1"]), member(2, "", &["https://b:2", "https://b:1"])];
        let find_id = |name: &str, urls: &[&str]| {
            let urls: Vec<String> = urls.iter().map(|url| (*url).to_owned()).collect();
            find(&members, name, &urls).map_err(|why| format!("{why:?}"))
        };
        assert_eq!(find_id("b", &["https://b:1", "https://b:2"]), Ok(Some(2)));
        assert_eq!(find_id("a", &["https://a:1"]), Ok(Some(1)));
        assert_eq!(
            find_id("a", &["https://b:1", "https://b:2"]),
            Ok(Some(2)),
            "it replaces the first"
        );
        assert_eq!(find_id("c", &["https://c:1"]), Ok(None));
        assert!(find_id("c", &["https://a:1"]).unwrap_err().contains("belongs to member 1"));
        assert!(find_id("c", &["https://b:1"]).unwrap_err().contains("belongs to member 2"));
        assert!(find_id("a", &["https://c:1"]).unwrap_err().contains("is a member already"));
    }

    #[test]
    fn a_join_waits_for_transient_errors_and_for_other_learners() {
        for (status, waits) in [
            (Status::unknown("transport error"), true),
            (Status::unavailable("etcdserver: no leader"), true),
            (Status::resource_exhausted("etcdserver: too many requests"), true),
            (Status::failed_precondition("etcdserver: too many learner members in cluster"), true),
            (Status::permission_denied("etcdserver: permission denied"), false),
        ] {
            assert_eq!(matches!(classify(&status), NotYet::Wait(_)), waits, "{status}");
        }
    }

    #[test]
    fn initial_cluster_gives_every_member_a_distinct_name() {
        let members =
            [member(1, "a", &["https://a:1"]), member(2, "", &["u", "v"]), member(3, "", &["w"])];
        let members = public(&members);
        assert_eq!(initial_cluster(&members, 2, "b"), "a=https://a:1,b=u,b=v,member-3=w");
        assert_eq!(initial_cluster(&members[..2], 2, "a"), "member-1=https://a:1,a=u,a=v");
    }
}
