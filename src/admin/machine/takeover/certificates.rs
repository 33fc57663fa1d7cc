//! Gives an old member certificates of the built-in CAs: the first by creating those, the others by a token.
//!
//! The old CA only signs a new root. Its key is thus never stored, and neither its expiry nor its
//! holders affect the issuers.

use std::collections::BTreeSet;
use std::net::UdpSocket;
use std::path::PathBuf;
use std::time::Duration;

use futures::future::join_all;

use super::Takeover;
use super::old_member::{parse, usable_certificates};
use crate::cert::context;
use crate::cert::machine_set;
use crate::error::CommandError;
use crate::machine::enrolment::{Enrolment, NewKeys};
use crate::machine::joined::responding;
use crate::machine::member::certificates::request_admin;
use crate::machine::waiting::Waiting;
use crate::report::Report;
use etcd_base::types::transition::Transition;
use etcd_base::types::transition::directory;
use etcd_base::types::url::Url;
use etcd_cluster::startup::{peer_credentials, progress_at};
use etcd_installation::CertTask;
use etcd_net::transport::connect_tcp;
use etcd_pki::certs::{
    CertificateInfo, Key, KeyType, Layout, OldCa, Pki, Present, Purpose, RevocationList,
    ServerNames, cas_above, is_reserved, named_host, own_names,
};
use etcd_pki::issuer::{IssuerAddress, MAX_HOSTS, PORT, Token};
use etcd_proto::enrol::Applicant;

const CONNECT_TIMEOUT: Duration = Duration::from_secs(2);

/// How clients will verify the servers during the transition.
pub(super) enum Link {
    /// The member serves no certificate that anybody verifies.
    None,
    /// The old CA signs the new root.
    Signed(Box<OldCa>),
    /// Members present their old certificates, so new clients trust these CAs too.
    Trusted(Vec<CertificateInfo>),
}

impl Takeover<'_> {
    /// Decides how clients verify the servers, and refuses an old CA that cannot serve for that.
    pub(super) fn link(&self) -> Result<Link, CommandError> {
        let config = &self.old.config;
        let served = self.old.served();
        let given = self.request.init.old_ca.clone();
        given.as_deref().map(context::certificates).transpose()?;
        let own = [
            &config.client_tls.trusted_ca_file,
            &config.peer_tls.trusted_ca_file,
            &config.client_tls.cert_file,
        ];
        let files: Vec<PathBuf> = [&given].into_iter().chain(own).flatten().cloned().collect();
        let Some(leaf) = served.first() else {
            super::warn_of_old_ca(self.request, "on a member that serves no certificate of a CA");
            return Ok(Link::None);
        };
        let known = Vec::from_iter(files.iter().flat_map(|file| usable_certificates(file)));
        if let Some(path) = &self.request.init.old_ca_key {
            let missing = || {
                CommandError::Failed(format!("--old-ca-key: there is no file {}", path.display()))
            };
            let key = Key::read(path)?.ok_or_else(missing)?;
            let refusal = |why| {
                CommandError::Failed(format!(
                    "--old-ca-key cannot be used, so nothing was changed: {why}. Without --old-ca-key, the \
                 members keep presenting their old certificates until the transition is finished, and \
                 each client needs the new ca.crt by then"
                ))
            };
            let hosts = self.hosts(Purpose::Server)?;
            let old = OldCa::new(key, &served, &known, hosts, self.context.now).map_err(refusal)?;
            return Ok(Link::Signed(old.into()));
        }
        let mut cas = cas_above(&served, &known);
        if cas.is_empty() {
            return Err(CommandError::Failed(format!(
                "the member's settings name no file with {:?}, the CA of its server certificate, so \
                 nothing was changed; pass that CA's certificate with --old-ca",
                leaf.issuer
            )));
        }
        cas.retain(|ca| ca.not_after > self.context.seconds());
        Ok(Link::Trusted(cas))
    }

    /// Refuses to create CAs beside those of another member, which would split the cluster.
    pub(super) fn check_first(&self) -> Result<(), CommandError> {
        let config = &self.old.config;
        let credentials = peer_credentials(config).ok().flatten();
        let calls = self.others.0.iter().map(async |(name, urls)| {
            // After an expiry, the peer port does not respond to this machine.
            let has_issuer = async {
                let host = urls.iter().filter(|url| !url.is_local()).find_map(named_host)?;
                let address = Url::https(&host, PORT).address();
                tokio::time::timeout(CONNECT_TIMEOUT, connect_tcp(&address)).await.ok()?.ok()
            };
            match progress_at(config, credentials.as_ref(), urls).await {
                Ok(progress) => progress.map(|_| name),
                Err(_) => has_issuer.await.map(|_| name),
            }
        });
        let Some(name) = context::block_on(join_all(calls))?.into_iter().flatten().next() else {
            return Ok(());
        };
        Err(CommandError::NeedsToken(format!(
            "{name} has been taken over already, so the cluster has its CAs, and nothing was changed. \
             Run `{}` on a member that has the CA keys, and then `{}` on this machine. If no member \
             has them any more, run `etcd cert transition abort` on {name}",
            self.token_command(),
            CertTask::Join.without_dir()
        )))
    }

    fn token_command(&self) -> String {
        super::token_command(&self.old.config.member.name)
    }

    /// The names in the member's old certificates, in its URLs, and of the addresses that it calls
    /// from. A certificate that all members have shared names the others too, who keep those names.
    fn hosts(&self, purpose: Purpose) -> Result<Vec<String>, CommandError> {
        let config = &self.old.config;
        let member = &config.member;
        let own = self
            .voters
            .iter()
            .flat_map(|it| &it.members)
            .find(|it| it.id == self.old.identity.member.0);
        let urls = match purpose {
            Purpose::Peer => {
                let listed = own.map(|it| parse(&it.peer_urls)).unwrap_or_default();
                [&member.initial_advertise_peer_urls[..], &member.listen_peer_urls, &listed]
                    .concat()
            }
            _ => [&member.advertise_client_urls[..], &member.listen_client_urls].concat(),
        };
        let old = self.old_hosts(purpose).into_iter();
        let old = old.filter(|host| ServerNames::accepts(host) && !self.is_of_another(host));
        let sources =
            self.others.urls().filter(|_| purpose == Purpose::Peer).filter_map(source_address);
        let mut hosts = own_names();
        hosts.extend(urls.iter().filter_map(named_host).chain(sources).chain(old));
        let given = self.request.certificates.sans.clone();
        if let Some(name) = given.iter().find(|name| !ServerNames::accepts(name)) {
            return Err(CommandError::Usage(format!(
                "--san: no server can have the name {name:?}"
            )));
        }
        hosts.extend(given);
        let mut seen = std::collections::HashSet::new();
        hosts.retain(|host| seen.insert(host.clone()));
        Ok(hosts)
    }

    /// The names in the old certificates of a port.
    fn old_hosts(&self, purpose: Purpose) -> Vec<String> {
        let config = &self.old.config;
        let tls = if purpose == Purpose::Peer { &config.peer_tls } else { &config.client_tls };
        let files =
            [&tls.cert_file, &tls.client_cert_file].into_iter().flatten().filter(|_| !tls.auto);
        let leaves = files.filter_map(|file| usable_certificates(file).into_iter().next());
        leaves.flat_map(|leaf| leaf.hosts).filter(|host| !is_reserved(host)).collect()
    }

    /// Those old names that are neither a host name nor an address, such as "" or a subnet.
    pub(super) fn names_left_out(&self) -> BTreeSet<String> {
        let all = [Purpose::Server, Purpose::Peer].map(|purpose| self.old_hosts(purpose));
        all.into_iter().flatten().filter(|host| !ServerNames::accepts(host)).collect()
    }

    /// Refuses the names that an issuer would refuse, to this member or to the next.
    pub(super) fn check_names(&self) -> Result<(), CommandError> {
        for purpose in [Purpose::Server, Purpose::Peer] {
            let count = self.hosts(purpose)?.iter().filter(|host| !host.contains('*')).count();
            if count > MAX_HOSTS && !self.others.0.is_empty() {
                return Err(CommandError::Failed(format!(
                    "the member's certificate would have {count} names, and a token grants at most \
                     {MAX_HOSTS}, so nothing was changed. Give each member a certificate of the old \
                     CA with fewer names, and repeat the command"
                )));
            }
        }
        Ok(())
    }

    fn is_of_another(&self, host: &str) -> bool {
        let listed = self.voters.iter().flat_map(|it| &it.members);
        let others = listed.filter(|it| it.id != self.old.identity.member.0);
        let mut urls =
            others.flat_map(|it| parse(&it.client_urls)).chain(self.others.urls().cloned());
        urls.any(|url| !url.is_local() && url.host() == host)
    }

    /// The wildcards of the old server certificate. No token grants those, so they become shared names.
    fn wildcards(&self) -> Result<Vec<String>, CommandError> {
        Ok(self.hosts(Purpose::Server)?.into_iter().filter(|host| host.contains('*')).collect())
    }

    /// Clients that have verified an RSA certificate may know no other kind.
    fn key_type(&self) -> Option<KeyType> {
        Some(KeyType::choose(self.request.key_type, self.old.served().first()))
    }

    /// Its directory shows a later command that the certificates are those of a takeover.
    fn begin_transition(&self) -> Result<Layout, CommandError> {
        let layout = self.request.layout();
        context::make_dir(&layout, &directory(layout.dir()))?;
        Ok(layout)
    }

    pub(crate) fn create_cas(&self, report: &mut Report) -> Result<(), CommandError> {
        let options = &self.request.certificates;
        let layout = self.begin_transition()?;
        let mut pki = Pki::create(layout.for_new_cas(), None, self.context.now)?;
        pki.set_key_type(self.key_type());
        let mut steps = pki.ensure_cas(options.lives.ca, false)?;
        match &self.link {
            Link::None => {}
            Link::Signed(old) => pki.succeed(old)?,
            Link::Trusted(cas) => pki.trust_old_cas(cas)?,
        }
        pki.open_transition(self.old.identity.cluster.0)?;
        pki.change_server_names(&self.wildcards()?, true)?;
        let hosts =
            [Purpose::Server, Purpose::Peer].map(|purpose| Ok((purpose, self.hosts(purpose)?)));
        let mut hosts = hosts.into_iter().collect::<Result<Vec<_>, CommandError>>()?;
        hosts.push((Purpose::Client, Vec::new()));
        let made = machine_set::make_for(&pki, &self.old.config, hosts, options, true, report)?;
        machine_set::add_steps(&mut steps, made);
        machine_set::add_steps(&mut steps, machine_set::mark_as_member(&pki, &self.old.config)?);
        report.files(&steps, layout.dir());
        Ok(())
    }

    /// Refuses the token of another member or cluster, before it is spent.
    pub(super) fn check_token(&self, token: &Token) -> Result<(), CommandError> {
        let name = &self.old.config.member.name;
        if token.name != *name || token.prepared.is_some() {
            return Err(CommandError::NeedsToken(format!(
                "this machine is the member {name:?}, and the token is for the new member {:?}, so \
                 nothing was changed. For this member, create a token with `{}`",
                token.name,
                self.token_command()
            )));
        }
        let address = IssuerAddress::of(token);
        let mut waiting = Waiting::begin("the issuer", self.request.timeout);
        let (_, response) = context::block_on(async {
            loop {
                match responding(&address).await.into_iter().next() {
                    None if self.request.timeout.is_some()
                        && waiting.pause("it does not respond").await => {}
                    found => return found,
                }
            }
        })?
        .ok_or_else(|| {
            CommandError::Failed(format!(
                "no issuer with the token's CA responds at {}, so nothing was changed; check that \
             etcd-issuer.service runs there and that its port is open, then repeat the command",
                Vec::from_iter(token.issuers.iter().map(Url::to_string)).join(", ")
            ))
        })?;
        let text = response.revocations.map(|lists| lists.peer).unwrap_or_default();
        let lists = RevocationList::all_from_pem("the issuer's CRL", text.as_bytes())?;
        let entry = Transition::entry_of_cluster(self.old.identity.cluster.0);
        if !lists.iter().any(|list| list.serials().contains(&entry)) {
            return Err(CommandError::Failed(format!(
                "this machine is a member of the cluster {}, and the token is from the CAs of another \
                 cluster, so nothing was changed. To secure this cluster, run `etcd init` on one of its \
                 members, and create the token there. To leave this cluster instead, pass --force",
                self.old.identity.cluster
            )));
        }
        let mut shared = ServerNames::default();
        shared.merge(&response.server_names);
        let shared = shared.wanted().hosts;
        match self.wildcards()?.iter().find(|name| !shared.contains(&name.to_ascii_lowercase())) {
            None => Ok(()),
            Some(name) => Err(CommandError::Failed(format!(
                "the member's certificate has the name {name}, which no token can grant, so nothing was \
                 changed. Run `etcd cert names add '{name}'` on the issuer's machine, and repeat the command"
            ))),
        }
    }

    pub(crate) fn enrol(&self, token: &Token, report: &mut Report) -> Result<(), CommandError> {
        let layout = self.begin_transition()?;
        let member = &self.old.config.member;
        let texts =
            |urls: &[Url]| Vec::from_iter(urls.iter().map(|url| url.with_tls().to_string()));
        let applicant = Applicant {
            peer_urls: texts(&member.initial_advertise_peer_urls),
            client_urls: texts(&member.advertise_client_urls),
            member_id: self.old.identity.member.0,
            has_old_ways: Some(true),
            ..Applicant::default()
        };
        let mut hosts = Vec::new();
        for purpose in [Purpose::Server, Purpose::Peer] {
            let plain = self.hosts(purpose)?.into_iter().filter(|host| !host.contains('*'));
            hosts.push((purpose, plain.collect()));
        }
        let keys = NewKeys { force: false, key_type: self.key_type() };
        let enrolment = Enrolment::request(
            token,
            &layout,
            &hosts,
            keys,
            Some(&applicant),
            self.request.timeout,
            self.context,
        )?;
        let chain = enrolment.enrolled.certificates.first().map_or("", String::as_str);
        let new = Present::from_pem(chain, None).certificate.unwrap_or_default();
        let old = self.old.served().into_iter().next().unwrap_or_default();
        if let Some(name) = hosts[0].1.iter().find(|name| old.is_for(name) && !new.is_for(name)) {
            return Err(CommandError::NeedsToken(format!(
                "the token does not allow the name {name} of the member's present certificate, so the \
                 member was not changed; create a token without --san"
            )));
        }
        let mut steps = enrolment.install(self.context)?;
        steps.extend(request_admin(
            &layout,
            &member.name,
            &enrolment.issuers()?,
            self.context,
            report,
        )?);
        enrolment.finish()?;
        report.files(&steps, layout.dir());
        Ok(())
    }
}

/// Connecting a UDP socket selects a route, and sends nothing.
fn source_address(to: &Url) -> Option<String> {
    let socket =
        UdpSocket::bind(if to.host().contains(':') { "[::]:0" } else { "0.0.0.0:0" }).ok()?;
    socket.connect(to.address()).ok()?;
    Some(socket.local_addr().ok()?.ip().to_string())
}
