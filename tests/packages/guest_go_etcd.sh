# Part of guest.sh: a distribution's Go etcd serves. No update disturbs it, and the manual's steps replace it.
# shellcheck shell=bash

# Not the default, so that it shows whether the settings come along.
old_url=http://127.0.0.1:12479
at_old_url() {
  env -u ETCDCTL_CACERT -u ETCDCTL_CERT -u ETCDCTL_KEY ETCDCTL_API=3 ETCDCTL_ENDPOINTS=$old_url \
    etcdctl --dial-timeout=20s --command-timeout=20s "$@"
}

go_etcd_serves() { # FILE-OF-SETTINGS
  printf 'ETCD_LISTEN_CLIENT_URLS="%s"\nETCD_ADVERTISE_CLIENT_URLS="%s"\n' "$old_url" "$old_url" >>"$1"
  systemctl enable --quiet etcd
  systemctl restart etcd
  at_old_url put of-old earlier >/dev/null
  at_old_url put of-old theirs >/dev/null
  old_member=$(at_old_url member list | cut -d, -f1-5)
  ok "the Go $(etcd --version | head -n 1) serves"
}

installation() {
  shows MainPID
  systemctl is-enabled etcd
  systemctl cat etcd
  find /usr/bin/etcd* /etc/etcd /etc/default/etcd -type f -exec cksum {} + 2>/dev/null | sort || true
  rpm --query etcd || true
  dpkg-query --show --showformat '${Package} ${Version} ${db:Status-Status}\n' 'etcd*' 2>/dev/null | grep -v not-installed || true
}

changes_nothing() { # COMMAND...
  local before said
  before=$(installation)
  if said=$("$@" 2>&1); then echo "$said"; echo "this was not to succeed: $*"; return 1; fi
  [[ $said == *"this machine has the Go etcd"*"etcdutl import"* ]] || { echo "$said"; return 1; }
  diff <(echo "$before") <(installation) || { echo "$said"; return 1; }
  ok "$*: refused with the steps to migrate, and nothing has changed"
}
still_serves() { [ "$(at_old_url get --print-value-only of-old)" = theirs ]; }

serves_the_same() {
  is ActiveState active
  systemctl --quiet is-enabled etcd
  "/proc/$(shows MainPID)/exe" --version | grep 'etcd in Rust' >/dev/null
  still_serves
  [ "$(at_old_url get --print-value-only --rev=2 of-old)" = earlier ]
  diff <(echo "$old_member") <(at_old_url member list | cut -d, -f1-5)
  [ "$(at_old_url put of-new ours)" = OK ]
  ok "after the manual's steps ours serves the same keys and history, as the same member at the same URLs"
}

# A Go etcd from the archive, under a unit of the same name that the package would take over.
unpackaged_is_left_alone() { # COMMAND...
  mkdir /opt/go-etcd
  cp /root/go-etcd /opt/go-etcd/etcd
  systemctl stop etcd
  printf '[Service]\nType=notify\nExecStart=/opt/go-etcd/etcd --data-dir /opt/go-etcd/data\n[Install]\nWantedBy=multi-user.target\n' \
    >/etc/systemd/system/etcd.service
  systemctl daemon-reload
  systemctl start etcd
  changes_nothing "$@"
  systemctl stop etcd
  rm -r /etc/systemd/system/etcd.service /opt/go-etcd
  systemctl daemon-reload
}

replaces_centos_etcd() {
  mkdir -p /etc/yum.repos.d
  printf '[base]\nname=base\nbaseurl=file:///srv/theirs\ngpgcheck=0\n' >/etc/yum.repos.d/base.repo
  yum --quiet install etcd >/dev/null
  go_etcd_serves /etc/etcd/etcd.conf
  cp /guest/blocks/repository /etc/yum.repos.d/etcd.repo
  changes_nothing yum update
  still_serves
  yum --quiet update --exclude=etcd
  play /guest/blocks/stop-go-etcd
  # It would come back at the next boot, and find its program gone.
  changes_nothing yum update
  play /guest/blocks/yum-replace
  play /guest/blocks/import
  serves_the_same
  local pid
  pid=$(shows MainPID)
  yum --quiet install /srv/next/etcd-*.rpm >/dev/null
  eventually restarted_after "$pid"
  still_serves
  ok "an upgrade of ours is not refused, and restarts it"
  unpackaged_is_left_alone yum reinstall /srv/next/etcd-*.rpm
}

# Debian 11 and Ubuntu 22.04 have a package etcd that only pulls in the two others; an upgrade of it brings ours.
install_metapackage() {
  mkdir -p /guest/meta/DEBIAN
  printf '%s\n' 'Package: etcd' 'Version: 3.3.25' 'Architecture: all' 'Maintainer: a test <test@etcd.invalid>' \
    'Depends: etcd-server, etcd-client' 'Description: stand-in' >/guest/meta/DEBIAN/control
  dpkg-deb --build /guest/meta /guest/meta.deb >/dev/null
  dpkg -i /guest/meta.deb >/dev/null
  apt-mark auto etcd-server etcd-client >/dev/null
}

replaces_debian_etcd() {
  dpkg -i /srv/theirs/*.deb >/dev/null
  go_etcd_serves /etc/default/etcd
  changes_nothing bash -e /guest/blocks/apt-install
  changes_nothing dpkg -i /srv/etcd/etcd_*.deb
  install_metapackage
  changes_nothing apt-get upgrade
  changes_nothing apt-get dist-upgrade --autoremove --purge
  still_serves
  apt-mark hold etcd >/dev/null
  apt-get -qq dist-upgrade >/dev/null
  apt-mark unhold etcd >/dev/null
  play /guest/blocks/stop-go-etcd
  changes_nothing apt-get upgrade
  bash /guest/play.sh /guest/blocks/apt-replace >/guest/apt
  grep -q 'took the place of' /guest/apt
  grep -q 'etcdutl import --from /var/lib/etcd/default ' /guest/apt
  refuses_to_begin
  cp /etc/etcd/etcd.conf /guest/etcd.conf
  play /guest/blocks/import
  serves_the_same
  unpackaged_is_left_alone apt-get install --reinstall etcd
  cp /guest/etcd.conf /etc/etcd/etcd.conf
  brings_keys_over
  outlives_purge apt-get -qq purge '~c'
  upgrades
  both_are_there
}

# Nobody is to find an empty store where the keys were.
refuses_to_begin() {
  refused systemctl start etcd
  systemctl stop etcd
  journal '/var/lib/etcd/default holds the data of a Go etcd'
  journal 'ETCD_DATA_DIR=/var/lib/etcd/default.etcd'
  [ -z "$(find /var/lib/etcd/default.etcd -type f)" ]
  ok "it does not begin an empty store beside the full one"
}

# The other way of the manual: begin empty, and copy the keys.
brings_keys_over() {
  local mirror
  # Whoever goes this way has not served the imported store, as this machine has.
  rm -f /etc/etcd/pki/member.json
  echo 'ETCD_DATA_DIR="/var/lib/etcd/default.etcd"' >>/etc/etcd/etcd.conf
  systemctl reset-failed
  systemctl enable --quiet --now etcd
  [ "$(etcdctl put foo bar)" = OK ]
  # The old package lies here already.
  sed 's|apt-get download etcd-server|cd /srv/theirs|' /guest/blocks/mirror >/guest/mirror
  # A group of its own, so that the old server ends with it.
  setsid env -u ETCDCTL_ENDPOINTS -u ETCDCTL_CACERT -u ETCDCTL_CERT -u ETCDCTL_KEY \
    bash -e /guest/mirror >/guest/old 2>&1 &
  mirror=$!
  eventually holds of-old theirs
  kill -- "-$mirror"
  wait "$mirror" || true
  eventually refused kill -0 -- "-$mirror"
  ok "the keys of the old store are copied over"
}

both_are_there() {
  holds foo bar
  holds of-old theirs
  [ "$(cat /var/lib/etcd/old.cksum)" = "$(their_data)" ] || { echo "the data of Debian's etcd is not what it was"; return 1; }
  getent passwd etcd >/dev/null
  systemctl --quiet is-enabled etcd
}
their_data() { find /var/lib/etcd/default -type f -exec cksum {} + | sort; }

is_gone() { [ "$(dpkg-query -W -f '${db:Status-Status}' "$1")" = not-installed ]; }
outlives_purge() {
  local pid
  their_data >/var/lib/etcd/old.cksum
  pid=$(shows MainPID)
  "$@" >/dev/null
  is MainPID "$pid"
  both_are_there
  is_gone etcd-server
  refused test -e /etc/default/etcd
  ok "$*: ours goes on, and both data sets are there"
}

# Back to Debian's, and to ours again.
there_and_back() {
  local pid
  pid=$(shows MainPID)
  refused apt-get -qq install /srv/theirs/*.deb
  is MainPID "$pid"
  both_are_there
  ok "Debian's etcd is not installed over ours"
  apt-get -qq remove etcd >/dev/null
  apt-get -qq install /srv/theirs/*.deb >/dev/null
  refused test -e /usr/lib/systemd/system/etcd-renew.service
  systemctl start etcd
  [ "$(plain get --print-value-only of-old)" = theirs ]
  changes_nothing apt-get install --purge etcd
  play /guest/blocks/stop-go-etcd
  their_data >/var/lib/etcd/old.cksum
  play /guest/blocks/apt-replace
  play /guest/blocks/start
  outlives_purge apt-get -qq purge etcd-server
}
