//! What an operator is advised to do, and the command that does it on an installation.

use crate::{Installation, Starter};
use etcd_base::types::shell::shell_word;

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
    StartIssuer,
    RenewCertificates,
    MakeBackup,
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
            Self::Set { .. } => "set",
            Self::Unset { .. } => "unset",
            Self::Rejoin => "rejoin",
            Self::Recover => "recover",
            Self::RecoverBackup => "recover-backup",
            Self::Leave { .. } => "leave",
            Self::StartIssuer => "start-issuer",
            Self::RenewCertificates => "renew-certificates",
            Self::MakeBackup => "make-backup",
        }
    }

    /// The shell command. `None` where the installation has none, or where it would be a guess.
    pub fn command(&self, on: &Installation) -> Option<String> {
        let systemctl = |verb: &str| Some(format!("systemctl {verb} {}", on.unit_name()?));
        let cert = |words: &str| Some(format!("etcd {words}{}", on.pki_flag()?));
        match self {
            Self::Start => systemctl("enable --now").or_else(|| on.start_by_file()),
            Self::Restart => systemctl("restart"),
            Self::Stop => systemctl("stop"),
            Self::KeepOff => systemctl("disable --now"),
            Self::ReadLog => Some(format!("journalctl -u {} -n 50", on.unit_name()?)),
            Self::Set { name, value } => configure(on, name, Some(value)),
            Self::Unset { name } => configure(on, name, None),
            Self::Rejoin => on.member_command("rejoin"),
            Self::Recover => on.member_command("recover"),
            Self::RecoverBackup => on.member_command("recover BACKUP"),
            Self::Leave { member } => cert(&format!("leave {}", shell_word(member))),
            Self::StartIssuer if on.is_packaged() => {
                Some("systemctl restart etcd-issuer".to_owned())
            }
            Self::StartIssuer => cert("cert serve"),
            Self::RenewCertificates => cert("cert renew"),
            Self::MakeBackup => on.is_packaged().then(|| "systemctl start etcd-backup".to_owned()),
        }
    }

    /// A clause in the imperative, with the command if there is one.
    pub fn instruction(&self, on: &Installation) -> String {
        self.command(on).map_or_else(|| self.in_words(), |command| format!("run `{command}`"))
    }

    /// What to do where there is no command.
    fn in_words(&self) -> String {
        const SELECT: &str = "; unless etcd.service has the member's settings, add the member's \
                              --config-file or its flags";
        match self {
            Self::Start => "start the member with its usual command".to_owned(),
            Self::Restart => "start the member again with its usual command".to_owned(),
            Self::Stop => "stop the member".to_owned(),
            Self::KeepOff => "stop the member, and keep it from starting again".to_owned(),
            Self::ReadLog => "read the member's log".to_owned(),
            Self::Set { name, value } => format!("restart the member with --{name}={value}"),
            Self::Unset { name } => format!("restart the member without the setting {name}"),
            Self::Rejoin => format!("run `etcd rejoin`{SELECT}"),
            Self::Recover => format!("run `etcd recover`{SELECT}"),
            Self::RecoverBackup => format!("run `etcd recover BACKUP`{SELECT}"),
            Self::Leave { member } => {
                format!("remove the member {member}, and have its certificates revoked")
            }
            Self::StartIssuer => "start the issuer of the certificates".to_owned(),
            Self::RenewCertificates => "get a new certificate from the CA that made it".to_owned(),
            Self::MakeBackup => "save a snapshot with etcdctl".to_owned(),
        }
    }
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
