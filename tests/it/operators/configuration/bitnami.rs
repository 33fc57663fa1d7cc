//! The variables and volumes of a Compose file that was written for Bitnami's image.

use super::Host;
use crate::support::command::CommandOutput;
use crate::support::home::Home;
use crate::support::own_network;
use crate::support::process::Process;
use crate::support::server::{Kind, client_address};

fn start(home: &Home, variables: &[(&str, &str)]) -> Process {
    Process::start(home.daemon_with("--log-level=debug").envs(variables.iter().copied()))
}

/// Whether a write with these flags of `etcdctl` succeeds.
fn writes(member: &mut Process, flags: &str) -> bool {
    let address = member.wait_line("the client address", client_address);
    let mut command = Kind::Ours.etcdctl(&address);
    CommandOutput::run(command.args(["put", "a", "b"]).args(flags.split_whitespace())).code
        == Some(0)
}

#[test]
fn a_root_password_enables_authentication_once() {
    let home = Home::new();
    home.write("password", "\u{feff}SECRET\r\n");
    let mut member = start(&home, &[("ETCD_ROOT_PASSWORD_FILE", "password")]);
    assert!(!writes(&mut member, "") && writes(&mut member, "--user=root:SECRET"));
    assert!(!member.has_logged("SECRET") && !member.has_logged("unrecognized"));
    for variable in [
        ("ETCD_ROOT_PASSWORD", "another"),
        ("ETCD_ROOT_PASSWORD_FILE", "missing"),
        ("ALLOW_NONE_AUTHENTICATION", "no"),
    ] {
        member.kill();
        member = start(&home, &[variable]);
        assert!(writes(&mut member, "--user=root:SECRET"), "{variable:?}");
    }
}

#[test]
fn a_missing_password_stops_the_server_until_one_is_given() {
    let home = Home::new();
    for (variable, cure) in [
        (("ETCD_ROOT_PASSWORD", ""), "put it into ETCD_ROOT_PASSWORD"),
        (("ALLOW_NONE_AUTHENTICATION", "no"), "set ALLOW_NONE_AUTHENTICATION=yes"),
        (("ETCD_ROOT_PASSWORD_FILE", "SECRET"), "correct the path"),
    ] {
        let mut member = start(&home, &[variable]);
        assert_eq!(member.wait_end().code(), Some(1));
        assert!(member.has_logged(cure) && !member.has_logged("SECRET"), "{:#?}", member.output());
    }
    let allowed = ("ALLOW_NONE_AUTHENTICATION", "yes");
    let mut member = start(&home, &[allowed, ("ETCD_ROOT_PASSWORD", "")]);
    assert!(writes(&mut member, ""));
    member.kill();
    let mut member = start(&home, &[allowed, ("ETCD_ROOT_PASSWORD", "SECRET")]);
    assert!(!writes(&mut member, "") && writes(&mut member, "--user=root:SECRET"));
    assert!(!member.has_logged("SECRET"));
}

#[test]
fn a_setting_that_only_the_scripts_read_is_refused_if_it_guards_the_data() {
    let host = Host::new();
    let show = |variables: &[(&str, &str)]| host.etcd(&["config", "show"], variables);
    for (variable, meant) in [
        ("ETCD_CFG_CLIENT_CERT_AUTH", "ETCD_CLIENT_CERT_AUTH"),
        ("ETCD_CFG_CLIENT_TRUSTED_CA_FILE", "ETCD_TRUSTED_CA_FILE"),
        ("ETCD_CFG_PEER_AUTO_TLS", "ETCD_PEER_AUTO_TLS"),
        ("ETCD_CFG_DATA_DIR", "ETCD_DATA_DIR"),
        ("ETCD_CLIENT_CERT_AUTH_FILE", "ETCD_CLIENT_CERT_AUTH"),
    ] {
        show(&[(variable, "true")]).assert(1, &[variable, &format!("set {meant} to")]);
        show(&[(meant, "true")]).assert(0, &[]);
        show(&[(variable, "true"), ("BITNAMI_ROOT_DIR", "/opt/bitnami")]).assert(0, &[]);
    }
    show(&[("ETCD_CFG_LOG_LEVEL", "debug")]).assert(0, &["unrecognized"]);
}

#[test]
fn a_start_from_a_snapshot_is_refused_until_the_printed_command_has_restored_it() {
    let host = Host::new();
    host.0.start("").etcdctl("snapshot save saved.db");
    let variables = [
        ("ETCD_DATA_DIR", "restored"),
        ("ETCD_START_FROM_SNAPSHOT", "yes"),
        ("ETCD_INIT_SNAPSHOTS_DIR", "."),
        ("ETCD_INIT_SNAPSHOT_FILENAME", "saved.db"),
    ];
    let refused = host.etcd(&["config", "show"], &variables);
    refused.assert(1, &["would create an empty store"]);
    host.0.ok(&refused.stderr.split('`').nth(1).unwrap().replace('\'', ""));
    host.etcd(&["config", "show"], &variables).assert(0, &[]);
}

#[test]
fn the_image_uses_the_volume_of_bitnami_and_does_not_overlook_its_file() {
    let script = r#"
mkdir -p root/bitnami/etcd root/opt/bitnami/etcd/conf
for name in usr lib lib64; do
  [ ! -e /$name ] || { mkdir root/$name; mount --rbind /$name root/$name; }
done
mv etcd root/
export ETCD_DEFAULT_DATA_DIR=/volume/data
show() { unshare --root=root /etcd config show 2>&1; }
data() { show | sed -n 's/^data-dir  *\([^ ]*\).*/\1/p'; }
data
mkdir -p root/volume/data/member; touch root/volume/data/member/data; data
echo 'data-dir: /file' > root/opt/bitnami/etcd/conf/etcd.yaml; rm -r root/volume
export "$(show | grep -o 'ETCD_CONFIG_FILE=[^"]*')"; data
"#;
    let programs = [("etcd", Kind::Ours.program("etcd"))];
    let Some(printed) = own_network::run(script, &programs) else { return };
    assert_eq!(printed, "/bitnami/etcd/data\n/volume/data\n/file\n");
}
