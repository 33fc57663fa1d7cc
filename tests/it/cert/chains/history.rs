//! Takes a set of CAs through its events, and keeps each `ca.crt` that clients have had.

use std::path::{Path, PathBuf};

use etcd::certs::{
    CertificateInfo, ChainLimit, Chains, Files, Key, KeyType, Layout, Leaf, Lifetimes, OldCa, Pki,
    Present, PublicTrust, Purpose, RootKey, SavedTrust, Side, Vouched, Wanted, certificates_in,
    remove_file, verdict, write_certificate, write_key,
};
use etcd::types::clock::unix_time;
use rcgen::{BasicConstraints, CertificateParams, DnType, IsCa, Issuer, KeyUsagePurpose};
use tempfile::TempDir;

use super::Case;
use crate::support::server::{Kind, Server};

/// That of the foreign intermediate CA: enough for the takeover and one rotation.
pub(super) const INTERMEDIATE_PATH_LENGTH: u8 = 3;

#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub(super) enum Origin {
    New,
    /// The root has `pathlen:1`, so it cannot sign its successor.
    RootWithPathLength,
    /// `--old-ca-key` with a foreign root.
    BelowRoot,
    /// `--old-ca-key` with a foreign intermediate CA, which the old server has presented.
    BelowIntermediate,
    /// The same, but the old server has presented only its leaf, and clients have both CAs.
    BelowUnsentIntermediate,
}

impl Origin {
    pub(super) const ALL: [Self; 5] = [
        Self::New,
        Self::RootWithPathLength,
        Self::BelowRoot,
        Self::BelowIntermediate,
        Self::BelowUnsentIntermediate,
    ];
}

#[derive(Clone, Copy, Debug)]
pub(super) enum Event {
    /// `rotate-ca start` waits for the members.
    Trust,
    /// `rotate-ca start` has ended.
    Switch,
    /// `rotate-ca abort` waits until the members have certificates of the old CAs again.
    SwitchBack,
    /// `rotate-ca finish` or `abort` has ended.
    Finish,
    EndCrossSigning,
    /// With the key of the root that signs, which is the new one after a `Switch`.
    Recover(Recovery),
}

#[derive(Clone, Copy, Debug)]
pub(super) enum Recovery {
    /// `etcd cert recover`, after the loss of every issuer.
    OnMember,
    /// `etcd recover --root-key`, after the loss of every machine.
    FromBackup,
}

/// All cases share them, because RSA keys take long to generate.
pub(super) struct Keys {
    server: Key,
    client: Key,
    /// NSS's module for PEM files reads only RSA keys.
    client_of_nss: Key,
    foreign_root: Key,
    foreign_intermediate: Key,
}

impl Keys {
    pub(super) fn generate(key_type: KeyType) -> Self {
        let generate = || Key::generate_as(key_type).unwrap();
        Self {
            server: generate(),
            client: generate(),
            client_of_nss: Key::generate_as(KeyType::parse("rsa").unwrap()).unwrap(),
            foreign_root: generate(),
            foreign_intermediate: generate(),
        }
    }
}

/// A client's `ca.crt`.
pub(super) struct TrustedFile {
    pub(super) path: PathBuf,
    /// Roots are numbered in the order of their creation, beginning with a foreign CA.
    pub(super) newest_root: usize,
    /// False for a file with only an intermediate CA.
    pub(super) has_root: bool,
}

pub(super) struct History<'a> {
    home: TempDir,
    keys: &'a Keys,
    layout: Layout,
    pub(super) trusted_files: Vec<TrustedFile>,
    pub(super) signing_root: usize,
    /// The operator has ended the cross-signatures of the roots before this one.
    pub(super) oldest_root: usize,
    pub(super) planned_limits: Vec<ChainLimit>,
}

fn hosts() -> Vec<String> {
    ["localhost", "127.0.0.1"].map(str::to_owned).to_vec()
}

fn copy(key: &Key) -> Key {
    Key::from_pem("", key.secret().expose()).unwrap()
}

fn read(path: &Path) -> String {
    std::fs::read_to_string(path).unwrap()
}

fn foreign_ca(name: &str, constraints: BasicConstraints) -> CertificateParams {
    let mut params = CertificateParams::default();
    params.distinguished_name.push(DnType::CommonName, name);
    params.distinguished_name.push(DnType::OrganizationName, "Example");
    params.is_ca = IsCa::Ca(constraints);
    params.key_usages = vec![KeyUsagePurpose::KeyCertSign, KeyUsagePurpose::CrlSign];
    params.use_authority_key_identifier_extension = true;
    params
}

impl<'a> History<'a> {
    pub(super) fn of(case: &Case, keys: &'a Keys) -> Self {
        let home = tempfile::tempdir().unwrap();
        let layout = Layout::of(&home.path().join("pki"));
        let mut history = Self {
            home,
            keys,
            layout,
            trusted_files: Vec::new(),
            signing_root: 0,
            oldest_root: 0,
            planned_limits: Vec::new(),
        };
        history.begin(case.origin);
        history.keep_ca_file(history.signing_root);
        history.renew_clients();
        history.renew_server();
        for event in &case.events {
            history.apply(*event);
            history.renew_server();
        }
        history
    }

    pub(super) fn serve(&self) -> Server {
        let server = self.layout.pair(Purpose::Server, "");
        let flags = [
            format!("--cert-file={}", server.certificate.display()),
            format!("--key-file={}", server.key.display()),
            format!("--trusted-ca-file={}", self.layout.ca(Side::Client).display()),
            "--client-cert-auth".to_owned(),
        ];
        Server::start_with(&Kind::Ours, "https", &flags.each_ref().map(String::as_str))
    }

    pub(super) fn client(&self, is_nss: bool) -> Files {
        Layout::of(self.home.path()).files(if is_nss { "nss" } else { "app" })
    }

    fn open(&self) -> Pki {
        Pki::open(self.layout.clone(), unix_time()).unwrap()
    }

    fn begin(&mut self, origin: Origin) {
        let pki = Pki::create(self.layout.clone(), None, unix_time()).unwrap();
        if origin == Origin::RootWithPathLength {
            let key = &self.keys.foreign_root;
            let root = foreign_ca("root", BasicConstraints::Constrained(1)).self_signed(key);
            write_certificate(&self.layout.root(), &root.unwrap().pem()).unwrap();
            write_key(&self.layout.root_key(), &key.secret()).unwrap();
        }
        pki.ensure_cas(Lifetimes::default().ca, false).unwrap();
        if !matches!(origin, Origin::New | Origin::RootWithPathLength) {
            pki.succeed(&self.old_ca(origin)).unwrap();
            self.signing_root = 1;
            self.planned_limits.push(ChainLimit::Depth);
        }
    }

    /// Creates the foreign CAs of a cluster, and the files in which its clients have them.
    fn old_ca(&mut self, origin: Origin) -> OldCa {
        let keys = self.keys;
        let params = foreign_ca("old root", BasicConstraints::Unconstrained);
        let root = params.self_signed(&keys.foreign_root).unwrap().pem();
        let mut issuer = Issuer::new(params, &keys.foreign_root);
        let mut presented_cas = String::new();
        if origin == Origin::BelowRoot {
            self.keep("old-root.crt", &root, 0, true);
        } else {
            let params = foreign_ca(
                "old intermediate",
                BasicConstraints::Constrained(INTERMEDIATE_PATH_LENGTH),
            );
            let intermediate = params.signed_by(&keys.foreign_intermediate, &issuer).unwrap().pem();
            issuer = Issuer::new(params, &keys.foreign_intermediate);
            self.keep("old-both.crt", &(intermediate.clone() + &root), 0, true);
            self.keep("old-intermediate.crt", &intermediate, 0, false);
            if origin == Origin::BelowIntermediate {
                self.keep("old-root.crt", &root, 0, true);
                presented_cas = intermediate;
            }
        }
        let leaf = CertificateParams::new(hosts()).unwrap().signed_by(&keys.server, &issuer);
        let served =
            CertificateInfo::from_pem("", &(leaf.unwrap().pem() + &presented_cas)).unwrap();
        let known = self.trusted_files.iter().flat_map(|file| certificates_in(&file.path));
        OldCa::new(copy(issuer.key()), &served, &Vec::from_iter(known), hosts(), unix_time())
            .unwrap()
    }

    fn apply(&mut self, event: Event) {
        let pki = self.open();
        let mut newest_root = self.signing_root;
        match event {
            Event::Trust => {
                self.planned_limits.extend(pki.rotation_limits().unwrap());
                pki.start_rotation(Lifetimes::default().ca).unwrap();
                newest_root += 1;
            }
            Event::Switch => {
                pki.sign_with(true).unwrap();
                self.signing_root += 1;
                newest_root += 1;
            }
            Event::Finish => {
                pki.end_rotation().unwrap();
            }
            Event::SwitchBack => {
                pki.sign_with(false).unwrap();
                self.signing_root -= 1;
            }
            Event::EndCrossSigning => {
                pki.end_cross_signing().unwrap();
                self.oldest_root = self.signing_root;
            }
            // Clients keep their certificates.
            Event::Recover(recovery) => {
                drop(pki);
                self.recover(recovery);
                return self.keep_ca_file(newest_root);
            }
        }
        pki.publish().unwrap();
        drop(pki);
        self.keep_ca_file(newest_root);
        self.renew_clients();
    }

    fn recover(&self, recovery: Recovery) {
        let layout = &self.layout;
        let now = unix_time();
        let new_key = layout.rotation_dir().join("new/ca/root.key");
        let key = Key::read(&new_key).unwrap().or_else(|| Key::read(&layout.root_key()).unwrap());
        let key = key.unwrap();
        let secret = key.secret();
        match recovery {
            Recovery::OnMember => {
                std::fs::remove_dir_all(layout.ca_dir()).unwrap();
                Pki::recover(layout, key, &[], &[], 0, now).unwrap();
            }
            Recovery::FromBackup => {
                let backup = PublicTrust::gather(layout).unwrap().unwrap();
                std::fs::remove_dir_all(layout.dir()).unwrap();
                let root = RootKey::new(key, &backup.roots, now).unwrap();
                let vouched = Vouched::by(&root.certificate, &backup, &SavedTrust::default());
                Pki::recover_from_backup(layout, &root, &vouched, now).unwrap();
            }
        }
        write_key(&layout.root_key(), &secret).unwrap();
    }

    fn keep_ca_file(&mut self, newest_root: usize) {
        let name = format!("ca-{}.crt", self.trusted_files.len());
        self.keep(&name, &read(&self.layout.root()), newest_root, true);
    }

    fn keep(&mut self, name: &str, text: &str, newest_root: usize, has_root: bool) {
        if self.trusted_files.iter().all(|file| read(&file.path) != text) {
            let path = self.home.path().join(name);
            std::fs::write(&path, text).unwrap();
            self.trusted_files.push(TrustedFile { path, newest_root, has_root });
        }
    }

    fn renew_clients(&self) {
        self.certify(&self.client(false), Purpose::Client, &self.keys.client);
        self.certify(&self.client(true), Purpose::Client, &self.keys.client_of_nss);
    }

    /// Renews the certificate only if a running member would.
    fn renew_server(&self) {
        let files = self.layout.pair(Purpose::Server, "");
        let pki = self.open();
        let wanted =
            Wanted { chains: Chains::from_pem(&pki.tails().unwrap()), ..Wanted::default() };
        let now = unix_time().as_secs().cast_signed();
        let verdict = verdict(&Present::read(&files), &wanted, &pki.trust_state().unwrap(), now);
        drop(pki);
        if !verdict.is_keep() {
            self.certify(&files, Purpose::Server, &self.keys.server);
        }
    }

    fn certify(&self, files: &Files, purpose: Purpose, key: &Key) {
        remove_file(&files.certificate).unwrap();
        write_key(&files.key, &key.secret()).unwrap();
        let pki = self.open();
        let is_server = purpose == Purpose::Server;
        let leaf = Leaf {
            common_name: if is_server { "db1" } else { "app" }.to_owned(),
            hosts: if is_server { hosts() } else { Vec::new() },
            purpose,
            validity: pki.validity(Lifetimes::default().leaf),
        };
        pki.ensure_leaf(files, &leaf, false).unwrap();
    }
}
