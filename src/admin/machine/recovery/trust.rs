//! What a recovery does to this machine's certificates and policy.

use std::collections::HashSet;

use serde_json::{Value, json};

use super::carried::Carried;
use super::new_machine::{NewMachine, read_root_key};
use super::request::Request;
use super::sources::Data;
use crate::cert::context::{self, Context};
use crate::cert::copied_ca;
use crate::cert::recovery::{read_trusted, set_certificates_aside};
use crate::error::CommandError;
use crate::machine::awaited_recovery::await_recovery;
use crate::machine::policy::Adoption;
use crate::machine::{Machine, master_key};
use crate::report::Report;
use etcd_base::types::certificate::is_identity_entry;
use etcd_command::guard::{Harm, Plan};
use etcd_config::policy::Item;
use etcd_config::{Config, Policy, awaited_recovery_file};
use etcd_installation::{Advice, CertTask, RotationStep};
use etcd_pki::certs::{
    Action, CertificateInfo, Layout, Pki, PublicTrust, Purpose, RevocationList, RootFit, RootKey,
    Side, Step, Vouched, certificates_in,
};

const UNRELATED_KEY: &str = "the key in --root-key has signed none of the backup's CAs, so \
     nothing was changed. Use the root.key of this cluster. If the CAs were replaced after the \
     backup, use a later backup, or add --trust with the certificate file of a client that has \
     renewed its certificate since then. If another cluster has written to the same archive, \
     select this cluster's history with --timeline";

pub(super) enum TrustPlan {
    Keep,
    /// The machine keeps its CAs, and gets these CRLs in PEM, which are ahead of its own.
    AddRevocations(String),
    /// The machine keeps CAs that are not those of the backup.
    KeepUnrelated,
    /// The machine has new CAs below the backup's root, which learn what the backup knows.
    Complete(Box<Vouched>),
    Restore(Box<Restoration>),
}

pub(super) struct Restoration {
    pub(super) new: NewMachine,
    root: RootKey,
    vouched: Vouched,
    policy: Option<Policy>,
    adoption: Adoption,
}

fn subjects(cas: &[CertificateInfo]) -> Vec<&str> {
    cas.iter().map(|ca| ca.subject.as_str()).collect()
}

fn is_awaiting(machine: &Machine) -> bool {
    awaited_recovery_file(&machine.layout.member_file()).exists()
}

/// A machine that is set up keeps its own settings, so `policy` may lose its encryption there.
fn loss_of_encryption(policy: &Policy, config: &Config) -> Option<String> {
    let fact = match policy.is_encrypted() {
        Some(false) => return None,
        Some(true) => "the backup's cluster encrypts its data at rest",
        None => "the backup's cluster may encrypt its data at rest (its settings are unreadable)",
    };
    config.encryption.key.is_none().then(|| {
        format!(
            "{fact}, and this member has no master key, so it would store the data in plaintext. \
             Put a master key into the member's settings, as operate/encryption.md in the manual \
             describes, and repeat the command. To store the data in plaintext, repeat it with \
             --accept-loss=encryption."
        )
    })
}

/// Those of the backup's `lists` that one of `cas` has signed, and that revoke more than `layout` does.
fn missing_lists(lists: &[RevocationList], cas: &[CertificateInfo], layout: &Layout) -> String {
    let known = layout.trust_state().revoked;
    let is_missing = |list: &&RevocationList| {
        cas.iter().any(|ca| list.is_signed_by(ca)) && !list.serials().is_subset(&known)
    };
    lists.iter().filter(is_missing).map(RevocationList::to_pem).collect()
}

fn loss_of_revocations(layout: &Layout) -> String {
    format!(
        "the backup's revocations are unreadable, so a revoked client that is not on this \
         machine's own revocation list would be accepted again. Use another backup. Otherwise, \
         repeat the command with --accept-loss=access, and then revoke each such client with `{}`.",
        CertTask::Revoke { serial: "NAME" }.command(layout.dir())
    )
}

fn warn_of_missing_audit_log(policy: &Policy, config: &Config) {
    let is_audited =
        |policy: &Policy| policy.get(Item::AuditOutput).is_some_and(|it| it != Policy::UNSET);
    if is_audited(policy) && !is_audited(&Policy::of_config(config)) {
        eprintln!(
            "warning: the backup's cluster had an audit log, and this member lacks the setting audit-log-output"
        );
    }
}

impl TrustPlan {
    /// For a machine that keeps its CAs and its `config`. Also returns the losses that result.
    pub(super) fn of_member(
        machine: &Machine,
        config: &Config,
        request: &Request,
        data: &Data,
        context: &Context,
    ) -> Result<(Self, Vec<(Harm, String)>), CommandError> {
        copied_ca::refuse(&machine.layout)?;
        let roots = certificates_in(&machine.layout.original_root());
        let root = roots.first().filter(|_| machine.layout.has_ca() && !machine.is_foreign);
        let saved = read_trusted(&request.trusted)?;
        let vouch = |trust: &PublicTrust| root.map(|root| Vouched::by(root, trust, &saved));
        let is_other =
            |trust: &PublicTrust| vouch(trust).is_some_and(|it| it.fit == RootFit::Unrelated);
        let Carried { trust, policy, lists } =
            Carried::read(&request.source, data, is_other, context);
        let mut losses = Plan::default();
        if let Some(policy) = &policy {
            warn_of_missing_audit_log(policy, config);
            if let Some(why) = loss_of_encryption(policy, config) {
                losses.harm(Harm::Encryption, why);
            }
        }
        let client_cas = certificates_in(&machine.layout.ca(Side::Client));
        let uses_own_cas = !machine.is_foreign && !client_cas.is_empty();
        if uses_own_cas && lists.is_none() {
            losses.harm(Harm::Access, loss_of_revocations(&machine.layout));
        }
        let missing = missing_lists(&lists.unwrap_or_default(), &client_cas, &machine.layout);
        let has_key = request.root_key.is_some();
        let plan = match vouch(&trust) {
            Some(it) if it.fit == RootFit::Unrelated && has_key => {
                return Err(CommandError::Failed(UNRELATED_KEY.to_owned()));
            }
            Some(it) if it.fit == RootFit::Unrelated && !is_awaiting(machine) => {
                Self::KeepUnrelated
            }
            Some(it) if has_key || is_awaiting(machine) => Self::Complete(Box::new(it)),
            _ if uses_own_cas && !missing.is_empty() => Self::AddRevocations(missing),
            _ => Self::Keep,
        };
        Ok((plan, losses.harms))
    }

    pub(super) fn of_new_machine(
        new: NewMachine,
        machine: &Machine,
        request: &Request,
        data: &Data,
        context: &Context,
    ) -> Result<Self, CommandError> {
        let saved = read_trusted(&request.trusted)?;
        let vouch = |trust: &PublicTrust| {
            let root = RootKey::new(read_root_key(&new.root_key)?, &trust.roots, context.now)?;
            Ok::<_, CommandError>((Vouched::by(&root.certificate, trust, &saved), root))
        };
        let is_other =
            |trust: &PublicTrust| vouch(trust).is_ok_and(|(it, _)| it.fit == RootFit::Unrelated);
        let Carried { trust, policy, .. } = Carried::read(&request.source, data, is_other, context);
        let (vouched, root) = vouch(&trust)?;
        if vouched.fit == RootFit::Unrelated {
            return Err(CommandError::Failed(UNRELATED_KEY.to_owned()));
        }
        if let Some(why) = root.certificate.invalid_at(context.seconds()) {
            return Err(CommandError::Failed(format!(
                "the backup's root certificate is not valid: {why}. Correct the clock, or create \
                 new CAs with `{}` and leave --root-key out",
                CertTask::InitAtAddress.command(machine.layout.dir())
            )));
        }
        let mut adoption = Adoption::of(&policy.clone().unwrap_or_default(), machine)?;
        if let Some(key) = &new.master_key {
            adoption.set_master_key(key.clone());
        }
        Ok(Self::Restore(Box::new(Restoration { new, root, vouched, policy, adoption })))
    }

    pub(super) fn restoration(&self) -> Option<&Restoration> {
        if let Self::Restore(restoration) = self { Some(restoration) } else { None }
    }

    /// What is changed beside the store, and what that costs.
    pub(super) fn plan(&self, machine: &Machine) -> Plan {
        let mut plan = Plan::default();
        match self {
            Self::Keep => {}
            Self::AddRevocations(_) => {
                plan.change("add the revocations from the backup that this machine lacks");
            }
            Self::KeepUnrelated => plan.change(
                "keep this machine's CAs, which differ from the CAs in the backup. If all \
                 machines were lost, stop here and add --root-key, or every client needs a new \
                 certificate",
            ),
            Self::Complete(vouched) if vouched.fit == RootFit::Unrelated => plan.change(
                "keep this machine's CAs, although their root CA has signed none of the backup's \
                 CAs. This is expected if the CAs were replaced after the backup. Otherwise, stop \
                 here and add --root-key with this cluster's key",
            ),
            Self::Complete(_) => plan.change(
                "keep this machine's CAs, name and address, and add the revocations from the \
                 backup, and the host names that all its server certificates share",
            ),
            Self::Restore(restoration) => {
                restoration.list_changes(machine, &mut plan);
                restoration.list_losses(machine, &mut plan);
            }
        }
        plan
    }

    /// The member must be stopped. Until its store is replaced, it refuses to start, and the next
    /// run does all of this again.
    pub(super) fn apply(
        &self,
        machine: &mut Machine,
        context: &Context,
        report: &mut Report,
    ) -> Result<(), CommandError> {
        match self {
            Self::Keep | Self::KeepUnrelated => Ok(()),
            Self::AddRevocations(lists) => {
                machine.layout.merge_lists(Side::Client, lists)?;
                Ok(())
            }
            Self::Complete(vouched) => {
                let pki = Pki::open(machine.layout.clone(), context.now)?;
                pki.complete_from_backup(vouched)?;
                if is_awaiting(machine) {
                    pki.retire_lost_machines()?;
                }
                renew_server(&pki, vouched)
            }
            Self::Restore(restoration) => restoration.apply(machine, context, report),
        }
    }
}

/// Gives the server the shared names and the cross-signatures before its first client comes.
fn renew_server(pki: &Pki, vouched: &Vouched) -> Result<(), CommandError> {
    let files = pki.layout().pair(Purpose::Server, "");
    let names = pki.server_names()?;
    pki.layout().note_shared_names(&names)?;
    if files.certificate.exists()
        && !(vouched.shared_names.is_empty() && vouched.succession.is_empty())
    {
        pki.renew(&files, &names.wanted().hosts, None)?;
    }
    Ok(())
}

impl Restoration {
    fn list_changes(&self, machine: &Machine, plan: &mut Plan) {
        let Vouched { client_cas, revoked, shared_names, .. } = &self.vouched;
        let dir = machine.layout.dir().display();
        if machine.layout.root().exists() {
            plan.change(format!(
                "move the existing CAs and certificates in {dir} out of the way, \
                without deleting them"
            ));
        }
        plan.change(format!(
            "create issuing CAs under {:?}, this machine's certificates, and {}",
            self.root.certificate.subject,
            machine.file.display()
        ));
        for ca in subjects(client_cas) {
            plan.change(format!(
                "accept client certificates from {ca:?}, except the admin certificates of the \
                 lost machines"
            ));
        }
        if let Some(revoked) = revoked {
            let count = revoked.iter().filter(|it| !is_identity_entry(&it.serial)).count();
            plan.change(format!("keep the revocations recorded in the backup: {count}"));
        }
        if !shared_names.is_empty() {
            plan.change(format!("keep the shared names {}", shared_names.join(", ")));
        }
        self.adoption.plan(plan);
    }

    fn list_losses(&self, machine: &Machine, plan: &mut Plan) {
        let Vouched { fit, client_cas, refused_cas, revoked, .. } = &self.vouched;
        if *fit == RootFit::Replaced {
            let why = "the root CA of --root-key was replaced before the backup, so clients that \
                 trust only the newer root CA would reject this member until they get this \
                 machine's ca.crt. Use the root.key that was saved after the replacement";
            plan.harm(Harm::Access, why);
        }
        for ca in subjects(refused_cas) {
            let why = format!(
                "the key in --root-key has not signed the backup's CA {ca:?}, so that CA's \
                 clients would be rejected. To keep those clients, add --trust with your own copy \
                 of the CA certificate, or with a client's certificate file"
            );
            plan.harm(Harm::Access, why);
        }
        if client_cas.is_empty() {
            let why = "the backup contains no CA signed by this root key, so every client would \
                       need a new certificate. Add --trust with the saved client-ca.crt and \
                       client.crl";
            plan.harm(Harm::Access, why);
        } else if revoked.is_none() {
            let why = "the backup contains no revocation list of its CA, so revoked clients \
                       would be accepted again. Add --trust with the saved client.crl";
            plan.harm(Harm::Access, why);
        }
        if let Some(policy) = &self.policy
            && self.new.config.encryption.key.is_none()
        {
            master_key::require(
                policy,
                "the backup does not record the encryption setting",
                machine,
                plan,
            );
        }
    }

    fn apply(
        &self,
        machine: &mut Machine,
        context: &Context,
        report: &mut Report,
    ) -> Result<(), CommandError> {
        let layout = machine.layout.clone();
        context::make_dir(&layout, layout.dir())?;
        await_recovery(machine, true)?;
        let mut steps = Vec::from_iter(set_certificates_aside(&layout, context)?);
        let (pki, made) =
            Pki::recover_from_backup(&layout, &self.root, &self.vouched, context.now)?;
        steps.extend(made.into_iter().map(|step| Step { action: Action::Made, ..step }));
        steps.extend(self.new.set_up(&pki, machine, context, report)?);
        renew_server(&pki, &self.vouched)?;
        drop(pki);
        steps.extend(self.adoption.write(machine, report).map_err(|error| {
            let CommandError::Failed(error) = error else { return error };
            CommandError::Failed(format!(
                "the CAs were created, but the data was not recovered, because the cluster \
                 settings from the backup cannot be saved ({error}); correct that, and repeat \
                 the command"
            ))
        })?);
        let mut seen = HashSet::new();
        steps.retain(|step| seen.insert(step.path.clone()));
        report.steps(&steps);
        for name in &self.vouched.uncertified_names {
            report.warn(format!(
                "the backup lists a host name to include in every server certificate, but \
                 {name:?} was not restored, because no certificate in the backup contains that \
                 name; if the name is yours, run: {}",
                CertTask::AddSharedName.command(layout.dir())
            ));
        }
        Ok(())
    }

    pub(super) fn json(&self) -> Value {
        json!({
            "root": self.root.certificate.subject,
            "client_cas": subjects(&self.vouched.client_cas),
            "revocations": self.vouched.revoked.as_ref().map(Vec::len),
            "shared_names": self.vouched.shared_names,
        })
    }
}

/// What is left to do after a [`Restoration`].
pub(super) fn advice(machine: &Machine) -> Vec<String> {
    let dir = machine.layout.dir();
    let issuer = Advice::StartIssuer { listen: None }.instruction(&machine.installation);
    let mut advice = Vec::from_iter((!machine.is_service).then_some(issuer));
    advice.extend([
        "remove the root key from this machine".to_owned(),
        format!(
            "for each client that was revoked after the backup:\n{}",
            CertTask::Revoke { serial: "NAME" }.command(dir)
        ),
        format!(
            "if a lost member had no name, its admin client certificate is still accepted; to \
             revoke that certificate, pass a copy of its file to:\n\
             {}",
            CertTask::Revoke { serial: "FILE" }.command(dir)
        ),
        format!(
            "on each client that can no longer reach a certificate issuer to renew its \
             certificate:\n\
             {}",
            CertTask::RenewAtNewIssuer { applications: false }.line_elsewhere(dir)
        ),
        format!(
            "or, for applications that have joined with --owner:\n{}",
            CertTask::RenewAtNewIssuer { applications: true }.without_dir()
        ),
        format!(
            "if the lost disks may be accessible to someone else, replace the CAs:\n{}",
            CertTask::RotateCas(RotationStep::Start).command(dir)
        ),
    ]);
    advice
}
