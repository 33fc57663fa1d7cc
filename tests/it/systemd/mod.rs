//! The unit file, and the daemon under a service manager.

mod cis;
mod first_start;
mod journal;
mod notify;
mod private_tmp;
mod status;
mod unit_file;
