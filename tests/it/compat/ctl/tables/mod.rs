//! The tables of commands to compare, in the groups in which they run.

mod forms;
mod help;
mod keys;
mod members;
mod newer;
mod tools;
mod users;
mod watches;

use super::script::{IdCapture, Order, Table};
use super::{leases, txn};

const SCRIPT: Table = Table::SCRIPT;

/// Options for tables about members, whose IDs depend on the time.
const MEMBERS: Table = Table {
    captures: Some(IdCapture { command: "member add", name: "NEW", before: "Member " }),
    order: Order::ByMember,
    apart: Some("etcd's response to an update forgets that the member is a learner"),
    ..SCRIPT
};

/// Options for tables about leases, whose IDs the server chooses.
const LEASES: Table = Table {
    captures: Some(IdCapture { command: "lease grant", name: "LEASE", before: "lease " }),
    ..SCRIPT
};

/// Options for tables about users and roles.
const USERS: Table =
    Table { apart: Some("etcd requires a login in more places since 3.5.28"), ..SCRIPT };

/// Each group runs in order on fresh servers.
pub(super) const GROUPS: &[&[Table]] = &[
    &[
        Table { name: "keys", lines: keys::KEYS, ..SCRIPT },
        Table { name: "more", lines: keys::MORE, ..SCRIPT },
        Table { name: "users", lines: users::USERS, ..USERS },
        Table { name: "members", lines: members::MEMBERS, ..MEMBERS },
    ],
    &[Table { name: "transactions", lines: txn::TRANSACTIONS, ..SCRIPT }],
    &[
        Table { name: "compactions", lines: txn::COMPACTIONS, ..SCRIPT },
        Table { name: "elections", lines: leases::ELECTIONS, ..SCRIPT },
        Table { name: "leases", lines: leases::LEASES, ..LEASES },
    ],
    &[
        Table { name: "forms", lines: forms::FORMS, ..SCRIPT },
        Table { name: "settings", lines: forms::SETTINGS, ..SCRIPT },
        Table { name: "help", lines: help::HELP, ..SCRIPT },
        Table { name: "tools", lines: tools::TOOLS, ..SCRIPT },
        Table { name: "snapshots", lines: tools::SNAPSHOTS, ..SCRIPT },
    ],
    &[Table { name: "watches", lines: watches::WATCHES, ..SCRIPT }],
    &[Table { name: "protobuf", lines: tools::PROTOBUF, ..SCRIPT }],
];

/// Like [`GROUPS`], for what only etcd 3.7 has.
pub(super) const GROUPS_3_7: &[&[Table]] = &[&[
    Table { name: "revision filters", lines: txn::SELECTORS, ..SCRIPT },
    Table { name: "new in 3.7", lines: newer::COMMANDS, ..SCRIPT },
    Table {
        name: "the role root",
        lines: newer::ROOT_ROLE,
        apart: Some("a server of etcd 3.7 replaces the permissions of root by one for all keys"),
        ..SCRIPT
    },
    Table { name: "hexadecimal IDs", lines: newer::HEX_MEMBERS, ..MEMBERS },
]];

/// Tables for servers whose quota is exhausted.
pub(super) const NO_SPACE: &[Table] = &[Table { name: "alarms", lines: tools::ALARMS, ..SCRIPT }];

/// Queries to a running server that has a NOSPACE alarm.
pub(super) const ALARMED: &Table = &Table { name: "alarmed", lines: tools::ALARMED, ..SCRIPT };

/// Queries that both programs send to the same server, one right after the other.
pub(super) const QUERIES: &[Table] =
    &[Table { name: "questions", lines: members::QUERIES, ..SCRIPT }];

/// Tables that also run over mutual TLS.
pub(super) const ENCRYPTED: &[Table] =
    &[Table { name: "keys over TLS", lines: keys::KEYS, ..SCRIPT }];
