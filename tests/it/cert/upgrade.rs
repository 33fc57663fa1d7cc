//! Roles in a cluster that also has a member of 1.0.2, whose programs are in `ETCD_EARLIER_DIR`.

use std::fs;
use std::process::Command;

use etcd::certs::CertificateRole;

use crate::cert::CertDir;
use crate::cert::load::url;
use crate::cert::machines::Machine;
use crate::cert::service_users;
use crate::support::cluster::address;
use crate::support::process::Process;
use crate::support::wait::eventually;

#[test]
#[ignore = "needs the programs of an earlier release in ETCD_EARLIER_DIR"]
fn both_releases_apply_the_requests_of_an_administrator_without_a_user() {
    let first = Machine::first();
    let mut second = Machine::new("m2");
    second.enter("cert join", &first.token("m2", &[])).good();
    let mut earlier = Command::new(std::env::var("ETCD_EARLIER_DIR").unwrap() + "/etcd");
    earlier.env_clear().current_dir(second.certs.home.dir()).arg("--config-file=etcd.conf.yml");
    second.member = Some(Process::start(&mut earlier));
    first.wait_for_voters(2);

    for line in [
        "user add root --no-password",
        "user grant-role root root",
        "auth enable",
        "put with-auth 1",
        "user add shop --no-password",
        "del k",
    ] {
        first.as_admin(line).good();
    }
    // That release knows no roles, so there the certificate needs a user.
    eventually("the earlier release to require a user", || {
        second.as_admin("get with-auth").stderr.contains("permission denied").then_some(())
    });
    first.as_admin("auth disable").good();
    second.wait_for_value("with-auth", "1");
    for line in ["get k", "user list", "auth status"] {
        assert_eq!(second.as_admin(line).good().stdout, first.as_admin(line).good().stdout);
    }

    // The services of the earlier release's machine must keep working.
    let added = service_users::run(&first.certs, &url(first.at.0), "admin", "auth init").good();
    assert!(added.stdout.contains("etcd:join is granted to user etcd-issuer"), "{added:?}");
    eventually("the earlier release to apply that", || {
        second.as_admin("auth status").stdout.contains("Status: true").then_some(())
    });
    second.as_admin("put with-user 1").good();
}

#[test]
#[ignore = "needs the programs of an earlier release in ETCD_EARLIER_DIR"]
fn an_issuer_of_the_earlier_release_renews_every_role() {
    let certs = CertDir::new();
    let issuer_url = url(address::reserve());
    certs.run(&["init", "--issuer", &issuer_url]).good();
    let mut earlier = Command::new(std::env::var("ETCD_EARLIER_DIR").unwrap() + "/etcd");
    earlier.env_clear().current_dir(certs.home.dir());
    let mut issuer =
        Process::start(earlier.args(["cert", "serve", "--pki-dir=pki", "--listen", &issuer_url]));
    issuer.wait_line("the issuer", |line| line.contains("serving certificates").then_some(()));
    let client = CertDir::new();
    fs::create_dir(client.path("")).unwrap();
    for file in ["ca.crt", "issuer.json"] {
        fs::copy(certs.path(file), client.path(file)).unwrap();
    }
    let out = client.path("clients").display().to_string();
    for role in CertificateRole::ALL {
        let name = format!("one-{role}");
        certs.run(&["issue", "client", &name, "--role", role.as_str(), "--out", &out]).good();
        let renewed = client.run(&["renew", &name, "--force"]).good().stdout;
        assert!(renewed.contains("renewed by the issuer"), "{renewed}");
        assert_eq!(client.role_of(&name), role);
    }
}
