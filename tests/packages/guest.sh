#!/bin/bash
# Runs as root in the booted container: guest.sh PART. It leaves /guest/passed if all is as it should be.
set -euo pipefail
ended() {
  [ "$1" != 0 ] || return 0
  echo "FAILED after the last line that says ok, at: $2"
  journalctl --sync
  systemctl status --no-pager --full --lines=0 etcd || true
  journalctl --no-pager --lines=25 --output=cat --unit=etcd --unit=etcd-archive --unit=etcd-backup
  journalctl --no-pager --lines=25 --output=cat --unit=etcd-pki --unit=etcd-issuer --unit=etcd-renew
}
trap 'ended $? "$BASH_COMMAND"' EXIT

export HOME=/root DEBIAN_FRONTEND=noninteractive
export ETCDCTL_ENDPOINTS=https://localhost:2379 ETCDCTL_CACERT=/etc/etcd/pki/ca.crt
export ETCDCTL_CERT=/etc/etcd/pki/clients/admin.crt ETCDCTL_KEY=/etc/etcd/pki/clients/admin.key

ok() { echo "ok: $*"; }
# For what the part of the other package format does in every run.
repeated() { [ "$LIFE" != whole ] || "$@"; }
shows() { systemctl show --value --property "$1" etcd; }
unit_is() { # UNIT PROPERTY VALUE
  local value
  value=$(systemctl show --value --property "$2" "$1")
  [ "$value" = "$3" ] || { echo "$2 of $1 is '$value', not '$3'"; return 1; }
}
is() { unit_is etcd "$@"; } # PROPERTY VALUE
journal() { # PATTERN
  journalctl --sync
  # With --quiet, grep would end at the first match, and the pipeline fail by SIGPIPE if more were to come.
  journalctl --unit=etcd --output=cat | grep -- "$1" >/dev/null || { echo "the journal of etcd has no '$1'"; return 1; }
}
# A plain ! would not end the script.
refused() { # COMMAND...
  if "$@" >/dev/null 2>&1; then echo "this was not to succeed: $*"; return 1; fi
}
. /guest/waiting.sh
eventually() { # COMMAND...
  poll 60 600 0.1 /dev/null "$@" || { echo "never became true: $*"; return 1; }
}
# As root's shell would, with nothing in the environment.
bare() { env -u ETCDCTL_ENDPOINTS -u ETCDCTL_CACERT -u ETCDCTL_CERT -u ETCDCTL_KEY "$@"; }
holds() { [ "$(etcdctl get --print-value-only "$1")" = "$2" ] || { echo "$1 does not hold $2"; return 1; }; }
restarted_after() { # PID
  [ "$(shows MainPID)" != "$1" ] && is ActiveState active
}

starts() {
  refused systemctl is-enabled etcd
  refused systemctl is-active etcd
  refused systemctl is-active etcd-backup.timer
  ok "installing enabled and started nothing"
  bash -e /guest/blocks/start
  is ActiveState active
  is User etcd
  [ "$(stat -c %U "/proc/$(shows MainPID)")" = etcd ]
  [ "$(stat -c '%a %U %G' /var/lib/etcd)" = "700 etcd etcd" ]
  ok "systemctl enable --now: active, as user etcd"
  [ "$(bash /guest/play.sh /guest/blocks/use)" = OK ]
  holds foo bar
  refused env -u ETCDCTL_CERT -u ETCDCTL_KEY etcdctl get foo
  ok "etcdctl puts and gets with its certificate, and not without"
  [[ $(systemctl status --no-pager --lines=0 etcd) == \
    *'Status: "serving as leader in term '*'; revision '*'; 1 member; '*'.crt expires in '*' days"'* ]] || { shows StatusText; return 1; }
  ok "systemctl status says: $(shows StatusText)"
  journal 'etcdctl --endpoints https://localhost:2379 put foo bar'
  journal 'etcd cert issue client NAME'
  journal 'etcd cert status'
  [ -z "$(journalctl --unit=etcd --priority=warning --output=cat --grep='hardened the process')" ]
  ok "the journal has the next commands, and priorities"
  [ "$(sed -n 's/^Seccomp:\t//p' "/proc/$(shows MainPID)/status")" = 2 ]
  ok "the unit's walls stand"
  [ "$(cat "/proc/$(shows MainPID)/comm")" = etcd ]
  [ "$(grep -czE '^ETCD_(PEER_)?((CERT|KEY|TRUSTED_CA)_FILE=/etc/etcd/pki/.+|CLIENT_CERT_AUTH=true)$' \
    "/proc/$(shows MainPID)/environ")" = 8 ]
  ok "its environment has the TLS settings that kube-bench checks"
  [[ $(shows SystemCallFilter) == '~'*' reboot '* && "$(shows SystemCallFilter) " != *' quotactl '* ]]
  is PrivateDevices no
  ok "they leave it what reading disk quotas needs"
  [[ $(etcd config show 2>/dev/null | grep '^require-tls ') == *' true '*ETCD_REQUIRE_TLS*/etcd.service:* ]]
  ok "etcd config show has the settings of the service"
  keeps_the_ca_from_the_member
  systemctl is-active --quiet etcd-renew.timer
  systemctl start etcd-renew.service
  [ "$(systemctl show --value --property Result etcd-renew.service)" = success ]
  ok "certificates are looked at every day, and renewal runs behind its walls"
  backs_up_by_default
  refused systemctl is-active etcd-discovery
  systemctl start etcd-discovery
  exec 3<>/dev/tcp/localhost/8087
  printf 'GET /new?size=3 HTTP/1.0\r\nHost: localhost:8087\r\n\r\n' >&3
  [[ $(cat <&3) =~ http://localhost:8087/[0-9a-f]{32}$ ]]
  systemctl stop etcd-discovery
  ok "the discovery service gives out URLs beside the member"
}

archives() {
  refused systemctl is-active etcd-archive
  echo "ETCDCTL_ENCRYPT_TO=$(etcdctl archive keygen /root/archive.key)" >/etc/etcd/archive.conf
  systemctl start etcd-archive
  eventually archive_is_restorable
  etcdctl put archived yes >/dev/null
  eventually restores_archived_key
  etcdctl archive configure --archive /var/lib/etcd-archive --keep-for 30d >/dev/null
  etcdctl archive snapshot --archive /var/lib/etcd-archive >/dev/null
  systemctl stop etcd-archive
  [ "$(systemctl show --value --property Result etcd-archive)" = success ]
  [ "$(find /var/lib/etcd-archive -printf '%y %m %u\n' | sort -u | xargs)" = 'd 700 etcd f 600 etcd' ]
  refused etcdctl archive verify --archive /var/lib/etcd-archive
  etcdctl archive verify --archive /var/lib/etcd-archive --identity /root/archive.key >/dev/null
  rm -r /etc/etcd/archive.conf /root/archive.key /root/restored
  ok "the archive is written in its sandbox, encrypted as archive.conf says, and restored from"
}
archive_is_restorable() {
  journalctl --unit=etcd-archive --output=cat | grep '^Restorable from revision'
}
restores_archived_key() {
  local revision
  revision=$(etcdctl get archived --write-out=fields | sed -n 's/^"ModRevision" : //p')
  etcdctl archive restore --archive /var/lib/etcd-archive --identity /root/archive.key --to-revision "$revision" \
    --data-dir /root/restored
}

# What the scriptlet made is what sysusers makes at boot, where the system is made anew each time; and the
# units make the directories of data and logs.
made_anew() {
  rmdir /var/lib/etcd /var/log/etcd /var/log/etcd-issuer
  userdel etcd
  userdel etcd-issuer
  systemd-sysusers etcd.conf
  [ "$(getent passwd etcd | cut -d: -f6,7)" = /var/lib/etcd:/usr/sbin/nologin ]
  [ "$(getent passwd etcd-issuer | cut -d: -f6,7)" = /:/usr/sbin/nologin ]
  chown etcd:etcd /etc/etcd/pki
  chown etcd-issuer:etcd-issuer /etc/etcd/pki-issuer
  ok "sysusers makes the users too"
}

# A machine whose names lead nowhere says so, and serves once that is mended.
unresolved() {
  mv /etc/hosts /etc/hosts.away
  echo "192.0.2.1 elsewhere" >/etc/hosts
  refused systemctl start etcd
  systemctl stop etcd
  [ "$(systemctl show --value --property ActiveState etcd-backup)" != activating ]
  journal "listen tcp localhost:23[78][09]: lookup failed: .*; use an IP address or fix the name's resolution"
  [ -n "$(journalctl --unit=etcd --priority=err --output=cat --grep='failed to start etcd')" ]
  refused journal '^<[0-9]>'
  mv /etc/hosts.away /etc/hosts
  ok "the journal says why a first start without localhost fails"
}

# The first word for what the last start had of the kernel: "writes" only where it must, or "none".
landlock() { # UNIT
  journalctl --sync
  journalctl --unit="$1" --output=cat | sed -n 's/.*"landlock":"\([a-z]*\).*/\1/p' | tail -n 1
}

plain() {
  env -u ETCDCTL_CACERT -u ETCDCTL_CERT -u ETCDCTL_KEY ETCDCTL_ENDPOINTS=http://127.0.0.1:2379 etcdctl --dial-timeout=20s "$@"
}

# etcd's tutorial, step by step: the archive in /opt, and a unit with neither user nor arguments.
tutorial() {
  local folder
  systemctl stop etcd
  refused systemctl is-active etcd-renew.timer
  eventually unit_is etcd-issuer ActiveState inactive
  tar -C /opt -xzf /srv/etcd/etcd-v*-linux-amd64.tar.gz
  folder=$(echo /opt/etcd-v*)
  cat >/usr/lib/systemd/system/tutorial.service <<UNIT
[Unit]
Description=etcd
After=network.target network-online.target
Wants=network-online.target

[Service]
Type=notify
ExecStart=$folder/etcd
Restart=on-failure
RestartSec=5
LimitNOFILE=65536

[Install]
WantedBy=multi-user.target
UNIT
  systemctl daemon-reload
  systemctl start tutorial
  systemctl --quiet enable tutorial
  systemctl --quiet is-active tutorial
  # There is no package on that machine.
  mv /etc/etcd /etc/etcd.away
  [ "$(bare "$folder/etcdctl" --endpoints=localhost:2379 put foo bar)" = OK ]
  [ "$(bare "$folder/etcdctl" get foo | xargs)" = "foo bar" ]
  mv /etc/etcd.away /etc/etcd
  [ "$(landlock tutorial)" = "$(landlock etcd)" ] || { landlock tutorial; landlock etcd; return 1; }
  ok "within the unit's walls the process builds its own as it does without ($(landlock etcd))"
  systemctl stop tutorial
  [ "$(systemctl show --value --property Result tutorial)" = success ]
  systemctl --quiet disable tutorial
  ok "the tutorial's unit serves in plaintext, as ever"
  printf '[Socket]\nListenStream=127.0.0.1:2379\nFileDescriptorName=client\n' >/etc/systemd/system/tutorial.socket
  systemctl daemon-reload
  # A backup would be the first client.
  systemctl stop etcd-backup.timer etcd-backup
  systemctl start tutorial.socket
  refused systemctl is-active tutorial
  [ "$(plain get --print-value-only foo)" = bar ]
  # The response may overtake the notification.
  eventually unit_is tutorial ActiveState active
  systemctl stop tutorial.socket tutorial
  ok "a socket starts it, and the client that came first is answered"
  # While this member has data, the package's unit creates no store.
  rm -r /default.etcd
}

# One of three, and nobody else there: more time than the unit gives, as long as it says what it waits for.
waits() {
  cat >/etc/systemd/system/lonely.service <<'UNIT'
[Service]
Type=notify
TimeoutStartSec=6
ExecStart=/usr/bin/etcd --name a --data-dir /var/tmp/lonely --initial-advertise-peer-urls http://localhost:2380 \
  --initial-cluster a=http://localhost:2380,b=http://localhost:22380,c=http://localhost:32380
UNIT
  systemctl daemon-reload
  systemctl start --no-block lonely
  eventually tells lonely '*Status: "waiting for quorum: 1 of 3 members reachable, 2 needed"*'
  sleep 9
  tells lonely '*Active: activating (start)*Status: "waiting for quorum: *'
  systemctl stop lonely
  [ "$(systemctl show --value --property Result lonely)" = success ]
  ok "a member that waits for the others says so, and is given the time"
}
tells() { # UNIT PATTERN
  # Its code tells that a unit is not active.
  [[ $(systemctl status --no-pager --lines=0 "$1" || true) == $2 ]]
}

# An upgrade does not wait for ever for members that are missing.
upgrades_alone() {
  local cluster=default=https://localhost:2380,b=https://localhost:22380,c=https://localhost:32380
  mkdir -p /etc/systemd/system/etcd.service.d
  # With the record of its membership, this machine would refuse a second, empty store.
  printf '[Service]\nEnvironment=ETCD_MEMBER_FILE= ETCD_DATA_DIR=/var/lib/etcd/alone ETCD_INITIAL_CLUSTER=%s\n' "$cluster" \
    >/etc/systemd/system/etcd.service.d/test.conf
  systemctl daemon-reload
  systemctl start --no-block etcd
  eventually tells etcd '*Status: "waiting for quorum: *'
  timeout 60 sh /guest/POSTUN 1
  systemctl stop etcd
  rm -r /etc/systemd/system/etcd.service.d /var/lib/etcd/alone
  systemctl daemon-reload
  ok "an upgrade does not wait for a quorum for long"
}

# What rpm runs, as it runs it: 1 is for an upgrade, 0 for a removal.
scriptlets() {
  local pid
  systemctl start etcd
  pid=$(shows MainPID)
  sh /guest/POSTUN 1
  eventually restarted_after "$pid"
  systemctl stop etcd
  sh /guest/POSTUN 1
  is ActiveState inactive
  systemctl start etcd
  pid=$(shows MainPID)
  sh /guest/POSTIN 2
  sh /guest/PREUN 1
  is MainPID "$pid"
  systemctl --quiet is-enabled etcd
  systemctl --quiet enable etcd-archive etcd-{renew,backup,applications}.timer
  sh /guest/PREUN 0
  systemctl --quiet is-enabled etcd-archive
  timers_are enabled
  refused systemctl is-enabled etcd-renew.timer
  is ActiveState inactive
  unit_is etcd-issuer ActiveState inactive
  is Result success
  refused systemctl is-enabled etcd
  sh /guest/POSTUN 0
  [ -e /var/lib/etcd/default.etcd ] && [ -e /etc/etcd/pki/server.key ]
  ok "the rpm's scriptlets restart what runs, and stop and disable what goes"
}

survives() {
  local pid
  pid=$(shows MainPID)
  refused journal 'reloading certificates'
  systemctl reload etcd
  is MainPID "$pid"
  # The daemon says that it reloads, and then that it has.
  eventually journal 'reloading certificates, log level and log files'
  eventually is ActiveState active
  ok "reloaded in place"
  kill -KILL "$pid"
  eventually restarted_after "$pid"
  holds foo bar
  set_up_between_stop_and_start
  ok "restarted after kill -9, with its data, and with the certificates looked at first"
  # Shorter times than the unit's, for a test; a stopped process cannot obey the watchdog's signal.
  mkdir -p /etc/systemd/system/etcd.service.d
  printf '[Service]\nWatchdogSec=2\nTimeoutAbortSec=1\nRestartSec=1\n' >/etc/systemd/system/etcd.service.d/test.conf
  systemctl daemon-reload
  systemctl restart etcd
  pid=$(shows MainPID)
  kill -STOP "$pid"
  eventually restarted_after "$pid"
  holds foo bar
  rm -r /etc/systemd/system/etcd.service.d
  systemctl daemon-reload
  ok "restarted by the watchdog when stuck"
  systemctl stop etcd
  is ActiveState inactive
  is Result success
  systemctl start etcd
  holds foo bar
  ok "stopped cleanly, and started again with its data"
}

# README's commands; the repository lies where they say, or somewhere else.
apt_install() { # FOLDER
  sed "s|/srv/etcd|$1|g" /guest/blocks/apt-install | bash -e >/dev/null
}

upgrades() {
  local pid before
  echo 'ETCD_LOG_LEVEL="warn"' >>/etc/etcd/etcd.conf
  before=$(cksum /etc/etcd/etcd.conf /etc/etcd/pki/*.crt)
  pid=$(shows MainPID)
  apt_install /srv/next
  [[ $(dpkg-query -W -f '${Version}' etcd) == *-2 ]]
  eventually restarted_after "$pid"
  holds foo bar
  [ "$before" = "$(cksum /etc/etcd/etcd.conf /etc/etcd/pki/*.crt)" ]
  ok "upgraded: restarted, with data, certificates and the edited configuration"
  systemctl stop etcd
  apt-get -qq install --reinstall etcd >/dev/null
  is ActiveState inactive
  systemctl start etcd
  ok "a service that was stopped stays so through an upgrade"
}

back() {
  eventually is ActiveState active
  systemctl --quiet is-enabled etcd
  holds foo bar
  ok "after a reboot it is enabled, active and has its data"
}

leaves() {
  local pid
  pid=$(shows MainPID)
  systemctl --quiet enable --now etcd-archive etcd-{renew,backup,applications}.timer
  test -L /etc/systemd/system/timers.target.wants/etcd-renew.timer
  apt-get -qq remove etcd >/dev/null
  refused systemctl is-active etcd-archive
  refused systemctl is-active etcd-issuer
  test -L /etc/systemd/system/multi-user.target.wants/etcd-archive.service
  refused test -L /etc/systemd/system/timers.target.wants/etcd-renew.timer
  refused test -e /usr/bin/etcd
  refused test -e "/proc/$pid"
  refused systemctl is-active etcd-renew.timer
  grep -q warn /etc/etcd/etcd.conf
  ok "removed: stopped, the configuration stays"
  apt-get -qq install etcd >/dev/null
  grep -q warn /etc/etcd/etcd.conf
  systemctl --quiet is-enabled etcd
  is ActiveState inactive
  timers_are enabled
  ok "installed again: as it was before, and not started"
  rm /etc/etcd/backup-defaults.conf
  apt-get -qq purge etcd >/dev/null
  refused test -e /etc/etcd/etcd.conf
  test -d /var/lib/etcd/default.etcd
  test -e /etc/etcd/pki/server.key
  test -e /etc/etcd/pki-issuer/ca/client-ca.key
  getent passwd etcd etcd-issuer >/dev/null
  [ -z "$(find /etc/systemd/system /var/lib/systemd/deb-systemd-helper-* -name 'etcd.service*' -not -name '*.d')" ]
  [ "$(dpkg-query -W -f '${Status}' etcd 2>&1)" != "install ok installed" ]
  ok "purged: the configuration goes, data and certificates stay"
  apt-get -qq install etcd >/dev/null
  refused systemctl is-enabled etcd
  systemctl start etcd
  holds foo bar
  timers_are active
  eventually unit_is etcd-archive ActiveState active
  refused test -e /etc/etcd/backup-defaults.conf
  ok "installed once more, it serves the data that stayed, with its timers and archive and without new defaults"
  apt-get -qq purge etcd >/dev/null
  echo 'client-transport-security: {cert-file: /etc/etcd/pki/gone.crt}' >/etc/etcd/etcd.conf.yml
  bash -e /guest/blocks/delete-all
  apt-get -qq install etcd >/dev/null
  refused systemctl is-enabled etcd-archive
  systemctl start etcd
  holds foo ''
  backs_up_by_default
  ok "after the manual's removal, the next installation is a new one"
  backs_up_with_other_certificates
}

. /guest/guest_backups.sh
. /guest/guest_units.sh
. /guest/guest_manual.sh
. /guest/guest_go_etcd.sh
. /guest/guest_guards.sh
. /guest/guest_update.sh

case $1 in
rpm)
  made_anew; unresolved; starts; archives; survives; backups_follow_their_settings
  ;;
rpm-again) back; issuer_runs; serves_without_newer_sandbox; gives_the_member_no_key_for_a_link; tutorial; waits; upgrades_alone; scriptlets ;;
deb)
  apt_install /srv/etcd
  [ "$(stat -c '%a %U %G' /etc/etcd/pki /var/lib/etcd /var/lib/etcd-archive /var/log/etcd | sort -u)" = "700 etcd etcd" ]
  [ "$(stat -c '%a %U %G' /etc/etcd/pki-issuer /var/log/etcd-issuer | sort -u)" = "700 etcd-issuer etcd-issuer" ]
  ok "apt makes the directories, each for its service alone"
  starts
  repeated survives
  upgrades
  keeps_data_out_of_private_tmp
  serves_metrics_in_plaintext
  outlives_the_watchdog_as_a_proxy
  ;;
deb-again) back; first_boot_enabled_nothing; issuer_runs; yields_to_the_administrator; outlives_its_helpers; leaves ;;
update-rpm) updates_by_yum ;;
update-deb) updates_by_apt ;;
manual) plays_the_manual ;;
go-rpm) replaces_centos_etcd ;;
guards-rpm) guards_the_rpm ;;
guards-deb) guards_the_deb ;;
go-deb) replaces_debian_etcd ;;
go-deb-again) back; both_are_there; there_and_back ;;
esac
touch /guest/passed
