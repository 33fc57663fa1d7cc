//! What clients and start scripts rely on.

mod calls;
mod json;
mod start_scripts;
mod status;
mod versions;
