//! What would keep `etcd.service` from starting, as far as this machine's files tell.

use std::fs;
use std::os::unix::fs::MetadataExt;

use super::key_files::{certificates, key_file_error};
use super::systemctl;
use crate::key_advice::advise_for;
use etcd_base::files::Account;
use etcd_config::LooseDirectories;
use etcd_config::{Config, Loaded, MemberFile};
use etcd_installation::{Advice, Installation};
use etcd_pki::certs::Layout;
use etcd_storage::datadir::may_hold_data;

#[derive(Default)]
pub(crate) struct Problems {
    pub(crate) errors: Vec<String>,
    pub(crate) warnings: Vec<String>,
}

impl Problems {
    pub(crate) fn of(service: &Installation) -> Self {
        advise_for(service);
        let mut found = Self { errors: denials(service), ..Self::default() };
        let is_denied = !found.errors.is_empty();
        found.errors.extend(service.launch.unknown_settings());
        found.warnings.extend(service.unit().and_then(|unit| unit.wrapper.clone()));
        if service.can_find_denial() {
            found.warnings.extend(systemctl::pending_reload("etcd.service"));
        }
        match service.load() {
            Ok(Loaded { config, warnings, .. }) => {
                found.warnings.extend(warnings.into_iter().filter(|it| !found.errors.contains(it)));
                // The cure of a denial changes owners and modes, so other advice would compete.
                if !is_denied {
                    found.add_files(service, config);
                }
            }
            Err(exit) => found.errors.extend(exit.reasons().iter().map(ToString::to_string)),
        }
        found
    }

    fn add_files(&mut self, service: &Installation, config: Config) {
        // The first start creates them.
        let are_due = service.pki_dir().is_some_and(|dir| !Layout::of(&dir).root().exists());
        if !are_due {
            certificates(&config, &mut self.errors, &mut self.warnings);
        }
        self.errors.extend(missing_data(&config));
        if !service.awaits_setup() {
            self.errors.extend(loose_directories(&config));
            self.errors.extend(Advice::OwnFiles.command(service).map(|chown| {
                format!("some of the member's files belong to another user: run `{chown}`")
            }));
        }
        self.errors.extend(key_file_error(config.encryption));
    }
}

pub(crate) fn denials(service: &Installation) -> Vec<String> {
    let denial = service.denial().map(|denial| denial.to_string());
    service.private_tmp_errors().into_iter().chain(denial).collect()
}

fn missing_data(Config { member, .. }: &Config) -> Option<String> {
    let recorded = MemberFile::read(member.member_file.as_ref()?).ok()??.data_dir;
    (!may_hold_data(&member.data_dir)).then(|| {
        format!(
            "the data directory {:?} holds no data, but this machine is a member, whose data was \
             in {recorded:?}: mount its disk, move the data, or correct data-dir; if the data is \
             lost, `etcdctl doctor` says how to repair the member",
            member.data_dir
        )
    })
}

pub(crate) fn loose_directories(config: &Config) -> Vec<String> {
    if config.hardening.loose_directories != LooseDirectories::Refuse {
        return Vec::new();
    }
    let directories = std::iter::once(&config.member.data_dir).chain(&config.member.wal_dir);
    let refusals = directories.filter_map(|directory| {
        let mode = fs::metadata(directory).ok()?.mode() & 0o777;
        let chmod = Account::of_server().chmod_instruction(directory);
        let directory = directory.display();
        (mode & 0o077 != 0).then(|| {
            format!("{directory} has mode {mode:04o}, and --allow-loose-modes is false: {chmod}")
        })
    });
    refusals.collect()
}
