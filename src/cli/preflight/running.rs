//! Checks a member that runs. Its database cannot be read then, so the facts come from its API, by
//! requests that add nothing to its log, and from the files of its v2 store.

use std::net::IpAddr;
use std::path::PathBuf;
use std::time::Duration;

use tonic::{Response, Status};

use super::data::Findings;
use super::report::Report;
use crate::client::{Client, Options};
use crate::config::{Config, Launch, Tls};
use crate::export::schema::TAKEOVER;
use crate::migration::conversion;
use crate::migration::go::v2::{V2Content, V2Counts};
use crate::proto::etcdserverpb::{
    AuthenticateRequest, MemberListRequest, StatusRequest, StatusResponse,
};
use crate::storage::datadir::check_is_exchangeable;
use crate::types::url::Url;
use crate::types::version::Minor;

const TIMEOUT: Duration = Duration::from_secs(15);
const HOW_TO_REACH: &str =
    "if the member demands them, set ETCDCTL_CERT, ETCDCTL_KEY, ETCDCTL_CACERT and ETCDCTL_USER";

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
    let is_any = listen.host().parse::<IpAddr>().is_ok_and(|address| address.is_unspecified());
    match listen.port().filter(|_| is_any) {
        Some(port) => format!("{}://127.0.0.1:{port}", listen.scheme.as_str()),
        None => listen.to_string(),
    }
}

/// `file_bytes` is the size of the database, which counts if the member does not say what it uses.
pub(super) fn check(
    config: &Config,
    access: &Access,
    file_bytes: u64,
    report: &mut Report,
) -> Findings {
    let mut findings = Findings { data_bytes: file_bytes, ..Findings::default() };
    let runtime = tokio::runtime::Builder::new_current_thread().enable_all().build();
    let read = runtime.map_err(|error| error.to_string()).and_then(|runtime| {
        runtime.block_on(read_cluster(&access.options(config), &mut findings, report))
    });
    if let Err(reason) = read {
        report.fact("Member", "runs");
        report.unchecked(format!("its release, alarms and size in use: {reason}; {HOW_TO_REACH}"));
    }
    check_v2(config, &mut findings, report);
    findings.needed_bytes = conversion::needed_bytes(findings.data_bytes);
    let data_dir = &config.member.data_dir;
    findings.free_bytes = conversion::space(data_dir).free();
    if let Err(error) = conversion::check_room(data_dir, findings.needed_bytes) {
        report.refused(error);
    }
    if let Err(error) = check_is_exchangeable(data_dir) {
        report.refused(error);
    }
    report.unchecked(
        "the database and the last entries of the log, which change while the member runs: stop it \
         and run this again to have them checked",
    );
    findings
}

async fn read_cluster(
    options: &Options,
    findings: &mut Findings,
    report: &mut Report,
) -> Result<(), String> {
    let client = tokio::time::timeout(TIMEOUT, Client::connect(options)).await;
    let client = client.map_err(|_| "no response")?.map_err(|error| error.to_string())?;
    // Every release rejects this login before it reaches the log; `AuthStatus` is an entry of it.
    let login = response(client.auth().authenticate(AuthenticateRequest::default())).await;
    findings.auth_enabled = match login {
        Err(reason) if reason.ends_with("authentication is not enabled") => Some(false),
        Err(reason) if reason.contains("authentication failed") => Some(true),
        _ => None,
    };
    let list = response(client.cluster().member_list(MemberListRequest::default())).await;
    findings.members = list.ok().map(|list| list.members.len());
    let status = response(client.maintenance().status(StatusRequest {})).await?;
    note_status(&status, findings, report);
    Ok(())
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
        report
            .refused(format!("etcd {version} is not among the releases 3.3 to 3.7, which convert"));
    }
    // etcd 3.3 does not report the size in use.
    if let Some(in_use) = u64::try_from(status.db_size_in_use).ok().filter(|bytes| *bytes > 0) {
        findings.data_bytes = in_use;
    }
    for error in errors {
        if error.starts_with(&format!("memberID:{TAKEOVER} ")) {
            findings.is_frozen = true;
        } else {
            report
                .differs(format!("the member reports a fault, which a move does not end: {error}"));
        }
    }
}

fn check_v2(config: &Config, findings: &mut Findings, report: &mut Report) {
    let member = &config.member;
    let content = match V2Content::read(&member.data_dir, member.wal_dir.as_deref()) {
        Ok(content) => content,
        Err(error) => return report.unchecked(format!("keys and users of API version 2: {error}")),
    };
    findings.v2 = content.counts();
    match conversion::check_v2(&content, findings.members.unwrap_or(1)) {
        Err(error) => report.refused(error),
        Ok(()) if findings.members.is_none() && findings.v2 != V2Counts::default() => report
            .unchecked(
                "whether there are other members: a cluster with keys of API version 2 is refused",
            ),
        Ok(()) => {}
    }
}
