//! Checks the data of the Go etcd, and says what follows from it.

use std::fs;
use std::io::ErrorKind;
use std::path::Path;
use std::sync::atomic::Ordering;

use tokio::runtime::Runtime;

use super::peers;
use super::report::Report;
use super::running::{self, Access};
use super::scratch::Scratch;
use etcd_base::types::byte_size::byte_size;
use etcd_base::types::phrase::Phrase;
use etcd_cluster::startup::Inquiry;
use etcd_config::Loaded;
use etcd_lifecycle::Contents;
use etcd_migration::MigrationError;
use etcd_migration::conversion::{self, Inspection, V2Summary};
use etcd_migration::go::v2::V2Counts;
use etcd_snapshot::contents::database;
use etcd_storage::datadir::inspect;

/// The usual speed of a conversion.
const BYTES_PER_SECOND: u64 = 100_000_000;

/// What is known of a member, whether it runs or not. `None` stands for what could not be read.
#[derive(Default)]
pub(super) struct Findings {
    pub(super) members: Option<usize>,
    pub(super) auth_enabled: Option<bool>,
    pub(super) is_frozen: bool,
    pub(super) v2: V2Summary,
    /// The bytes that the conversion reads.
    pub(super) data_bytes: u64,
    pub(super) needed_bytes: u64,
    pub(super) free_bytes: u64,
}

/// Returns whether a copy of the data was converted.
pub(super) fn check(
    loaded: &Loaded,
    access: &Access,
    temporary: &Path,
    runtime: &Runtime,
    report: &mut Report,
) -> bool {
    let config = &loaded.config;
    let member = &config.member;
    let directory =
        std::path::absolute(&member.data_dir).unwrap_or_else(|_| member.data_dir.clone());
    let file_bytes = match database_bytes(&directory, member.wal_dir.as_deref()) {
        Ok(bytes) => bytes,
        Err(reason) => {
            report.refused(reason);
            return false;
        }
    };
    report.fact("Data", directory.display());
    let is_alone = runtime.block_on(peers::check(config, report));
    let scratch = Scratch::create(temporary).ok();
    let stop = scratch.as_ref().map(|scratch| scratch.stop.clone()).unwrap_or_default();
    let rehearse = |copy| {
        conversion::rehearse(
            member,
            is_alone,
            copy,
            scratch.as_ref().map(|it| it.path.as_path()),
            &stop,
        )
    };
    let mut findings = Findings { data_bytes: file_bytes, ..Findings::default() };
    let inspected = match rehearse(None) {
        Err(MigrationError::Running { .. }) => {
            runtime.block_on(running::check_stays_closed(config, report));
            let client =
                runtime.block_on(running::read_status(config, access, &mut findings, report));
            let bytes = file_bytes + conversion::needed_bytes(findings.data_bytes);
            match scratch.as_ref().filter(|scratch| conversion::space(&scratch.path).takes(bytes)) {
                Some(scratch) => {
                    let copy = || runtime.block_on(running::copy(config, client.as_ref(), scratch));
                    running::rehearse(
                        || copy().map(|copy| rehearse(Some(copy))).transpose(),
                        report,
                    )
                }
                None => {
                    lacks_room(temporary, bytes, report);
                    Ok(None)
                }
            }
        }
        stopped => stopped.inspect(|inspection| note_stopped(inspection, report)).map(Some),
    };
    let is_rehearsed = matches!(&inspected, Ok(Some(inspection)) if inspection.is_rehearsed);
    match inspected {
        _ if stop.load(Ordering::Relaxed) => {
            report.refused("the check was interrupted");
            return false;
        }
        Ok(Some(inspection)) => {
            if is_rehearsed {
                report.fact("Trial", "a copy of the data was converted successfully");
            } else {
                lacks_room(temporary, inspection.needed_bytes, report);
            }
            findings = findings_of(&inspection, file_bytes);
        }
        Ok(None) => running::check_files(config, &mut findings, report),
        Err(error) => {
            report.refused(error);
            report.unchecked(
                "the remaining data, disk space and conversion time were not checked: fix the \
                 reported problem, and run this command again",
            );
            return false;
        }
    }
    // What the conversion finds wrong with the files says more, and has ended the check.
    if let Err(error) = Inquiry::new(config, None) {
        report.refused(error);
    }
    cost(&findings, report);
    differences(loaded, &findings, report);
    if findings.members != Some(1) {
        report.unchecked("the other members were not checked: run this command on each machine");
        report.unchecked(
            "whether all members hold the same keys and users; after the migration, a member \
             that differs stops until you run `etcd rejoin`",
        );
    }
    report
        .unchecked("whether the server's user may read its key files and write to its directories");
    is_rehearsed
}

fn database_bytes(directory: &Path, wal_dir: Option<&Path>) -> Result<u64, String> {
    let shown = directory.display();
    // A Go etcd that fails on our store leaves an empty database in it.
    if let Ok(Contents::Member(_)) = inspect(directory, wal_dir) {
        return Err(format!(
            "{shown} {}: start this binary on the directory, or convert the directory back for the \
             Go etcd with `etcdutl revert`",
            Phrase::OwnStore
        ));
    }
    match fs::metadata(database(directory)) {
        Ok(file) => Ok(file.len()),
        Err(error) if error.kind() == ErrorKind::NotFound => Err(format!(
            "{shown} {}, so etcd would convert nothing at startup: pass the flags of the Go etcd, \
             or --pid",
            Phrase::NoGoData
        )),
        Err(error) => Err(format!("cannot read {shown}: {error}; run this as root")),
    }
}

fn lacks_room(temporary: &Path, bytes: u64, report: &mut Report) {
    report.unchecked(format!(
        "the conversion of the database was not tested, because the test needs {} in {}: set \
         TMPDIR to a directory with enough free space",
        byte_size(bytes),
        temporary.display()
    ));
}

fn note_stopped(inspection: &Inspection, report: &mut Report) {
    let identity = inspection.identity;
    let members = inspection.members.len();
    let member = identity.member;
    let cluster = identity.cluster;
    report.fact("Member", format!("{member} of cluster {cluster} is stopped; members: {members}"));
}

fn findings_of(inspection: &Inspection, file_bytes: u64) -> Findings {
    Findings {
        members: Some(inspection.members.len()),
        auth_enabled: Some(inspection.auth_enabled),
        is_frozen: inspection.is_frozen,
        v2: inspection.v2,
        data_bytes: file_bytes.min(inspection.needed_bytes),
        needed_bytes: inspection.needed_bytes,
        free_bytes: inspection.free_bytes,
    }
}

fn cost(findings: &Findings, report: &mut Report) {
    let needed = byte_size(findings.needed_bytes);
    let free = match findings.free_bytes {
        u64::MAX => "the file system does not report its free space".to_owned(),
        bytes => format!("{} free", byte_size(bytes)),
    };
    report.fact("Space", format!("{needed} in addition to the old files, which are kept; {free}"));
    let seconds = findings.data_bytes.div_ceil(BYTES_PER_SECOND).max(1);
    let speed = byte_size(BYTES_PER_SECOND);
    report.fact("Time", format!("about {seconds} s (an estimate, at {speed} a second)"));
}

fn differences(loaded: &Loaded, findings: &Findings, report: &mut Report) {
    if findings.members.is_some_and(|members| members > 1) {
        report.differs(
            "Go and Rust members do not work together: this member serves no client until a \
             majority of the members runs this binary, and writes pause once during the migration",
        );
    }
    if findings.auth_enabled != Some(false) {
        let condition = if findings.auth_enabled.is_some() { "as" } else { "if" };
        for rule in [
            "permissions are also checked in nested transactions, in lease requests, and when a \
             request returns previous values",
            "a watch with --from-key needs permission to read all keys from that key on",
            "only the role root may compact",
            "status, member list and alarm list need a login",
        ] {
            report.differs(format!("{condition} authentication is enabled, {rule}"));
        }
        report.unchecked(
            "whether clients rely on the looser permissions of older releases of \
            the Go etcd",
        );
    }
    old_clients(loaded, findings.v2, report);
    if findings.is_frozen {
        report.differs(
            "the cluster is frozen (read-only), and refuses writes until you run \
            `etcdctl alarm disarm`",
        );
    }
    report.differs(
        "there will be no member/snap/db: scripts that copy this file will fail, and a sidecar \
         that finds the file missing may delete the data directory",
    );
}

fn old_clients(loaded: &Loaded, v2: V2Summary, report: &mut Report) {
    let config = &loaded.config;
    let V2Summary { counts, dropped, is_of_3_3 } = v2;
    let member = config.member.after_conversion(is_of_3_3);
    if counts != V2Counts::default() {
        report.differs(if member.enable_v2 {
            format!(
                "API version 2 keeps its data ({counts}) but not its past events: a watch from an \
                 earlier index gets error 401, and the client must read the keys again"
            )
        } else {
            format!("API version 2 has data ({counts}), and is served only with --enable-v2")
        });
        report.differs(
            "clients of API version 3 see the keys of version 2 under /_etcd/v2/, and a lease \
             for each TTL",
        );
    }
    if !dropped.is_empty() {
        report.differs(format!("the users of API version 2 are not imported ({dropped})"));
    }
    if !is_of_3_3 {
        return;
    }
    report.differs(
        "etcdctl uses API version 3 by default: set ETCDCTL_API=2 for scripts that use `get`, `set`, \
         `mk`, `ls`, `watch`, `cluster-health`, `member` or --ca-file as in etcd 3.3",
    );
    report.differs("log messages differ, and are in JSON unless --log-format=console is set");
    let tls = &config.client_tls;
    let is_tls = member.listen_client_urls.iter().any(|url| url.scheme.is_tls());
    let has_ca_file =
        loaded.provenance.iter().any(|it| it.name == "ca-file" && !it.value.is_empty());
    if is_tls && tls.trusted_ca_file.is_some() && !tls.client_cert_auth && !has_ca_file {
        report.differs(
            "clients without a certificate are refused; etcd 3.3 refused them only with --ca-file \
             or --client-cert-auth. To keep serving such clients, remove --trusted-ca-file",
        );
    }
}
