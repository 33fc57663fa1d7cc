//! What the health and debug endpoints report about this member.

use super::backend::Backend;

use super::errors;
use etcd_proto::etcdserverpb::{AlarmType, RangeRequest};
use etcd_storage::disk_space::FreeSpace;

use etcd_base::types::ids::MemberId;
use etcd_net::transport::Credentials;
use etcd_state::logins::Provider;

impl Backend {
    /// Sets `etcd_cluster_version` to the version that clients see, which depends on `--emulated-version`.
    pub(super) fn refresh_cluster_version(&self) {
        let level = self.settings.emulated_version;
        let help = "Which version the cluster has agreed on.";
        let gauge = self.registry.gauge_vec("etcd_cluster_version", help, &["cluster_version"]);
        let reported = level.reported(self.reader.members().cluster_version());
        for version in [level.current(), level.previous()] {
            let label = version.to_string();
            if reported == Some(version) {
                gauge.with_label_values(&[&label]).set(1);
            } else {
                let _absent = gauge.remove_label_values(&[&label]);
            }
        }
    }

    /// The type of each active alarm. A full disk on this member counts as NOSPACE.
    pub(super) fn alarms(&self) -> Vec<AlarmType> {
        let raised = self.reader.alarms().list(AlarmType::None);
        let full = self.lacks_disk_space().then_some(AlarmType::Nospace);
        full.into_iter().chain(raised.iter().map(|alarm| alarm.alarm())).collect()
    }

    /// What the health checks say of a damaged store. They need no login, so they name no file.
    pub(super) fn damage(&self) -> Option<&'static str> {
        self.reader
            .damage()
            .found()
            .map(|_| "a file of the store is damaged; see the member's log for the file name")
    }

    pub(super) fn lacks_disk_space(&self) -> bool {
        self.disk.room_for_requests() < FreeSpace::Ample
    }

    /// The errors of certificate and key files that failed to reload.
    pub(super) fn refused_files(&self) -> Vec<String> {
        let keys = match &self.provider {
            Provider::Jwt(keys) => keys.fault(),
            Provider::Simple(_) | Provider::Nothing => None,
        };
        let certificates = self.crl_exchange.credentials().iter().filter_map(Credentials::fault);
        certificates.chain(keys).collect()
    }

    /// Reads one key within the request timeout. The error is the text that a client would get.
    pub(super) async fn read(&self, linearizable: bool) -> Result<(), String> {
        let limit = self.request_timeout();
        if linearizable {
            tokio::time::timeout(limit, self.linear.read_index())
                .await
                .map_err(|_| "context deadline exceeded".to_owned())?
                .map_err(|error| errors::of_linear(error).message().to_owned())?;
        }
        let smallest =
            RangeRequest { key: "\0".into(), limit: 1, keys_only: true, ..RangeRequest::default() };
        self.disk.read(|| self.reader.range(&smallest)).map(drop).map_err(|error| error.to_string())
    }

    /// Waits up to the request timeout until a Raft entry commits.
    pub(super) async fn commit(&self) -> Result<(), String> {
        // A single member commits with only its own disk, so a fast disk is proof enough.
        let is_alone = self.node.status().is_leader && self.node.members().len() == 1;
        match self.disk.slow() {
            None if is_alone => return Ok(()),
            // Entries still commit, but each one only after its client has had a timeout.
            Some(took) if took >= self.request_timeout() => {
                return Err(String::from("a sync takes longer than the request timeout"));
            }
            _ => {}
        }
        self.node
            .check_commit()
            .await
            .map_err(|_| String::from("timed out waiting for a write to commit"))
    }

    /// The Raft status for `/debug/vars`, under etcd's field names.
    pub(super) fn raft_status(&self) -> serde_json::Value {
        let status = self.node.status();
        let name = |id: Option<MemberId>| id.unwrap_or_default().to_string();
        let state = if status.is_leader { "StateLeader" } else { "StateFollower" };
        let mut progress = serde_json::Map::new();
        if status.is_leader {
            let own = (self.member, status.committed);
            for (member, matched) in self.node.replicated().into_iter().chain([own]) {
                let state = if matched == 0 { "StateProbe" } else { "StateReplicate" };
                let entry = serde_json::json!({
                    "match": matched,
                    "next": matched + 1,
                    "state": state,
                });
                progress.insert(member.to_string(), entry);
            }
        }
        serde_json::json!({
            "id": self.member.to_string(),
            "term": status.term,
            "vote": name(self.node.vote()),
            "commit": status.committed,
            "lead": name(status.leader),
            "raftState": state,
            "applied": status.applied,
            "progress": progress,
            "leadtransferee": "0",
        })
    }
}
