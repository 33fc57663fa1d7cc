//! Checks a member that runs: by a copy of its database, and by requests that add nothing to its log.

use std::net::IpAddr;
use std::path::PathBuf;
use std::time::Duration;

use tokio::net::TcpStream;
use tonic::{Response, Status};

use super::data::Findings;
use super::report::Report;
use super::scratch::Scratch;
use etcd_base::types::etcd_error::EtcdError;
use etcd_base::types::url::Url;
use etcd_base::types::version::Minor;
use etcd_config::{Config, Launch, Tls};
use etcd_migration::MigrationError;
use etcd_migration::conversion::{self, Inspection};
use etcd_migration::go::v2::V2Content;
use etcd_net::client::{Client, Options};
use etcd_net::transport::{ProbeResult, probe};
use etcd_proto::etcdserverpb::{
    AuthenticateRequest, MemberListRequest, SnapshotRequest, StatusRequest, StatusResponse,
};
use etcd_snapshot::SnapshotError;
use etcd_snapshot::contents::database;
use etcd_snapshot::schema::TAKEOVER;
use etcd_storage::datadir::check_is_exchangeable;
use etcd_storage::scratch::ScratchFile;

const ATTEMPTS: usize = 3;
const TIMEOUT: Duration = Duration::from_secs(15);
const HOW_TO_REACH: &str = "if the member requires credentials, set ETCDCTL_CERT, ETCDCTL_KEY, ETCDCTL_CACERT and \
     ETCDCTL_USER";

/// The certificate and the login for the member, from the variables of `etcdctl`.
pub(super) struct Access {
    tls: Tls,
    user: Option<(String, String)>,
}

impl Access {
    pub(super) fn of(current: &Launch) -> Self {
        let variable = |name| current.variable(name).filter(|value| !value.is_empty());
        // The check changes to the server's working directory.
        let file = |name| -> Option<PathBuf> { std::path::absolute(variable(name)?).ok() };
        let user = variable("ETCDCTL_USER").map(|user| match variable("ETCDCTL_PASSWORD") {
            Some(password) => (user, password),
            None => user.split_once(':').unwrap_or((user, "")),
        });
        let tls = Tls {
            cert_file: file("ETCDCTL_CERT"),
            key_file: file("ETCDCTL_KEY"),
            trusted_ca_file: file("ETCDCTL_CACERT"),
            ..Tls::default()
        };
        Self { tls, user: user.map(|(name, password)| (name.to_owned(), password.to_owned())) }
    }

    /// Reaches the member where it listens. Its certificate is verified if a CA is given or a
    /// password is sent.
    fn options(&self, config: &Config) -> Options {
        let urls = &config.member.listen_client_urls;
        let advertised = config.member.advertise_client_urls.iter().find(|url| url.scheme.is_tls());
        let is_tls = urls.iter().any(|url| url.scheme.is_tls());
        let urls = urls.iter().filter(|url| url.scheme.is_tls() == is_tls);
        Options {
            endpoints: urls.map(endpoint).collect(),
            tls: is_tls.then(|| self.tls.clone()),
            insecure_skip_verify: is_tls
                && self.user.is_none()
                && self.tls.trusted_ca_file.is_none(),
            server_name: advertised.map(|url| url.host().to_owned()),
            user: self.user.clone(),
            dial_timeout: TIMEOUT,
            ..Options::default()
        }
    }
}

fn endpoint(listen: &Url) -> String {
    match listen.port().filter(|_| is_any(listen)) {
        Some(port) => format!("{}://127.0.0.1:{port}", listen.scheme.as_str()),
        None => listen.to_string(),
    }
}

fn is_any(listen: &Url) -> bool {
    listen.host().parse::<IpAddr>().is_ok_and(|address| address.is_unspecified())
}

/// Refuses settings that would open a port on which the member now demands certificates.
pub(super) async fn check_stays_closed(config: &Config, report: &mut Report) {
    let sides = [
        (&config.member.listen_client_urls, &config.client_tls, "--trusted-ca-file"),
        (&config.member.listen_peer_urls, &config.peer_tls, "--peer-trusted-ca-file"),
    ];
    for (urls, tls, flag) in sides {
        let is_open = tls.trusted_ca_file.is_none() && !tls.client_cert_auth;
        for url in urls.iter().filter(|url| is_open && url.scheme.is_tls()) {
            if handshake(url).await.is_some_and(|found| found.requests_certificate) {
                report.refused(format!(
                    "the running member demands a certificate at {url}, but with the checked \
                     settings anybody could connect after the migration: check the settings for a \
                     typo, or set {flag}"
                ));
            }
        }
    }
}

async fn handshake(listen: &Url) -> Option<ProbeResult> {
    let host = if is_any(listen) { "127.0.0.1" } else { listen.host() };
    let connected = tokio::time::timeout(TIMEOUT, TcpStream::connect((host, listen.port()?))).await;
    probe(connected.ok()?.ok()?, host.to_owned().try_into().ok()?, None, TIMEOUT).await.ok()
}

/// Reads what only the API says, and returns the client if it got through.
pub(super) async fn read_status(
    config: &Config,
    access: &Access,
    findings: &mut Findings,
    report: &mut Report,
) -> Option<Client> {
    let read = read_cluster(&access.options(config), findings, report).await;
    if let Err(reason) = &read {
        report.fact("Member", "runs");
        report.unchecked(format!(
            "the member's release and alarms could not be read: {reason}; \
            {HOW_TO_REACH}"
        ));
    }
    read.ok()
}

/// A copy of the database: from its file, or if that changes too fast, from the member.
pub(super) async fn copy(
    config: &Config,
    client: Option<&Client>,
    scratch: &Scratch,
) -> Option<ScratchFile> {
    let path = database(&config.member.data_dir);
    if let Some(copy) = (0..ATTEMPTS).find_map(|_| scratch.copy(&path).ok().flatten()) {
        return Some(copy);
    }
    let copy = ScratchFile::create(&scratch.path).ok()?;
    let mut stream = response(client?.maintenance().snapshot(SnapshotRequest {})).await.ok()?;
    while let Some(chunk) = tokio::time::timeout(TIMEOUT, stream.message()).await.ok()?.ok()? {
        copy.append(&chunk.blob).ok()?;
    }
    Some(copy)
}

/// Repeats `attempt` while it fails in a way that the member's writes explain. They do not explain
/// an error that is the same each time.
pub(super) fn rehearse(
    attempt: impl Fn() -> Result<Option<Inspection>, MigrationError>,
    report: &mut Report,
) -> Result<Option<Inspection>, MigrationError> {
    let mut errors: Vec<String> = Vec::new();
    for left in (0..ATTEMPTS).rev() {
        match attempt() {
            Ok(None) => {}
            Err(error @ (MigrationError::LogGap { .. } | MigrationError::Undecided { .. })) => {
                errors.push(error.to_string());
                if errors.len() == ATTEMPTS && errors.iter().all(|it| Some(it) == errors.first()) {
                    return Err(error);
                }
            }
            Err(
                MigrationError::Log { .. } | MigrationError::Snapshot(SnapshotError::Open { .. }),
            ) if left > 0 => {}
            outcome => return outcome,
        }
    }
    report.unchecked(format!(
        "the conversion of the database was not tested, because the database changes too fast to \
         be copied: stop the member and run this again, or {HOW_TO_REACH}"
    ));
    Ok(None)
}

/// What can be checked without the database.
pub(super) fn check_files(config: &Config, findings: &mut Findings, report: &mut Report) {
    check_v2(config, findings, report);
    findings.needed_bytes = conversion::needed_bytes(findings.data_bytes);
    let data_dir = &config.member.data_dir;
    findings.free_bytes = conversion::space(data_dir).free();
    if let Err(error) = conversion::check_room(data_dir, findings.needed_bytes) {
        report.refused(error);
    }
    if let Err(error) = check_is_exchangeable(data_dir) {
        report.refused(error);
    }
}

async fn read_cluster(
    options: &Options,
    findings: &mut Findings,
    report: &mut Report,
) -> Result<Client, String> {
    let client = tokio::time::timeout(TIMEOUT, Client::connect(options)).await;
    let client = client.map_err(|_| "no response")?.map_err(|error| error.to_string())?;
    // Every release rejects this login before it reaches the log; `AuthStatus` is an entry of it.
    let login = response(client.auth().authenticate(AuthenticateRequest::default())).await;
    findings.auth_enabled = match login {
        Err(reason) if EtcdError::AuthDisabled.is_in(&reason) => Some(false),
        Err(reason) if EtcdError::LoginFailed.is_in(&reason) => Some(true),
        _ => None,
    };
    let list = response(client.cluster().member_list(MemberListRequest::default())).await;
    findings.members = list.ok().map(|list| list.members.len());
    let status = response(client.maintenance().status(StatusRequest {})).await?;
    note_status(&status, findings, report);
    Ok(client)
}

async fn response<T>(call: impl Future<Output = Result<Response<T>, Status>>) -> Result<T, String> {
    let result = tokio::time::timeout(TIMEOUT, call).await.map_err(|_| "no response")?;
    result.map(Response::into_inner).map_err(|status| status.message().to_owned())
}

fn note_status(status: &StatusResponse, findings: &mut Findings, report: &mut Report) {
    let StatusResponse { version, errors, .. } = status;
    let (member, cluster) =
        status.header.as_ref().map_or((0, 0), |header| (header.member_id, header.cluster_id));
    let members = findings.members.map_or("unknown".to_owned(), |count| count.to_string());
    report.fact(
        "Member",
        format!("{member:x} of cluster {cluster:x} runs etcd {version}; members: {members}"),
    );
    if !(Minor::read("3.3")..=Minor::read("3.7")).contains(&Minor::read(version)) {
        report.refused(format!(
            "etcd {version} is not supported: only data from releases 3.3 to 3.7 can be converted"
        ));
    }
    // etcd 3.3 does not report the size in use.
    if let Some(in_use) = u64::try_from(status.db_size_in_use).ok().filter(|bytes| *bytes > 0) {
        findings.data_bytes = in_use;
    }
    for error in errors {
        if error.starts_with(&format!("memberID:{TAKEOVER} ")) {
            findings.is_frozen = true;
        } else {
            report.differs(format!(
                "the member reports a fault, which the migration does not repair: {error}"
            ));
        }
    }
}

fn check_v2(config: &Config, findings: &mut Findings, report: &mut Report) {
    let member = &config.member;
    let content = match V2Content::read(&member.data_dir, member.wal_dir.as_deref()) {
        Ok(content) => content,
        Err(error) => {
            return report.unchecked(format!(
                "keys and users of API version 2 could not \
            be read: {error}"
            ));
        }
    };
    match conversion::check_v2(&content) {
        Ok(summary) => findings.v2 = summary,
        Err(error) => report.refused(error),
    }
}
