//! `etcd cert recover`: makes this machine an issuer from the saved root key.

use crate::cert::context::{self, Context};
use crate::cert::recovery::{has_other_members, read_trusted, set_certificates_aside};
use crate::cert::renewal::renew_expired;
use crate::cert::revocation::merge_revocations;
use crate::commands::args::Args;
use crate::commands::handler::{command, perform};
use crate::error::CommandError;
use crate::machine::Machine;
use crate::machine::awaited_recovery::await_recovery;
use crate::machine::systemctl;
use crate::report::Report;
use etcd_base::args::{Flag, flags};
use etcd_cluster::renewal::TrustUpdater;
use etcd_command::Command;
use etcd_installation::{Advice, CertTask};
use etcd_pki::certs::{
    Key, Layout, Pki, Purpose, RevocationList, SavedTrust, Side, Step, certificates_in, write_all,
};
use etcd_pki::issuer::{IssuerAddress, PORT};
use etcd_storage::StorageError;
use etcd_storage::datadir::StoppedMember;

pub(crate) const TRUST: Flag<Vec<String>> = Flag::new(
    "trust",
    "Keep trusting the old issuing CAs and revocation lists in these files. Pass the saved\n    \
     client-ca.crt and client.crl, or a client's certificate.",
)
.placeholder("FILE,…");
pub(crate) const ISSUER: Flag<Vec<String>> = Flag::new(
    "issuer",
    "URLs at which this machine's server reaches the new issuer. Default: this machine.",
)
.placeholder("URL,…");

flags! { FLAGS + [TRUST, ISSUER];
    FORCE: bool = "force",
        "Move aside the CAs and certificates that etcd.service created when it first started here.";
}

pub(crate) static COMMAND: Command = Command {
    description: "\
Use this when every machine with the CA keys is lost. The command creates new issuing CAs under
the same root, and starts the packaged issuer. The old CAs stay trusted, so clients keep their
certificates and ca.crt, and the other members find the new issuer by themselves. The root key is
only read.

The records of the old CAs are lost: `etcd cert list` lacks a certificate until it has been renewed.

If no member is left, `etcd recover BACKUP --root-key FILE` does everything. To recover step by
step instead, run this command with --trust, and then `etcd init` and `etcd recover`.",
    example: "cert recover /mnt/safe/root.key",
    flags: FLAGS,
    run: Some(|_, parsed, env| perform(run, parsed, env)),
    ..command(
        "cert recover",
        "ROOT-KEY [flags]",
        "Creates new issuing CAs from the root key after all issuers are lost",
    )
};

fn run(args: &Args, context: &Context) -> Result<Report, CommandError> {
    let [path] = args.rest.as_slice() else {
        return Err(CommandError::Usage(
            "specify the saved root key: etcd cert recover ROOT-KEY".to_owned(),
        ));
    };
    let key = Key::read(path.as_ref())?;
    let key = key.ok_or_else(|| CommandError::Failed(format!("{path}: there is no such file")))?;
    args.restore_package_directories()?;
    let layout = args.layout()?;
    let SavedTrust { certificates: more, lists } = read_trusted(&args.list(&TRUST))?;
    let issuers = context::issuers(args.list(&ISSUER), format!("https://127.0.0.1:{PORT}"))?;
    let aside = if args.on(&FORCE) { set_own_cas_aside(&layout, context)? } else { None };
    if layout.has_ca() {
        let dir = layout.ca_dir();
        return Err(CommandError::Failed(format!(
            "{} holds CA keys; if they are outdated or belong to another CA, move the directory \
             away and repeat the command. On a new machine, --force moves the existing CA keys \
             and certificates away for you",
            dir.display()
        )));
    }
    let known = IssuerAddress::read(&layout.issuer())?;
    if let Some(known) = &known {
        let poll = context::block_on(TrustUpdater::anonymous(&layout).poll(known, 0))??;
        if let Some((url, _)) = poll.reached().first() {
            return Err(CommandError::Failed(format!(
                "the issuer at {url} is running, so nothing needs recovering; to give this \
                 machine the CA keys too, run {} on the issuer's machine, and then `{}` on this \
                 machine",
                CertTask::ADD_ISSUER.elsewhere(layout.dir()),
                CertTask::Join.command(layout.dir())
            )));
        }
    }
    let machine = Machine::find(layout.clone(), None, context)?;
    let is_new_machine = !layout.pair(Purpose::Peer, "").certificate.exists();
    let generation = known.map_or(0, |known| known.generation);
    let (pki, mut steps) = Pki::recover(&layout, key, &more, &lists, generation, context.now)?;
    let address = IssuerAddress {
        issuers,
        root: context::pin(&layout)?,
        generation: pki.trusted()?.generation,
    };
    write_all(&[address.file(&layout.issuer(), pki.owner())])?;
    if is_new_machine {
        await_recovery(&machine, args.on(&FORCE))?;
    }
    let shared_names = pki.server_names()?.wanted().hosts;
    merge_revocations(&pki, machine.config().ok().as_ref())?;
    let mut report = Report::default();
    steps.extend(renew_expired(&pki, &mut report));
    drop(pki);
    steps.extend(aside);
    report.steps(&steps);
    let dir = layout.dir();
    let mut next = vec![format!("remove {path} from this machine")];
    if is_new_machine {
        warn_of_gaps(&layout, &lists, &mut report);
        next.push(format!(
            "create this machine's certificates: {}",
            CertTask::InitAtAddress.command(dir)
        ));
        next.push(format!(
            "restore the data and start the member: {}",
            CertTask::RecoverBackup.command(dir)
        ));
    } else if machine.is_managed() && systemctl::is_active() {
        systemctl::restart_issuer()?;
        report.say("\netcd-issuer.service runs.");
    } else if machine.is_service {
        let restart = Advice::Restart.instruction(&machine.installation);
        next.push(format!("to start the member and its issuer, {restart}"));
    } else {
        next.push(Advice::StartIssuer { listen: None }.instruction(&machine.installation));
    }
    next.extend([
        format!("give another member the CA keys too: {}", CertTask::ADD_ISSUER.command(dir)),
        format!(
            "on each client that renews its own certificate: {}",
            CertTask::RenewAtNewIssuer { applications: false }.line_elsewhere(dir)
        ),
        format!(
            "on each machine with applications that have joined with --owner: {}",
            CertTask::RenewAtNewIssuer { applications: true }.without_dir()
        ),
    ]);
    if shared_names.is_empty() {
        next.push(format!(
            "if the cluster has a load balancer, add its host name again: {}",
            CertTask::AddSharedName.command(dir)
        ));
    } else {
        report.say(format!("The shared names stay: {}", shared_names.join(", ")));
    }
    report.next(&next);
    Ok(report)
}

/// Says what a machine without the old files cannot know of the old CAs.
fn warn_of_gaps(layout: &Layout, lists: &[RevocationList], report: &mut Report) {
    let cas = certificates_in(&layout.ca(Side::Client));
    if cas.len() < 2 {
        report.warn(
            "no client CA from before the recovery is trusted, so clients need new certificates; \
             to keep the existing client certificates valid, repeat the command with --force and \
             --trust client-ca.crt or a client's certificate",
        );
    } else if !lists.iter().any(|list| cas.iter().any(|ca| list.is_signed_by(ca))) {
        report.warn(
            "the files given with --trust include no revocation list (client.crl) from before \
             the recovery, so clients that were revoked are accepted again until their \
             certificates expire; revoke each of those clients again with `etcd cert revoke \
             NAME`",
        );
    }
}

/// Takes the CAs and certificates of a machine out of use that no other member depends on.
fn set_own_cas_aside(layout: &Layout, context: &Context) -> Result<Option<Step>, CommandError> {
    if has_other_members(layout) {
        return Err(CommandError::Failed(
            "--force is for a new machine, and this machine's cluster has other members; leave \
             --force out"
                .to_owned(),
        ));
    }
    let machine = Machine::find(layout.clone(), None, context)?;
    let config = machine.config()?;
    if let Err(StorageError::Locked { .. }) = StoppedMember::open(&config.member.data_dir, None) {
        let stop = Advice::Stop.command(&machine.installation).map(|it| format!(" ({it})"));
        return Err(CommandError::Failed(format!(
            "this machine's member runs with the CAs that --force would replace; if no client \
             depends on those CAs, stop the member{}, and repeat the command",
            stop.unwrap_or_default()
        )));
    }
    set_certificates_aside(layout, context)
}
