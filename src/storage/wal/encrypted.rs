//! Encryption of entries, and the rewriting of a WAL with another key.
//!
//! Only the payloads of entries are encrypted, and checksums cover what is stored. So recovery
//! needs no key. The header of each segment names the key of its entries.

use std::borrow::Cow;
use std::path::Path;

use super::SEGMENT_ALIGN;
use super::disk::RealDisk;
use super::error::WalError;
use super::frame::{self, Content, HEAD, Head, Kind, Stamp};
use super::header::{BLOCK, Header};
use super::map::Segment;
use super::recover::{self, Opened};
use super::segment_pool;
use super::types::{PosRef, WalOptions};
use super::window::Window;
use crate::encryption::{Cipher, CipherError};

fn context(pos: PosRef<'_>) -> Vec<u8> {
    [b"wal/", &pos.index.to_le_bytes()[..], pos.id].concat()
}

/// The payload of an entry as it is stored.
pub(super) fn encrypt<'a>(
    cipher: Option<&Cipher>,
    pos: PosRef<'_>,
    payload: &'a [u8],
) -> Result<Cow<'a, [u8]>, CipherError> {
    let Some(cipher) = cipher else { return Ok(payload.into()) };
    Ok(cipher.encrypt(&context(pos), payload)?.into())
}

pub(super) fn decrypt<'a>(
    cipher: Option<&Cipher>,
    pos: PosRef<'_>,
    stored: &'a [u8],
) -> Result<Cow<'a, [u8]>, CipherError> {
    let Some(cipher) = cipher else { return Ok(stored.into()) };
    Ok(cipher.decrypt(&context(pos), stored)?.into())
}

/// Refuses a WAL that has a segment under none of `ciphers`.
pub(super) fn check_keys(opened: &Opened, ciphers: &[Option<&Cipher>]) -> Result<(), WalError> {
    let is_known = |key: Option<u64>| ciphers.iter().any(|cipher| cipher.map(Cipher::id) == key);
    match opened.used.iter().find(|(_, header)| !is_known(header.key)) {
        Some((segment, _)) => Err(WalError::OtherKey { segment: segment.path.clone() }),
        None => Ok(()),
    }
}

/// Recovers the closed WAL in `dir`, and puts its segments that are under `from` under `to`. Each
/// is replaced atomically, so this may be interrupted and repeated.
pub(crate) fn change_key(
    dir: &Path,
    from: Option<&Cipher>,
    to: Option<&Cipher>,
) -> Result<(), WalError> {
    let Some(opened) = recover::recover(&RealDisk, dir, &WalOptions::default())? else {
        return Err(recover::missing(
            dir,
            1,
            "this member has been started before, so a WAL must exist",
        ));
    };
    check_keys(&opened, &[from, to])?;
    let key = to.map(Cipher::id);
    // Close each file once it is replaced, so that its space serves the next.
    let Opened { used, map, .. } = opened;
    drop(map);
    for (segment, header) in used.into_iter().filter(|(_, header)| header.key != key) {
        let frames = rewrite_frames(&segment, from, to)?;
        let size = header.size.max(((BLOCK + frames.len()) as u64).next_multiple_of(SEGMENT_ALIGN));
        let block = Header { size, unzeroed: true, key, ..header }.encode();
        let replaced = segment_pool::create(&RealDisk, dir, segment.id, size, |file| {
            file.write(&block, 0).and_then(|()| file.write(&frames, BLOCK as u64))
        });
        replaced.map_err(WalError::io("rewrite", &segment.path))?;
    }
    Ok(())
}

/// All frames of a recovered segment, with the same numbers, encrypted with another key.
fn rewrite_frames(
    segment: &Segment,
    from: Option<&Cipher>,
    to: Option<&Cipher>,
) -> Result<Vec<u8>, WalError> {
    let mut window = Window::new(segment);
    let mut offset = BLOCK as u64;
    let mut out = Vec::new();
    while let Some(head) = Head::decode(window.bytes(offset, HEAD as u64)?) {
        let Head { kind, index, seq, durable, .. } = head;
        let damaged =
            |why: String| WalError::Damaged { segment: segment.path.clone(), offset, why };
        let (id, stored) = head
            .body(window.bytes(offset, head.size())?)
            .ok_or_else(|| damaged(format!("frame number {seq} does not match its checksum")))?;
        let (from, to) = if kind == Kind::Entry { (from, to) } else { (None, None) };
        let failed = |error: CipherError| damaged(format!("entry {index}: {error}"));
        let pos = PosRef { index, id };
        let plain = decrypt(from, pos, stored).map_err(failed)?;
        let payload = encrypt(to, pos, &plain).map_err(failed)?;
        let at = (BLOCK + out.len()) as u64;
        let stamp = Stamp { segment: segment.id, seq, durable };
        frame::encode(&mut out, at, stamp, Content { kind, index, id, payload: &payload });
        offset += head.size();
    }
    Ok(out)
}
