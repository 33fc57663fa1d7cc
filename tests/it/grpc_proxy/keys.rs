//! Namespaces, proxy registration, and the background refresh of cached keys.

use etcd::proto::etcdserverpb::{
    LeaseGrantRequest, MemberListRequest, RangeRequest, RangeResponse, WatchCreateRequest,
};
use etcd::proto::v3lockpb::LockRequest;

use crate::support::cluster::address;
use crate::support::http::request;
use crate::support::proxy::{Proxy, client};
use crate::support::server::{Kind, Server};
use crate::support::session::{WatchSession, opening, put_request};
use crate::support::wait::comes_true;

fn keys(response: &RangeResponse) -> Vec<&[u8]> {
    response.kvs.iter().map(|kv| kv.key.as_ref()).collect()
}

fn everything() -> RangeRequest {
    RangeRequest { key: "\0".into(), range_end: "\0".into(), ..RangeRequest::default() }
}

#[tokio::test(flavor = "multi_thread", worker_threads = 2)]
async fn a_namespace_hides_all_other_keys() {
    for kind in Kind::available() {
        let server = Server::start(&kind);
        let all = client(server.address()).await;
        let proxy = Proxy::start(server.address(), &["--namespace=n/"]);
        let within = proxy.client().await;
        all.kv().put(put_request("outside", "x")).await.unwrap();
        let mut watch = WatchSession::over(&within);
        let wanted = everything();
        let request = WatchCreateRequest {
            key: wanted.key,
            range_end: wanted.range_end,
            ..Default::default()
        };
        watch.send(opening(request)).await;
        assert!(watch.next().await.created);
        within.kv().put(put_request("a", "1")).await.unwrap();
        assert_eq!(watch.next().await.events[0].kv.as_ref().unwrap().key, "a");
        let lease = within.lease().lease_grant(LeaseGrantRequest { ttl: 60, id: 0 }).await;
        let lease = lease.unwrap().into_inner().id;
        let lock = LockRequest { name: "l".into(), lease };
        let lock = within.lock().lock(lock).await.unwrap().into_inner().key;
        assert!(lock.starts_with(b"l/"), "{lock:?}");
        let inside = within.kv().range(everything()).await.unwrap().into_inner();
        assert_eq!(keys(&inside), [b"a", &*lock]);
        let outside = all.kv().range(everything()).await.unwrap().into_inner();
        assert_eq!(keys(&outside), [b"n/a", &*[b"n/", &*lock].concat(), b"outside"]);
    }
}

#[tokio::test(flavor = "multi_thread", worker_threads = 2)]
async fn proxies_that_register_are_listed_until_they_stop() {
    for kind in Kind::available() {
        let server = Server::start(&kind);
        let started = [(); 2].map(|()| {
            let own = format!("--advertise-client-url={}", address::reserve());
            let flags = ["--resolver-prefix=proxies", "--resolver-ttl=60", &own];
            (Proxy::start(server.address(), &flags), own)
        });
        let listed = async |proxy: &Proxy| {
            let client = proxy.client().await;
            let members = client.cluster().member_list(MemberListRequest::default()).await.unwrap();
            let members = members.into_inner().members;
            let mut urls: Vec<String> = members
                .iter()
                .map(|member| format!("--advertise-client-url={}", member.client_ur_ls[0]))
                .collect();
            urls.sort();
            urls
        };
        let [(first, one), (mut second, other)] = started;
        let mut both = vec![one.clone(), other];
        both.sort();
        comes_true("both proxies", async || (listed(&first).await == both).then_some(())).await;
        second.process.signal("TERM");
        assert!(!second.process.wait_end().success());
        assert_eq!(listed(&first).await, [one]);
    }
}

#[tokio::test(flavor = "multi_thread", worker_threads = 2)]
async fn a_key_in_use_shows_writes_of_others_without_a_miss() {
    for kind in Kind::available() {
        let server = Server::start(&kind);
        let proxy = Proxy::start(server.address(), &["--namespace=n/"]);
        let direct = client(server.address()).await;
        let proxied = proxy.client().await;
        let read = async |serializable| {
            let request = RangeRequest { key: "a".into(), serializable, ..RangeRequest::default() };
            proxied.kv().range(request).await.unwrap().into_inner()
        };
        let misses = || {
            let metrics = request(&proxy.address, "GET", "/proxy/metrics").body;
            let line =
                metrics.lines().find(|line| line.starts_with("etcd_grpc_proxy_cache_misses_total"));
            line.unwrap().to_owned()
        };
        // On a busy machine a refresh may come too late.
        comes_true("a write that is seen without a miss", async || {
            read(true).await;
            let before = misses();
            direct.kv().put(put_request("n/a", "1")).await.unwrap();
            let newest = read(false).await;
            comes_true("the write", async || (read(true).await == newest).then_some(())).await;
            (misses() == before).then_some(())
        })
        .await;
    }
}
