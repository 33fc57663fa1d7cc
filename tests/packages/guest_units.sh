# Part of guest.sh: the units around the member, and the sandbox that the generator adds.
# shellcheck shell=bash

as_etcd() { setpriv --reuid=etcd --regid=etcd --init-groups "$@"; }
as_the_member() { nsenter --target "$(shows MainPID)" --mount setpriv --reuid=etcd --regid=etcd --init-groups "$@"; }
issuer_pid() { systemctl show --value --property MainPID etcd-issuer; }

issuer_runs() {
  unit_is etcd-pki Result success
  # Restarted twice in an upgrade, it may still be on its way.
  eventually unit_is etcd-issuer ActiveState active
  [ "$(stat -c '%U %G' "/proc/$(issuer_pid)")" = "etcd-issuer etcd-issuer" ]
  ok "the issuer is active, as its own user"
}

# Also a restart that systemd makes by itself has to renew expired certificates first.
set_up_between_stop_and_start() {
  local stopped began ended started
  stopped=$(shows ActiveExitTimestampMonotonic) started=$(shows ExecMainStartTimestampMonotonic)
  began=$(systemctl show --value --property ExecMainStartTimestampMonotonic etcd-pki)
  ended=$(systemctl show --value --property ExecMainExitTimestampMonotonic etcd-pki)
  ((stopped < began && ended < started)) ||
    { echo "the setup ran from $began to $ended, and the member was down from $stopped to $started"; return 1; }
}

keeps_the_ca_from_the_member() {
  local ca=/etc/etcd/pki-issuer/ca as key name=client-$RANDOM
  issuer_runs
  [ "$(readlink /etc/etcd/pki/ca)" = ../pki-issuer/ca ]
  [ "$(stat -c '%a %U %G' /etc/etcd/pki-issuer)" = "700 etcd-issuer etcd-issuer" ]
  [ "$(stat -c '%a %U %G' /etc/etcd/pki)" = "700 etcd etcd" ]
  test -s "$ca/client-ca.key"
  for as in as_etcd as_the_member; do
    # This shows that what follows is refused for the file's sake.
    "$as" cat /etc/etcd/pki/server.key >/dev/null
    for key in "$ca"/*.key; do
      refused "$as" cat "$key"
      refused "$as" cat "/etc/etcd/pki/ca/${key##*/}"
    done
    refused "$as" etcd cert issue client intruder --pki-dir /etc/etcd/pki
    refused "$as" touch "$ca/planted"
    refused "$as" touch /etc/etcd/pki/ca/planted
    refused "$as" touch /etc/etcd/pki-issuer/planted
  done
  for key in "$ca"/*.key; do
    refused grep --recursive --fixed-strings -- "$(sed -n 2p "$key")" /etc/etcd/pki /var/lib/etcd
  done
  ok "the user etcd neither reads a key of the CA nor writes beside them, and has no copy"
  bare etcd cert issue client "$name" >/dev/null
  ETCDCTL_CERT=/etc/etcd/pki/clients/$name.crt ETCDCTL_KEY=/etc/etcd/pki/clients/$name.key etcdctl get foo >/dev/null
  bare etcd cert status >/dev/null
  diff /dev/null <(find /etc/etcd/pki-issuer -not -user etcd-issuer)
  ok "root issues a certificate that the member accepts, and leaves the issuer's files to the issuer"
}

# Root completes and renews the member's certificates at each start, and must not copy a CA key while doing so.
gives_the_member_no_key_for_a_link() {
  local pki=/etc/etcd/pki
  systemctl stop etcd
  mkdir /root/pair
  mv "$pki"/server.{crt,key} /root/pair/
  as_etcd ln -s ../pki-issuer/ca/client-ca.key "$pki/server.key"
  refused systemctl start etcd-pki
  refused as_etcd cat "$pki/server.key"
  mv /root/pair/* "$pki/"
  rmdir /root/pair
  systemctl reset-failed
  systemctl start etcd
  ok "a link to a CA key in place of the member's own is refused"
}

# Starts in quick succession are this test's, and must not count against the unit's limit.
reload_and_restart() {
  systemctl daemon-reload
  systemctl reset-failed
  systemctl restart etcd
}

# The units as CentOS 7 has them, where the generator adds nothing.
serves_without_newer_sandbox() {
  mkdir -p /etc/systemd/system-generators
  ln -s /dev/null /etc/systemd/system-generators/etcd-generator
  echo 'ETCD_AUDIT_LOG_OUTPUT=/var/log/etcd/audit.log' >>/etc/etcd/etcd.conf
  echo 'ISSUER_OPTIONS="--audit-log-output /var/log/etcd-issuer/audit.log"' >/etc/etcd/issuer.conf
  reload_and_restart
  is ProtectSystem full
  keeps_the_ca_from_the_member
  etcdctl put audited-in-the-unit yes >/dev/null
  eventually grep audited-in-the-unit /var/log/etcd/audit.log
  rm /etc/systemd/system-generators/etcd-generator /var/log/etcd-issuer/audit.log
  ok "with only what systemd 219 knows, the member serves and writes its audit log"
  reload_and_restart
  is ProtectSystem strict
  etcdctl put audited-in-the-sandbox yes >/dev/null
  eventually grep audited-in-the-sandbox /var/log/etcd/audit.log
  rm /var/log/etcd-issuer/audit.log
  systemctl reload etcd-issuer
  eventually test -e /var/log/etcd-issuer/audit.log
  ok "in the whole sandbox both write their audit logs, and the issuer opens its own again at a reload"
  sed -i '/^ETCD_AUDIT_LOG_OUTPUT=/d' /etc/etcd/etcd.conf
  rm /etc/etcd/issuer.conf
  reload_and_restart
}

yields_to_the_administrator() {
  is PrivateUsers yes
  mkdir /etc/systemd/system/etcd.service.d
  printf '[Service]\nPrivateUsers=false\n' >/etc/systemd/system/etcd.service.d/00-local.conf
  systemctl daemon-reload
  is PrivateUsers no
  is ProtectSystem strict
  rm -r /etc/systemd/system/etcd.service.d
  cp /usr/lib/systemd/system/etcd.service /etc/systemd/system/
  systemctl daemon-reload
  is DropInPaths ""
  unit_is etcd-issuer ProtectSystem strict
  rm /etc/systemd/system/etcd.service
  systemctl daemon-reload
  is PrivateUsers yes
  ok "a drop-in overrides the generator, and a whole unit in /etc is left alone"
}

issuer_restarted_after() { # PID
  [ "$(issuer_pid)" != "$1" ] && unit_is etcd-issuer ActiveState active
}

outlives_its_helpers() {
  local unit member issuer
  for unit in etcd-pki etcd-issuer; do
    mkdir "/etc/systemd/system/$unit.service.d"
    printf '[Service]\nExecStart=\nExecStart=/bin/false\n' >"/etc/systemd/system/$unit.service.d/test.conf"
  done
  reload_and_restart
  unit_is etcd-pki Result exit-code
  refused systemctl is-active etcd-issuer
  holds foo bar
  ok "the member starts although the setup and the issuer fail"
  member=$(shows MainPID)
  rm -r /etc/systemd/system/etcd-{pki,issuer}.service.d
  systemctl daemon-reload
  eventually unit_is etcd-issuer ActiveState active
  issuer_runs
  # More than the five starts in ten seconds after which systemd would give a unit up.
  for _ in 1 2 3 4 5 6; do
    issuer=$(issuer_pid)
    systemctl restart etcd-issuer
    issuer_restarted_after "$issuer"
    unit_is etcd-pki Result success
  done
  is MainPID "$member"
  ok "the issuer comes back by itself and as often as it is asked to, and the member goes on meanwhile"
}

with_drop_in() { # LINE...
  mkdir -p /etc/systemd/system/etcd.service.d
  printf '%s\n' '[Service]' "$@" >/etc/systemd/system/etcd.service.d/test.conf
  reload_and_restart
}
without_drop_in() {
  rm -r /etc/systemd/system/etcd.service.d
  reload_and_restart
}

# This is the first boot of an image whose builder has enabled etcd.service.
first_boot_enabled_nothing() {
  diff <(find /etc/systemd/system -type l -name 'etcd*' -printf '%f\n' | LC_ALL=C sort) - <<<$'etcd-foreign.service\netcd.service'
  refused systemctl is-active etcd-discovery
  ok "an image's first boot enables a foreign unit and none of ours, and keeps the one that was enabled"
}

keeps_data_out_of_private_tmp() {
  local data=Environment=ETCD_DATA_DIR=/var/tmp/data
  systemctl stop etcd
  mv /var/lib/etcd/default.etcd /var/tmp/data
  refused with_drop_in "$data"
  journal 'the data directory /var/tmp/data is in a private temporary directory of etcd.service.* BindPaths=/var/tmp/data '
  with_drop_in "$data" BindPaths=/var/tmp/data
  holds foo bar
  # The cure for CentOS 7, where the generator adds no ProtectSystem=strict.
  with_drop_in "$data" PrivateTmp=false ProtectSystem=full
  holds foo bar
  systemctl stop etcd
  mv /var/tmp/data /var/lib/etcd/default.etcd
  without_drop_in
  holds foo bar
  echo BACKUP_DIR=/tmp/backups >/etc/etcd/backup.conf
  refused systemctl start etcd-backup
  journalctl --sync
  journalctl --unit=etcd-backup --output=cat | grep 'private temporary directory of etcd-backup.service' >/dev/null
  rm /etc/etcd/backup.conf
  ok "a store or a backup in the unit's private /tmp is refused, and the cures work"
}

http_status() { # PORT PATH
  local status
  exec 3<>"/dev/tcp/127.0.0.1/$1"
  printf 'GET %s HTTP/1.0\r\nHost: localhost\r\n\r\n' "$2" >&3
  read -r _ status _ <&3
  exec 3<&-
  echo "$status"
}

serves_metrics_in_plaintext() {
  with_drop_in Environment=ETCD_LISTEN_METRICS_URLS=http://127.0.0.1:2381
  [ "$(http_status 2381 /metrics)" = 200 ]
  holds foo bar
  refused env -u ETCDCTL_CERT -u ETCDCTL_KEY etcdctl get foo
  without_drop_in
  ok "a plaintext metrics port on loopback starts, and clients still need their certificates"
}

# A cluster without TLS, as in etcd's tutorial.
outlives_the_watchdog_as_a_proxy() {
  local pid peer=http://127.0.0.1:22380
  systemd-run --quiet --collect --unit=behind --service-type=notify etcd --name behind --data-dir /root/behind \
    --{listen,advertise}-client-urls=http://127.0.0.1:22379 --{listen,initial-advertise}-peer-urls=$peer
  cp /etc/etcd/etcd.conf /root/etcd.conf
  printf '%s\n' ETCD_{PROXY=on,DATA_DIR=/var/lib/etcd/proxy,INITIAL_CLUSTER=behind=$peer,REQUIRE_TLS=false,PKI_DIR=} \
    ETCD_{LISTEN,ADVERTISE}_CLIENT_URLS=http://127.0.0.1:2379 >>/etc/etcd/etcd.conf
  with_drop_in WatchdogSec=2
  pid=$(shows MainPID)
  is StatusText 'serving as a proxy'
  plain put through proxy >/dev/null
  # Nothing is to happen, for two of the watchdog's periods.
  sleep 4
  is MainPID "$pid"
  is ActiveState active
  mv /root/etcd.conf /etc/etcd/etcd.conf
  without_drop_in
  systemctl stop behind
  rm -r /root/behind /var/lib/etcd/proxy
  ok "proxy mode serves under the unit, and the watchdog leaves it running"
}
