//! `archive configure`: shows or changes the settings that an archive keeps.

use super::flags::{
    ARCHIVE, ENCRYPT_TO, KEEP_FOR, KEEP_SNAPSHOTS, failed, keep, offline, recipients, store,
};
use crate::commands::command;
use etcd_archive::ArchiveError;
use etcd_archive::names::Heartbeat;
use etcd_archive::settings::{Keep, Settings};
use etcd_base::args::{Parsed, flags};
use etcd_command::failure::Failure;
use etcd_command::output::show;
use etcd_command::{Arguments, Command};

flags! { FLAGS + [ARCHIVE, ENCRYPT_TO, KEEP_FOR, KEEP_SNAPSHOTS];
    CLUSTER_ID: String = "cluster-id", "assign the archive to the cluster with this hexadecimal ID";
    NO_ENCRYPTION: bool = "no-encryption", "stop requiring encryption, so that agents without \
        --encrypt-to can write plaintext";
}

pub(crate) static COMMAND: Command = Command {
    flags: FLAGS,
    arguments: Arguments::None,
    run: Some(|_, parsed, environment| offline(environment, configure(parsed))),
    description: "An archive stores its encryption settings, retention settings and cluster ID.\n\
                  Every agent and command obeys these settings. This command applies the given\n\
                  flags and prints the settings. An agent that starts with --keep-for or\n\
                  --keep-snapshots overwrites the stored values. After --no-encryption, an agent\n\
                  with --encrypt-to or an encrypted member turns encryption back on.",
    example: "archive configure --archive /backup/etcd --keep-for 90d",
    ..command("archive configure", "[flags]", "Shows or changes an archive's settings")
};

async fn configure(parsed: &Parsed) -> Result<(), Failure> {
    let values = &parsed.values;
    let keep = keep(values)?;
    let recipients = recipients(values)?;
    let is_plain = values.get(&NO_ENCRYPTION);
    if is_plain && !recipients.is_empty() {
        return Err(Failure::bad_args("give --encrypt-to or --no-encryption, not both"));
    }
    let cluster = values.given(&CLUSTER_ID).map(|text| {
        u64::from_str_radix(text, 16).map_err(|_| {
            Failure::bad_args(format!("--cluster-id: {text:?} is not a hexadecimal ID"))
        })
    });
    let cluster = cluster.transpose()?;
    let sets_keys = is_plain || !recipients.is_empty();
    let changes = sets_keys || cluster.is_some() || keep != Keep::default();
    let store = store(values)?;
    let mut settings = match Settings::read(&store).await {
        Err(ArchiveError::Damaged { .. }) if changes => Settings::infer(&store).await,
        read => read,
    }
    .map_err(failed)?;
    settings.set_retention(keep);
    if sets_keys {
        settings.set_keys(&recipients);
    }
    if let Some(id) = cluster {
        settings.set_cluster(id);
    }
    if changes {
        settings.write(&store).await.map_err(failed)?;
    }
    if is_plain && let Ok(Some(Heartbeat { agent, released: false, .. })) = store.heartbeat().await
    {
        eprintln!(
            "warning: the archive agent {agent:?} may still be running; if that agent \
             encrypts, it will turn encryption on again"
        );
    }
    show(format!("The archive is {settings}\n").as_bytes())
}
