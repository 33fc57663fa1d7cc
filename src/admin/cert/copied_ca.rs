//! Recognises CAs that the service's first start has made on another machine, as in a machine image.
//! Every clone of the image has their keys, so no cluster may begin with them.
//!
//! Only the machine ID counts, so a new host name or address changes nothing.

use std::path::PathBuf;

use serde::{Deserialize, Serialize};

use super::config_file;
use crate::error::CommandError;
use etcd_base::types::hash::sha256;
use etcd_base::types::hex::hex;
use etcd_base::types::shell::shell_path;
use etcd_config::MemberFile;
use etcd_installation::CertTask;
use etcd_pki::certs::{
    ADMIN, Files, Layout, Lifetimes, Pki, Purpose, Step, certificates_in, read_json, remove_file,
    write_json,
};
use etcd_pki::issuer::Tokens;

#[derive(Debug, PartialEq, Eq, Serialize, Deserialize)]
#[serde(rename_all = "kebab-case")]
enum Origin {
    /// With a hash of the machine's ID, which machine-id(5) asks not to store as it is.
    FirstStart(String),
    /// An operator has made these CAs those of a cluster, whose disks may then move to other machines.
    Adopted,
}

impl Origin {
    fn here() -> Self {
        let id = std::fs::read_to_string("/etc/machine-id").unwrap_or_default();
        Self::FirstStart(hex(&sha256(format!("etcd {}", id.trim()).as_bytes())))
    }

    fn write(&self, pki: &Pki) -> Result<(), CommandError> {
        Ok(write_json(&file(pki.layout()), self, pki.ca_owner())?)
    }
}

fn file(layout: &Layout) -> PathBuf {
    layout.ca_dir().join("origin.json")
}

pub fn is_copied(layout: &Layout) -> bool {
    let origin = read_json::<Origin>(&file(layout)).ok().flatten();
    origin.is_some_and(|origin| origin != Origin::Adopted && origin != Origin::here())
}

/// Notes at a start of the service whose the CAs are, unless that is known.
pub(crate) fn note(pki: &Pki) -> Result<(), CommandError> {
    let layout = pki.layout();
    if file(layout).exists() {
        return Ok(());
    }
    let member = MemberFile::read(&layout.member_file()).ok().flatten();
    let is_of_cluster = member.is_some_and(|file| file.others().next().is_some())
        || config_file::is_written_beside(layout)
        || !Tokens::beside(&layout.ca_dir()).all()?.is_empty();
    if is_of_cluster { Origin::Adopted } else { Origin::here() }.write(pki)
}

/// Fails if the CAs are a copy. Otherwise they are a cluster's from now on.
pub(crate) fn adopt(pki: &Pki) -> Result<(), CommandError> {
    refuse(pki.layout())?;
    if file(pki.layout()).exists() { Origin::Adopted.write(pki) } else { Ok(()) }
}

/// For CAs that have just been replaced.
pub(crate) fn forget(pki: &Pki) -> Result<(), CommandError> {
    Ok(remove_file(&file(pki.layout())).map(drop)?)
}

pub(crate) fn refuse(layout: &Layout) -> Result<(), CommandError> {
    if !is_copied(layout) {
        return Ok(());
    }
    Err(CommandError::Failed(format!(
        "the CAs in {} were created when etcd first started on another machine, so every clone of \
         that machine or its image has their keys. To create new CAs, run `{}`, restart etcd, and \
         give its clients new certificates. If this is the same machine with a new machine ID, and no \
         copy of it exists, run `rm {}` instead",
        layout.dir().display(),
        CertTask::ReplaceCas.command(layout.dir()),
        shell_path(&file(layout))
    )))
}

/// Whether the CAs are a copy that has signed only for this member, so that no client depends on them.
pub(crate) fn is_replaceable(pki: &Pki) -> Result<bool, CommandError> {
    if !is_copied(pki.layout()) {
        return Ok(false);
    }
    let own =
        own_files(pki.layout()).map(|files| certificates_in(&files.certificate).into_iter().next());
    let mut issued = pki.issued()?;
    issued.retain(|info| !info.is_of_issuer());
    let count = issued.len();
    Ok(pki.renewals_of(&Vec::from_iter(own.into_iter().flatten()), issued)?.len() == count)
}

/// Makes new CAs, and deletes the member's certificates, which the caller makes anew.
pub(crate) fn replace(pki: &Pki, lives: Lifetimes) -> Result<Vec<Step>, CommandError> {
    let steps = pki.ensure_cas(lives.ca, true)?;
    for files in own_files(pki.layout()) {
        remove_file(&files.certificate)?;
        remove_file(&files.key)?;
    }
    remove_file(&pki.layout().issuer())?;
    forget(pki)?;
    Ok(steps)
}

pub(crate) const REPLACED: &str = "The CAs were replaced, because they had been created when etcd first started \
     on another machine, and every clone of that machine has their keys.";

fn own_files(layout: &Layout) -> [Files; 3] {
    [Purpose::Server, Purpose::Peer, Purpose::Client].map(|purpose| layout.pair(purpose, ADMIN))
}
