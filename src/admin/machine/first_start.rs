//! `etcd init --if-needed`, which the systemd unit runs before each start. It creates the
//! missing files that the server's settings name, and marks a new cluster as such.

use std::path::{Path, PathBuf};

use super::survey::{Sight, Survey};
use super::{Machine, new_cluster};
use crate::cert::context::{self, Context};
use crate::cert::copied_ca;
use crate::cert::machine_set::{Options, make};
use crate::error::CommandError;
use crate::report::Report;
use etcd_base::types::pki_files::DEFAULT_DIR;
use etcd_config::last_start::read_denial;
use etcd_config::{self as config, Config};
use etcd_config::{ClusterState, Service, Tls};
use etcd_installation::{Advice, CertTask, Lasting, lasting_files, own_unit, starts_server};
use etcd_pki::certs::Owner;
use etcd_pki::certs::{Layout, Pki};
use etcd_storage::datadir;

/// `flags` are the server's.
pub(crate) fn run(
    flags: Vec<String>,
    options: &Options,
    owner: Option<Owner>,
    context: &Context,
) -> Result<Report, CommandError> {
    let flags = Vec::from_iter(flags.into_iter().map(Into::into));
    let mut launch = config::Launch::new(&flags, context.env.iter().cloned());
    let has_flags = !flags.is_empty() || add_flags_of_own_unit(&mut launch);
    let mut report = Report::default();
    report.set("changed", false.into());
    let prepared = launch.load(datadir::contents).map_err(CommandError::Ended).and_then(|loaded| {
        if loaded.config.pki_dir.as_deref() == Some(DEFAULT_DIR.as_ref()) {
            let machine = Machine::starting(Layout::of(DEFAULT_DIR.as_ref()), launch.clone());
            Survey::take(&machine, &[], Sight::Sandbox, context)?.check_start()?;
        }
        prepare(&loaded.config, options, owner, context, &mut report)?;
        new_cluster::mark(&loaded.config, &mut report);
        Ok(())
    });
    let Err(error) = prepared else { return Ok(report) };
    let error = match own_unit().and_then(|unit| read_denial(&unit)) {
        Some(denial) => error.after(&format!("{denial} Preparing the start has failed with:")),
        None => error,
    };
    if has_flags {
        return Err(error);
    }
    report.warn(format!(
        "no certificates were created. The start continues, because the unit runs a script whose \
         flags are unknown and may avoid this error: {}",
        error.message()
    ));
    Ok(report)
}

/// `ExecStartPre=` gets the unit's variables, but not the flags of `ExecStart=`. False if the unit
/// has flags that cannot be known.
fn add_flags_of_own_unit(launch: &mut config::Launch) -> bool {
    let service = own_unit().and_then(|name| Service::find_unit(&name, None));
    let mut completed = launch.clone();
    let Some(Ok(unit)) = service.map(|service| service.complete(&mut completed)) else {
        return true;
    };
    let is_before_start =
        unit.directives.items(&["ExecStartPre"]).iter().any(|it| it == "--if-needed");
    if is_before_start && starts_server(&completed.args) {
        *launch = completed;
    }
    !is_before_start || unit.wrapper.is_none()
}

/// Makes the CA and the certificates if `config` needs files that are missing.
pub(crate) fn prepare(
    config: &Config,
    options: &Options,
    owner: Option<Owner>,
    context: &Context,
    report: &mut Report,
) -> Result<(), CommandError> {
    let Some(dir) = &config.pki_dir else { return Ok(()) };
    let layout = Layout::of(&context::absolute(&dir.display().to_string())?);
    let missing = missing(config, layout.dir());
    // Without CA keys nothing can be issued: this machine joined, or its files were copied here.
    // The server reports any missing file.
    let joined = layout.root().exists() && !layout.ca_dir().exists();
    if missing.is_empty() || joined {
        return Ok(());
    }
    // A CA in the unit's private /tmp would be a new one at every start.
    let lasting = lasting_files(config, Path::new(""));
    let of_dir = lasting.iter().find(|it| it.path == *dir);
    of_dir.map_or(Ok(()), Lasting::check).map_err(CommandError::Failed)?;
    let dir_name = layout.dir().display().to_string();
    // If each member created its own CA, the members could never trust each other.
    let cluster = &config.cluster;
    let is_alone = config::initial_members(&cluster.initial_cluster)
        .map_or(!cluster.initial_cluster.contains(','), |members| members.len() < 2);
    if !layout.has_ca() && (!is_alone || cluster.initial_cluster_state == ClusterState::Existing) {
        return Err(CommandError::Failed(format!(
            "{dir_name} has no certificates, and a CA is not created automatically because the \
             cluster has other members. Issue the certificates on the machine with the CA keys \
             (`etcd cert issue`, then copy nodes/NAME here), or run `{}`. If the cluster has no \
             CA yet, create the CA with `{}`",
            CertTask::Join.command(layout.dir()),
            CertTask::Init.command(layout.dir())
        )));
    }
    let may_write_cas = rustix::process::geteuid().is_root()
        || rustix::fs::access(layout.of_issuer().dir(), rustix::fs::Access::WRITE_OK).is_ok();
    if layout.is_separated() && !may_write_cas {
        let log = Advice::ReadPkiLog.command(&crate::machine::installation(&layout, context));
        let log = log.map_or_else(|| "its log".to_owned(), |command| format!("`{command}`"));
        let hint = format!("etcd-pki.service creates the certificates; see {log}");
        return Err(CommandError::Failed(format!("{dir_name} has no certificates: {hint}")));
    }
    let pki = Pki::create(layout, owner, context.now).map_err(|error| {
        CommandError::Failed(format!(
            "{error}; the directory must belong to the user that runs etcd; to fix the owner, \
                 run: install -d -o etcd -g etcd -m 0750 {dir_name}"
        ))
    })?;
    // The server could delete its revoked files, and have the next start make others.
    if pki.layout().is_separated() && pki.has_revocations()? {
        let file = missing.first().map(|path| path.display().to_string()).unwrap_or_default();
        let hint = format!(
            "the file is not recreated automatically, because certificates have been revoked and \
             a new certificate could restore revoked access; create the file with `{}`",
            CertTask::Init.command(pki.layout().dir())
        );
        return Err(CommandError::Failed(format!("{file} is missing; {hint}")));
    }
    let steps = make(&pki, config, options, false, report)?;
    copied_ca::note(&pki)?;
    report.steps(&steps);
    let admin = pki.layout().admin().certificate;
    report.say(format!(
        "\ncreated a CA and certificates for this machine, because none were configured; etcdctl \
         uses {}",
        admin.display()
    ));
    Ok(())
}

/// The files in `dir` that the server's TLS settings name and that do not exist.
fn missing(config: &Config, dir: &Path) -> Vec<PathBuf> {
    let files = [&config.client_tls, &config.peer_tls].into_iter().flat_map(Tls::files);
    files.filter(|file| file.starts_with(dir) && !file.exists()).cloned().collect()
}
