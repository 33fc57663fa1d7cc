//! Names the binary that the member runs, and the programs that would come before ours in `PATH`.

use std::path::{Path, PathBuf};

use super::report::Report;
use super::source::Source;
use crate::machine::shadowed::{first_in, is_ours, shadowing_programs};
use etcd_config::UnitSettings;
use etcd_installation::sees_same_file;
use etcd_storage::datadir::is_same;

/// Where the packages put their programs, in place of the Go etcd's.
const PACKAGE_DIR: &str = "/usr/bin";
/// Where systemd looks for a program that a unit names without a directory.
const SYSTEMD_PATH: &str = "/usr/local/sbin:/usr/local/bin:/usr/sbin:/usr/bin";

/// The file from which a process was started, even if another has taken its place since.
pub(super) fn of_process(process: u32) -> Option<PathBuf> {
    let link = std::fs::read_link(format!("/proc/{process}/exe")).ok()?;
    let replaced = link.to_str().and_then(|text| text.strip_suffix(" (deleted)"));
    Some(replaced.map(PathBuf::from).unwrap_or(link))
}

/// The etcd in `ExecStart`, which may follow a shell or a program such as `nice`.
pub(super) fn of_unit(unit: &UnitSettings) -> Option<PathBuf> {
    let words = unit.directives.value("ExecStart")?.split([' ', '\t', '"', '\'']);
    let mut words = words.map(|word| word.trim_start_matches(['-', '@', '+', '!', ':']));
    match words.find(|word| Path::new(word).ends_with("etcd"))? {
        "etcd" => first_in(SYSTEMD_PATH, "etcd"),
        path => Some(path.into()),
    }
}

pub(super) fn name_members(source: &Source, report: &mut Report) {
    let Some(binary) = &source.binary else { return };
    let is_in_container = source.process.is_some_and(|process| !sees_same_file(process, binary));
    let advice = if is_in_container {
        "is in a container: change the container's image"
    } else if is_ours(binary) == Some(true) {
        "is etcd in Rust already, and runs from the member's next start on"
    } else {
        "is the file to replace; otherwise the member's command must name the new binary"
    };
    report.fact("Binary", format!("{} {advice}", binary.display()));
}

/// Warns of the programs in `path` that would remain in front of the package's.
pub(super) fn check_path(path: Option<&str>, report: &mut Report) {
    let directories = path.unwrap_or_default().split(':');
    let earlier = directories.take_while(|dir| !is_same(dir.as_ref(), PACKAGE_DIR.as_ref()));
    for warning in shadowing_programs(Some(&Vec::from_iter(earlier).join(":"))) {
        report.differs(warning);
    }
}
