# Part of guest.sh: whatever is not provably one of our releases stops the packages, and ours never does.
# shellcheck shell=bash disable=SC2154 # guest_go_etcd.sh sets the variables

drop_ins=/etc/systemd/system/etcd.service.d
exchange='Replace the binary yourself'

by_rpm() { rpm --upgrade --replacepkgs --nodeps --nosignature --nodigest /srv/etcd/etcd-*.rpm; }
by_dpkg() { dpkg --install /srv/etcd/etcd_*.deb; }
with_consent() { REPLACE_GO_ETCD=$1 "${@:2}"; } # VALUE COMMAND...

# The program fails while the command runs.
without() { # PROGRAM COMMAND...
  local program status=0
  program=$(command -v "$1")
  mv "$program" "$program.away"
  printf '#!/bin/sh\nexit 2\n' >"$program"
  chmod 755 "$program"
  "${@:2}" || status=$?
  mv "$program.away" "$program"
  return "$status"
}
service_has() { # [LINE...]
  mkdir -p $drop_ins
  printf '%s\n' '[Service]' "$@" >$drop_ins/test.conf
  systemctl daemon-reload
}
restart_afresh() {
  systemctl reset-failed
  systemctl restart etcd
}
# It has the words by which our programs are known, and leaves a trace if it is asked for its version.
write_script() { # FILE COMMAND
  rm -f "$1"
  printf '#!/bin/sh\n# Not yet etcd in Rust.\n[ "$*" != --version ] || touch /guest/asked\n%s "$@"\n' "$2" >"$1"
  chmod 755 "$1"
}
start_by_script() {
  write_script /opt/start-etcd /usr/bin/etcd
  service_has NotifyAccess=all ExecStart= ExecStart=/opt/start-etcd
}

# These three begin and end with a distribution's Go etcd that serves.
replaced_program_is_seen() {
  install /root/etcd /usr/bin/etcd
  changes_nothing 'etcd.service runs /usr/bin/etcd, which is no release' without systemctl by_rpm
  install /root/go-etcd /usr/bin/etcd
}
script_as_program_is_left_alone() { # INSTALLER
  install /root/go-etcd /opt/etcd
  write_script /usr/bin/etcd 'exec /opt/etcd'
  restart_afresh
  changes_nothing 'overwrite /usr/bin/etcd, which is a script' with_consent yes "$1"
  systemctl stop etcd
  changes_nothing 'overwrite /usr/bin/etcd, which is a script' with_consent unchecked "$1"
  refused test -e /guest/asked
  mv /opt/etcd /usr/bin/etcd
  restart_afresh
}
script_in_unit_is_left_alone() { # INSTALLER
  start_by_script
  restart_afresh
  changes_nothing "etcd.service runs /usr/bin/etcd*$exchange" "$1"
  changes_nothing "etcd.service runs /usr/bin/etcd*$exchange" with_consent yes "$1"
  systemctl stop etcd
  changes_nothing "no etcd.service starts /usr/bin/etcd directly*$exchange" with_consent yes "$1"
  service_has
  restart_afresh
}

# It begins and ends without a package.
stopped_unit_is_left_alone() { # INSTALLER
  write_script /opt/start-etcd /opt/etcd
  printf '[Service]\nExecStart=\\\n  /bin/sh /opt/start-etcd\n' >/usr/lib/systemd/system/etcd.service
  changes_nothing 'etcd.service starts /opt/start-etcd*REPLACE_GO_ETCD=later' "$1"
  rm /usr/lib/systemd/system/etcd.service
}

# The tarball's program under a unit that was written by hand, in the place of the package's.
hand_made_service_goes_on() { # INSTALLER REMOVAL...
  local pid
  install -D /root/etcd /opt/ours/etcd
  printf '%s\n' '[Service]' Type=notify 'ExecStart=/opt/ours/etcd --data-dir /opt/ours/data' \
    '[Install]' WantedBy=multi-user.target | tee /guest/unit >/usr/lib/systemd/system/etcd.service
  systemctl daemon-reload
  systemctl enable --quiet --now etcd
  pid=$(shows MainPID)
  rm /opt/ours/etcd
  "$1" >/dev/null
  is MainPID "$pid"
  cmp /guest/unit /etc/systemd/system/etcd.service
  systemctl --quiet is-enabled etcd
  ok "$1: our program needs no consent, even deleted, and its service keeps its unit and stays enabled"
  echo '# Read by the own unit.' >>/etc/etcd/etcd.conf
  "${@:2}" >/dev/null
  is MainPID "$pid"
  cmp /guest/unit /etc/systemd/system/etcd.service
  systemctl --quiet is-enabled etcd
  grep -q 'own unit' /etc/etcd/etcd.conf
  ok "$2: the removal leaves that service running and enabled, with its settings"
  rm /etc/etcd/etcd.conf*
  "$1" >/dev/null
  systemctl disable --quiet --now etcd
  rm -r /etc/systemd/system/etcd.service /opt/ours
  systemctl daemon-reload
}

consent_is_checked() {
  service_has 'EnvironmentFile=/guest/elsewhere'
  echo ETCD_DATA_DIR=/var/lib/etcd/elsewhere >/guest/elsewhere
  changes_nothing 'elsewhere holds no data of the Go etcd*has not passed' with_consent yes by_rpm
  # shellcheck disable=SC2016 # the service's shell expands it
  service_has ExecStart= 'ExecStart=/bin/sh -c "exec /usr/bin/etcd $$(cat /etc/etcd/flags)"'
  changes_nothing 'whose flags are unknown*has not passed' with_consent yes by_rpm
  service_has
  changes_nothing 'runs /usr/bin/etcd*REPLACE_GO_ETCD=yes yum update etcd' with_consent later by_rpm
  systemctl mask --quiet etcd
  changes_nothing 'etcd.service is masked' with_consent unchecked by_rpm
  follow_advice
}

missing_program_is_replaced() {
  systemctl stop etcd
  rm /usr/bin/etcd
  changes_nothing 'its /usr/bin/etcd is missing' yum update
  follow_advice
  grep -q 'the version of the old etcd is unknown' /guest/advice.{out,err}
  serves_the_same
  [ "$(v2 get /flannel)" = network ]
  ok "API version 2 is still served, although no program could tell the old version"
}

is_not_started() { # REASON [COMMAND...]
  local command=("${@:2}")
  [ $# != 1 ] || command=(/usr/lib/etcd/replace-go-etcd 3.3.11 checked)
  if "${command[@]}" >/guest/refusal 2>&1; then echo "this was not to succeed: ${command[*]}"; return 1; fi
  grep "NOT STARTED.*$1" /guest/refusal >/dev/null || { cat /guest/refusal; return 1; }
  is MainPID 0
  ok "not started, because $1"
}
starts_only_what_it_can_tell() {
  systemctl stop etcd
  mv /run/etcd-package /run/etcd-package.away
  is_not_started '/run/etcd-package is missing' sh /guest/POSTIN 2
  mv /run/etcd-package.away /run/etcd-package
  start_by_script
  is_not_started 'etcd.service starts a script'
  install /root/go-etcd /opt/etcd
  service_has ExecStart= ExecStart=/opt/etcd
  is_not_started 'etcd.service does not start /usr/bin/etcd'
  mkdir -p /var/lib/etcd/elsewhere/member/snap
  service_has EnvironmentFile=/guest/elsewhere
  is_not_started 'the settings of etcd.service do not lead to the data'
  touch /var/lib/etcd/elsewhere/member/snap/db
  is_not_started '.etcd preflight. has not passed' /usr/lib/etcd/replace-go-etcd 3.3.11
  rm -r /var/lib/etcd/elsewhere /opt/etcd
  service_has Environment=ETCD_HEARTBEAT_INTERVAL=often
  is_not_started 'the settings of etcd.service are not valid'
  service_has
  follow_advice
  eventually is ActiveState active
  [ "$(v2 get /flannel)" = network ]
  grep -qx Environment=ETCD_ENABLE_V2=true $drop_ins/zz-go-etcd.conf
}

ours_needs_no_consent() {
  start_by_script
  restart_afresh
  by_rpm >/dev/null
  still_serves
  ok "ours is updated while a script runs it"
  rpm --erase etcd 2>/dev/null
  by_rpm >/dev/null
  ok "ours is installed again beside its data and that script"
  rpm --erase etcd
  rm -f $drop_ins/{test,zz-go-etcd}.conf /etc/systemd/system/etcd.service /etc/etcd/etcd.conf*
  systemctl daemon-reload
}

data_without_program_is_left_alone() {
  local before
  rm -r /var/lib/etcd
  cp -a /root/go-data /var/lib/etcd
  before=$(stat --format='%a %U' /var/lib/etcd && find /var/lib/etcd -type f -exec cksum {} +)
  changes_nothing '/var/lib/etcd/default.etcd holds the data of another etcd' yum install etcd
  follow_advice
  rpm --quiet --query etcd
  is MainPID 0
  [ "$before" = "$(stat --format='%a %U' /var/lib/etcd && find /var/lib/etcd -type f -exec cksum {} +)" ]
  ok "the advice installs the package, starts nothing and leaves the data as it is"
  rpm --erase etcd
}

# The advice for what the package cannot move. The distribution's package, with its unit, is still installed then.
exchanged_by_hand_is_updated() {
  local before
  rpm --install --nodeps /srv/theirs/x86_64/etcd-*.rpm
  mkdir -p /etc/etcd/pki
  restart_afresh
  play /guest/blocks/exchange
  eventually runs_ours
  before=$(old_settings && cat /usr/lib/systemd/system/etcd.service)
  yum --quiet update >/dev/null
  test -e /usr/bin/etcdutl
  diff <(echo "$before") <(old_settings && cat /etc/systemd/system/etcd.service)
  restart_afresh
  still_serves
  ok "the tarball's program is updated without consent, and keeps the distribution's unit and settings"
}

# Without a unit, and with its data in its working directory. It begins and ends without a package.
hand_started_member_is_exchanged() {
  local home=/opt/etcd-v3.5.8-linux-amd64 pid
  local ctl=(bare /root/etcdctl --endpoints http://localhost:2379)
  tar -C /root --strip-components=1 --wildcards --no-wildcards-match-slash -xzf /srv/etcd/etcd-v*-linux-amd64.tar.gz \
    '*/etcdctl' '*/etcdutl'
  install -D /root/go-etcd $home/etcd
  (cd $home && env -i setsid --fork ./etcd >/root/etcd.log 2>&1)
  eventually "${ctl[@]}" put by hand
  [[ $(bash /guest/play.sh /guest/blocks/preflight) == *"started in $home"*"$home/etcd is the file to replace"* ]]
  [[ $(bash /guest/play.sh /guest/blocks/running-binaries) == *"$home/etcd: STILL THE GO ETCD" ]]
  play /guest/blocks/exchange-by-hand
  eventually "${ctl[@]}" endpoint health
  [ "$("${ctl[@]}" get --print-value-only by)" = hand ]
  [[ $(bash /guest/play.sh /guest/blocks/running-binaries) == *"$home/etcd: etcd in Rust" ]]
  pid=$(pidof etcd)
  kill "$pid"
  eventually refused kill -0 "$pid"
  rm -r $home
  ok "a member that was started by hand is migrated by the manual, whose check tells the two programs apart"
}

generates() { rm -rf /guest/generated && /usr/lib/systemd/system-generators/etcd-generator /guest/generated; }
generator_is_careful() {
  local first=/guest/generated/etcd-backup-first.timer.d/00-0-directory.conf
  ln -s /usr/lib/systemd/system/etcd.service /etc/systemd/system/etcd.service
  echo BACKUP_BY_DEFAULT=true >/etc/etcd/backup-defaults.conf
  generates
  grep -qx ProtectSystem=strict /guest/generated/etcd.service.d/00-0-sandbox.conf
  test -L /guest/generated/etcd.service.wants/etcd-backup.timer
  ok "a link to the package's unit gets the sandbox"
  printf '\tBACKUP_BY_DEFAULT = false\n\tBACKUP_DIR = "/srv/my backups"\r\n' >/etc/etcd/backup.conf
  generates
  refused test -L /guest/generated/etcd.service.wants/etcd-backup.timer
  grep -qxF 'ConditionPathExistsGlob=!/srv/my backups/etcd-*Z.db' $first
  rm /etc/etcd/backup.conf
  mkdir /etc/etcd/backup.conf
  refused generates
  refused test -L /guest/generated/etcd.service.wants/etcd-backup.timer
  grep -qxF 'ConditionPathExists=!/' $first
  ok "the generator reads the settings of backups as systemd does, and starts no backup if it cannot"
  rm -r /etc/etcd/backup{,-defaults}.conf /etc/systemd/system/etcd.service
}

guards_the_rpm() {
  # As on CentOS. The other parts run the same scriptlets with dash.
  ln -sf bash /bin/sh
  unpack_our_program
  stopped_unit_is_left_alone by_rpm
  refused without useradd by_rpm
  refused test -e /usr/bin/etcd
  ok "the rpm is not installed without its users"
  hand_made_service_goes_on by_rpm rpm --erase etcd
  generator_is_careful
  rpm --erase etcd
  centos_etcd_serves
  systemctl stop etcd
  cp -a /var/lib/etcd /root/go-data
  systemctl start etcd
  replaced_program_is_seen
  script_as_program_is_left_alone by_rpm
  script_in_unit_is_left_alone by_rpm
  consent_is_checked
  missing_program_is_replaced
  starts_only_what_it_can_tell
  ours_needs_no_consent
  data_without_program_is_left_alone
  exchanged_by_hand_is_updated
}

guards_the_deb() {
  unpack_our_program
  repeated stopped_unit_is_left_alone by_dpkg
  dpkg --install /srv/theirs/*.deb >/dev/null
  go_etcd_serves /etc/default/etcd
  repeated script_as_program_is_left_alone by_dpkg
  repeated script_in_unit_is_left_alone by_dpkg
  rm /usr/bin/etcd
  changes_nothing 'installed by the packages etcd-server etcd-client' by_dpkg
  dpkg --remove etcd-server etcd-client >/dev/null
  mv /var/lib/etcd/default /srv/elsewhere
  changes_nothing 'etcd-server was removed*REPLACE_GO_ETCD=yes apt-get install etcd' by_dpkg
  changes_nothing 'dpkg-query cannot tell' without dpkg-query with_consent yes by_dpkg
  dpkg --purge etcd-server >/dev/null
  hand_started_member_is_exchanged
  mkdir -p /var/lib/etcd
  mv /srv/elsewhere /var/lib/etcd/default
  changes_nothing '/var/lib/etcd/default holds the data of another etcd' by_dpkg
  rm -r /var/lib/etcd
  install /root/go-etcd /usr/bin/etcd
  changes_nothing "/usr/bin/etcd is no release*$exchange" with_consent yes by_dpkg
  rm /usr/bin/etcd
  hand_made_service_goes_on by_dpkg dpkg --purge etcd
  refused without dpkg-query sh /var/lib/dpkg/info/etcd.postinst configure
  ok "the deb is not configured while it cannot tell whether a purge of etcd-server would delete its data"
}
