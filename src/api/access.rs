//! Asks [`decide`] about the client of a request to this member.

use std::sync::Arc;

use tonic::Status;

use crate::grpc::Reply;
use crate::{Backend, errors};
use etcd_base::types::access::{Holder, Permitted, Refused, decide};
use etcd_base::types::certificate::{CertificateInfo, CertificateRole, member_mark};
use etcd_net::transport::Identity;
use etcd_proto::etcdserverpb::AlarmRequest;
use etcd_proto::etcdserverpb::alarm_request::AlarmAction;

/// A proxy that asks for the status of authentication with this metadata gets it back with the marks
/// of the members' names, separated by commas, if the member has an [`OwnMachine`].
pub const MACHINES_HEADER: &str = "x-etcd-rs-machines";

/// Shows that certificates have the names of this cluster's members, so that one with another name
/// belongs to a machine that has left. Where an operator has chosen the names, that does not follow.
pub struct OwnMachine {
    mark: String,
}

impl OwnMachine {
    /// `None` unless the server's certificate was made for the machine of the member `name`.
    pub fn of(name: &str, server: &CertificateInfo) -> Option<Self> {
        let mark = member_mark(name);
        (server.is_tied_to_member() && server.is_of_member(&mark)).then_some(Self { mark })
    }
}

/// The connection of a request, and whether its client only passes the request on.
#[derive(Clone, Copy)]
pub(crate) struct Client<'a> {
    pub(crate) connection: Option<&'a Identity>,
    pub(crate) is_forwarded: bool,
}

impl Client<'_> {
    pub(crate) fn decide(
        self,
        backend: &Backend,
        needed: CertificateRole,
        is_auth_enabled: bool,
    ) -> Result<Permitted, Refused> {
        decide(self.holder(backend), needed, is_auth_enabled)
    }

    /// Like [`Self::decide`] for the present state, with the error for the client.
    pub(crate) fn check(
        self,
        backend: &Backend,
        needed: CertificateRole,
    ) -> Result<Permitted, Status> {
        let decided = self.decide(backend, needed, backend.reader.is_auth_enabled());
        decided.map_err(|refused| self.error(refused))
    }

    pub(crate) fn error(self, refused: Refused) -> Status {
        errors::of_role(self.connection, refused)
    }

    /// Whether a change of the members can end this client's rights.
    pub(crate) fn may_leave(self) -> bool {
        self.certificate().is_some_and(CertificateInfo::is_tied_to_member)
    }

    /// Whether the certificate belongs to the machine of a member that is not in the cluster.
    pub(crate) fn has_left(self, backend: &Backend) -> bool {
        self.certificate().is_some_and(|certificate| has_left(backend, certificate))
    }

    /// `None` unless a built-in CA has signed it.
    pub(crate) fn certificate(&self) -> Option<&CertificateInfo> {
        self.connection.filter(|connection| connection.role.is_some())?.certificate.as_deref()
    }

    fn holder(self, backend: &Backend) -> Option<Holder> {
        let claimed = self.connection?.role?;
        // Before 1.3.0 the pods gave each user of the chart a certificate without SANs. A user that
        // happens to be called `admin` is an application like the others.
        let is_pod = backend.pod_urls.is_some();
        let is_of_chart_user = is_pod && self.certificate().is_some_and(|own| own.hosts.is_empty());
        let role = if is_of_chart_user { CertificateRole::Application } else { claimed };
        Some(Holder { role, is_forwarded: self.is_forwarded, has_left: self.has_left(backend) })
    }
}

/// To disarm an alarm is ordinary maintenance, but to raise one stops the other clients.
pub fn role_for_alarm(request: &AlarmRequest) -> CertificateRole {
    match AlarmAction::try_from(request.action) {
        Ok(AlarmAction::Get) => CertificateRole::Monitor,
        Ok(AlarmAction::Deactivate) => CertificateRole::Application,
        Ok(AlarmAction::Activate) | Err(_) => CertificateRole::Administrator,
    }
}

/// Adds [`MACHINES_HEADER`] to the response.
pub(crate) fn name_machines_in(reply: Reply, backend: Arc<Backend>) -> Reply {
    Box::pin(async move {
        let mut response = reply.await;
        let marks =
            Vec::from_iter(backend.members().iter().map(|member| member_mark(&member.name)));
        if let (Some(_), Ok(marks)) = (&backend.own_machine, marks.join(",").parse()) {
            response.headers_mut().insert(MACHINES_HEADER, marks);
        }
        response
    })
}

fn has_left(backend: &Backend, certificate: &CertificateInfo) -> bool {
    let Some(own) = &backend.own_machine else { return false };
    // The list of members is built only for the machines of other members.
    let is_of_other_member =
        certificate.is_tied_to_member() && !certificate.is_of_member(&own.mark);
    is_of_other_member
        && certificate.has_left(backend.members().iter().map(|member| member.name.as_str()))
}
