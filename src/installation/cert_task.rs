//! Advice whose command depends on a certificate directory alone, which need not be a member's.

use std::path::Path;

use crate::RotationStep;
use etcd_base::types::certificate::CertificateRole;
use etcd_base::types::pki_files::DEFAULT_DIR;
use etcd_base::types::shell::{shell_path, shell_word};

#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub enum CertTask<'a> {
    Init,
    /// Make the CAs and certificates, also beside a member that has its own settings.
    InitCertificates,
    /// Make the certificates of a member that other machines can reach.
    InitAtAddress,
    /// Move the service from localhost to an address.
    SetAddress,
    /// The commands that join ask for their token.
    Join,
    /// Join under a new name, without what the machine has.
    JoinAnew {
        now: bool,
    },
    /// Replace an application's certificate. `owner` is a user's name or ID.
    JoinAsApplication {
        owner: &'a str,
    },
    Rejoin {
        force: bool,
    },
    Leave {
        member: &'a str,
    },
    CreateMemberToken {
        name: &'a str,
        can_issue: bool,
        standby: bool,
    },
    CreateClientToken {
        name: &'a str,
        role: CertificateRole,
    },
    ListTokens,
    Serve,
    Issue {
        kind: &'a str,
        name: &'a str,
        force: bool,
        role: Option<CertificateRole>,
    },
    Sign {
        kind: &'a str,
        file: &'a str,
        role: Option<CertificateRole>,
    },
    Renew,
    RenewAtNewIssuer {
        applications: bool,
    },
    /// Renew a certificate that is not due.
    RenewNow {
        name: &'a str,
    },
    /// `hosts` are separated by commas.
    AddHosts {
        name: &'a str,
        hosts: &'a str,
    },
    /// Add a name to the server certificates of all members.
    AddSharedName,
    /// A name or a file may stand for the serial number.
    Revoke {
        serial: &'a str,
    },
    List,
    Status,
    RecoverCas,
    /// Restore the member whose configuration file `etcd init` writes beside the directory.
    RecoverBackup,
    /// Make new CAs at once, which locks all clients out.
    ReplaceCas,
    RotateCas(RotationStep),
}

impl CertTask<'_> {
    /// A token for one more member, which also issues.
    pub const ADD_ISSUER: Self =
        Self::CreateMemberToken { name: "NAME", can_issue: true, standby: false };

    /// A token for any application.
    pub const ADD_APPLICATION: Self =
        Self::CreateClientToken { name: "NAME", role: CertificateRole::Application };

    /// The shell command for the certificates in `dir`.
    pub fn command(self, dir: &Path) -> String {
        self.without_dir() + &dir_flag(dir)
    }

    /// The command in backquotes, for another machine. Its directory is known only if `own_dir`,
    /// that of this machine, is the default.
    pub fn elsewhere(self, own_dir: &Path) -> String {
        format!("`{}`{}", self.without_dir(), remark(own_dir))
    }

    /// Like [`Self::elsewhere`], for the end of a line. A shell ignores the remark.
    pub fn line_elsewhere(self, own_dir: &Path) -> String {
        match remark(own_dir) {
            "" => self.without_dir(),
            remark => format!("{}  #{remark}", self.without_dir()),
        }
    }

    /// The shell command for a machine that has yet to choose its directory.
    pub fn without_dir(self) -> String {
        let switch = |flag: &'static str, is_on: bool| if is_on { flag } else { "" };
        let words = match self {
            Self::Init => "init",
            Self::InitCertificates => "cert init",
            Self::InitAtAddress => "init --name NAME --address ADDRESS",
            Self::SetAddress => "init --address ADDRESS --now",
            Self::Join => "join",
            Self::JoinAnew { now } => &format!("join --force{}", switch(" --now", now)),
            Self::JoinAsApplication { owner } => {
                &format!("join --force --owner {}", shell_word(owner))
            }
            Self::Rejoin { force } => &format!("rejoin -{}", switch(" --force", force)),
            Self::Leave { member } => &format!("leave {}", shell_word(member)),
            Self::CreateMemberToken { name, can_issue, standby } => &format!(
                "cert token create --role member --name {}{}{}",
                shell_word(name),
                switch(" --can-issue", can_issue),
                switch(" --standby", standby)
            ),
            Self::CreateClientToken { name, role } => {
                &format!("cert token create --role {role} --name {}", shell_word(name))
            }
            Self::ListTokens => "cert token list",
            Self::Serve => "cert serve",
            Self::Issue { kind, name, force, role } => &format!(
                "cert issue {kind} {}{}{}",
                shell_word(name),
                switch(" --force", force),
                role_flag(role)
            ),
            Self::Sign { kind, file, role } => {
                &format!("cert sign {kind} {}{}", shell_word(file), role_flag(role))
            }
            Self::Renew => "cert renew",
            Self::RenewAtNewIssuer { applications } => &format!(
                "cert renew{} --issuer URL-OF-THIS-ISSUER",
                switch(" --applications", applications)
            ),
            Self::RenewNow { name } => &format!("cert renew {} --force", shell_word(name)),
            Self::AddHosts { name, hosts } => {
                &format!("cert renew {} --san {}", shell_word(name), shell_word(hosts))
            }
            Self::AddSharedName => "cert names add NAME",
            Self::Revoke { serial } => &format!("cert revoke {}", shell_word(serial)),
            Self::List => "cert list",
            Self::Status => "cert status",
            Self::RecoverCas => "cert recover ROOT-KEY",
            Self::RecoverBackup => "recover BACKUP",
            Self::ReplaceCas => "cert init --force --accept-loss access",
            Self::RotateCas(RotationStep::Start) => "cert rotate-ca start",
            Self::RotateCas(RotationStep::Status) => "cert rotate-ca status",
            Self::RotateCas(RotationStep::Finish) => "cert rotate-ca finish",
        };
        format!("etcd {words}")
    }
}

fn role_flag(role: Option<CertificateRole>) -> String {
    role.map(|role| format!(" --role {role}")).unwrap_or_default()
}

fn remark(own_dir: &Path) -> &'static str {
    if own_dir == Path::new(DEFAULT_DIR) { "" } else { " with that machine's --pki-dir" }
}

/// ` --pki-dir DIR`, or nothing for the default.
pub(crate) fn dir_flag(dir: &Path) -> String {
    if dir == Path::new(DEFAULT_DIR) {
        return String::new();
    }
    format!(" --pki-dir {}", shell_path(dir))
}
