//! End-to-end tests of `etcd cert …`.

mod access;
mod advice;
mod applications;
mod attachments;
mod audit;
mod chains;
mod commands;
mod diagnosis;
mod enrol;
mod family;
mod flood;
mod guard;
mod holders;
mod issuers;
mod key_types;
mod leave;
mod lives;
mod load;
mod machines;
mod members;
mod move_back;
mod names;
mod near_quota;
mod offline;
mod openssl_and_java;
mod other_member;
mod output;
mod permissions;
mod planted;
mod policy;
mod proxy;
mod proxy_roles;
mod recover;
mod recover_by_flags;
mod rejoin;
mod removed;
mod renewal;
mod repeated_join;
mod revocation;
mod roles;
mod rotation;
mod running_server;
mod service_users;
mod shared_list;
mod successors;
mod tls_libraries;
mod tokens;
mod total_loss;
mod transition;
mod unattended;
mod upgrade;
mod users;
mod who_can_do_what;

use std::os::unix::fs::PermissionsExt;
use std::path::{Path, PathBuf};

use etcd::certs::{
    Ca, CertificateInfo, Key, Leaf, Purpose, Validity, write_certificate, write_key,
};
use etcd::client::Options;

use crate::support::command::CommandOutput;
use crate::support::home::Home;
use crate::support::server::{Kind, Server};

/// A temporary certificate directory in which `etcd cert` commands run.
struct CertDir {
    home: Home,
}

impl CertDir {
    fn new() -> Self {
        Self { home: Home::new() }
    }

    /// A directory in which `etcd cert init` has run.
    fn ready() -> Self {
        let certs = Self::new();
        certs.run(&["init"]).good();
        certs
    }

    /// Like [`Self::ready`], but with two issuers that do not run, so a server lets its certificates expire.
    fn without_renewal() -> Self {
        let certs = Self::new();
        let issuers = [(); 2].map(|()| load::url(crate::support::cluster::address::reserve()));
        certs.run(&["init", "--issuer", &issuers.join(",")]).good();
        certs
    }

    /// Runs `etcd cert …` on this directory.
    fn run(&self, words: &[&str]) -> CommandOutput {
        let (name, rest) = words.split_first().unwrap();
        let output = self
            .home
            .program("etcd")
            .args(["cert", name, "--pki-dir", "pki"])
            .args(rest)
            .output()
            .unwrap();
        CommandOutput::of(&output)
    }

    /// Client options that trust the root and present the certificate of the client `name`.
    fn client(&self, endpoints: Vec<String>, name: &str) -> Options {
        let pair = self.path(&format!("clients/{name}"));
        load::options(endpoints, &self.path("ca.crt"), &pair)
    }

    /// The flags with which `etcdctl` does the same.
    fn client_flags(&self, name: &str) -> [String; 3] {
        let pair = self.path(&format!("clients/{name}"));
        [
            format!("--cacert={}", self.path("ca.crt").display()),
            format!("--cert={}", pair.with_extension("crt").display()),
            format!("--key={}", pair.with_extension("key").display()),
        ]
    }

    /// The path of a file in the certificate directory.
    fn path(&self, name: &str) -> PathBuf {
        self.home.path("pki").join(name)
    }

    fn read(&self, name: &str) -> String {
        std::fs::read_to_string(self.path(name)).unwrap()
    }

    /// The common name of the first certificate in a file.
    fn name_of(&self, name: &str) -> String {
        CertificateInfo::from_pem(name, &self.read(name)).unwrap().remove(0).common_name
    }

    fn mode(&self, name: &str) -> u32 {
        std::fs::metadata(self.path(name)).unwrap().permissions().mode() & 0o777
    }

    /// The path and contents of every file, sorted.
    fn contents(&self) -> Vec<(PathBuf, Vec<u8>)> {
        let mut found = Vec::new();
        collect(&self.path(""), &mut found);
        found.sort();
        found
    }

    /// Starts a server with the TLS flags that `etcd cert init` prints.
    fn server(&self) -> Server {
        self.server_with(&[])
    }

    fn server_with(&self, more: &[&str]) -> Server {
        self.server_of(&Kind::Ours, more)
    }

    /// Like `server_with`, for our server or the real one.
    fn server_of(&self, kind: &Kind, more: &[&str]) -> Server {
        self.server_in(kind, more, &[])
    }

    /// Like `server_of`, with environment variables.
    fn server_in(&self, kind: &Kind, more: &[&str], environment: &[(&str, &str)]) -> Server {
        let result = self.run(&["init", "--output=json"]).good().json();
        let flags = result["flags"].as_array().unwrap().iter();
        // The first ten flags name files. The others name ports, which the kernel chooses here.
        let flags: Vec<String> =
            flags.take(10).map(|flag| flag.as_str().unwrap().to_owned()).collect();
        let flags: Vec<&str> = flags.iter().map(String::as_str).collect();
        let peer = "https://127.0.0.1:0";
        let peers = [
            format!("--listen-peer-urls={peer}"),
            format!("--initial-advertise-peer-urls={peer}"),
            format!("--initial-cluster=default={peer}"),
        ];
        let flags: Vec<&str> = flags.into_iter().chain(peers.iter().map(String::as_str)).collect();
        Server::start_in(kind, "https", &[&flags, more].concat(), environment)
    }
}

fn collect(dir: &Path, found: &mut Vec<(PathBuf, Vec<u8>)>) {
    for entry in std::fs::read_dir(dir).unwrap() {
        let path = entry.unwrap().path();
        if path.is_dir() {
            collect(&path, found);
        } else {
            let bytes = std::fs::read(&path).unwrap();
            found.push((path, bytes));
        }
    }
}

/// Replaces the server certificate by one with these SANs, purpose and dates.
fn replace_server(certs: &CertDir, hosts: &[&str], purpose: Purpose, validity: Validity) {
    let key = Key::from_pem("key", &certs.read("ca/client-ca.key")).unwrap();
    let ca = Ca::load("authority", &certs.read("client-ca.crt"), key).unwrap();
    let hosts = hosts.iter().map(|host| (*host).to_owned()).collect();
    let leaf = Leaf { common_name: "replaced".to_owned(), hosts, purpose, validity };
    let issued = ca.issue(&leaf).unwrap();
    let chain = format!("{}{}", issued.certificate, ca.certificate());
    write_certificate(&certs.path("server.crt"), &chain).unwrap();
    write_key(&certs.path("server.key"), &issued.key).unwrap();
}
