//! What the role in a client's certificate permits. gRPC, JSON, the v2 API and the proxies all ask
//! [`decide`], before any of etcd's own rules for users apply.

use super::certificate::CertificateRole;

/// A call with this metadata gets it back with `true` or `false`: whether the member takes the caller's
/// certificate for an administrator's. A server that knows no roles does not send it back.
pub const ADMINISTRATOR_HEADER: &str = "x-etcd-rs-administrator";

/// The client of a request, if a built-in CA has signed its certificate.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub struct Holder {
    pub role: CertificateRole,
    /// Whether the holder only passes the request on, as a proxy does, or a browser for a web page.
    pub is_forwarded: bool,
    /// Whether the certificate belongs to the machine of a member that is not in the cluster.
    pub has_left: bool,
}

/// Which of etcd's own rules apply to a request that the role permits.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub enum Permitted {
    /// None: the client needs no user.
    AsAdministrator,
    /// All, so with authentication the client's user needs the permission.
    AsUser,
}

/// Why a request is refused. The texts continue `the certificate "NAME"`.
#[derive(Clone, Copy, Debug, PartialEq, Eq, thiserror::Error)]
pub enum Refused {
    #[error(
        "belongs to a machine whose member is not in the cluster; use the certificate of a present \
         member's machine, or one created with --role administrator"
    )]
    HasLeft,
    #[error(
        "has the role administrator, which does not pass through a proxy or to a web page; connect \
         to a member directly"
    )]
    Forwarded,
    #[error(
        "has the role {held}, and this request needs the role {needed}; use a certificate created \
         with --role {needed}, or run etcdctl as root on a member"
    )]
    Role { held: CertificateRole, needed: CertificateRole },
}

/// Decides on a request that needs the role `needed` while authentication is disabled. `holder` is
/// `None` for plaintext and for certificates of other CAs, which are treated as in the Go etcd.
pub fn decide(
    holder: Option<Holder>,
    needed: CertificateRole,
    is_auth_enabled: bool,
) -> Result<Permitted, Refused> {
    use CertificateRole::{Administrator, Application, Monitor};
    let Some(holder) = holder else { return Ok(Permitted::AsUser) };
    // A machine that has left must still be able to find that out.
    let (role, refusal) = match holder {
        Holder { has_left: true, .. } => (Monitor, Refused::HasLeft),
        Holder { role: Administrator, is_forwarded: true, .. } => (Application, Refused::Forwarded),
        Holder { role, .. } => (role, Refused::Role { held: role, needed }),
    };
    match role {
        Administrator => Ok(Permitted::AsAdministrator),
        Application if is_auth_enabled => Ok(Permitted::AsUser),
        Application | Monitor if role >= needed => Ok(Permitted::AsUser),
        Application | Monitor => Err(refusal),
    }
}

#[cfg(test)]
mod tests {
    use super::CertificateRole::{Administrator, Application, Monitor};
    use super::*;

    /// For the needs of a monitor, an application and an administrator: `A` as administrator, `u` as
    /// user, `-` refused.
    fn outcomes(holder: Option<Holder>, is_auth_enabled: bool) -> String {
        let letter = |needed| match decide(holder, needed, is_auth_enabled) {
            Ok(Permitted::AsAdministrator) => 'A',
            Ok(Permitted::AsUser) => 'u',
            Err(_) => '-',
        };
        CertificateRole::ALL.into_iter().map(letter).collect()
    }

    #[test]
    fn every_holder_gets_what_its_role_permits() {
        let direct = |role| Holder { role, is_forwarded: false, has_left: false };
        let forwarded = |role| Holder { is_forwarded: true, ..direct(role) };
        let left = |role| Holder { has_left: true, ..direct(role) };
        for (holder, without_auth, with_auth) in [
            (None, "uuu", "uuu"),
            (Some(direct(Administrator)), "AAA", "AAA"),
            (Some(direct(Application)), "uu-", "uuu"),
            (Some(direct(Monitor)), "u--", "u--"),
            (Some(forwarded(Administrator)), "uu-", "uuu"),
            (Some(forwarded(Application)), "uu-", "uuu"),
            (Some(forwarded(Monitor)), "u--", "u--"),
            (Some(left(Administrator)), "u--", "u--"),
            (Some(left(Application)), "u--", "u--"),
        ] {
            assert_eq!(outcomes(holder, false), without_auth, "{holder:?}");
            assert_eq!(outcomes(holder, true), with_auth, "{holder:?} with authentication");
        }
    }
}
