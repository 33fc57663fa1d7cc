//! How a member is installed: what starts it, as which user, where its settings come from and whose
//! certificates it has. The daemon and every command find that out here, and word their advice here.

mod advice;
mod backups;
mod cert_task;
mod client_task;
mod denial;
mod description;
mod directories;
mod edit;
mod lasting;
mod owners;
mod private_tmp;
mod process;
mod raw_text;
mod route;
mod secret_files;
mod selection;
mod service_user;
#[cfg(test)]
mod tests;
mod trust;
mod yaml_lines;

pub use advice::{Advice, RotationStep, keygen_command, unit_commands};
pub use backups::backup_timestamp;
pub use cert_task::CertTask;
pub use client_task::ClientTask;
pub use denial::Denial;
pub use description::{Certificates, Installation, Starter};
pub use directories::{prepare_directories, restore_pki_directories};
pub use edit::{Change, Edit, EditError, Syntax};
pub use lasting::{lasting_files, links_in};
pub use owners::chown_command;
pub use private_tmp::Lasting;
pub use process::{own_unit, sees_same_file, server_processes, starts_server};
pub use service_user::ServiceUser;
pub use yaml_lines::{YamlLines, YamlValue};
