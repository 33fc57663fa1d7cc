//! The flags with which an advised `etcdctl` command connects as doctor has.

use std::path::Path;

use crate::global_flags::{CERT, DISCOVERY_SRV, ENDPOINTS};
use crate::session::advised_flags;
use etcd_base::args::Values;
use etcd_base::types::access::{Holder, decide};
use etcd_base::types::certificate::{CertificateInfo, CertificateRole};
use etcd_base::types::method::Method;
use etcd_base::types::shell::shell_word;
use etcd_installation::{Advice, ClientTask};
use etcd_pki::certs::certificates_in;

#[derive(Default)]
pub(super) struct Connection {
    flags: Vec<String>,
    credentials: Vec<String>,
    has_one_endpoint: bool,
    /// What the certificate claims.
    role: Option<CertificateRole>,
}

impl Connection {
    /// `explicit` has only what the next command must repeat, and `resolved` all settings.
    pub(super) fn new(explicit: &Values, resolved: &Values) -> Self {
        Self {
            flags: advised_flags::repeated(explicit, resolved),
            credentials: advised_flags::credentials(explicit, resolved),
            has_one_endpoint: resolved.get(&ENDPOINTS).len() == 1
                && resolved.text(&DISCOVERY_SRV).is_empty(),
            role: certificates_in(Path::new(resolved.text(&CERT)))
                .first()
                .and_then(CertificateInfo::role),
        }
    }

    /// The role of the certificate, if that does not permit `task`.
    pub(super) fn insufficient_role(
        &self,
        task: &ClientTask,
        is_auth_enabled: bool,
    ) -> Option<CertificateRole> {
        let holder = self.role.map(|role| Holder { role, is_forwarded: false, has_left: false });
        self.role.filter(|_| decide(holder, least_role(task), is_auth_enabled).is_err())
    }

    pub(super) fn has_one_endpoint(&self) -> bool {
        self.has_one_endpoint
    }

    pub(super) fn has_certificate(&self) -> bool {
        self.credentials.iter().any(|word| word.starts_with(&format!("--{}=", CERT.name)))
    }

    pub(super) fn advice(&self, task: ClientTask) -> Advice {
        Advice::Client { task, flags: self.flags.clone() }
    }

    pub(super) fn advice_at(&self, endpoint: &str, task: ClientTask) -> Advice {
        let mut flags = vec![format!("--endpoints={}", shell_word(endpoint))];
        flags.extend_from_slice(&self.credentials);
        Advice::Client { task, flags }
    }
}

fn least_role(task: &ClientTask) -> CertificateRole {
    match task {
        ClientTask::Compact { .. } => Method::Compact.least_role(),
        ClientTask::Defragment => Method::Defragment.least_role(),
        // The method `Alarm` also lists the alarms, which needs less.
        ClientTask::DisarmAlarms => CertificateRole::Application,
        ClientTask::EnableAuthentication => Method::AuthEnable.least_role(),
        ClientTask::AddMember { .. } => Method::MemberAdd.least_role(),
        ClientTask::RemoveMember { .. } => Method::MemberRemove.least_role(),
        ClientTask::ListMembers => Method::MemberList.least_role(),
        ClientTask::ShowLoad => Method::Activity.least_role(),
        ClientTask::ShowSpace => Method::Usage.least_role(),
        ClientTask::SaveSnapshot { .. }
        | ClientTask::SaveBackup { .. }
        | ClientTask::RunArchive { .. } => Method::Snapshot.least_role(),
        ClientTask::ForgetBackup => Method::RecordBackup.least_role(),
    }
}

#[cfg(test)]
mod tests {
    use super::CertificateRole::{Administrator, Application, Monitor};
    use super::*;

    #[test]
    fn a_certificate_is_advised_only_for_what_its_role_permits() {
        let remove = ClientTask::RemoveMember { id: 1 };
        let compact = ClientTask::Compact { revision: 1 };
        for (role, task, is_auth_enabled, is_permitted) in [
            (None, &remove, false, true),
            (Some(Administrator), &remove, false, true),
            (Some(Application), &remove, false, false),
            (Some(Application), &remove, true, true),
            (Some(Application), &compact, false, true),
            (Some(Monitor), &compact, true, false),
            (Some(Monitor), &ClientTask::ListMembers, false, true),
        ] {
            let connection = Connection { role, ..Connection::default() };
            let insufficient = connection.insufficient_role(task, is_auth_enabled);
            assert_eq!(insufficient, role.filter(|_| !is_permitted), "{role:?} {task:?}");
        }
    }
}
