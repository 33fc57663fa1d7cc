//! Output of `endpoint status` and `endpoint hashkv`.

use crate::print::members::texts;
use crate::print::{Output, fields, header_of};
use etcd_base::types::go_formats::quote;
use etcd_base::types::version::Level;
use etcd_base::types::version::Level::{V3_5, V3_7};
use etcd_command::failure::Failure;
use etcd_command::format::field;
use etcd_command::format::json::{Object, Switch, array, text};
use etcd_command::format::{Format, json, table};
use etcd_proto::etcdserverpb::{DowngradeInfo, HashKvResponse, StatusResponse};

pub(crate) use etcd_base::types::byte_size::byte_size as size;

#[derive(Debug)]
pub(crate) struct ServerStatus {
    pub(crate) endpoint: String,
    pub(crate) status: StatusResponse,
    /// When the server's certificate expires, such as "in 29 days"; `None` without TLS.
    pub(crate) expiry: Option<String>,
}

/// A column of `endpoint status`: the first release that has it, its header, and its cell.
type Column = (Level, &'static str, fn(&ServerStatus) -> String);

/// The columns of the simple and table formats, in their order.
const COLUMNS: [Column; 16] = [
    (V3_5, "endpoint", |one| one.endpoint.clone()),
    (V3_5, "ID", |one| format!("{:x}", one.member_id())),
    (V3_5, "version", |one| one.status.version.clone()),
    (V3_7, "storage version", |one| one.status.storage_version.clone()),
    (V3_5, "db size", |one| bytes(one.status.db_size)),
    (V3_7, "in use", |one| bytes(one.status.db_size_in_use)),
    (V3_7, "percentage not in use", |one| format!("{}%", percent_unused(&one.status))),
    (V3_7, "quota", |one| bytes(one.status.db_size_quota)),
    (V3_5, "is leader", |one| (one.status.leader == one.member_id()).to_string()),
    (V3_5, "is learner", |one| one.status.is_learner.to_string()),
    (V3_5, "raft term", |one| one.status.raft_term.to_string()),
    (V3_5, "raft index", |one| one.status.raft_index.to_string()),
    (V3_5, "raft applied index", |one| one.status.raft_applied_index.to_string()),
    (V3_5, "errors", |one| one.status.errors.join(", ")),
    (V3_7, "downgrade target version", |one| one.downgrade().target_version),
    (V3_7, "downgrade enabled", |one| one.downgrade().enabled.to_string()),
];

impl ServerStatus {
    fn member_id(&self) -> u64 {
        header_of(self.status.header.as_ref()).member_id
    }

    fn downgrade(&self) -> DowngradeInfo {
        self.status.downgrade_info.clone().unwrap_or_default()
    }
}

fn bytes(count: i64) -> String {
    size(u64::try_from(count).unwrap_or_default())
}

/// The sizes come from the server, so neither an overflow nor a size of zero may panic.
fn percent_unused(status: &StatusResponse) -> i128 {
    let used = (i128::from(status.db_size_in_use) * 100).checked_div(status.db_size.into());
    100 - used.unwrap_or(100)
}

pub(crate) fn statuses(output: Output, all: &[ServerStatus]) -> Result<String, Failure> {
    let columns = || COLUMNS.iter().filter(|(since, ..)| *since <= output.level);
    let row = |one| columns().map(|(.., cell)| cell(one)).collect::<Vec<_>>();
    match output.format {
        Format::Simple => Ok(all.iter().map(|one| row(one).join(", ") + "\n").collect()),
        Format::Json => Ok(list_or_null(all.iter().map(|one| status_json(output.level, one)))),
        Format::Fields => Ok(all.iter().map(|one| status_fields(output, one)).collect()),
        Format::Table => {
            let mut headers: Vec<&str> = columns().map(|(_, header, _)| *header).collect();
            let mut rows: Vec<_> = all.iter().map(row).collect();
            // Our "cert expires" column comes last, so that etcd's keep their positions.
            if all.iter().any(|one| one.expiry.is_some()) {
                headers.push("cert expires");
                for (row, one) in rows.iter_mut().zip(all) {
                    row.push(one.expiry.clone().unwrap_or_default());
                }
            }
            Ok(table::draw(output.level, &headers, &rows))
        }
        Format::Protobuf => Err(Failure::unsupported("protobuf")),
    }
}

/// Go's `encoding/json` writes a nil slice as `null`.
fn list_or_null(items: impl Iterator<Item = String>) -> String {
    let items: Vec<String> = items.collect();
    if items.is_empty() { "null\n".to_owned() } else { array(items.into_iter()) + "\n" }
}

/// An endpoint's status as JSON. When emulating 3.5 it adds the storage version and a downgrade
/// under way to the fields of etcdctl 3.5, because scripts may rely on them.
fn status_json(level: Level, one: &ServerStatus) -> String {
    let status = &one.status;
    let storage = &one.status.storage_version;
    let mut object = Object::default()
        .always("header", json::header(status.header.as_ref()))
        .unless_empty("version", text(&status.version), status.version.is_empty())
        .number("dbSize", status.db_size)
        .number("leader", status.leader)
        .number("raftIndex", status.raft_index)
        .number("raftTerm", status.raft_term)
        .number("raftAppliedIndex", status.raft_applied_index)
        .unless_empty("errors", texts(&status.errors), status.errors.is_empty())
        .number("dbSizeInUse", status.db_size_in_use)
        .number("isLearner", Switch(status.is_learner))
        .unless_empty("storageVersion", text(storage), storage.is_empty());
    if level == V3_7 {
        object = object.number("dbSizeQuota", status.db_size_quota);
    }
    if let Some(DowngradeInfo { enabled, target_version: target }) = &status.downgrade_info
        && (*enabled || level == V3_7)
    {
        let info = Object::default().number("enabled", Switch(*enabled));
        let info = info.unless_empty("targetVersion", text(target), target.is_empty());
        object = object.always("downgradeInfo", info.end());
    }
    Object::default().always("Endpoint", text(&one.endpoint)).always("Status", object.end()).end()
}

fn status_fields(output: Output, one: &ServerStatus) -> String {
    let status = &one.status;
    let downgrade = one.downgrade();
    let mut out = String::new();
    fields::header(&mut out, output, status.header.as_ref());
    for (only_in, name, value) in [
        (None, "Version", quote(status.version.as_bytes())),
        (Some(V3_7), "StorageVersion", quote(status.storage_version.as_bytes())),
        (None, "DBSize", status.db_size.to_string()),
        (Some(V3_7), "DBSizeInUse", status.db_size_in_use.to_string()),
        (Some(V3_7), "DBSizeQuota", status.db_size_quota.to_string()),
        (None, "Leader", status.leader.to_string()),
        (None, "IsLearner", status.is_learner.to_string()),
        (None, "RaftIndex", status.raft_index.to_string()),
        (Some(V3_5), "RaftTerm", status.raft_term.to_string()),
        (None, "RaftAppliedIndex", status.raft_applied_index.to_string()),
        (None, "Errors", format!("[{}]", status.errors.join(" "))),
        (None, "Endpoint", quote(one.endpoint.as_bytes())),
        (Some(V3_7), "DowngradeTargetVersion", quote(downgrade.target_version.as_bytes())),
        (Some(V3_7), "DowngradeEnabled", downgrade.enabled.to_string()),
    ] {
        if only_in.is_none_or(|level| level == output.level) {
            field(&mut out, name, value);
        }
    }
    out + "\n"
}

pub(crate) fn hashes(output: Output, all: &[(String, HashKvResponse)]) -> Result<String, Failure> {
    let has_revision = output.level == V3_7;
    let rows = all.iter().map(|(endpoint, response)| {
        let revision = has_revision.then(|| response.hash_revision.to_string());
        [endpoint.clone(), response.hash.to_string()]
            .into_iter()
            .chain(revision)
            .collect::<Vec<_>>()
    });
    let json = all.iter().map(|(endpoint, response)| {
        let object = Object::default()
            .always("header", json::header(response.header.as_ref()))
            .number("hash", response.hash)
            .number("compact_revision", response.compact_revision)
            .number("hash_revision", if has_revision { response.hash_revision } else { 0 });
        Object::default().always("Endpoint", text(endpoint)).always("HashKV", object.end()).end()
    });
    match output.format {
        Format::Simple => Ok(rows.map(|row| row.join(", ") + "\n").collect()),
        Format::Json if output.level == V3_7 => Ok(list_or_null(json)),
        Format::Json => Ok(array(json) + "\n"),
        Format::Fields => {
            Ok(all.iter().map(|(endpoint, hash)| hash_fields(output, endpoint, hash)).collect())
        }
        Format::Table => {
            let headers =
                ["endpoint", "hash"].into_iter().chain(has_revision.then_some("hash revision"));
            Ok(table::draw(output.level, &headers.collect::<Vec<_>>(), &rows.collect::<Vec<_>>()))
        }
        Format::Protobuf => Err(Failure::unsupported("protobuf")),
    }
}

fn hash_fields(output: Output, endpoint: &str, response: &HashKvResponse) -> String {
    let mut out = String::new();
    fields::header(&mut out, output, response.header.as_ref());
    field(&mut out, "Endpoint", quote(endpoint.as_bytes()));
    field(&mut out, "Hash", response.hash);
    if output.level == V3_7 {
        field(&mut out, "HashRevision", response.hash_revision);
    }
    out + "\n"
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn sizes_are_rounded_as_by_etcdctl() {
        for (bytes, text) in [
            (0, "0 B"),
            (999, "999 B"),
            (1_000, "1.0 kB"),
            (20_480, "20 kB"),
            (24_576, "25 kB"),
            (1_540_000, "1.5 MB"),
            (2_147_483_648, "2.1 GB"),
        ] {
            assert_eq!(size(bytes), text);
        }
    }

    #[test]
    fn servers_with_certificates_add_a_column() {
        let one = |expiry: Option<&str>| ServerStatus {
            endpoint: "e".to_owned(),
            status: StatusResponse::default(),
            expiry: expiry.map(str::to_owned),
        };
        let plain = statuses(Format::Table.into(), &[one(None)]).unwrap();
        assert!(plain.contains("| ERRORS |\n"), "{plain}");
        let mixed = statuses(Format::Table.into(), &[one(None), one(Some("in 29 days"))]).unwrap();
        assert!(mixed.contains("| ERRORS | CERT EXPIRES |\n"), "{mixed}");
        assert!(mixed.contains("|   in 29 days |\n"), "{mixed}");
        assert_eq!(statuses(Format::Json.into(), &[]).unwrap(), "null\n");
        assert_eq!(hashes(Format::Json.into(), &[]).unwrap(), "[]\n");
    }

    #[test]
    fn the_level_alone_selects_the_layout_of_endpoint_status() {
        let old = StatusResponse { db_size: 20_480, db_size_in_use: 12_288, ..Default::default() };
        let downgrade_info =
            Some(DowngradeInfo { enabled: true, target_version: "3.6.0".to_owned() });
        let new = StatusResponse {
            storage_version: "3.7.0".to_owned(),
            db_size_quota: 2_147_483_648,
            downgrade_info,
            ..old.clone()
        };
        let print = |level, format: Format, status: &StatusResponse| {
            let one =
                ServerStatus { endpoint: "e".to_owned(), status: status.clone(), expiry: None };
            statuses(Output { level, ..format.into() }, &[one]).unwrap()
        };
        for format in [Format::Simple, Format::Fields, Format::Table] {
            assert_eq!(print(V3_5, format, &new), print(V3_5, format, &old));
        }
        let json = print(V3_5, Format::Json, &new);
        assert!(json.contains(r#""storageVersion":"3.7.0","downgradeInfo":{"enabled":true"#));
        assert_eq!(print(V3_5, Format::Simple, &new), "e, 0, , 20 kB, true, false, 0, 0, 0, \n");
        let line =
            "e, 0, , 3.7.0, 20 kB, 12 kB, 40%, 2.1 GB, true, false, 0, 0, 0, , 3.6.0, true\n";
        assert_eq!(print(V3_7, Format::Simple, &new), line);
        assert_eq!(print(V3_7, Format::Simple, &StatusResponse::default()).split(", ").count(), 16);
        let json = r#""dbSizeQuota":2147483648,"downgradeInfo":{"enabled":true,"targetVersion":"3.6.0"}}}"#;
        assert!(print(V3_7, Format::Json, &new).contains(json));
    }

    #[test]
    fn the_hash_revision_is_printed_at_level_3_7_only() {
        let print = |level, format: Format, hash_revision| {
            let response = HashKvResponse { hash: 7, hash_revision, ..Default::default() };
            hashes(Output { level, ..format.into() }, &[("e".to_owned(), response)]).unwrap()
        };
        for format in [Format::Simple, Format::Json, Format::Fields, Format::Table] {
            assert_eq!(print(V3_5, format, 5), print(V3_5, format, 0));
        }
        assert_eq!(print(V3_7, Format::Simple, 5), "e, 7, 5\n");
        assert!(print(V3_7, Format::Fields, 5).contains("\"Hash\" : 7\n\"HashRevision\" : 5\n"));
        let table = "\
┌──────────┬──────┬───────────────┐
│ ENDPOINT │ HASH │ HASH REVISION │
├──────────┼──────┼───────────────┤
│        e │    7 │             5 │
└──────────┴──────┴───────────────┘
";
        assert_eq!(print(V3_7, Format::Table, 5), table);
    }
}
