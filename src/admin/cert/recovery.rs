//! Prepares a certificate directory for CAs that are made from a saved root key.

use super::context::{self, Context};
use crate::error::CommandError;
use etcd_config::MemberFile;
use etcd_pki::certs::{
    CertError, Layout, Purpose, RevocationList, SavedTrust, Side, Step, read, rename, set_cas_aside,
};

/// Reads saved CA certificates and revocation lists.
pub(crate) fn read_trusted(files: &[String]) -> Result<SavedTrust, CommandError> {
    let mut certificates = Vec::new();
    let mut lists = Vec::new();
    for file in files {
        let text = read(file.as_ref())?.unwrap_or_default();
        match RevocationList::all_from_pem(file, text.as_bytes()) {
            Ok(found) => lists.extend(found),
            Err(_) => certificates.extend(context::certificates(file.as_ref())?),
        }
    }
    Ok(SavedTrust { certificates, lists })
}

/// A member file that cannot be read may list some.
pub(crate) fn has_other_members(layout: &Layout) -> bool {
    let recorded = MemberFile::read(&layout.member_file());
    !recorded.is_ok_and(|file| file.is_none_or(|file| file.others().next().is_none()))
}

pub(crate) fn set_certificates_aside(
    layout: &Layout,
    context: &Context,
) -> Result<Option<Step>, CommandError> {
    let step = set_cas_aside(layout, context.now)?;
    let pairs = [layout.pair(Purpose::Server, ""), layout.pair(Purpose::Peer, ""), layout.admin()];
    let pairs = pairs.into_iter().flat_map(|pair| [pair.certificate, pair.key]);
    let cas = Side::ALL.into_iter().flat_map(|side| [layout.ca(side), layout.revocations(side)]);
    for path in
        pairs.chain(cas).chain([layout.issuer(), layout.root()]).filter(|path| path.exists())
    {
        let mut aside = path.clone().into_os_string();
        aside.push(format!(".replaced-{}", context.now.as_secs()));
        rename(&path, aside.as_ref()).map_err(|source| CertError::Write { path, source })?;
    }
    Ok(step)
}
