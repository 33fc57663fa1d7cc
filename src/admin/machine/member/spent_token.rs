//! Takes the CA keys out of the first token of `etcd prepare`, once this machine has installed them.
//!
//! The file keeps a token without the keys, so that the same command can be repeated.

use std::fs::OpenOptions;
use std::io::{self, Write as _};
use std::path::Path;

use crate::cert::context::Context;
use crate::error::CommandError;
use crate::machine::joined::how_to_rejoin;
use crate::machine::survey::Root;
use crate::report::Report;
use etcd_base::files::Resolved;
use etcd_pki::certs::{Layout, Pki};
use etcd_pki::issuer::{FirstToken, Token};

/// Returns a line for the report if `file` has changed. Does nothing for a token without CA keys.
pub(super) fn remove_keys(
    token: &Token,
    file: Option<&Path>,
    report: &mut Report,
) -> Option<String> {
    FirstToken::of(token)?;
    let mut line = None;
    if let Some(file) = file {
        let path = file.display();
        match overwrite(file, &token.with_cas(&[]).to_text()) {
            Ok(true) => line = Some(format!("The CA keys were removed from {path}.")),
            Ok(false) => {}
            Err(error) => report.warn(format!(
                "{path} still contains the CA keys, because it cannot be changed ({error}); \
                 delete the file"
            )),
        }
    }
    report.warn(format!(
        "delete the copies of {}.token that are on other machines or in a secret store, because \
         they contain the CA keys",
        token.name
    ));
    line
}

/// Returns false for a pipe or a device. The file is changed in place, which also reaches its other
/// names and its blocks on most file systems.
fn overwrite(path: &Path, token: &str) -> io::Result<bool> {
    let resolved = Resolved::new(path)?;
    let found = resolved.path().metadata()?;
    if !found.is_file() {
        return Ok(false);
    }
    let mut text = format!("{token}\n").into_bytes();
    let length = text.len();
    // What follows a whole token is not read, so an interruption after this write does no harm.
    text.resize(usize::try_from(found.len()).unwrap_or(0).max(length), b'\n');
    let mut file = OpenOptions::new().write(true).open(resolved.path())?;
    file.write_all(&text)?;
    file.sync_all()?;
    file.set_len(length as u64)?;
    Ok(true)
}

/// The token as `etcd prepare` has made it. A first token whose keys were removed gets those of this
/// machine, if it still has them.
pub(super) fn with_keys(
    token: &Token,
    layout: &Layout,
    context: &Context,
) -> Result<Token, CommandError> {
    if !token.has_lost_cas() {
        return Ok(token.clone());
    }
    if layout.has_ca()
        && Root::of(token, layout) == Root::Same
        && let Some(cas) = Pki::open(layout.clone(), context.now)?.export_cas()?
    {
        return Ok(token.with_cas(&cas));
    }
    Err(CommandError::NeedsToken(format!(
        "this token has bootstrapped its cluster already, and no longer contains the CA keys. To \
         add this machine to that cluster, {}",
        how_to_rejoin(&token.name, layout)
    )))
}
