//! The methods of all gRPC services: one row each, with everything that the server and the client have to
//! know about it. A new method needs a row here, a handler in `api/grpc` and a decoder for the fuzz tests;
//! the compiler asks for each.

use super::roles;

/// Who sends how many messages.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub enum Kind {
    /// One each.
    Unary,
    /// The server many.
    ServerStream,
    /// Both many.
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
    /// Every client, with or without a login.
    Open,
    /// Every user who has logged in; checked before the call is carried out. What the request touches
    /// beyond that is checked when it is read or applied.
    User,
    /// Users with the role root or with [`Method::role`]; checked before the call is carried out.
    Root,
    /// The same, but refused with etcd's inner errors, whose texts clients compare.
    Inner,
    /// Users with the permissions that the request needs; checked when it is read or applied.
    Within,
}

/// Whether the audit log has a line for every call.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub enum Audit {
    /// Yes: it changes the cluster or its users, or copies all data.
    Logged,
    /// No.
    Silent,
}

/// Where the answer comes from.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub enum Source {
    /// The stored data of the asked member, which refuses while that is known to be corrupt.
    Data,
    /// Anything else.
    Other,
}

/// Which members answer.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub enum Answers {
    /// Learners too. Of ranges only serializable ones.
    Learner,
    /// Voting members only.
    Voter,
}

/// When a client repeats a failed call by itself.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub enum Repeat {
    /// After any failure of the connection or the leader: it does no harm twice.
    Always,
    /// Only if it was refused before anything was done.
    IfRefused,
    /// Never: its caller has the requests of the stream.
    Stream,
}

/// How much memory a request takes decoded, beyond its own bytes.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub enum Decoded {
    /// None worth counting.
    Flat,
    /// That of a list of texts.
    Texts,
    /// That of the lists of a transaction.
    Txn,
}

/// What a call may change, for proxies that cache or only read.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub enum Changes {
    /// It only reads.
    Nothing,
    /// The keys that its request names.
    Keys,
    /// The answer to any range: it writes keys that it does not name, compacts, or changes who may read.
    AnyRead,
    /// Something that no range shows.
    Other,
}

/// Which messages name keys, for proxies that serve a namespace.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub enum KeysIn {
    /// None.
    Neither,
    /// Requests.
    Request,
    /// Answers.
    Answer,
    /// Requests and answers.
    Both,
}

macro_rules! methods {
    ($($method:ident: $service:literal $name:literal $kind:ident $guard:ident $audit:ident
       $source:ident $answers:ident $repeat:ident $decoded:ident $changes:ident $keys:ident;)*) => {
        /// A method of a gRPC service.
        #[derive(Clone, Copy, Debug, PartialEq, Eq)]
        #[expect(missing_docs, reason = "the names are those of the services")]
        pub enum Method {
            $($method,)*
        }

        impl Method {
            /// All of them, in the order of their discriminants.
            pub const ALL: &'static [Self] = &[$(Self::$method,)*];

            /// The method of a request path.
            pub fn find(path: &str) -> Option<Self> {
                match path {
                    $(concat!("/", $service, "/", $name) => Some(Self::$method),)*
                    _ => None,
                }
            }

            /// The service's full name.
            pub const fn service(self) -> &'static str {
                match self {
                    $(Self::$method => $service,)*
                }
            }

            /// The method's name inside its service.
            pub const fn name(self) -> &'static str {
                match self {
                    $(Self::$method => $name,)*
                }
            }

            /// Who sends how many messages.
            pub const fn kind(self) -> Kind {
                match self {
                    $(Self::$method => Kind::$kind,)*
                }
            }

            /// Who may call it.
            pub const fn guard(self) -> Guard {
                match self {
                    $(Self::$method => Guard::$guard,)*
                }
            }

            /// Whether the audit log has a line for every call.
            pub const fn audit(self) -> Audit {
                match self {
                    $(Self::$method => Audit::$audit,)*
                }
            }

            /// Where the answer comes from.
            pub const fn source(self) -> Source {
                match self {
                    $(Self::$method => Source::$source,)*
                }
            }

            /// Which members answer.
            pub const fn answers(self) -> Answers {
                match self {
                    $(Self::$method => Answers::$answers,)*
                }
            }

            /// When a client repeats a failed call by itself.
            pub const fn repeat(self) -> Repeat {
                match self {
                    $(Self::$method => Repeat::$repeat,)*
                }
            }

            /// What a call may change.
            pub const fn changes(self) -> Changes {
                match self {
                    $(Self::$method => Changes::$changes,)*
                }
            }

            /// Which messages name keys.
            pub const fn keys_in(self) -> KeysIn {
                match self {
                    $(Self::$method => KeysIn::$keys,)*
                }
            }

            /// How much memory a request takes decoded.
            pub const fn decoded(self) -> Decoded {
                match self {
                    $(Self::$method => Decoded::$decoded,)*
                }
            }
        }
    };
}

methods! {
    // method             service                     name                    kind         guard  audit  source answers repeat    decoded changes keys in
    Range:                "etcdserverpb.KV"           "Range"                 Unary        Within Silent Data   Learner Always    Flat    Nothing Both;
    RangeStream:          "etcdserverpb.KV"           "RangeStream"           ServerStream Within Silent Data   Voter   Always    Flat    Nothing Both;
    Put:                  "etcdserverpb.KV"           "Put"                   Unary        Within Silent Other  Voter   IfRefused Flat    Keys    Both;
    DeleteRange:          "etcdserverpb.KV"           "DeleteRange"           Unary        Within Silent Other  Voter   IfRefused Flat    Keys    Both;
    Txn:                  "etcdserverpb.KV"           "Txn"                   Unary        Within Silent Data   Voter   IfRefused Txn     Keys    Both;
    Compact:              "etcdserverpb.KV"           "Compact"               Unary        Root   Silent Other  Voter   IfRefused Flat    AnyRead Neither;
    Watch:                "etcdserverpb.Watch"        "Watch"                 BidiStream   Within Silent Data   Voter   Stream    Flat    Nothing Both;
    LeaseGrant:           "etcdserverpb.Lease"        "LeaseGrant"            Unary        User   Silent Other  Voter   Always    Flat    Other   Neither;
    LeaseRevoke:          "etcdserverpb.Lease"        "LeaseRevoke"           Unary        User   Silent Other  Voter   Always    Flat    AnyRead Neither;
    LeaseKeepAlive:       "etcdserverpb.Lease"        "LeaseKeepAlive"        BidiStream   Within Silent Other  Voter   Stream    Flat    Other   Neither;
    LeaseTimeToLive:      "etcdserverpb.Lease"        "LeaseTimeToLive"       Unary        User   Silent Data   Voter   Always    Flat    Nothing Answer;
    LeaseLeases:          "etcdserverpb.Lease"        "LeaseLeases"           Unary        User   Silent Data   Voter   Always    Flat    Nothing Neither;
    MemberAdd:            "etcdserverpb.Cluster"      "MemberAdd"             Unary        Root   Logged Other  Voter   IfRefused Texts   Other   Neither;
    MemberRemove:         "etcdserverpb.Cluster"      "MemberRemove"          Unary        Root   Logged Other  Voter   IfRefused Flat    Other   Neither;
    MemberUpdate:         "etcdserverpb.Cluster"      "MemberUpdate"          Unary        Root   Logged Other  Voter   IfRefused Texts   Other   Neither;
    MemberList:           "etcdserverpb.Cluster"      "MemberList"            Unary        User   Silent Other  Voter   Always    Flat    Nothing Neither;
    MemberPromote:        "etcdserverpb.Cluster"      "MemberPromote"         Unary        Root   Logged Other  Voter   IfRefused Flat    Other   Neither;
    Alarm:                "etcdserverpb.Maintenance"  "Alarm"                 Unary        User   Silent Other  Voter   Always    Flat    Other   Neither;
    Status:               "etcdserverpb.Maintenance"  "Status"                Unary        User   Silent Other  Learner Always    Flat    Nothing Neither;
    Defragment:           "etcdserverpb.Maintenance"  "Defragment"            Unary        Inner  Logged Other  Voter   IfRefused Flat    Other   Neither;
    Hash:                 "etcdserverpb.Maintenance"  "Hash"                  Unary        Inner  Silent Other  Voter   Always    Flat    Nothing Neither;
    HashKv:               "etcdserverpb.Maintenance"  "HashKV"                Unary        Inner  Silent Other  Voter   Always    Flat    Nothing Neither;
    Snapshot:             "etcdserverpb.Maintenance"  "Snapshot"              ServerStream Inner  Logged Data   Learner Always    Flat    Nothing Neither;
    MoveLeader:           "etcdserverpb.Maintenance"  "MoveLeader"            Unary        Root   Logged Other  Voter   Always    Flat    Other   Neither;
    Downgrade:            "etcdserverpb.Maintenance"  "Downgrade"             Unary        Root   Logged Other  Voter   IfRefused Flat    Other   Neither;
    AuthEnable:           "etcdserverpb.Auth"         "AuthEnable"            Unary        Within Logged Other  Voter   IfRefused Flat    AnyRead Neither;
    AuthDisable:          "etcdserverpb.Auth"         "AuthDisable"           Unary        Within Logged Other  Voter   IfRefused Flat    AnyRead Neither;
    AuthStatus:           "etcdserverpb.Auth"         "AuthStatus"            Unary        Open   Silent Other  Voter   Always    Flat    Nothing Neither;
    Authenticate:         "etcdserverpb.Auth"         "Authenticate"          Unary        Open   Silent Other  Voter   IfRefused Flat    Nothing Neither;
    UserAdd:              "etcdserverpb.Auth"         "UserAdd"               Unary        Within Logged Other  Voter   IfRefused Flat    Other   Neither;
    UserGet:              "etcdserverpb.Auth"         "UserGet"               Unary        Within Silent Other  Voter   Always    Flat    Nothing Neither;
    UserList:             "etcdserverpb.Auth"         "UserList"              Unary        Within Silent Other  Voter   Always    Flat    Nothing Neither;
    UserDelete:           "etcdserverpb.Auth"         "UserDelete"            Unary        Within Logged Other  Voter   IfRefused Flat    AnyRead Neither;
    UserChangePassword:   "etcdserverpb.Auth"         "UserChangePassword"    Unary        Within Logged Other  Voter   IfRefused Flat    AnyRead Neither;
    UserGrantRole:        "etcdserverpb.Auth"         "UserGrantRole"         Unary        Within Logged Other  Voter   IfRefused Flat    AnyRead Neither;
    UserRevokeRole:       "etcdserverpb.Auth"         "UserRevokeRole"        Unary        Within Logged Other  Voter   IfRefused Flat    AnyRead Neither;
    RoleAdd:              "etcdserverpb.Auth"         "RoleAdd"               Unary        Within Logged Other  Voter   IfRefused Flat    Other   Neither;
    RoleGet:              "etcdserverpb.Auth"         "RoleGet"               Unary        Within Silent Other  Voter   Always    Flat    Nothing Neither;
    RoleList:             "etcdserverpb.Auth"         "RoleList"              Unary        Within Silent Other  Voter   Always    Flat    Nothing Neither;
    RoleDelete:           "etcdserverpb.Auth"         "RoleDelete"            Unary        Within Logged Other  Voter   IfRefused Flat    AnyRead Neither;
    RoleGrantPermission:  "etcdserverpb.Auth"         "RoleGrantPermission"   Unary        Within Logged Other  Voter   IfRefused Flat    AnyRead Neither;
    RoleRevokePermission: "etcdserverpb.Auth"         "RoleRevokePermission"  Unary        Within Logged Other  Voter   IfRefused Flat    AnyRead Neither;
    MemberReplace:        "members.Members"           "Replace"               Unary        Root   Logged Other  Voter   IfRefused Texts   Other   Neither;
    Lock:                 "v3lockpb.Lock"             "Lock"                  Unary        Within Silent Data   Voter   IfRefused Flat    AnyRead Both;
    Unlock:               "v3lockpb.Lock"             "Unlock"                Unary        Within Silent Other  Voter   IfRefused Flat    AnyRead Request;
    Campaign:             "v3electionpb.Election"     "Campaign"              Unary        Within Silent Data   Voter   IfRefused Flat    AnyRead Both;
    Proclaim:             "v3electionpb.Election"     "Proclaim"              Unary        Within Silent Other  Voter   IfRefused Flat    AnyRead Request;
    Leader:               "v3electionpb.Election"     "Leader"                Unary        Within Silent Data   Voter   Always    Flat    Nothing Both;
    Observe:              "v3electionpb.Election"     "Observe"               ServerStream Within Silent Data   Voter   Stream    Flat    Nothing Both;
    Resign:               "v3electionpb.Election"     "Resign"                Unary        Within Silent Other  Voter   IfRefused Flat    AnyRead Request;
    HealthCheck:          "grpc.health.v1.Health"     "Check"                 Unary        Open   Silent Other  Voter   IfRefused Flat    Nothing Neither;
    HealthWatch:          "grpc.health.v1.Health"     "Watch"                 ServerStream Open   Silent Other  Voter   Stream    Flat    Nothing Neither;
}

impl Method {
    /// Whether any method of this service is known.
    pub fn has_service(service: &str) -> bool {
        Self::ALL.iter().any(|method| method.service() == service)
    }

    /// The role that may call it beside root.
    pub const fn role(self) -> Option<&'static str> {
        match self {
            Self::Snapshot => Some(roles::SNAPSHOT),
            Self::MemberAdd | Self::MemberPromote => Some(roles::JOIN),
            _ => None,
        }
    }

    /// Whether a call may take as long as other clients please, which says nothing of the server.
    pub const fn waits_for_others(self) -> bool {
        matches!(self, Self::Lock | Self::Campaign)
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn methods_are_found_by_their_paths() {
        for (place, method) in Method::ALL.iter().enumerate() {
            let path = format!("/{}/{}", method.service(), method.name());
            assert_eq!(Method::find(&path), Some(*method));
            assert_eq!(*method as usize, place);
        }
        assert_eq!(Method::find("/etcdserverpb.KV/Rang"), None);
        assert!(Method::has_service("etcdserverpb.KV") && !Method::has_service("etcdserverpb"));
    }

    #[test]
    fn whatever_clients_of_etcd_can_call_is_a_method() {
        let definitions = [
            include_str!("../proto/defs/rpc.proto"),
            include_str!("../proto/defs/lock.proto"),
            include_str!("../proto/defs/election.proto"),
            include_str!("../proto/defs/health.proto"),
        ];
        let mut found = 0;
        for text in definitions {
            let (mut package, mut service) = ("", "");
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
        // One is our own.
        assert_eq!(found, Method::ALL.len() - 1);
    }
}
