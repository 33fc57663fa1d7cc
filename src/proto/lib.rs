//! Messages and services generated from the `.proto` files in `defs/`: etcd's client API and this
//! project's internal formats.
#![expect(
    unused_qualifications,
    clippy::all,
    clippy::allow_attributes,
    clippy::allow_attributes_without_reason,
    clippy::too_many_lines,
    reason = "generated code: documented by the .proto files and by etcd's API pages"
)]

mod secrets;

/// etcd's `mvccpb` messages: stored key-value pairs and watch events.
pub mod mvccpb {
    tonic::include_proto!("mvccpb");
}
/// etcd's `authpb` messages: users, roles and permissions.
pub mod authpb {
    tonic::include_proto!("authpb");
}
/// The messages and gRPC services of etcd's v3 client API.
pub mod etcdserverpb {
    tonic::include_proto!("etcdserverpb");
}
/// The messages and gRPC service of etcd's lock API.
pub mod v3lockpb {
    tonic::include_proto!("v3lockpb");
}
/// The messages and gRPC service of etcd's election API.
pub mod v3electionpb {
    tonic::include_proto!("v3electionpb");
}
/// Raft entries and stored records of this implementation.
pub mod internal {
    tonic::include_proto!("internal");
}
/// Client methods beyond etcd's API.
pub mod members {
    tonic::include_proto!("members");
}
/// The messages and gRPC service that members use among themselves.
pub mod peer {
    tonic::include_proto!("peer");
}
/// The exchange of certificate revocation lists between members.
pub mod revocation {
    tonic::include_proto!("revocation");
}
/// How far a member's watchers are behind, for the other members.
pub mod watchers {
    tonic::include_proto!("watchers");
}
/// The change objects of a continuous backup.
pub mod archive {
    tonic::include_proto!("archive");
}
/// Kubernetes' protocol for key services, KMS v2.
pub mod kms {
    tonic::include_proto!("v2");
}
/// The standard gRPC health service.
pub mod health {
    tonic::include_proto!("grpc.health.v1");
}
/// The protocol of the certificate issuer.
pub mod enrol {
    tonic::include_proto!("enrol");
}
/// Space by prefix, load by client, and limits: this implementation's own service.
pub mod load {
    tonic::include_proto!("load");
}
