//! Fuzz target and seeds for the parser of DNS responses.

use super::message::{question, response};
use etcd_base::types::fuzz::Seed;

const NAME: &str = "_etcd-client._tcp.example.org";

/// Parses fuzz input as the DNS response to an SRV query with ID 0.
pub fn dns(bytes: &[u8]) {
    let _ = question(0, NAME).map(|question| response(&question, bytes));
}

/// A response with one SRV record whose target uses name compression.
pub fn seeds() -> Vec<Seed> {
    let question = question(0, NAME).unwrap_or_default();
    let mut bytes = vec![0, 0, 0x81, 0x80, 0, 1, 0, 1, 0, 0, 0, 0];
    bytes.extend(question.get(12..).unwrap_or_default());
    bytes.extend([0xc0, 12, 0, 33, 0, 1, 0, 0, 0, 60, 0, 10, 0, 1, 0, 1, 9, 0x4b]);
    bytes.extend([1, b'a', 0xc0, 30]);
    vec![Seed::new("dns", "service", bytes)]
}
