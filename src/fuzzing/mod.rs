//! Fuzz targets: every decoder of the daemon as a function of bytes. `fuzz/run` runs them under
//! libFuzzer, and `fuzzing/tests.rs` as property tests.
//!
//! No target may panic or take a minute for one input, and formats that promise a round trip must
//! re-encode to the same bytes. Only libFuzzer checks memory use, with a limit of 2 GiB.
//! Compiled only for tests and with `--cfg fuzzing`.

use prost::Message;

use etcd_admin::application::Application;
use etcd_admin::cert;
use etcd_admin::user_certificate::Login;
use etcd_api::grpc::fuzz as api;
use etcd_api::json_gateway::fuzz as gateway;
use etcd_archive::fuzz as archive;
use etcd_base::telemetry::logging;
use etcd_base::types::url::Url;
use etcd_cluster::startup::{Identity, fuzz as bootstrap};
use etcd_config::fuzz as config;
use etcd_consensus::fuzz as consensus;
use etcd_kubernetes::fuzz as statefulset;
use etcd_migration::fuzz as migration;
use etcd_net::transport::dns::fuzz as dns;
use etcd_net::transport::fuzz as transport;
use etcd_pki::certs::fuzz as certs;
use etcd_pki::issuer::fuzz as issuer;
use etcd_proto::peer;
use etcd_state::fuzz as state;
use etcd_state::logins::fuzz as tokens;
use etcd_storage::fuzz as storage;
use etcd_storage::wal::fuzz as wal;
use etcdctl::fuzz as ctl;

/// A fuzz target: feeds arbitrary bytes to one decoder.
pub type Target = fn(&[u8]);

pub const TARGETS: [(&str, Target); 43] = [
    ("wal_header", wal::header),
    ("wal_frame", wal::frame),
    ("wal_segment", wal::segment),
    ("data_dir", storage::format),
    ("journal", storage::journal),
    ("go_log", migration::log),
    ("go_members", migration::members),
    ("archive_segment", archive::segment),
    ("archive_object", archive::object),
    ("v2_pending", migration::v2_pending),
    ("member_files", member_files),
    ("pki_files", pki_files),
    ("bolt", storage::bolt),
    ("identity", identity),
    ("record", state::record),
    ("tables", state::tables),
    ("checkpoint", state::checkpoint),
    ("snapshot_chunk", state::snapshot_chunk),
    ("log_entry", consensus::entry),
    ("peer_append", consensus::append),
    ("peer_message", peer_message),
    ("peer_compare", consensus::comparison),
    ("peer_headers", consensus::headers),
    ("peer_json", peer_json),
    ("revocation", transport::revocation),
    ("config_file", config::file),
    ("flags", config::flags),
    ("variables", config::variables),
    ("setting", setting),
    ("urls", urls),
    ("pem", pem),
    ("token", token),
    ("enrolment", issuer::enrolment),
    ("http2", transport::http2),
    ("authority", transport::authority),
    ("frames", api::frames),
    ("request", api::request),
    ("head", api::head),
    ("json", gateway::texts),
    ("dns", dns::dns),
    ("ctl_words", ctl::words),
    ("ctl_typed", ctl::typed),
    ("ctl_settings", settings),
];

fn pem(bytes: &[u8]) {
    transport::pem(bytes);
    certs::pem(bytes);
    tokens::pem(bytes);
}

/// Fuzzes the decoders of peer messages, including small ones that are only protobuf-decoded.
fn peer_message(bytes: &[u8]) {
    consensus::message(bytes);
    let _ = (peer::ProposeAnswer::decode(bytes), peer::ReadIndexAnswer::decode(bytes));
    let _ = (peer::ChangeAnswer::decode(bytes), peer::LeaseQuestion::decode(bytes));
    let _ = (peer::AppliedHashQuestion::decode(bytes), peer::KvHashQuestion::decode(bytes));
    let _ = (peer::TermQuestion::decode(bytes), peer::TermAnswer::decode(bytes));
    let _ = (peer::ReadIndexRequest::decode(bytes), peer::ProbeAnswer::decode(bytes));
    let _ = peer::TunnelBytes::decode(bytes);
}

fn member_files(bytes: &[u8]) {
    storage::marks(bytes);
    config::member_file(bytes);
}

fn pki_files(bytes: &[u8]) {
    certs::names(bytes);
    statefulset::ca_copy(bytes);
    let _ = (serde_json::from_slice::<Application>(bytes), serde_json::from_slice::<Login>(bytes));
}

fn peer_json(bytes: &[u8]) {
    bootstrap::peer_responses(bytes);
    api::hash_request(bytes);
}

/// Parses the value of a server setting, including the JSON of the log rotation setting.
fn setting(bytes: &[u8]) {
    config::value(bytes);
    logging::rotation(bytes);
}

/// Parses the settings files of `etcdctl` and of `etcd cert init`.
fn settings(bytes: &[u8]) {
    ctl::settings(bytes);
    cert::described(bytes);
}

fn token(bytes: &[u8]) {
    issuer::token(bytes);
    tokens::token(bytes);
}

fn identity(bytes: &[u8]) {
    if let Ok(identity) = Identity::from_text(bytes) {
        assert_eq!(Identity::from_text(identity.to_text().as_bytes()), Ok(identity));
    }
}

fn urls(bytes: &[u8]) {
    let text = String::from_utf8_lossy(bytes);
    let _ = Url::parse_list(&text);
    if let Ok(url) = Url::parse(&text) {
        assert_eq!(Url::parse(&url.to_string()).ok(), Some(url.clone()), "{text:?}");
        let _ = (url.host(), url.port());
    }
}

#[cfg(test)]
mod tests;
