//! `--memory-limit`, seen from outside. `tests/memory` runs members in real cgroups.

use crate::support::server::{Kind, Server};

#[test]
fn the_setting_sizes_a_new_and_a_restarted_member() {
    let check = |server: &Server| {
        let mebibytes = |name: &str| (server.metric(name) as u64) >> 20;
        assert_eq!(mebibytes("etcd_rs_memory_limit_bytes{source=\"setting\"}"), 256);
        assert_eq!(mebibytes("etcd_rs_memory_share_bytes{share=\"value_cache\"}"), 24);
        assert_eq!(mebibytes("etcd_rs_memory_share_bytes{share=\"responses\"}"), 208);
        assert!((150..208).contains(&mebibytes("etcd_rs_client_memory_pool_bytes")));
        assert!(server.process.has_logged("\"memory-limit\":268435456"));
        assert!(server.process.has_logged("value_cache=24MiB"));
    };
    let mut server = Server::start_with(&Kind::Ours, "http", &["--memory-limit=256MiB"]);
    check(&server);
    server.restart();
    check(&server);
}
