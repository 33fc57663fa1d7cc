//! The errors that prevent a server from starting.

use std::path::PathBuf;

use etcd_audit::AuditError;
use etcd_base::files::Account;
use etcd_base::telemetry::logging::LogError;
use etcd_cluster::maintenance::HashMismatch;
use etcd_cluster::startup::{DiscoveryError, PlanError, RejoinError};
use etcd_config::last_start::read_denial;
use etcd_consensus::{ConsensusError, ProposeError};
use etcd_installation::{chown_command, own_unit};
use etcd_net::transport::{BindError, TlsError};
use etcd_pki::certs::CertError;
use etcd_proxy::ProxyError;
use etcd_state::StateError;
use etcd_state::logins::KeyError;
use etcd_storage::damage::DamageRecord;
use etcd_storage::go_etcd_data::KEEP_KEYS;
use etcd_storage::wal::WalError;
use etcd_storage::{StorageError, encryption};

/// An error that prevents a server from starting.
#[derive(Debug, thiserror::Error)]
pub enum ServerError {
    /// Logging cannot be set up.
    #[error(transparent)]
    Log(#[from] LogError),
    /// The audit log cannot be opened, or its policy is invalid.
    #[error(transparent)]
    Audit(#[from] AuditError),
    /// The tokio runtime or one of its helper threads cannot be started.
    #[error("cannot start the runtime: {0}")]
    Runtime(#[source] std::io::Error),
    /// Signal handlers cannot be installed.
    #[error("cannot listen for signals: {0}")]
    Signals(#[source] std::io::Error),
    /// The bootstrap settings are inconsistent, or joining the cluster failed.
    #[error(transparent)]
    Plan(#[from] PlanError),
    /// `--auto-rejoin` cannot repair this member.
    #[error(transparent)]
    Rejoin(#[from] RejoinError),
    /// In proxy mode, discovery of the cluster's members failed.
    #[error("cannot find the members: {0}")]
    Elsewhere(#[source] DiscoveryError),
    /// In proxy mode, the proxy cannot start.
    #[error(transparent)]
    Proxy(#[from] ProxyError),
    /// The data directory or the state database cannot be opened.
    #[error(transparent)]
    Storage(#[from] StorageError),
    /// A master key of encryption at rest is unusable.
    #[error(transparent)]
    MasterKey(#[from] encryption::KeyError),
    /// Other users can access a data directory, and `--allow-loose-modes` is false.
    #[error(
        "the directory {directory} has mode {mode:04o}, so other users of this machine can access \
         its contents; expected 0700: {chmod}, or set --allow-loose-modes=true where the mode \
         cannot be changed, as in some containers",
        chmod = Account::of_server().chmod_instruction(directory)
    )]
    LooseMode {
        /// The data or WAL directory that other users can access.
        directory: PathBuf,
        /// The directory's permission bits.
        mode: u32,
    },
    /// The start has failed in a systemd unit that is denied a path or a port.
    #[error("{denial} (The start failed with: {source})")]
    Denied {
        /// Why the start has failed.
        source: Box<ServerError>,
        /// The causes and the cure.
        denial: String,
    },
    /// The start has failed, and the server's user cannot use some of the files that it writes.
    #[error(
        "{source}. Some of this member's files belong to another user, probably because etcd was \
         once run as root. To fix this, as root, run `{chown}`, and start etcd again"
    )]
    ForeignFiles {
        /// Why the start has failed.
        source: Box<ServerError>,
        /// The command that gives the files to the server's user.
        chown: String,
    },
    /// The default data directory is empty, and the data of a Go etcd lies near it.
    #[error(
        "{} holds the data of a Go etcd, which this etcd cannot read, and starting in {} would \
         create an empty store instead: {}; to start with an empty store, specify the directory \
         explicitly: --data-dir {}, or ETCD_DATA_DIR={}",
        old.display(), new.display(), KEEP_KEYS, new.display(), new.display()
    )]
    InPlaceOf {
        /// The data directory of the Go etcd.
        old: PathBuf,
        /// The data directory that this server would create.
        new: PathBuf,
    },
    /// The default data directory is empty, and the data of a member lies near it.
    #[error(
        "{old} holds the data of a member, and starting in {new} would create an empty store \
         instead: to keep the data, start the member with its previous unit, or with --data-dir \
         {old} (ETCD_DATA_DIR={old}) and its previous name, URLs and TLS settings, without which \
         its clients and peers are locked out; to start with an empty store, specify the \
         directory explicitly: --data-dir {new}, or ETCD_DATA_DIR={new}",
        old = old.display(), new = new.display()
    )]
    Beside {
        /// The data directory of that member.
        old: PathBuf,
        /// The data directory that this server would create.
        new: PathBuf,
    },
    /// The write-ahead log cannot be opened.
    #[error(transparent)]
    Wal(#[from] WalError),
    /// The state machine cannot be loaded.
    #[error(transparent)]
    State(#[from] StateError),
    /// Raft cannot start.
    #[error(transparent)]
    Consensus(#[from] ConsensusError),
    /// The member cannot publish its name and client URLs to the cluster.
    #[error("cannot publish this member: {0}")]
    Publish(#[from] ProposeError),
    /// The initial corruption check found that this member's data differs from the others'.
    #[error(transparent)]
    Differs(#[from] HashMismatch),
    /// A listener cannot be bound.
    #[error(transparent)]
    Bind(#[from] BindError),
    /// A certificate, key or CRL is unusable.
    #[error(transparent)]
    Tls(#[from] TlsError),
    /// A JWT key is unusable.
    #[error(transparent)]
    Keys(#[from] KeyError),
    /// Any other failure during the start, such as that of a background task.
    #[error("{0}")]
    Failed(String),
    /// The self-signed certificate of `--auto-tls` cannot be generated.
    #[error(transparent)]
    Certs(#[from] CertError),
}

impl ServerError {
    /// Adds the cause and the cure, if the unit or an owner keeps the server from its files.
    pub(super) fn with_denial(self, config: &etcd_config::Config) -> Self {
        if let Some(denial) = own_unit().and_then(|unit| read_denial(&unit)) {
            return Self::Denied { source: Box::new(self), denial };
        }
        match chown_command(config, Account::current(), ".".as_ref()) {
            Some(chown) => Self::ForeignFiles { source: Box::new(self), chown },
            None => self,
        }
    }

    /// Whether the start has failed because the store is damaged.
    pub(super) fn is_damage(&self) -> bool {
        match self {
            Self::Storage(error) => error.is_damage(),
            Self::Wal(error) => error.is_damage(),
            Self::State(error) => error.is_damage(),
            Self::Consensus(error) => error.is_damage(),
            _ => false,
        }
    }
}

/// Records an error that shows damage, so that the next start can repair it.
pub(super) fn recorded(error: ServerError, damage: &DamageRecord) -> ServerError {
    if error.is_damage() {
        damage.report(&error);
    }
    error
}
