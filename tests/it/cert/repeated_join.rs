//! A join with an ordinary token waits for its issuer, and changes nothing when it is repeated.

use std::fs;

use serde_json::Value;

use crate::cert::load::url;
use crate::cert::machines::{Machine, assert_refused};
use crate::cert::unattended::{assert_needs_token, assert_unchanged};
use crate::support::process::Process;
use crate::support::wait::eventually;

fn expire_tokens(issuer: &Machine) {
    for entry in fs::read_dir(issuer.certs.home.path("pki-issuer/ca/tokens")).unwrap() {
        let path = entry.unwrap().path();
        if path.extension().is_some_and(|end| end == "json") {
            let mut record: Value = serde_json::from_slice(&fs::read(&path).unwrap()).unwrap();
            record["expires"] = 1.into();
            fs::write(path, record.to_string()).unwrap();
        }
    }
}

#[test]
fn a_member_and_an_application_wait_for_the_issuer_and_then_need_no_token() {
    const APPLICATION: &str = "--applications-dir=apps --on-renew=false -w json";
    let mut first = Machine::first();
    first.issuer.take().unwrap().kill();
    let mut second = Machine::new("m2");
    let urls = format!("--client-url={} --peer-url={}", url(second.at.0), url(second.at.1));
    let of_member = format!("join {} {urls} -w json", first.token("m2", &[]));
    let app = Machine::new("app");
    let create =
        format!("cert token create --role=client --name=app --issuer={}", url(first.issuer_at));
    let of_app = format!("join {} {APPLICATION}", first.etcd(&create).good().stdout);
    let probe = format!("join --if-needed {APPLICATION}");
    assert_needs_token(&app.etcd(&probe), "no client has joined");
    assert_refused(&app.etcd(&of_app), "add --timeout to wait");

    let joins = [(&second, &of_member), (&app, &of_app)].map(|(machine, words)| {
        let mut join =
            Process::start(machine.command(words).args(["--pki-dir=pki", "--timeout=5m"]));
        join.wait_line("the wait", |line| line.starts_with("waiting for the issuer").then_some(()));
        join
    });
    first.start_issuer();
    for mut join in joins {
        assert!(join.wait_end().success(), "{:?}", join.output());
    }
    second.start();
    first.wait_for_voters(2);

    let files = || (second.certs.read("peer.crt"), app.certs.contents());
    let before = files();
    let repeat = || {
        assert_unchanged(second.etcd(&of_member));
        let repeated = app.etcd(&of_app);
        // The application's command fails, so running it would give a warning.
        assert!(repeated.json()["warnings"].is_null(), "{repeated:?}");
        assert_unchanged(repeated);
    };
    repeat();
    first.issuer.take().unwrap().kill();
    expire_tokens(&first);
    repeat();
    first.start_issuer();
    repeat();
    assert_unchanged(app.etcd(&probe));
    assert_eq!(app.etcd(&format!("{probe} --on-renew=true")).good().json()["changed"], true);
    assert!(files() == before);

    first.etcd("cert revoke app").good();
    let refused =
        eventually("the refusal", || Some(app.etcd(&probe)).filter(|it| it.code != Some(0)));
    assert_needs_token(&refused, "was revoked");
}
