//! gRPC messages in HTTP/2 bodies: length prefixes, compression, trailers and memory accounting.

pub(super) mod body;
pub(super) mod chunks;
pub(super) mod decoded_size;
pub(super) mod encoding;
pub(super) mod frame;
pub(super) mod outbound;
pub(super) mod stream;
