//! Records what an old member accepts, and makes room for the built-in CAs' files.

use std::path::{Path, PathBuf};

use super::old_member::{OldMember, Others};
use crate::cert::context::{self, Context};
use crate::error::CommandError;
use etcd_base::files::FileText;
use etcd_base::types::transition::directory;
use etcd_base::types::url::Url;
use etcd_config::{OldWays, Tls};
use etcd_pki::certs::{
    CertError, Layout, New, Owner, Purpose, Side, certificates_in, delete_cas, make_dir,
    remove_file, remove_tree, rename, set_cas_aside, write_all, write_json,
};

/// Everything in the directory that belongs to one set of CAs.
fn own_entries(layout: &Layout) -> Vec<PathBuf> {
    let pairs = [Purpose::Server, Purpose::Peer].map(|purpose| layout.pair(purpose, ""));
    let pairs = pairs.into_iter().flat_map(|files| [files.certificate, files.key]);
    let of_sides =
        Side::ALL.into_iter().flat_map(|side| [layout.ca(side), layout.revocations(side)]);
    let further = [
        layout.issuer(),
        layout.clients_dir(),
        layout.nodes_dir(),
        layout.dir().join("joined.json"),
    ];
    // The root comes last, because it shows that there is more.
    pairs.chain(of_sides).chain(further).chain([directory(layout.dir()), layout.root()]).collect()
}

/// Fails if the member uses files that would be replaced, as may its clients on this machine.
pub(super) fn check_free(old: &OldMember, layout: &Layout) -> Result<(), CommandError> {
    let own = own_entries(layout);
    match old.tls_files().find(|file| own.iter().any(|own| file.starts_with(own))) {
        None => Ok(()),
        Some(file) => Err(CommandError::Failed(format!(
            "the member uses {}, where the built-in CAs keep a file of their own, so nothing was \
             changed. Move the member's certificates out of {}, change its settings and those of \
             this machine's clients to match, and repeat the command",
            file.display(),
            layout.dir().display()
        ))),
    }
}

/// Moves the CAs and their certificates into a new subdirectory.
pub(super) fn set_certificates_aside(
    layout: &Layout,
    context: &Context,
) -> Result<(), CommandError> {
    set_cas_aside(layout, context.now)?;
    let aside = layout.dir().join(format!("replaced-{}", context.now.as_secs()));
    for path in own_entries(layout).iter().filter(|path| path.exists()) {
        make_dir(&aside, 0o700, None)?;
        let target = aside.join(path.file_name().unwrap_or_default());
        rename(path, &target).map_err(|source| CertError::Write { path: target, source })?;
    }
    Ok(())
}

/// No command would look after a copy, so it would keep valid keys on the machine for good.
pub(crate) fn delete_certificates(layout: &Layout) -> Result<(), CommandError> {
    delete_cas(layout)?;
    for path in own_entries(layout) {
        if path.is_dir() { remove_tree(&path) } else { remove_file(&path) }?;
    }
    Ok(())
}

/// Whether the new server certificate verifies for the clients that trust the CA of the old one.
fn succeeds_old_certificate(old: &OldMember, layout: &Layout) -> bool {
    let new = certificates_in(&layout.pair(Purpose::Server, "").certificate);
    old.served().iter().any(|old| new.iter().any(|new| new.issuer == old.issuer))
}

/// Writes the record, with copies of the files that it names: the sandbox may hide the originals.
pub(super) fn record(
    old: &OldMember,
    others: &Others,
    layout: &Layout,
    context: &Context,
) -> Result<(), CommandError> {
    let member = &old.config.member;
    let plaintext = |lists: &[&[Url]]| {
        let plain = lists.iter().flat_map(|urls| urls.iter()).filter(|url| !url.scheme.is_tls());
        Vec::from_iter(plain.map(Url::to_string))
    };
    let listed = Vec::from_iter(others.urls().cloned());
    let client_urls = [&member.listen_client_urls[..], &member.listen_client_http_urls].concat();
    let peer_urls = [&member.listen_peer_urls[..], &listed].concat();
    let used = |tls: &Tls, urls: &[Url]| {
        if urls.iter().any(|url| url.scheme.is_tls()) { tls.clone() } else { Tls::default() }
    };
    let mut client =
        used(&old.config.client_tls, &[&client_urls[..], &member.listen_metrics_urls].concat());
    (client.client_cert_file, client.client_key_file) = (None, None);
    if old.served().is_empty() || succeeds_old_certificate(old, layout) {
        (client.cert_file, client.key_file) = (None, None);
    }
    let mut peer = used(&old.config.peer_tls, &peer_urls);
    peer.client_cert_auth = peer.verifies_callers();
    let owner = context::make_dir(layout, &directory(layout.dir()))?;
    let ways = OldWays {
        since: context.now.as_secs(),
        plaintext_listeners: plaintext(&[&client_urls, &member.listen_peer_urls]),
        plaintext_advertised: plaintext(&[
            &member.advertise_client_urls,
            &member.initial_advertise_peer_urls,
            &listed,
        ]),
        client_tls: with_copies(client, Side::Client, layout, owner)?,
        peer_tls: with_copies(peer, Side::Peer, layout, owner)?,
        originals: std::collections::BTreeMap::new(),
    };
    Ok(write_json(&OldWays::path(layout.dir()), &ways, owner)?)
}

fn with_copies(
    mut tls: Tls,
    side: Side,
    layout: &Layout,
    owner: Option<Owner>,
) -> Result<Tls, CommandError> {
    for (file, name) in [
        (&mut tls.cert_file, "crt"),
        (&mut tls.key_file, "key"),
        (&mut tls.client_cert_file, "dial.crt"),
        (&mut tls.client_key_file, "dial.key"),
        (&mut tls.trusted_ca_file, "ca.crt"),
        (&mut tls.crl_file, "crl"),
    ] {
        let Some(file) = file else { continue };
        let copy = directory(layout.dir()).join(format!("old-{}.{name}", side.as_str()));
        write_all(&[New::private(&copy, &as_pem(file)?, owner)])?;
        *file = copy;
    }
    Ok(tls)
}

/// The text of a file. A CRL may be in DER.
fn as_pem(file: &Path) -> Result<zeroize::Zeroizing<String>, CommandError> {
    let failed = |source| CertError::Read { path: file.to_owned(), source };
    let bytes = zeroize::Zeroizing::new(etcd_base::files::read(file).map_err(failed)?);
    let text = FileText::decode(&bytes).lossy();
    if text.contains("-----BEGIN") {
        return Ok(text);
    }
    Ok(etcd_base::types::pem::encode(etcd_base::types::pem::CRL, &bytes).into())
}
