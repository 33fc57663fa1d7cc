//! Which installation advice is worded for.

use std::ffi::OsString;
use std::net::IpAddr;

use super::service::LocalService;
use super::survey::{Probe, Survey};
use etcd_admin::checklist::Finding;
use etcd_base::types::url::Url;
use etcd_config::{Config, Launch, MemberFile};
use etcd_installation::{Advice, Certificates, ClientTask, Installation};
use etcd_pki::certs::Layout;
use etcd_proto::etcdserverpb::Member;

/// The servers that run on this machine.
#[derive(Default)]
pub(super) struct Processes(Vec<Installation>);

impl Processes {
    pub(super) fn find() -> Self {
        Self(Installation::running())
    }

    pub(super) fn all(&self) -> &[Installation] {
        &self.0
    }

    /// `None` unless exactly one listens at this client URL, and is no pod.
    pub(super) fn at(&self, url: &Url) -> Option<&Installation> {
        let port = url.port()?.to_string();
        // This spares loading the settings of each server.
        let has_other_port = |process: &Installation| {
            let mut words = process.launch.args.iter().filter_map(|word| word.to_str());
            let flag = words.rfind(|word| word.starts_with("--listen-client-urls="));
            flag.is_some_and(|urls| !urls.contains(&port))
        };
        let mut found = self.0.iter().filter(|it| !has_other_port(it)).filter(|process| {
            let config = process.launch.load_unchecked();
            !config.statefulset.is_on() && listens_at(&config, url)
        });
        found.next().filter(|_| found.next().is_none())
    }
}

pub(super) fn listens_at(Config { member, .. }: &Config, url: &Url) -> bool {
    let is_localhost = |url: &Url| ["localhost", "127.0.0.1"].contains(&url.host());
    let is_advertised = member.advertise_client_urls.iter().any(|it| it.authority == url.authority);
    let mut listeners = member.listen_client_urls.iter().filter(|own| own.port() == url.port());
    listeners.any(|own| {
        let is_any = own.host().parse::<IpAddr>().is_ok_and(|address| address.is_unspecified());
        own.authority == url.authority
            || (is_localhost(own) && is_localhost(url))
            || if url.is_local() { is_any } else { is_advertised }
    })
}

#[derive(Default)]
pub(super) struct Installations {
    /// This machine's member of the cluster, and its peer URLs.
    own: Option<(Installation, Vec<String>)>,
    /// Describes only the directory of `--cacert`, if that has CA keys.
    of_ca_keys: Option<Installation>,
    processes: Processes,
}

impl Installations {
    pub(super) fn new(
        own: Option<&LocalService>,
        processes: Processes,
        layout: Option<&Layout>,
        endpoint: Option<&Url>,
    ) -> Self {
        let of_ca_keys =
            layout.filter(|layout| layout.has_ca()).map(|layout| of_directory(layout, endpoint));
        let own = own.map(|own| {
            (own.installation.clone(), own.peer_urls().iter().map(Url::to_string).collect())
        });
        Self { own, of_ca_keys, processes }
    }
}

/// All that a directory of `etcd cert` shows of a member.
pub(super) fn of_directory(layout: &Layout, endpoint: Option<&Url>) -> Installation {
    let mut flags: Vec<OsString> = vec!["--pki-dir".into(), layout.dir().into()];
    let member = MemberFile::read(&layout.member_file()).ok().flatten();
    flags.push(format!("--name={}", member.map_or("NAME".to_owned(), |it| it.name)).into());
    for kind in ["listen", "advertise"] {
        flags.extend(endpoint.map(|url| format!("--{kind}-client-urls={url}").into()));
    }
    Installation::by_hand(Launch { args: flags, ..Launch::default() })
}

impl Survey {
    pub(super) fn here(&self) -> Installation {
        self.installations.own.as_ref().map_or_else(Installation::unknown, |(own, _)| own.clone())
    }

    pub(super) fn elsewhere(&self) -> Installation {
        self.here().for_other_machines()
    }

    /// For the commands of `etcd cert`, which need only the directory of the certificates.
    pub(super) fn for_certificates(&self) -> Installation {
        let here = self.here();
        let is_ours = matches!(here.certificates(), Certificates::Ours(_));
        self.installations.of_ca_keys.clone().filter(|_| !is_ours).unwrap_or(here)
    }

    pub(super) fn is_own(&self, member: &Member) -> bool {
        let mut urls = self.installations.own.iter().flat_map(|(_, urls)| urls);
        urls.any(|url| member.peer_ur_ls.contains(url))
    }

    /// The installation of a server, if that is on this machine.
    pub(super) fn local_installation(&self, probe: &Probe) -> Option<Installation> {
        if probe.is_here {
            return Some(self.here());
        }
        self.installations.processes.at(probe.url()?).cloned()
    }

    pub(super) fn installation_at(&self, probe: &Probe) -> Installation {
        self.local_installation(probe).unwrap_or_else(|| self.elsewhere())
    }

    pub(super) fn installation_of(&self, member: &Member) -> Installation {
        if self.is_own(member) {
            return self.here();
        }
        let probe = self.probe_of(member.id).or_else(|| self.probes_at(member).next());
        probe.map_or_else(|| self.elsewhere(), |probe| self.installation_at(probe))
    }

    /// Adds an `etcdctl` command, which names a member if the given endpoints would not serve it.
    pub(super) fn advise_client(&self, finding: Finding, text: &str, task: ClientTask) -> Finding {
        let on = Installation::unknown();
        let is_auth_enabled = self.probes.iter().any(|probe| probe.is_auth_enabled == Some(true));
        let Some(role) = self.connection.insufficient_role(&task, is_auth_enabled) else {
            return finding.advise(text, &self.client_advice(task), &on);
        };
        let place = format!(
            "Run the next command as root on a member, because this certificate has the role {role}."
        );
        finding.advice(place).advise(text, &Advice::Client { task, flags: Vec::new() }, &on)
    }

    pub(super) fn client_advice(&self, task: ClientTask) -> Advice {
        let is_removed = |voter: &Member| match &task {
            ClientTask::RemoveMember { id } => voter.id == *id,
            ClientTask::AddMember { peer_urls, .. } => voter.peer_ur_ls == *peer_urls,
            _ => false,
        };
        let voters = self.voters().filter(|voter| !is_removed(voter));
        let serving: Vec<_> =
            voters.filter_map(|it| self.probe_of(it.id)).filter(|it| it.has_leader).collect();
        let mut given = self.probes.iter().filter(|probe| probe.is_given);
        let are_usable = given.all(|probe| serving.iter().any(|it| it.id() == probe.id()))
            && (self.connection.has_one_endpoint()
                || !matches!(task, ClientTask::SaveBackup { .. }));
        match serving.first().filter(|_| !are_usable) {
            Some(probe) => self.connection.advice_at(&probe.endpoint, task),
            None => self.connection.advice(task),
        }
    }
}
