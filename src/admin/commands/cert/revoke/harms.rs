//! What a revocation would do to the quorum, and to the caller's access.

use crate::cert::context;
use crate::commands::args::Args;
use crate::commands::flags::MEMBER_ENDPOINTS;
use crate::error::CommandError;
use crate::machine::Machine;
use crate::machine::voters::Voters;
use etcd_base::types::hex::hex;
use etcd_base::types::url::Url;
use etcd_command::guard::{Harm, Plan};
use etcd_config::Config;
use etcd_installation::CertTask;
use etcd_lifecycle::ListedMember;
use etcd_pki::certs::{ADMIN, CertificateInfo, Layout, Pki, Purpose, certificates_in, member_mark};
use etcd_pki::issuer::{Cluster, Holdings, Target};

/// What the records say of a revocation. It does not keep them locked while members are called.
pub(super) struct Impact {
    pub(super) plan: Plan,
    /// The peer certificates that it revokes.
    peers: Vec<CertificateInfo>,
    holdings: Holdings,
}

impl Impact {
    pub(super) fn of(pki: &Pki, target: &Target) -> Result<Self, CommandError> {
        let revoked = pki.revoked_serials()?;
        let mut covered = target.covered(pki)?;
        covered.retain(|info| !info.is_among(&revoked));
        let mut plan = Plan::default();
        let mut peers = Vec::new();
        for info in &covered {
            let purpose = pki.purpose(info)?;
            let kind = Purpose::stated_in(info).describe();
            plan.change(format!("revoke {}, the {kind} {:?}", hex(&info.serial), info.name()));
            if purpose == Some(Purpose::Peer) {
                peers.push(info.clone());
            }
        }
        for name in &target.names {
            let whose =
                if name.mark == member_mark(&name.name) { "" } else { "the clients named " };
            plan.change(format!(
                "revoke all tokens and other certificates of {whose}{:?}",
                name.name
            ));
        }
        if let Some(cause) = loss_of_access(pki.layout(), &covered) {
            plan.harm(Harm::Access, cause);
        }
        if target.names.iter().any(|name| name.name == ADMIN) {
            let cause = "every member's etcdctl and backups connect with a certificate of this \
                name. To revoke only one of them, pass its serial number.";
            plan.harm(Harm::Access, cause);
        }
        let holdings = if peers.is_empty() { Holdings::default() } else { Holdings::read(pki)? };
        Ok(Self { plan, peers, holdings })
    }

    /// Adds a loss of the quorum to the plan. Returns the members that would be shut out.
    pub(super) fn check_quorum(
        &mut self,
        machine: &Machine,
        config: Option<&Config>,
        args: &Args,
    ) -> Result<Vec<ListedMember>, CommandError> {
        if self.peers.is_empty() {
            return Ok(Vec::new());
        }
        let Some(mut voters) = find_voters(&machine.layout, config, args)? else {
            self.plan.harm(
                Harm::Quorum,
                "no member responds, so it is unknown whether revoking these certificates would \
                 break the quorum. Start the members, or pass the addresses of running members \
                 with --endpoints.",
            );
            return Ok(Vec::new());
        };
        let in_use = |it: &ListedMember| self.holdings.peer_certificates(&it.name, it.id);
        // The members may not have loaded an earlier revocation yet.
        voters.count_as_down(|member| in_use(member).is_some_and(|all| all.is_empty()));
        let is_hit = |member: &&ListedMember| match in_use(member) {
            Some(all) => all.into_iter().any(|info| self.peers.contains(info)),
            None => self.peers.iter().any(|info| fits(info, member)),
        };
        let hit: Vec<ListedMember> = voters.members.iter().filter(is_hit).cloned().collect();
        let ids: Vec<u64> = hit.iter().map(|member| member.id).collect();
        if let Some(cause) = voters.loss_by_isolating(&ids, &machine.installation) {
            self.plan.harm(Harm::Quorum, cause);
        }
        Ok(hit)
    }
}

/// Whether a member that the records do not know could be using this certificate.
fn fits(info: &CertificateInfo, member: &ListedMember) -> bool {
    let is_named = |url: &String| Url::parse(url).is_ok_and(|url| info.is_for(url.host()));
    !member.name.is_empty() && member.peer_urls.iter().any(is_named)
}

fn find_voters(
    layout: &Layout,
    config: Option<&Config>,
    args: &Args,
) -> Result<Option<Voters>, CommandError> {
    let endpoints = args.list(&MEMBER_ENDPOINTS);
    if endpoints.is_empty() {
        return config.map_or(Ok(None), Voters::around);
    }
    let cluster = Cluster::as_admin(layout, endpoints);
    let members = context::block_on(cluster.members_without(None))?.ok();
    members.map(|members| Voters::as_client(&cluster, &members)).transpose()
}

fn loss_of_access(layout: &Layout, covered: &[CertificateInfo]) -> Option<String> {
    let path = layout.admin().certificate;
    let own = certificates_in(&path).into_iter().next().filter(|own| covered.contains(own))?;
    let renew = CertTask::RenewNow { name: "admin" }.command(layout.dir());
    let revoke = CertTask::Revoke { serial: &hex(&own.serial) }.command(layout.dir());
    Some(format!(
        "etcdctl and the backups of this machine connect with {}. To replace that certificate \
         without an interruption, run `{renew}`, and then `{revoke}`.",
        path.display()
    ))
}
