//! What surrounds a member: its directory, its configuration, its certificates and the scripts of operators.

mod certificates;
mod clients;
mod configuration;
mod data_directory;
mod import;
mod v2;
