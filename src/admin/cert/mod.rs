//! Works on a certificate directory. It knows neither flags nor the machine's member.

pub(crate) mod config_file;
pub(crate) mod context;
pub mod copied_ca;
pub(crate) mod described_set;
pub(crate) mod gitignore;
pub(crate) mod machine_set;
pub(crate) mod recovery;
pub(crate) mod renewal;
pub(crate) mod revocation;
pub(crate) mod role;
pub(crate) mod sans;

/// Fuzzing entry point for the parser of `init --set` files.
#[cfg(any(test, feature = "testing"))]
pub fn described(bytes: &[u8]) {
    let _ = described_set::Set::parse(&String::from_utf8_lossy(bytes));
}
