//! The certificates of a member that joins or is repaired.

use super::Member;
use crate::cert::context::{self, Context};
use crate::cert::renewal::renew_expired;
use crate::error::CommandError;
use crate::machine::Machine;
use crate::report::Report;
use etcd_base::types::url::Url;
use etcd_cluster::renewal;
use etcd_config::Config;
use etcd_installation::{CertTask, Certificates};
use etcd_pki::certs::{
    Action, Cas, CertError, Layout, MachineId, Pki, Present, Purpose, Reason, Side, Step,
    TrustState, Verdict, Wanted, certificates_in, member_mark, named_host, own_names, verdict,
};
use etcd_pki::issuer::{IssuerAddress, Token};

impl Member<'_> {
    /// The hosts that the server's and the peer certificate must name.
    pub(super) fn hosts(&self) -> Result<[(Purpose, Vec<String>); 2], CommandError> {
        Ok(hosts_of(&self.wanted()?, &self.request.certificates.sans))
    }

    /// The hosts of the URLs, and all other names under which this machine is known.
    pub(super) fn requested_hosts(
        &self,
        token: &Token,
    ) -> Result<[(Purpose, Vec<String>); 2], CommandError> {
        let is_host = token
            .name
            .chars()
            .all(|letter| letter.is_ascii_alphanumeric() || "-.".contains(letter));
        Ok(self.hosts()?.map(|(purpose, hosts)| {
            let name = is_host.then(|| token.name.clone());
            let mut all: Vec<String> = own_names()
                .into_iter()
                .chain(self.source.clone())
                .chain(name)
                .chain(hosts)
                .collect();
            let mut seen = std::collections::HashSet::new();
            all.retain(|host| seen.insert(host.clone()));
            (purpose, all)
        }))
    }

    /// Returns the changes, which a dry run does not make.
    pub(super) fn renew_locally(&mut self, is_dry_run: bool) -> Result<Vec<String>, CommandError> {
        let renewal = LocalRenewal {
            machine: &self.machine,
            present: &self.present,
            hosts: self.hosts()?,
            context: self.context,
            is_dry_run,
        };
        let renewed = renewal.run(&mut self.report)?;
        self.files.extend(renewed.steps);
        Ok(renewed.changes)
    }
}

/// Gets the member `name` an administrator's certificate, unless a good one is here. A failure is a
/// warning, since the member keeps asking for one.
pub(crate) fn request_admin(
    layout: &Layout,
    name: &str,
    issuers: &IssuerAddress,
    context: &Context,
    report: &mut Report,
) -> Result<Option<Step>, CommandError> {
    let path = layout.admin().certificate;
    let signing = certificates_in(&layout.ca(Side::Client)).into_iter().take(1).collect();
    let trust = TrustState { cas: Cas::Only(signing), ..layout.trust_state() };
    let peer = certificates_in(&layout.pair(Purpose::Peer, "").certificate);
    let wanted = Wanted {
        member_mark: Some(member_mark(name)),
        hosts: Vec::from_iter(peer.first().and_then(MachineId::of).map(MachineId::mark)),
        ..Wanted::default()
    };
    if verdict(&Present::read(&layout.admin()), &wanted, &trust, context.seconds()).is_keep() {
        return Ok(None);
    }
    let action = if path.exists() { Action::Replaced } else { Action::Made };
    if let Err(error) = context::block_on(renewal::request_admin(issuers, layout))? {
        report.warn(format!("{} was not issued: {error}", path.display()));
        return Ok(None);
    }
    let what = "administrator's certificate for backups, and for etcdctl run as root".to_owned();
    Ok(Some(Step { path, action, what }))
}

/// The hosts of the URLs that `config` advertises, and `more`.
pub(crate) fn hosts_of(config: &Config, more: &[String]) -> [(Purpose, Vec<String>); 2] {
    let hosts = |urls: &[Url]| urls.iter().filter_map(named_host).chain(more.to_vec()).collect();
    [
        (Purpose::Server, hosts(&config.member.advertise_client_urls)),
        (Purpose::Peer, hosts(&config.member.initial_advertise_peer_urls)),
    ]
}

/// Renews certificates that have expired or lack one of the `hosts`. That takes the CA keys.
pub(crate) struct LocalRenewal<'a> {
    pub(crate) machine: &'a Machine,
    pub(crate) present: &'a Config,
    pub(crate) hosts: [(Purpose, Vec<String>); 2],
    pub(crate) context: &'a Context,
    pub(crate) is_dry_run: bool,
}

#[derive(Default)]
pub(crate) struct Renewed {
    pub(crate) changes: Vec<String>,
    /// Empty in a dry run.
    pub(crate) steps: Vec<Step>,
}

impl LocalRenewal<'_> {
    pub(crate) fn run(self, report: &mut Report) -> Result<Renewed, CommandError> {
        let layout = self.machine.layout.clone();
        let name = if layout.root().exists() { self.present.member.name.as_str() } else { "NAME" };
        let standby = self.present.cluster.standby;
        let create = CertTask::CreateMemberToken { name, can_issue: false, standby };
        let remedy = format!(
            "On a machine that has the CA keys, run {}, and then run `{}` on this machine",
            create.elsewhere(layout.dir()),
            CertTask::Rejoin { force: false }.command(layout.dir())
        );
        let needs_token = |why: String| CommandError::Failed(format!("{why}. {remedy}"));
        let own = layout.pair(Purpose::Peer, "").certificate;
        let is_foreign = self.machine.installation.certificates() == Certificates::Foreign;
        if self.present.peer_tls.cert_file.as_ref() != Some(&own) || (is_foreign && own.exists()) {
            return Ok(Renewed::default());
        }
        if !self.machine.is_set_up() || !layout.root().exists() {
            return Err(needs_token(format!(
                "this machine has no member configuration, or no root certificate in {}. If the \
                 member is configured elsewhere, pass its --config-file or its flags. Otherwise, \
                 the machine needs certificates",
                layout.dir().display()
            )));
        }
        let mut done = Renewed::default();
        for (purpose, hosts) in self.hosts {
            let files = layout.pair(purpose, "");
            let wanted = Wanted::hosts(hosts.clone());
            let trust = layout.trust_state();
            let Verdict::Replace(reason) =
                verdict(&Present::read(&files), &wanted, &trust, self.context.seconds())
            else {
                continue;
            };
            let problem = format!("{} {reason}", files.certificate.display());
            match reason {
                Reason::Missing | Reason::Revoked => return Err(needs_token(problem)),
                Reason::Expired | Reason::MissingHost(_) => {}
                // The running member takes care of the rest.
                _ => continue,
            }
            if !layout.has_ca() {
                return Err(needs_token(format!("{problem}, and this machine has no CA keys")));
            }
            done.changes.push(format!("renew {}, which {reason}", files.certificate.display()));
            if self.is_dry_run {
                continue;
            }
            let renewed = Pki::open(layout.clone(), self.context.now).and_then(|pki| {
                // The server can write the CRLs that were read above.
                if pki.judge(&files, &hosts)? == Verdict::Replace(Reason::Revoked) {
                    let what = files.certificate.display().to_string();
                    return Err(CertError::Content { what, detail: "it was revoked".to_owned() });
                }
                let renewed = pki.renew(&files, &hosts, None)?;
                Ok([renewed, renew_expired(&pki, report)].concat())
            });
            done.steps
                .extend(renewed.map_err(|error| needs_token(format!("{problem} ({error})")))?);
        }
        Ok(done)
    }
}
