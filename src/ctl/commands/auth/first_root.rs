//! Enables authentication in a cluster without the user root, for a caller whose certificate names
//! root. Nobody learns that user's password, so the certificate must be proven to work.

use super::{ROOT, enable_with_root};
use crate::session::{Session, client_failure};
use etcd_base::files;
use etcd_base::types::hex::hex;
use etcd_cli::command::failure::{ExitKind, Failure};
use etcd_net::client::{Client, Options};
use etcd_net::transport::random;
use etcd_pki::certs::CertificateInfo;
use etcd_proto::etcdserverpb::{
    AuthDisableRequest, AuthUserAddRequest, AuthUserDeleteRequest, AuthUserListRequest,
};

const REMEDY: &str = "add root with a password first: etcdctl user add root";

/// The common name of the client certificate, if there is one.
pub(super) fn common_name(session: &Session) -> Option<String> {
    let path = session.options().tls.as_ref().and_then(|tls| tls.cert_file.as_ref());
    let pem = path.and_then(|path| files::read_to_string(path).ok()).unwrap_or_default();
    let chain = CertificateInfo::from_pem("--cert", &pem).unwrap_or_default();
    chain.into_iter().next().map(|own| own.common_name)
}

pub(super) fn check_certificate(session: &Session) -> Result<(), Failure> {
    if common_name(session).is_some_and(|name| name == ROOT) {
        return Ok(());
    }
    let text = format!(
        "nothing was changed, because there is no user root: connect with a certificate whose common \
         name is root, or {REMEDY}"
    );
    Err(Failure::new(ExitKind::Error, text))
}

/// Adds root and enables authentication. Undoes both if the caller is not root then.
pub(super) async fn enable(session: &Session) -> Result<(), Failure> {
    let secret =
        random::<24>().map_err(|error| Failure::new(ExitKind::Error, error.to_string()))?;
    let name = ROOT.to_owned();
    let password = hex(&secret);
    let user = Some((name.clone(), password.clone()));
    let by_password = Client::lazy(&Options { user, token: None, ..session.usable_options() });
    let by_password = by_password.map_err(|error| client_failure(&error))?;
    let add = AuthUserAddRequest { name: name.clone(), password, ..AuthUserAddRequest::default() };
    session.request(session.client.auth().user_add(add)).await?;
    enable_with_root(session).await?;
    let Err(refusal) =
        session.request(session.client.auth().user_list(AuthUserListRequest {})).await
    else {
        return Ok(());
    };
    session.request(by_password.auth().auth_disable(AuthDisableRequest {})).await?;
    session.request(session.client.auth().user_delete(AuthUserDeleteRequest { name })).await?;
    let text = format!(
        "authentication stays disabled, because the certificate did not log in as root ({}): start \
         the members with --client-cert-auth, or {REMEDY}",
        refusal.message.unwrap_or_default()
    );
    Err(Failure::new(ExitKind::Error, text))
}
