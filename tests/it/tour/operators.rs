//! What existing installations rely on: their configuration files, and API version 2.

use serde_json::Value;

use crate::support::command::stdout_of;
use crate::support::home::Home;
use crate::support::http::send_form;
use crate::support::process::Process;
use crate::support::server::ALONE;

#[test]
fn a_configuration_file_of_etcd_starts_a_member() {
    let home = Home::new();
    let settings = format!(
        "name: from-file
data-dir: store
listen-client-urls: http://127.0.0.1:0
advertise-client-urls: http://127.0.0.1:0
listen-peer-urls: {ALONE}
initial-advertise-peer-urls: {ALONE}
initial-cluster: from-file={ALONE}
"
    );
    home.write("etcd.yml", settings);
    let member = home.serving(Process::start(home.program("etcd").arg("--config-file=etcd.yml")));
    let members = member.etcdctl("member list");
    assert!(members.contains(", started, from-file, "), "{members}");
    assert!(home.path("store/member").is_dir());
}

#[test]
fn api_version_2_has_keys_of_its_own() {
    let home = Home::new();
    let member = home.start("--enable-v2");
    let created = send_form(&member.address, "PUT", "/v2/keys/colour", "value=blue");
    assert_eq!(created.status, 201, "{}", created.body);
    assert_eq!(serde_json::from_str::<Value>(&created.body).unwrap()["action"], "set");

    let mut get = home.program("etcdctl");
    get.env("ETCDCTL_API", "2").args(["--timeout=60s", "--total-timeout=60s", "--no-sync"]);
    assert_eq!(stdout_of(get.args(["-C", &member.address, "get", "/colour"])), "blue\n");
    assert_eq!(member.etcdctl("get /colour"), "");
}
