//! Uses Landlock to confine writes to a few directories and to forbid running programs.
//!
//! Reading stays unrestricted: certificates may be symbolic links that are later pointed at unknown
//! directories, and a renewed certificate that cannot be read would cause an outage.

use std::fs::{self, DirBuilder};
use std::os::unix::fs::DirBuilderExt;
use std::path::{Path, PathBuf};

use landlock::{
    ABI, AccessFs, BitFlags, CompatLevel, Compatible, PathBeneath, PathFd, Ruleset, RulesetAttr,
    RulesetCreatedAttr, RulesetStatus,
};

use etcd_config::{Config, Tls};
use etcd_installation::links_in;

/// Applies the Landlock rules and describes them for the log. Fails on a kernel without ABI 2,
/// since ABI 1 forbids the renames between directories that the WAL and fjall need.
pub(super) fn restrict(config: &Config) -> Result<String, String> {
    create_directories(config)?;
    let directories = writable(config);
    let sockets = socket_directories(config);
    let everything = AccessFs::from_write(ABI::V3);
    let socket = AccessFs::MakeSock | AccessFs::RemoveFile;
    // Log outputs may be devices, so the Landlock rules must allow writing to those.
    let device: BitFlags<AccessFs> = AccessFs::WriteFile | AccessFs::Truncate;
    let text = |error: landlock::RulesetError| error.to_string();
    let mut rules = Ruleset::default()
        .set_compatibility(CompatLevel::HardRequirement)
        .handle_access(AccessFs::Refer)
        .map_err(text)?
        .set_compatibility(CompatLevel::BestEffort)
        .handle_access(everything | AccessFs::Execute)
        .and_then(Ruleset::create)
        .map_err(text)?;
    let devices = [PathBuf::from("/dev")];
    for (paths, access) in [(&directories[..], everything), (&sockets, socket), (&devices, device)]
    {
        for path in paths {
            let opened = PathFd::new(path).map_err(|error| error.to_string())?;
            rules = rules.add_rule(PathBeneath::new(opened, access)).map_err(text)?;
        }
    }
    let status = rules.restrict_self().map_err(text)?;
    let how = match status.ruleset {
        RulesetStatus::NotEnforced => return Err("the kernel does not enforce Landlock".to_owned()),
        RulesetStatus::PartiallyEnforced => "in part, as far as this kernel supports it: ",
        RulesetStatus::FullyEnforced => "",
    };
    let listed: Vec<_> =
        directories.iter().chain(&sockets).map(|path| path.display().to_string()).collect();
    Ok(format!(
        "{how}etcd can write only below {}, and cannot start other programs",
        listed.join(", ")
    ))
}

/// Creates the data, WAL and rotated-log directories, because a Landlock rule needs an existing
/// path.
fn create_directories(config: &Config) -> Result<(), String> {
    let member = &config.member;
    let data = [Some(member.data_dir.clone()), member.wal_dir.clone()].into_iter().flatten();
    let rotated = config.log_files().into_iter().filter(|_| config.log.enable_rotation);
    let rotated = rotated.chain(config.audit.file().map(Path::to_path_buf));
    for path in data.chain(rotated.map(|file| parent(&file))) {
        let made = DirBuilder::new().recursive(true).mode(0o700).create(&path);
        // Failing to create the directory only disables Landlock; startup fails later, opening it.
        made.map_err(|error| format!("cannot create {}: {error}", path.display()))?;
    }
    Ok(())
}

/// The directories in which the server writes: data and WAL, the member file, certificates (renewed
/// in place), log files and the audit log (rotated), and the temporary directory for the profiler.
fn writable(config: &Config) -> Vec<PathBuf> {
    let member = &config.member;
    let mut found = vec![member.data_dir.clone()];
    found.extend(linked_data_directories(&member.data_dir));
    found.extend(member.wal_dir.clone());
    found.extend(member.enable_pprof.then(std::env::temp_dir));
    let certificates = [&config.client_tls, &config.peer_tls].into_iter().flat_map(Tls::files);
    // A log output such as /dev/stdout may resolve to a regular file, which must stay writable.
    let resolved = config.log.outputs.iter().filter_map(|name| fs::canonicalize(name).ok());
    let resolved = resolved.filter(|path| path.is_file());
    for path in certificates.cloned().chain(config.log_files()).chain(resolved) {
        found.push(parent(&path));
    }
    found.extend(config.audit.file().map(parent));
    found.extend(member.member_file.as_deref().map(parent));
    // A pod takes a restored store from beside its data directory.
    found.extend(config.statefulset.is_on().then(|| parent(&member.data_dir)));
    existing_directories(found)
}

/// The targets of symbolic links that move parts of the data directory to another disk. Only the
/// essential parts count, since any other link could have been planted to escape the sandbox.
fn linked_data_directories(data_dir: &Path) -> Vec<PathBuf> {
    links_in(data_dir).filter_map(|link| fs::canonicalize(link).ok()).collect()
}

fn socket_directories(config: &Config) -> Vec<PathBuf> {
    let member = &config.member;
    let urls = [
        &member.listen_client_urls,
        &member.listen_client_http_urls,
        &member.listen_metrics_urls,
        &member.listen_peer_urls,
    ];
    let sockets = urls.into_iter().flatten().filter(|url| url.scheme.is_unix());
    existing_directories(sockets.map(|url| parent(Path::new(&url.authority))).collect())
}

fn parent(path: &Path) -> PathBuf {
    match path.parent() {
        Some(parent) if !parent.as_os_str().is_empty() => parent.to_path_buf(),
        _ => PathBuf::from("."),
    }
}

/// Deduplicates `paths` and drops the missing ones, which are reported when they are opened.
fn existing_directories(mut paths: Vec<PathBuf>) -> Vec<PathBuf> {
    paths.sort_unstable();
    paths.dedup();
    paths.retain(|path| path.is_dir());
    paths
}

#[cfg(test)]
mod tests {
    use std::os::unix::fs::symlink;

    use super::*;

    #[test]
    fn data_linked_to_another_disk_is_writable() {
        let home = tempfile::tempdir().unwrap();
        let disk = tempfile::tempdir().unwrap();
        let disk = fs::canonicalize(disk.path()).unwrap();
        for dir in ["member", "wal"] {
            fs::create_dir(disk.join(dir)).unwrap();
        }
        symlink(disk.join("member"), home.path().join("member")).unwrap();
        symlink(disk.join("wal"), disk.join("member/wal")).unwrap();
        let mut config = Config::default();
        config.member.data_dir = home.path().to_path_buf();
        let found = writable(&config);
        for dir in ["member", "wal"] {
            assert!(found.contains(&disk.join(dir)), "{dir}: {found:?}");
        }
    }
}
