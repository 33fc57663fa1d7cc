//! What goes into a bug report holds no secret of the settings.

use super::Host;
use crate::support::cluster::address::reserve;
use crate::support::process::Process;

#[test]
fn config_show_masks_tokens_and_passwords() {
    let host = Host::new();
    let in_file = "discovery-config: {token: SECRET, client: {endpoints: ['http://h:1']}}";
    let user = [("ETCD_DISCOVERY_USER", "u:SECRET")];
    let url = [("ETCD_DISCOVERY", "https://u:SECRET@h/v2/keys/d/SECRET/?a=SECRET/b")];
    for (text, variables, name, value) in [
        (in_file, &user, "discovery-token", "(hidden)"),
        (in_file, &user, "discovery-user", "u:***"),
        ("name: a", &url, "discovery", "https://u:***@h/v2/keys/d/***"),
    ] {
        let shown = host.show(text, variables);
        assert_eq!(shown.value(name), value);
        assert!(!format!("{shown:?}").contains("SECRET"), "{shown:?}");
    }
}

#[test]
fn a_member_that_waits_for_the_discovery_service_logs_no_token() {
    let service = format!("http://{}", reserve());
    for flags in [
        format!("--discovery {service}/SECRET"),
        format!("--discovery-token=SECRET --discovery-endpoints={service}"),
    ] {
        let host = Host::new();
        let mut command = host.0.program("etcd");
        let [client, peer] = [(); 2].map(|()| format!("http://{}", reserve()));
        command.args(flags.split(' ')).args([
            format!("--listen-client-urls={client}"),
            format!("--advertise-client-urls={client}"),
            format!("--listen-peer-urls={peer}"),
            format!("--initial-advertise-peer-urls={peer}"),
            "--discovery-request-timeout=50ms".to_owned(),
        ]);
        let mut member = Process::start(&mut command);
        member
            .wait_line("a retry", |line| line.contains("discovery server; retrying").then_some(()));
        assert!(!member.has_logged("SECRET"), "{:#?}", member.output());
    }
}
