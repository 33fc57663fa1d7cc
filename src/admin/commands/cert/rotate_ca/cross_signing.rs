//! `etcd cert rotate-ca end-cross-signing`: has all servers present only their own CA.

use std::time::{Duration, Instant};

use futures::future::join_all;

use super::{POLL_INTERVAL, Rotation};
use crate::cert::context;
use crate::commands::args::Args;
use crate::commands::cert::handshake::{is_https, load_pair};
use crate::error::CommandError;
use crate::report::Report;
use etcd_base::types::certificate::{ROOT_CA_NAME, is_issuing_ca_name};
use etcd_base::types::url::Url;
use etcd_command::guard::{Harm, Plan};
use etcd_installation::CertTask;
use etcd_net::transport::{Material, connect_tcp, probe};
use etcd_pki::certs::CertificateInfo;
use etcd_proto::etcdserverpb::Member;

const HANDSHAKE_TIMEOUT: Duration = Duration::from_secs(5);

impl Rotation {
    pub(super) fn end_cross_signing(&self, args: &Args) -> Result<Report, CommandError> {
        let signers = self.open()?.cross_signers()?;
        let mut plan = Plan::default();
        if !signers.is_empty() {
            plan.change("have all issuers leave the cross-signatures out of new certificates");
            let cause = format!(
                "clients whose ca.crt has only {} can no longer verify the servers, and this cannot \
                 be undone. First give each client {}, and restart it",
                signers.join(" or "),
                self.layout.root().display()
            );
            plan.harm(Harm::Access, cause);
        }
        plan.change("wait until no member presents a cross-signed chain");
        if let Some(preview) = args.guard(&plan)? {
            return Ok(preview);
        }
        self.open()?.end_cross_signing()?;
        self.await_plain_chains()?;
        let mut report = Report::default();
        report.set("changed", (!signers.is_empty()).into());
        report.say("No member presents a cross-signed chain.");
        Ok(report)
    }

    /// The issuers exchange their CRLs, and a member renews a certificate whose chain is outdated.
    fn await_plain_chains(&self) -> Result<(), CommandError> {
        let deadline = Instant::now() + self.timeout;
        let mut last_missing = Vec::new();
        loop {
            let missing = context::block_on(self.unconfirmed_members())?;
            if missing.is_empty() {
                return Ok(());
            }
            let list = missing.join("\n  ");
            if Instant::now() >= deadline {
                return Err(CommandError::Failed(format!(
                    "this machine's issuer has ended the cross-signatures, but not every member is \
                     known to follow:\n  {list}\nA running member renews its certificate at an issuer, \
                     if both have this version. Without an issuer, run `{}` here and copy the new \
                     files to the members. Then repeat the command",
                    CertTask::Renew.command(self.layout.dir())
                )));
            }
            if missing != last_missing {
                eprintln!("waiting for:\n  {list}");
                last_missing = missing;
            }
            context::block_on(async { tokio::time::sleep(POLL_INTERVAL).await })?;
        }
    }

    /// One line for each member that is not seen to present a plain chain.
    async fn unconfirmed_members(&self) -> Vec<String> {
        let members = match self.cluster.members_without(None).await {
            Ok(members) => members,
            Err(error) => return vec![format!("the member list is unavailable: {error}")],
        };
        // Members log a handshake without a client certificate as a rejected connection.
        let admin = self.layout.admin();
        let material = load_pair(&admin.certificate, &admin.key).ok();
        let lines = members.iter().map(async |member| {
            let url = client_url(member)?;
            let state = match presented_chain(&url, material.as_ref()).await {
                None => "does not respond",
                Some(chain) if is_cross_signed(&chain) => "still presents a cross-signed chain",
                Some(_) => return None,
            };
            Some(format!("member {:x} {:?}: {url} {state}", member.id, member.name))
        });
        join_all(lines).await.into_iter().flatten().collect()
    }
}

/// `None` if the member serves no certificate. A loopback URL would lead to this machine's member.
fn client_url(member: &Member) -> Option<Url> {
    let urls = member.client_ur_ls.iter().filter_map(|url| Url::parse(url).ok());
    urls.filter(is_https).min_by_key(Url::is_local)
}

async fn presented_chain(url: &Url, material: Option<&Material>) -> Option<Vec<CertificateInfo>> {
    let address = url.address();
    let stream = tokio::time::timeout(HANDSHAKE_TIMEOUT, connect_tcp(&address)).await.ok()?.ok()?;
    let name = url.host().to_owned().try_into().ok()?;
    let chain = probe(stream, name, material, HANDSHAKE_TIMEOUT).await.ok()?.chain;
    if chain.is_empty() {
        return None;
    }
    chain.iter().map(|der| CertificateInfo::parse(der).ok()).collect()
}

/// Whether the chain has a built-in CA beside the one that has signed the server's certificate.
fn is_cross_signed(chain: &[CertificateInfo]) -> bool {
    let is_built_in = |name: &str| name.starts_with(ROOT_CA_NAME) || is_issuing_ca_name(name);
    chain.iter().filter(|ca| !ca.is_root() && is_built_in(&ca.common_name)).count() > 1
}
