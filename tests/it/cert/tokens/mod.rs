//! What a token allows, when it is spent, and how it is taken back.

pub(super) mod secrets;

use std::fs;
use std::process::Command;

use crate::cert::CertDir;
use crate::cert::enrol::{join, serve, token};
use crate::cert::issuers::{client, has_file, wait_until_known};
use crate::cert::leave::remove;
use crate::cert::load::url;
use crate::cert::machines::{Machine, assert_refused};
use crate::support::command::CommandOutput;
use crate::support::server::Kind;
use crate::support::wait::eventually;

#[test]
fn a_refused_join_spends_nothing_and_a_token_adds_its_member_once() {
    let first = Machine::first();
    let twin = Machine::new("m1");
    let for_twin = first.token("m1", &["--can-issue"]);
    assert_refused(&twin.enter("cert join", &for_twin), "is a member already");
    assert_refused(&twin.enter("rejoin", &for_twin), "still responds");
    assert!(!has_file(&twin, "ca") && !twin.certs.path("peer.crt").exists());

    let mut second = Machine::new("m2");
    let token = first.token("m2", &[]);
    let taken = format!("cert join {token} --address=localhost --san={}", first.at.1.ip());
    assert_refused(&second.etcd(&taken), "is an address of the member \"m1\"");
    assert_refused(
        &second.enter("cert join", &first.token("m2", &["--san=lb"])),
        "which the token does not allow",
    );
    assert_eq!(first.etcd("cert token list").good().stdout.matches(" open").count(), 3);

    second.enter("cert join", &token).good();
    second.start();
    first.wait_for_voters(2);
    let later = first.token("m2", &[]);
    second.enter("cert join", &later).good();
    remove(&second, &first, 2);
    second.power_off();
    fs::remove_dir_all(second.certs.home.path("m2.etcd")).unwrap();
    for token in [token, later] {
        assert_refused(&second.enter("cert join", &token), "was used already, for member");
    }
    first.wait_for_voters(1);
}

#[test]
fn a_revoked_name_loses_its_tokens_and_what_an_issuer_that_was_away_has_signed() {
    let [mut first, second, mut third] = Machine::three(&["--can-issue"]);
    wait_until_known(&first, &[&second, &third]);
    let tokens = [&first, &second, &third].map(|at| {
        let words = format!(
            "cert token create --role=client --name=app --uses=5 --issuer={}",
            url(at.issuer_at)
        );
        at.etcd(&words).good().stdout.trim().to_owned()
    });
    let app = client(&second, "app");
    let listed = first.etcd("cert list --output=json").good().json();
    let holders = |name: &str| -> Vec<&str> {
        let all = listed["certificates"].as_array().unwrap().iter();
        let valid = all.filter(|one| one["name"] == name && one["state"] == "valid");
        valid.map(|one| one["holder"].as_str().unwrap()).collect()
    };
    assert_eq!(holders("admin"), ["m1", "m2", "m3"]);
    assert_eq!(holders("app"), ["app"]);

    third.issuer.take().unwrap().kill();
    third.etcd("cert issue client app").good();
    assert_refused(&first.etcd("cert list"), "may be incomplete");
    first.etcd("cert revoke app").good();
    let refuses =
        |token: &str| assert_refused(&CertDir::new().run(&["join", token]), "was revoked");
    refuses(&tokens[0]);
    refuses(&tokens[1]);
    let again = client(&second, "app");
    first.issuer.take().unwrap().kill();
    third.start_issuer();
    eventually("the revocation", || {
        (!second.admits(&third.certs, "app") && !second.admits(&app, "app")).then_some(())
    });
    eventually("the token's revocation", || {
        third.etcd("cert token list").stdout.contains("revoked").then_some(())
    });
    refuses(&tokens[2]);
    eventually("the new certificate", || third.admits(&again, "app").then_some(()));
    let listed = third.etcd("cert list app --output=json").json();
    assert_eq!(listed["certificates"].as_array().unwrap().len(), 1, "{listed}");
}

#[test]
fn a_token_comes_from_a_file_or_from_standard_input() {
    let certs = CertDir::ready();
    let issuer = serve(&certs, &[]);
    let text = token(&certs, &issuer, "client", "app", &["--uses=2"]);
    let file = certs.path("token");
    let (start, end) = text.split_at(72);
    fs::write(&file, format!("\u{feff}\r\n {start}\r\n {end}\r\nRegards\r\n")).unwrap();
    CertDir::new().run(&["join", "--token-file", file.to_str().unwrap()]).good();
    let mut piped = Kind::Ours.command("etcd");
    piped.args(["cert", "join", "-", "--pki-dir"]).arg(certs.home.path("app"));
    CommandOutput::of(&piped.stdin(fs::File::open(file).unwrap()).output().unwrap()).good();
    let mistaken = CertDir::new().run(&["join", "--token-file", &text]);
    assert!(mistaken.code == Some(2) && !mistaken.stderr.contains(&text), "{}", mistaken.stderr);
}

#[test]
fn advice_can_be_pasted_whatever_a_client_is_called() {
    let certs = CertDir::ready();
    let issuer = serve(&certs, &[]);
    let home = certs.home.path("my home");
    for name in ["q$(touch X)", "a b", "it's;`touch X`"] {
        let joined = join(&home, &token(&certs, &issuer, "client", name, &[]), &[]).good();
        for advice in [joined, certs.run(&["issue", "client", name]).good()] {
            let line =
                advice.stdout.lines().find(|line| line.contains("etcdctl --endpoints")).unwrap();
            let script = format!(
                r#"etcdctl() {{ test $# = 10 -a -f "$4" -a -f "$6" -a -f "$8"; }}; {line}"#
            );
            let pasted = Command::new("bash").current_dir(&home).args(["-c", &script]).status();
            assert!(pasted.unwrap().success() && !home.join("X").exists(), "{line}");
        }
    }
}

#[test]
fn a_revoked_client_joins_again_as_the_refusal_advises() {
    let certs = CertDir::ready();
    let issuer = serve(&certs, &[]);
    let home = certs.home.path("app");
    join(&home, &token(&certs, &issuer, "client", "app", &[]), &[]).good();
    certs.run(&["revoke", "app"]).good();
    let text = token(&certs, &issuer, "client", "app", &[]);
    assert_refused(&join(&home, &text, &[]), "repeat the command with --force");
    join(&home, &text, &["--force"]).good();
}

#[test]
fn only_a_members_token_also_advises_rejoin() {
    let certs = CertDir::new();
    certs.run(&["init", "--name=m1", "--address=db1.example.org"]).good();
    let advice = |role| certs.run(&["token", "create", role, "--name=m2"]).good().stderr;
    let for_member = advice("--role=member");
    assert!(for_member.contains("new machine:  etcd join"), "{for_member}");
    assert!(for_member.contains("existing member \"m2\":  etcd rejoin -\n"), "{for_member}");
    let for_client = advice("--role=client");
    assert!(!for_client.contains("rejoin"), "{for_client}");
}

#[test]
fn a_token_names_the_issuer_at_the_address_of_its_member() {
    let certs = CertDir::new();
    certs.run(&["init", "--name=m1", "--address=db1.example.org"]).good();
    let create = ["token", "create", "--role=member", "--name=m2", "--output=json"];
    assert_eq!(certs.run(&create).good().json()["issuers"][0], "https://db1.example.org:2382");
}
