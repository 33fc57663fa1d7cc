//! `etcd cert renew`: renews the certificates that are due.

use serde_json::json;

use crate::args::flags;
use crate::certs::{
    Action, CertError, CertificateInfo, Files, Key, Layout, Pki, RevocationList, Step,
    certificates_in,
};
use crate::cli::cert::command::{Args, command, perform};
use crate::cli::cert::context::{self, Context, short_duration};
use crate::cli::cert::report::{CommandError, Report};
use crate::cli::command::Command;
use crate::issuer::{
    IssuerAddress, IssuerError, Trust, TrustUpdater, is_from_other_ca, renew_pair,
};

flags! { FLAGS;
    ALL: bool = "all", "Check all certificates, as when no name is given.";
    SAN: Vec<String> = "san", "Add these host names or addresses, and renew now.", placeholder("NAME,…");
    TTL: String = "ttl", "Validity of the new certificate. Default: that of the old one.", placeholder("90d");
    FORCE: bool = "force", "Renew now, due or not.";
    IF_NEEDED: bool = "if-needed",
        "Do nothing unless --pki-dir, or else the server's own ETCD_PKI_DIR, holds a CA or an\n    \
             issuer.json. The service's timer uses this.";
    ISSUER: Vec<String> = "issuer",
        "Use these issuers from now on, because those in issuer.json are gone.", placeholder("URL,…");
}

pub(in crate::cli) static COMMAND: Command = Command {
    description: "\
Keeps the names, purpose and length of validity, and makes a new key. Without a name all certificates
of the directory are checked; a name is `server`, `peer`, that of a client, or that of a node. A
running server rereads the new files by itself; clients usually must be reloaded. It suits a daily timer,
because it skips certificates that are not due.
Revoked certificates are renewed only with --force.

On a machine without CA keys an issuer named in issuer.json renews the certificates and updates the
trusted CAs. This is how clients that joined stay valid. The exit code is 1 if it refuses one.",
    example: "cert renew
cert renew server --san db1.example.org",
    flags: FLAGS,
    run: Some(|_, parsed, env| perform(run, parsed, env)),
    ..command("cert renew", "[NAME…|--all] [flags]", "Renews certificates that have passed two thirds of their validity")
};

pub(in crate::cli::cert) fn run(args: &Args, context: &Context) -> Result<Report, CommandError> {
    if !args.on(&IF_NEEDED) {
        return renew(&context::own_layout(args, context)?, args, context);
    }
    let layout = context::service_layout(args, context)?;
    if layout.has_ca() || layout.issuer().is_file() {
        return renew(&layout, args, context);
    }
    let mut report = Report::default();
    report.set("changed", false.into());
    Ok(report)
}

fn renew(layout: &Layout, args: &Args, context: &Context) -> Result<Report, CommandError> {
    let more = context::sans(args, &SAN)?;
    let life = args.ttl(&TTL)?;
    let leaves = selected(layout, args)?;
    let pki = Pki::open(layout.clone(), context.now);
    let can_sign = layout.has_ca() && !matches!(pki, Err(CertError::Superseded { .. }));
    if !can_sign && let Some(mut known) = IssuerAddress::read(&layout.issuer())? {
        drop(pki);
        if args.is_given(&ISSUER.spec) {
            known.issuers = context::issuers(args.list(&ISSUER), String::new())?;
        }
        if life.is_some() || !more.is_empty() {
            let hint = "the issuer gives what the certificate had; --san and --ttl work beside the \
                        CAs; a member gets a new address with `etcd rejoin TOKEN`";
            return Err(CommandError::Usage(hint.to_owned()));
        }
        return by_issuer(layout, known, leaves, args, context);
    }
    if args.is_given(&ISSUER.spec) {
        return Err(CommandError::Usage(
            "--issuer is for a machine that has joined and has no CA keys".to_owned(),
        ));
    }
    locally(&pki?, leaves, args, context)
}

/// Renewal beside the CA keys.
fn locally(
    pki: &Pki,
    leaves: Vec<(String, Files)>,
    args: &Args,
    context: &Context,
) -> Result<Report, CommandError> {
    let more = context::sans(args, &SAN)?;
    let life = args.ttl(&TTL)?;
    let forced = args.on(&FORCE) || !more.is_empty();
    let mut report = Report::default();
    let mut steps = Vec::new();
    let mut skipped = Vec::new();
    for (stem, files) in leaves {
        let done = check_not_revoked(pki, &files, forced);
        let done =
            done.and_then(|()| due(pki.layout(), &files, context, forced)).and_then(
                |due| match due {
                    Due::NotYet { left } => Ok(vec![Step {
                        path: files.certificate.clone(),
                        action: Action::Kept,
                        what: format!("to be renewed in {}", short_duration(left)),
                    }]),
                    Due::Now => pki.renew(&files, &more, life),
                },
            );
        match done {
            Ok(done) => steps.extend(done),
            // A certificate that is unreadable or from another CA does not stop the renewal of the
            // others.
            Err(CertError::Content { what, detail }) if args.rest.is_empty() => {
                let is_live = |info: &CertificateInfo| {
                    pki.purpose(info).is_ok_and(|purpose| purpose.is_some())
                        && pki.is_revoked(info).is_ok_and(|is_revoked| !is_revoked)
                };
                if certificates_in(&files.certificate).first().is_some_and(is_live) {
                    report.code = 1;
                }
                report.warn(format!("{what}: {detail}"));
                skipped.push(stem);
            }
            Err(error) => return Err(error.into()),
        }
    }
    if report_steps(&steps, &skipped, &mut report) {
        let mut next = after_renewal(pki.layout(), &steps);
        let nodes = pki.layout().nodes_dir();
        if steps.iter().any(|step| step.action != Action::Kept && step.path.starts_with(&nodes)) {
            next.push(format!("copy what changed below {} to its machine", nodes.display()));
        }
        report.next(&next);
    }
    Ok(report)
}

/// Renews the expired certificates, which an issuer would refuse. That is safe beside the CA keys,
/// since whoever has those could make any certificate. Revoked ones stay as they are.
pub(in crate::cli::cert) fn renew_expired(
    pki: &Pki,
    context: &Context,
    report: &mut Report,
) -> Vec<Step> {
    let mut steps = Vec::new();
    for (_, files) in pki.layout().leaves() {
        if certificates_in(&files.certificate)
            .first()
            .is_some_and(|info| info.not_after < context.seconds())
        {
            match check_not_revoked(pki, &files, false).and_then(|()| pki.renew(&files, &[], None))
            {
                Ok(done) => steps.extend(done),
                Err(error) => report.warn(error.to_string()),
            }
        }
    }
    steps
}

/// Rejects a revoked certificate, unless `forced`.
pub(in crate::cli::cert) fn check_not_revoked(
    pki: &Pki,
    files: &Files,
    forced: bool,
) -> Result<(), CertError> {
    let found = context::certificates(&files.certificate)?;
    match found.first() {
        Some(info) if !forced && pki.is_revoked(info)? => Err(CertError::Content {
            what: files.certificate.display().to_string(),
            detail: "it was revoked; --force makes another with a new key, for its rightful owner"
                .to_owned(),
        }),
        _ => Ok(()),
    }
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
    let mut report = Report::default();
    let mut steps = Vec::new();
    let mut skipped = Vec::new();
    context::block_on(async {
        // Poll the issuers as if no trusted CAs were known (version 0), so that they send them all: a
        // client machine has no local file that says which CA currently signs certificates.
        let poll = TrustUpdater::anonymous(layout).poll(&known, 0).await?;
        let action = if poll.install(layout)? { Action::Replaced } else { Action::Kept };
        let what = "root certificate: what clients trust".to_owned();
        let (signs, lists) = match poll.trust() {
            Some(trust) => (trust.client_authority.clone(), lists(trust)?),
            None => Default::default(),
        };
        steps.push(Step { path: layout.root(), action, what });
        let known = IssuerAddress::read(&layout.issuer())?.unwrap_or(known);
        for (stem, files) in leaves {
            // Only clients need the signing CA from the issuer; a server finds it in its local CA
            // files.
            let signs = stem.starts_with("clients/").then_some(&*signs);
            let done = match refuse_revoked(&files, &lists) {
                Ok(()) => {
                    renew_by_issuer(layout, &known, &files, signs, args.on(&FORCE), context).await
                }
                Err(error) => Err(error.into()),
            };
            match done {
                Ok(step) => steps.push(step),
                // A certificate that cannot be renewed does not stop the renewal of the others.
                Err(IssuerError::Certs(CertError::Content { what, detail }))
                    if args.rest.is_empty() =>
                {
                    report.warn(format!("{what}: {detail}"));
                    report.code = 1;
                    skipped.push(stem);
                }
                Err(error) => return Err(error.into()),
            }
        }
        Ok::<_, CommandError>(())
    })??;
    if report_steps(&steps, &skipped, &mut report) {
        report.next(&after_renewal(layout, &steps));
    }
    Ok(report)
}

/// The CRLs in the issuer's trust bundle.
pub(super) fn lists(trust: &Trust) -> Result<Vec<RevocationList>, CertError> {
    let mut lists = Vec::new();
    for text in [&trust.client_revocations, &trust.peer_revocations] {
        if !text.is_empty() {
            lists.extend(RevocationList::all_from_pem("the issuer's list", text.as_bytes())?);
        }
    }
    Ok(lists)
}

/// Rejects a certificate that is on one of the CRLs; the issuer would refuse to renew it.
fn refuse_revoked(files: &Files, lists: &[RevocationList]) -> Result<(), CertError> {
    let found = context::certificates(&files.certificate)?;
    let is_named = |info: &CertificateInfo| lists.iter().any(|list| list.names(&info.serial));
    if !found.first().is_some_and(is_named) {
        return Ok(());
    }
    let what = files.certificate.display().to_string();
    let detail = "it was revoked; a new token brings another: `etcd cert token create` beside the CAs, then \
         `etcd cert join TOKEN --force` here"
            .to_owned();
    Err(CertError::Content { what, detail })
}

/// Has the issuer renew a certificate that is due, or that was not issued by the first CA in the
/// PEM bundle `signs`.
async fn renew_by_issuer(
    layout: &Layout,
    known: &IssuerAddress,
    files: &Files,
    signs: Option<&str>,
    forced: bool,
    context: &Context,
) -> Result<Step, IssuerError> {
    let path = files.certificate.clone();
    let left_behind =
        signs.map(|signs| is_from_old_ca(files, signs)).transpose()?.unwrap_or_default();
    if let Due::NotYet { left } = due(layout, files, context, forced || left_behind)? {
        let what = format!("to be renewed in {}", short_duration(left));
        return Ok(Step { path, action: Action::Kept, what });
    }
    if let Err(error) = renew_pair(known, files).await {
        // A refusal concerns only this certificate, so it is reported like a bad file and the
        // others are still tried.
        let refused =
            matches!(error, IssuerError::Refused(_) | IssuerError::Certs(CertError::Read { .. }));
        let what = path.display().to_string();
        let detail = error.to_string();
        return Err(if refused { CertError::Content { what, detail }.into() } else { error });
    }
    let what = "renewed by the issuer, with a new key".to_owned();
    Ok(Step { path, action: Action::Replaced, what })
}

/// The advice that `etcd cert renew` prints after renewing certificates.
fn after_renewal(layout: &Layout, steps: &[Step]) -> Vec<String> {
    let changed = steps.iter().filter(|step| step.action != Action::Kept);
    let renewed = changed.filter(|step| step.path.starts_with(layout.clients_dir()));
    let renewed = renewed.filter(|step| step.path.extension().is_some_and(|end| end == "crt"));
    let renewed: Vec<String> = renewed.map(|step| step.path.display().to_string()).collect();
    if renewed.is_empty() {
        return vec![
            "nothing to do here: a running server sees the new files by itself".to_owned(),
        ];
    }
    vec![format!(
        "reload or restart the clients that use {}, after copying certificate and key to them if they \
         run elsewhere: many read these files once, and are refused when the old certificate expires",
        renewed.join(", ")
    )]
}

/// Adds what was done to each certificate file to the report; returns whether any changed.
fn report_steps(steps: &[Step], skipped: &[String], report: &mut Report) -> bool {
    report.steps(steps);
    report.set("skipped", json!(skipped));
    let changed = steps.iter().any(|step| step.action != Action::Kept);
    if !changed && skipped.is_empty() {
        report.say("\nNothing is due; --force renews all the same.");
    }
    changed
}

/// Whether a certificate was not issued by the first CA in the PEM bundle `signs`.
fn is_from_old_ca(files: &Files, signs: &str) -> Result<bool, CertError> {
    let info = context::certificates(&files.certificate)?;
    let signs = CertificateInfo::from_pem("", signs)?;
    let (Some(info), Some(signs)) = (info.first(), signs.first()) else { return Ok(false) };
    Ok(!info.names_issuer(signs))
}

/// The certificates that the arguments name, by path or name; all of them without arguments.
fn selected(layout: &Layout, args: &Args) -> Result<Vec<(String, Files)>, CommandError> {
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
                "there is no certificate {name:?} in {}; there are {}",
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

enum Due {
    Now,
    NotYet { left: i64 },
}

fn due(layout: &Layout, files: &Files, context: &Context, forced: bool) -> Result<Due, CertError> {
    let info = context::certificates(&files.certificate)?;
    let Some(info) = info.first().filter(|_| !forced) else { return Ok(Due::Now) };
    let key = Key::read(&files.key).ok().flatten();
    let now = context.seconds();
    // An interrupted renewal leaves a key that does not match its certificate.
    // Without the key nothing can be renewed beside the issuer's directory, so then only dates count.
    let fits = key.map_or(layout.is_separated(), |key| key.public() == info.public_key);
    let good = fits && !info.is_due(now) && !is_from_other_ca(files, info);
    Ok(if good { Due::NotYet { left: info.due_at() - now } } else { Due::Now })
}

#[cfg(test)]
mod tests {
    use std::time::Duration;

    use super::*;
    use crate::certs::{Leaf, Lifetimes, Purpose};
    use crate::cli::cert::command::parse;
    use crate::cli::cert::report::Output;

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
        assert!(matches!(refused, CommandError::Failed(due) if due.contains("etcd cert init")));
    }

    #[test]
    fn a_certificate_that_is_not_valid_yet_is_due() {
        let dir = made_at(NOW + 10 * DAY);
        assert!(renews(&["--pki-dir", dir.path().to_str().unwrap()], "", NOW).unwrap());
    }
}
