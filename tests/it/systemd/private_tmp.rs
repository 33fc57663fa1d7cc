//! Files in a service's private `/tmp`. A mount namespace stands in for systemd, and `srv` for `/tmp`.

use crate::support::own_network;
use crate::support::server::Kind;

const HELPERS: &str = r#"
mkdir srv bound
in_unit() {
  private=systemd-private-0123abcd-$1-AbC123/tmp; shift
  mkdir -p $private/bound
  exec unshare --mount sh -euc 'mount --bind $0 srv; mount --bind bound srv/bound; exec "$@"' $private "$@"
}
refuses() {
  if (in_unit "$@") > refusal 2>&1; then echo "not refused: $*"; fi
  sed -n "s|$PWD/||g; s/.*\(the [a-zA-Z]* [^\"]*\) is in a private temporary directory of $1 .*/\1/p" refusal
}
serves() {
  : > etcd.log; ("$@") > etcd.log 2>&1 &
  until grep -q 'ready to serve client requests' etcd.log; do
    kill -0 $! 2>/dev/null || { cat etcd.log >&2; exit 1; }; sleep 0.05; done
  ./etcdctl put foo bar; kill $!; wait $! || true
}
"#;

fn play(script: &str) -> Option<String> {
    let programs = ["etcd", "etcdctl"].map(|name| (name, Kind::Ours.program(name)));
    own_network::run(&format!("{HELPERS}{script}"), &programs)
}

#[test]
fn nothing_that_must_outlive_a_stop_is_written_there() {
    let script = r#"
etcd='timeout 20 ./etcd'
ln -s srv/missing link
mkdir -p -m 700 linked; ln -s ../srv/member linked/member
refuses etcd.service $etcd --data-dir srv/new/data
refuses etcd.service $etcd --data-dir link/data
refuses etcd.service $etcd --data-dir linked
refuses etcd.service $etcd --wal-dir srv/wal
refuses etcd.service $etcd --member-file srv/member.json
refuses etcd.service $etcd --audit-log-output srv/audit.log
refuses etcd.service env ETCD_REQUIRE_TLS=true ETCD_PKI_DIR=$PWD/srv/pki $etcd cert init --if-needed
refuses etcd.service $etcd --pki-dir srv/pki
refuses etcd-discovery.service $etcd discovery serve --data-dir srv/discovery
refuses store.service timeout 20 sh -c 'SYSTEMD_EXEC_PID=$$ exec ./etcd --data-dir srv/own'
./etcd cert init --pki-dir pki > /dev/null
refuses etcd-issuer.service $etcd cert serve --pki-dir pki --audit-log-output srv/issuer.log
refuses etcd-backup.service env BACKUP_DIR=srv/backups timeout 20 ./etcdctl snapshot backup usual --service
refuses etcd-archive.service timeout 20 ./etcdctl archive run --archive srv/archive
find systemd-private-* -type f
"#;
    let Some(printed) = play(script) else { return };
    let expected = "\
        the data directory srv/new/data\n\
        the data directory link/data, which leads to srv/missing/data,\n\
        the symbolic link linked/member, which leads to srv/member,\n\
        the WAL directory srv/wal\n\
        the member file srv/member.json\n\
        the audit log srv/audit.log\n\
        the certificate directory srv/pki\n\
        the certificate directory srv/pki\n\
        the data directory srv/discovery\n\
        the data directory srv/own\n\
        the audit log srv/issuer.log\n\
        the backup directory srv/backups\n\
        the archive srv/archive\n";
    assert_eq!(printed, expected);
}

#[test]
fn a_bound_directory_serves_and_so_does_a_test_that_another_service_starts() {
    let script = "
serves in_unit etcd.service ./etcd --data-dir srv/bound/data
serves in_unit ci-agent.service env SYSTEMD_EXEC_PID=1 ./etcd --data-dir srv/data
";
    let Some(printed) = play(script) else { return };
    assert_eq!(printed, "OK\nOK\n");
}
