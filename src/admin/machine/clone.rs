//! Recognises a copy of a member's machine, so that no command takes it for the original.

use std::net::{ToSocketAddrs, UdpSocket};

use super::voters::member_file;
use super::{Machine, systemctl};
use crate::cert::context;
use crate::error::CommandError;
use etcd_base::types::url::Url;
use etcd_cluster::startup::stored_identity;
use etcd_config::Config;
use etcd_installation::CertTask;
use etcd_pki::issuer::Cluster;
use etcd_proto::etcdserverpb::Member;
use etcd_storage::datadir::{check_is_free, may_hold_data};

/// The member whose files this machine has, and which runs on another machine.
pub(super) struct Original {
    name: String,
    urls: String,
}

impl Original {
    /// An address that is not this machine's proves nothing alone, because of NAT.
    pub(super) fn of(machine: &Machine, config: &Config) -> Result<Option<Self>, CommandError> {
        let stored = stored_identity(config).map(|identity| identity.member.0);
        let Some(id) = stored.or_else(|| Some(member_file(config)?.member)) else {
            return Ok(None);
        };
        let member = &config.member;
        let serves_here = || match machine.is_managed() {
            true => systemctl::is_active(),
            false => {
                may_hold_data(&member.data_dir)
                    && check_is_free(&member.data_dir, member.wal_dir.as_deref()).is_err()
            }
        };
        let urls = &member.advertise_client_urls;
        if !urls.iter().all(is_elsewhere) || serves_here() {
            return Ok(None);
        }
        // Peer ports refuse a clone, whose address is not in its certificate.
        let client_ur_ls = Vec::from_iter(urls.iter().map(ToString::to_string));
        let original = Self { name: member.name.clone(), urls: client_ur_ls.join(",") };
        let cluster = Cluster::as_admin(&machine.layout, Vec::new());
        let listed = Member { id, client_ur_ls, ..Member::default() };
        let is_running = context::block_on(cluster.is_running(&listed))?;
        Ok((is_running && !serves_here()).then_some(original))
    }

    pub(super) fn refusal(&self, machine: &Machine) -> String {
        let Self { name, urls } = self;
        let dir = machine.layout.dir();
        let create = CertTask::CreateMemberToken { name: "NAME", can_issue: false, standby: false };
        format!(
            "nothing was changed, because this machine is a clone of {name}, which is running at \
             {urls}. The clone has {name}'s data and private keys. To make the clone a new member, \
             run {} with a new name on a member that has the CA keys, and then `{}` on this machine",
            create.elsewhere(dir),
            CertTask::JoinAnew { now: machine.is_managed() }.command(dir)
        )
    }
}

pub(super) fn refuse(machine: &Machine, config: &Config) -> Result<(), CommandError> {
    Original::of(machine, config)?
        .map_or(Ok(()), |original| Err(CommandError::Failed(original.refusal(machine))))
}

fn is_elsewhere(url: &Url) -> bool {
    url.address()
        .to_socket_addrs()
        .is_ok_and(|mut all| all.all(|address| UdpSocket::bind((address.ip(), 0)).is_err()))
}
