//! The flags of the two proxies. `proxy` reads them, and `admin` lists them for shell completion.
//! They are here so that these two crates compile in parallel.

pub mod grpc;
pub mod tcp;
