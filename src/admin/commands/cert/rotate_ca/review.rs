//! Shows the certificates that new CAs renew, and holds `start` to the list that was reviewed.

use super::describe;
use crate::cert::role;
use crate::error::CommandError;
use crate::report::Report;
use etcd_base::types::hash::sha256;
use etcd_base::types::hex::hex;
use etcd_pki::certs::{CertificateInfo, Phase, Pki};

fn digest(list: &[CertificateInfo]) -> String {
    let all: Vec<u8> = list.iter().flat_map(|info| &info.der).copied().collect();
    hex(&sha256(&all))
}

fn text(list: &[CertificateInfo]) -> String {
    let line = |info: &CertificateInfo| {
        let kind = match (info.serves, info.connects) {
            (true, true) => "member",
            (true, false) => "server",
            (false, _) => "client",
        };
        let hosts = info.real_hosts();
        let hosts = if hosts.is_empty() { String::new() } else { format!(", for {hosts:?}") };
        format!("\n  {} {}{hosts}", role::cell(kind, info), describe(info))
    };
    let lines: String = list.iter().map(line).collect();
    format!(
        "The new CAs will renew these {} certificates; revoke any that you do not recognise \
         (`etcd cert list` shows who owns each certificate):{lines}",
        list.len()
    )
}

fn set_json(list: &[CertificateInfo], report: &mut Report) {
    report.set("renewable", list.iter().map(|info| hex(&info.serial)).collect());
    report.set("renewable_sha256", digest(list).into());
}

/// `start` is the command that begins the rotation.
pub(super) fn show(pki: &Pki, start: &str, report: &mut Report) -> Result<(), CommandError> {
    let list = pki.renewable()?;
    report.say(format!("\n{}", text(&list)));
    set_json(&list, report);
    if matches!(pki.trusted()?.phase, Phase::Settled | Phase::Trusting) {
        report.say(format!(
            "\nTo replace the CAs only if this list is unchanged:\n  \
             {start} --reviewed {}",
            digest(&list)
        ));
    }
    Ok(())
}

/// Prints the list and lets the new CAs sign, unless its digest differs from `reviewed`.
pub(super) fn approve(
    pki: &Pki,
    reviewed: Option<&str>,
    status_command: &str,
    report: &mut Report,
) -> Result<(), CommandError> {
    let list = pki.renewable()?;
    if reviewed.is_some_and(|reviewed| reviewed != digest(&list)) {
        return Err(CommandError::Failed(format!(
            "the certificates to renew have changed since they were reviewed, so the old CAs \
             still sign all certificates; review the certificates again: {status_command}"
        )));
    }
    eprintln!("{}", text(&list));
    set_json(&list, report);
    pki.sign_with_new(&list)?;
    Ok(())
}
