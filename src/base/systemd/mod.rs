//! systemd's notification protocol, sd_notify(3), and the private `/tmp` of a service.

mod notify;
mod private_tmp;

pub use notify::Notifier;
pub use private_tmp::Lasting;
