//! Compressed requests. Responses are never compressed, which every client accepts.

use std::io::Read;

use flate2::bufread::MultiGzDecoder;
use http::{HeaderMap, HeaderName};
use tonic::Status;

use crate::errors;

static ENCODING: HeaderName = HeaderName::from_static("grpc-encoding");

/// How many bytes of a gzip request are decompressed at a time.
pub(crate) const STEP: usize = 16 << 10;

/// The highest compression ratio of DEFLATE: 258 bytes from two bits (RFC 1951, section 3.2.5).
pub(crate) const MAX_RATIO: usize = 1032;

/// The compression of those request messages that have the compressed flag set.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub enum Encoding {
    Identity,
    Gzip,
}

impl Encoding {
    /// Parses `grpc-encoding`. Like etcd, it supports only gzip.
    pub fn of(headers: &HeaderMap) -> Result<Self, Status> {
        match headers.get(&ENCODING).map(http::HeaderValue::as_bytes) {
            None | Some(b"" | b"identity") => Ok(Self::Identity),
            Some(b"gzip") => Ok(Self::Gzip),
            Some(other) => Err(errors::unknown_encoding(&String::from_utf8_lossy(other))),
        }
    }
}

/// Decompresses a message of at most `limit` bytes.
pub(crate) fn gunzip(compressed: &[u8], limit: usize) -> Result<Vec<u8>, Status> {
    let mut decoder = MultiGzDecoder::new(compressed);
    let mut message = Vec::new();
    let mut step = [0; STEP];
    loop {
        let count = decoder.read(&mut step).map_err(|error| errors::undecompressable(&error))?;
        if count == 0 {
            message.shrink_to_fit();
            return Ok(message);
        }
        if message.len() + count > limit {
            return Err(errors::decompressed_too_large(limit));
        }
        message.extend_from_slice(&step[..count]);
    }
}
