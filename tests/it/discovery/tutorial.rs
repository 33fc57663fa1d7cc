//! The part of the deployment tutorial about discovery, command by command, on hosts with the tutorial's addresses.

use std::collections::BTreeSet;

use super::name_server;
use crate::support::own_network;
use crate::support::reference;
use crate::support::server::Kind;

/// Creates the tutorial's hosts, and defines shell functions that run its commands on them.
const HOSTS: &str = r#"
host meeting 10.0.10.10
in_host meeting 'ip addr add 10.0.10.11/24 dev eth0'
for number in 1 2 3 4; do
  host etcd$number 192.168.202.$((127 + number))
  in_host etcd$number 'mount -t tmpfs none /opt; echo "10.0.10.11 discovery.etcd.io" >> /etc/hosts'
done
on() { # HOST: runs what it reads there
  cat > "$top/block"; block "$1" "$top/block"
}
scheme=http
member() { # NUMBER FLAG...
  name=etcd$1 address=192.168.202.$((127 + $1)); shift
  on "$name" <<BLOCK
etcd --name $name --initial-advertise-peer-urls $scheme://$address:2380 --listen-peer-urls $scheme://$address:2380 \
  --data-dir /opt/etcd/data --listen-client-urls http://$address:2379,http://127.0.0.1:2379 \
  --advertise-client-urls http://$address:2379 $*
BLOCK
}
show() {
  for number in 1 2 3; do echo started | on etcd$number; done
  on etcd1 <<'BLOCK'
etcdctl member list
etcdctl --endpoints="http://192.168.202.128:2379,http://192.168.202.129:2379,http://192.168.202.130:2379" endpoint health 2>&1 | sort
BLOCK
}
"#;

/// Discovery through a service that has the name of the former public one.
const PUBLIC_SERVICE: &str = r#"
echo "start 'ready to serve client requests' service discovery serve --listen-client-urls http://10.0.10.11:80; started" |
  on meeting
url=$(echo 'curl -s http://discovery.etcd.io/new?size=3' | on etcd1)
for number in 1 2 3; do member $number --discovery "$url"; done
show
"#;

const OWN_ETCD: &str = r#"
on meeting <<'BLOCK'
start 'ready to serve client requests' service --enable-v2 --listen-client-urls http://10.0.10.10:2379 \
  --advertise-client-urls http://10.0.10.10:2379
curl -s -X PUT http://10.0.10.10:2379/v2/keys/discovery/6c007a14875d53d9bf0ef5a6fc0257c817f0fb83/_config/size -d value=3 > ../size
BLOCK
grep -q '"key":"/discovery/6c007a14875d53d9bf0ef5a6fc0257c817f0fb83/_config/size","value":"3"' meeting/size
for number in 1 2 3; do
  member $number --discovery http://10.0.10.10:2379/v2/keys/discovery/6c007a14875d53d9bf0ef5a6fc0257c817f0fb83
done
show
"#;

/// Discovery through SRV records, laid out as in etcd's manual, with one DNS server for all hosts.
const SRV_RECORDS: &str = r#"
for number in 1 2 3; do
  for service in client:2379 server:2380; do
    echo "_etcd-${service%:*}._tcp.example.org SRV ${service#*:} etcd$number.example.org"
  done
  echo "etcd$number.example.org A 192.168.202.$((127 + number))"
done > zone
NAMES
for number in 1 2 3; do member $number --discovery-srv example.org; done
show | addresses
echo 'etcdctl --discovery-srv example.org put foo bar 2>&1 | grep -v "^{"' | on etcd2
"#;

/// TLS and plain records for the same members, an alias, a trailing dot and dropped queries: none
/// of these may change the member list.
const TANGLED_RECORDS: &str = r#"
for number in 3 1 2; do
  for service in client-ssl:2379 client:2379 server-ssl:2380 server:2380; do
    echo "_etcd-${service%:*}._tcp.example.org SRV ${service#*:} etcd$number.example.org"
  done
  echo "etcd$number.example.org A 192.168.202.$((127 + number))"
done > zone
echo "_etcd-server-ssl._tcp.example.org SRV 2380 alias.example.org
alias.example.org A 192.168.202.129
LATE" >> zone
NAMES
scheme=https
for number in 1 2 3; do member $number --peer-auto-tls --discovery-srv example.org.; done
show | addresses
"#;

/// Starts the DNS server on the discovery host. `addresses` maps its names to the tutorial's
/// addresses.
const NAMES: &str = r#"
in_host meeting "cd '$top'; . ./start-names"
for number in 1 2 3; do
  in_host etcd$number 'printf "nameserver 10.0.10.10\noptions timeout:1\n" > /etc/resolv.conf
    echo "hosts: files dns" > /etc/nsswitch.conf'
done
addresses() {
  sed -e 's/etcd1.example.org/192.168.202.128/' -e 's/\(etcd2\|alias\).example.org/192.168.202.129/' \
    -e 's/etcd3.example.org/192.168.202.130/' -e 's/https:/http:/'
}
"#;

fn with_names(way: &str) -> String {
    let start = format!("cat > start-names <<'START'\n{}START\n{NAMES}", name_server::start());
    way.replace("NAMES\n", &start)
}

/// Runs one discovery script and returns what it prints.
fn play(way: &str, service: &Kind, members: &Kind) -> Option<String> {
    let programs = [
        ("service", service.program("etcd")),
        ("etcd", members.program("etcd")),
        ("etcdctl", members.program("etcdctl")),
    ];
    own_network::run(&format!("{}{HOSTS}{way}", super::HOSTS_SH), &programs)
}

/// Checks the member list and the health output against the tutorial, and returns the member IDs.
fn assert_as_in_the_tutorial(printed: &str) -> BTreeSet<String> {
    let lines: Vec<&str> = printed.lines().collect();
    assert_eq!(lines.len(), 6, "{printed}");
    let mut listed = BTreeSet::new();
    let mut ids = BTreeSet::new();
    for line in &lines[..3] {
        let (id, rest) = line.split_once(", ").unwrap();
        assert!(id.len() > 10 && id.bytes().all(|byte| byte.is_ascii_hexdigit()), "{line}");
        listed.insert(rest.to_owned());
        ids.insert(id.to_owned());
    }
    for (number, health) in (1..).zip(&lines[3..]) {
        let url = format!("http://192.168.202.{}", 127 + number);
        let member = format!("started, etcd{number}, {url}:2380, {url}:2379, false");
        assert!(listed.contains(&member), "{member} is not in\n{printed}");
        let took = health.strip_prefix(&format!(
            "{url}:2379 is healthy: successfully committed proposal: took = "
        ));
        let number = took
            .and_then(|took| took.strip_suffix('s'))
            .map(|took| took.trim_end_matches(['m', 'µ']));
        assert!(number.is_some_and(|number| number.parse::<f64>().is_ok()), "{health}");
    }
    ids
}

#[test]
fn members_meet_at_the_public_service() {
    let Some(printed) = play(PUBLIC_SERVICE, &Kind::Ours, &Kind::Ours) else { return };
    assert_as_in_the_tutorial(&printed);
}

/// The ids follow from the tutorial's addresses and its token.
#[test]
fn members_meet_at_an_etcd_of_ones_own() {
    let Some(printed) = play(OWN_ETCD, &Kind::Ours, &Kind::Ours) else { return };
    let ids = assert_as_in_the_tutorial(&printed);
    let Some(dir) = reference::optional() else { return };
    let real = Kind::Reference(dir);
    for (service, members) in [(&real, &Kind::Ours), (&Kind::Ours, &real), (&real, &real)] {
        let printed = play(OWN_ETCD, service, members).unwrap();
        assert_eq!(assert_as_in_the_tutorial(&printed), ids, "{service:?} {members:?}");
    }
}

#[test]
fn members_are_found_by_their_records() {
    let way = with_names(SRV_RECORDS);
    let Some(printed) = play(&way, &Kind::Ours, &Kind::Ours) else { return };
    let lists = |printed: &str| assert_as_in_the_tutorial(printed.strip_suffix("OK\n").unwrap());
    let ids = lists(&printed);
    let Some(dir) = reference::optional() else { return };
    let real = Kind::Reference(dir);
    assert_eq!(lists(&play(&way, &real, &real).unwrap()), ids);
}

#[test]
fn members_are_found_by_records_that_are_tangled_and_late() {
    let Some(printed) = play(&with_names(TANGLED_RECORDS), &Kind::Ours, &Kind::Ours) else {
        return;
    };
    assert_as_in_the_tutorial(&printed);
}

/// Runs in a network namespace with no route out, where the name fails as it now does everywhere.
#[test]
fn the_address_that_is_gone_says_what_to_run_instead() {
    let script = "! timeout 60 ./etcd --discovery https://discovery.etcd.io/3e86b59982e49066c5d813af1c2e2579cbf573de \
                  > log 2>&1; cat log";
    let programs = [("etcd", Kind::Ours.program("etcd"))];
    let Some(printed) = own_network::run(script, &programs) else { return };
    assert!(printed.contains("discovery.etcd.io was shut down"), "{printed}");
    assert!(printed.contains("etcd discovery serve"), "{printed}");
}
