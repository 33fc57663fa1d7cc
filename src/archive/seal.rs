//! Seals the objects of an archive: zstd with a checksum, then the age format if there are public
//! keys. The programs `age` and `zstd` undo both.

use std::io::{self, BufRead, Read, Write};

use super::ArchiveError;
use etcd_snapshot::encryption::{DecryptError, Identities, Recipients};

/// The fastest of zstd's regular levels: the agent may share its cores with a member.
const LEVEL: i32 = 1;
/// A segment may expand to this many bytes, or by this factor if that is more. Segments end at
/// 4 MiB, but hold whole revisions, and one revision can delete any number of keys.
const EXPANDED_BYTES: u64 = 256 << 20;
const MAX_EXPANSION: u64 = 1024;

pub(super) fn seal(plain: &[u8], recipients: &Recipients) -> io::Result<Vec<u8>> {
    seal_into(plain, plain.len() as u64, Vec::new(), recipients)
}

/// Seals `plain`, which has `length` bytes, and returns `output`.
pub(super) fn seal_into<W: Write>(
    mut plain: impl Read,
    length: u64,
    output: W,
    recipients: &Recipients,
) -> io::Result<W> {
    let mut encoder = zstd::Encoder::new(recipients.encrypt(output)?, LEVEL)?;
    encoder.include_checksum(true)?;
    encoder.set_pledged_src_size(Some(length))?;
    io::copy(&mut plain, &mut encoder)?;
    encoder.finish()?.finish()
}

/// Undoes [`seal`]. The object is encrypted if its `name` ends in `.age`.
pub(super) fn unseal(
    name: &str,
    sealed: &[u8],
    identities: &Identities,
) -> Result<Vec<u8>, ArchiveError> {
    let mut plain = Vec::new();
    let stored = sealed.len() as u64;
    let limit = EXPANDED_BYTES.max(stored * MAX_EXPANSION);
    unsealing(name, sealed, identities)?
        .take(limit + 1)
        .read_to_end(&mut plain)
        .map_err(|error| DecryptError::damaged(name, &error))?;
    if plain.len() as u64 > limit {
        let why = format!(
            "the archive object's {stored} bytes expand to more than {} MiB when decompressed, \
             which exceeds the limit",
            limit >> 20
        );
        return Err(ArchiveError::Damaged { object: name.to_owned(), why });
    }
    Ok(plain)
}

/// A reader that undoes [`seal_into`]. The checksum is compared only at the end.
pub(super) fn unsealing<'a>(
    name: &str,
    sealed: impl BufRead + 'a,
    identities: &Identities,
) -> Result<Box<dyn Read + 'a>, ArchiveError> {
    let compressed: Box<dyn Read + 'a> = if name.ends_with(".age") {
        Box::new(identities.decrypt(name, sealed)?)
    } else {
        Box::new(sealed)
    };
    let decoder = zstd::Decoder::new(compressed);
    Ok(Box::new(decoder.map_err(|source| ArchiveError::Io { what: "decompress", source })?))
}

#[cfg(test)]
mod tests {
    use super::*;
    use etcd_snapshot::encryption::is_encrypted;
    use etcd_snapshot::encryption::test_keys as keys;

    #[test]
    fn every_recipient_unseals_and_a_wrong_key_is_not_damage() {
        for is_post_quantum in [false, true] {
            let [(one, first), (two, second), (_, other)] = [is_post_quantum; 3].map(keys);
            let both = Recipients::parse(&[one.text(), two.text()]).unwrap();
            let sealed = seal(b"secret", &both).unwrap();
            assert!(is_encrypted(&sealed) && !sealed.windows(6).any(|bytes| bytes == b"secret"));
            let open = |identities| unseal("a.zst.age", &sealed, identities);
            assert_eq!(open(&first).unwrap(), b"secret");
            assert_eq!(open(&second).unwrap(), b"secret");
            assert!(matches!(
                open(&other),
                Err(ArchiveError::Decrypt(DecryptError::WrongIdentity { .. }))
            ));
            let without = unseal("a.zst.age", &sealed, &Identities::default());
            assert!(matches!(without, Err(ArchiveError::Decrypt(DecryptError::NoIdentity { .. }))));
        }
    }

    #[test]
    fn no_cut_and_no_changed_byte_gives_other_contents() {
        let plain = b"some keys and their values, some keys and their values".repeat(3);
        let (recipients, identities) = keys(false);
        for (name, recipients) in [("a.zst", Recipients::default()), ("a.zst.age", recipients)] {
            let sealed = seal(&plain, &recipients).unwrap();
            assert_eq!(unseal(name, &sealed, &identities).unwrap(), plain);
            for at in 0..sealed.len() {
                let cut = unseal(name, &sealed[..at], &identities);
                assert!(matches!(cut, Err(ArchiveError::Damaged { .. })), "{name} cut at {at}");
                let mut changed = sealed.clone();
                changed[at] ^= 1;
                let read = unseal(name, &changed, &identities);
                assert!(read.ok().is_none_or(|read| read == plain), "{name} changed at {at}");
            }
        }
    }
}
