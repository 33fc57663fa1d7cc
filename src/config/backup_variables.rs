//! The variables of `etcd-backup.service`.

use etcd_base::args::suggest::nearest;

const KNOWN: [&str; 6] = [
    "BACKUP_BY_DEFAULT",
    "BACKUP_DIR",
    "BACKUP_ENCRYPT_TO",
    "BACKUP_KEEP",
    "BACKUP_MAX_DISK_PERCENT",
    "BACKUP_PLAINTEXT",
];

/// A warning for each name that looks like a setting of the backups, and is none.
pub fn unknown_backup_variables<'a>(names: impl Iterator<Item = &'a str>) -> Vec<String> {
    let unknown = names.filter(|name| name.starts_with("BACKUP_") && !KNOWN.contains(name));
    let warning = |name: &str| {
        let similar =
            nearest(name, KNOWN.into_iter()).map(|known| format!("; did you mean {known}?"));
        format!(
            "etcd-backup.service ignores the unknown variable {name}{}",
            similar.unwrap_or_default()
        )
    };
    unknown.map(warning).collect()
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn only_a_misspelt_setting_is_reported() {
        let warnings = unknown_backup_variables(["BACKUP_DIRR", "BACKUP_KEEP", "PATH"].into_iter());
        assert!(warnings.len() == 1 && warnings[0].ends_with("BACKUP_DIR?"), "{warnings:?}");
    }
}
