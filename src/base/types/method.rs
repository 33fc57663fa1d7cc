//! The table of all gRPC methods, with what the server, the proxy and the client need to know about
//! each. A new method needs a row here, a handler in `api/grpc` and a decoder in the fuzz target;
//! the compiler enforces all three.

use super::certificate::CertificateRole;
use super::roles;

#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub enum Kind {
    Unary,
    ServerStream,
    BidiStream,
}

impl Kind {
    /// The value of the metric label `grpc_type`.
    pub const fn label(self) -> &'static str {
        match self {
            Self::Unary => "unary",
            Self::ServerStream => "server_stream",
            Self::BidiStream => "bidi_stream",
        }
    }
}

/// Who may call a method while auth is enabled.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub enum Guard {
    /// Any client may call the method, with or without a login.
    Open,
    /// Any authenticated user, checked before the handler runs. Key permissions are checked when
    /// the request is read or applied.
    User,
    /// Only users with the role root or [`Method::role`] may call; checked before the handler runs.
    Root,
    /// Requires the root role; refuses with etcd's raw `auth:` error texts, which clients match.
    RootRaw,
    /// Users with the permissions that the particular request needs, checked when it is read or
    /// applied.
    PerKey,
}

/// Whether the server's own log has a line for every call, also without an audit log.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub enum Audit {
    /// Calls are logged, as the method changes members, users or limits, or copies all data.
    Logged,
    Silent,
}

/// Whether a method's response comes from the member's stored data.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub enum Source {
    /// The method reads stored data, so a member with a CORRUPT alarm rejects it.
    Data,
    Other,
}

#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub enum ServedBy {
    /// Learners serve the method too, though of reads only serializable ones.
    Learner,
    /// Only voting members serve the method.
    Voter,
}

/// When the client retries a failed call automatically.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub enum Repeat {
    /// Retried after any failure of the connection or the leader, as the method is idempotent.
    Always,
    /// Retried only if the server rejected the call before executing it.
    IfRefused,
    /// Never retried: only the caller can replay a stream's requests.
    Stream,
}

/// What makes a decoded request larger than its encoding.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub enum Decoded {
    Flat,
    /// The request has a list of strings, which takes more memory decoded than encoded.
    Texts,
    /// The request has a transaction's lists, which take more memory decoded than encoded.
    Txn,
}

/// What a call may change, for caching and read-only proxies.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub enum Changes {
    Nothing,
    /// A call may change only the keys named in its request.
    Keys,
    /// A call may change the result of any range request: it writes keys not named in the request,
    /// compacts, or changes permissions.
    AnyRead,
    /// A call changes only state that no range request returns, such as members or leases.
    Other,
}

/// Which messages of a method contain keys, for the gRPC proxy's `--namespace`.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub enum KeysIn {
    Neither,
    Request,
    Response,
    Both,
    /// The method concerns all keys and clients of the cluster, so a namespace refuses it.
    Cluster,
}

macro_rules! methods {
    ($($method:ident: $service:literal $name:literal $kind:ident $role:ident $guard:ident $audit:ident
       $source:ident $served_by:ident $repeat:ident $decoded:ident $changes:ident $keys:ident;)*) => {
        #[derive(Clone, Copy, Debug, PartialEq, Eq)]
        #[expect(missing_docs, reason = "the names are those of the services")]
        pub enum Method {
            $($method,)*
        }

        impl Method {
            /// All methods, in the order of their discriminants.
            pub const ALL: &'static [Self] = &[$(Self::$method,)*];

            pub fn find(path: &str) -> Option<Self> {
                match path {
                    $(concat!("/", $service, "/", $name) => Some(Self::$method),)*
                    _ => None,
                }
            }

            pub const fn service(self) -> &'static str {
                match self {
                    $(Self::$method => $service,)*
                }
            }

            pub const fn name(self) -> &'static str {
                match self {
                    $(Self::$method => $name,)*
                }
            }

            pub const fn kind(self) -> Kind {
                match self {
                    $(Self::$method => Kind::$kind,)*
                }
            }

            /// The least role of a certificate that may call the method while auth is disabled.
            pub const fn least_role(self) -> CertificateRole {
                match self {
                    $(Self::$method => CertificateRole::$role,)*
                }
            }

            pub const fn guard(self) -> Guard {
                match self {
                    $(Self::$method => Guard::$guard,)*
                }
            }

            pub const fn audit(self) -> Audit {
                match self {
                    $(Self::$method => Audit::$audit,)*
                }
            }

            pub const fn source(self) -> Source {
                match self {
                    $(Self::$method => Source::$source,)*
                }
            }

            pub const fn served_by(self) -> ServedBy {
                match self {
                    $(Self::$method => ServedBy::$served_by,)*
                }
            }

            pub const fn repeat(self) -> Repeat {
                match self {
                    $(Self::$method => Repeat::$repeat,)*
                }
            }

            pub const fn changes(self) -> Changes {
                match self {
                    $(Self::$method => Changes::$changes,)*
                }
            }

            pub const fn keys_in(self) -> KeysIn {
                match self {
                    $(Self::$method => KeysIn::$keys,)*
                }
            }

            pub const fn decoded(self) -> Decoded {
                match self {
                    $(Self::$method => Decoded::$decoded,)*
                }
            }
        }
    };
}

methods! {
    // method             service                     name                    kind         least role    guard   audit  source served  repeat    decoded changes keys in
    Range:                "etcdserverpb.KV"           "Range"                 Unary        Application   PerKey  Silent Data   Learner Always    Flat    Nothing Both;
    RangeStream:          "etcdserverpb.KV"           "RangeStream"           ServerStream Application   PerKey  Silent Data   Voter   Always    Flat    Nothing Both;
    Put:                  "etcdserverpb.KV"           "Put"                   Unary        Application   PerKey  Silent Other  Voter   IfRefused Flat    Keys    Both;
    DeleteRange:          "etcdserverpb.KV"           "DeleteRange"           Unary        Application   PerKey  Silent Other  Voter   IfRefused Flat    Keys    Both;
    Txn:                  "etcdserverpb.KV"           "Txn"                   Unary        Application   PerKey  Silent Data   Voter   IfRefused Txn     Keys    Both;
    Compact:              "etcdserverpb.KV"           "Compact"               Unary        Application   Root    Silent Other  Voter   IfRefused Flat    AnyRead Neither;
    Watch:                "etcdserverpb.Watch"        "Watch"                 BidiStream   Application   PerKey  Silent Data   Voter   Stream    Flat    Nothing Both;
    LeaseGrant:           "etcdserverpb.Lease"        "LeaseGrant"            Unary        Application   User    Silent Other  Voter   Always    Flat    Other   Neither;
    LeaseRevoke:          "etcdserverpb.Lease"        "LeaseRevoke"           Unary        Application   User    Silent Other  Voter   Always    Flat    AnyRead Neither;
    LeaseKeepAlive:       "etcdserverpb.Lease"        "LeaseKeepAlive"        BidiStream   Application   PerKey  Silent Other  Voter   Stream    Flat    Other   Neither;
    LeaseTimeToLive:      "etcdserverpb.Lease"        "LeaseTimeToLive"       Unary        Application   User    Silent Data   Voter   Always    Flat    Nothing Response;
    LeaseLeases:          "etcdserverpb.Lease"        "LeaseLeases"           Unary        Application   User    Silent Data   Voter   Always    Flat    Nothing Neither;
    MemberAdd:            "etcdserverpb.Cluster"      "MemberAdd"             Unary        Administrator Root    Logged Other  Voter   IfRefused Texts   Other   Neither;
    MemberRemove:         "etcdserverpb.Cluster"      "MemberRemove"          Unary        Administrator Root    Logged Other  Voter   IfRefused Flat    Other   Neither;
    MemberUpdate:         "etcdserverpb.Cluster"      "MemberUpdate"          Unary        Administrator Root    Logged Other  Voter   IfRefused Texts   Other   Neither;
    MemberList:           "etcdserverpb.Cluster"      "MemberList"            Unary        Monitor       User    Silent Other  Voter   Always    Flat    Nothing Neither;
    MemberPromote:        "etcdserverpb.Cluster"      "MemberPromote"         Unary        Administrator Root    Logged Other  Voter   IfRefused Flat    Other   Neither;
    Alarm:                "etcdserverpb.Maintenance"  "Alarm"                 Unary        Monitor       User    Silent Other  Voter   Always    Flat    Other   Neither;
    Status:               "etcdserverpb.Maintenance"  "Status"                Unary        Monitor       User    Silent Other  Learner Always    Flat    Nothing Neither;
    Defragment:           "etcdserverpb.Maintenance"  "Defragment"            Unary        Application   RootRaw Logged Other  Voter   IfRefused Flat    Other   Neither;
    Hash:                 "etcdserverpb.Maintenance"  "Hash"                  Unary        Application   RootRaw Silent Other  Voter   Always    Flat    Nothing Neither;
    HashKv:               "etcdserverpb.Maintenance"  "HashKV"                Unary        Application   RootRaw Silent Other  Voter   Always    Flat    Nothing Neither;
    Snapshot:             "etcdserverpb.Maintenance"  "Snapshot"              ServerStream Application   RootRaw Logged Data   Learner Always    Flat    Nothing Neither;
    MoveLeader:           "etcdserverpb.Maintenance"  "MoveLeader"            Unary        Administrator Root    Logged Other  Voter   Always    Flat    Other   Neither;
    Downgrade:            "etcdserverpb.Maintenance"  "Downgrade"             Unary        Administrator Root    Logged Other  Voter   IfRefused Flat    Other   Neither;
    AuthEnable:           "etcdserverpb.Auth"         "AuthEnable"            Unary        Administrator PerKey  Logged Other  Voter   IfRefused Flat    AnyRead Neither;
    AuthDisable:          "etcdserverpb.Auth"         "AuthDisable"           Unary        Administrator PerKey  Logged Other  Voter   IfRefused Flat    AnyRead Neither;
    AuthStatus:           "etcdserverpb.Auth"         "AuthStatus"            Unary        Monitor       Open    Silent Other  Voter   Always    Flat    Nothing Neither;
    Authenticate:         "etcdserverpb.Auth"         "Authenticate"          Unary        Application   Open    Silent Other  Voter   IfRefused Flat    Nothing Neither;
    UserAdd:              "etcdserverpb.Auth"         "UserAdd"               Unary        Administrator PerKey  Logged Other  Voter   IfRefused Flat    Other   Neither;
    UserGet:              "etcdserverpb.Auth"         "UserGet"               Unary        Application   PerKey  Silent Other  Voter   Always    Flat    Nothing Neither;
    UserList:             "etcdserverpb.Auth"         "UserList"              Unary        Application   PerKey  Silent Other  Voter   Always    Flat    Nothing Neither;
    UserDelete:           "etcdserverpb.Auth"         "UserDelete"            Unary        Administrator PerKey  Logged Other  Voter   IfRefused Flat    AnyRead Neither;
    UserChangePassword:   "etcdserverpb.Auth"         "UserChangePassword"    Unary        Administrator PerKey  Logged Other  Voter   IfRefused Flat    AnyRead Neither;
    UserGrantRole:        "etcdserverpb.Auth"         "UserGrantRole"         Unary        Administrator PerKey  Logged Other  Voter   IfRefused Flat    AnyRead Neither;
    UserRevokeRole:       "etcdserverpb.Auth"         "UserRevokeRole"        Unary        Administrator PerKey  Logged Other  Voter   IfRefused Flat    AnyRead Neither;
    RoleAdd:              "etcdserverpb.Auth"         "RoleAdd"               Unary        Administrator PerKey  Logged Other  Voter   IfRefused Flat    Other   Neither;
    RoleGet:              "etcdserverpb.Auth"         "RoleGet"               Unary        Application   PerKey  Silent Other  Voter   Always    Flat    Nothing Neither;
    RoleList:             "etcdserverpb.Auth"         "RoleList"              Unary        Application   PerKey  Silent Other  Voter   Always    Flat    Nothing Neither;
    RoleDelete:           "etcdserverpb.Auth"         "RoleDelete"            Unary        Administrator PerKey  Logged Other  Voter   IfRefused Flat    AnyRead Neither;
    RoleGrantPermission:  "etcdserverpb.Auth"         "RoleGrantPermission"   Unary        Administrator PerKey  Logged Other  Voter   IfRefused Flat    AnyRead Neither;
    RoleRevokePermission: "etcdserverpb.Auth"         "RoleRevokePermission"  Unary        Administrator PerKey  Logged Other  Voter   IfRefused Flat    AnyRead Neither;
    MemberReplace:        "members.Members"           "Replace"               Unary        Administrator Root    Logged Other  Voter   IfRefused Texts   Other   Neither;
    Lock:                 "v3lockpb.Lock"             "Lock"                  Unary        Application   PerKey  Silent Data   Voter   IfRefused Flat    AnyRead Both;
    Unlock:               "v3lockpb.Lock"             "Unlock"                Unary        Application   PerKey  Silent Other  Voter   IfRefused Flat    AnyRead Request;
    Campaign:             "v3electionpb.Election"     "Campaign"              Unary        Application   PerKey  Silent Data   Voter   IfRefused Flat    AnyRead Both;
    Proclaim:             "v3electionpb.Election"     "Proclaim"              Unary        Application   PerKey  Silent Other  Voter   IfRefused Flat    AnyRead Request;
    Leader:               "v3electionpb.Election"     "Leader"                Unary        Application   PerKey  Silent Data   Voter   Always    Flat    Nothing Both;
    Observe:              "v3electionpb.Election"     "Observe"               ServerStream Application   PerKey  Silent Data   Voter   Stream    Flat    Nothing Both;
    Resign:               "v3electionpb.Election"     "Resign"                Unary        Application   PerKey  Silent Other  Voter   IfRefused Flat    AnyRead Request;
    HealthCheck:          "grpc.health.v1.Health"     "Check"                 Unary        Monitor       Open    Silent Other  Voter   IfRefused Flat    Nothing Neither;
    HealthWatch:          "grpc.health.v1.Health"     "Watch"                 ServerStream Monitor       Open    Silent Other  Voter   Stream    Flat    Nothing Neither;
    Usage:                "load.Load"                 "Usage"                 Unary        Application   User    Silent Data   Learner Always    Flat    Nothing Both;
    List:                 "load.Load"                 "List"                  Unary        Application   User    Silent Data   Learner Always    Flat    Nothing Both;
    Activity:             "load.Load"                 "Activity"              ServerStream Application   Root    Silent Other  Learner Always    Flat    Nothing Cluster;
    Progress:             "load.Load"                 "Progress"              BidiStream   Application   Root    Silent Other  Voter   Stream    Flat    Nothing Cluster;
    LimitSet:             "load.Load"                 "LimitSet"              Unary        Administrator Root    Logged Other  Voter   IfRefused Flat    Other   Cluster;
    LimitDelete:          "load.Load"                 "LimitDelete"           Unary        Administrator Root    Logged Other  Voter   IfRefused Flat    Other   Cluster;
    LimitList:            "load.Load"                 "LimitList"             Unary        Application   Root    Silent Other  Voter   Always    Flat    Nothing Cluster;
    MemberEncryption:     "members.Members"           "Encryption"            Unary        Monitor       Open    Silent Other  Learner Always    Flat    Nothing Neither;
    RecordBackup:         "members.Members"           "RecordBackup"          Unary        Application   Root    Logged Other  Learner Always    Flat    Other   Cluster;
}

impl Method {
    pub fn has_service(service: &str) -> bool {
        Self::ALL.iter().any(|method| method.service() == service)
    }

    /// The role that may call the method besides root.
    pub const fn role(self) -> Option<&'static str> {
        match self {
            Self::Snapshot | Self::RecordBackup => Some(roles::SNAPSHOT),
            Self::MemberAdd | Self::MemberPromote => Some(roles::JOIN),
            _ => None,
        }
    }

    /// Whether a call blocks on other clients, so that a long duration does not indicate a slow
    /// server.
    pub const fn waits_for_others(self) -> bool {
        matches!(self, Self::Lock | Self::Campaign)
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn methods_are_found_by_their_paths() {
        for (index, method) in Method::ALL.iter().enumerate() {
            let path = format!("/{}/{}", method.service(), method.name());
            assert_eq!(Method::find(&path), Some(*method));
            assert_eq!(*method as usize, index);
        }
        assert_eq!(Method::find("/etcdserverpb.KV/Rang"), None);
        assert!(Method::has_service("etcdserverpb.KV") && !Method::has_service("etcdserverpb"));
    }

    #[test]
    fn whatever_clients_can_call_is_a_method() {
        let definitions = [
            include_str!("../../proto/defs/rpc.proto"),
            include_str!("../../proto/defs/lock.proto"),
            include_str!("../../proto/defs/election.proto"),
            include_str!("../../proto/defs/health.proto"),
            include_str!("../../proto/defs/members.proto"),
            include_str!("../../proto/defs/load.proto"),
        ];
        let mut found = 0;
        for text in definitions {
            let mut package = "";
            let mut service = "";
            for line in text.lines() {
                let words: Vec<&str> =
                    line.split([' ', '(', ';']).filter(|w| !w.is_empty()).collect();
                match words.as_slice() {
                    ["package", name, ..] => package = name,
                    ["service", name, ..] => service = name,
                    ["rpc", name, ..] => {
                        let path = format!("/{package}.{service}/{name}");
                        assert!(Method::find(&path).is_some(), "{path}");
                        found += 1;
                    }
                    _ => {}
                }
            }
        }
        assert_eq!(found, Method::ALL.len());
    }
}
