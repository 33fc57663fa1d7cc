//! Asks members what they make of a certificate. Its claim to be an administrator's counts neither in
//! another cluster, nor with the Go etcd or a release before 1.3.0.

use tonic::Request;
use tonic::metadata::MetadataValue;

use crate::session::Session;
use etcd_base::types::access::ADMINISTRATOR_HEADER;
use etcd_base::types::certificate::CertificateRole;
use etcd_base::types::etcd_error::EtcdError;
use etcd_base::types::url::Url;
use etcd_command::failure::{ExitKind, Failure, describe};
use etcd_net::client::Client;
use etcd_proto::etcdserverpb::{Member, MemberListRequest, StatusRequest};

#[derive(Clone, Copy, PartialEq, Eq)]
enum Verdict {
    Administrator,
    User,
    /// The server knows no roles, so all its clients need users.
    NoRoles,
}

struct Recognition {
    /// `None` if the server has refused its status.
    member: Option<u64>,
    verdict: Verdict,
}

/// Whether the session's endpoint lets it do everything without a user.
pub(super) async fn is_administrator(session: &Session) -> Result<bool, Failure> {
    let has_login = session.options().user.is_some() || session.options().token.is_some();
    let claimed = session.certificate().and_then(|certificate| certificate.role());
    if has_login || claimed != Some(CertificateRole::Administrator) {
        return Ok(false);
    }
    Ok(recognition(session, &session.client).await?.verdict == Verdict::Administrator)
}

/// Whether all members know roles. Fails if that depends on a member that does not respond.
pub(super) async fn all_members_know_roles(session: &Session) -> Result<bool, Failure> {
    let called = recognition(session, &session.client).await?;
    if called.verdict == Verdict::NoRoles {
        return Ok(false);
    }
    let request = MemberListRequest { linearizable: true };
    let members = session.request(session.client.cluster().member_list(request)).await?.members;
    // A member that has never started has no client URLs.
    let is_other =
        |member: &&Member| Some(member.id) != called.member && !member.client_ur_ls.is_empty();
    let mut result = Ok(true);
    for member in members.iter().filter(is_other) {
        match verdict_of(session, member).await {
            Ok(Verdict::NoRoles) => return Ok(false),
            Ok(Verdict::Administrator | Verdict::User) => {}
            Err(why) => result = Err(unreachable(member, &why)),
        }
    }
    result
}

fn unreachable(member: &Member, why: &str) -> Failure {
    let text = format!(
        "nothing was changed, because the member {} does not respond ({why}), and its backups may \
         need a user. Repeat the command as root on a member, once all members are running and \
         accept its certificate",
        member.name
    );
    Failure::new(ExitKind::Error, text)
}

/// TLS comes first: during a transition, a member advertises its plaintext URLs, and would count a call
/// there as one of an old client.
async fn verdict_of(session: &Session, member: &Member) -> Result<Verdict, String> {
    let urls = Vec::from_iter(member.client_ur_ls.iter().filter_map(|url| Url::parse(url).ok()));
    let plaintext = urls.iter().filter(|url| !url.scheme.is_tls()).cloned();
    let mut why = "its client URLs lead to other members".to_owned();
    for url in urls.iter().map(Url::with_tls).chain(plaintext) {
        let at_url = async { recognition(session, &session.at(&url.to_string())?).await };
        match at_url.await {
            Ok(found) if found.member.is_none_or(|id| id == member.id) => return Ok(found.verdict),
            Ok(_) => {}
            Err(failure) => why = failure.message.unwrap_or_default(),
        }
    }
    Err(why)
}

async fn recognition(session: &Session, client: &Client) -> Result<Recognition, Failure> {
    let failed = |text| Failure::new(ExitKind::Error, text);
    // A call would wait for a member that is down.
    session.within(client.connection()).await?.map_err(failed)?;
    let mut request = Request::new(StatusRequest {});
    request.metadata_mut().insert(ADMINISTRATOR_HEADER, MetadataValue::from_static("true"));
    let (metadata, member) = match session.within(client.maintenance().status(request)).await? {
        Ok(response) => {
            let (metadata, status, _) = response.into_parts();
            (metadata, status.header.map(|header| header.member_id))
        }
        Err(status) if EtcdError::PermissionDenied.is_in(status.message()) => {
            (status.metadata().clone(), None)
        }
        Err(status) => return Err(failed(describe(&status))),
    };
    let verdict = match metadata.get(ADMINISTRATOR_HEADER) {
        Some(value) if value == "true" => Verdict::Administrator,
        Some(_) => Verdict::User,
        None => Verdict::NoRoles,
    };
    Ok(Recognition { member, verdict })
}
