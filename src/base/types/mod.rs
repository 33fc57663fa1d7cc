//! Values and pure functions that several crates share; no I/O.
//!
//! The formats of certificates and keys (`certificate`, `der`, `keys`, `pem` and `signatures`) are
//! here, and not in `pki`, because TLS in `net` and the login tokens in `state` need them too.

pub mod access;
pub mod byte_size;
pub mod certificate;
pub mod clock;
pub mod der;
pub mod duration;
pub mod etcd_error;
#[cfg(any(test, feature = "testing"))]
pub mod fuzz;
pub mod go_formats;
pub mod hash;
pub mod hex;
pub mod hosts;
pub mod identity;
pub mod ids;
pub mod jwt_settings;
pub mod keys;
pub mod method;
pub mod opaque;
pub mod pem;
pub mod phrase;
pub mod pki_files;
pub mod range;
pub mod revision;
pub mod roles;
pub mod schedule;
pub mod shell;
pub mod signatures;
pub mod tls_settings;
pub mod transition;
pub mod url;
pub mod version;
