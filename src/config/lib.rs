//! The server's configuration: defaults, YAML file, environment and flags, in rising precedence.
//!
//! Each setting is declared once, in `settings/`. [`Launch::load`] merges the sources with figment
//! (`stack.rs`), derives the values that follow from others, extracts the typed [`Config`] and
//! validates it. It reports all errors, not only the first. It reads files and queries the kernel
//! for the default route, but writes nothing.
//!
//! It is deliberately more lenient than etcd, which
//! * ignores all variables and other flags when it is given a file; here they override the file,
//!   but a variable that weakens its TLS or leaves its data is an error;
//! * exits when a variable and a flag set the same thing; here the flag wins;
//! * silently ignores unknown and repeated keys; here they get a warning with their line, and a
//!   misplaced or misspelt `client-cert-auth` never starts an open server;
//! * accepts only one YAML type for each key; here durations may be written `5s`, lists as
//!   comma-separated text, and numbers in quotes.
#![warn(missing_docs)]

#[doc(hidden)]
pub mod auth_file;
mod backup_variables;
mod bitnami;
mod check;
mod command_variables;
mod data_dir;
mod default_data_dir;
mod derive;
mod discovery_service;
mod env;
mod environment_file;
mod exit;
mod file;
mod flags;
#[cfg(any(test, feature = "testing"))]
#[doc(hidden)]
pub mod fuzz;
#[cfg(test)]
mod generated;
mod given;
mod help;
mod invisible;
mod load;
mod member_file;
mod overrides;
mod pki;
#[doc(hidden)]
pub mod policy;
mod schema;
mod settings;
#[doc(hidden)]
pub mod stack;
mod systemd_unit;
#[cfg(test)]
mod tests;
mod transition;
mod value;
#[doc(hidden)]
pub mod yaml;

pub use exit::Exit;
pub use help::help;
pub use load::{Checked, Loaded, Provenance, check_file};
pub use settings::Config;
pub use settings::audit::{Audit, AuditMode, AuditOutput};
pub use settings::auth::{Auth, Jwt, RootPassword, Token};
pub use settings::cipher_suites::SUPPORTED as SUPPORTED_SUITES;
pub use settings::cluster::{Cluster, ClusterState};
pub use settings::compaction::{AutoCompaction, CorruptionChecks, Retention};
pub use settings::discovery::{Discovery, Password, ProxyMode, Proxying, Registry};
pub use settings::encryption::{Encryption, KeySource};
pub use settings::features::{Features, Gate};
pub use settings::initial_cluster::{InitialMember, members as initial_members};
pub use settings::logging::{Log, LogFormat, LogLevel, Tracing};
pub use settings::member::{Member, MetricsMode};
pub use settings::process::{Hardening, LooseDirectories};
pub use settings::statefulset::StatefulSet;
pub use settings::tls::{Tls, TlsLimits, TlsVersion};
#[doc(hidden)]
pub use settings::{discovery::mask_discovery_url, masked_command_line};

#[doc(hidden)]
pub use backup_variables::unknown_backup_variables;
#[doc(hidden)]
pub use command_variables::CommandVariables;
#[doc(hidden)]
pub use discovery_service::NAME as DISCOVERY_SERVICE_NAME;
#[doc(hidden)]
pub use env::misspelt_protections;
#[doc(hidden)]
pub use environment_file::NOT_UTF_8;
#[doc(hidden)]
pub use file::written::yaml_value;
#[doc(hidden)]
pub use flags::{server_flags, split_server_flags};
#[doc(hidden)]
pub use given::Given;
#[doc(hidden)]
pub use load::Launch;
#[doc(hidden)]
pub use member_file::{MemberFile, RecordedMember, awaited_recovery_file};
#[doc(hidden)]
pub use pki::near_quota_file;
#[doc(hidden)]
pub use policy::Policy;
#[doc(hidden)]
pub use settings::cipher_suites::supported as supported_suite;
#[doc(hidden)]
pub use systemd_unit::{Directives, Service, UnitSettings, last_start};
#[doc(hidden)]
pub use transition::OldWays;
