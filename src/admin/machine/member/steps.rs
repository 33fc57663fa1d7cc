//! Carries out the steps of `etcd join` and `etcd rejoin`.

use super::Member;
use super::certificates::request_admin;
use crate::error::CommandError;
use crate::machine::enrolment::{Enrolment, NewKeys};
use crate::machine::plan::Facts;
use crate::machine::plan::facts::Enrolled;
use crate::machine::plan::member::Way;
use crate::machine::plan::step::MemberStep;
use crate::machine::request::Action as Command;
use crate::machine::run::examined;
use crate::machine::settings::{INITIAL_CLUSTER, INITIAL_STATE, NAME, STANDBY};
use crate::machine::survey::Root;
use crate::machine::systemctl;
use crate::machine::voters::member_file;
use etcd_base::types::url::Url;
use etcd_cluster::startup::{self, Identity};
use etcd_pki::certs::{Action, remove_file};
use etcd_pki::issuer::{self, Token};
use etcd_proto::enrol::Applicant;

impl Member<'_> {
    pub(crate) fn perform(
        &mut self,
        step: &MemberStep,
        facts: &mut Facts,
    ) -> Result<(), CommandError> {
        let token = examined(self.request.token.as_ref());
        match step {
            MemberStep::Redeem => self.redeem(facts)?,
            MemberStep::Register(admission) => self.register(token?, *admission, facts)?,
            MemberStep::SetFileAside(_) => self.machine.set_file_aside(self.context)?,
            MemberStep::RequireStop => {
                super::repair::lock(&self.wanted()?)
                    .map_or(Ok(()), |it| Err(CommandError::Failed(it)))?;
            }
            MemberStep::SetStoreAside => self.set_store_aside()?,
            MemberStep::WriteSettings(_) => self.write_settings()?,
            MemberStep::WriteJoiningSettings(_) => {
                let layout = &self.machine.layout;
                crate::cert::context::make_dir(layout, layout.dir())?;
                self.settings.set(INITIAL_STATE, "existing");
                self.write_settings()?;
            }
            MemberStep::GiveUpCa => self.give_up_ca()?,
            MemberStep::InstallCertificates => self.install_certificates(token?)?,
            MemberStep::RenewCertificates(_) => drop(self.renew_locally(false)?),
            MemberStep::CreateDirectories(dirs) => {
                self.machine.installation.create_directories(dirs).map_err(CommandError::Failed)?;
            }
            MemberStep::ForgetOwnCluster => {
                // The settings could name any file, so only one that reads as a member file is removed.
                let wanted = self.wanted()?;
                if let Some(file) = member_file(&wanted).and(wanted.member.member_file) {
                    remove_file(&file)?;
                }
            }
            MemberStep::Repair { repair, was_active, .. } => self.repair(repair, *was_active)?,
            MemberStep::CallTheRoll => self.call_the_roll()?,
            MemberStep::Bootstrap => self.bootstrap()?,
            MemberStep::RestartIssuer => systemctl::restart_issuer()?,
            MemberStep::Start { .. } => systemctl::start()?,
            MemberStep::AwaitVoter => {
                self.lines.push(systemctl::await_voter(self.timeout())?);
                if self.request.force {
                    systemctl::start_backup();
                }
            }
            MemberStep::AwaitWithoutQuorum => self.report_unchecked_start()?,
            MemberStep::FinishJoin => examined(self.enrolment.as_ref())?.finish()?,
            MemberStep::DeleteLeftovers(files) => {
                files.iter().try_for_each(|file| remove_file(file).map(drop))?;
            }
            MemberStep::FinishPrepared => self.finish_prepared(token?)?,
        }
        Ok(())
    }

    /// Has the certificates signed, and gives the settings what the issuer says of the cluster.
    fn redeem(&mut self, facts: &mut Facts) -> Result<(), CommandError> {
        let request = self.request;
        let token = examined(request.token.as_ref())?;
        let store = self.store();
        let applicant = self.applicant(token, store, facts)?;
        let enrolment = Enrolment::request(
            token,
            &self.machine.layout,
            &self.requested_hosts(token)?,
            NewKeys { force: request.force, key_type: request.key_type },
            Some(&applicant),
            request.timeout,
            self.context,
        )?;
        let members = &enrolment.enrolled.members;
        let namesakes = || members.iter().filter(|one| one.name == token.name);
        let is_listed = |store: Identity| namesakes().any(|one| one.id == store.member.0);
        let enrolled = Enrolled {
            leaves_ca: enrolment.leaves_ca,
            is_stranger: store.is_some_and(|store| !members.is_empty() && !is_listed(store)),
            was_here: namesakes().any(|one| one.peer_urls == applicant.peer_urls),
        };
        let way = Way::of(request, facts, examined(facts.answers.installed.as_ref())?, enrolled);
        self.list_members(
            members.clone(),
            &enrolment.enrolled.issuers,
            applicant.peer_urls,
            way.leaves,
        );
        // A standby that only needs new certificates stays one.
        if token.standby || (way.begins_anew && self.present.cluster.standby) {
            self.settings.set(STANDBY, token.standby.to_string());
        }
        if !way.repairs {
            self.settings.set(INITIAL_STATE, "existing");
        }
        (self.enrolment, self.way) = (Some(enrolment), Some(way));
        facts.answers.enrolled = Some(enrolled);
        Ok(())
    }

    /// What the issuer needs to know of this machine, to refuse it before the token is spent.
    fn applicant(
        &self,
        token: &Token,
        store: Option<Identity>,
        facts: &Facts,
    ) -> Result<Applicant, CommandError> {
        let wanted = self.wanted()?;
        let texts = |urls: &[Url]| urls.iter().map(ToString::to_string).collect();
        let may_replace = self.request.action == Command::Rejoin;
        let has_no_other_ca = Root::of(token, &self.machine.layout).has_no_other_ca();
        let accepts_plaintext = facts.accepted.contains(&etcd_command::guard::Harm::Encryption);
        Ok(Applicant {
            peer_urls: texts(&wanted.member.initial_advertise_peer_urls),
            client_urls: texts(&wanted.member.advertise_client_urls),
            member_id: store.map_or(0, |store| store.member.0),
            registers: !may_replace && (store.is_none() || self.request.force),
            replaces: may_replace,
            lacks_master_key: !accepts_plaintext && wanted.encryption.key.is_none(),
            has_old_ways: Some(has_no_other_ca && self.present.is_in_transition()),
        })
    }

    fn install_certificates(&mut self, token: &Token) -> Result<(), CommandError> {
        let enrolment = examined(self.enrolment.as_ref())?;
        for name in enrolment.lost_names(&self.request.certificates.sans) {
            self.report.warn(format!(
                "the new certificates are not valid for {name:?}; if clients use that name, see \
                 `etcd cert names --help`"
            ));
        }
        self.files.extend(enrolment.install(self.context)?);
        let issuers = enrolment.issuers()?;
        let layout = &self.machine.layout;
        self.files.extend(request_admin(
            layout,
            &token.name,
            &issuers,
            self.context,
            &mut self.report,
        )?);
        Ok(())
    }

    fn set_store_aside(&self) -> Result<(), CommandError> {
        let aside =
            if self.machine.is_set_up() { startup::set_aside(&self.present)? } else { None };
        if let Some(path) = aside {
            // The command may still fail, and would not print its report.
            eprintln!("this machine's previous etcd data is kept in {}", path.display());
        }
        Ok(())
    }

    fn write_settings(&mut self) -> Result<(), CommandError> {
        if let Some(adoption) = self.adoption.take() {
            self.files.extend(adoption.write_backups(&self.machine, &mut self.report)?);
        }
        for file in self.machine.write(&self.settings, "join", self.request.force)? {
            match self.files.iter_mut().find(|known| known.path == file.path) {
                Some(known) if known.action == Action::Kept => *known = file,
                Some(_) => {}
                None => self.files.push(file),
            }
        }
        Ok(())
    }

    /// Puts the present members into `initial-cluster`. If they are unknown and none is configured,
    /// the issuers' hosts stand in, since those are usually members.
    fn list_members(
        &mut self,
        mut members: Vec<issuer::Member>,
        issuers: &[Url],
        own_urls: Vec<String>,
        leaves: bool,
    ) {
        let name = self.settings.get(NAME).unwrap_or_default().to_owned();
        if members.is_empty() && (leaves || !self.machine.has_file()) {
            let port =
                own_urls.first().and_then(|url| Url::parse(url).ok()?.port()).unwrap_or_default();
            for (id, issuer) in (1..).zip(issuers) {
                let peer_urls = vec![Url::https(issuer.host(), port).to_string()];
                if members.iter().all(|one| one.peer_urls != peer_urls) {
                    members.push(issuer::Member { id, name: String::new(), peer_urls });
                }
            }
        }
        members.retain(|one| one.name != name && one.peer_urls != own_urls);
        if !members.is_empty() {
            members.push(issuer::Member { id: 0, name: name.clone(), peer_urls: own_urls });
            self.join_through(&members, &name);
        }
    }

    /// Puts `members` into `initial-cluster`, where the ID 0 stands for this member.
    pub(super) fn join_through(&mut self, members: &[issuer::Member], name: &str) {
        self.settings.set(INITIAL_CLUSTER, issuer::initial_cluster(members, 0, name));
        self.settings.set(INITIAL_STATE, "existing");
        if self.present.is_in_transition() {
            self.settings = self.settings.clone().secured();
        }
    }
}
