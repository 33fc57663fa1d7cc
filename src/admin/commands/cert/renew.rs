//! `etcd cert renew`: renews the certificates that are due.

use serde_json::json;

use crate::cert::context::{self, Context, short_duration};
use crate::cert::gitignore;
use crate::commands::applications::{APPLICATIONS_DIR, registry};
use crate::commands::args::Args;
use crate::commands::flags::{KEY_TYPE, PKI_DIR};
use crate::commands::handler::{command, perform};
use crate::error::CommandError;
use crate::machine::{applications, service};
use crate::report::Report;
use etcd_base::args::flags;
use etcd_base::types::clock::unix_time;
use etcd_base::types::hash::sha256;
use etcd_cluster::renewal::{Outcome, Poll, Renewal, Signer, TrustUpdater};
use etcd_command::Command;
use etcd_installation::{CertTask, RotationStep};
use etcd_pki::certs::{
    Action, Cas, CertError, CertificateInfo, Chains, Files, Layout, Pki, ServerNames, Step,
    TrustState, Wanted, certificates_in,
};
use etcd_pki::issuer::{IssuerAddress, IssuerError, parse_issuers};

flags! { FLAGS + [APPLICATIONS_DIR, KEY_TYPE];
    APPLICATIONS: bool = "applications",
        "Renew the application certificates from `etcd join --owner`, and run their --on-renew \
         commands.";
    ALL: bool = "all", "Check all certificates, as when no name is given.";
    SAN: Vec<String> = "san", "Add these host names or addresses, and renew now.", placeholder("NAME,…");
    TTL: String = "ttl",
        "Validity of the new certificate. Default: the same as the old certificate.",
        placeholder("90d");
    FORCE: bool = "force", "Renew now, even if the certificate is not due for renewal.";
    IF_NEEDED: bool = "if-needed",
        "Do nothing if the certificate directory is not managed by `etcd cert` (it has no CA and \
         no issuer.json). The directory is --pki-dir, by default that of etcd.service. The \
         renewal timer uses this flag.";
    ISSUER: Vec<String> = "issuer",
        "Use these issuer URLs from now on, instead of the URLs in issuer.json.",
        placeholder("URL,…");
}

pub(crate) static COMMAND: Command = Command {
    description: "\
A renewal keeps the names, purpose, key type and length of validity, and creates a new key. With
--key-type, a certificate whose key is of the other type is renewed now. Without a name all
certificates of the directory are checked; a name is `server`, `peer`, a client's name, or a
node's name. A running server rereads the new files by itself; clients usually must be reloaded.
The command suits a daily timer, because it skips certificates that are not due. Revoked
certificates are renewed only with --force.

On a machine without CA keys an issuer named in issuer.json renews the certificates and updates
the trusted CAs. This is how clients that joined stay valid. The exit code is 1 if the issuer
refuses a renewal.",
    example: "cert renew
cert renew server --san db1.example.org
cert renew admin --key-type rsa",
    flags: FLAGS,
    run: Some(|_, parsed, env| perform(run, parsed, env)),
    ..command(
        "cert renew",
        "[NAME…|--all] [flags]",
        "Renews certificates that have passed two thirds of their validity",
    )
};

pub(crate) fn run(args: &Args, context: &Context) -> Result<Report, CommandError> {
    if args.on(&APPLICATIONS) {
        args.warn_of(&[*SAN, *TTL, *KEY_TYPE, *IF_NEEDED], "with --applications");
        let issuers = args.list(&ISSUER);
        return applications::renew_all(&registry(args)?, &args.rest, args.on(&FORCE), &issuers);
    }
    args.warn_of(&[*APPLICATIONS_DIR], "without --applications");
    if !args.on(&IF_NEEDED) {
        return renew(&args.own_layout(context)?, args, context);
    }
    let layout = timers_layout(args, context)?;
    layout.check_readable()?;
    if layout.has_ca() || layout.issuer().is_file() {
        return renew(&layout, args, context);
    }
    let mut report = Report::default();
    report.set("changed", false.into());
    Ok(report)
}

/// The timer's unit does not have the member's flags, drop-ins and YAML file.
fn timers_layout(args: &Args, context: &Context) -> Result<Layout, CommandError> {
    let named = args.service_layout(context)?;
    if args.is_given(&PKI_DIR) || !context::is_default_dir(&named) {
        return Ok(named);
    }
    let of_member = service(context).ok().flatten().and_then(|member| member.pki_dir());
    Ok(of_member.map_or(named, |dir| Layout::of(&dir)))
}

fn renew(layout: &Layout, args: &Args, context: &Context) -> Result<Report, CommandError> {
    let more = args.sans(&SAN)?;
    let life = args.ttl(&TTL)?;
    let leaves = selected(layout, args)?;
    if !leaves.is_empty() {
        gitignore::cover_pki(layout);
    }
    let removal = context::removal(layout)?;
    let pki = Pki::open(layout.clone(), context.now);
    let can_sign = layout.has_ca()
        && removal.is_none()
        && !pki.as_ref().is_err_and(CertError::is_out_of_service);
    if !can_sign && let Some(mut known) = IssuerAddress::read(&layout.issuer())? {
        drop(pki);
        if args.is_given(&ISSUER.spec) {
            known.issuers = context::issuers(args.list(&ISSUER), String::new())?;
            known = pinned_to_reached_root(layout, known)?;
        }
        if life.is_some() || !more.is_empty() {
            return Err(CommandError::Usage(format!(
                "a renewal through the issuer cannot change a certificate's names or validity \
                 period; --san and --ttl work only on a machine with the CA keys; to change a \
                 member's address, run `{}`",
                CertTask::Rejoin { force: false }.command(layout.dir())
            )));
        }
        return by_issuer(layout, known, leaves, args, context);
    }
    if let Some(removed) = removal {
        return Err(CommandError::Failed(removed.to_string()));
    }
    if args.is_given(&ISSUER.spec) {
        return Err(CommandError::Usage(
            "--issuer is for a machine that has joined with a token and has no CA keys; leave \
             --issuer out here"
                .to_owned(),
        ));
    }
    let mut pki = pki?;
    pki.set_key_type(args.key_type()?);
    locally(&pki, leaves, args, context)
}

/// A cluster that was recovered with the key from before a rotation lacks the pinned root. An issuer
/// that the operator names may therefore have any root of `ca.crt`.
fn pinned_to_reached_root(
    layout: &Layout,
    known: IssuerAddress,
) -> Result<IssuerAddress, CommandError> {
    let pins = certificates_in(&layout.root()).into_iter().map(|root| sha256(&root.spki));
    let others: Vec<Vec<u8>> = pins.filter(|pin| *pin != known.root).collect();
    if others.is_empty() {
        return Ok(known);
    }
    for root in std::iter::once(known.root.clone()).chain(others) {
        let address = IssuerAddress { root, ..known.clone() };
        let poll = context::block_on(TrustUpdater::anonymous(layout).poll(&address, 0))??;
        if !poll.reached().is_empty() {
            return Ok(address);
        }
    }
    Ok(known)
}

/// Renewal beside the CA keys.
fn locally(
    pki: &Pki,
    leaves: Vec<(String, Files)>,
    args: &Args,
    context: &Context,
) -> Result<Report, CommandError> {
    let more = args.sans(&SAN)?;
    let life = args.ttl(&TTL)?;
    let force = args.on(&FORCE) || !more.is_empty();
    let names = pki.server_names()?;
    if let Some(host) = more.iter().find(|host| names.wanted().drops(host)) {
        return Err(CommandError::Failed(format!(
            "{host} was removed from the host names shared by all server certificates, so \
             members omit it from their certificates; add it again with `{}`",
            CertTask::AddSharedName.command(pki.layout().dir())
        )));
    }
    let chains = Chains::from_pem(&pki.tails()?);
    let signer = Signer::Local { pki, life };
    let renewal = Renewal { signer, trust: pki.trust_state()?, now: context.now, force };
    let mut results = Results::default();
    for (stem, files) in leaves {
        let wanted = wanted(&stem, more.clone(), &names, chains.clone());
        let is_live = |info: &CertificateInfo| {
            pki.purpose(info).is_ok_and(|purpose| purpose.is_some())
                && !info.is_among(&renewal.trust.revoked)
        };
        if !results.ensure(&renewal, stem, &files, &wanted, args)?
            && certificates_in(&files.certificate).first().is_some_and(is_live)
        {
            results.report.code = 1;
        }
    }
    pki.compact_records()?;
    Ok(results.finish(pki.layout()))
}

/// Renewal on a machine without CA keys: updates the trusted CAs from the issuer, then has it renew
/// what is due.
fn by_issuer(
    layout: &Layout,
    known: IssuerAddress,
    leaves: Vec<(String, Files)>,
    args: &Args,
    context: &Context,
) -> Result<Report, CommandError> {
    let mut results = Results::default();
    let (poll, action) = update_trust(layout, &known)?;
    let what = "root CA certificate, which clients trust".to_owned();
    results.steps.push(Step { path: layout.root(), action, what });
    let known = IssuerAddress::read(&layout.issuer())?.unwrap_or(known);
    let trust = TrustState { cas: Cas::Any, revoked: poll.revoked_serials()? };
    let signer = Signer::Remote { address: &known, key_type: args.key_type()? };
    let mut renewal = Renewal { signer, trust, now: context.now, force: args.on(&FORCE) };
    for (stem, files) in leaves {
        renewal.trust.cas = match poll.trust().filter(|_| stem.starts_with("clients/")) {
            Some(trust) => {
                let cas = CertificateInfo::from_pem("the CA of clients", &trust.client_authority)?;
                Cas::Only(cas.into_iter().take(1).collect())
            }
            None => layout.current_cas(),
        };
        let wanted = wanted(&stem, Vec::new(), &poll.server_names(), poll.chains());
        if !results.ensure(&renewal, stem, &files, &wanted, args)? {
            results.report.code = 1;
        }
    }
    Ok(results.finish(layout))
}

/// Installs the trusted CAs of the issuers. Those that they name are polled as well, since new CAs
/// are known to one alone.
fn update_trust(layout: &Layout, known: &IssuerAddress) -> Result<(Poll, Action), CommandError> {
    // Poll as if no trusted CAs were known (version 0), so that the issuers send them all: a client
    // machine has no local file that says which CA currently signs certificates.
    let updater = TrustUpdater::anonymous(layout);
    let mut poll = context::block_on(updater.poll(known, 0))??;
    let named: Vec<String> =
        poll.reached().iter().flat_map(|(_, response)| response.issuers.clone()).collect();
    let mut others = IssuerAddress { issuers: parse_issuers(&named), ..known.clone() };
    others.issuers.retain(|url| !known.issuers.contains(url));
    let more = context::block_on(updater.poll(&others, 0))??.responses;
    poll.responses.extend(more.into_iter().filter(|(_, response)| response.is_ok()));
    let now = unix_time().as_secs().cast_signed();
    let has_expired = certificates_in(&layout.root())
        .iter()
        .map(|root| root.not_after)
        .max()
        .is_some_and(|end| end < now);
    match poll.install(layout) {
        Err(IssuerError::Unreachable(_)) if has_expired => Err(CommandError::Failed(format!(
            "the root CA in {} has expired, so no certificate can be renewed. Unless that is done, \
             replace the CAs with {} on the machine that has the root key. Then this machine needs a \
             new token: a member for `etcd rejoin`, and a client for `etcd join`",
            layout.root().display(),
            CertTask::RotateCas(RotationStep::Start).elsewhere(layout.dir())
        ))),
        Err(error @ IssuerError::Unreachable(_)) => Err(CommandError::Failed(format!(
            "{error}. Start an issuer, or specify another with --issuer URL"
        ))),
        installed => Ok((poll, if installed? { Action::Replaced } else { Action::Kept })),
    }
}

/// A server's certificate also gets the cluster's names. Only a running member drops a removed one,
/// since it knows its URLs.
fn wanted(stem: &str, mut hosts: Vec<String>, names: &ServerNames, chains: Chains) -> Wanted {
    if stem.ends_with("server") && !stem.starts_with("clients/") {
        names.add_to(&mut hosts);
    }
    Wanted { chains, ..Wanted::hosts(hosts) }
}

/// What became of each certificate.
#[derive(Default)]
struct Results {
    report: Report,
    steps: Vec<Step>,
    skipped: Vec<String>,
}

impl Results {
    /// Returns whether the certificate is good now. Unless it was named, a failure that concerns
    /// only this one does not stop the renewal of the others.
    fn ensure(
        &mut self,
        renewal: &Renewal<'_>,
        stem: String,
        files: &Files,
        wanted: &Wanted,
        args: &Args,
    ) -> Result<bool, CommandError> {
        let path = files.certificate.clone();
        let failure = match context::block_on(renewal.ensure(files, wanted))? {
            Ok(Outcome::Kept { until }) => {
                let left = short_duration(until - renewal.now.as_secs().cast_signed());
                self.steps.push(Step {
                    path,
                    action: Action::Kept,
                    what: format!("to be renewed in {left}"),
                });
                return Ok(true);
            }
            Ok(Outcome::Replaced { steps, .. }) => {
                self.steps.extend(steps);
                return Ok(true);
            }
            Err(IssuerError::Certs(error @ CertError::Content { .. })) => error.to_string(),
            Err(error @ (IssuerError::Refused(_) | IssuerError::Certs(CertError::Read { .. }))) => {
                self.report.code = 1;
                format!("{}: {error}", path.display())
            }
            Err(error) => return Err(error.into()),
        };
        if !args.rest.is_empty() {
            return Err(CommandError::Failed(failure));
        }
        self.report.warn(failure);
        self.skipped.push(stem);
        Ok(false)
    }

    fn finish(self, layout: &Layout) -> Report {
        let Self { mut report, steps, skipped } = self;
        report.steps(&steps);
        report.set("skipped", json!(skipped));
        let changed = || steps.iter().filter(|step| step.action != Action::Kept);
        if changed().next().is_some() {
            let mut next = Vec::new();
            if !skipped.is_empty() {
                let names = skipped.join(", ");
                next.push(format!("not renewed: {names}; the warnings say why, and what to do"));
            }
            next.extend(reload_advice(layout, &steps));
            let nodes = layout.nodes_dir();
            if changed().any(|step| step.path.starts_with(&nodes)) {
                next.push(format!(
                    "copy the changed files below {} to their machines",
                    nodes.display()
                ));
            }
            if next.is_empty() {
                next.push(
                    "nothing to do here: a running server reloads the new files automatically"
                        .to_owned(),
                );
            }
            report.next(&next);
        } else if skipped.is_empty() {
            report.say("\nNothing is due for renewal; --force renews anyway.");
        }
        report
    }
}

/// `None` if no client's certificate was renewed.
fn reload_advice(layout: &Layout, steps: &[Step]) -> Option<String> {
    let changed = steps.iter().filter(|step| step.action != Action::Kept);
    let renewed = changed.filter(|step| step.path.starts_with(layout.clients_dir()));
    let renewed = renewed.filter(|step| step.path.extension().is_some_and(|end| end == "crt"));
    let renewed: Vec<String> = renewed.map(|step| step.path.display().to_string()).collect();
    if renewed.is_empty() {
        return None;
    }
    Some(format!(
        "reload or restart the clients that use {}: many clients read their certificate only at \
         startup, and are refused when the old certificate expires. If a client runs on another \
         machine, first copy the new certificate and key to that machine",
        renewed.join(", ")
    ))
}

/// The certificates that the arguments name, by path or name; all of them without arguments.
fn selected(layout: &Layout, args: &Args) -> Result<Vec<(String, Files)>, CommandError> {
    layout.check_readable()?;
    let all = layout.leaves();
    if args.rest.is_empty() {
        return Ok(all);
    }
    if args.on(&ALL) {
        return Err(CommandError::Usage("give names or --all, not both".to_owned()));
    }
    for name in &args.rest {
        if !all.iter().any(|(stem, _)| is_called(stem, name)) {
            let known: Vec<&str> = all.iter().map(|(stem, _)| stem.as_str()).collect();
            return Err(CommandError::Failed(format!(
                "there is no certificate {name:?} in {}; available certificates: {}",
                layout.dir().display(),
                known.join(", ")
            )));
        }
    }
    let wanted = |stem: &str| args.rest.iter().any(|name| is_called(stem, name));
    Ok(all.into_iter().filter(|(stem, _)| wanted(stem)).collect())
}

fn is_called(stem: &str, name: &str) -> bool {
    let (dir, rest) = stem.split_once('/').unwrap_or(("", stem));
    let node = rest.split('/').next().unwrap_or_default();
    stem == name
        || (dir == "clients" && rest == name)
        || (dir == "nodes" && (node == name || rest == name))
}

#[cfg(test)]
mod tests {
    use std::time::Duration;

    use super::*;
    use etcd_command::go_flags::Output;
    use etcd_command::go_flags::parse;
    use etcd_pki::certs::{Leaf, Lifetimes, Purpose};

    const NOW: Duration = Duration::from_secs(1_800_000_000);
    const DAY: Duration = Duration::from_secs(86_400);

    /// A directory with CAs and a server certificate, all issued at `now`.
    fn made_at(now: Duration) -> tempfile::TempDir {
        let dir = tempfile::tempdir().unwrap();
        let pki = Pki::create(Layout::of(dir.path()), None, now).unwrap();
        let Lifetimes { ca, leaf } = Lifetimes::default();
        pki.ensure_cas(ca, false).unwrap();
        let common_name = "db1".to_owned();
        let validity = pki.validity(leaf);
        let leaf = Leaf { common_name, hosts: Vec::new(), purpose: Purpose::Server, validity };
        pki.ensure_leaf(&pki.layout().pair(Purpose::Server, ""), &leaf, false).unwrap();
        dir
    }

    /// Runs `etcd cert renew` with ETCD_PKI_DIR set to `variable`; returns whether files changed.
    fn renews(args: &[&str], variable: &str, now: Duration) -> Result<bool, CommandError> {
        let args: Vec<std::ffi::OsString> = args.iter().map(Into::into).collect();
        let args = Args::from(parse(&COMMAND, &args).unwrap());
        let env = vec![("ETCD_PKI_DIR".to_owned(), variable.to_owned())];
        let report = run(&args, &Context { now, env })?;
        let output = report.finish(Output::Json).stdout;
        let output: serde_json::Value = serde_json::from_str(&output).unwrap();
        Ok(output["changed"].as_bool().unwrap())
    }

    #[test]
    fn a_certificate_that_was_not_renewed_leaves_something_to_do() {
        let dir = tempfile::tempdir().unwrap();
        let layout = Layout::of(dir.path());
        let step = Step { path: layout.root(), action: Action::Replaced, what: String::new() };
        let results =
            Results { steps: vec![step], skipped: vec!["peer".to_owned()], ..Results::default() };
        let text = results.finish(&layout).finish(Output::Text).stdout;
        assert!(text.contains("not renewed: peer") && !text.contains("nothing to do"), "{text}");
    }

    #[test]
    fn if_needed_renews_in_the_directory_of_the_service() {
        let dir = made_at(NOW);
        let empty = tempfile::tempdir().unwrap();
        let [dir, empty] = [&dir, &empty].map(|dir| dir.path().to_str().unwrap());
        let late = NOW + 80 * DAY;
        assert!(!renews(&["--if-needed"], dir, NOW).unwrap());
        assert!(renews(&["--if-needed"], dir, late).unwrap());
        assert!(!renews(&["--if-needed"], empty, late).unwrap());
        // `--pki-dir` overrides the variable. Without `--if-needed`, a directory without CAs is an
        // error.
        assert!(renews(&["--if-needed", "--force", "--pki-dir", dir], empty, late).unwrap());
        let refused = renews(&["--pki-dir", empty], dir, late).unwrap_err();
        assert!(matches!(refused, CommandError::Failed(due) if due.contains("etcd init")));
    }

    #[test]
    fn a_certificate_that_is_not_valid_yet_is_due() {
        let dir = made_at(NOW + 10 * DAY);
        assert!(renews(&["--pki-dir", dir.path().to_str().unwrap()], "", NOW).unwrap());
    }
}
