//! Tests of a member's environment: data directory, configuration, certificates and operators'
//! scripts.

mod certificates;
mod clients;
mod configuration;
mod data_directory;
mod failed_first_start;
mod go_data_directory;
mod image;
pub(crate) mod v2;
