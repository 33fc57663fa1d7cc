//! `etcd init`, `etcd join` and the first start of our unit, on a machine that has a member already.

use crate::support::server::Kind;
use crate::support::{own_network, reference};

/// A machine with the package's unit and its own `/etc`, `/var/lib` and `/proc`.
const MACHINE: &str = r#"
mount -t proc proc /proc
mkdir copy; cp /etc/hosts /etc/passwd /etc/group /etc/nsswitch.conf copy/ 2>/dev/null || true
mount -t tmpfs none /etc; cp copy/* /etc/; mount -t tmpfs none /var/lib
mkdir -p /etc/etcd /etc/default /etc/systemd/system /var/lib/etcd units
touch /etc/etcd/etcd.conf
umask 077
top=$PWD
export PATH=$top:$PATH SYSTEMD_UNIT_PATH=/etc/systemd/system:$top/units
export ETCDCTL_DIAL_TIMEOUT=1m ETCDCTL_COMMAND_TIMEOUT=1m
cat > units/etcd.service <<'TEXT'
OUR_UNIT
TEXT
etcd cert init --pki-dir other > /dev/null
token=$(etcd cert token create --pki-dir other --role member --name db2 \
  --issuer https://127.0.0.1:2382 | grep -o 'etcd1\.[A-Za-z0-9_-]*' | head -n 1)

serve() { : > $top/log; "$@" > $top/log 2>&1 &
  until grep -q 'ready to serve client requests' $top/log; do
    kill -0 $! || { cat $top/log >&2; exit 1; }; sleep 0.05; done; }
stop() { kill $!; wait $! || true; }
service() { cd /var/lib/etcd
  export ETCD_PKI_DIR=/etc/etcd/pki ETCD_MEMBER_FILE=/etc/etcd/pki/member.json
  etcd cert init --if-needed; exec etcd "$@"; }
says() { grep -qF -- "$1" $top/said || { echo "no '$1' in:"; cat $top/said; exit 1; } >&2; }
refuses() { # TEXT COMMAND...
  text=$1; shift
  find /etc /var/lib -maxdepth 2 > before
  if "$@" > said 2>&1; then echo "not refused: $*" >&2; exit 1; fi
  says "$text"
  find /etc /var/lib -maxdepth 2 | diff before - >&2
}
all_refuse() { # TEXT
  for words in init 'init --name db1 --address 127.0.0.1' 'init --now' 'init --force --now' \
    'cert init --config-out /etc/etcd/etcd.conf.yml' "join $token --now" 'join --if-needed' \
    "cert join $token --force" "join $token --dry-run" "rejoin $token"; do
    refuses "$1" etcd $words
  done
}
"#;

fn play(script: &str, go_etcd: Option<std::path::PathBuf>) {
    let machine = MACHINE.replace("OUR_UNIT", include_str!("../../../systemd/etcd.service"));
    let ours = ["etcd", "etcdctl"].map(|name| (name, Kind::Ours.program(name)));
    let programs: Vec<_> = ours.into_iter().chain(go_etcd.map(|it| ("go-etcd", it))).collect();
    own_network::run(&format!("{machine}{script}"), &programs);
}

#[test]
fn a_member_is_found_as_a_process_under_any_unit_and_by_its_data() {
    let script = r#"
serve etcd --data-dir $top/data
etcdctl put k v
all_refuse "runs as process $! with the data in $top/data"

echo "ETCD_DATA_DIR=$top/data" > /etc/default/etcd3
printf '[Service]\nEnvironmentFile=/etc/default/%%p\nExecStart=/opt/etcd\n' > units/etcd3.service
refuses "etcd3.service starts with the data in $top/data" etcd init --now --data-dir /var/lib/etcd/new
stop
all_refuse "etcd3.service starts with the data in $top/data"
says 'systemctl disable --now etcd3.service'

rm units/etcd3.service
printf '[Service]\nExecStart=/opt/start-etcd\n' > /etc/systemd/system/etcd.service
all_refuse 'etcd.service runs another program'
printf '[Service]\nExecStart=/usr/bin/etcd --data-dir %s\n' $top/data > /etc/systemd/system/etcd.service
all_refuse "etcd.service starts with the data in $top/data"

rm /etc/systemd/system/etcd.service
mv data /var/lib/etcd/default
all_refuse 'whose data is in /var/lib/etcd/default'
refuses '`etcd cert init`' etcd init
says '`--data-dir /var/lib/etcd/new1`'
says 'with its previous unit, or with all of its previous settings'
etcd cert init
(serve service) > said 2>&1 && exit 1
says '/var/lib/etcd/default holds the data of a member'
test ! -e /var/lib/etcd/default.etcd/member

etcd config set data-dir=/var/lib/etcd/default
serve eval 'set -a; . /etc/etcd/etcd.conf; service'
test "$(etcdctl get k --print-value-only)" = v
"#;
    play(script, None);
}

#[test]
fn other_servers_and_a_member_of_our_own_are_no_obstacle() {
    let script = r#"
cd /var/lib/etcd
serve etcd discovery serve
serve etcd --data-dir $top/test --listen-client-urls http://localhost:3379 \
  --advertise-client-urls http://localhost:3379 --listen-peer-urls http://localhost:3380
mkdir -p old/proxy old/member; echo '{"PeerURLs":[]}' > old/proxy/cluster
cd $top
etcd init --dry-run
serve service
etcdctl put k v
mkdir -p /var/lib/etcd/default/member/snap; echo keys > /var/lib/etcd/default/member/snap/db
etcd init --name db1 --address 127.0.0.1
etcd init --name db1 --address 127.0.0.1
stop

rm -r /etc/etcd/* /var/lib/etcd/default.etcd
refuses 'whose data is in /var/lib/etcd/default' etcd init --name db1 --address 127.0.0.1
etcd init --pki-dir apart --config-file apart.yml
etcd init --name db1 --address 127.0.0.1 --data-dir /var/lib/etcd/new1
etcd init --name db1 --address 127.0.0.1
serve service
"#;
    play(script, None);
}

#[test]
#[ignore = "needs real etcd"]
fn no_empty_store_starts_beside_a_converted_one() {
    let script = r#"
mkdir go; mv go-etcd go/etcd
serve go/etcd --data-dir $top/data --wal-dir $top/wal
refuses 'It is a member of the Go etcd' etcd init
stop
rm -r data wal

printf '[Service]\nEnvironment=ETCD_DATA_DIR=/var/lib/etcd/db2\nExecStart=/usr/bin/etcd $DAEMON_ARGS\n' \
  > /etc/systemd/system/etcd.service
ln -s etcd.service /etc/systemd/system/etcd2.service
serve go/etcd --data-dir /var/lib/etcd/db2
etcdctl put k v
all_refuse 'etcd.service starts with the data in /var/lib/etcd/db2'
says 'It is a member of the Go etcd'
stop
serve etcd --data-dir /var/lib/etcd/db2
all_refuse 'etcd.service starts with the data in /var/lib/etcd/db2'
stop
rm /etc/systemd/system/*
all_refuse 'whose data is in /var/lib/etcd/db2'

cd /var/lib/etcd
(serve etcd) > $top/said 2>&1 && exit 1
says '/var/lib/etcd/db2 holds the data of a member'
says ETCD_DATA_DIR=/var/lib/etcd/db2
test ! -e default.etcd/member
serve etcd discovery serve
serve env ETCD_DATA_DIR=/var/lib/etcd/db2 etcd
test "$(etcdctl get k --print-value-only)" = v
"#;
    play(script, Some(reference::folder().join("etcd")));
}
