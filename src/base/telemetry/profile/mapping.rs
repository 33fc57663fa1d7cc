//! Where the program's code lies in memory. With it `pprof` turns the addresses in a
//! profile of a stripped program into names, given an unstripped copy.

use std::io;
use std::ops::Range;

const MAPS: &str = "/proc/self/maps";

/// The executable segment of the program.
#[derive(Debug, PartialEq)]
pub(super) struct Mapping {
    pub(super) addresses: Range<usize>,
    pub(super) file_offset: u64,
    pub(super) path: String,
}

impl Mapping {
    pub(super) fn of_this_program() -> io::Result<Self> {
        let maps = std::fs::read(MAPS).map_err(|error| {
            io::Error::new(error.kind(), format!("cannot read {MAPS}: {error}"))
        })?;
        let code = (Self::of_this_program as *const ()).addr();
        String::from_utf8_lossy(&maps)
            .lines()
            .filter_map(Self::parse)
            .find(|mapping| mapping.addresses.contains(&code))
            .ok_or_else(|| io::Error::other(format!("{MAPS} does not list the binary")))
    }

    /// A line of proc_pid_maps(5): addresses, permissions, offset, device, inode and path.
    fn parse(line: &str) -> Option<Self> {
        let mut fields = line.splitn(6, ' ');
        let (start, end) = fields.next()?.split_once('-')?;
        let address = |hex| usize::from_str_radix(hex, 16).ok();
        Some(Self {
            addresses: address(start)?..address(end)?,
            file_offset: u64::from_str_radix(fields.nth(1)?, 16).ok()?,
            path: fields.nth(2)?.trim_start().to_owned(),
        })
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn a_path_may_contain_spaces() {
        let line = "55d0c000-55d0f000 r-xp 0001a000 fe:00 4711      /opt/my tools/etcd";
        let expected = Mapping {
            addresses: 0x55d0_c000..0x55d0_f000,
            file_offset: 0x1a000,
            path: String::from("/opt/my tools/etcd"),
        };
        assert_eq!(Mapping::parse(line), Some(expected));
    }
}
