//! The flags with which a client joins as an application, whose certificate a timer renews.

use std::path::PathBuf;

use super::args::Args;
use super::flags::PKI_DIR;
use crate::application::DEFAULT_DIR;
use crate::cert::context;
use crate::error::CommandError;
use crate::machine::applications::Request;
use etcd_base::args::{Flag, flags};

pub(super) const APPLICATIONS_DIR: Flag<String> = Flag::new(
    "applications-dir",
    "Directory that lists the applications whose certificates are renewed. Default: \
     /etc/etcd/applications.",
)
.placeholder("DIR");

flags! { pub(super) FLAGS + [APPLICATIONS_DIR];
    OWNER: String = "owner",
        "User that runs the client application and will own --pki-dir.",
        placeholder("USER");
    ON_RENEW: String = "on-renew",
        "Shell command to run as root after each renewal of an application's client certificate.", placeholder("COMMAND");
}

pub(super) fn registry(args: &Args) -> Result<PathBuf, CommandError> {
    context::absolute(args.get(&APPLICATIONS_DIR).unwrap_or(DEFAULT_DIR))
}

/// Whether the command line has a flag of an application.
pub(super) fn is_requested(args: &Args) -> bool {
    FLAGS.iter().any(|flag| args.is_given(flag))
}

/// `None` if the client is no application.
pub(super) fn request(args: &Args) -> Result<Option<Request>, CommandError> {
    if !is_requested(args) {
        return Ok(None);
    }
    let on_renew = args.get(&ON_RENEW).unwrap_or_default().to_owned();
    Ok(Some(Request {
        registry: registry(args)?,
        owner: args.get(&OWNER).map(str::to_owned),
        on_renew: args.is_given(&ON_RENEW).then_some(on_renew),
        is_dir_named: args.get(&PKI_DIR).is_some(),
    }))
}
