//! The values of the flags that several commands have, checked.

use std::net::IpAddr;
use std::time::Duration;

use super::args::Args;
use super::flags::{ADDRESS, CONFIG_FILE, PKI_DIR, ROLE};
use crate::cert::context::{Context, absolute, is_default_dir};
use crate::cert::role;
use crate::error::CommandError;
use crate::machine::local_member::Location;
use crate::machine::settings::is_foreign;
use crate::user_certificate;
use etcd_base::args::Flag;
use etcd_base::types::certificate::{GENERATION_DOMAIN, HOLDER_DOMAIN, is_role_mark};
use etcd_base::types::pki_files::DEFAULT_DIR;
use etcd_base::types::url::Url;
use etcd_command::guard::DRY_RUN;
use etcd_installation::restore_pki_directories;
use etcd_pki::certs::{CertificateRole, Layout, Lifetimes, Purpose};

impl Args {
    /// The directory that `--pki-dir` names, or the default.
    pub(crate) fn layout(&self) -> Result<Layout, CommandError> {
        let dir = self.get(&PKI_DIR).unwrap_or(DEFAULT_DIR);
        Ok(Layout::of(&absolute(dir)?))
    }

    /// The directory in the user's home, if no other is named and this user may not write to the
    /// default one.
    pub(crate) fn home_layout(&self, context: &Context) -> Option<Layout> {
        let is_own = rustix::process::geteuid().is_root()
            || rustix::fs::access(DEFAULT_DIR, rustix::fs::Access::WRITE_OK).is_ok();
        let home = user_certificate::layout(|name| context.variable(name));
        home.filter(|_| !is_own && self.get(&PKI_DIR).is_none())
    }

    /// Like [`Self::layout`], but the directory in the user's home if that is where it has joined.
    pub(crate) fn own_layout(&self, context: &Context) -> Result<Layout, CommandError> {
        let home = self.home_layout(context).filter(|home| home.root().exists());
        home.map_or_else(|| self.layout(), Ok)
    }

    /// Where `--pki-dir` and `--config-file` say that the member is.
    pub(crate) fn location(&self) -> Result<Location, CommandError> {
        Ok(Location {
            layout: self.layout()?,
            is_dir_named: self.get(&PKI_DIR).is_some(),
            config_file: self.get(&CONFIG_FILE).map(str::to_owned),
        })
    }

    /// The value of `--address`, validated.
    pub(crate) fn address(&self) -> Result<Option<&str>, CommandError> {
        let Some(host) = self.get(&ADDRESS) else { return Ok(None) };
        let is_name =
            host.chars().all(|letter| letter.is_ascii_alphanumeric() || "-.".contains(letter));
        let problem = match host.parse::<IpAddr>() {
            Ok(address) if address.is_unspecified() => {
                "is not an address that other machines can reach"
            }
            Ok(_) if is_foreign(&Url::https(host, 0)) => {
                "is not an address of this machine; `ip address` lists them"
            }
            Err(_) if !is_name => {
                "is neither a host name nor an address; write it without scheme and port"
            }
            _ => return Ok(Some(host)),
        };
        Err(CommandError::Usage(format!("--address: {host:?} {problem}")))
    }

    /// The service's certificate directory: `--pki-dir`, else `ETCD_PKI_DIR`, else the default. An
    /// empty variable also yields the default: it only stops the server from finding certificates by
    /// itself, and they may still be named one by one.
    pub(crate) fn service_layout(&self, context: &Context) -> Result<Layout, CommandError> {
        let dir = self.get(&PKI_DIR).or(context.variable("ETCD_PKI_DIR"));
        let dir = dir.filter(|dir| !dir.is_empty()).unwrap_or(DEFAULT_DIR);
        Ok(Layout::of(&absolute(dir)?))
    }

    /// Comes before CA keys arrive. Without the issuer's directory, they would land in the server's.
    pub(crate) fn restore_package_directories(&self) -> Result<(), CommandError> {
        let layout = self.layout()?;
        let is_dry_run = self.declares(&DRY_RUN) && self.on(&DRY_RUN);
        if is_default_dir(&layout) && rustix::process::geteuid().is_root() && !is_dry_run {
            restore_pki_directories().map_err(CommandError::Failed)?;
        }
        Ok(())
    }

    /// The validity period for leaf certificates: the flag's value, or the default.
    pub(crate) fn leaf_ttl(&self, flag: &Flag<String>) -> Result<Duration, CommandError> {
        let life = self.ttl(flag)?;
        Ok(life.unwrap_or(Lifetimes::default().leaf))
    }

    /// The host names and IP addresses of a `--san` flag, validated.
    pub(crate) fn sans(&self, flag: &Flag<Vec<String>>) -> Result<Vec<String>, CommandError> {
        let names = self.list(flag);
        let states_holder =
            |name: &&String| [HOLDER_DOMAIN, GENERATION_DOMAIN].iter().any(|it| name.ends_with(it));
        if let Some(name) = names.iter().find(states_holder) {
            return Err(CommandError::Usage(format!(
                "--san: {name:?} states the holder of another certificate; leave the name out"
            )));
        }
        if let Some(name) = names.iter().find(|name| is_role_mark(name)) {
            return Err(CommandError::Usage(format!(
                "--san: {name:?} would state a role, which only --role does; leave the name out"
            )));
        }
        let letter = |letter: char| letter.is_ascii_alphanumeric() || "-_.*".contains(letter);
        match names.iter().find(|name| name.parse::<IpAddr>().is_err() && !name.chars().all(letter))
        {
            None => Ok(names),
            Some(name) => Err(CommandError::Usage(format!(
                "--san: {name:?} is neither a host name nor an address; write it without scheme and port"
            ))),
        }
    }

    /// The value of `--role`, validated.
    pub(crate) fn role(&self, purpose: Purpose) -> Result<Option<CertificateRole>, CommandError> {
        let Some(word) = self.get(&ROLE) else { return Ok(None) };
        if purpose != Purpose::Client {
            return Err(CommandError::Usage(
                "--role works only for a client certificate".to_owned(),
            ));
        }
        role::parse(word).map(Some).ok_or_else(|| {
            CommandError::Usage(format!(
                "--role must be application, monitor or administrator, not {word:?}"
            ))
        })
    }

    /// Like [`Self::layout`], for a command that acts as the member.
    pub(crate) fn readable_layout(&self) -> Result<Layout, CommandError> {
        let layout = self.layout()?;
        if std::fs::read_dir(layout.dir())
            .is_err_and(|error| error.kind() == std::io::ErrorKind::PermissionDenied)
        {
            let dir = layout.dir().display();
            return Err(CommandError::Failed(format!(
                "the current user has no permission to read {dir}; run the command as root"
            )));
        }
        Ok(layout)
    }
}
