//! Machines that start from one template, with a discovery URL that ends in `/size/N/NAME`.

use crate::support::own_network;
use crate::support::server::Kind;

const SCRIPT: &str = r#"
host service 10.244.0.9
echo 'etcd discovery serve --data-dir discovery' > block
block service "$top/block"
for number in 1 2 3; do
  address=10.244.0.$number
  host "m$number" "$address"
  echo "etcd --name m$number --discovery http://10.244.0.9:8087/size/3/shop \
    --listen-peer-urls http://$address:2380 --initial-advertise-peer-urls http://$address:2380 \
    --listen-client-urls http://0.0.0.0:2379 --advertise-client-urls http://$address:2379" > block
  block "m$number" "$top/block"
done
echo started > block
for number in 1 2 3; do block "m$number" "$top/block"; done
echo 'command etcdctl member list' > block
block m1 "$top/block"
"#;

#[test]
fn as_many_machines_as_the_url_says_are_one_cluster() {
    let programs = ["etcd", "etcdctl"].map(|name| (name, Kind::Ours.program(name)));
    let script = [super::HOSTS_SH, SCRIPT].concat();
    let Some(printed) = own_network::run(&script, &programs) else { return };
    assert_eq!(printed.lines().count(), 3, "{printed}");
    for number in 1..=3 {
        let url = format!("http://10.244.0.{number}");
        let member = format!("started, m{number}, {url}:2380, {url}:2379, false");
        assert!(printed.contains(&member), "{member} is not in\n{printed}");
    }
}
