//! `etcd cert init --if-needed`, which the systemd unit runs before each start. It creates the
//! missing files that the server's settings name, and changes nothing else.

use std::path::{Path, PathBuf};

use super::{Args, CommandError, Config, Context, FIRST_CLIENT, Report, config, context};
use crate::certs::{Layout, Lifetimes, Pki, Purpose};
use crate::cli::cert::command::PKI_DIR;
use crate::config::{ClusterState, Tls};

pub(in crate::cli::cert) fn run(args: &Args, context: &Context) -> Result<Report, CommandError> {
    let mut flags: Vec<_> = args.rest.iter().map(Into::into).collect();
    flags.extend(args.get(&PKI_DIR).map(|dir| format!("--pki-dir={dir}").into()));
    let loaded = config::load(&flags, context.env.iter().cloned()).map_err(CommandError::Ended)?;
    let config = loaded.config;
    let mut report = Report::default();
    report.set("changed", false.into());
    let Some(dir) = &config.pki_dir else { return Ok(report) };
    let layout = Layout::of(&context::absolute(&dir.display().to_string())?);
    let missing = missing(&config, layout.dir());
    // Without CA keys nothing can be issued: this machine joined, or its files were copied here.
    // The server reports any missing file.
    let joined = layout.root().exists() && !layout.ca_dir().exists();
    if missing.is_empty() || joined {
        return Ok(report);
    }
    let dir_name = layout.dir().display().to_string();
    // If each member created its own CA, the members could never trust each other.
    let cluster = &config.cluster;
    let is_alone = config::initial_members(&cluster.initial_cluster)
        .map_or(!cluster.initial_cluster.contains(','), |members| members.len() < 2);
    if !is_alone || cluster.initial_cluster_state == ClusterState::Existing {
        return Err(CommandError::Failed(format!(
            "this member has others, and {dir_name} has no certificates of their CA: make them \
             where that is (`etcd cert issue`, then copy nodes/NAME here), or run `etcd cert join TOKEN`; \
             where there is none yet, `etcd cert init` makes one"
        )));
    }
    let pki = Pki::create(layout, context::owner(args.get(&super::OWNER))?, context.now).map_err(
        |error| {
            CommandError::Failed(format!(
                "{error}; the directory has to belong to the user of the service: \
             install -d -o etcd -g etcd -m 0750 {dir_name}"
            ))
        },
    )?;
    let steps = super::make(&pki, &config, args, Lifetimes::default(), &mut report)?;
    report.steps(&steps);
    let admin = pki.layout().pair(Purpose::Client, FIRST_CLIENT).certificate;
    report.say(format!(
        "\nmade a CA and certificates for this machine, as nothing named any; etcdctl uses {}",
        admin.display()
    ));
    Ok(report)
}

/// The files in `dir` that the server's TLS settings name and that do not exist.
fn missing(config: &Config, dir: &Path) -> Vec<PathBuf> {
    let files = [&config.client_tls, &config.peer_tls].into_iter().flat_map(Tls::files);
    files.filter(|file| file.starts_with(dir) && !file.exists()).cloned().collect()
}
