//! The daemon as a process: configuration, hardening and background jobs.

mod background_jobs;
mod configuration;
mod hardening;
mod memory_limit;
mod passwords;
