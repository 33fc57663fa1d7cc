//! Leaving, on the member's own machine. Another machine's issuer revokes its certificates, so that
//! the revocation outlives this one.

use std::collections::BTreeSet;
use std::path::PathBuf;

use super::Departure;
use crate::cert::context;
use crate::error::CommandError;
use crate::machine::systemctl;
use crate::report::{Report, guard};
use etcd_base::types::clock::unix_time;
use etcd_base::types::hex::hex;
use etcd_base::types::transition;
use etcd_cluster::renewal::TrustUpdater;
use etcd_config::Config;
use etcd_installation::{CertTask, RotationStep};
use etcd_pki::certs::{
    ADMIN, CertError, Layout, Pki, Purpose, certificates_in, remove_file, remove_tree,
};
use etcd_pki::issuer::{EnrolClient, IssuerAddress, OtherIssuers, parse_issuers, shared_with};

impl Departure<'_> {
    pub(super) fn of_this_machine(&self, config: &Config) -> Result<Report, CommandError> {
        let machine = self.machine;
        let layout = &machine.layout;
        let peer = layout.pair(Purpose::Peer, "");
        let issuers = other_issuers(layout)?;
        let mut revoked = self.revoked_at(&issuers)?;
        check_ca_keys_can_go(layout)?;
        let certificates = context::certificates(&peer.certificate)?;
        let has_own = |serials: &BTreeSet<Vec<u8>>| {
            certificates.first().is_some_and(|info| info.is_among(serials))
        };
        let is_revoked = has_own(&revoked);
        let mut id = None;
        if !is_revoked {
            check_records_can_be_fetched(&issuers, layout)?;
            id = self.own_id(config)?;
        }
        if let Some(id) = id {
            self.spare_this_successor(id, &issuers)?;
        }
        let mut plan = self.plan(id)?;
        if machine.is_managed() {
            plan.change("stop and disable etcd.service, its issuer and its backups");
        }
        plan.change("delete the keys of the member and of the CAs from this machine");
        if let Some(preview) = guard(&plan, &self.request.consent)? {
            return Ok(preview);
        }
        let mut report = Report::default();
        if is_revoked {
            report.warn(
                "this machine's certificates were revoked before, so it cannot read the \
                 member list; check on another member that `etcdctl member list` no longer shows \
                 this member",
            );
        } else {
            self.remove(id, &mut report)?;
            let left = context::block_on(EnrolClient::of(&issuers).leave(&peer))?;
            let listed = self.revoked_at(&issuers);
            // An issuer may revoke after its call has timed out, and the next one then refuses.
            if let Err(error) = left
                && !listed.as_ref().is_ok_and(has_own)
            {
                return Err(CommandError::Failed(format!(
                    "the member is removed, but its certificates may not have been revoked: \
                     {error}; run this command on another machine that has the CA keys, and then \
                     repeat it on this machine"
                )));
            }
            revoked = listed?;
        }
        let own = [Purpose::Client, Purpose::Server, Purpose::Peer]
            .map(|purpose| layout.pair(purpose, ADMIN));
        report_certificates(layout, &revoked, &mut report);
        if machine.is_managed() {
            systemctl::retire(&machine.installation)?;
            report.say("stopped   etcd.service, its issuer and its backups, and disabled them");
        } else {
            report.warn(
                "no service was stopped; stop `etcd` and `etcd cert serve` if they still run",
            );
        }
        // An issuer that still runs must finish its write first, or it would create the directory again.
        let _lock = Pki::lock(layout.clone(), unix_time());
        let keys = own.iter().flat_map(|files| [files.key.clone(), files.bundle()]);
        delete(
            [layout.ca_dir(), transition::directory(layout.dir())].into_iter().chain(keys),
            &mut report,
        )?;
        report.set("replace_cas", false.into());
        report.say(format!(
            "\nThe data stays in {}. Replace the CAs only if this machine had the CA keys and \
             someone else could obtain this machine's disk or a copy of the disk.",
            config.member.data_dir.display()
        ));
        Ok(report)
    }

    /// The serial numbers that these issuers have revoked. Fails unless one responds.
    fn revoked_at(&self, issuers: &IssuerAddress) -> Result<BTreeSet<Vec<u8>>, CommandError> {
        let poll =
            context::block_on(TrustUpdater::anonymous(&self.machine.layout).poll(issuers, 0))??;
        if poll.reached().is_empty() {
            let remedy = self.outage().unwrap_or_else(|| {
                "Start an issuer on another machine, or give another member the CA keys with a \
                 token that has --can-issue"
                    .to_owned()
            });
            return Err(CommandError::Failed(format!(
                "no issuer on another machine is responding. {remedy}"
            )));
        }
        Ok(poll.revoked_serials()?)
    }

    /// This machine's member by its peer URLs, since a successor may have its name.
    fn own_id(&self, config: &Config) -> Result<Option<u64>, CommandError> {
        let urls = &config.member.initial_advertise_peer_urls;
        let members = self.members_without(None)?;
        let own = members
            .iter()
            .find(|member| urls.iter().any(|url| member.peer_ur_ls.contains(&url.to_string())));
        let id = own.map(|member| member.id);
        match members.iter().find(|member| member.name == self.name && Some(member.id) != id) {
            Some(successor) => Err(CommandError::Failed(format!(
                "nothing was changed, because {}",
                shared_with(successor, self.name)
            ))),
            None => Ok(id),
        }
    }
}

fn other_issuers(layout: &Layout) -> Result<IssuerAddress, CommandError> {
    let issuers = if layout.has_ca() {
        OtherIssuers::read(layout)?
    } else {
        IssuerAddress::read(&layout.issuer())?.map(|known| known.issuers).unwrap_or_default()
    };
    Ok(IssuerAddress { issuers, root: context::pin(layout)?, generation: 0 })
}

/// Fails unless this machine's issuer responds where the `others` know it. They fetch its records
/// from there, and a certificate without a record cannot be revoked by its name.
fn check_records_can_be_fetched(
    others: &IssuerAddress,
    layout: &Layout,
) -> Result<(), CommandError> {
    if !layout.has_ca() || Pki::open(layout.clone(), unix_time()).is_err() {
        return Ok(());
    }
    // The issuer of a removed member serves no polls, and the others have stopped calling it.
    if context::removal(layout)?.is_some() {
        return Ok(());
    }
    let updater = TrustUpdater::anonymous(layout);
    let poll = context::block_on(updater.poll(others, 0))??;
    let announced =
        poll.reached().into_iter().flat_map(|(_, response)| parse_issuers(&response.issuers));
    let own = IssuerAddress {
        issuers: announced.filter(|url| !others.issuers.contains(url)).collect(),
        ..others.clone()
    };
    if context::block_on(updater.poll(&own, 0))??.reached().is_empty() {
        return Err(CommandError::Failed(format!(
            "nothing was changed, because this machine's issuer must first tell an issuer on \
             another machine which certificates it has signed; start etcd-issuer.service or `{} \
             --advertise URL`, and repeat the command after ten seconds",
            CertTask::Serve.command(layout.dir())
        )));
    }
    Ok(())
}

/// Fails if this user cannot see the CA directory, or if it holds keys that no other issuer has.
fn check_ca_keys_can_go(layout: &Layout) -> Result<(), CommandError> {
    let dir = layout.ca_dir();
    dir.try_exists().map_err(|source| CertError::Read { path: dir.clone(), source })?;
    let finish = CertTask::RotateCas(RotationStep::Finish).command(layout.dir());
    for (path, remedy) in [
        (layout.rotation_dir(), format!("run `{finish}`")),
        (layout.root_key(), "move it off this machine".to_owned()),
    ] {
        if path.exists() {
            return Err(CommandError::Failed(format!(
                "nothing was changed, because leaving would delete {}; {remedy}, and repeat the command",
                path.display()
            )));
        }
    }
    Ok(())
}

/// Says of each certificate here whether it is revoked. Those of clients may be in use elsewhere.
fn report_certificates(layout: &Layout, revoked: &BTreeSet<Vec<u8>>, report: &mut Report) {
    let mut left = Vec::new();
    for (_, files) in layout.leaves() {
        let Some(info) = certificates_in(&files.certificate).into_iter().next() else { continue };
        let serial = hex(&info.serial);
        let path = files.certificate.display();
        if info.is_among(revoked) {
            report.say(format!("revoked   {serial}  {path}"));
        } else {
            report.code = 1;
            left.push(serde_json::json!({ "serial": serial, "name": info.name() }));
            report.warn(format!(
                "{path} is not revoked; if nobody needs it, run on a machine that has the CA \
                 keys: {}",
                CertTask::Revoke { serial: &serial }.elsewhere(layout.dir())
            ));
        }
    }
    report.set("left", left.into());
}

fn delete(paths: impl Iterator<Item = PathBuf>, report: &mut Report) -> Result<(), CertError> {
    let mut deleted = Vec::new();
    for path in paths {
        if path.is_symlink() {
            report.code = 1;
            report.warn(format!(
                "{} is a link and was not deleted; delete the link and its \
                target by hand",
                path.display()
            ));
            continue;
        }
        let remove = if path.is_dir() { remove_tree } else { remove_file };
        if remove(&path)? {
            report.say(format!("deleted   {}", path.display()));
            deleted.push(path.display().to_string());
        }
    }
    report.set("deleted", deleted.into());
    Ok(())
}
