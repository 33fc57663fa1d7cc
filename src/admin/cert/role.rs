//! Chooses the role of a new client certificate, and shows that of an existing one.

use std::path::Path;

use crate::error::CommandError;
use etcd_pki::certs::{CertificateInfo, CertificateRole, certificates_in, check_client_name};

/// `client` is another word for an application.
pub(crate) fn parse(word: &str) -> Option<CertificateRole> {
    CertificateRole::parse(word).or((word == "client").then_some(CertificateRole::Application))
}

/// The role that the certificate in a file claims.
pub(crate) fn in_file(path: &Path) -> Option<CertificateRole> {
    certificates_in(path).first()?.client_role()
}

/// The role for the client `name`, whose certificate will be written to `path`. Unless one is `given`,
/// that of the certificate there stays. The file may be a client's, who could write any claim into it.
pub(crate) fn choose(
    name: &str,
    given: Option<CertificateRole>,
    path: &Path,
) -> Result<CertificateRole, CommandError> {
    let present = in_file(path);
    if given.is_none() && present == Some(CertificateRole::Administrator) {
        return Err(CommandError::Failed(format!(
            "the certificate in {} has the role administrator; pass --role administrator to keep \
             that role, or --force and another role to change it",
            path.display()
        )));
    }
    let role = given.or(present).unwrap_or(CertificateRole::Application);
    check_client_name(name, role)?;
    Ok(role)
}

/// For a column of a table: `kind`, followed by the role if this is a client's certificate.
pub(crate) fn cell(kind: &str, info: &CertificateInfo) -> String {
    info.client_role().map_or_else(|| kind.to_owned(), |role| format!("{kind},{role}"))
}

/// The arguments of an `etcdctl` command that a client with this role may run.
pub(crate) fn trial_command(role: Option<CertificateRole>) -> &'static str {
    if role == Some(CertificateRole::Monitor) { "endpoint status" } else { "get foo" }
}
