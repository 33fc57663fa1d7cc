//! Fuzz targets and seeds for the parsers of PEM files, CRLs and HTTP/2 frames.

use prost::Message;

use super::RevocationList;
use super::http2::authority::Heads;
use super::http2::frames::Frames;
use super::tls::crl;
use super::tls::pem;
use super::tls::system_roots;
use etcd_base::types::certificate::CertificateInfo;
use etcd_base::types::fuzz::{Seed, in_temp_dir};
use etcd_proto::revocation::{Authority, Lists, Wanted};

/// Parses the bytes as a DER certificate and as every kind of TLS file.
pub fn pem(bytes: &[u8]) {
    let _ = CertificateInfo::parse(bytes);
    in_temp_dir(|dir| {
        let path = dir.join("file.pem");
        if std::fs::write(&path, bytes).is_err() {
            return;
        }
        for certificate in pem::certificates("certificate", &path).unwrap_or_default() {
            let _ = CertificateInfo::parse(&certificate);
        }
        let _ = (pem::chain(&path), pem::private_key(&path));
        let _ = (crl::read(&path), system_roots::from_file(&path));
    });
}

/// Parses the messages of the CRL exchange between members; no CRL may be newer than itself.
pub fn revocation(bytes: &[u8]) {
    let wanted = Wanted::decode(bytes).unwrap_or_default();
    for der in Lists::decode(bytes).unwrap_or_default().lists {
        let Ok(list) = RevocationList::from_der(&der) else { continue };
        assert!(!list.is_newer_than(list.number()), "{list:?}");
        let _ = wanted.authorities.iter().any(|ca| list.is_newer_than(&ca.number));
    }
}

/// The frame scanner must find the same frame headers however the input is split. The first byte is
/// the chunk size.
pub fn http2(bytes: &[u8]) {
    let Some((size, bytes)) = bytes.split_first() else { return };
    let heads = |chunk: usize| {
        let mut frames = Frames::after_preface();
        let mut heads = Vec::new();
        for part in bytes.chunks(chunk.max(1)) {
            frames.read(part, |head| heads.push(head));
        }
        (heads, frames.at_most())
    };
    let whole = heads(bytes.len());
    assert!(whole.1 < 1 << 24, "{} bytes to come", whole.1);
    assert_eq!(whole, heads(usize::from(*size)));
}

/// The `:authority` repair must keep the length, and give the same bytes however the input is
/// split.
pub fn authority(bytes: &[u8]) {
    let Some((size, bytes)) = bytes.split_first() else { return };
    let repaired = |chunk: usize| {
        let mut heads = Heads::default();
        let mut held = Vec::new();
        let mut out = Vec::new();
        for part in bytes.chunks(chunk.max(1)) {
            held.extend_from_slice(part);
            let free = heads.read(&mut held);
            out.extend(held.drain(..free));
        }
        out.extend(held);
        out
    };
    let whole = repaired(bytes.len());
    assert_eq!(whole.len(), bytes.len());
    assert_eq!(whole, repaired(usize::from(*size)));
}

pub fn seeds() -> Vec<Seed> {
    let bytes = [
        &b"\x05PRI * HTTP/2.0\r\n\r\nSM\r\n\r\n"[..],
        b"\0\0\0\x04\0\0\0\0\0",
        b"\0\0\x08\x06\0\0\0\0\0pingping",
        b"\0\0\x03\x01\x05\0\0\0\x01abc",
    ];
    let path = [bytes[0], b"\0\0\x0e\x01\x05\0\0\0\x01\x83\x41\x06/a.sck\x04\x02/x\x86"].concat();
    let ca = Authority { key: vec![7; 20].into(), number: vec![1, 0].into() };
    let wanted = Wanted { authorities: vec![ca] };
    // SEC1 with the secret 0, under a label and a header that only a lenient reader takes.
    let invalid_key = b"-----BEGIN KEY-----\nComment: no key\n\n\
        MBECAQEEAwAAAKAHBgUrgQQAIQ==\n-----END KEY-----\n";
    vec![
        Seed::new("authority", "path", path),
        Seed::new("http2", "ping", bytes.concat()),
        Seed::new("pem", "invalid-key", invalid_key.to_vec()),
        Seed::new("revocation", "wanted", wanted.encode_to_vec()),
    ]
}
