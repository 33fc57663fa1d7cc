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
  cp /usr/bin/etcd /root/go-etcd
  ok "the Go $(etcd --version | head -n 1) serves"
}

installation() {
  shows MainPID
  systemctl is-enabled etcd 2>&1 || true
  systemctl cat etcd 2>&1 || true
  find /usr/bin/etcd* /etc/etcd /etc/default/etcd -type f -exec cksum {} + 2>/dev/null | sort || true
  rpm --query etcd || true
  dpkg-query --show --showformat '${Package} ${Version} ${db:Status-Status}\n' 'etcd*' 2>/dev/null | grep -v not-installed || true
}

changes_nothing() { # PATTERN-OF-THE-REASON COMMAND...
  local reason=$1 before said
  shift
  before=$(installation)
  if said=$("$@" 2>&1); then echo "$said"; echo "this was not to succeed: $*"; return 1; fi
  echo "$said" >/guest/refusal
  [[ $said == *"etcd: not installed, because "* && $said == *$reason* ]] || { echo "$said"; return 1; }
  diff <(echo "$before") <(installation) || { echo "$said"; return 1; }
  ok "$*: refused with '$reason', and nothing has changed"
}
# Runs the commands of the last refusal as they are printed, or those that match.
follow_advice() { # [PATTERN]
  # apt gives the scripts a terminal, which ends lines with a carriage return.
  tr -d '\r' </guest/refusal | grep -E '^  (REPLACE_GO_ETCD=|apt-get |systemctl |/usr/lib/etcd/)' |
    grep -- "${1:-.}" >/guest/advice
  play /guest/advice
}
by_yum_steps='is no release of this program*REPLACE_GO_ETCD=yes yum update etcd*docs/migrate/from-etcd.md'
by_apt_steps='apt-get remove *etcd-server etcd-client*REPLACE_GO_ETCD=yes apt-get install etcd*docs/migrate/from-etcd.md'
still_serves() { [ "$(at_old_url get --print-value-only of-old)" = theirs ]; }

serves_the_same() {
  eventually is ActiveState active
  systemctl --quiet is-enabled etcd
  runs_ours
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
  changes_nothing 'etcd.service runs /opt/go-etcd/etcd*docs/migrate/from-etcd.md' "$@"
  systemctl stop etcd
  rm -r /etc/systemd/system/etcd.service /opt/go-etcd
  systemctl daemon-reload
}

unpack_our_program() {
  tar -C /root --strip-components=1 --wildcards --no-wildcards-match-slash -xzf /srv/etcd/etcd-v*-linux-amd64.tar.gz '*/etcd'
}
# The bare program finds the settings in the unit, and without a unit in the process.
passes_preflight() { # DATA-DIRECTORY
  unpack_our_program
  [[ $(bash /guest/play.sh /guest/blocks/preflight) == *etcd.service*"$1"*" runs"* ]]
  [[ $(bare env SYSTEMD_UNIT_PATH=/nowhere /root/etcd preflight) == *"process $(shows MainPID)"*"$1"*" runs"* ]]
  ok "etcd preflight finds the member by itself, and refuses nothing"
}

v2() { bare env ETCDCTL_API=2 etcdctl --endpoints "$old_url" "$@"; }
old_settings() {
  cksum /etc/etcd/etcd.conf /etc/sysconfig/etcd
  stat --format='%a %U %n' /var/lib/etcd /etc/etcd/pki
  id etcd
}

centos_etcd_serves() {
  mkdir -p /etc/yum.repos.d /etc/sysconfig /etc/systemd/system/etcd.service.d /etc/etcd/pki
  printf '[base]\nname=base\nbaseurl=file:///srv/theirs\ngpgcheck=0\n' >/etc/yum.repos.d/base.repo
  # The package's own etcd.conf is not edited, so rpm would replace it.
  printf '[Service]\nEnvironmentFile=/etc/sysconfig/etcd\n' >/etc/systemd/system/etcd.service.d/override.conf
  yum --quiet install etcd >/dev/null
  refused grep -F .gopclntab /usr/bin/etcd
  go_etcd_serves /etc/sysconfig/etcd
  v2 set /flannel network >/dev/null
  cp /guest/blocks/repository /etc/yum.repos.d/etcd.repo
}

has_logged() { # PRIORITY PATTERN
  journalctl --sync
  journalctl --unit=etcd --identifier=etcd --priority="$1" --output=cat | grep -- "$2" >/dev/null
}
# systemd 219 does not set JOURNAL_STREAM.
logs_as_under_219() {
  local drop_in=/etc/systemd/system/etcd.service.d/219.conf
  eventually has_logged info 'serving client traffic'
  printf '[Service]\nUnsetEnvironment=JOURNAL_STREAM\nEnvironment=ETCD_HEARTBEAT_INTERVAL=soon\nRestart=no\n' >$drop_in
  systemctl daemon-reload
  refused systemctl restart etcd
  eventually has_logged err 'invalid value.*soon'
  rm $drop_in
  systemctl daemon-reload
  systemctl start etcd
  still_serves
  ok "behind CentOS's shell the journal has the name etcd, and the reason of a failed start as an error"
}

replaces_centos_etcd() {
  local before pid
  centos_etcd_serves
  changes_nothing "$by_yum_steps" yum update
  still_serves
  yum --quiet update --exclude=etcd
  passes_preflight /var/lib/etcd/default.etcd
  systemctl stop etcd
  # It would come back at the next boot, and find its program gone.
  changes_nothing "$by_yum_steps" yum update
  systemctl start etcd
  v2 --total-timeout=60s user add root:pw >/dev/null
  v2 --total-timeout=60s auth enable >/dev/null
  changes_nothing 'has not passed*docs/migrate/from-etcd.md' env REPLACE_GO_ETCD=yes yum update etcd
  v2 --total-timeout=60s --timeout=60s --username root:pw auth disable >/dev/null
  before=$(old_settings)
  play /guest/blocks/yum-replace
  serves_the_same
  [ "$(v2 get /flannel)" = network ]
  diff <(echo "$before") <(old_settings)
  ok "settings, owners and modes are the same, and API version 2 is still served"
  logs_as_under_219
  pid=$(shows MainPID)
  yum --quiet install /srv/next/etcd-*.rpm >/dev/null
  eventually restarted_after "$pid"
  still_serves
  diff <(echo "$before") <(old_settings)
  ok "an upgrade of ours is not refused, and restarts it"
  returns_after_a_forgotten_revert
  goes_back_to_centos
  unpackaged_is_left_alone env REPLACE_GO_ETCD=yes yum update etcd
}

runs_go() { "/proc/$(shows MainPID)/exe" --version | grep '^Go Version: go' >/dev/null; }
runs_ours() { "/proc/$(shows MainPID)/exe" --version | grep 'etcd in Rust' >/dev/null && is ActiveState active; }
returns_after_a_forgotten_revert() {
  systemctl stop etcd
  play /guest/blocks/yum-back
  eventually test -e /var/lib/etcd/default.etcd/member/snap/db
  play /guest/blocks/yum-replace
  eventually is ActiveState active
  still_serves
  ok "after a downgrade without revert, the package installs again and serves"
}
goes_back_to_centos() {
  systemctl stop etcd
  etcdutl revert --data-dir /var/lib/etcd/default.etcd >/dev/null
  play /guest/blocks/yum-back
  eventually is ActiveState active
  runs_go
  systemctl --quiet is-enabled etcd
  [ "$(at_old_url get --print-value-only of-new)" = ours ]
  diff <(echo "$old_member") <(at_old_url member list | cut -d, -f1-5)
  [ "$(v2 get /flannel)" = network ]
  ok "after the manual's way back the Go etcd serves what ours has written, as the same member"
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
  changes_nothing "$by_apt_steps" bash -e /guest/blocks/apt-install
  changes_nothing "$by_apt_steps" dpkg -i /srv/etcd/etcd_*.deb
  install_metapackage
  changes_nothing "$by_apt_steps" apt-get upgrade
  changes_nothing "$by_apt_steps" apt-get dist-upgrade --autoremove --purge
  still_serves
  apt-mark hold etcd >/dev/null
  apt-get -qq dist-upgrade >/dev/null
  apt-mark unhold etcd >/dev/null
  passes_preflight /var/lib/etcd/default
  systemctl stop etcd
  changes_nothing "$by_apt_steps" apt-get upgrade
  follow_advice remove
  changes_nothing 'REPLACE_GO_ETCD=yes apt-get install etcd*REPLACE_GO_ETCD=later' apt-get install etcd
  # With this value, nothing of the old member is taken over.
  follow_advice later
  grep -q 'this package has replaced' /guest/advice.out
  grep -q 'REPLACE_GO_ETCD=yes apt-get install --reinstall etcd' /guest/advice.out
  refuses_to_begin
  unpackaged_is_left_alone apt-get install --reinstall etcd
  brings_keys_over
  apt-get -qq remove etcd >/dev/null
  apt-get -qq install etcd >/dev/null
  systemctl start etcd
  ok "ours is installed again without consent beside its own data and the old"
  REPLACE_GO_ETCD=yes apt-get -qq install --reinstall etcd >/dev/null
  eventually holds foo bar
  ok "the variable does not lead a service with data of its own back to the old data"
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
  goes_back_to_debian
  eventually play /guest/blocks/go-health
  refused test -e /usr/lib/systemd/system/etcd-renew.service
  [ "$(plain get --print-value-only of-old)" = theirs ]
  changes_nothing "$by_apt_steps" apt-get install --purge etcd
  adds_second_go_member
  first_member_waits_and_goes_back
  cluster_is_exchanged
}

goes_back_to_debian() {
  # The old packages lie here already.
  sed 's|install etcd-server etcd-client|install /srv/theirs/*.deb|' /guest/blocks/apt-back >/guest/apt-back
  play /guest/apt-back
  eventually is ActiveState active
  runs_go
}

# Stands for another machine of the cluster.
second_member() { # PROGRAM
  systemd-run --quiet --collect --unit=second "$1" --name second --data-dir /var/tmp/second \
    --listen-client-urls http://127.0.0.1:22379 --advertise-client-urls http://127.0.0.1:22379 \
    --listen-peer-urls http://127.0.0.1:22380 --initial-advertise-peer-urls http://127.0.0.1:22380 \
    --initial-cluster "$HOSTNAME=http://localhost:2380,second=http://127.0.0.1:22380" --initial-cluster-state existing
}
has_started_second() { [[ $(at_old_url member list) == *", started, second, "* ]]; }
adds_second_go_member() {
  printf 'ETCD_LISTEN_CLIENT_URLS="%s"\nDAEMON_ARGS="--advertise-client-urls %s"\n' "$old_url" "$old_url" >>/etc/default/etcd
  systemctl restart etcd
  eventually at_old_url member add second --peer-urls http://127.0.0.1:22380
  second_member /root/go-etcd
  eventually has_started_second
  old_member=$(at_old_url member list | cut -d, -f1-5)
}

# With a configuration file, beside which the Go etcd ignores all variables, and with a service that is not enabled.
first_member_waits_and_goes_back() {
  printf '%s\n' "name: $HOSTNAME" 'data-dir: /var/lib/etcd/default' "listen-client-urls: $old_url" \
    "advertise-client-urls: $old_url" >/etc/etcd/old.yml
  cp /etc/default/etcd /guest/default-etcd
  printf 'ETCD_CONFIG_FILE=/etc/etcd/old.yml\nETCD_DATA_DIR=/var/lib/etcd/ignored\n' >>/etc/default/etcd
  echo 'convert-data-dir: false' >>/etc/etcd/old.yml
  refused play /guest/blocks/apt-replace
  is MainPID 0
  grep -q 'NOT STARTED, and the data is unchanged' /guest/blocks/apt-replace.out
  ok "the package starts nothing that preflight refuses"
  sed -i '$d' /etc/etcd/old.yml
  rm /etc/systemd/system/etcd.service /etc/systemd/system/etcd.service.d/zz-go-etcd.conf
  goes_back_to_debian
  systemctl disable --quiet etcd
  play /guest/blocks/apt-replace
  eventually tells etcd '*Active: active (running)*Status: "ready to convert*second*'
  refused test -e /var/lib/etcd/ignored
  refused systemctl is-enabled etcd
  ok "the commands return while the first member waits, on the data that its file names, and it is not enabled"
  goes_back_to_debian
  still_serves
  ok "until a majority is exchanged, the old package is the whole way back"
  cp /guest/default-etcd /etc/default/etcd
  rm /etc/systemd/system/etcd.service /etc/systemd/system/etcd.service.d/zz-go-etcd.conf
  systemctl enable --quiet etcd
}

cluster_is_exchanged() {
  play /guest/blocks/apt-replace
  eventually tells etcd '*Status: "ready to convert*'
  systemctl stop second
  second_member /usr/bin/etcd
  serves_the_same
  apt-get -qq purge etcd-server >/dev/null
  is_gone etcd-server
  cmp /guest/default-etcd /etc/default/etcd
  systemctl --quiet is-enabled etcd
  systemctl restart etcd
  still_serves
  ok "purging etcd-server leaves the member its settings and its data"
}
