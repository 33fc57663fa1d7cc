//! `etcd join` on a machine that has joined already. It uses no token.

use std::path::Path;

use super::Member;
use crate::cert::context;
use crate::error::CommandError;
use crate::machine::enrolment::pending_keys;
use crate::machine::joined::{Joined, certificate_problem, how_to_rejoin};
use crate::machine::plan::facts::{Intact, Membership};
use crate::machine::systemctl;
use etcd_cluster::startup::{stored_identity, unfinished_join_in};
use etcd_config::ClusterState;
use etcd_installation::Advice;
use etcd_lifecycle::Repair;
use etcd_pki::certs::Purpose;

impl Member<'_> {
    pub(super) fn membership(&self) -> Result<Membership, CommandError> {
        let lacking = |text: &str| Ok(Membership::Lacking(self.with_remedy(text)));
        let layout = &self.machine.layout;
        let has_joined = !Joined::read(layout).is_empty();
        let peer_urls = &self.present.member.initial_advertise_peer_urls;
        let is_local = peer_urls.iter().all(|url| url.host() == "localhost");
        if !self.machine.is_set_up() || (is_local && !has_joined) {
            return lacking("this machine has not joined a cluster");
        }
        if let Some(given) = self.request.encryption_key.as_deref() {
            let own = self.present.encryption.key.as_ref().map(ToString::to_string);
            let path = context::absolute(given)?.display().to_string();
            if !own.is_some_and(|own| own == given || own == path) {
                return lacking(
                    "this member is not configured with the master key given by \
                    --encryption-key",
                );
            }
        }
        if let Some(key) = self.machine.changed(&self.settings)?.first() {
            return lacking(&format!("this member's setting {key} needs to change"));
        }
        let wanted = self.hosts()?.map(|(purpose, hosts)| (layout.pair(purpose, ""), hosts));
        if let Some(problem) =
            certificate_problem(layout, &wanted, self.request.key_type, self.context)?
        {
            return lacking(&problem);
        }
        if stored_identity(&self.present).is_none() {
            if layout.member_file().exists() {
                return lacking("this member has lost its data");
            }
            // Only the other machines can show that a start without data is the first one.
            let would_bootstrap =
                self.present.cluster.initial_cluster_state == ClusterState::New && self.request.now;
            if !has_joined || would_bootstrap || unfinished_join_in(layout.dir()).is_some() {
                return lacking("this machine's join is unfinished");
            }
            return Ok(Membership::Intact(self.intact(None)));
        }
        match self.diagnose(&self.present)? {
            Repair::Promote { .. } => Ok(Membership::Learner(self.intact(None))),
            repair if repair.is_needed() => lacking(repair.to_string().trim_end_matches('.')),
            repair => {
                let remark = (!repair.is_checked()).then(|| repair.to_string());
                Ok(Membership::Intact(self.intact(remark)))
            }
        }
    }

    fn intact(&self, remark: Option<String>) -> Intact {
        let layout = &self.machine.layout;
        let public = |path: &Path| Some(layout.read_leaf_key(path).ok()??.public().to_vec());
        let mut leftovers = Vec::new();
        for key in [Purpose::Server, Purpose::Peer].map(|purpose| layout.pair(purpose, "").key) {
            let installed = public(&key);
            leftovers.extend(pending_keys(&key).into_iter().filter(|it| public(it) == installed));
        }
        let now = self.request.now;
        let is_started = now && systemctl::is_started();
        let is_disabled = now && systemctl::is_disabled("etcd.service");
        Intact { remark, leftovers, is_started, is_disabled }
    }

    fn with_remedy(&self, problem: &str) -> String {
        let layout = &self.machine.layout;
        let name = &self.present.member.name;
        if layout.member_file().exists() && name != "default" {
            format!(
                "{problem}. To repair the member, {}. If that needs a token, {}",
                Advice::Rejoin.instruction(&self.machine.as_written()),
                how_to_rejoin(name, layout)
            )
        } else {
            format!(
                "{problem}; pass a token, which `etcd cert token create` or `etcd prepare` creates"
            )
        }
    }
}
