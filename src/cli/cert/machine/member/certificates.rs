//! The certificates of a member that joins or is mended.

use super::Member;
use crate::certs::{
    Action, CertificateInfo, Pki, Purpose, RevocationList, Side, Step, certificates_in,
    member_mark, own_names, read,
};
use crate::cli::cert::command::SAN;
use crate::cli::cert::commands::init::named_host;
use crate::cli::cert::commands::renew;
use crate::cli::cert::context;
use crate::cli::cert::machine::settings::NAME;
use crate::cli::cert::report::CommandError;
use crate::issuer::{IssuerAddress, Token, request_admin};
use crate::types::url::Url;

impl Member<'_> {
    /// The hosts that the server's and the peer certificate must name.
    fn hosts(&self) -> Result<[(Purpose, Vec<String>); 2], CommandError> {
        let member = self.wanted()?.member;
        let more = context::sans(self.args, &SAN)?;
        let hosts = |urls: &[Url]| urls.iter().filter_map(named_host).chain(more.clone()).collect();
        Ok([
            (Purpose::Server, hosts(&member.advertise_client_urls)),
            (Purpose::Peer, hosts(&member.initial_advertise_peer_urls)),
        ])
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

    /// Gets an administrator's certificate, unless a good one is here. A failure is a warning, since
    /// the member keeps asking for one.
    pub(super) fn request_admin(&mut self, issuers: &IssuerAddress) -> Result<(), CommandError> {
        let layout = &self.machine.layout;
        let path = self.machine.layout.admin().certificate;
        let signing = certificates_in(&layout.ca(Side::Client));
        let now = self.context.seconds();
        let lists = read(&layout.revocations(Side::Client))?.unwrap_or_default();
        let lists = RevocationList::all_from_pem("", lists.as_bytes()).unwrap_or_default();
        let mark = member_mark(self.settings.get(NAME).unwrap_or_default());
        let is_good = |info: &CertificateInfo| {
            signing.first().is_some_and(|ca| info.is_signed_by(ca))
                && !info.is_due(now)
                && info.member_mark().is_none_or(|own| *own == mark)
                && !lists.iter().any(|list| list.names(&info.serial))
        };
        if certificates_in(&path).first().is_some_and(is_good) && layout.admin().key.is_file() {
            return Ok(());
        }
        let action = if path.exists() { Action::Replaced } else { Action::Made };
        match context::block_on(request_admin(issuers, layout))? {
            Ok(()) => self.steps.push(Step {
                path,
                action,
                what: "what root's etcdctl and the backups connect with".to_owned(),
            }),
            Err(error) => self.report.warn(format!("{} was not issued: {error}", path.display())),
        }
        Ok(())
    }

    /// Renews certificates that have expired or lack the member's address. That takes the CA keys.
    pub(super) fn renew_locally(&mut self) -> Result<(), CommandError> {
        let layout = self.machine.layout.clone();
        let name = if layout.root().exists() {
            self.present.member.name.clone()
        } else {
            "NAME".to_owned()
        };
        let needs_token = |why: String| {
            CommandError::Failed(format!(
                "{why}. On a machine that can issue, run `etcd cert token create --role member --name {name}`, \
                 and here `etcd rejoin TOKEN`"
            ))
        };
        if self.present.peer_tls.cert_file != Some(layout.pair(Purpose::Peer, "").certificate) {
            return Ok(());
        }
        if !self.machine.is_set_up() || !layout.root().exists() {
            return Err(needs_token(format!(
                "this machine has no member's files in {}",
                layout.dir().display()
            )));
        }
        for (purpose, hosts) in self.hosts()? {
            let files = layout.pair(purpose, "");
            let Some(info) = certificates_in(&files.certificate).into_iter().next() else {
                return Err(needs_token(format!("{} is missing", files.certificate.display())));
            };
            let problem = match hosts.iter().find(|host| !info.is_for(host)) {
                Some(host) => format!("is not valid for {host}"),
                None if info.not_after < self.context.seconds() => "has expired".to_owned(),
                None => continue,
            };
            let problem = format!("{} {problem}", files.certificate.display());
            if !layout.has_ca() {
                return Err(needs_token(format!("{problem}, and this machine has no CA keys")));
            }
            let renewed = Pki::open(layout.clone(), self.context.now).and_then(|pki| {
                renew::check_not_revoked(&pki, &files, false)?;
                let renewed = pki.renew(&files, &hosts, None)?;
                Ok([renewed, renew::renew_expired(&pki, self.context, &mut self.report)].concat())
            });
            self.steps
                .extend(renewed.map_err(|error| needs_token(format!("{problem} ({error})")))?);
        }
        Ok(())
    }
}
