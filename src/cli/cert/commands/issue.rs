//! `etcd cert issue`: a certificate for another machine or another client.

use std::path::Path;

use crate::certs::{Action, Files, Layout, Leaf, Pki, Purpose, Step, check_name, write_all};
use crate::cli::cert::args::Words;
use crate::cli::cert::command::{Command, FORCE, SAN, TTL, flag, switch};
use crate::cli::cert::context::{self, Context, dir_flag};
use crate::cli::cert::report::{Refusal, Report};
use crate::cli::cert::server_config::client_urls;
use crate::enrol::Known;
use crate::types::hex::hex;

pub(in crate::cli::cert) const COMMAND: Command = Command {
    name: "issue",
    words: " server|peer|client NAME",
    about: "Issues a certificate to another machine or client",
    text: "\
A client's goes to clients/NAME.crt and .key; NAME is its common name, which is the user etcd takes
it for. What another machine needs goes to nodes/NAME: its contents are what that machine has in
/etc/etcd/pki, the authorities' certificates included, and none of their keys. Such a certificate is
valid for NAME, for localhost, 127.0.0.1 and ::1, and for what --san says: a member's must name the
addresses it reaches the others from.",
    example: "  etcd cert issue server db2 --san db2.example.org,10.0.0.6
  etcd cert issue peer db2 --san db2.example.org,10.0.0.6
  etcd cert issue client backup --ttl 30d",
    flags: &[
        SAN,
        TTL,
        flag("out", "DIR", "Write into this directory."),
        flag("bundle", "pem", "Also write certificate, issuer and key into one .pem file."),
        flag("issuer", "URL,…", "Where that machine renews it: `etcd cert serve`."),
        switch(
            "no-common-name",
            "For a client that logs in by password: the Go etcd refuses JSON requests with a common\n    \
             name, and `etcd grpc-proxy` must have none.",
        ),
        FORCE,
    ],
    takes_server_flags: false,
    run,
};

pub(in crate::cli::cert) fn run(words: &Words, context: &Context) -> Result<Report, Refusal> {
    let [kind, name] = words.rest.as_slice() else {
        let hint = "say for what and for whom: etcd cert issue server|peer|client NAME";
        return Err(Refusal::Misuse(hint.to_owned()));
    };
    let purpose = context::purpose(kind)?;
    check_name(name)?;
    let bundle = match words.get("bundle") {
        None => false,
        Some("pem") => true,
        Some(other) => {
            return Err(Refusal::Misuse(format!("--bundle is pem, not {other:?}")));
        }
    };
    let pki = Pki::open(context::layout(words)?, context.now)?;
    let (leaf, issuer) = (leaf(&pki, purpose, name, words)?, issuer(&pki, purpose, words)?);
    let place = place(&pki, purpose, name, words)?;
    let force = words.on("force");
    // The authorities first: in a directory of another authority nothing is to be left behind.
    let mut steps = match &place.trust {
        Some(trust) => pki.copy_trust(trust, purpose, force)?,
        None => Vec::new(),
    };
    steps.extend(pki.ensure_leaf(&place.files, &leaf, force)?);
    if let (Some(issuer), Some(trust)) = (&issuer, &place.trust) {
        steps.push(write_issuer(&pki, issuer, trust)?);
    }
    if bundle {
        steps.push(pki.bundle(&place.files, force)?);
    }
    let mut report = Report::default();
    report.steps(&steps);
    say_names(&place.files, &leaf, &mut report)?;
    report.next(&next(&pki, &place, purpose, name));
    Ok(report)
}

fn leaf(pki: &Pki, purpose: Purpose, name: &str, words: &Words) -> Result<Leaf, Refusal> {
    let mut leaf = Leaf {
        common_name: name.to_owned(),
        hosts: hosts(purpose, name, context::sans(words)?),
        purpose,
        validity: pki.validity(context::leaf_life(words)?),
    };
    if words.on("no-common-name") {
        if purpose != Purpose::Client || !name.is_ascii() {
            let hint = "--no-common-name is for a client whose name is ASCII";
            return Err(Refusal::Misuse(hint.to_owned()));
        }
        // As the first host the name survives renewals, and `revoke NAME` finds it.
        leaf.hosts.insert(0, std::mem::take(&mut leaf.common_name));
    }
    Ok(leaf)
}

/// What `--issuer` says, if it is given.
fn issuer(pki: &Pki, purpose: Purpose, words: &Words) -> Result<Option<Known>, Refusal> {
    let Some(given) = words.get("issuer") else { return Ok(None) };
    if purpose == Purpose::Client {
        let hint = "--issuer is for servers and members; a client that renews by itself joins with a \
                    token: etcd cert token create --role client --name NAME";
        return Err(Refusal::Misuse(hint.to_owned()));
    }
    let (issuers, root) = (context::issuers(words, given.to_owned())?, context::pin(pki.layout())?);
    Ok(Some(Known { issuers, root, generation: pki.trusted()?.generation }))
}

fn write_issuer(pki: &Pki, issuer: &Known, to: &Layout) -> Result<Step, Refusal> {
    let path = to.issuer();
    let action = match Known::read(&path) {
        Ok(None) => Action::Made,
        Ok(Some(there)) if there == *issuer => Action::Kept,
        _ => Action::Replaced,
    };
    write_all(&[issuer.file(&path, pki.owner())])?;
    Ok(Step { path, action, what: "where certificates are renewed".to_owned() })
}

/// Where a certificate goes, and where the authorities' certificates go beside it.
struct Place {
    files: Files,
    trust: Option<Layout>,
}

fn place(pki: &Pki, purpose: Purpose, name: &str, words: &Words) -> Result<Place, Refusal> {
    let own = pki.layout();
    let out = words.get("out").map(context::absolute).transpose()?;
    let dir = match (&out, purpose) {
        (None, Purpose::Client) => {
            return Ok(Place { files: own.pair(purpose, name), trust: None });
        }
        (None, _) => own.nodes_dir().join(name),
        (Some(out), _) => out.clone(),
    };
    if out.is_none() {
        pki.make_dir(&own.nodes_dir())?;
    }
    let trust = own.in_dir(&dir);
    let files = match purpose {
        Purpose::Client => trust.files(name),
        _ => trust.pair(purpose, name),
    };
    Ok(Place { files, trust: Some(trust) })
}

/// A machine answers to its name and to the local names; a client has no host names.
pub(in crate::cli::cert) fn hosts(purpose: Purpose, name: &str, more: Vec<String>) -> Vec<String> {
    if purpose == Purpose::Client {
        return more;
    }
    let mut hosts = ["localhost", "127.0.0.1", "::1"].map(str::to_owned).to_vec();
    if name.chars().all(|letter| letter.is_ascii_alphanumeric() || matches!(letter, '-' | '.')) {
        hosts.push(name.to_owned());
    }
    for host in more {
        if !hosts.contains(&host) {
            hosts.push(host);
        }
    }
    hosts
}

/// What the certificate is valid for; one that was kept may lack what was asked for.
fn say_names(files: &Files, leaf: &Leaf, report: &mut Report) -> Result<(), Refusal> {
    let facts = context::certificates(&files.certificate)?;
    let Some(facts) = facts.first() else { return Ok(()) };
    report.set("names", facts.hosts.clone().into());
    report.set("serial", hex(&facts.serial).into());
    report.set("not_after", facts.not_after.into());
    if !facts.hosts.is_empty() {
        report.say(format!("\nvalid for {}", facts.hosts.join(", ")));
    }
    report.say(format!("valid until {}", context::moment(facts.not_after)));
    if facts.common_name.is_empty() != leaf.common_name.is_empty() {
        let (path, name) = (files.certificate.display(), &facts.common_name);
        report
            .warn(format!("{path} was kept with the common name {name:?}; --force makes it anew"));
    }
    let missing: Vec<&str> =
        leaf.hosts.iter().filter(|host| !facts.is_for(host)).map(String::as_str).collect();
    if !missing.is_empty() {
        report.warn(format!(
            "{} was kept and is not valid for {}; --force makes it anew",
            files.certificate.display(),
            missing.join(", ")
        ));
    }
    Ok(())
}

fn next(pki: &Pki, place: &Place, purpose: Purpose, name: &str) -> Vec<String> {
    let show = |path: &Path| path.display().to_string();
    let (certificate, key) = (show(&place.files.certificate), show(&place.files.key));
    match (purpose, &place.trust) {
        (Purpose::Client, trust) => {
            let root = trust.as_ref().unwrap_or(pki.layout()).root();
            vec![format!(
                "use it:\netcdctl --endpoints {} --cacert {} --cert {certificate} --key {key} get foo",
                client_urls(pki.layout()),
                show(&root)
            )]
        }
        (_, Some(trust)) => {
            let other = if purpose == Purpose::Server { "peer" } else { "server" };
            let dir = show(trust.dir());
            vec![
                format!("copy the contents of {dir} to /etc/etcd/pki of that machine"),
                format!(
                    "a member needs both kinds; the other one: etcd cert issue {other} {name}{}",
                    dir_flag(pki.layout())
                ),
            ]
        }
        (_, None) => Vec::new(),
    }
}
