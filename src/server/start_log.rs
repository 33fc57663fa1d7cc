//! The log lines of a start. Operators search for them, so they keep etcd's wording.

use etcd_base::telemetry::metrics::Registry;
use etcd_base::types::go_formats;
use etcd_base::types::pki_files;
use etcd_base::types::shell::shell_path;
use etcd_base::types::url::Url;
use etcd_base::types::version;
use etcd_cluster::startup::Identity;
use etcd_config::{ClusterState, Config, Loaded, Retention, masked_command_line};
use etcd_installation::CertTask;
use etcd_lifecycle::Contents;
use etcd_pki::certs::{Files, Layout};
use etcd_state::quota;
use etcd_storage::go_etcd_data;

/// Logs the command line, the notes and warnings from loading, and the effective settings.
pub(super) fn configuration(loaded: &Loaded) {
    tracing::info!(args = ?masked_command_line(), "Running: ");
    for note in &loaded.notes {
        tracing::info!("{note}");
    }
    for warning in &loaded.warnings {
        tracing::warn!("{warning}");
    }
    settings(&loaded.config);
}

fn settings(config: &Config) {
    let Config { member, cluster, comparisons: checks, compaction, .. } = config;
    let existing = cluster.initial_cluster_state == ClusterState::Existing;
    let (mode, retention) = match compaction.retention {
        Retention::Periodic(time) => ("periodic", go_formats::duration(time)),
        Retention::Revision(count) => ("revision", count.to_string()),
    };
    let wal_dir = member.wal_dir.as_ref().map(|dir| dir.display().to_string());
    tracing::info!(
        "etcd-version" = member.emulated_version.release(),
        implementation = version::IMPLEMENTATION,
        version = version::OURS,
        "git-sha" = version::commit(),
        name = member.name,
        "data-dir" = %member.data_dir.display(),
        "wal-dir" = wal_dir.unwrap_or_default(),
        "force-new-cluster" = cluster.force_new,
        "heartbeat-interval" = %go_formats::duration(member.heartbeat_interval),
        "election-timeout" = %go_formats::duration(member.election_timeout),
        "snapshot-count" = member.snapshot_count,
        "snapshot-catchup-entries" = member.snapshot_catchup_entries,
        "initial-advertise-peer-urls" = ?texts(&member.initial_advertise_peer_urls),
        "listen-peer-urls" = ?texts(&member.listen_peer_urls),
        "advertise-client-urls" = ?texts(&member.advertise_client_urls),
        "listen-client-urls" = ?texts(&member.listen_client_urls),
        "listen-metrics-urls" = ?texts(&member.listen_metrics_urls),
        cors = ?member.cors,
        "host-whitelist" = ?member.host_whitelist,
        "initial-cluster" = cluster.initial_cluster,
        "initial-cluster-state" = if existing { "existing" } else { "new" },
        "initial-cluster-token" = cluster.token,
        "quota-backend-bytes" = quota::bytes(member.quota_backend_bytes),
        "max-request-bytes" = member.max_request_bytes,
        "max-concurrent-streams" = member.max_concurrent_streams,
        "pre-vote" = cluster.pre_vote,
        "initial-corrupt-check" = checks.initial,
        "corrupt-check-time-interval" = %go_formats::duration(checks.everything),
        "compact-check-time-enabled" = checks.kept,
        "auto-compaction-mode" = mode,
        "auto-compaction-retention" = retention,
        "starting an etcd server"
    );
}

/// Logs the member and cluster IDs, and exports `etcd_server_id`.
pub(super) fn member_ids(identity: Identity, served_before: bool, registry: &Registry) {
    let member = identity.member;
    let cluster = identity.cluster;
    let which = if served_before { "restarting local member" } else { "starting local member" };
    tracing::info!("local-member-id" = %member, "cluster-id" = %cluster, "{which}");
    let id = member.to_string();
    registry.fact("etcd_server_id", "Server or member ID in hexadecimal format.", "server_id", &id);
}

/// Warns of data of a Go etcd that this start does not read. This server may have replaced that
/// etcd, whose clients would then find their keys gone.
pub(super) fn go_etcd_data(config: &Config, contents: &Contents) {
    let root = &config.member.data_dir;
    if contents.store().is_some() && go_etcd_data::has_log(root) {
        tracing::warn!(
            "data-dir" = %root.display(),
            "the Go etcd has run on this directory without --wal-dir, and created a separate, \
             empty store in member/wal and member/snap; this member does not have any keys that \
             clients wrote during that run"
        );
    }
    // A joining member receives all data from the cluster.
    let joins = config.cluster.initial_cluster_state == ClusterState::Existing;
    if let Some(old) = go_etcd_data::beside(root).filter(|_| !joins) {
        tracing::warn!(
            "data-dir" = %std::path::absolute(root).unwrap_or_else(|_| root.clone()).display(),
            found = %old.display(),
            "creating an empty store, because --data-dir is a new directory; the Go etcd's data \
             in another directory (see the field `found`) is ignored; {}",
            go_etcd_data::KEEP_KEYS
        );
    }
}

/// Logs the listen and advertise URLs.
pub(super) fn urls(identity: Identity, config: &Config) {
    let member = &config.member;
    tracing::info!(
        "local-member-id" = %identity.member,
        "initial-advertise-peer-urls" = ?texts(&member.initial_advertise_peer_urls),
        "listen-peer-urls" = ?texts(&member.listen_peer_urls),
        "advertise-client-urls" = ?texts(&member.advertise_client_urls),
        "listen-client-urls" = ?texts(&member.listen_client_urls),
        "listen-metrics-urls" = ?texts(&member.listen_metrics_urls),
        "now serving peer/client/metrics"
    );
    unverified_peer_ports(config);
}

fn unverified_peer_ports(config: &Config) {
    const TEXT: &str = "this peer port does not verify certificates, so whoever reaches it can \
                        act as a member, even with authentication enabled; use https:// and \
                        --peer-trusted-ca-file";
    let is_verified = |url: &Url| url.scheme.is_tls() && config.peer_tls.verifies_callers();
    for url in config.member.listen_peer_urls.iter().filter(|url| !is_verified(url)) {
        if url.is_local() {
            tracing::info!("listen-peer-url" = %url, "{TEXT}");
        } else {
            tracing::warn!("listen-peer-url" = %url, "{TEXT}");
        }
    }
}

fn texts(urls: &[Url]) -> Vec<String> {
    urls.iter().map(ToString::to_string).collect()
}

/// On a first start with certificates from `etcd cert init` on this machine, logs the commands that
/// an operator needs next.
pub(super) fn next_steps(config: &Config, served_before: bool) {
    let is_first = !served_before && config.cluster.initial_cluster_state == ClusterState::New;
    // In the package `ca` is a link that the server may not follow.
    let dir =
        config.pki_dir.as_ref().filter(|dir| is_first && dir.join("ca").symlink_metadata().is_ok());
    let Some(dir) = dir else { return };
    let is_default_dir = dir.as_os_str() == pki_files::DEFAULT_DIR;

    let flags = if is_default_dir {
        String::new()
    } else {
        let layout = Layout::of(dir);
        let Files { certificate, key } = layout.admin();
        format!(
            " --cacert {} --cert {} --key {}",
            shell_path(&layout.root()),
            shell_path(&certificate),
            shell_path(&key)
        )
    };
    let endpoint = config.member.advertise_client_urls.first().map(ToString::to_string);
    let endpoint = endpoint.unwrap_or_default();
    tracing::info!(
        "try-it" = format!("etcdctl --endpoints {endpoint}{flags} put foo bar"),
        "let-a-program-in" =
            CertTask::Issue { kind: "client", name: "NAME", force: false, role: None }.command(dir),
        "see-what-ends-when" = CertTask::Status.command(dir),
        "started a new member; run these commands as root, or as the owner of the CA keys"
    );
}
