//! `etcd cert renew`: what ends soon is made anew.

use serde_json::json;

use crate::certs::{Action, CertError, Facts, Files, Key, Layout, Pki, RevocationList, Step};
use crate::cli::cert::args::Words;
use crate::cli::cert::command::{Command, flag, switch};
use crate::cli::cert::context::{self, Context, span};
use crate::cli::cert::report::{Refusal, Report};
use crate::enrol::{AskError, Following, Known, Trust, is_of_other, renew_pair, take_trust};

pub(in crate::cli::cert) const COMMAND: Command = Command {
    name: "renew",
    words: " [NAME…|--all]",
    about: "Renews certificates that have passed two thirds of their validity",
    text: "\
Keeps names, purpose and length of life, and makes a fresh key. Without a name all certificates of
the directory are looked at; a name is `server`, `peer`, that of a client, or that of a node. A
running server rereads the new files by itself; most clients must be reloaded. Fit for a daily timer:
what is not due is left alone.
Revoked certificates are renewed only with --force.

On a machine that has no authority the issuer is asked that issuer.json names, and tells whom to trust;
so the certificates of clients that joined are kept good.",
    example: "  etcd cert renew
  etcd cert renew server --san db1.example.org",
    flags: &[
        switch("all", "All certificates; the same as no name."),
        flag("san", "NAME,…", "Names to add; renews now."),
        flag("ttl", "90d", "Another validity than the certificate has."),
        switch("force", "Renew now, due or not."),
        switch(
            "if-needed",
            "Only if there is an authority in --pki-dir or, if that is not given, in the server's own\n    \
             ETCD_PKI_DIR, which is how the service's timer runs it; does nothing otherwise.",
        ),
    ],
    takes_server_flags: false,
    run,
};

pub(in crate::cli::cert) fn run(words: &Words, context: &Context) -> Result<Report, Refusal> {
    if !words.on("if-needed") {
        return renew(context::layout(words)?, words, context);
    }
    let layout = context::service_layout(words, context)?;
    if layout.ca_dir().is_dir() {
        return renew(layout, words, context);
    }
    // The server asks its issuer by itself, or there is nothing to renew.
    let mut report = Report::default();
    report.set("changed", false.into());
    Ok(report)
}

fn renew(layout: Layout, words: &Words, context: &Context) -> Result<Report, Refusal> {
    let more = context::sans(words)?;
    let life = words.life("ttl").map_err(Refusal::Misuse)?;
    let leaves = selected(&layout, words)?;
    if !layout.ca_dir().is_dir()
        && let Some(known) = Known::read(&layout.issuer())?
    {
        if life.is_some() || !more.is_empty() {
            let hint = "the issuer gives what the certificate had; --san and --ttl work beside the \
                        authorities, or make a request (etcd cert csr)";
            return Err(Refusal::Misuse(hint.to_owned()));
        }
        return by_issuer(&layout, known, leaves, words, context);
    }
    let pki = Pki::open(layout, context.now)?;
    let forced = words.on("force") || !more.is_empty();
    let mut report = Report::default();
    let mut steps = Vec::new();
    let mut skipped = Vec::new();
    for (stem, files) in leaves {
        let done = check_held(&pki, &files, forced);
        let done = done.and_then(|()| why(&files, context, forced)).and_then(|why| match why {
            Why::NotYet { left } => Ok(vec![Step {
                path: files.certificate.clone(),
                action: Action::Kept,
                what: format!("to be renewed in {}", span(left)),
            }]),
            Why::Now => pki.renew(&files, &more, life),
        });
        match done {
            Ok(done) => steps.extend(done),
            // A certificate of another authority, or one that cannot be read, does not stop the renewal of
            // the others.
            Err(CertError::Content { what, detail }) if words.rest.is_empty() => {
                report.warn(format!("{what}: {detail}"));
                skipped.push(stem);
            }
            Err(error) => return Err(error.into()),
        }
    }
    report.set("skipped", json!(skipped));
    if report_steps(&steps, &mut report) {
        let mut next = after_renewal(pki.layout(), &steps);
        let nodes = pki.layout().nodes_dir();
        if steps.iter().any(|step| step.action != Action::Kept && step.path.starts_with(&nodes)) {
            next.push(format!("copy what changed below {} to its machine", nodes.display()));
        }
        report.next(&next);
    }
    Ok(report)
}

/// Refuses a certificate that was revoked, unless another is asked for expressly.
fn check_held(pki: &Pki, files: &Files, forced: bool) -> Result<(), CertError> {
    let found = context::certificates(&files.certificate)?;
    match found.first() {
        Some(facts) if !forced && pki.is_revoked(facts)? => Err(CertError::Content {
            what: files.certificate.display().to_string(),
            detail: "it was revoked; --force makes another with a new key, for its rightful owner"
                .to_owned(),
        }),
        _ => Ok(()),
    }
}

/// On a machine without authorities: takes over the issuer's trusted authorities, then has it renew what is
/// due.
fn by_issuer(
    layout: &Layout,
    known: Known,
    leaves: Vec<(String, Files)>,
    words: &Words,
    context: &Context,
) -> Result<Report, Refusal> {
    let (mut report, mut steps, mut skipped) = (Report::default(), Vec::new(), Vec::new());
    context::block_on(async {
        let following = Following { layout: layout.clone(), pairs: Vec::new(), member: 0 };
        // A machine without a recorded generation is sent everything: a client has no file that names the
        // signing authority.
        let trust = following.ask(&known, 0).await?;
        let newer = trust.as_ref().filter(|trust| trust.generation != known.generation);
        if let Some(trust) = newer {
            take_trust(layout, &known, trust)?;
        }
        let what = "root certificate: what clients trust".to_owned();
        let action = if newer.is_some() { Action::Replaced } else { Action::Kept };
        let (signs, lists) = match &trust {
            Some(trust) => (trust.client_authority.clone(), lists(trust)?),
            None => Default::default(),
        };
        steps.push(Step { path: layout.root(), action, what });
        let known = Known::read(&layout.issuer())?.unwrap_or(known);
        for (stem, files) in leaves {
            // A server has the files that tell who signs now.
            let signs = stem.starts_with("clients/").then_some(&*signs);
            let revoked = refuse_revoked(&files, &lists);
            if revoked.is_err() {
                report.code = 1;
            }
            let done = match revoked {
                Ok(()) => ask(&known, &files, signs, words.on("force"), context).await,
                Err(error) => Err(error.into()),
            };
            match done {
                Ok(step) => steps.push(step),
                // As beside the authorities, one that cannot be renewed stops no other.
                Err(AskError::Certs(CertError::Content { what, detail }))
                    if words.rest.is_empty() =>
                {
                    report.warn(format!("{what}: {detail}"));
                    skipped.push(stem);
                }
                Err(error) => return Err(error.into()),
            }
        }
        Ok::<_, Refusal>(())
    })??;
    report.set("skipped", json!(skipped));
    if report_steps(&steps, &mut report) {
        report.next(&after_renewal(layout, &steps));
    }
    Ok(report)
}

/// What the authorities have taken back.
fn lists(trust: &Trust) -> Result<Vec<RevocationList>, CertError> {
    let mut lists = Vec::new();
    for text in [&trust.client_revocations, &trust.peer_revocations] {
        if !text.is_empty() {
            lists.extend(RevocationList::all_from_pem("the issuer's list", text.as_bytes())?);
        }
    }
    Ok(lists)
}

/// Refuses a certificate that one of the lists names: the issuer renews none.
fn refuse_revoked(files: &Files, lists: &[RevocationList]) -> Result<(), CertError> {
    let found = context::certificates(&files.certificate)?;
    let is_named = |facts: &Facts| lists.iter().any(|list| list.names(&facts.serial));
    if !found.first().is_some_and(is_named) {
        return Ok(());
    }
    let (what, detail) = (
        files.certificate.display().to_string(),
        "it was revoked; a new token brings another: `etcd cert token create` beside the authorities, then \
         `etcd cert join TOKEN --force` here"
            .to_owned(),
    );
    Err(CertError::Content { what, detail })
}

/// Has the issuer renew a pair that is due, or is of another authority than the first one of `signs`, PEM.
async fn ask(
    known: &Known,
    files: &Files,
    signs: Option<&str>,
    forced: bool,
    context: &Context,
) -> Result<Step, AskError> {
    let path = files.certificate.clone();
    let left_behind = signs.map(|signs| is_left(files, signs)).transpose()?.unwrap_or_default();
    if let Why::NotYet { left } = why(files, context, forced || left_behind)? {
        let what = format!("to be renewed in {}", span(left));
        return Ok(Step { path, action: Action::Kept, what });
    }
    if let Err(error) = renew_pair(known, files).await {
        // That is about this certificate, not about the issuer.
        let refused = matches!(error, AskError::Refused(_));
        let (what, detail) = (path.display().to_string(), error.to_string());
        return Err(if refused { CertError::Content { what, detail }.into() } else { error });
    }
    let what = "renewed by the issuer, with a new key".to_owned();
    Ok(Step { path, action: Action::Replaced, what })
}

/// What to do when something was renewed.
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

/// Tells what was done, and whether anything was.
fn report_steps(steps: &[Step], report: &mut Report) -> bool {
    report.steps(steps);
    let changed = steps.iter().any(|step| step.action != Action::Kept);
    if !changed {
        report.say("\nNothing is due; --force renews all the same.");
    }
    changed
}

/// Whether a certificate is of another authority than the first one of `signs`, PEM.
fn is_left(files: &Files, signs: &str) -> Result<bool, CertError> {
    let (facts, signs) = (context::certificates(&files.certificate)?, Facts::from_pem("", signs)?);
    let (Some(facts), Some(signs)) = (facts.first(), signs.first()) else { return Ok(false) };
    Ok(!facts.names_issuer(signs))
}

/// The pairs the words name: all, or those whose path or name is given.
fn selected(layout: &Layout, words: &Words) -> Result<Vec<(String, Files)>, Refusal> {
    let all = layout.leaves();
    if words.rest.is_empty() {
        return Ok(all);
    }
    if words.on("all") {
        return Err(Refusal::Misuse("give names or --all, not both".to_owned()));
    }
    for name in &words.rest {
        if !all.iter().any(|(stem, _)| is_called(stem, name)) {
            let known: Vec<&str> = all.iter().map(|(stem, _)| stem.as_str()).collect();
            return Err(Refusal::Failed(format!(
                "there is no certificate {name:?} in {}; there are {}",
                layout.dir().display(),
                known.join(", ")
            )));
        }
    }
    let wanted = |stem: &str| words.rest.iter().any(|name| is_called(stem, name));
    Ok(all.into_iter().filter(|(stem, _)| wanted(stem)).collect())
}

fn is_called(stem: &str, name: &str) -> bool {
    let (folder, rest) = stem.split_once('/').unwrap_or(("", stem));
    let node = rest.split('/').next().unwrap_or_default();
    stem == name
        || (folder == "clients" && rest == name)
        || (folder == "nodes" && (node == name || rest == name))
}

enum Why {
    Now,
    NotYet { left: i64 },
}

fn why(files: &Files, context: &Context, forced: bool) -> Result<Why, CertError> {
    let facts = context::certificates(&files.certificate)?;
    let Some(facts) = facts.first().filter(|_| !forced) else { return Ok(Why::Now) };
    let key = Key::read(&files.key).ok().flatten();
    let now = context.seconds();
    // A pair that does not fit is what an interrupted renewal leaves.
    let fits = key.is_some_and(|key| key.public() == facts.public_key);
    let good = fits && !facts.is_due(now) && !is_of_other(files, facts);
    Ok(if good { Why::NotYet { left: facts.due_at() - now } } else { Why::Now })
}

#[cfg(test)]
mod tests {
    use std::time::Duration;

    use super::*;
    use crate::certs::{Leaf, Lifetimes, Purpose};
    use crate::cli::cert::report::Output;

    const NOW: Duration = Duration::from_secs(1_800_000_000);
    const DAY: Duration = Duration::from_secs(86_400);

    /// A directory with authorities and a server's certificate that were made at this moment.
    fn made_at(now: Duration) -> tempfile::TempDir {
        let dir = tempfile::tempdir().unwrap();
        let pki = Pki::create(Layout::of(dir.path()), None, now).unwrap();
        let Lifetimes { authority, leaf } = Lifetimes::default();
        pki.ensure_authorities(authority, false).unwrap();
        let (common_name, validity) = ("db1".to_owned(), pki.validity(leaf));
        let leaf = Leaf { common_name, hosts: Vec::new(), purpose: Purpose::Server, validity };
        pki.ensure_leaf(&pki.layout().pair(Purpose::Server, ""), &leaf, false).unwrap();
        dir
    }

    /// Whether `etcd cert renew` changes anything with this ETCD_PKI_DIR.
    fn renews(words: &[&str], variable: &str, now: Duration) -> Result<bool, Refusal> {
        let words: Vec<String> = words.iter().map(ToString::to_string).collect();
        let words = COMMAND.read(&words).unwrap();
        let env = vec![("ETCD_PKI_DIR".to_owned(), variable.to_owned())];
        let report = run(&words, &Context { now, env })?;
        let told = report.finish(Output::Json).stdout;
        let told: serde_json::Value = serde_json::from_str(&told).unwrap();
        Ok(told["changed"].as_bool().unwrap())
    }

    #[test]
    fn the_timer_renews_where_the_settings_of_the_service_lead() {
        let (dir, empty) = (made_at(NOW), tempfile::tempdir().unwrap());
        let [dir, empty] = [&dir, &empty].map(|dir| dir.path().to_str().unwrap());
        let late = NOW + 80 * DAY;
        assert!(!renews(&["--if-needed"], dir, NOW).unwrap());
        assert!(renews(&["--if-needed"], dir, late).unwrap());
        assert!(!renews(&["--if-needed"], empty, late).unwrap());
        // The flag counts; a command typed by hand says that there is nothing to renew.
        assert!(renews(&["--if-needed", "--force", "--pki-dir", dir], empty, late).unwrap());
        let refused = renews(&["--pki-dir", empty], dir, late).unwrap_err();
        assert!(matches!(refused, Refusal::Failed(why) if why.contains("etcd cert init")));
    }

    #[test]
    fn what_was_made_while_the_clock_was_ahead_is_due() {
        let dir = made_at(NOW + 10 * DAY);
        assert!(renews(&["--pki-dir", dir.path().to_str().unwrap()], "", NOW).unwrap());
    }
}
