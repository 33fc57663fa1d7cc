//! Checks the data of the Go etcd, and says what follows from it.

use std::fs;
use std::io::ErrorKind;

use super::report::Report;
use super::running::{self, Access};
use crate::backup::BackupError;
use crate::backup::contents::database;
use crate::bootstrap::Inquiry;
use crate::config::Config;
use crate::lifecycle::{Contents, Step, decide};
use crate::migration::conversion::{self, Inspection};
use crate::migration::go::v2::V2Counts;
use crate::types::byte_size::byte_size;

/// The usual speed of a conversion.
const BYTES_PER_SECOND: u64 = 100_000_000;

/// What is known of a member, whether it runs or not. `None` stands for what could not be read.
#[derive(Default)]
pub(super) struct Findings {
    pub(super) members: Option<usize>,
    pub(super) auth_enabled: Option<bool>,
    pub(super) is_frozen: bool,
    pub(super) v2: V2Counts,
    /// The bytes that the conversion reads.
    pub(super) data_bytes: u64,
    pub(super) needed_bytes: u64,
    pub(super) free_bytes: u64,
}

pub(super) fn check(config: &Config, access: &Access, report: &mut Report) {
    let member = &config.member;
    let directory =
        std::path::absolute(&member.data_dir).unwrap_or_else(|_| member.data_dir.clone());
    let file_bytes = match fs::metadata(database(&directory)) {
        Ok(file) => file.len(),
        Err(error) if error.kind() == ErrorKind::NotFound => {
            return report.refused(format!(
                "{} holds no data of the Go etcd, so a start would convert nothing: give the flags \
                 of that server, or --pid",
                directory.display()
            ));
        }
        Err(error) => {
            let directory = directory.display();
            return report.refused(format!("cannot read {directory}: {error}; run this as root"));
        }
    };
    report.fact("Data", directory.display());
    let inquiry = Inquiry::new(config, None);
    if let Ok(Inquiry { facts, .. }) = &inquiry {
        match (decide(facts), &facts.contents) {
            (Step::Refuse(refusal), _) => report.refused(refusal),
            (_, Contents::GoEtcd | Contents::Converting) => {}
            (step, _) => report.refused(format!("a start would convert nothing: {step}")),
        }
    }
    let findings = match conversion::inspect(&directory, member.wal_dir.as_deref()) {
        Ok(inspection) => of_stopped(&inspection, file_bytes, report),
        Err(BackupError::Running { .. }) => running::check(config, access, file_bytes, report),
        Err(error) => {
            report.refused(error);
            return report
                .unchecked("the rest of the data, space and time: run this again afterwards");
        }
    };
    // What the conversion finds wrong with the files says more, and has ended the check.
    if let Err(error) = inquiry {
        report.refused(error);
    }
    cost(&findings, report);
    differences(config, &findings, report);
    if findings.members != Some(1) {
        report.unchecked("the other members: run this on each machine");
    }
    report.unchecked("whether the server's user may read its keys and write to its directories");
}

fn of_stopped(inspection: &Inspection, file_bytes: u64, report: &mut Report) -> Findings {
    let identity = inspection.identity;
    let members = inspection.members.len();
    let member = identity.member;
    let cluster = identity.cluster;
    report.fact("Member", format!("{member} of cluster {cluster} is stopped; members: {members}"));
    Findings {
        members: Some(members),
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
    let free = byte_size(findings.free_bytes);
    report.fact("Space", format!("{needed} beside the old files, which stay; {free} free"));
    let seconds = findings.data_bytes.div_ceil(BYTES_PER_SECOND).max(1);
    let speed = byte_size(BYTES_PER_SECOND);
    report.fact("Time", format!("about {seconds} s (an estimate, at {speed} a second)"));
}

fn differences(config: &Config, findings: &Findings, report: &mut Report) {
    if findings.members.is_some_and(|members| members > 1) {
        report.differs(
            "members of the two programs do not work together: this one is not ready until a \
             majority is exchanged, and writes pause once",
        );
    }
    if findings.auth_enabled != Some(false) {
        let condition = if findings.auth_enabled.is_some() { "as" } else { "if" };
        for rule in [
            "permissions are also checked in nested transactions, for leases and for previous values",
            "a watch from a key on needs the permission to read to the end",
            "only the role root may compact",
            "status, member list and alarm list need a login",
        ] {
            report.differs(format!("{condition} authentication is enabled, {rule}"));
        }
        report.unchecked("whether clients rely on the looser permissions of older releases");
    }
    if findings.v2 != V2Counts::default() && !config.member.enable_v2 {
        report.differs(format!(
            "API version 2 has data ({}), and is served only with --enable-v2, which was the \
             default up to etcd 3.3; the packages set it when they replace such a release",
            findings.v2
        ));
    }
    if findings.is_frozen {
        report.differs("the cluster is frozen, and refuses writes until `etcdctl alarm disarm`");
    }
    report.differs(
        "there will be no member/snap/db: a script that copies it fails, and a sidecar that needs \
         it may delete the data directory",
    );
}
