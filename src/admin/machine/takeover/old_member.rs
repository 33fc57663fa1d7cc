//! The member that `etcd init` or `etcd join` is to take over.

use std::path::{Path, PathBuf};

use crate::error::CommandError;
use crate::machine::systemctl;
use crate::machine::voters::Voters;
use etcd_base::types::url::Url;
use etcd_cluster::startup::{Identity, stored_identity};
use etcd_config::Config;
use etcd_installation::{CertTask, Installation, sees_same_file};
use etcd_net::transport::old_certificates;
use etcd_pki::certs::CertificateInfo;
use etcd_storage::datadir::is_same;

/// A member with data, and without certificates of the built-in CAs.
pub(crate) struct OldMember {
    pub(crate) installation: Installation,
    pub(crate) config: Config,
    pub(crate) identity: Identity,
}

impl OldMember {
    /// `None` without a store. The server's unit may demand TLS of settings that were written for another unit.
    pub(crate) fn of(mut installation: Installation) -> Result<Option<Self>, CommandError> {
        installation.launch.args.push("--require-tls=false".into());
        let mut config = installation.load().map_err(CommandError::Ended)?.config;
        installation.launch.args.pop();
        // The self-signed certificate lets a command call the other members.
        if config.peer_tls.auto && config.peer_tls.cert_file.is_none() {
            let dir = config.member.data_dir.join("fixtures/peer");
            config.peer_tls.cert_file = Some(dir.join("cert.pem"));
            config.peer_tls.key_file = Some(dir.join("key.pem"));
        }
        let identity = stored_identity(&config).filter(|_| !config.member.discovery_only);
        Ok(identity.map(|identity| Self { installation, config, identity }))
    }

    pub(crate) fn unit(&self) -> Option<String> {
        self.installation.unit().map(|unit| unit.service.name())
    }

    /// The files from which the member takes certificates, keys and CRLs.
    pub(super) fn tls_files(&self) -> impl Iterator<Item = &PathBuf> {
        self.config.client_tls.files().chain(self.config.peer_tls.files())
    }

    /// The chain that clients see. Empty without one, and for a self-signed one of `--auto-tls`.
    pub(super) fn served(&self) -> Vec<CertificateInfo> {
        let is_used = self.config.member.listen_client_urls.iter().any(|url| url.scheme.is_tls());
        let file = self.config.client_tls.cert_file.as_deref().filter(|_| is_used);
        file.map(usable_certificates).unwrap_or_default()
    }
}

/// The certificates that a server would find in a file. A takeover first refuses a member that
/// needs an unreadable one, by [`super::old_ways::OldTls::read`].
pub(super) fn usable_certificates(file: &Path) -> Vec<CertificateInfo> {
    old_certificates(file).unwrap_or_default()
}

/// The server that runs on this data directory.
pub(super) fn process_with(data_dir: &Path) -> Option<u32> {
    let has_it = |server: &Installation| {
        is_same(&server.absolute(&server.launch.load_unchecked().member.data_dir), data_dir)
            && server.process().is_some_and(|process| sees_same_file(process, data_dir))
    };
    Installation::running().into_iter().find(has_it)?.process()
}

/// The other members, as the cluster lists them, or else as the settings do.
pub(super) struct Others(pub(super) Vec<(String, Vec<Url>)>);

impl Others {
    pub(super) fn of(config: &Config, own: u64, voters: Option<&Voters>) -> Self {
        let Some(voters) = voters else {
            let own = &config.member;
            let mut listed = config.cluster.initial_members.clone();
            listed.retain(|(name, urls)| {
                *name != own.name && *urls != own.initial_advertise_peer_urls
            });
            return Self(listed);
        };
        let others = voters.members.iter().filter(|member| member.id != own);
        Self(others.map(|member| (member.label(), parse(&member.peer_urls))).collect())
    }

    pub(super) fn urls(&self) -> impl Iterator<Item = &Url> {
        self.0.iter().flat_map(|(_, urls)| urls)
    }
}

pub(crate) fn parse(urls: &[String]) -> Vec<Url> {
    urls.iter().filter_map(|url| Url::parse(url).ok()).collect()
}

/// Why the cluster may stop serving while the member restarts, if it may.
pub(crate) fn loss_by_restarting(
    config: &Config,
    voters: Option<&Voters>,
    now: i64,
) -> Option<String> {
    let own = stored_identity(config)?.member.0;
    process_with(&config.member.data_dir)?;
    match voters {
        Some(voters) if !voters.has_majority() || voters.down().any(|it| it.id == own) => None,
        Some(voters) => voters.loss_by_isolating(&[own], &Installation::unknown()),
        None if has_expired(config, now) => None,
        None => Some(
            "no member responds at its peer port, so it is not known whether the cluster can \
             spare this member; see `etcdctl doctor`"
                .to_owned(),
        ),
    }
}

/// Whether the member's peer certificate or all its CAs have expired, so that it can call nobody.
pub(crate) fn has_expired(config: &Config, now: i64) -> bool {
    let tls = &config.peer_tls;
    let leaves = [&tls.cert_file, &tls.client_cert_file].into_iter().flatten();
    let leaves = leaves.filter_map(|file| Some(usable_certificates(file).first()?.not_after));
    let cas = tls.trusted_ca_file.iter().flat_map(|file| usable_certificates(file));
    leaves.chain(cas.map(|ca| ca.not_after).max()).any(|end| end < now)
}

/// Fails unless this machine has the package's own unit, even if another one hides it.
pub(super) fn check_package() -> Result<(), CommandError> {
    if systemctl::has_packaged_unit() {
        return Ok(());
    }
    Err(CommandError::Failed(format!(
        "this machine already has a member, which the command would move to the package's \
         etcd.service, but that unit is missing or was overwritten, so nothing was changed. Install or \
         reinstall the rpm or the deb, which keeps the member's present unit, and repeat the command. \
         To create only a CA and certificates, run `{}`",
        CertTask::InitCertificates.without_dir()
    )))
}
