//! `etcd cert list`: shows all valid certificates, whichever issuer has signed them.

use std::collections::{HashMap, HashSet};

use serde_json::json;

use crate::cert::context::{self, Context, timestamp};
use crate::cert::role;
use crate::commands::args::Args;
use crate::commands::handler::{command, perform};
use crate::error::CommandError;
use crate::report::Report;
use etcd_base::types::go_formats::escape;
use etcd_base::types::hex::hex;
use etcd_command::Command;
use etcd_pki::certs::{CertError, CertificateInfo, Pki, Purpose, issuer_mark, member_mark};

pub(crate) static COMMAND: Command = Command {
    description: "\
Lists every certificate that members accept, or only the certificates that `etcd cert revoke
NAME` would revoke. Run it on a machine that has the CA keys; the command first asks the other
certificate issuers (`etcd cert serve`) which certificates they have signed. A certificate that
was renewed stays valid until it expires. The exit code is 1 if the list may be incomplete.",
    example: "cert list
cert list db2 --output json",
    run: Some(|_, parsed, env| perform(run, parsed, env)),
    ..command("cert list", "[NAME] [flags]", "Lists all valid certificates and their owners")
};

fn run(args: &Args, context: &Context) -> Result<Report, CommandError> {
    if let Some(word) = args.rest.get(1) {
        return Err(CommandError::Usage(format!("unexpected argument {word:?}")));
    }
    let layout = args.layout()?;
    let unreached = context::sync_issuers(&layout)?.unreached;
    let pki = Pki::open(layout, context.now)?;
    let issued = pki.issued()?;
    let holders = holders(&pki, &issued)?;
    let renewed =
        issued.iter().map(|info| pki.predecessor(info)).collect::<Result<HashSet<_>, _>>()?;
    let holder = |info: &CertificateInfo| {
        holders.get(&info.holder()).map_or(info.name(), String::as_str).to_owned()
    };
    let mut valid = pki.valid()?;
    let held = pki.held(|info| args.rest.iter().all(|name| info.is_held_by(name)))?;
    let held: HashSet<Vec<u8>> = held.into_iter().map(|info| info.serial).collect();
    valid.retain(|(info, _)| held.contains(&info.serial));
    valid.sort_by_cached_key(|(info, purpose)| {
        (holder(info), kind(*purpose), info.name().to_owned())
    });
    let mut lines =
        vec![["SERIAL", "HOLDER", "ROLE", "NAME", "EXPIRES", "STATE", "SANS"].map(str::to_owned)];
    let mut entries = Vec::new();
    for (info, purpose) in &valid {
        let serial = hex(&info.serial);
        let state = if renewed.contains(&serial) { "renewed" } else { "valid" };
        let sans = info.real_hosts();
        let cells: [&str; 7] = [
            &serial,
            &holder(info),
            &role::cell(kind(*purpose), info),
            info.name(),
            &timestamp(info.not_after),
            state,
            &sans.join(","),
        ];
        lines.push(cells.map(|cell| escape(cell.as_bytes())));
        entries.push(json!({
            "serial": serial,
            "holder": holder(info),
            "role": kind(*purpose),
            "client_role": info.client_role(),
            "name": info.name(),
            "not_after": info.not_after,
            "state": state,
            "sans": sans,
        }));
    }
    let mut report = Report::default();
    report.columns(&lines);
    report.set("certificates", entries.into());
    for (url, error) in unreached {
        report.code = 1;
        report.warn(format!(
            "the list may be incomplete: the issuer at {url} is unreachable ({error})"
        ));
    }
    for gap in pki.gaps()? {
        report.code = 1;
        report.warn(format!("the list may be incomplete until the CAs have been replaced: {gap}"));
    }
    report.set("complete", (report.code == 0).into());
    Ok(report)
}

const fn kind(purpose: Purpose) -> &'static str {
    match purpose {
        Purpose::Server => "server",
        Purpose::Peer => "peer",
        Purpose::Client => "client",
    }
}

/// The names of the machines, by their marks and those of their issuers.
fn holders(pki: &Pki, issued: &[CertificateInfo]) -> Result<HashMap<String, String>, CertError> {
    let peers = issued.iter().filter(|info| Purpose::stated_in(info) == Purpose::Peer);
    let own = pki.machine_name()?.map(|name| (member_mark(&name), name));
    let all = peers.map(|peer| (peer.holder(), peer.name().to_owned())).chain(own);
    Ok(all.flat_map(|(mark, name)| [(issuer_mark(&mark), name.clone()), (mark, name)]).collect())
}
