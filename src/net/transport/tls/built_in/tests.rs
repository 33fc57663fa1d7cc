//! Ports with the built-in CAs, in the layouts of files that operators have.

use std::fs;

use rcgen::{BasicConstraints, CertificateParams, DnType, IsCa, Issuer, KeyIdMethod, KeyPair};
use rustls::client::danger::ServerCertVerifier;
use rustls::server::danger::ClientCertVerifier;
use tempfile::TempDir;

use super::*;
use crate::transport::tls::material::{Material, Port};
use crate::transport::tls::verify::record_presented;
use etcd_base::types::certificate::CertificateRole::{Administrator, Application};
use etcd_base::types::tls_settings::TlsLimits;

const REFUSED: Result<Option<CertificateRole>, ()> = Err(());

/// A certificate with its key, and the CAs above it without the root.
struct Made {
    der: CertificateDer<'static>,
    serial: u64,
    pem: String,
    tail: Vec<CertificateDer<'static>>,
    tail_pem: String,
    issuer: Issuer<'static, KeyPair>,
    is_root: bool,
}

fn new_key() -> KeyPair {
    KeyPair::generate_for(&rcgen::PKCS_ECDSA_P256_SHA256).unwrap()
}

fn make(name: &str, is_ca: bool, key: KeyPair, signer: Option<&Made>) -> Made {
    let mut params = CertificateParams::new(["db1".to_owned(), Administrator.mark()]).unwrap();
    params.distinguished_name.push(DnType::CommonName, name);
    params.is_ca = if is_ca { IsCa::Ca(BasicConstraints::Unconstrained) } else { IsCa::NoCa };
    params.use_authority_key_identifier_extension = signer.is_some();
    let serial = u64::from_be_bytes(crate::transport::random().unwrap()) >> 1;
    params.serial_number = Some(serial.into());
    let made = match signer {
        Some(signer) => params.signed_by(&key, &signer.issuer).unwrap(),
        None => params.self_signed(&key).unwrap(),
    };
    let above = signer.filter(|signer| !signer.is_root);
    Made {
        der: made.der().clone(),
        serial,
        pem: made.pem(),
        tail: above.map_or_default(|ca| [vec![ca.der.clone()], ca.tail.clone()].concat()),
        tail_pem: above.map_or_default(|ca| ca.pem.clone() + &ca.tail_pem),
        issuer: Issuer::new(params, key),
        is_root: signer.is_none(),
    }
}

impl Made {
    fn root(name: &str) -> Self {
        make(name, true, new_key(), None)
    }

    fn ca(&self, name: &str) -> Self {
        make(name, true, new_key(), Some(self))
    }

    /// For any purpose, and with the role of an administrator.
    fn leaf(&self) -> Self {
        make("admin", false, new_key(), Some(self))
    }

    fn key(&self) -> String {
        self.issuer.key().serialize_pem()
    }

    fn revoke(&self, leaf: &Self) -> String {
        let time = rcgen::date_time_ymd;
        let list = rcgen::CertificateRevocationListParams {
            this_update: time(2020, 1, 1),
            next_update: time(4000, 1, 1),
            crl_number: 2.into(),
            issuing_distribution_point: None,
            revoked_certs: vec![rcgen::RevokedCertParams {
                serial_number: leaf.serial.into(),
                revocation_time: time(2020, 1, 1),
                reason_code: None,
                invalidity_date: None,
            }],
            key_identifier_method: KeyIdMethod::Sha256,
        };
        list.signed_by(&self.issuer).unwrap().pem().unwrap()
    }
}

struct Hierarchy {
    root: Made,
    client: Made,
    peer: Made,
}

fn hierarchy(number: u32) -> Hierarchy {
    let root = Made::root(&format!("etcd root CA {number:08x}"));
    let client = root.ca(&format!("etcd client CA {number:08x}"));
    let peer = root.ca(&format!("etcd peer CA {number:08x}"));
    Hierarchy { root, client, peer }
}

/// The name of a file, and its certificates.
type File<'a> = (&'a str, &'a [&'a Made]);

struct Directory {
    dir: TempDir,
    tls: Tls,
}

impl Directory {
    /// The port has a certificate of `signer`, and trusts the first of the files.
    fn new(signer: &Made, files: &[File<'_>]) -> Self {
        let dir = tempfile::tempdir().unwrap();
        let write = |name: &str, text: String| {
            fs::write(dir.path().join(name), text).unwrap();
            Some(dir.path().join(name))
        };
        for (name, cas) in files {
            write(name, cas.iter().map(|ca| ca.pem.as_str()).collect());
        }
        let own = signer.leaf();
        let tls = Tls {
            key_file: write("own.key", own.key()),
            cert_file: write("own.crt", own.pem + &own.tail_pem),
            trusted_ca_file: Some(dir.path().join(files[0].0)),
            ..Tls::default()
        };
        Self { dir, tls }
    }

    fn with(self, name: &str, text: &str) -> Self {
        fs::write(self.dir.path().join(name), text).unwrap();
        self
    }

    fn load(&self, port: Port) -> Material {
        Material::for_port(&self.tls, &TlsLimits::default(), port).unwrap()
    }

    async fn admits(&self, port: Port, leaf: &Made) -> Result<Option<CertificateRole>, ()> {
        let verifier = self.load(port).client_verifier().unwrap();
        let verify = async { verifier.verify_client_cert(&leaf.der, &leaf.tail, UnixTime::now()) };
        let (verified, presented) = record_presented(verify).await;
        verified.map(|_| presented.role).map_err(drop)
    }

    fn dials(&self, leaf: &Made) -> bool {
        let verifier: Arc<dyn ServerCertVerifier> =
            self.load(Port::Peer).server_verifier(false).unwrap();
        let name = "db1".try_into().unwrap();
        verifier.verify_server_cert(&leaf.der, &leaf.tail, &name, &[], UnixTime::now()).is_ok()
    }
}

/// Asserts the role that a certificate of `signer` gets, which claims to be an administrator's.
async fn assert_role(own: &Made, files: &[File<'_>], signer: &Made, role: Option<CertificateRole>) {
    let port = Directory::new(own, files);
    let names: Vec<_> = files.iter().map(|(name, cas)| (name, cas.len())).collect();
    assert_eq!(port.admits(Port::Client, &signer.leaf()).await, Ok(role), "{names:?}");
}

#[tokio::test]
async fn all_cas_of_the_cluster_confer_roles() {
    let [Hierarchy { root, client, .. }, new] = [1, 2].map(hierarchy);
    let recovered = root.ca("etcd client CA 00000003");
    let [pod, next_pod] = ["etcd client CA 00000004", "etcd client CA 00000005"].map(Made::root);
    let corp = Made::root("corp");
    let below_corp = corp.ca("etcd client CA 00000006");
    let roots: File<'_> = ("ca.crt", &[&root, &new.root]);
    let clients: File<'_> = ("client-ca.crt", &[&client, &new.client]);
    let pods = [&pod, &next_pod];
    let cases: [(&Made, &[File<'_>], &Made); 11] = [
        (&client, &[("copy.pem", &[&client])], &client),
        (&client, &[("copy.pem", &[&root])], &client),
        (&corp, &[("copy.pem", &[&client])], &client),
        (&client, &[("copy.pem", &[&corp, &client])], &client),
        (&corp, &[("both.crt", &[&corp, &client]), ("ca.crt", &[&root])], &client),
        (&client, &[clients, roots], &new.client),
        (&client, &[roots, clients], &new.client),
        (&client, &[("client-ca.crt", &[&recovered, &client]), ("ca.crt", &[&root])], &recovered),
        (&pod, &[("client-ca.crt", &pods), ("ca.crt", &pods)], &next_pod),
        (&below_corp, &[("ca.crt", &[&corp])], &below_corp),
        (&client, &[("client-ca.crt", &[&corp, &client]), ("ca.crt", &[&new.root])], &client),
    ];
    for (own, files, signer) in cases {
        assert_role(own, files, signer, Some(Administrator)).await;
    }
}

#[tokio::test]
async fn other_cas_confer_none() {
    let [Hierarchy { root, client, .. }, other] = [1, 2].map(hierarchy);
    let corp = Made::root("corp");
    let imitation = corp.ca("etcd client CA 00000001");
    let similar_root = Made::root("etcd root CA");
    let similar = similar_root.ca("etcd client CA 2024");
    let roots: File<'_> = ("ca.crt", &[&root]);
    let cases: [(&Made, &[File<'_>], &Made); 8] = [
        (&corp, &[("ca.crt", &[&corp])], &corp),
        (&corp, &[("ca.crt", &[&corp])], &imitation),
        (&similar, &[("ca.crt", &[&similar_root])], &similar),
        (&client, &[("client-ca.crt", &[&client, &corp])], &corp),
        (&client, &[("client-ca.crt", &[&client, &corp])], &imitation),
        (&client, &[("client-ca.crt", &[&client, &other.client]), roots], &other.client),
        (&client, &[("client-ca.crt", &[&other.client, &client]), roots], &other.client),
        (
            &client,
            &[("ca.crt", &[&root, &other.root]), ("client-ca.crt", &[&client])],
            &other.client,
        ),
    ];
    for (own, files, signer) in cases {
        assert_role(own, files, signer, None).await;
    }
}

#[tokio::test]
async fn a_ca_that_may_be_another_clusters_confers_no_rights() {
    let [Hierarchy { client, .. }, other] = [1, 2].map(hierarchy);
    let corp = Made::root("corp");
    let both: File<'_> = ("client-ca.crt", &[&client, &other.client]);
    let cases: [(&Made, &[File<'_>]); 4] = [
        (&client, &[both]),
        (&client, &[both, ("ca.crt", &[&corp])]),
        (&client, &[both, ("ca.crt", &[&other.root])]),
        (&corp, &[("ca.crt", &[&corp, &other.root])]),
    ];
    for (own, files) in cases {
        assert_role(own, files, &other.client, Some(Application)).await;
    }
}

#[tokio::test]
async fn a_useless_intermediate_does_not_take_the_role_away() {
    let Hierarchy { root, client, .. } = hierarchy(1);
    let corp = Made::root("corp");
    let key = KeyPair::from_pem(&client.key()).unwrap();
    let useless = make("etcd client CA 00000001", true, key, Some(&Made::root("unknown")));
    let mut leaf = client.leaf();
    leaf.tail.insert(0, useless.der);
    let port = Directory::new(&corp, &[("ca.crt", &[&root, &corp])]);
    assert_eq!(port.admits(Port::Client, &leaf).await, Ok(Some(Administrator)));
}

#[tokio::test]
async fn members_accept_nothing_from_the_client_ca() {
    let Hierarchy { root, client, peer } = hierarchy(1);
    let corp = Made::root("corp");
    let similar = corp.ca("etcd client CA 2024");
    for trusted in [&[&root, &corp][..], &[&client, &peer, &corp]] {
        let port = Directory::new(&peer, &[("trusted.pem", trusted)]);
        for (signer, is_member) in [(&peer, true), (&similar, true), (&client, false)] {
            let leaf = signer.leaf();
            assert_eq!(port.admits(Port::Peer, &leaf).await.is_ok(), is_member);
            assert_eq!(port.dials(&leaf), is_member);
        }
    }
}

#[tokio::test]
async fn the_lists_beside_a_built_in_ca_apply_without_a_setting() {
    let Hierarchy { root, client, peer } = hierarchy(1);
    let cases: [(File<'_>, &str, &Made, Port); 6] = [
        (("ca.crt", &[&root]), "client.crl", &client, Port::Client),
        (("ca.crt", &[&root]), "peer.crl", &peer, Port::Client),
        (("ca.crt.insecure", &[&root]), "peer.crl.insecure", &peer, Port::Peer),
        (("client-ca.crt", &[&client]), "client.crl", &client, Port::Client),
        (("peer-ca.crt", &[&peer]), "peer.crl", &peer, Port::Peer),
        (("renamed.pem", &[&client]), "client.crl", &client, Port::Client),
    ];
    for (trusted, list, signer, port) in cases {
        let revoked = signer.leaf();
        let files = Directory::new(&client, &[trusted]).with(list, &signer.revoke(&revoked));
        assert_eq!(files.admits(port, &revoked).await, REFUSED, "{list}");
        assert!(files.admits(port, &signer.leaf()).await.is_ok(), "{list}");
        // Clients check no lists.
        assert!(Material::load(&files.tls, &TlsLimits::default()).unwrap().revoked().is_empty());
        let damaged = files.with(list, "damaged");
        assert!(Material::for_port(&damaged.tls, &TlsLimits::default(), port).is_err(), "{list}");
    }
}

#[test]
fn the_lists_of_other_cas_need_a_setting() {
    let [Hierarchy { client, .. }, other] = [1, 2].map(hierarchy);
    let corp = Made::root("corp");
    let cases: [(&[File<'_>], &Made); 2] = [
        (&[("ca.crt", &[&corp])], &corp),
        (&[("other.crt", &[&other.client]), ("client-ca.crt", &[&client])], &client),
    ];
    for (files, signer) in cases {
        let files = Directory::new(signer, files).with("client.crl", &signer.revoke(&corp));
        assert!(files.load(Port::Client).revoked().is_empty());
    }
}

#[test]
fn a_copied_root_is_enough_to_ask_other_members_for_the_list() {
    let Hierarchy { root, client, .. } = hierarchy(1);
    let lists = Directory::new(&client, &[("copy.pem", &[&root])]).load(Port::Client).lists();
    let key_id = CertificateInfo::parse(&client.der).unwrap().key_id.unwrap();
    assert!(lists.wanted().any(|(ca, _)| ca == key_id));
}
