//! Keeps a command that is meant for a lost machine from removing its successor.

use super::Departure;
use crate::cert::{context, revocation};
use crate::error::CommandError;
use etcd_base::types::clock::unix_time;
use etcd_base::types::hex::hex;
use etcd_installation::{CertTask, RotationStep};
use etcd_pki::certs::{CertificateInfo, Pki, Purpose};
use etcd_pki::issuer::{EnrolClient, Holdings, IssuerAddress, IssuerError};
use etcd_proto::enrol::{DismissResponse, Dismissed};
use etcd_proto::etcdserverpb::Member;

impl Departure<'_> {
    pub(super) fn is_running(&self, member: &Member) -> Result<bool, CommandError> {
        let mut up = self.voters.iter().flat_map(|voters| voters.up());
        Ok(up.any(|voter| voter.id == member.id)
            || context::block_on(self.cluster.is_running(member))?)
    }

    /// The request that retires only the predecessors of the member `id`.
    pub(super) fn for_predecessors(&self, id: u64) -> Dismissed {
        Dismissed {
            name: self.name.to_owned(),
            member_id: id,
            dry_run: true,
            retires_predecessors: !self.request.consent.dry_run,
        }
    }

    /// Fails if this machine, which is the member `id`, has taken over its name from another.
    pub(super) fn spare_this_successor(
        &self,
        id: u64,
        issuers: &IssuerAddress,
    ) -> Result<(), CommandError> {
        if self.request.force {
            return Ok(());
        }
        let peer = self.machine.layout.pair(Purpose::Peer, "");
        let request = self.for_predecessors(id);
        match context::block_on(EnrolClient::of(issuers).dismiss(&peer, &request))? {
            Ok(response) if response.is_repeated => Err(self.spared("here", &response)),
            Ok(_) if self.is_successor_by_own_records(id) => {
                let warnings = vec![
                    "Nothing was revoked, because the certificate issuer that was contacted has \
                     no record of the earlier machine with this member name. Run `etcdctl \
                     doctor` here to list the earlier machine's valid certificates, and revoke \
                     each with `etcd cert revoke SERIAL`."
                        .to_owned(),
                ];
                let nothing = DismissResponse { warnings, ..DismissResponse::default() };
                Err(self.spared("here", &nothing))
            }
            // The issuer refuses a name that another member shares, for example. The departure has
            // checks of its own.
            Ok(_) | Err(IssuerError::Refused(_)) => Ok(()),
            Err(error) => Err(CommandError::Failed(format!(
                "nothing was changed, because the name {:?} might also refer to an earlier \
                 machine, and the certificate issuer could not be asked: {error}. To remove the \
                 member on this machine, add --force",
                self.name
            ))),
        }
    }

    /// Doctor advises the command by these records. Another issuer may never have been polled by
    /// the earlier machine.
    fn is_successor_by_own_records(&self, id: u64) -> bool {
        let layout = &self.machine.layout;
        layout.has_ca()
            && Pki::open(layout.clone(), unix_time())
                .and_then(|pki| Holdings::read(&pki))
                .is_ok_and(|holdings| holdings.is_successor(self.name, id))
    }

    /// Says that the successor stays, and what was done about its predecessors.
    pub(super) fn spared(&self, location: &str, done: &DismissResponse) -> CommandError {
        let dir = self.machine.layout.dir();
        let mut lines = vec![format!(
            "no member was removed, because {:?} is ambiguous: it may refer to a machine that \
             was replaced, or to the newer member that runs {location}; to remove the newer \
             member, add --force",
            self.name
        )];
        for info in done.certificates.iter().flat_map(|der| CertificateInfo::parse(der)) {
            let serial = hex(&info.serial);
            lines.push(format!("revoked   {serial}  {:?} of the earlier machine", info.name()));
        }
        if done.has_retired_predecessors {
            lines.push(
                "The machine that previously used this member name has had its own certificates \
                 revoked."
                    .to_owned(),
            );
        }
        let left = done.left.iter().flat_map(|der| CertificateInfo::parse(der));
        lines.extend(left.map(|info| revocation::not_revoked(&info, dir)));
        lines.extend(done.warnings.iter().cloned());
        if !done.exposure.is_empty() {
            lines.push(format!(
                "If the replaced machine had the CA keys, and its disk may be accessible to \
                 someone else, replace the CAs. Begin on a machine that has the CA keys: {}",
                CertTask::RotateCas(RotationStep::Status).elsewhere(dir)
            ));
        }
        CommandError::Failed(lines.join("\n"))
    }
}
