//! `etcd recover` for a member that has only flags, when its machine is at fault and not its store.

use crate::support::own_network;
use crate::support::server::Kind;

const SCRIPT: &str = r#"
mount -t proc proc /proc
export ETCDCTL_DIAL_TIMEOUT=1m ETCDCTL_COMMAND_TIMEOUT=1m
mkdir disk; mount -t tmpfs -o size=400m disk disk
./etcdutl encryption keygen master.key >&2
flags='--name a --data-dir disk/a --initial-advertise-peer-urls http://localhost:2380'
key='--encryption-key master.key'
./etcd $flags $key &
./etcdctl put k kept >&2
./etcdctl member add b --peer-urls=http://127.0.0.1:2390 >&2
kill -9 $!; wait

./etcd recover $flags --yes 2>&1 || echo "exit $?"

size=$(($(df -B1 --output=used disk | tail -n 1) + 10000000))
mount -t tmpfs -o remount,size=$size --options-mode ignore disk disk
./etcd recover $flags $key --yes 2> refusal || echo "exit $?"
cat refusal
more=$(sed -n 's/.*Free \([0-9]*\) MB.*/\1/p' refusal)
test "$more" -le 90 && echo 'the number is modest'
mount -t tmpfs -o remount,size=$((size + more * 1000000)) --options-mode ignore disk disk

printf 'name: a\ndata-dir: disk/a\nencryption-key: credential:master\n' > credential.yml
./etcd recover --config-file credential.yml $key --dry-run >&2
./etcd recover $flags $key --yes >&2
./etcd $flags $key &
./etcdctl get k
./etcdctl put k new
"#;

#[test]
fn an_intact_store_is_never_called_unreadable_and_the_advised_space_suffices() {
    let programs = ["etcd", "etcdctl", "etcdutl"].map(|name| (name, Kind::Ours.program(name)));
    let Some(printed) = own_network::run(SCRIPT, &programs) else { return };
    for text in ["no key is given", "no damage was found", "has 10 MB free", "k\nkept\nOK\n"] {
        assert!(printed.contains(text), "no {text:?} in {printed}");
    }
    assert!(printed.contains("the number is modest"), "{printed}");
    assert_eq!(printed.matches("exit 1\n").count(), 2, "{printed}");
    assert!(!printed.contains("cannot be read") && !printed.contains("--skip-wal"), "{printed}");
}
