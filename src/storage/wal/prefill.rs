//! Writes the zeros of a prepared segment, in chunks that suit the load.
//!
//! Linux caches each write as one folio, and a later append dirties all of it. Single pages therefore
//! cause the fewest writes under light load, but cost a busy member about 5% of its CPU.

use std::io;
use std::ops::Range;
use std::time::Duration;

use super::disk::DiskFile;

const SMALL_CHUNK: usize = 4 << 10;
const LARGE_CHUNK: usize = 32 << 10;
/// A WAL is busy if it appends more than this many bytes in a millisecond.
const BUSY_RATE: u128 = 1 << 10;

/// The bytes for each write of zeros, if the WAL has `appended` so many within `elapsed`.
pub(super) fn chunk_bytes(appended: u64, elapsed: Duration) -> usize {
    let is_busy = u128::from(appended) > BUSY_RATE * elapsed.as_millis();
    if is_busy { LARGE_CHUNK } else { SMALL_CHUNK }
}

pub(super) fn write_zeros(file: &dyn DiskFile, range: Range<u64>, chunk: usize) -> io::Result<()> {
    let zeros = vec![0; chunk];
    let end = range.end;
    range.step_by(chunk).try_for_each(|offset| {
        let left = usize::try_from(end - offset).unwrap_or(chunk);
        file.write(zeros.get(..left).unwrap_or(&zeros), offset)
    })
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn only_a_busy_log_gets_large_chunks() {
        assert_eq!(chunk_bytes(0, Duration::ZERO), SMALL_CHUNK);
        for millis in [10, 100, 10_000] {
            let elapsed = Duration::from_millis(millis);
            let chunk = |puts: u64, bytes: u64| chunk_bytes(puts * bytes * millis / 1000, elapsed);
            assert_eq!(chunk(100, 2_200), SMALL_CHUNK);
            assert_eq!(chunk(10_000, 300), LARGE_CHUNK);
        }
    }

    #[test]
    fn chunks_of_either_size_cover_exactly_the_range() {
        let file = tempfile::NamedTempFile::new().unwrap();
        for chunk in [SMALL_CHUNK, LARGE_CHUNK] {
            for length in [0, 1, chunk - 1, chunk, chunk + 1, 3 * chunk] {
                let mut expected = vec![1; 5 * chunk];
                std::fs::write(&file, &expected).unwrap();
                let end = chunk + length;
                write_zeros(file.as_file(), chunk as u64..end as u64, chunk).unwrap();
                expected[chunk..end].fill(0);
                assert_eq!(std::fs::read(&file).unwrap(), expected);
            }
        }
    }
}
