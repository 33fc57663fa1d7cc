//! `etcd cert status`: lists certificates with their expiry and problems.

use std::os::unix::fs::PermissionsExt;
use std::path::Path;

use serde_json::{Value, json};

use crate::cert::context::{self, Context, short_duration, timestamp};
use crate::cert::role;
use crate::commands::args::Args;
use crate::commands::cert::handshake::{self, Probe, Prober, load_pair};
use crate::commands::flags::TIMEOUT;
use crate::commands::handler::{command, perform};
use crate::error::CommandError;
use crate::key_advice::chmod_command;
use crate::report::Report;
use etcd_base::args::flags;
use etcd_base::types::certificate::is_identity_entry;
use etcd_base::types::hex::hex;
use etcd_cluster::renewal::TrustUpdater;
use etcd_command::Command;
use etcd_installation::{Advice, CertTask};
use etcd_net::transport::{ChainError, TlsError, verify_chain};
use etcd_pki::certs::{CertError, CertificateInfo, Files, Layout, Pki, RevocationList, Side, read};
use etcd_pki::issuer::{IssuerAddress, IssuerError};

flags! { FLAGS + [TIMEOUT];
    ENDPOINTS: Vec<String> = "endpoints",
        "Check these servers instead of files.", placeholder("URL,…");
}

pub(crate) static COMMAND: Command = Command {
    description: "\
Lists every certificate and revocation list of the directory; or the files named; or, with
--endpoints, the certificates that servers present, for which no client certificate is needed.
For a directory it also checks that each issuer in issuer.json responds. The status `renew`
means that a renewal is overdue, or a CA is due for replacement. Exit code: 0 if all is well, 1
if something needs attention, 2 if something has expired.",
    example: "cert status
cert status --endpoints https://db1:2379,https://db2:2379 --output json",
    flags: FLAGS,
    run: Some(|_, parsed, env| perform(run, parsed, env)),
    ..command(
        "cert status",
        "[FILE…] [flags]",
        "Shows certificates, their expiry dates and any problems",
    )
};

/// Exit codes of `etcd cert status`: a certificate needs attention, or has expired.
const WARN: i32 = 1;
const EXPIRED: i32 = 2;

struct Row {
    file: String,
    role: &'static str,
    info: Option<CertificateInfo>,
    /// A CRL's `nextUpdate`, in Unix seconds.
    next_update: Option<i64>,
    state: String,
    code: i32,
}

impl Row {
    /// A row for a file or server whose certificate could not be read.
    fn without(file: String, role: &'static str, state: String) -> Self {
        Self { file, role, info: None, next_update: None, state, code: WARN }
    }

    /// Adds a certificate's problem to its row of the status table, and raises the exit code.
    fn add(&mut self, problem: String) {
        self.code = self.code.max(WARN);
        self.state =
            if self.state == "ok" { problem } else { format!("{}; {problem}", self.state) };
    }
}

pub(crate) fn run(args: &Args, context: &Context) -> Result<Report, CommandError> {
    let endpoints = args.list(&ENDPOINTS);
    if endpoints.is_empty() {
        args.warn_of(&[*TIMEOUT], "without --endpoints");
    } else if !args.rest.is_empty() {
        return Err(CommandError::Usage("give files or --endpoints, not both".to_owned()));
    }
    let mut report = if !endpoints.is_empty() {
        table(&of_servers(&endpoints, args, context)?, context)
    } else if args.rest.is_empty() {
        let layout = args.own_layout(context)?;
        let mut report = table(&of_directory(&layout, context)?, context);
        check_issuers(&layout, context, &mut report)?;
        report
    } else {
        table(&of_files(&args.rest, context), context)
    };
    let word = ["ok", "warning", "expired"];
    let word = word.get(usize::try_from(report.code).unwrap_or(WARN as usize));
    report.set("state", (*word.unwrap_or(&"warning")).into());
    Ok(report)
}

/// Adds the state of each issuer. One that is down needs attention, unless it is optional.
fn check_issuers(
    layout: &Layout,
    context: &Context,
    report: &mut Report,
) -> Result<(), CommandError> {
    let Some(known) = IssuerAddress::read(&layout.issuer())? else { return Ok(()) };
    let is_optional = known.is_optional(layout);
    let poll = context::block_on(TrustUpdater::anonymous(layout).poll(&known, known.generation))??;
    let mut entries = Vec::new();
    for (url, response) in &poll.responses {
        let error = response.as_ref().err().map(IssuerError::reason);
        match &error {
            None => report.note(format!("issuer {url} responds")),
            Some(_) if is_optional => report.note(format!(
                "issuer {url} is not running; `{}` works without the issuer",
                CertTask::Renew.command(layout.dir())
            )),
            Some(error) => {
                let there = crate::machine::installation(layout, context).for_other_machines();
                let start = Advice::StartIssuer { listen: None }.instruction(&there);
                report.warn(format!(
                    "issuer {url} is not reachable ({error}); on that machine, {start}"
                ));
                report.code = report.code.max(WARN);
            }
        }
        entries
            .push(json!({ "url": url.to_string(), "reachable": error.is_none(), "error": error }));
    }
    report.set("issuers", entries.into());
    if let Err(error) = Pki::open(layout.clone(), context.now)
        && error.is_out_of_service()
    {
        report.warn(error.to_string());
        report.code = report.code.max(WARN);
    }
    Ok(())
}

fn table(rows: &[Row], context: &Context) -> Report {
    let mut report = Report::default();
    report.code = rows.iter().map(|row| row.code).max().unwrap_or_default();
    let heads = ["FILE", "ROLE", "SUBJECT", "SANS", "ISSUER", "EXPIRES", "LEFT", "STATE"];
    let mut lines = vec![heads.map(str::to_owned)];
    lines.extend(rows.iter().map(|row| cells(row, context)));
    report.columns(&lines);
    report.set("certificates", rows.iter().map(|row| entry(row, context)).collect());
    report
}

fn cells(row: &Row, context: &Context) -> [String; 8] {
    let Some(info) = &row.info else {
        let dash = || "-".to_owned();
        let file = row.file.clone();
        let role = row.role.to_owned();
        let ends = row.next_update.map_or_else(dash, timestamp);
        let left = row.next_update.map(|next| short_duration(next - context.seconds()));
        let left = left.unwrap_or_else(dash);
        return [file, role, dash(), dash(), dash(), ends, left, row.state.clone()];
    };
    let hosts = info.real_hosts();
    let sans = if hosts.is_empty() { "-".to_owned() } else { hosts.join(",") };
    [
        row.file.clone(),
        role::cell(row.role, info),
        info.common_name.clone(),
        sans,
        info.issuer_name.clone(),
        timestamp(info.not_after),
        short_duration(info.not_after - context.seconds()),
        row.state.clone(),
    ]
}

fn entry(row: &Row, context: &Context) -> Value {
    let Some(info) = &row.info else {
        let role = row.role;
        let next = row.next_update;
        return json!({ "file": row.file, "role": role, "next_update": next, "state": row.state });
    };
    json!({
        "file": row.file,
        "role": row.role,
        "client_role": info.client_role(),
        "subject": info.subject,
        "sans": info.hosts,
        "issuer": info.issuer,
        "serial": hex(&info.serial),
        "not_before": info.not_before,
        "not_after": info.not_after,
        "left_seconds": info.not_after - context.seconds(),
        "state": row.state,
    })
}

/// The state and exit code that follow from a certificate's validity period.
fn dates(info: &CertificateInfo, context: &Context) -> (String, i32) {
    let now = context.seconds();
    // A leaf that is due is being renewed, whereas nothing replaces a CA by itself.
    let renew_at = if info.is_ca { info.schedule().due_at() } else { info.schedule().overdue_at() };
    if now > info.not_after {
        ("expired".to_owned(), EXPIRED)
    } else if now < info.not_before {
        (
            "not valid yet: compare the clocks of this machine and the machine that issued the \
            certificate"
                .to_owned(),
            WARN,
        )
    } else if now >= renew_at {
        ("renew".to_owned(), WARN)
    } else {
        ("ok".to_owned(), 0)
    }
}

/// A certificate's role, judged by its basic constraints and extended key usage.
fn role(info: &CertificateInfo) -> &'static str {
    match (info.is_ca, info.serves, info.connects) {
        (true, ..) if info.is_root() => "root",
        (true, ..) => "authority",
        (_, true, true) => "peer",
        (_, true, false) => "server",
        (_, false, true) => "client",
        (_, false, false) => "other",
    }
}

fn row(file: String, info: CertificateInfo, context: &Context) -> Row {
    let (state, code) = dates(&info, context);
    let role = role(&info);
    Row { file, role, info: Some(info), next_update: None, state, code }
}

/// One row per certificate in a file. An unreadable file gets an error row instead of failing the
/// command.
fn rows_of(path: &Path, label: &str, role: &'static str, context: &Context) -> Vec<Row> {
    match context::certificates(path) {
        Ok(found) => found.into_iter().map(|one| row(label.to_owned(), one, context)).collect(),
        // Leave the path out of the message: the table has a column for it.
        Err(CertError::Content { detail, .. }) => {
            vec![Row::without(label.to_owned(), role, detail)]
        }
        Err(error) => vec![Row::without(label.to_owned(), role, error.to_string())],
    }
}

fn of_files(files: &[String], context: &Context) -> Vec<Row> {
    files.iter().flat_map(|file| rows_of(Path::new(file), file, "-", context)).collect()
}

fn of_servers(
    endpoints: &[String],
    args: &Args,
    context: &Context,
) -> Result<Vec<Row>, CommandError> {
    let prober = Prober::anonymous(args)?;
    let root = args.layout()?.root();
    let mut rows = Vec::new();
    for endpoint in endpoints {
        let url = handshake::url(endpoint)?;
        let without = |state: String| Row::without(url.to_string(), "-", state);
        match prober.probe(&url, url.host())? {
            Probe::Unreachable(error) => rows.push(without(handshake::explain(&error, &url).0)),
            Probe::Reached(probe) if probe.chain.is_empty() => {
                rows.push(without(
                    "presented no certificate; `etcd cert verify` explains why".to_owned(),
                ));
            }
            Probe::Reached(probe) => {
                let chain = handshake::chain(&probe, &url)?;
                let mut other = foreign(&chain, &[&root]);
                for info in chain {
                    let mut row = row(url.to_string(), info, context);
                    // An unknown CA is reported only in the row of the leaf certificate.
                    other.take().into_iter().for_each(|problem| row.add(problem));
                    rows.push(row);
                }
            }
        }
    }
    Ok(rows)
}

fn of_directory(layout: &Layout, context: &Context) -> Result<Vec<Row>, CommandError> {
    let mut rows = Vec::new();
    let mut lists = Vec::new();
    layout.check_readable()?;
    let label = |path: &Path| path.strip_prefix(layout.dir()).unwrap_or(path).display().to_string();
    for path in [layout.root(), layout.ca(Side::Client), layout.ca(Side::Peer)] {
        if path.is_file() {
            rows.extend(rows_of(&path, &label(&path), "authority", context));
        }
    }
    for side in Side::ALL {
        let path = layout.revocations(side);
        if let Some(text) = read(&path)? {
            match RevocationList::all_from_pem(&path.display().to_string(), text.as_bytes()) {
                Ok(found) => {
                    rows.extend(found.iter().map(|list| of_list(label(&path), list, context)));
                    lists.extend(found);
                }
                Err(why) => rows.push(Row::without(label(&path), "revoked", why.to_string())),
            }
        }
    }
    for (stem, files) in layout.leaves() {
        let path = &files.certificate;
        // Only the leaf gets a row; the rest of the file is its CA chain.
        let Some(mut found) = rows_of(path, &label(path), "-", context).into_iter().next() else {
            continue;
        };
        let chain = context::certificates(path).unwrap_or_default();
        let signers = Side::ALL.map(|side| layout.ca(side));
        let problems = [
            problem(&found, &files, &lists, context),
            chain.first().and_then(|leaf| missing_usage(&stem, leaf)),
            foreign(&chain, &[&signers[0], &signers[1], &layout.root()]),
        ];
        problems.into_iter().flatten().for_each(|problem| found.add(problem));
        rows.push(found);
    }
    if rows.is_empty() {
        let dir = layout.dir().display();
        return Err(CommandError::Failed(format!(
            "there are no certificates in {dir}; `{}` creates them, or choose another directory \
             with --pki-dir",
            CertTask::Init.command(layout.dir())
        )));
    }
    Ok(rows)
}

fn of_list(file: String, list: &RevocationList, context: &Context) -> Row {
    let late = list.next_update.is_some_and(|next| next < context.seconds());
    let count = list.revoked.iter().filter(|it| !is_identity_entry(&it.serial)).count();
    let (state, code) = if late {
        (format!("{count} revoked; the revocation list is overdue for an update"), WARN)
    } else {
        (format!("{count} revoked"), 0)
    };
    Row { file, role: "revoked", info: None, next_update: list.next_update, state, code }
}

/// Reports a certificate chain that leads to no CA in `ca_files`; missing files are skipped.
/// Clients that trust only these CAs would refuse the chain.
fn foreign(chain: &[CertificateInfo], ca_files: &[&Path]) -> Option<String> {
    let leaf = chain.first()?;
    let ders: Vec<Vec<u8>> = chain.iter().map(|info| info.der.clone()).collect();
    // Verify at a time when the whole chain is valid: expiry is reported separately.
    let timestamp = chain.iter().map(|info| info.not_before).max()?;
    let existing = ca_files.iter().filter(|path| path.is_file());
    let found = existing.map(|path| verify_chain(&ders, path, !leaf.serves, timestamp));
    let found: Vec<_> = found.collect();
    let unknown = |one: &Result<(), ChainError>| *one == Err(ChainError::UnknownIssuer);
    (!found.is_empty() && found.iter().all(unknown)).then(|| {
        let dir = ca_files.first().and_then(|path| path.parent()).unwrap_or(Path::new("."));
        let issuer = &leaf.issuer_name;
        format!("issued by {issuer:?}, which is not a CA in {}", dir.display())
    })
}

/// Reports an extended key usage that the file's place in the directory needs, and `leaf` lacks.
fn missing_usage(stem: &str, leaf: &CertificateInfo) -> Option<String> {
    let must_serve = !stem.starts_with("clients/");
    let must_connect = !must_serve || stem.ends_with("peer");
    let missing = if must_serve && !leaf.serves {
        "serverAuth"
    } else if must_connect && !leaf.connects {
        "clientAuth"
    } else {
        return None;
    };
    Some(format!(
        "lacks the key usage {missing}: replace the file with a certificate that has \
        this usage"
    ))
}

/// A problem of a leaf certificate other than its dates: revocation, or its key file.
fn problem(
    row: &Row,
    files: &Files,
    lists: &[RevocationList],
    context: &Context,
) -> Option<String> {
    let info = row.info.as_ref()?;
    let Files { certificate, key } = files;
    if lists.iter().any(|list| info.is_among(&list.serials())) {
        return Some("revoked".to_owned());
    }
    let mode = match std::fs::metadata(key) {
        Ok(found) => found.permissions().mode() & 0o077,
        Err(error) if error.kind() == std::io::ErrorKind::NotFound => {
            return Some("its key is missing".to_owned());
        }
        Err(error) => return Some(format!("its key: {error}")),
    };
    if mode != 0 {
        return Some(format!("other users can read its key: {}", chmod_command(key, context)));
    }
    match load_pair(certificate, key) {
        Err(TlsError::KeyMismatch { .. }) => {
            Some("the private key belongs to another certificate: renew the certificate".to_owned())
        }
        // A key that this user may not read is not a problem of the certificate.
        Err(TlsError::Read { .. }) | Ok(_) => None,
        Err(why) => Some(why.to_string()),
    }
}
