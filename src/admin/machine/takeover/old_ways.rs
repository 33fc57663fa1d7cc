//! Records what an old member accepts, and makes room for the built-in CAs' files.

use std::collections::{BTreeMap, BTreeSet};
use std::path::PathBuf;

use super::old_member::{OldMember, Others};
use crate::cert::context::{self, Context};
use crate::error::CommandError;
use etcd_base::types::tls_settings::TlsLimits;
use etcd_base::types::transition::{OldExpiry, Original, directory};
use etcd_base::types::url::Url;
use etcd_config::{OldWays, Tls};
use etcd_net::transport::{Material, OldCopy, TlsError, old_expiry};
use etcd_pki::certs::{
    CertError, Layout, New, Owner, Purpose, Side, certificates_in, delete_cas, make_dir,
    remove_file, remove_tree, rename, set_cas_aside, write_all, write_json,
};
use etcd_storage::datadir::passed_crl_file;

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

/// The TLS settings that an old member uses. Those of a port without TLS are empty.
pub(super) struct OldTls {
    pub(super) client: Tls,
    pub(super) peer: Tls,
}

impl OldTls {
    /// Fails unless a server could start with the files.
    pub(super) fn read(old: &OldMember, others: &Others) -> Result<Self, CommandError> {
        let member = &old.config.member;
        let used = |tls: &Tls, side: Side, has_tls: bool| {
            // It has the CRLs that other members have sent.
            let passed_crl_file = Some(passed_crl_file(&member.data_dir, side.as_str()));
            if has_tls { Tls { passed_crl_file, ..tls.clone() } } else { Tls::default() }
        };
        let client_urls = [
            &member.listen_client_urls,
            &member.listen_client_http_urls,
            &member.listen_metrics_urls,
        ];
        let is_tls = |url: &Url| url.scheme.is_tls();
        let serves_tls = client_urls.into_iter().flatten().any(is_tls);
        let mut client = used(&old.config.client_tls, Side::Client, serves_tls);
        client.client_cert_file = None;
        client.client_key_file = None;
        let has_tls_peers = member.listen_peer_urls.iter().chain(others.urls()).any(is_tls);
        let mut peer = used(&old.config.peer_tls, Side::Peer, has_tls_peers);
        peer.client_cert_auth = peer.verifies_callers();
        for tls in [&client, &peer] {
            Material::load(tls, &TlsLimits::default()).map_err(|error| unusable(&error))?;
        }
        Ok(Self { client, peer })
    }

    /// `given_ca` is the file of `--old-ca`.
    pub(super) fn expiries(
        &self,
        given_ca: Option<&PathBuf>,
    ) -> Result<BTreeSet<OldExpiry>, CommandError> {
        let files = self.client.certificate_files().chain(self.peer.certificate_files());
        let expiries = files.chain(given_ca).filter_map(|file| old_expiry(file).transpose());
        expiries.collect::<Result<_, _>>().map_err(|error| unusable(&error))
    }
}

fn unusable(error: &TlsError) -> CommandError {
    CommandError::Failed(format!(
        "one of the member's TLS files cannot be used, so nothing was changed: {error}"
    ))
}

/// Writes the record, with copies of the files that it names.
pub(super) fn record(
    old: &OldMember,
    others: &Others,
    tls: &OldTls,
    layout: &Layout,
    context: &Context,
) -> Result<(), CommandError> {
    let member = &old.config.member;
    let plaintext = |lists: &[&[Url]]| {
        let plain = lists.iter().flat_map(|urls| urls.iter()).filter(|url| !url.scheme.is_tls());
        Vec::from_iter(plain.map(Url::to_string))
    };
    let mut client = tls.client.clone();
    if old.served().is_empty() || succeeds_old_certificate(old, layout) {
        client.cert_file = None;
        client.key_file = None;
    }
    let dir = directory(layout.dir());
    let owner = context::make_dir(layout, &dir)?;
    let mut copies = Copies { dir, owner, originals: BTreeMap::new() };
    let client_tls = copies.make(client, Side::Client)?;
    let peer_tls = copies.make(tls.peer.clone(), Side::Peer)?;
    // Nobody renews a self-signed certificate, and it may be lost with the data.
    let self_signed = member.data_dir.join("fixtures");
    copies.originals.retain(|_, original| !original.file().starts_with(&self_signed));
    let ways = OldWays {
        since: context.now.as_secs(),
        plaintext_listeners: plaintext(&[
            &member.listen_client_urls,
            &member.listen_client_http_urls,
            &member.listen_peer_urls,
        ]),
        plaintext_advertised: plaintext(&[
            &member.advertise_client_urls,
            &member.initial_advertise_peer_urls,
            &Vec::from_iter(others.urls().cloned()),
        ]),
        client_tls,
        peer_tls,
        originals: copies.originals,
    };
    Ok(write_json(&OldWays::path(layout.dir()), &ways, owner)?)
}

struct Copies {
    dir: PathBuf,
    owner: Option<Owner>,
    originals: BTreeMap<PathBuf, Original>,
}

impl Copies {
    /// Copies the files of a port, and returns its settings with the paths of the copies.
    fn make(&mut self, tls: Tls, side: Side) -> Result<Tls, CommandError> {
        let pair = |certificate: Option<PathBuf>, key: Option<PathBuf>| {
            Some(Original::Pair { certificate: certificate?, key: key? })
        };
        let served = self.copy(pair(tls.cert_file, tls.key_file), side, "pem")?;
        let dialling =
            self.copy(pair(tls.client_cert_file, tls.client_key_file), side, "dial.pem")?;
        Ok(Tls {
            cert_file: served.clone(),
            key_file: served,
            client_cert_file: dialling.clone(),
            client_key_file: dialling,
            trusted_ca_file: self.copy(tls.trusted_ca_file.map(Original::Cas), side, "ca.crt")?,
            crl_file: self.copy(tls.crl_file.map(Original::Crl), side, "crl")?,
            ..tls
        })
    }

    fn copy(
        &mut self,
        original: Option<Original>,
        side: Side,
        ending: &str,
    ) -> Result<Option<PathBuf>, CommandError> {
        let Some(original) = original else { return Ok(None) };
        let copy = self.dir.join(format!("old-{}.{ending}", side.as_str()));
        write_all(&[New::private(&copy, &OldCopy::of(&original)?.text, self.owner)])?;
        self.originals.insert(copy.clone(), original);
        Ok(Some(copy))
    }
}
