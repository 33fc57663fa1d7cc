//! Values that follow from other settings, by etcd's rules.

use std::net::{IpAddr, SocketAddr, UdpSocket};

use super::pki;
use super::schema::Key;
use super::settings::cluster::Cluster;
use super::settings::member::Member;
use super::stack::Stack;
use super::value::Urls;
use etcd_base::types::url::Url;

/// Adds the derived values to `stack` and returns notes to log. `host` yields the address by which
/// other machines reach this one.
pub(super) fn derive(stack: &mut Stack, host: impl Fn() -> Option<IpAddr>) -> Vec<String> {
    super::settings::former::derive(stack);
    let mut notes = Vec::new();
    for (advertise, listen) in [
        (Member::ADVERTISE_PEER_URLS, Member::LISTEN_PEER_URLS),
        (Member::ADVERTISE_CLIENT_URLS, Member::LISTEN_CLIENT_URLS),
    ] {
        notes.extend(advertise_host(stack, advertise, listen, &host));
    }
    // `--pki-dir` may change the peer URLs, from which the initial cluster is derived below.
    notes.extend(pki::derive(stack));
    let name = Member::NAME.get(stack);
    if Member::DATA_DIR.get(stack).is_empty() {
        let dir = format!("{name}.etcd");
        notes.push(format!("'data-dir' was empty; using default {dir}"));
        Member::DATA_DIR.derive(stack, dir, "--name");
    }
    let peer_urls = Member::ADVERTISE_PEER_URLS;
    let is_changed = !Member::NAME.has_default(stack) || peer_urls.is_derived(stack);
    if Cluster::INITIAL_CLUSTER.has_default(stack) && is_changed {
        let members: Vec<_> =
            peer_urls.get(stack).iter().map(|url| format!("{name}={url}")).collect();
        let from = "--name and --initial-advertise-peer-urls";
        Cluster::INITIAL_CLUSTER.derive(stack, members.join(","), from);
    }
    notes
}

/// A server that listens on 0.0.0.0 and has the default advertise URL advertises the address of its
/// default route instead. As in etcd, that also holds if the operator wrote the default out.
fn advertise_host(
    stack: &mut Stack,
    advertise: Key<Urls>,
    listen: Key<Urls>,
    host: impl Fn() -> Option<IpAddr>,
) -> Option<String> {
    let first = Url::parse(listen.get(stack).first()?).ok()?;
    if !advertise.has_default(stack) || first.scheme.is_unix() || first.host() != "0.0.0.0" {
        return None;
    }
    let Some(address) = host() else {
        return Some(format!("failed to detect default host for {}", advertise.name));
    };
    let url = format!("http://{}", SocketAddr::new(address, first.port()?));
    advertise.derive(stack, vec![url.clone()], listen.name);
    Some(format!("detected default host for advertise: {} is {url}", advertise.name))
}

/// The source address of the default route. Connecting a UDP socket selects a route but sends
/// nothing.
pub(super) fn default_host() -> Option<IpAddr> {
    let socket = UdpSocket::bind("0.0.0.0:0").ok()?;
    // 192.0.2.0/24 is reserved for documentation (RFC 5737), so it has no route of its own.
    socket.connect("192.0.2.1:9").ok()?;
    let address = socket.local_addr().ok()?.ip();
    (!address.is_unspecified() && !address.is_loopback()).then_some(address)
}

#[cfg(test)]
mod tests {
    use super::*;

    fn settings(pairs: &[(&str, &str)]) -> Stack {
        let args: Vec<_> =
            pairs.iter().map(|(flag, text)| format!("--{flag}={text}").into()).collect();
        crate::settings::defaults().with(&crate::flags::parse(&args).unwrap().entries)
    }

    const HOST: fn() -> Option<IpAddr> = || Some(IpAddr::from([10, 0, 0, 7]));

    #[test]
    fn the_name_determines_data_dir_and_initial_cluster() {
        let mut named =
            settings(&[("name", "a"), ("initial-advertise-peer-urls", "http://h:2,http://h:1")]);
        let notes = derive(&mut named, HOST);
        assert_eq!(notes, ["'data-dir' was empty; using default a.etcd"]);
        assert_eq!(Member::DATA_DIR.get(&named), "a.etcd");
        assert_eq!(Cluster::INITIAL_CLUSTER.get(&named), "a=http://h:1,a=http://h:2");
        assert_eq!(named.describe("data-dir"), "follows from --name");
    }

    #[test]
    fn explicit_values_are_not_replaced() {
        let given = [("name", "a"), ("initial-cluster", "a=http://h:1"), ("data-dir", "/d")];
        let mut given = settings(&given);
        assert_eq!(derive(&mut given, HOST), Vec::<String>::new());
        assert_eq!(Cluster::INITIAL_CLUSTER.get(&given), "a=http://h:1");
        // Changing only the advertised peer URL keeps the default `--initial-cluster`, as in etcd.
        let mut moved = settings(&[("initial-advertise-peer-urls", "http://h:1")]);
        derive(&mut moved, HOST);
        assert_eq!(Cluster::INITIAL_CLUSTER.get(&moved), "default=http://localhost:2380");
    }

    #[test]
    fn an_explicit_default_counts_as_the_default() {
        let mut written = settings(&[
            ("name", "a"),
            ("data-dir", "/d"),
            ("listen-client-urls", "http://0.0.0.0:7"),
            ("advertise-client-urls", "http://localhost:2379"),
            ("initial-advertise-peer-urls", "http://h:1"),
            ("initial-cluster", "default=http://localhost:2380"),
        ]);
        assert_eq!(derive(&mut written, HOST).len(), 1);
        assert_eq!(Member::ADVERTISE_CLIENT_URLS.get(&written), ["http://10.0.0.7:7"]);
        assert_eq!(Cluster::INITIAL_CLUSTER.get(&written), "a=http://h:1");
    }

    #[test]
    fn listening_on_all_interfaces_advertises_the_default_route() {
        let mut wide = settings(&[("listen-peer-urls", "http://0.0.0.0:7"), ("data-dir", "/d")]);
        let notes = derive(&mut wide, HOST);
        assert_eq!(notes.len(), 1, "{notes:?}");
        assert_eq!(Member::ADVERTISE_PEER_URLS.get(&wide), ["http://10.0.0.7:7"]);
        assert_eq!(Cluster::INITIAL_CLUSTER.get(&wide), "default=http://10.0.0.7:7");
        for listen in ["http://[::]:7", "http://127.0.0.1:7"] {
            let mut narrow = settings(&[("listen-peer-urls", listen), ("data-dir", "/d")]);
            assert!(derive(&mut narrow, HOST).is_empty(), "{listen}");
        }
        let mut lost = settings(&[("listen-peer-urls", "http://0.0.0.0:7"), ("data-dir", "/d")]);
        assert_eq!(derive(&mut lost, || None).len(), 1);
        assert_eq!(Member::ADVERTISE_PEER_URLS.get(&lost), ["http://localhost:2380"]);
    }
}
