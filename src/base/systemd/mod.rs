//! systemd's notification protocol, sd_notify(3).

mod notify;

pub use notify::Notifier;
