//! What an operator is advised to do, and the command that does it on an installation.

use std::net::IpAddr;
use std::path::{Path, PathBuf};

use crate::{CertTask, Certificates, ClientTask, Installation, Starter, chown_command};
use etcd_base::files::Account;
use etcd_base::types::pki_files::DEFAULT_DIR;
use etcd_base::types::shell::shell_word;
use etcd_base::types::url::Url;

#[derive(Clone, Debug, PartialEq, Eq)]
pub enum Advice {
    /// Start the member, also at every boot.
    Start,
    /// Start the member, whether or not it runs.
    Restart,
    Stop,
    /// Stop the member, also for the next boot.
    KeepOff,
    ReadLog,
    /// Read why the package has made no certificates.
    ReadPkiLog,
    /// Give the setting with this flag name a value, and restart the member.
    Set {
        name: &'static str,
        value: String,
    },
    Unset {
        name: &'static str,
    },
    /// The remedy for one member that is wiped, damaged, diverged, removed or at a new address.
    Rejoin,
    /// The remedy for a quorum that is lost for good.
    Recover,
    /// The remedy when no member has the data.
    RecoverBackup,
    Leave {
        member: String,
    },
    /// Like [`Self::Rejoin`], for a machine that needs new certificates.
    RejoinWithToken,
    Join,
    /// Copy the data of a stopped member into a snapshot.
    SaveStore {
        file: String,
    },
    /// Give the member's user the files that another user's run has left.
    OwnFiles,
    /// Make a private key readable for the member's user alone.
    ProtectKey {
        path: PathBuf,
    },
    SyncClock,
    /// `issuer` is the issuer's URL, unless it has the usual port.
    CreateToken {
        member: String,
        can_issue: bool,
        issuer: Option<String>,
    },
    /// `listen` is its URL, unless it has the usual port.
    StartIssuer {
        listen: Option<String>,
    },
    RenewCertificates,
    /// Have a timer renew the certificates in the default directory of a machine without a member.
    ScheduleRenewal,
    RenewApplications,
    RotateCas {
        step: RotationStep,
    },
    /// Move a running cluster to the built-in CAs.
    TakeOver,
    ShowTransition,
    FinishTransition,
    MakeBackup,
    /// Make a backup now, and every day.
    EnableBackups,
    StartArchive,
    ReadBackupLog,
    /// `flags` are those of the connection, quoted for a shell.
    Client {
        task: ClientTask,
        flags: Vec<String>,
    },
}

#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub enum RotationStep {
    Start,
    Status,
    Finish,
}

impl Advice {
    /// The name of the variant in JSON output.
    pub fn kind(&self) -> &'static str {
        match self {
            Self::Start => "start",
            Self::Restart => "restart",
            Self::Stop => "stop",
            Self::KeepOff => "keep-off",
            Self::ReadLog => "read-log",
            Self::ReadPkiLog => "read-pki-log",
            Self::Set { .. } => "set",
            Self::Unset { .. } => "unset",
            Self::Rejoin => "rejoin",
            Self::Recover => "recover",
            Self::RecoverBackup => "recover-backup",
            Self::Leave { .. } => "leave",
            Self::RejoinWithToken => "rejoin-with-token",
            Self::Join => "join",
            Self::SaveStore { .. } => "save-store",
            Self::OwnFiles => "own-files",
            Self::ProtectKey { .. } => "protect-key",
            Self::SyncClock => "sync-clock",
            Self::CreateToken { .. } => "create-token",
            Self::StartIssuer { .. } => "start-issuer",
            Self::RenewCertificates => "renew-certificates",
            Self::ScheduleRenewal => "schedule-renewal",
            Self::RenewApplications => "renew-applications",
            Self::RotateCas { .. } => "rotate-cas",
            Self::TakeOver => "take-over",
            Self::ShowTransition => "show-transition",
            Self::FinishTransition => "finish-transition",
            Self::MakeBackup => "make-backup",
            Self::EnableBackups => "enable-backups",
            Self::StartArchive => "start-archive",
            Self::ReadBackupLog => "read-backup-log",
            Self::Client { task, .. } => task.kind(),
        }
    }

    /// The shell command. `None` where the installation has none, or where it would be a guess.
    pub fn command(&self, on: &Installation) -> Option<String> {
        let systemctl = |verb: &str| Some(format!("systemctl {verb} {}", on.unit_name()?));
        let cert = |task: CertTask<'_>| Some(task.command(&on.pki_dir()?));
        let with_unit = |unit, command: &str| {
            (on.is_packaged() || on.has_unit(unit)).then(|| command.to_owned())
        };
        let backup = |command| with_unit("etcd-backup.service", command);
        match self {
            Self::Start => systemctl("enable --now").or_else(|| on.start_by_file()),
            Self::Restart => systemctl("restart"),
            Self::Stop => systemctl("stop"),
            Self::KeepOff => systemctl("disable --now"),
            Self::ReadLog => Some(format!("journalctl -u {} -n 50", on.unit_name()?)),
            Self::ReadPkiLog => with_unit("etcd-pki.service", "journalctl -u etcd-pki"),
            Self::Set { name, value } => configure(on, name, Some(value)),
            Self::Unset { name } => configure(on, name, None),
            Self::Rejoin => on.member_command("rejoin"),
            Self::Recover => on.member_command("recover"),
            Self::RecoverBackup => {
                let backup = on.newest_backup_arguments();
                on.member_command(&format!("recover {}", backup.as_deref().unwrap_or("BACKUP")))
            }
            Self::Leave { member } => cert(CertTask::Leave { member }),
            Self::RejoinWithToken => {
                let file = on.launch.file().filter(|_| on.unit().is_none());
                Some(
                    cert(CertTask::Rejoin { force: false })?
                        + &flag("config-file", file.as_deref()),
                )
            }
            Self::Join => Some(cert(CertTask::Join)? + on.unit().map_or("", |_| " --now")),
            Self::SaveStore { file } => Some(save_store(on, file)),
            Self::OwnFiles => {
                chown_command(&on.load().ok()?.config, account(on)?, &on.launch.directory)
            }
            Self::ProtectKey { path } => account(on)?.chmod_command(path),
            Self::SyncClock => on.unit().map(|_| "timedatectl set-ntp true".to_owned()),
            Self::CreateToken { member, can_issue, issuer } => {
                Some(cert(token_task(member, *can_issue))? + &flag("issuer", issuer.as_deref()))
            }
            Self::StartIssuer { listen } => {
                let flags = flag("listen", listen.as_deref()) + &endpoints_flag(on);
                // The unit serves only the CAs of the package's directory.
                let is_units = on.pki_dir().is_none_or(|dir| {
                    dir == Path::new(DEFAULT_DIR)
                        || !on.unit().is_some_and(|it| it.service.is_systems)
                });
                with_unit("etcd-issuer.service", "systemctl restart etcd-issuer")
                    .filter(|_| is_units)
                    .or_else(|| Some(cert(CertTask::Serve)? + &flags))
            }
            Self::RenewCertificates => cert(CertTask::Renew),
            Self::ScheduleRenewal => on
                .has_unit("etcd-renew.timer")
                .then(|| "systemctl enable --now etcd-renew.timer".to_owned()),
            Self::RenewApplications => {
                let timer = " && systemctl enable --now etcd-applications.timer";
                let timer = with_unit("etcd-applications.timer", timer).unwrap_or_default();
                Some(format!("etcd cert renew --applications{timer}"))
            }
            Self::RotateCas { step } => {
                Some(cert(CertTask::RotateCas(*step))? + &endpoints_flag(on))
            }
            Self::TakeOver => (on.has_unit("etcd-pki.service") && on.has_known_settings())
                .then(|| CertTask::Init.without_dir()),
            Self::ShowTransition => Some("etcd cert transition status".to_owned()),
            Self::FinishTransition => Some("etcd cert transition finish".to_owned()),
            Self::MakeBackup => backup("systemctl start etcd-backup"),
            Self::EnableBackups => {
                backup("systemctl enable --now etcd-backup.timer && systemctl start etcd-backup")
            }
            Self::StartArchive => with_unit(
                "etcd-archive.service",
                "systemctl enable etcd-archive && systemctl restart etcd-archive",
            ),
            Self::ReadBackupLog => backup("journalctl -u etcd-backup -u etcd-archive -n 20"),
            Self::Client { task, flags } => Some(task.command(flags)),
        }
    }

    /// A clause in the imperative, with the command if there is one.
    pub fn instruction(&self, on: &Installation) -> String {
        self.command(on).map_or_else(|| self.in_words(on), |command| format!("run `{command}`"))
    }

    /// What to do where there is no command.
    fn in_words(&self, on: &Installation) -> String {
        const SELECT: &str = "; if the member is not configured through etcd.service, also pass \
            the member's --config-file or its flags";
        match self {
            Self::Start => "start the member with its usual command".to_owned(),
            Self::Restart => "start the member again with its usual command".to_owned(),
            Self::Stop => "stop the member".to_owned(),
            Self::KeepOff => "stop the member, and prevent it from starting again".to_owned(),
            Self::ReadLog => "read the member's log".to_owned(),
            Self::ReadPkiLog => "read the log of etcd-pki.service".to_owned(),
            Self::Set { name, value } => format!("restart the member with --{name}={value}"),
            Self::Unset { name } => format!("restart the member without the setting {name}"),
            Self::Rejoin => format!("run `etcd rejoin`{SELECT}"),
            Self::Recover => format!("run `etcd recover`{SELECT}"),
            Self::RecoverBackup => format!("run `etcd recover BACKUP`{SELECT}"),
            Self::Leave { member } => {
                format!("remove the member {member}, and have its certificates revoked")
            }
            Self::RejoinWithToken => {
                "run `etcd rejoin -`; add --pki-dir if etcd was not installed from the \
                 package"
                    .to_owned()
            }
            Self::Join => "run `etcd join`".to_owned(),
            Self::SaveStore { .. } => "save the member's data directory".to_owned(),
            Self::OwnFiles => {
                "change the owner of the member's files to the user that runs etcd".to_owned()
            }
            Self::ProtectKey { path } => {
                format!("let only the member's user read {}", path.display())
            }
            Self::SyncClock => "turn on clock synchronization".to_owned(),
            Self::CreateToken { member, can_issue, .. } => {
                format!("run `{}` with its --pki-dir", token_task(member, *can_issue).without_dir())
            }
            Self::StartIssuer { .. } => "start the certificate issuer".to_owned(),
            Self::RenewCertificates if on.certificates() == Certificates::Unknown => {
                "replace the file; if `etcd cert` created it, use `etcd cert renew`".to_owned()
            }
            Self::RenewCertificates | Self::RenewApplications => {
                "get a new certificate from the CA that issued the old certificate".to_owned()
            }
            Self::RotateCas { step } => {
                format!("run `{}` with its --pki-dir", CertTask::RotateCas(*step).without_dir())
            }
            Self::ScheduleRenewal => "run `etcd cert renew` every day".to_owned(),
            Self::TakeOver => "install the rpm or the deb, and run `etcd init` as root".to_owned(),
            Self::ShowTransition | Self::FinishTransition => self.instruction(on),
            Self::MakeBackup => "save a snapshot with etcdctl".to_owned(),
            Self::EnableBackups => "run `etcdctl snapshot backup` every day".to_owned(),
            Self::StartArchive => "keep `etcdctl archive run` running".to_owned(),
            Self::ReadBackupLog => "read the backup job's log".to_owned(),
            Self::Client { task, flags } => format!("run `{}`", task.command(flags)),
        }
    }
}

impl Installation {
    /// What brings a cluster back whose members have all moved, so that none can call another.
    pub fn after_all_have_moved(&self) -> String {
        let others = self.for_other_machines();
        let rejoin = match self.pki_dir() {
            Some(_) => format!(
                "{}, with a token from the recovered machine",
                Advice::RejoinWithToken.instruction(&others)
            ),
            None => Advice::Rejoin.instruction(&others),
        };
        let first = match self.pki_dir() {
            Some(_) => "",
            None => "put the new peer URLs into every member's --initial-cluster, and ",
        };
        format!(
            "if all members have new addresses, {first}on only one machine, the one with the \
             newest data, {}; then, on each other machine, {rejoin}",
            Advice::Recover.instruction(self)
        )
    }
}

/// The commands that show the log of any unit, and that restart it.
pub fn unit_commands(unit: &str) -> (String, String) {
    (format!("journalctl -u {unit} -n 20"), format!("systemctl restart {unit}"))
}

/// Makes a master key. `owner` is the member's user, if another one runs the command.
pub fn keygen_command(file: &Path, owner: Option<Account>) -> String {
    let file = file.to_string_lossy();
    let file = shell_word(&file);
    let protect = owner.map(|owner| format!(" && chown {} {file}", owner.for_chown()));
    format!("etcdutl encryption keygen {file}{}", protect.unwrap_or_default())
}

/// Without a unit, `etcd config` says that the member needs a restart.
fn configure(on: &Installation, name: &str, value: Option<&str>) -> Option<String> {
    on.edits(&[(name, value)]).ok()?;
    let command = match value {
        Some(value) => format!("etcd config set {name}={}", shell_word(value)),
        None => format!("etcd config unset {name}"),
    };
    match on.starter {
        Starter::Unit(_) => Some(format!("{command} && {}", Advice::Restart.command(on)?)),
        Starter::Hand { .. } => {
            Some(format!("{command} --config-file {}", shell_word(&on.launch.file()?)))
        }
        Starter::Unknown => None,
    }
}

fn flag(name: &str, value: Option<&str>) -> String {
    value.map(|value| format!(" --{name} {}", shell_word(value))).unwrap_or_default()
}

fn account(on: &Installation) -> Option<Account> {
    Account::named(on.user.as_deref()?)
}

fn token_task(name: &str, can_issue: bool) -> CertTask<'_> {
    CertTask::CreateMemberToken { name, can_issue, standby: false }
}

/// Nothing if the member listens where the commands of `etcd cert` expect it.
fn endpoints_flag(on: &Installation) -> String {
    let member = on.launch.load_unchecked().member;
    let is_expected = |url: &Url| {
        let is_any = url.host().parse::<IpAddr>().is_ok_and(|address| address.is_unspecified());
        url.port() == Some(2379) && (is_any || ["127.0.0.1", "localhost"].contains(&url.host()))
    };
    if member.listen_client_urls.iter().any(is_expected) {
        return String::new();
    }
    flag("endpoints", member.advertise_client_urls.first().map(Url::to_string).as_deref())
}

fn save_store(on: &Installation, file: &str) -> String {
    let save = format!("etcdutl snapshot save {}", shell_word(file));
    let Some(loaded) = on.load().ok().filter(|_| on.has_known_settings()) else {
        return format!("{save} --data-dir DATA_DIR");
    };
    let member = &loaded.config.member;
    let key = loaded.provenance.iter().find(|it| it.name == "encryption-key");
    let flags = [
        flag("data-dir", member.data_dir.to_str()),
        flag("wal-dir", member.wal_dir.as_ref().and_then(|dir| dir.to_str())),
        flag("encryption-key", key.map(|it| it.value.as_str()).filter(|key| !key.is_empty())),
    ];
    save + &flags.concat()
}
