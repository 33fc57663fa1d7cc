//! The runbook of each finding. `tests/it/manual/runbooks.rs` checks this table against the
//! findings and the manual.

/// Where the packages install the runbooks.
const DIRECTORY: &str = "/usr/share/doc/etcd/docs/runbooks";

pub(super) fn path(id: &str) -> String {
    let page = match id {
        "backup" | "backups-differ" | "no-backup" => "backup-failing.md",
        "application-certificate"
        | "certificate"
        | "client-certificate"
        | "issuer-down"
        | "issuer-waits"
        | "renewal"
        | "sole-issuer" => "certificate-expiry.md",
        "damaged" | "repaired" => "damaged-store.md",
        "denied" | "log-failing" | "unit-failed" => "access-denied.md",
        "disk-full" => "disk-full.md",
        "ca-exposed" | "former-member" => "lost-machine.md",
        "members-missing" | "no-quorum" | "other-history" | "recovery-unfinished" => {
            "lost-quorum.md"
        }
        "endpoint-down" | "join-unfinished" | "member-down" | "no-response" | "retired"
        | "service" => "member-down.md",
        "data-differs" | "differed" | "members-differ" => "members-differ.md",
        "clock" | "dns" | "link-down" | "member-cut-off" | "peer-certificate" => {
            "peer-connections.md"
        }
        "compact-near-quota" | "history" | "quota" => "quota-exceeded.md",
        "alarm" | "clients-refused" | "frozen" | "memory" => "requests-rejected.md",
        "disk-slow" | "standby" => "slow-cluster.md",
        "member-foreign" | "member-moved" | "not-a-member" | "other-cluster" => {
            "unexpected-member.md"
        }
        "archive-plaintext" | "ca-rotation" | "clients-unverified" | "no-authentication"
        | "peers-unverified" | "plaintext" | "root-key" | "transition" => "weak-security.md",
        "advertises-localhost"
        | "force-new-cluster"
        | "next-pod"
        | "setting-unknown"
        | "settings-differ"
        | "versions-differ" => "wrong-settings.md",
        _ => "index.md",
    };
    format!("{DIRECTORY}/{page}")
}
