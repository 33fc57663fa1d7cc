//! `Maintenance.Downgrade`: lowers the cluster version, or restores it.

use std::sync::Arc;

use tonic::Status;

use crate::grpc::Shared;
use crate::grpc::identity::CallCredentials;
use crate::{downgrade as rules, errors, header};
use etcd_base::types::version::Level;
use etcd_proto::etcdserverpb::{DowngradeRequest, DowngradeResponse};
use etcd_proto::internal::ClusterVersion;
use etcd_proto::internal::request::Op;

pub(crate) async fn downgrade(
    shared: Arc<Shared>,
    _: CallCredentials,
    request: DowngradeRequest,
) -> Result<DowngradeResponse, Status> {
    let backend = &shared.backend;
    backend.linear.read_index().await.map_err(errors::of_linear)?;
    let members = backend.reader.members();
    let stored = members.cluster_version();
    let level = backend.settings.emulated_version;
    if let Some(version) = rules::decide(&request, stored, level).map_err(errors::of_downgrade)? {
        let op = Op::ClusterVersion(ClusterVersion { version: version.whole() });
        let outcome = backend.proposer.propose(op).await.map_err(errors::of_propose)?;
        outcome.result.map_err(errors::of_apply)?;
        if version == Level::V3_5.current() {
            tracing::info!("cluster-version" = level.cluster(), "Downgrade cancel success");
        } else {
            tracing::warn!(
                "cluster-version" = level.previous().whole(),
                "Downgrade enable success; the data directory format is unchanged, so the Go etcd \
                 still cannot read the directory"
            );
        }
    }
    // As in etcd, the response has the cluster version from before the downgrade request.
    let version = level.reported(stored).map(|version| version.to_string());
    Ok(DowngradeResponse { header: header::now(backend), version: version.unwrap_or_default() })
}
