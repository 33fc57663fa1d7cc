//! Reads how much memory the kernel gives this process, and how much of it is free.

use std::fs;
use std::path::{Component, Path, PathBuf};

use super::{Limit, Source};

const MAX_MARGIN_KIB: u64 = 256 << 10;

/// The lowest limit of the process's cgroups, or the machine's memory if that is less. `root` holds
/// `proc` and the mount points.
pub(super) fn limit(root: &Path) -> Limit {
    within_machine(root, cgroup_bytes(root, "self"))
}

pub(super) fn within_machine(root: &Path, cgroup: Option<u64>) -> Limit {
    let machine = machine_bytes(root);
    match cgroup {
        Some(bytes) if bytes < machine => Limit { bytes, source: Source::Cgroup },
        _ => Limit { bytes: machine, source: Source::Machine },
    }
}

/// What the machine has left, less a margin. systemd's `ProcSubset=pid` hides that.
pub(super) fn available_bytes(root: &Path) -> Option<u64> {
    let text = read(&root.join("proc/meminfo"));
    let margin = (field(&text, "MemTotal:").unwrap_or(0) / 32).min(MAX_MARGIN_KIB);
    Some(field(&text, "MemAvailable:")?.saturating_sub(margin).saturating_mul(1024))
}

/// What the process does not use of `limit`, or what is `available` if that is less. Mapped
/// files do not count, since the kernel can drop them. `None` if the process's usage is unknown.
pub(super) fn free_bytes(root: &Path, limit: u64, available: Option<u64>) -> Option<i64> {
    let status = read(&root.join("proc/self/status"));
    // Linux before 4.5 may report only the sum.
    let used = field(&status, "RssAnon:").or_else(|| field(&status, "VmRSS:"))?;
    let signed = |bytes: u64| i64::try_from(bytes).unwrap_or(i64::MAX);
    let unused = signed(limit) - signed(used.saturating_mul(1024));
    Some(available.map_or(unused, |bytes| unused.min(signed(bytes))))
}

/// The most that this process has used, without the files that it has mapped.
pub(super) fn peak_bytes(root: &Path) -> Option<u64> {
    let status = read(&root.join("proc/self/status"));
    let mapped = field(&status, "RssFile:").unwrap_or(0);
    Some(field(&status, "VmHWM:")?.saturating_sub(mapped).saturating_mul(1024))
}

/// LXC shows a container's memory only in the file, which systemd's `ProcSubset=pid` hides.
fn machine_bytes(root: &Path) -> u64 {
    if let Some(kibibytes) = field(&read(&root.join("proc/meminfo")), "MemTotal:") {
        return kibibytes.saturating_mul(1024);
    }
    let info = rustix::system::sysinfo();
    info.totalram.saturating_mul(u64::from(info.mem_unit))
}

pub(super) fn cgroup_bytes(root: &Path, process: &str) -> Option<u64> {
    let groups = read(&root.join("proc").join(process).join("cgroup"));
    let mounts = read(&root.join("proc/self/mountinfo"));
    mounts.lines().filter_map(|line| Mount::parse(line)?.lowest_limit(root, &groups)).min()
}

#[derive(Clone, Copy)]
enum Version {
    V1,
    V2,
}

impl Version {
    /// The process's cgroup, from the text of `/proc/self/cgroup`.
    fn own_group(self, groups: &str) -> Option<&Path> {
        groups.lines().find_map(|line| {
            let (controllers, path) = line.split_once(':')?.1.split_once(':')?;
            let is_wanted = match self {
                Self::V1 => lists_memory(controllers),
                Self::V2 => controllers.is_empty(),
            };
            is_wanted.then_some(Path::new(path))
        })
    }

    fn limit_of(self, group: &Path) -> Option<u64> {
        let number = |file: &str| read(&group.join(file)).trim().parse::<u64>().ok();
        let limits = match self {
            // The second covers the ancestors that a container cannot see.
            Self::V1 => [
                number("memory.limit_in_bytes"),
                field(&read(&group.join("memory.stat")), "hierarchical_memory_limit"),
            ],
            // Above the second, the kernel slows the process until it misses its heartbeats.
            Self::V2 => [number("memory.max"), number("memory.high")],
        };
        limits.into_iter().flatten().min()
    }
}

/// A mounted hierarchy of cgroups that can limit memory.
struct Mount {
    version: Version,
    /// The cgroup at the mount point; in a container, often the container's own.
    top: PathBuf,
    point: PathBuf,
}

impl Mount {
    /// Parses a line of `/proc/self/mountinfo`.
    fn parse(line: &str) -> Option<Self> {
        let (mount, filesystem) = line.split_once(" - ")?;
        let mut filesystem = filesystem.split(' ');
        let version = match (filesystem.next()?, filesystem.nth(1)?) {
            ("cgroup2", _) => Version::V2,
            ("cgroup", options) if lists_memory(options) => Version::V1,
            _ => return None,
        };
        let unescape =
            |path: &str| PathBuf::from(path.replace(r"\040", " ").replace(r"\134", r"\"));
        let mut paths = mount.split(' ').skip(3).map(unescape);
        Some(Self { version, top: paths.next()?, point: paths.next()? })
    }

    /// `None` also if the process's cgroup is not below this mount.
    fn lowest_limit(&self, root: &Path, groups: &str) -> Option<u64> {
        let own = self.version.own_group(groups)?.strip_prefix(&self.top).ok()?;
        if own.components().any(|component| component == Component::ParentDir) {
            return None;
        }
        let point = root.join(self.point.strip_prefix("/").ok()?);
        own.ancestors().filter_map(|group| self.version.limit_of(&point.join(group))).min()
    }
}

fn lists_memory(list: &str) -> bool {
    list.split(',').any(|name| name == "memory")
}

/// Empty if the file cannot be read. The paths of other mounts need not be UTF-8.
fn read(file: &Path) -> String {
    String::from_utf8_lossy(&fs::read(file).unwrap_or_default()).into_owned()
}

/// The number on the line that begins with `name`.
fn field(text: &str, name: &str) -> Option<u64> {
    text.lines().find_map(|line| line.strip_prefix(name)?.split_whitespace().next()?.parse().ok())
}

#[cfg(test)]
mod tests {
    use super::*;

    const V1: &str = "36 27 0:32 / /cg/cpu rw - cgroup cgroup rw,cpu\n\
        40 36 0:36 / /cg/memory rw shared:9 - cgroup cgroup rw,memory\n\
        46 36 0:42 / /cg/unified rw - cgroup2 cgroup2 rw";
    const V2: &str = "30 24 0:26 / /cg ro,nosuid shared:4 master:1 - cgroup2 cgroup2 rw,nsdelegate";
    const NO_V1_LIMIT: &str = "9223372036854771712";
    const MACHINE: Limit = Limit { bytes: 8192, source: Source::Machine };

    fn found(mounts: &str, groups: &str, files: &[(&str, &str)]) -> Limit {
        let root = tempfile::tempdir().unwrap();
        let process = [
            ("proc/self/mountinfo", mounts),
            ("proc/self/cgroup", groups),
            ("proc/meminfo", "MemTotal:    8 kB\nMemFree:    1 kB"),
        ];
        for (file, text) in process.iter().chain(files) {
            let path = root.path().join(file);
            fs::create_dir_all(path.parent().unwrap()).unwrap();
            fs::write(path, format!("{text}\n")).unwrap();
        }
        limit(root.path())
    }

    fn cgroup(bytes: u64) -> Limit {
        Limit { bytes, source: Source::Cgroup }
    }

    #[test]
    fn the_lowest_limit_of_a_unit_and_its_slices_counts() {
        for (slice, max, high, expected) in [
            ("max", "max", "max", MACHINE),
            ("max", "9000", "max", MACHINE),
            ("700", "500", "max", cgroup(500)),
            ("300", "500", "max", cgroup(300)),
            ("max", "500", "400", cgroup(400)),
        ] {
            let files = [
                ("cg/a.slice/memory.max", slice),
                ("cg/a.slice/etcd.service/memory.max", max),
                ("cg/a.slice/etcd.service/memory.high", high),
                ("cg/a.slice/other.service/memory.max", "1"),
            ];
            assert_eq!(found(V2, "0::/a.slice/etcd.service", &files), expected);
        }
    }

    #[test]
    fn version_1_is_read_beside_an_empty_version_2() {
        for (parent, expected) in [(NO_V1_LIMIT, MACHINE), ("300", cgroup(300))] {
            let files = [
                ("cg/memory/a:b/memory.limit_in_bytes", parent),
                ("cg/memory/a:b/c/memory.limit_in_bytes", NO_V1_LIMIT),
                ("cg/memory/other/memory.limit_in_bytes", "1"),
            ];
            assert_eq!(found(V1, "5:cpu:/other\n4:memory:/a:b/c\n0::/", &files), expected);
        }
    }

    #[test]
    fn a_container_has_its_cgroup_at_the_mount_point() {
        assert_eq!(found(V2, "0::/", &[("cg/memory.max", "500")]), cgroup(500));
        let mount = r"40 36 0:36 /pod\134x2d1/c /c\040g ro - cgroup cgroup rw,cpu,memory";
        let files = [
            ("c g/memory.limit_in_bytes", NO_V1_LIMIT),
            ("c g/memory.stat", "cache 1\nhierarchical_memory_limit 600"),
        ];
        assert_eq!(found(mount, r"4:cpu,memory:/pod\x2d1/c", &files), cgroup(600));
        assert_eq!(found(mount, "4:cpu,memory:/other", &files), MACHINE);
    }

    #[test]
    fn a_process_outside_its_namespace_is_not_limited_by_it() {
        assert_eq!(found(V2, "0::/../other", &[("cg/memory.max", "500")]), MACHINE);
    }

    #[test]
    fn free_memory_is_what_neither_the_process_nor_its_neighbours_use() {
        let free = |status: &str, meminfo: &str| {
            let root = tempfile::tempdir().unwrap();
            fs::create_dir_all(root.path().join("proc/self")).unwrap();
            fs::write(root.path().join("proc/self/status"), status).unwrap();
            fs::write(root.path().join("proc/meminfo"), meminfo).unwrap();
            free_bytes(root.path(), 100 << 10, available_bytes(root.path()))
                .map(|bytes| bytes >> 10)
        };
        let status = "VmRSS:\t 30 kB\nRssAnon:\t 20 kB";
        assert_eq!(free(status, "MemAvailable: 500 kB"), Some(80));
        assert_eq!(free(status, "MemAvailable: 50 kB"), Some(50));
        assert_eq!(free(status, "MemTotal: 320 kB\nMemAvailable: 50 kB"), Some(40));
        assert_eq!(free("VmRSS:\t 30 kB", ""), Some(70));
        assert_eq!(free("RssAnon:\t 101 kB", ""), Some(-1));
        assert_eq!(free("", "MemAvailable: 50 kB"), None);
    }

    #[test]
    fn without_proc_the_kernel_reports_the_machine() {
        let empty = tempfile::tempdir().unwrap();
        let Limit { bytes, source } = limit(empty.path());
        assert!(source == Source::Machine && bytes > 64 << 20, "{bytes}");
    }
}
